//! From settings to a client of the SDK: region, credential chain, endpoint, and nothing hidden.

use std::sync::Arc;
use std::time::Duration;

use aws_config::{AppName, BehaviorVersion, Region, SdkConfig};
use aws_credential_types::Credentials;
use aws_credential_types::provider::SharedCredentialsProvider;
use aws_sdk_ec2::Client;
use aws_sdk_ec2::config::retry::RetryConfig;
use aws_sdk_ec2::config::timeout::TimeoutConfig;
use aws_sdk_ec2::config::{Builder, Config, IdentityCache, StalledStreamProtectionConfig};
use vipward_core::Random;

use super::access::{Access, Connections};
use super::settings::{Provider, Settings};
use crate::sdk::http_client;

/// How long opening a connection may take. A call's own deadline runs beside it; connections
/// that are opened ahead have only this one.
const CONNECT: Duration = Duration::from_secs(3);
/// How long one reading of region and credential chain may take.
const LOAD: Duration = Duration::from_secs(20);
/// The longest pause between two readings.
const LONGEST_RETRY: Duration = Duration::from_secs(15);

/// Sets up the connections as soon as region and credential chain are known, and tells where
/// credentials come from, if they are to be renewed.
pub(super) async fn start(access: &Access) -> Option<SharedCredentialsProvider> {
    let (sdk, config, source) = match access.settings.provider {
        Provider::Simulated => {
            access.credentials.set(
                Credentials::builder()
                    .access_key_id("simulated")
                    .secret_access_key("simulated")
                    .provider_name("simulated")
                    .build(),
            );
            let region = access.settings.region.clone().unwrap_or_else(|| "us-east-1".to_owned());
            let region = Region::new(region);
            let sdk = SdkConfig::builder().region(region.clone());
            (sdk, Config::builder().region(region), None)
        }
        Provider::Aws => {
            let config = load(&access.settings).await;
            (config.to_builder(), Builder::from(&config), config.credentials_provider())
        }
    };
    let credentials = SharedCredentialsProvider::new(access.credentials.clone());
    let sdk = sdk.credentials_provider(credentials).time_source(access.clock.clone());
    access.sdk.send_replace(Some(sdk.build()));
    let config = ours(access, config);
    // Root certificates are read from disk and parsed.
    let plain = access.settings.endpoint_url.as_ref().is_some_and(|url| url.starts_with("http:"));
    let connections = tokio::task::spawn_blocking(move || connections(config, !plain)).await;
    match connections {
        Ok(connections) => {
            access.connections.send_replace(Some(Arc::new(connections)));
        }
        Err(error) => tracing::error!(%error, "the cloud's client could not be built"),
    }
    source
}

/// What every call has: no retries, no time-outs of the SDK's beside the connection's, no
/// credentials fetched on its way.
fn ours(access: &Access, mut config: Builder) -> Config {
    config.set_app_name(AppName::new("vipward").ok());
    if let Some(url) = &access.settings.endpoint_url {
        config.set_endpoint_url(Some(url.clone()));
    }
    config
        .behavior_version(BehaviorVersion::latest())
        .retry_config(RetryConfig::disabled())
        .timeout_config(TimeoutConfig::builder().connect_timeout(CONNECT).build())
        .stalled_stream_protection(StalledStreamProtectionConfig::disabled())
        .identity_cache(IdentityCache::no_cache())
        .credentials_provider(access.credentials.clone())
        .time_source(access.clock.clone())
        .interceptor(access.clock.clone())
        .build()
}

/// Sets up the first pools. Opens no connection yet.
fn connections(config: Config, tls: bool) -> Connections {
    Connections::new(move || {
        Client::from_conf(config.to_builder().http_client(http_client(tls)).build())
    })
}

/// Reads environment, profiles and, for the region, instance metadata, until there is a region.
async fn load(settings: &Settings) -> SdkConfig {
    let mut random = Random::new(getrandom::u64().unwrap_or(0));
    let mut retry = Duration::from_secs(1);
    loop {
        // Its client also serves the credential chain, which may have to reach STS by TLS.
        let http = tokio::task::spawn_blocking(|| http_client(true)).await;
        let mut loader = aws_config::defaults(BehaviorVersion::latest());
        if let Ok(http) = http {
            loader = loader.http_client(http);
        }
        if let Some(region) = &settings.region {
            loader = loader.region(Region::new(region.clone()));
        }
        match tokio::time::timeout(LOAD, loader.load()).await {
            Ok(config) if config.region().is_some() => return config,
            Ok(_) => tracing::warn!("no region: set cloud.region, or make metadata reachable"),
            Err(_) => tracing::warn!("reading the AWS configuration took longer than {LOAD:?}"),
        }
        tokio::time::sleep(retry / 2 + random.up_to(retry / 2)).await;
        retry = (retry * 2).min(LONGEST_RETRY);
    }
}
