//! One request, and the translation of its result for the judge.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use rustix::io::Errno;
use tokio::time::timeout;
use vipward_core::site::Reply;
use vipward_discovery::Listener;
use vipward_sys::clock;
use vipward_sys::http::{
    Answer, HttpClient, HttpError, HttpOptions, HttpTarget, ProxyProtocol, Trust,
};
use vipward_sys::netlink::is_errno;

/// This host is out of descriptors, memory or ports.
const LOCAL_ERRORS: [Errno; 6] =
    [Errno::MFILE, Errno::NFILE, Errno::NOMEM, Errno::NOBUFS, Errno::ADDRNOTAVAIL, Errno::AGAIN];

/// A request for `/` of the server name `host` on `listener`, which fails only with a server error. The certificate
/// survey judges the certificate.
#[must_use]
pub fn root_request(
    listener: &Listener,
    address: SocketAddr,
    host: Option<&str>,
) -> Option<HttpTarget> {
    let options = HttpOptions {
        host: host.map(str::parse).transpose().ok()?,
        trust: Trust::Any,
        proxy_protocol: listener.frontend.proxy_protocol.then_some(ProxyProtocol::V1),
        status: (200..500).collect(),
        ..HttpOptions::default()
    };
    let scheme = if listener.frontend.tls { "https" } else { "http" };
    Some(format!("{scheme}://{address}/").parse::<HttpTarget>().ok()?.with_options(options))
}

/// Why a request has not received the expected response.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The request has failed, or its response is wrong.
    #[error("{0}")]
    Http(#[from] HttpError),
    /// There was no response.
    #[error("no response within {0:?}")]
    Timeout(Duration),
    /// The load balancer's redirects do not end.
    #[error("the redirects form a loop")]
    RedirectLoop,
}

/// The result of a request.
#[derive(Debug)]
pub struct Response {
    /// The expected response, or the reason for its absence.
    pub result: Result<Answer, RequestError>,
    /// How long the request has taken. Of several redirected requests, the slowest counts.
    pub took: Duration,
    /// Whether the result is that of a redirect's destination.
    pub is_redirected: bool,
}

/// Sends the request of `client`, and waits up to `limit` for its response.
pub async fn send(client: &HttpClient, limit: Duration) -> Response {
    let began = clock::now();
    let result = match timeout(limit, client.request()).await {
        Ok(result) => result.map_err(RequestError::Http),
        Err(_) => Err(RequestError::Timeout(limit)),
    };
    Response { result, took: clock::now().since(began), is_redirected: false }
}

impl Response {
    /// The result as the judge sees it.
    #[must_use]
    pub fn reply(&self) -> Reply {
        match &self.result {
            Ok(answer) => Reply::Accepted(answer.status),
            Err(RequestError::Timeout(_)) => Reply::Silent,
            Err(RequestError::Http(HttpError::Status(status))) => Reply::Status(*status),
            Err(RequestError::Http(HttpError::Trust(_))) => Reply::NotSent,
            Err(RequestError::Http(HttpError::Io(error))) if is_local_error(error) => {
                Reply::NotSent
            }
            Err(RequestError::Http(error)) if error.is_closed_by_peer() => Reply::Closed,
            Err(RequestError::Http(_) | RequestError::RedirectLoop) => Reply::Broken,
        }
    }
}

/// Whether the error concerns this host's resources, and is no evidence of the target's health.
#[must_use]
pub fn is_local_error(error: &io::Error) -> bool {
    LOCAL_ERRORS.iter().any(|errno| is_errno(error, *errno))
}
