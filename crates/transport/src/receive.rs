//! Handles one incoming request: authenticates it, rejects replays, and returns the core's response.
//!
//! The order of the checks matters. No state is stored, attributed to a peer or passed to the core until the MAC,
//! this node's boot ID and the sequence number have been verified.

use std::convert::Infallible;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{Either, Full};
use hyper::body::{Body, Incoming};
use hyper::header::{CONNECTION, CONTENT_TYPE, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, StatusCode};
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::{Instant, timeout};
use vipward_core::{Answer, Input, NodeId, Request as CoreRequest, RequestId};

use super::auth::{Mac, SignedFields};
use super::endpoint::lock;
use super::exchange::{MAX_BODY_BYTES, read_body, refusal_body};
use super::header::{self, Envelope};
use super::queries::{QUERY_TIMEOUT, SignedResponse};
use super::server::{CachedHeartbeat, IncomingConnection, Server};
use super::stats::Rejection;
use super::wire::{self, Names, PeerQuery, RequestKind};

/// An answer: whole, or in parts.
pub(super) type Reply = Response<Either<Full<Bytes>, UnsyncBoxBody<Bytes, Infallible>>>;

/// What a path asks for.
#[derive(Clone, Copy, Debug)]
enum Route {
    /// Something for the core.
    Core(RequestKind),
    /// A part of the manifest.
    Manifest,
}

impl Route {
    fn of(head: &Parts) -> Option<Self> {
        let path = head.uri.path();
        if head.method == Method::POST {
            return RequestKind::of_path(path).map(Self::Core);
        }
        (head.method == Method::GET && PeerQuery::is_path(path)).then_some(Self::Manifest)
    }
}

/// A request whose sender has been authenticated.
pub(super) struct AuthenticatedRequest {
    pub(super) from: NodeId,
    checking: bool,
    pub(super) envelope: Envelope,
    pub(super) mac: Mac,
    pub(super) body: Bytes,
}

impl Server {
    /// Answers one request.
    pub(super) async fn receive(
        self: &Arc<Self>,
        visit: &IncomingConnection,
        request: Request<Incoming>,
    ) -> Reply {
        let (head, body) = request.into_parts();
        if !visit.is_encrypted() && self.shared.tls.borrow().is_required() {
            self.log(visit, "connected without TLS, which security.tls requires");
            return self.refuse(Rejection::Tls, status_of(Rejection::Tls));
        }
        let Some(route) = Route::of(&head) else {
            return self.refuse(Rejection::Malformed, StatusCode::NOT_FOUND);
        };
        let authentic = match self.authenticate(visit, &head, body).await {
            Ok(authentic) => authentic,
            Err(reason) => return self.refuse(reason, status_of(reason)),
        };
        if authentic.checking {
            let boot = wire::BootResponse::encode(self.shared.boot);
            return self.seal(StatusCode::OK, boot, &authentic.mac);
        }
        if authentic.envelope.to_boot != Some(self.shared.boot) {
            let boot = wire::BootResponse::encode(self.shared.boot);
            return self.seal(StatusCode::CONFLICT, boot, &authentic.mac);
        }
        if let Err(reason) = self.admit_once(visit, route, &authentic) {
            return self.refuse(reason, status_of(reason));
        }
        match route {
            Route::Core(RequestKind::Vote) if wire::is_list(&authentic.body) => {
                self.ask_votes(&authentic)
            }
            Route::Core(kind) => self.ask_core(kind, &authentic).await,
            Route::Manifest => Box::pin(self.ask_manifest(&head, &authentic)).await,
        }
    }

    /// Who sent the request, proved by its MAC.
    async fn authenticate(
        &self,
        visit: &IncomingConnection,
        head: &Parts,
        body: Incoming,
    ) -> Result<AuthenticatedRequest, Rejection> {
        if body.size_hint().lower() > MAX_BODY_BYTES as u64 {
            return Err(Rejection::Oversized);
        }
        let (envelope, mac) = Envelope::read(&head.headers).ok_or(Rejection::Malformed)?;
        let (major, minor) = self.shared.version;
        if envelope.version.0 != major || envelope.version.1.abs_diff(minor) > 1 {
            let (theirs, its_minor) = envelope.version;
            let what = format!(
                "uses protocol version {theirs}.{its_minor}, but this node uses {major}.{minor}: upgrade one minor \
                 version at a time"
            );
            self.log(visit, &what);
            return Err(Rejection::Version);
        }
        if envelope.cluster != self.shared.cluster {
            return Err(Rejection::WrongCluster);
        }
        let names = self.shared.names();
        let (sender, checking) = envelope.sender();
        let known = names.node_id(sender).ok();
        let to = names.node_id(&envelope.to).map_err(|_| Rejection::Stranger)?;
        let own = known == Some(self.shared.me) && !checking;
        if to != self.shared.me || own {
            return Err(Rejection::Stranger);
        }
        if known.is_some_and(|from| !visit.may_be(from)) {
            self.log(
                visit,
                &format!("presented a certificate that is not valid for {}", envelope.from),
            );
            return Err(Rejection::Tls);
        }
        let body =
            read_body(body).await.map_err(|_| Rejection::Malformed)?.ok_or(Rejection::Oversized)?;
        let method = head.method.as_str();
        let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
        let scope = SignedFields { method, path, envelope: &envelope, body: &body };
        if !self.shared.keys().verify(&scope, &mac) {
            return Err(Rejection::BadMac);
        }
        let Some(from) = known else {
            if !checking {
                let name = wire::sanitize_name(sender).into();
                self.shared.tell(Input::Stranger { name });
            }
            return Err(Rejection::Stranger);
        };
        Ok(AuthenticatedRequest { from, checking, envelope, mac, body })
    }

    /// Accepts the sequence number, once, and the connection as the peer's.
    fn admit_once(
        &self,
        visit: &IncomingConnection,
        route: Route,
        authentic: &AuthenticatedRequest,
    ) -> Result<(), Rejection> {
        let AuthenticatedRequest { from, envelope, .. } = authentic;
        if envelope.link.0 >= self.shared.link_count(*from) {
            return Err(Rejection::Malformed);
        }
        let windows = self.windows.get(from.index()).ok_or(Rejection::Stranger)?;
        if !lock(windows).accept(envelope.boot, envelope.link, envelope.sequence) {
            return Err(Rejection::Replay);
        }
        self.shared.set_peer_version(*from, envelope.version);
        let timeouts = self.shared.timeouts();
        let held = match route {
            Route::Core(kind) => timeouts.of(kind),
            Route::Manifest => QUERY_TIMEOUT,
        };
        let deadline = Instant::now() + held + timeouts.idle();
        if self.recognise(visit, *from, deadline) { Ok(()) } else { Err(Rejection::Malformed) }
    }

    /// Hands the request to the core and waits for its answer.
    async fn ask_core(&self, kind: RequestKind, authentic: &AuthenticatedRequest) -> Reply {
        let AuthenticatedRequest { from, envelope, mac, .. } = authentic;
        let names = self.shared.names();
        let request = match self.read_request(kind, authentic, &names) {
            Ok(request) => request,
            Err(error) => return self.unreadable(authentic, &error),
        };
        let waiting = PendingRequest::begin(self);
        let (boot, link, id) = (envelope.boot, envelope.link, waiting.id);
        if !self.shared.tell(Input::Request { from: *from, boot, link, id, request }) {
            return self.seal(StatusCode::SERVICE_UNAVAILABLE, b"{}".to_vec(), mac);
        }
        let Some(answer) = waiting.answer(self.shared.timeouts().of(kind)).await else {
            return self.seal(StatusCode::SERVICE_UNAVAILABLE, b"{}".to_vec(), mac);
        };
        match wire::encode_answer(&answer, &self.shared.names()) {
            Ok(body) => self.seal(StatusCode::OK, body, mac),
            Err(error) => {
                tracing::error!(%error, "cannot encode a response");
                self.seal(StatusCode::INTERNAL_SERVER_ERROR, b"{}".to_vec(), mac)
            }
        }
    }

    /// What a body asks. A heartbeat comes over each link, and is read once.
    fn read_request(
        &self,
        kind: RequestKind,
        authentic: &AuthenticatedRequest,
        names: &Arc<Names>,
    ) -> Result<CoreRequest, wire::WireError> {
        let AuthenticatedRequest { from, envelope, body, .. } = authentic;
        let place = self.read.get(from.index()).filter(|_| kind == RequestKind::Heartbeat);
        if let Some(read) = place.map(lock)
            && let Some(last) = &*read
            && Arc::ptr_eq(&last.names, names)
            && last.body == **body
        {
            return Ok(CoreRequest::Heartbeat(Arc::clone(&last.beat)));
        }
        let request = wire::decode_request(kind, *from, body, names)?;
        if let (Some(place), CoreRequest::Heartbeat(beat)) = (place, &request) {
            let interval = self.shared.timeouts().interval;
            self.shared.stats.record_heartbeat(*from, envelope.boot, beat.send, interval);
            let mut read = lock(place);
            let mut kept = read.take().map(|last| last.body).unwrap_or_default();
            kept.clear();
            kept.extend_from_slice(body);
            *read = Some(CachedHeartbeat {
                body: kept,
                names: Arc::clone(names),
                beat: Arc::clone(beat),
            });
        }
        Ok(request)
    }

    /// The answer to a body that says nothing to this node.
    pub(super) fn unreadable(
        &self,
        authentic: &AuthenticatedRequest,
        error: &wire::WireError,
    ) -> Reply {
        if let wire::WireError::DuplicateNode { at } = error {
            self.shared.tell(Input::Twin { peer: authentic.from, at: at.as_str().into() });
            return self.refuse(Rejection::Stranger, status_of(Rejection::Stranger));
        }
        let peer = &authentic.envelope.from;
        tracing::warn!(peer, %error, "cannot parse a peer's request");
        self.shared.tell_absurd(authentic.from, error);
        self.shared.stats.rejected(Rejection::Malformed);
        let hint = refusal_body(Rejection::Malformed).to_vec();
        self.seal(StatusCode::BAD_REQUEST, hint, &authentic.mac)
    }

    /// Hands the request to those who know the manifest and waits for their answer.
    async fn ask_manifest(&self, head: &Parts, authentic: &AuthenticatedRequest) -> Reply {
        let AuthenticatedRequest { from, mac, .. } = authentic;
        let Some(query) = PeerQuery::read(head.uri.path(), head.uri.query()) else {
            self.shared.stats.rejected(Rejection::Malformed);
            let hint = refusal_body(Rejection::Malformed).to_vec();
            return self.seal(StatusCode::BAD_REQUEST, hint, mac);
        };
        let signed = self.queries.ask(&self.shared, *from, mac, query).await;
        let SignedResponse { status, body, mac } = signed;
        let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut response = response(status, body);
        header::write_mac(&mac, response.headers_mut());
        response
    }

    /// An authenticated answer.
    fn seal(&self, status: StatusCode, body: Vec<u8>, request: &Mac) -> Reply {
        let mac = self.shared.keys().sign_answer(status.as_u16(), &body, request);
        let mut response = response(status, Bytes::from(body));
        header::write_mac(&mac, response.headers_mut());
        response
    }

    /// A refusal: counted, not authenticated, and the end of the connection.
    fn refuse(&self, reason: Rejection, status: StatusCode) -> Reply {
        self.shared.stats.rejected(reason);
        let mut response = response(status, refusal_body(reason));
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        response
    }
}

fn response(status: StatusCode, body: Bytes) -> Reply {
    let mut response = Response::new(Either::Left(Full::new(body)));
    *response.status_mut() = status;
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().append(CONTENT_TYPE, json);
    response
}

fn status_of(reason: Rejection) -> StatusCode {
    match reason {
        Rejection::BadMac
        | Rejection::Replay
        | Rejection::Stranger
        | Rejection::WrongCluster
        | Rejection::Tls => StatusCode::FORBIDDEN,
        Rejection::Oversized => StatusCode::PAYLOAD_TOO_LARGE,
        Rejection::Malformed | Rejection::Version => StatusCode::BAD_REQUEST,
    }
}

/// A request waiting for the core's response. Deregistered when its connection closes.
struct PendingRequest<'a> {
    server: &'a Server,
    id: RequestId,
    answer: oneshot::Receiver<Answer>,
}

impl<'a> PendingRequest<'a> {
    fn begin(server: &'a Server) -> Self {
        let id = RequestId(server.requests.fetch_add(1, Ordering::Relaxed));
        let (sender, answer) = oneshot::channel();
        lock(&server.pending).push((id, sender));
        Self { server, id, answer }
    }

    /// The core mostly answers in its next turn, so that comes first: to set a timer takes a system call.
    async fn answer(mut self, limit: Duration) -> Option<Answer> {
        after_those_woken().await;
        match self.answer.try_recv() {
            Ok(answer) => Some(answer),
            Err(TryRecvError::Closed) => None,
            Err(TryRecvError::Empty) => timeout(limit, &mut self.answer).await.ok()?.ok(),
        }
    }
}

/// Lets the tasks run that are ready. Tokio's `yield_now` would ask the kernel for more of them first.
async fn after_those_woken() {
    let mut waited = false;
    poll_fn(|context| {
        if std::mem::replace(&mut waited, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        self.server.take_pending(self.id);
    }
}
