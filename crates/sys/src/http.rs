//! A minimal HTTP GET client. Each request opens a new connection, because a reused one would hide that the server has
//! stopped accepting connections.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::str::FromStr;
use std::{fmt, io};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::client::conn::http1::{Connection, SendRequest};
use hyper::header::{CONNECTION, HOST, USER_AGENT};
use hyper::{Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;

use crate::keyed_lock::KeyedLock;

/// The `http://` URL of a GET request.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct HttpTarget {
    host: String,
    port: u16,
    /// The Host header.
    authority: String,
    path: String,
}

/// The text is not an `http://` URL with a host and without user information.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{0:?} is no http:// URL with a host; https is not supported for checks")]
pub struct HttpTargetError(String);

impl HttpTarget {
    /// The TCP port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }
}

impl FromStr for HttpTarget {
    type Err = HttpTargetError;

    fn from_str(text: &str) -> Result<Self, HttpTargetError> {
        let wrong = || HttpTargetError(text.to_owned());
        let uri: Uri = text.parse().map_err(|_| wrong())?;
        let authority = uri.authority().ok_or_else(wrong)?;
        if uri.scheme_str() != Some("http") || authority.as_str().contains('@') {
            return Err(wrong());
        }
        let host = authority.host().trim_start_matches('[').trim_end_matches(']');
        if host.is_empty() {
            return Err(wrong());
        }
        let path = uri.path_and_query().map_or("/", |path| path.as_str());
        Ok(Self {
            host: host.to_owned(),
            port: authority.port_u16().unwrap_or(80),
            authority: authority.as_str().to_owned(),
            path: path.to_owned(),
        })
    }
}

impl fmt::Display for HttpTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "http://{}{}", self.authority, self.path)
    }
}

/// Why a GET request failed.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The server answered with an unexpected status.
    #[error("status {0}")]
    Status(u16),
    /// The response was malformed or incomplete.
    #[error("{0}")]
    Protocol(#[from] hyper::Error),
    /// The server could not be resolved or connected to.
    #[error("{0}")]
    Io(#[from] io::Error),
}

/// The maximum size of a response's status line and headers.
const MAX_HEAD_BYTES: usize = 64 << 10;

/// Allows one lookup per host name at a time: if DNS is down, a lookup outlasts the check that started it.
static LOOKUP_LOCKS: KeyedLock = KeyedLock::new();

async fn resolve(target: &HttpTarget) -> io::Result<Vec<SocketAddr>> {
    let (host, port) = (target.host.clone(), target.port);
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let permit = LOOKUP_LOCKS.lock(&host).await;
    let looked_up = spawn_blocking(move || {
        let _permit = permit;
        (host.as_str(), port).to_socket_addrs().map(Iterator::collect)
    });
    looked_up.await.map_err(io::Error::other)?
}

type Requests = SendRequest<Empty<Bytes>>;
type Driver = Connection<TokioIo<TcpStream>, Empty<Bytes>>;

/// A new connection, and what is asked over it.
async fn open(target: &HttpTarget) -> Result<(Requests, Driver, Request<Empty<Bytes>>), HttpError> {
    let stream = TcpStream::connect(resolve(target).await?.as_slice()).await?;
    let mut client = hyper::client::conn::http1::Builder::new();
    let (requests, connection) =
        client.max_buf_size(MAX_HEAD_BYTES).handshake(TokioIo::new(stream)).await?;
    let request = Request::get(&target.path)
        .header(HOST, &target.authority)
        .header(USER_AGENT, "vipward")
        .header(CONNECTION, "close")
        .body(Empty::<Bytes>::new())
        .map_err(io::Error::other)?;
    Ok((requests, connection, request))
}

/// Sends a GET request and returns the response body as text.
///
/// # Errors
///
/// If the request fails, the status is not 200, or the body is longer than `max_bytes`.
pub async fn get_text(target: &HttpTarget, max_bytes: usize) -> io::Result<String> {
    let (mut requests, connection, request) = open(target).await.map_err(io::Error::other)?;
    let read = async {
        let answer = requests.send_request(request).await.map_err(io::Error::other)?;
        if answer.status() != StatusCode::OK {
            return Err(io::Error::other(format!("status {}", answer.status().as_u16())));
        }
        let body = Limited::new(answer.into_body(), max_bytes)
            .collect()
            .await
            .map_err(io::Error::other)?;
        Ok(String::from_utf8_lossy(&body.to_bytes()).into_owned())
    };
    // What ends the connection shows in the answer.
    let (text, _) = tokio::join!(read, connection);
    text
}

/// Sends a GET request and succeeds on a 2xx or 3xx status, without waiting for the body.
///
/// # Errors
///
/// [`HttpError`] for any other status, or if the request fails.
pub async fn get(target: &HttpTarget) -> Result<(), HttpError> {
    let (mut requests, connection, request) = open(target).await?;
    let answer = requests.send_request(request);
    tokio::pin!(answer, connection);
    let answer = tokio::select! {
        biased;
        answer = &mut answer => answer?,
        // It can end with the answer already there.
        end = &mut connection => {
            end?;
            answer.await?
        }
    };
    match answer.status().as_u16() {
        200..=399 => Ok(()),
        status => Err(HttpError::Status(status)),
    }
}
