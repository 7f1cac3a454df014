//! What to request, how to connect, and which response to expect.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;

use hyper::Uri;
use hyper::header::{CONTENT_LENGTH, HeaderName, HeaderValue};
use hyper::http::uri::Authority;

use crate::redaction::{Redacted, public_url};

/// The value of `Content-Length` with which a request is malformed on purpose.
pub const INVALID_LENGTH: &str = "vipward-check";

/// A GET request: an `http://` or `https://` URL, with options.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct HttpTarget {
    pub(super) tls: bool,
    pub(super) authority: Authority,
    pub(super) path: String,
    pub(super) options: Arc<HttpOptions>,
}

/// The options of a request. By default, the URL determines everything.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct HttpOptions {
    /// The Host header, instead of the URL's host.
    pub host: Option<Authority>,
    /// The name for SNI and certificate verification, instead of the name in the Host header.
    pub sni: Option<String>,
    /// Additional headers.
    pub headers: Vec<(HeaderName, HeaderValue)>,
    /// The certificates that are trusted.
    pub trust: Trust,
    /// The Unix socket to connect to, instead of the URL's host and port.
    pub unix_socket: Option<PathBuf>,
    /// The PROXY protocol header to send first.
    pub proxy_protocol: Option<ProxyProtocol>,
    /// The accepted status codes. Empty means any 2xx or 3xx.
    pub status: Vec<u16>,
    /// The codes in `status` that the configuration lists singly, and not only in a range.
    pub single_statuses: Vec<u16>,
    /// Text that the response body must contain.
    pub body: Option<String>,
}

/// The server certificates that a request accepts.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub enum Trust {
    /// Those issued by a CA in the system's trust store.
    #[default]
    System,
    /// Those issued by a CA in this PEM file.
    File(PathBuf),
    /// Any certificate.
    Any,
}

/// A version of the PROXY protocol.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ProxyProtocol {
    /// The text format.
    V1,
    /// The binary format.
    V2,
}

/// The text is not an HTTP or HTTPS URL with a host and without user information.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{0:?} is not an http:// or https:// URL with a host and without a user name")]
pub struct HttpTargetError(String);

impl HttpTarget {
    /// Replaces the options.
    #[must_use]
    pub fn with_options(self, options: HttpOptions) -> Self {
        Self { options: Arc::new(options), ..self }
    }

    /// The options of the request.
    #[must_use]
    pub fn options(&self) -> &HttpOptions {
        &self.options
    }

    /// The same request, sent to `address` instead of the URL's host and port.
    #[must_use]
    pub fn sent_to(&self, address: std::net::SocketAddr) -> Option<Self> {
        let options =
            HttpOptions { host: Some(self.host_header().clone()), ..(*self.options).clone() };
        let authority = address.to_string().parse().ok()?;
        Some(Self { authority, ..self.clone() }.with_options(options))
    }

    /// The URL in a response's `Location` header. Of the relative forms, only an absolute path is supported.
    #[must_use]
    pub fn resolve(&self, location: &str) -> Option<Self> {
        let scheme = if self.tls { "https" } else { "http" };
        if location.starts_with("//") {
            return format!("{scheme}:{location}").parse().ok();
        }
        if !location.starts_with('/') {
            return location.parse().ok();
        }

        let target: Self = format!("{scheme}://{}{location}", self.authority).parse().ok()?;
        let host = Some(self.host_header().clone());
        Some(target.with_options(HttpOptions { host, ..HttpOptions::default() }))
    }

    /// Whether a response with `status` passes. The malformed request only tests that the server's process is running,
    /// which any response proves.
    pub(super) fn accepts(&self, status: u16) -> bool {
        let HttpOptions { headers, status: accepted, body, .. } = &*self.options;
        let is_malformed =
            headers.iter().any(|(name, value)| name == CONTENT_LENGTH && value == INVALID_LENGTH);

        is_malformed && body.is_none()
            || accepted.contains(&status)
            || accepted.is_empty() && (200..400).contains(&status)
    }

    /// Describes a status that this request has accepted.
    #[must_use]
    pub fn accepted(&self, code: u16) -> vipward_core::AcceptedStatus {
        vipward_core::AcceptedStatus {
            code,
            is_listed: self.options.single_statuses.contains(&code),
        }
    }

    /// Whether the URL is an `https://` URL.
    #[must_use]
    pub fn is_https(&self) -> bool {
        self.tls
    }

    /// The host name or IP address that the request connects to; `None` if it uses a Unix socket.
    #[must_use]
    pub fn host(&self) -> Option<&str> {
        self.options.unix_socket.is_none().then(|| bare_host(&self.authority))
    }

    /// The URL. Its public form has no query.
    #[must_use]
    pub fn url(&self) -> Redacted {
        let scheme = if self.tls { "https" } else { "http" };
        let url = format!("{scheme}://{}{}", self.authority, self.path);
        Redacted::new(public_url(&url), url)
    }

    /// The URL's path and query.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.path
    }

    /// The URL's TCP port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.authority.port_u16().unwrap_or(if self.tls { 443 } else { 80 })
    }

    /// The value of the Host header.
    #[must_use]
    pub fn host_header(&self) -> &Authority {
        self.options.host.as_ref().unwrap_or(&self.authority)
    }

    /// The name that is sent as SNI, and that the server's certificate must have.
    #[must_use]
    pub fn server_name(&self) -> &str {
        self.options.sni.as_deref().unwrap_or_else(|| bare_host(self.host_header()))
    }
}

/// The host without the brackets of an IPv6 address.
pub(super) fn bare_host(authority: &Authority) -> &str {
    authority.host().trim_start_matches('[').trim_end_matches(']')
}

impl FromStr for HttpTarget {
    type Err = HttpTargetError;

    fn from_str(text: &str) -> Result<Self, HttpTargetError> {
        let invalid = || HttpTargetError(text.to_owned());
        let uri: Uri = text.parse().map_err(|_| invalid())?;
        let authority = uri.authority().ok_or_else(invalid)?.clone();
        let tls = match uri.scheme_str() {
            Some("http") => false,
            Some("https") => true,
            _ => return Err(invalid()),
        };
        if authority.as_str().contains('@') || bare_host(&authority).is_empty() {
            return Err(invalid());
        }
        let path = uri.path_and_query().map_or("/", |path| path.as_str()).to_owned();
        Ok(Self { tls, authority, path, options: Arc::default() })
    }
}

/// Shows only the public form of the URL, because the query and the headers may contain credentials.
impl fmt::Display for HttpTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.url().fmt(f)
    }
}
