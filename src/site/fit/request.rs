//! The HTTP request of a generated check or probe, which can be sent and written as TOML.

use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::time::Duration;

use hyper::header::{CONTENT_LENGTH, HeaderValue};
use vipward_discovery::{Listener, Protocol};
use vipward_host::site::{RequestError, send};
use vipward_sys::http::{
    HttpClient, HttpError, HttpOptions, HttpTarget, INVALID_LENGTH, ProxyProtocol, Trust,
};
use vipward_sys::quoting::toml_string;

use crate::blocking::block_on;

pub(super) const TIMEOUT: Duration = Duration::from_secs(2);
pub(super) const BAD_REQUEST: u16 = 400;
/// How many of a listener's server names are tried.
const MAX_NAMES: usize = 12;

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Request {
    pub(super) url: String,
    pub(super) host: Option<String>,
    pub(super) insecure: bool,
    pub(super) proxy_protocol: bool,
    pub(super) is_malformed: bool,
    /// The accepted statuses. Empty means any 2xx or 3xx.
    pub(super) status: Vec<RangeInclusive<u16>>,
}

#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub(super) enum Failure {
    #[error("status {0}")]
    Status(u16),
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error("{0}")]
    Other(String),
}

impl Request {
    /// A request for `/`. A certificate rarely names an IP address, so any certificate is accepted.
    pub(super) fn root(address: SocketAddr, tls: bool) -> Self {
        let scheme = if tls { "https" } else { "http" };
        Self { url: format!("{scheme}://{address}/"), insecure: tls, ..Self::default() }
    }

    /// The request that nginx and HAProxy reject themselves, before they choose a backend.
    pub(super) fn malformed(self) -> Self {
        Self { is_malformed: true, status: vec![BAD_REQUEST..=BAD_REQUEST], ..self }
    }

    /// The same request, with `address` in place of the URL's host and port.
    pub(super) fn sent_to(&self, address: SocketAddr) -> Option<Self> {
        let target = self.url.parse::<HttpTarget>().ok()?;
        let host = self.host.clone().unwrap_or_else(|| target.host_header().to_string());
        Some(Self {
            url: target.sent_to(address)?.url().full().to_owned(),
            host: Some(host),
            ..self.clone()
        })
    }

    /// The forms in which `listener` may accept this request: first unchanged, and then with each server name.
    pub(super) fn variants(&self, listener: &Listener) -> Vec<Self> {
        let plain = Self { proxy_protocol: listener.frontend.proxy_protocol, ..self.clone() };
        let lenient = Self { insecure: self.is_https(), ..plain.clone() };

        let mut variants = vec![plain, lenient.clone()];
        let mut sites: Vec<_> = listener.frontend.sites.iter().collect();
        sites.sort_by_key(|site| (!listener.frontend.forwards(Some(site)), site.is_secondary));

        let sites = sites.into_iter().take(MAX_NAMES).filter(|_| !self.names_site());
        variants.extend(sites.map(|it| Self { host: Some(it.name.clone()), ..lenient.clone() }));
        variants.dedup();
        variants
    }

    /// Whether the configuration passes this request to a backend; `None` if that is unknown.
    pub(super) fn is_forwarded(&self, Listener { frontend, .. }: &Listener) -> Option<bool> {
        let target = self.url.parse::<HttpTarget>().ok()?;
        let name = self.host.as_deref().unwrap_or(target.server_name());

        match frontend.protocol {
            Protocol::Tcp => Some(true),
            Protocol::Http if target.path() == "/" => {
                let site = frontend.sites.iter().find(|it| it.name == name);
                (site.is_some() || !self.names_site()).then(|| frontend.forwards(site))
            }
            Protocol::Http | Protocol::Unknown | Protocol::Udp => None,
        }
    }

    /// Whether the user has chosen a site in the URL.
    pub(super) fn names_site(&self) -> bool {
        let is_site = |name: &str| name != "localhost" && name.parse::<IpAddr>().is_err();
        self.url.parse::<HttpTarget>().is_ok_and(|it| is_site(it.server_name()))
    }

    pub(super) fn is_https(&self) -> bool {
        self.url.starts_with("https:")
    }

    /// Sends the request to `address`. The response must contain `text`, if that is given.
    pub(super) fn send(&self, address: SocketAddr, text: Option<&str>) -> Result<(), Failure> {
        self.send_within(TIMEOUT, address, text).map(drop)
    }

    /// Like [`Self::send`], with a different timeout. Returns the accepted status.
    pub(super) fn send_within(
        &self,
        limit: Duration,
        address: SocketAddr,
        text: Option<&str>,
    ) -> Result<u16, Failure> {
        let target = self.target(text).and_then(|target| target.sent_to(address));
        let client = HttpClient::new(target.ok_or(Failure::Other("the URL is invalid".into()))?);

        let sent = block_on(send(&client, limit));
        match sent.map_err(|error| Failure::Other(error.to_string()))?.result {
            Ok(answer) => Ok(answer.status.code),
            Err(RequestError::Http(HttpError::Status(status))) => Err(Failure::Status(status)),
            Err(RequestError::Timeout(limit)) => Err(Failure::Timeout(limit)),
            Err(error) => Err(Failure::Other(error.to_string())),
        }
    }

    /// The request as the daemon would send it. The response must contain `text`, if that is given.
    pub(super) fn target(&self, text: Option<&str>) -> Option<HttpTarget> {
        let invalid_length = (CONTENT_LENGTH, HeaderValue::from_static(INVALID_LENGTH));
        let options = HttpOptions {
            host: self.host.as_ref().and_then(|it| it.parse().ok()),
            headers: Vec::from_iter(self.is_malformed.then_some(invalid_length)),
            trust: if self.insecure { Trust::Any } else { Trust::System },
            proxy_protocol: self.proxy_protocol.then_some(ProxyProtocol::V1),
            status: self.status.iter().cloned().flatten().collect(),
            body: text.map(str::to_owned),
            ..HttpOptions::default()
        };

        Some(self.url.parse::<HttpTarget>().ok()?.with_options(options))
    }

    pub(super) fn to_toml(&self) -> String {
        let status = |range: &RangeInclusive<u16>| match (range.start(), range.end()) {
            (first, last) if first == last => first.to_string(),
            (first, last) => format!("\"{first}-{last}\""),
        };
        let statuses: Vec<_> = self.status.iter().map(status).collect();

        let keys = [
            Some(format!("url = {}", toml_string(&self.url))),
            self.host.as_ref().map(|it| format!("host = {}", toml_string(it))),
            self.insecure.then(|| "insecure = true".to_owned()),
            self.proxy_protocol.then(|| "proxy_protocol = \"v1\"".to_owned()),
            self.is_malformed
                .then(|| format!("headers = {{ Content-Length = \"{INVALID_LENGTH}\" }}")),
            (!self.status.is_empty()).then(|| format!("status = [{}]", statuses.join(", "))),
        ];
        format!("{{ {} }}", keys.into_iter().flatten().collect::<Vec<_>>().join(", "))
    }

    /// The URL and the server name, for a summary.
    pub(super) fn describe(&self) -> String {
        self.host
            .as_ref()
            .map_or_else(|| self.url.clone(), |host| format!("{} as {host}", self.url))
    }
}
