//! HTTP client primitives: opens a connection, sends a signed request and verifies the response.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::{Builder, Connection, SendRequest};
use hyper::header::{CONTENT_TYPE, HOST, HeaderValue, UPGRADE};
use hyper::{Method, Request, Response, Uri};
use hyper_util::rt::TokioIo;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::Instant;
use tokio_util::either::Either;
use vipward_sys::socket::{connect, limit_segment_size};

use super::auth::{Keys, Mac, SignedFields};
use super::header::{self, Envelope};
use super::settings::LinkPath;
use super::stats::Rejection;
use super::streaming;
use super::tls::{Identity, Stream, TlsError};

/// Size limit of request and response bodies.
pub(super) const MAX_BODY_BYTES: usize = 64 * 1024;

/// Size limit of hyper's per-connection buffer, which holds the headers. Those take less than 1 KiB, or up to 14 KiB
/// if the request includes a file path.
pub(super) const MAX_BUFFER_BYTES: usize = 16 * 1024;

/// `TCP_USER_TIMEOUT`: the kernel closes a connection whose data stays unacknowledged for this long.
const USER_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a connection could not be established.
#[derive(Debug, thiserror::Error)]
pub(super) enum DialError {
    /// The response was a TCP reset, as when no process is listening on the peer's port.
    #[error("the connection was refused: nothing is listening on that port")]
    Refused,
    /// Any other I/O error, including an ICMP rejection. Unlike a refusal, it is not evidence of a crash.
    #[error("no connection: {0}")]
    Failed(io::Error),
    /// The HTTP handshake failed.
    #[error("no HTTP connection: {0}")]
    Http(#[from] hyper::Error),
    /// The TLS handshake failed.
    #[error("the peer {0}")]
    Tls(#[from] TlsError),
    /// The TLS handshake with the cluster key's identity failed.
    #[error("no encrypted connection; compare the nodes' cluster keys: {0}")]
    KeyTls(io::Error),
}

/// Connects to the node named `peer` over `path`, using TLS if `identity` is given.
pub(super) async fn open(
    path: &LinkPath,
    peer: &str,
    identity: Option<&Identity>,
) -> Result<Stream, DialError> {
    let stream = dial(path).await?;
    match identity {
        Some(identity) => Ok(identity.connect(peer, stream).await?),
        None => Ok(Either::Left(stream)),
    }
}

/// Opens a TCP connection over `path`, bound to this node's link address.
async fn dial(path: &LinkPath) -> Result<TcpStream, DialError> {
    let socket = match path.remote {
        std::net::SocketAddr::V4(_) => TcpSocket::new_v4(),
        std::net::SocketAddr::V6(_) => TcpSocket::new_v6(),
    }
    .map_err(DialError::Failed)?;
    limit_segment_size(&socket);
    socket.bind((path.local, 0).into()).map_err(DialError::Failed)?;

    let stream = connect(socket, path.remote).await.map_err(|error| {
        if error.kind() == io::ErrorKind::ConnectionRefused {
            DialError::Refused
        } else {
            DialError::Failed(error)
        }
    })?;
    // When connecting to an unused local port, the kernel may choose that port as the source port, so that the socket
    // connects to itself. This also means that no process is listening.
    if stream.local_addr().ok() == Some(path.remote) {
        return Err(DialError::Refused);
    }

    set_socket_options(&stream);
    Ok(stream)
}

/// Sets `TCP_NODELAY` to send small packets immediately, and `TCP_USER_TIMEOUT` to disconnect unresponsive peers.
/// Errors are only logged: without these options the link is slower, but still correct.
pub(super) fn set_socket_options(stream: &TcpStream) {
    let millis = u32::try_from(USER_TIMEOUT.as_millis()).unwrap_or(u32::MAX);
    let tuned = stream.set_nodelay(true).is_ok()
        && rustix::net::sockopt::set_tcp_user_timeout(stream, millis).is_ok();
    if !tuned {
        tracing::debug!("cannot set socket options");
    }
}

/// The two halves of an HTTP connection: the request sender, and the future that drives the connection.
pub(super) type HttpConnection =
    (SendRequest<Full<Bytes>>, Connection<TokioIo<Stream>, Full<Bytes>>);

/// Starts an HTTP/1 client on `stream`. Headers and body are copied into one buffer, because most requests are too
/// small to benefit from `writev`.
pub(super) async fn handshake(stream: Stream) -> Result<HttpConnection, DialError> {
    Ok(Builder::new()
        .max_buf_size(MAX_BUFFER_BYTES)
        .writev(false)
        .handshake(TokioIo::new(stream))
        .await?)
}

/// An authenticated response.
#[derive(Debug)]
pub(super) struct Reply {
    /// The HTTP status code.
    pub(super) status: u16,
    /// The response body.
    pub(super) body: Bytes,
    /// The time from just before the request was written to the last byte of the response.
    pub(super) took: Duration,
}

/// Why a request got no authenticated response.
#[derive(Debug, thiserror::Error)]
pub(super) enum ExchangeError {
    /// The connection broke; the request may not have arrived.
    #[error("the connection broke: {0}")]
    Connection(#[from] hyper::Error),
    /// The response has no valid MAC: it is not from the peer, or the peer could not authenticate the request.
    #[error("the response ({status}) is not authenticated{}", rejection_hint(.body))]
    Unauthenticated {
        /// The HTTP status code.
        status: u16,
        /// The untrusted response body, used for diagnostics.
        body: Bytes,
    },
    /// The response body exceeds 64 KiB.
    #[error("the response is larger than 64 KiB")]
    Oversized,
    /// A node or cluster name contains characters that are invalid in a header.
    #[error("a node or cluster name contains characters that are not valid in an HTTP header")]
    Name,
}

impl ExchangeError {
    /// The TLS error, if the peer rejected this node's certificate or its use of plaintext.
    pub(super) fn tls_fault(&self) -> Option<TlsError> {
        match self {
            Self::Connection(error) => TlsError::of_exchange(error),
            Self::Unauthenticated { body, .. } => {
                (*body == rejection_body(Rejection::Tls)).then_some(TlsError::Refused)
            }
            Self::Oversized | Self::Name => None,
        }
    }

    /// The reason that the peer gave for rejecting the request. It is unauthenticated, so it must never grant a vote
    /// or a membership (docs/reference/threat-model.md).
    pub(super) fn rejection(&self) -> Option<Rejection> {
        match self {
            Self::Unauthenticated { body, .. } => parse_rejection(body),
            Self::Connection(_) | Self::Oversized | Self::Name => None,
        }
    }
}

/// Formats the rejection reason in `body` for an error message. Empty if `body` is not a vipward rejection.
fn rejection_hint(body: &Bytes) -> String {
    parse_rejection(body)
        .map(|reason| format!("; the peer gave the reason {:?}", reason.as_str()))
        .unwrap_or_default()
}

fn parse_rejection(body: &Bytes) -> Option<Rejection> {
    Rejection::ALL.into_iter().find(|reason| rejection_body(*reason) == body)
}

/// The body of a rejection response. It is usually unauthenticated, and serves as a hint for the operator.
pub(super) fn rejection_body(reason: Rejection) -> Bytes {
    Bytes::from(format!("{{\"refused\":\"{}\"}}", reason.as_str()))
}

/// The method and URI of a request.
#[derive(Clone, Debug)]
pub(super) struct Target {
    method: Method,
    uri: Uri,
    /// Whether the request asks to end HTTP on its connection.
    is_upgrade: bool,
}

impl Target {
    /// `POST` to a path.
    pub(super) fn post(path: &'static str) -> Self {
        Self { method: Method::POST, uri: Uri::from_static(path), is_upgrade: false }
    }

    /// `POST` to a path, as the last HTTP request on its connection.
    pub(super) fn upgrade(path: &'static str) -> Self {
        Self { is_upgrade: true, ..Self::post(path) }
    }

    /// A `GET` request for `path`, which may include a query string. `None` if it is not a valid URI.
    pub(super) fn get(path: String) -> Option<Self> {
        Some(Self { method: Method::GET, uri: Uri::try_from(path).ok()?, is_upgrade: false })
    }
}

/// A request whose response head has arrived and whose body is still unread.
struct PendingResponse {
    /// The request's MAC, which the response's MAC covers.
    mac: Mac,
    /// The time just before the request was written.
    sent: Instant,
    response: Response<Incoming>,
}

/// Sends one request and waits for its authenticated response. The caller applies a timeout.
pub(super) async fn exchange(
    sender: &mut SendRequest<Full<Bytes>>,
    keys: &Keys,
    envelope: &Envelope,
    target: &Target,
    body: Bytes,
) -> Result<Reply, ExchangeError> {
    send_request(sender, keys, envelope, target, body).await?.finish(keys).await
}

/// Like [`exchange`], but for a streamed response: calls `on_part` as each part arrives, and returns an empty body. An
/// error response is not streamed, and is returned with its body.
pub(super) async fn exchange_streaming(
    sender: &mut SendRequest<Full<Bytes>>,
    keys: &Keys,
    envelope: &Envelope,
    target: &Target,
    body: Bytes,
    on_part: impl FnMut(&[u8]),
) -> Result<Reply, ExchangeError> {
    let pending = send_request(sender, keys, envelope, target, body).await?;
    if pending.response.status().as_u16() != streaming::STATUS {
        return pending.finish(keys).await;
    }
    streaming::read(pending.response.into_body(), keys, &pending.mac, on_part).await?;
    Ok(Reply { status: streaming::STATUS, body: Bytes::new(), took: pending.sent.elapsed() })
}

async fn send_request(
    sender: &mut SendRequest<Full<Bytes>>,
    keys: &Keys,
    envelope: &Envelope,
    target: &Target,
    body: Bytes,
) -> Result<PendingResponse, ExchangeError> {
    let Target { method, uri, is_upgrade } = target.clone();
    // Sign the path exactly as the receiver will see it.
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let mac = keys.sign(&SignedFields { method: method.as_str(), path, envelope, body: &body });
    let mut request = Request::new(Full::new(body));
    *request.method_mut() = method;
    *request.uri_mut() = uri;
    let headers = request.headers_mut();
    headers.reserve(header::HEADER_COUNT);
    headers.append(HOST, HeaderValue::from_static("vipward"));
    headers.append(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if is_upgrade {
        headers.append(UPGRADE, HeaderValue::from_static("vipward"));
    }
    envelope.write(&mac, headers).ok_or(ExchangeError::Name)?;

    sender.ready().await?;
    let sent = Instant::now();
    Ok(PendingResponse { mac, sent, response: sender.send_request(request).await? })
}

impl PendingResponse {
    /// Reads the whole response body and verifies the MAC.
    async fn finish(self, keys: &Keys) -> Result<Reply, ExchangeError> {
        let (head, body) = self.response.into_parts();
        let body = read_body(body).await?.ok_or(ExchangeError::Oversized)?;
        let took = self.sent.elapsed();
        let status = head.status.as_u16();
        let is_authentic = header::mac(&head.headers)
            .is_some_and(|answer| keys.verify_response(status, &body, &self.mac, &answer));
        if is_authentic {
            Ok(Reply { status, body, took })
        } else {
            Err(ExchangeError::Unauthenticated { status, body })
        }
    }
}

/// Reads a whole body. Returns `None` if it is longer than [`MAX_BODY_BYTES`].
pub(super) async fn read_body(mut body: Incoming) -> Result<Option<Bytes>, hyper::Error> {
    let size_hint = body.size_hint();
    if size_hint.lower() > MAX_BODY_BYTES as u64 {
        return Ok(None);
    }

    // A body that arrives in one frame, as heartbeats do, is returned without copying.
    let first = loop {
        match body.frame().await {
            None => return Ok(Some(Bytes::new())),
            Some(frame) => {
                if let Ok(data) = frame?.into_data() {
                    break data;
                }
            }
        }
    };
    if body.is_end_stream() && first.len() <= MAX_BODY_BYTES {
        return Ok(Some(first));
    }

    // Allocate the full size once, because growing the buffer could use twice as much memory. The kernel commits pages
    // only when they are written, so a large `Content-Length` alone costs nothing.
    let capacity =
        size_hint.upper().map_or(MAX_BODY_BYTES, |upper| upper.min(MAX_BODY_BYTES as u64) as usize);
    let mut whole = Vec::with_capacity(capacity.max(first.len()));
    whole.extend_from_slice(&first);
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame?.into_data() else { continue };
        if whole.len() + data.len() > MAX_BODY_BYTES {
            return Ok(None);
        }
        whole.extend_from_slice(&data);
    }
    Ok(Some(Bytes::from(whole)))
}
