//! Makes the SDK connect to an address that works.
//!
//! The SDK tries a name's addresses in order, under one timeout, so it never gets past an address that drops packets.
//! Only its resolver can be replaced. If a name has several addresses, this resolver therefore opens a test connection,
//! and lists the address that accepted it first. Requests on open connections do not use the resolver.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use aws_smithy_runtime_api::box_error::BoxError;
use aws_smithy_runtime_api::client::connector_metadata::ConnectorMetadata;
use aws_smithy_runtime_api::client::dns::{DnsFuture, ResolveDns, ResolveDnsError};
use aws_smithy_runtime_api::client::http::{
    HttpClient, HttpConnector, HttpConnectorFuture, HttpConnectorSettings, SharedHttpClient,
    SharedHttpConnector,
};
use aws_smithy_runtime_api::client::orchestrator::HttpRequest;
use aws_smithy_runtime_api::client::runtime_components::{
    RuntimeComponents, RuntimeComponentsBuilder,
};
use aws_smithy_types::config_bag::ConfigBag;
use hyper::Uri;
use tokio::net::lookup_host;
use vipward_sys::http::{API_HEAD_START, connect_any};

/// The resolver of one client. The client's connection timeout includes the lookup and the test connection.
#[derive(Clone, Debug, Default)]
pub(super) struct Resolver {
    /// The port of each host, which the SDK does not pass to a resolver.
    ports: Arc<Mutex<BTreeMap<String, u16>>>,
}

impl Resolver {
    /// Records the port on which the host of `url` is to be tested.
    pub(super) fn record_port(&self, url: &str) {
        let Ok(url) = url.parse::<Uri>() else { return };
        let Some(host) = url.host() else { return };
        let default = if url.scheme_str() == Some("https") { 443 } else { 80 };
        self.ports().insert(host.to_owned(), url.port_u16().unwrap_or(default));
    }

    /// Wraps `client`, so that the port of each request is recorded. Only the SDK knows its endpoints.
    pub(super) fn recording_ports_of(self, client: SharedHttpClient) -> SharedHttpClient {
        SharedHttpClient::new(PortRecorder { inner: client, resolver: self })
    }

    fn ports(&self) -> MutexGuard<'_, BTreeMap<String, u16>> {
        self.ports.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ResolveDns for Resolver {
    fn resolve_dns<'a>(&'a self, name: &'a str) -> DnsFuture<'a> {
        let port = self.ports().get(name).copied();

        DnsFuture::new(async move {
            let found = lookup_host((name, port.unwrap_or(0))).await;
            let mut addresses: Vec<_> = found.map_err(ResolveDnsError::new)?.collect();

            // If no address works, the SDK's own attempt reports why.
            if port.is_some()
                && addresses.len() > 1
                && let Ok(stream) = connect_any(&addresses, API_HEAD_START).await
                && let Ok(working) = stream.peer_addr()
            {
                addresses.sort_by_key(|address| *address != working);
            }
            Ok(addresses.iter().map(SocketAddr::ip).collect())
        })
    }
}

/// A client or connector that passes the URLs of its requests to the resolver.
#[derive(Debug)]
struct PortRecorder<T> {
    inner: T,
    resolver: Resolver,
}

impl HttpClient for PortRecorder<SharedHttpClient> {
    fn http_connector(
        &self,
        settings: &HttpConnectorSettings,
        components: &RuntimeComponents,
    ) -> SharedHttpConnector {
        let inner = self.inner.http_connector(settings, components);
        SharedHttpConnector::new(PortRecorder { inner, resolver: self.resolver.clone() })
    }

    /// The inner client reads the root certificates here, which keeps the disk out of its first request.
    fn validate_base_client_config(
        &self,
        components: &RuntimeComponentsBuilder,
        config: &ConfigBag,
    ) -> Result<(), BoxError> {
        self.inner.validate_base_client_config(components, config)
    }

    fn connector_metadata(&self) -> Option<ConnectorMetadata> {
        self.inner.connector_metadata()
    }
}

impl HttpConnector for PortRecorder<SharedHttpConnector> {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        self.resolver.record_port(request.uri());
        self.inner.call(request)
    }
}
