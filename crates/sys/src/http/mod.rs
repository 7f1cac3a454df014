//! The HTTP and HTTPS client of health checks, the VIP probe, drills and webhooks. Each request opens a new connection,
//! because a reused one would hide that the server has stopped accepting connections. [`Pool`] keeps connections
//! open, for cloud APIs.

mod connect;
mod cookies;
mod pool;
mod proxy_protocol;
mod target;
#[cfg(test)]
mod tests;
mod tls;

use std::error::Error as _;
use std::future::pending;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
pub use connect::{API_HEAD_START, connect_any};
pub use cookies::CookieJar;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{CONNECTION, CONTENT_TYPE, COOKIE, HOST, LOCATION, USER_AGENT};
pub use hyper::header::{HeaderName, HeaderValue};
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
pub use pool::{Gate, Pool};
pub use target::{HttpOptions, HttpTarget, HttpTargetError, INVALID_LENGTH, ProxyProtocol, Trust};
pub use tls::{
    Certificate, CertificateValidity, Presented, TrustStore, certificate_names,
    certificate_problem, presented_certificate,
};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use vipward_core::AcceptedStatus;

use crate::keyed_lock::KeyedLock;

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The server responded with an unexpected status.
    #[error("status {0}")]
    Status(u16),
    /// The response body lacks the expected text.
    #[error("the response body does not contain the expected text")]
    Body,
    /// The response was malformed or incomplete.
    #[error("{0}")]
    Protocol(#[from] hyper::Error),
    /// The server's certificate was rejected.
    #[error("the server's certificate {0}")]
    Certificate(String),
    /// The TLS handshake failed for a different reason.
    #[error("TLS handshake failed: {0}")]
    Tls(String),
    /// The trusted CA certificates could not be loaded.
    #[error("{0}")]
    Trust(String),
    /// The host name could not be resolved.
    #[error("{0}")]
    Resolve(io::Error),
    /// The connection could not be established, or broke.
    #[error("{0}")]
    Io(#[from] io::Error),
}

impl HttpError {
    /// Whether the server has accepted the connection, and then closed it without a response.
    #[must_use]
    pub fn is_closed_by_peer(&self) -> bool {
        match self {
            Self::Io(error) => is_closed_by_peer(error),
            Self::Protocol(error) => {
                let cause = error.source().and_then(|cause| cause.downcast_ref());
                error.is_incomplete_message()
                    || error.is_canceled()
                    || cause.is_some_and(is_closed_by_peer)
            }
            Self::Status(_)
            | Self::Body
            | Self::Certificate(_)
            | Self::Tls(_)
            | Self::Trust(_)
            | Self::Resolve(_) => false,
        }
    }
}

fn is_closed_by_peer(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, NotConnected, UnexpectedEof};
    [ConnectionReset, BrokenPipe, NotConnected, UnexpectedEof].contains(&error.kind())
}

/// A response that its request expects.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Answer {
    /// The response's status.
    pub status: AcceptedStatus,
    /// The destination, if the response is a redirect.
    pub location: Option<String>,
}

/// The maximum size of a response's status line and headers.
const MAX_HEAD_BYTES: usize = 64 << 10;
/// How much of a response body is searched for the expected text.
const MAX_SEARCHED_BYTES: usize = 256 << 10;
/// The maximum size of the response to a POST request.
const MAX_POST_RESPONSE_BYTES: usize = 16 << 10;

/// Allows one lookup per host name at a time: if DNS is down, a lookup outlasts the check that started it.
static LOOKUP_LOCKS: KeyedLock = KeyedLock::new();

/// Resolves a host name or an IP address.
///
/// # Errors
///
/// If the lookup fails.
pub async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let permit = LOOKUP_LOCKS.lock(host).await;
    let host = host.to_owned();
    let looked_up = spawn_blocking(move || {
        let _permit = permit;
        (host.as_str(), port).to_socket_addrs().map(Iterator::collect)
    });
    looked_up.await.map_err(io::Error::other)?
}

/// A TCP, Unix or TLS connection.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Sends one request repeatedly. Clones share the loaded CA certificates. The caller applies the timeout.
#[derive(Clone, Debug)]
pub struct HttpClient {
    target: HttpTarget,
    tls: tls::TlsState,
    resolve_timeout: Duration,
    connect_timeout: Duration,
    /// The local address, if the kernel must not choose it.
    source: Option<Ipv4Addr>,
    cookies: Option<CookieJar>,
    has_connected: Option<Arc<AtomicBool>>,
}

impl HttpClient {
    /// Creates a client, without any I/O.
    #[must_use]
    pub fn new(target: HttpTarget) -> Self {
        Self {
            target,
            tls: tls::TlsState::default(),
            resolve_timeout: Duration::MAX,
            connect_timeout: Duration::MAX,
            source: None,
            cookies: None,
            has_connected: None,
        }
    }

    /// A client for `target` that shares the loaded CA certificates, and the last certificate seen, with this one.
    /// `None` if `target` trusts different certificates.
    #[must_use]
    pub fn with_same_trust(&self, target: &HttpTarget) -> Option<Self> {
        let same = self.target.options.trust == target.options.trust;
        same.then(|| Self { target: target.clone(), ..self.clone() })
    }

    /// Reports a slower name lookup as [`HttpError::Resolve`], which tells it apart from a server that does not respond.
    #[must_use]
    pub fn with_resolve_timeout(self, resolve_timeout: Duration) -> Self {
        Self { resolve_timeout, ..self }
    }

    /// Gives up sooner on a TCP connection than on a response.
    #[must_use]
    pub fn with_connect_timeout(self, connect_timeout: Duration) -> Self {
        Self { connect_timeout, ..self }
    }

    /// Connects from `source`. The server must have an IPv4 address.
    #[must_use]
    pub fn with_source(self, source: Ipv4Addr) -> Self {
        Self { source: Some(source), ..self }
    }

    /// Stores the server's cookies in `cookies`, and returns them with later requests.
    #[must_use]
    pub fn with_cookies(self, cookies: CookieJar) -> Self {
        Self { cookies: Some(cookies), ..self }
    }

    /// Sets `flag` whenever a TCP handshake completes, so that a caller that abandons a request knows how far it got.
    #[must_use]
    pub fn with_connection_flag(self, flag: Arc<AtomicBool>) -> Self {
        Self { has_connected: Some(flag), ..self }
    }

    /// A client for `target` with the same source address, cookies and time limits.
    #[must_use]
    pub fn redirected(&self, target: HttpTarget) -> Self {
        Self { target, tls: tls::TlsState::default(), ..self.clone() }
    }

    /// The request.
    #[must_use]
    pub fn target(&self) -> &HttpTarget {
        &self.target
    }

    /// The validity of the last certificate that the server presented, whether or not it was accepted.
    #[must_use]
    pub fn certificate(&self) -> Option<CertificateValidity> {
        self.tls.certificate()
    }

    /// Sends the request and checks the response. Reads the body only until the expected text, if any, is found.
    ///
    /// # Errors
    ///
    /// [`HttpError`] if the request fails, or the response is not the expected one.
    pub async fn get(&self) -> Result<(), HttpError> {
        self.request().await.map(drop)
    }

    /// Like [`Self::get`], but describes the response.
    ///
    /// # Errors
    ///
    /// [`HttpError`] if the request fails, or the response is not the expected one.
    pub async fn request(&self) -> Result<Answer, HttpError> {
        self.exchange(None, |response| async move {
            let status = response.status().as_u16();
            if !self.target.accepts(status) {
                return Err(HttpError::Status(status));
            }

            let location = response.headers().get(LOCATION).and_then(|value| value.to_str().ok());
            let location =
                location.filter(|_| response.status().is_redirection()).map(str::to_owned);

            if let Some(text) = &self.target.options.body {
                search(response.into_body(), text.as_bytes()).await?;
            }
            Ok(Answer { status: self.target.accepted(status), location })
        })
        .await
    }

    /// Returns the status and the headers of any response. Also reads the start of the body, because a cache does not
    /// store an aborted response.
    ///
    /// # Errors
    ///
    /// [`HttpError`] if there is no response.
    pub async fn get_head(&self) -> Result<Response<()>, HttpError> {
        self.exchange(None, |response| async move {
            let (head, body) = response.into_parts();
            let _ = Limited::new(body, MAX_SEARCHED_BYTES).collect().await;
            Ok(Response::from_parts(head, ()))
        })
        .await
    }

    /// Posts a JSON document, and returns the response's status and body. A body that is too long or incomplete is
    /// returned as empty.
    ///
    /// # Errors
    ///
    /// [`HttpError`] if there is no response.
    pub async fn post_json(&self, json: String) -> Result<(u16, Vec<u8>), HttpError> {
        self.exchange(Some(json), |response| async move {
            let status = response.status().as_u16();
            let body = Limited::new(response.into_body(), MAX_POST_RESPONSE_BYTES).collect().await;
            Ok((status, body.map(|body| body.to_bytes().to_vec()).unwrap_or_default()))
        })
        .await
    }

    /// Sends a POST request if there is a `json` body, and otherwise a GET request.
    async fn exchange<T, F: Future<Output = Result<T, HttpError>>>(
        &self,
        json: Option<String>,
        read: impl FnOnce(Response<Incoming>) -> F,
    ) -> Result<T, HttpError> {
        let target = &self.target;
        let builder = if json.is_some() {
            Request::post(&target.path).header(CONTENT_TYPE, "application/json; charset=utf-8")
        } else {
            Request::get(&target.path)
        };
        let mut request = builder
            .header(HOST, target.host_header().as_str())
            .header(USER_AGENT, "vipward")
            .header(CONNECTION, "close")
            .body(Full::new(Bytes::from(json.unwrap_or_default())))
            .map_err(io::Error::other)?;
        let host = target.host_header().host();
        if let Some(cookies) = self.cookies.as_ref().and_then(|jar| jar.header(host)) {
            request.headers_mut().insert(COOKIE, cookies);
        }
        for (name, value) in &target.options.headers {
            request.headers_mut().insert(name, value.clone());
        }

        let stream: Box<dyn Stream> = if target.tls {
            let settings = self.tls.settings(&target.options.trust).await?;
            Box::new(self.tls.handshake(settings, target, connect(self).await?).await?)
        } else {
            connect(self).await?
        };

        let mut client = hyper::client::conn::http1::Builder::new();
        let (mut requests, connection) =
            client.max_buf_size(MAX_HEAD_BYTES).handshake(TokioIo::new(stream)).await?;
        let drive = async {
            // A connection error also fails the request or its body.
            let _ = connection.await;
            pending().await
        };

        let receive = async {
            let response = requests.send_request(request).await?;
            self.cookies.iter().for_each(|jar| jar.store(host, &response));
            read(response).await
        };

        tokio::select! {
            result = receive => result,
            never = drive => never,
        }
    }
}

async fn connect(client: &HttpClient) -> Result<Box<dyn Stream>, HttpError> {
    let target = &client.target;
    let proxy = target.options.proxy_protocol;
    let (mut stream, ends): (Box<dyn Stream>, _) = match &target.options.unix_socket {
        Some(path) => (Box::new(UnixStream::connect(path).await?), None),
        None => {
            let lookup = resolve(target::bare_host(&target.authority), target.port());
            let addresses = timeout(client.resolve_timeout, lookup).await.unwrap_or_else(|_| {
                Err(io::Error::new(io::ErrorKind::TimedOut, "the DNS lookup timed out"))
            });
            let addresses = addresses.map_err(HttpError::Resolve)?;

            let limit = client.connect_timeout;
            let connected = match client.source {
                Some(source) => timeout(limit, connect::connect_from(source, &addresses)).await,
                None => timeout(limit, connect_any(&addresses, connect::HEAD_START)).await,
            };
            let stream = connected.map_err(|_| {
                io::Error::new(io::ErrorKind::TimedOut, format!("no response within {limit:?}"))
            })??;
            client.has_connected.iter().for_each(|flag| flag.store(true, Ordering::Relaxed));

            // Consecutive small writes would otherwise wait for a delayed ACK. A plain request is one write.
            if target.tls || proxy.is_some() {
                stream.set_nodelay(true)?;
            }

            let ends = match proxy {
                Some(_) => Some((stream.local_addr()?, stream.peer_addr()?)),
                None => None,
            };
            (Box::new(stream), ends)
        }
    };

    if let Some(version) = proxy {
        stream.write_all(&proxy_protocol::header(version, ends)).await?;
    }
    Ok(stream)
}

async fn search(mut body: Incoming, text: &[u8]) -> Result<(), HttpError> {
    let mut received = Vec::new();
    while received.len() < MAX_SEARCHED_BYTES
        && let Some(frame) = body.frame().await
    {
        // The text may start in the previous frame.
        let start = received.len().saturating_sub(text.len());
        received.extend_from_slice(&frame?.into_data().unwrap_or_default());
        received.truncate(MAX_SEARCHED_BYTES);
        if memchr::memmem::find(received.get(start..).unwrap_or_default(), text).is_some() {
            return Ok(());
        }
    }
    Err(HttpError::Body)
}

/// Sends a GET request and returns the response body as text.
///
/// # Errors
///
/// If the request fails, the status is not 200, or the body is longer than `max_bytes`.
pub async fn get_text(target: &HttpTarget, max_bytes: usize) -> io::Result<String> {
    let client = HttpClient::new(target.clone());
    let text = client.exchange(None, |response| async move {
        if response.status() != StatusCode::OK {
            return Err(HttpError::Status(response.status().as_u16()));
        }
        let body = Limited::new(response.into_body(), max_bytes).collect().await;
        Ok(String::from_utf8_lossy(&body.map_err(io::Error::other)?.to_bytes()).into_owned())
    });
    text.await.map_err(io::Error::other)
}
