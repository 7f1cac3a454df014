//! HTTP client primitives: opens a connection, sends a signed request and verifies the response.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::{Builder, Connection, SendRequest};
use hyper::header::{CONTENT_TYPE, HOST, HeaderValue};
use hyper::{Method, Request, Response, Uri};
use hyper_util::rt::TokioIo;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::Instant;
use tokio_util::either::Either;
use vipward_sys::socket::limit_segment_size;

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

/// What was sent and not acknowledged for so long ends the connection.
const USER_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a connection was not made.
#[derive(Debug, thiserror::Error)]
pub(super) enum DialError {
    /// Nothing listens there.
    #[error("the connection was refused: nothing is listening on that port")]
    Refused,
    /// Anything else, which proves nothing.
    #[error("no connection: {0}")]
    Failed(io::Error),
    /// The peer is not HTTP.
    #[error("no HTTP connection: {0}")]
    Http(#[from] hyper::Error),
    /// They do not speak TLS with each other.
    #[error("the peer {0}")]
    Tls(#[from] TlsError),
}

/// A connection over one path to the peer of that name, encrypted if there is an `identity`.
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

/// A connection over one path, bound to this node's own address.
async fn dial(path: &LinkPath) -> Result<TcpStream, DialError> {
    let socket = match path.remote {
        std::net::SocketAddr::V4(_) => TcpSocket::new_v4(),
        std::net::SocketAddr::V6(_) => TcpSocket::new_v6(),
    }
    .map_err(DialError::Failed)?;
    limit_segment_size(&socket);
    socket.bind((path.local, 0).into()).map_err(DialError::Failed)?;
    let stream = socket.connect(path.remote).await.map_err(|error| {
        if error.kind() == io::ErrorKind::ConnectionRefused {
            DialError::Refused
        } else {
            DialError::Failed(error)
        }
    })?;
    // On one machine, a socket that tries a free port may be given that very port and meet
    // itself: then too, nothing listens there.
    if stream.local_addr().ok() == Some(path.remote) {
        return Err(DialError::Refused);
    }
    tune(&stream);
    Ok(stream)
}

/// Small packets go out at once, and a peer that acknowledges nothing is given up. Best effort:
/// without it the link is slower, not wrong.
pub(super) fn tune(stream: &TcpStream) {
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

/// Speaks HTTP on a connection. Head and body are copied into one buffer: most are too small for `writev`.
pub(super) async fn handshake(stream: Stream) -> Result<HttpConnection, DialError> {
    Ok(Builder::new()
        .max_buf_size(MAX_BUFFER_BYTES)
        .writev(false)
        .handshake(TokioIo::new(stream))
        .await?)
}

/// An authenticated answer.
#[derive(Debug)]
pub(super) struct Reply {
    /// Its status.
    pub(super) status: u16,
    /// Its body.
    pub(super) body: Bytes,
    /// From just before the request was written to the last byte of the answer.
    pub(super) took: Duration,
}

/// Why there is no authenticated answer.
#[derive(Debug, thiserror::Error)]
pub(super) enum ExchangeError {
    /// The connection broke; the request may not have arrived.
    #[error("the connection broke: {0}")]
    Connection(#[from] hyper::Error),
    /// It is not from the peer, or the peer could not authenticate us.
    #[error("the response ({status}) is not authenticated{}", refusal_hint(.body))]
    Unauthenticated {
        /// Its status.
        status: u16,
        /// What it says, for a person.
        body: Bytes,
    },
    /// More than 64 KiB.
    #[error("the response is larger than 64 KiB")]
    Oversized,
    /// A name has characters that a header cannot have.
    #[error("a node or cluster name contains characters that are not valid in an HTTP header")]
    Name,
}

impl ExchangeError {
    /// The fault, if the peer does not accept how this node is, or is not, encrypted.
    pub(super) fn tls_fault(&self) -> Option<TlsError> {
        match self {
            Self::Connection(error) => TlsError::of_exchange(error),
            Self::Unauthenticated { body, .. } => {
                (*body == refusal_body(Rejection::Tls)).then_some(TlsError::Refused)
            }
            Self::Oversized | Self::Name => None,
        }
    }

    /// For what the peer seems to refuse. Not authenticated: a hint for people.
    pub(super) fn refusal(&self) -> Option<Rejection> {
        match self {
            Self::Unauthenticated { body, .. } => refused_for(body),
            Self::Connection(_) | Self::Oversized | Self::Name => None,
        }
    }
}

/// What a refusal says of itself, if it is one of ours.
fn refusal_hint(body: &Bytes) -> String {
    refused_for(body)
        .map(|reason| format!("; the peer gave the reason {:?}", reason.as_str()))
        .unwrap_or_default()
}

fn refused_for(body: &Bytes) -> Option<Rejection> {
    Rejection::ALL.into_iter().find(|reason| refusal_body(*reason) == body)
}

/// The body of a refusal that is not authenticated: a hint for the person who looks.
pub(super) fn refusal_body(reason: Rejection) -> Bytes {
    Bytes::from(format!("{{\"refused\":\"{}\"}}", reason.as_str()))
}

/// What a request asks for.
#[derive(Clone, Debug)]
pub(super) struct Target {
    method: Method,
    uri: Uri,
}

impl Target {
    /// `POST` to a path.
    pub(super) fn post(path: &'static str) -> Self {
        Self { method: Method::POST, uri: Uri::from_static(path) }
    }

    /// `GET` of a path and query. `None` if they are not that.
    pub(super) fn get(path: String) -> Option<Self> {
        Some(Self { method: Method::GET, uri: Uri::try_from(path).ok()? })
    }
}

/// A request whose response head has arrived and whose body is still unread.
struct PendingResponse {
    /// The request's.
    mac: Mac,
    /// Just before the request was written.
    sent: Instant,
    response: Response<Incoming>,
}

/// Sends one request and waits for its authenticated answer, however long that takes.
pub(super) async fn exchange(
    sender: &mut SendRequest<Full<Bytes>>,
    keys: &Keys,
    envelope: &Envelope,
    target: &Target,
    body: Bytes,
) -> Result<Reply, ExchangeError> {
    begin(sender, keys, envelope, target, body).await?.end(keys).await
}

/// The same for a request whose answer comes in parts, each of which is told at once. The reply's
/// body is empty then; one that refuses comes whole.
pub(super) async fn exchange_in_parts(
    sender: &mut SendRequest<Full<Bytes>>,
    keys: &Keys,
    envelope: &Envelope,
    target: &Target,
    body: Bytes,
    tell: impl FnMut(&[u8]),
) -> Result<Reply, ExchangeError> {
    let begun = begin(sender, keys, envelope, target, body).await?;
    if begun.response.status().as_u16() != streaming::STATUS {
        return begun.end(keys).await;
    }
    streaming::read(begun.response.into_body(), keys, &begun.mac, tell).await?;
    Ok(Reply { status: streaming::STATUS, body: Bytes::new(), took: begun.sent.elapsed() })
}

async fn begin(
    sender: &mut SendRequest<Full<Bytes>>,
    keys: &Keys,
    envelope: &Envelope,
    target: &Target,
    body: Bytes,
) -> Result<PendingResponse, ExchangeError> {
    let Target { method, uri } = target.clone();
    // The very text that the receiver sees.
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let mac = keys.sign(&SignedFields { method: method.as_str(), path, envelope, body: &body });
    let mut request = Request::new(Full::new(body));
    *request.method_mut() = method;
    *request.uri_mut() = uri;
    let headers = request.headers_mut();
    headers.reserve(header::HEADER_COUNT);
    headers.append(HOST, HeaderValue::from_static("vipward"));
    headers.append(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    envelope.write(&mac, headers).ok_or(ExchangeError::Name)?;

    sender.ready().await?;
    let sent = Instant::now();
    Ok(PendingResponse { mac, sent, response: sender.send_request(request).await? })
}

impl PendingResponse {
    /// The whole answer.
    async fn end(self, keys: &Keys) -> Result<Reply, ExchangeError> {
        let (head, body) = self.response.into_parts();
        let body = read_body(body).await?.ok_or(ExchangeError::Oversized)?;
        let took = self.sent.elapsed();
        let status = head.status.as_u16();
        let ours = header::mac(&head.headers)
            .is_some_and(|answer| keys.verify_answer(status, &body, &self.mac, &answer));
        if ours {
            Ok(Reply { status, body, took })
        } else {
            Err(ExchangeError::Unauthenticated { status, body })
        }
    }
}

/// A whole body; `None` if it is longer than [`MAX_BODY_BYTES`].
pub(super) async fn read_body(mut body: Incoming) -> Result<Option<Bytes>, hyper::Error> {
    let announced = body.size_hint();
    if announced.lower() > MAX_BODY_BYTES as u64 {
        return Ok(None);
    }
    // What came in one piece is taken as it is: so do heartbeats.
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
    // Room for all of it at once: growing would cost up to twice as much. The system gives the
    // memory as it is written, so that an announcement alone costs nothing.
    let room =
        announced.upper().map_or(MAX_BODY_BYTES, |upper| upper.min(MAX_BODY_BYTES as u64) as usize);
    let mut whole = Vec::with_capacity(room.max(first.len()));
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
