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
use hyper::header::{CONNECTION, CONTENT_TYPE, HeaderValue, UPGRADE};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, StatusCode};
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::{Instant, timeout};
use vipward_core::{Answer, Input, Mismatch, NodeId, Request as CoreRequest, RequestId};

use super::auth::{Mac, SignedFields};
use super::endpoint::{PREVIOUS_VERSION, lock};
use super::exchange::{MAX_BODY_BYTES, read_body, rejection_body};
use super::header::{self, Envelope};
use super::queries::{QUERY_TIMEOUT, SignedResponse};
use super::server::{CachedHeartbeat, IncomingConnection, Server};
use super::silent;
use super::stats::Rejection;
use super::tls::Encryption;
use super::wire::{self, Names, PeerQuery, QueryRefusal, RequestKind};

/// The log's reason for rejecting a peer that is too old.
const OUTDATED: &str =
    "runs a release older than 0.6.0: upgrade to 0.6.0 first (docs/upgrading.md)";

/// An HTTP response with a buffered or streamed body.
pub(super) type Reply = Response<Either<Full<Bytes>, UnsyncBoxBody<Bytes, Infallible>>>;

/// The destination of a request, determined by its method and path.
#[derive(Clone, Copy, Debug)]
enum Route {
    /// A heartbeat, vote request, resignation or operator command, which the election state machine handles.
    Core(RequestKind),
    /// A [`PeerQuery`], such as for a file or the event log. The main Tokio runtime answers it.
    Query,
    /// The request that opens a silent connection.
    Silent,
}

impl Route {
    fn of(head: &Parts) -> Option<Self> {
        let path = head.uri.path();
        if head.method == Method::POST && path == silent::PATH {
            return head.headers.contains_key(UPGRADE).then_some(Self::Silent);
        }
        if head.method == Method::POST {
            return RequestKind::of_path(path).map(Self::Core);
        }
        (head.method == Method::GET && PeerQuery::is_path(path)).then_some(Self::Query)
    }
}

/// A request whose sender has been authenticated.
pub(super) struct AuthenticatedRequest {
    pub(super) from: NodeId,
    is_link_check: bool,
    pub(super) envelope: Envelope,
    pub(super) mac: Mac,
    pub(super) body: Bytes,
}

impl Server {
    /// Answers one request.
    pub(super) async fn receive(
        self: &Arc<Self>,
        incoming: &IncomingConnection,
        request: Request<Incoming>,
    ) -> Reply {
        let (head, body) = request.into_parts();
        if incoming.encryption() != Encryption::Certificate
            && self.endpoint.tls.borrow().is_required()
        {
            self.log_rejection(incoming, "connected without TLS, which security.tls requires");
            return self.reject(Rejection::Tls, status_of(Rejection::Tls));
        }
        let Some(route) = Route::of(&head) else {
            return self.reject(Rejection::Malformed, StatusCode::NOT_FOUND);
        };

        let authenticated = match self.authenticate(incoming, &head, body).await {
            Ok(authenticated) => authenticated,
            Err(reason) => return self.reject(reason, status_of(reason)),
        };
        if authenticated.is_link_check {
            let boot = wire::BootResponse::encode(self.endpoint.boot);
            return self.signed_response(StatusCode::OK, boot, &authenticated.mac);
        }
        if authenticated.envelope.to_boot != Some(self.endpoint.boot) {
            let boot = wire::BootResponse::encode(self.endpoint.boot);
            return self.signed_response(StatusCode::CONFLICT, boot, &authenticated.mac);
        }

        if let Err(reason) = self.accept_request(incoming, route, &authenticated) {
            return self.reject(reason, status_of(reason));
        }
        match route {
            // Only for 0.6.0 peers: until they know this node's version, they send vote requests singly.
            Route::Core(RequestKind::Vote) if wire::is_batch(&authenticated.body) => {
                self.handle_vote_batch(&authenticated)
            }
            Route::Core(kind) => self.handle_core_request(kind, &authenticated).await,
            Route::Query => Box::pin(self.handle_query(incoming, &head, &authenticated)).await,
            Route::Silent => {
                incoming.make_silent(authenticated.from, authenticated.envelope.link);
                let status = StatusCode::SWITCHING_PROTOCOLS;
                self.signed_response(status, Vec::new(), &authenticated.mac)
            }
        }
    }

    /// Validates the headers, reads the body and verifies the MAC, which authenticates the sender.
    async fn authenticate(
        &self,
        incoming: &IncomingConnection,
        head: &Parts,
        body: Incoming,
    ) -> Result<AuthenticatedRequest, Rejection> {
        if body.size_hint().lower() > MAX_BODY_BYTES as u64 {
            return Err(Rejection::Oversized);
        }

        let (envelope, mac) = Envelope::read(&head.headers).ok_or(Rejection::Malformed)?;
        let (major, minor) = self.endpoint.version;
        if envelope.version.0 != major || envelope.version.1.abs_diff(minor) > 1 {
            let (peer_major, peer_minor) = envelope.version;
            let what = format!(
                "uses protocol version {peer_major}.{peer_minor}, but this node uses {major}.{minor}: upgrade one minor \
                 version at a time"
            );
            let is_outdated = envelope.version < PREVIOUS_VERSION;
            self.log_rejection(incoming, if is_outdated { OUTDATED } else { &what });
            return Err(Rejection::Version);
        }
        if envelope.cluster != self.endpoint.cluster {
            return Err(Rejection::WrongCluster);
        }

        let names = self.endpoint.names();
        let (sender, is_link_check) = envelope.sender();
        let known = names.node_id(sender).ok();
        let to = names.node_id(&envelope.to).map_err(|_| Rejection::Stranger)?;
        let own = known == Some(self.endpoint.me) && !is_link_check;
        if to != self.endpoint.me || own {
            return Err(Rejection::Stranger);
        }
        if known.is_some_and(|from| !incoming.certificate_allows(from)) {
            self.log_rejection(
                incoming,
                &format!("presented a certificate that is not valid for {}", envelope.from),
            );
            return Err(Rejection::Tls);
        }

        let body =
            read_body(body).await.map_err(|_| Rejection::Malformed)?.ok_or(Rejection::Oversized)?;
        let method = head.method.as_str();
        let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
        let signed_fields = SignedFields { method, path, envelope: &envelope, body: &body };
        if !self.endpoint.keys().verify(&signed_fields, &mac) {
            return Err(Rejection::BadMac);
        }

        let Some(from) = known else {
            if !is_link_check {
                let name = wire::sanitize_name(sender).into();
                self.endpoint.send_input(Input::Stranger { name });
            }
            return Err(Rejection::Stranger);
        };
        Ok(AuthenticatedRequest { from, is_link_check, envelope, mac, body })
    }

    /// Rejects a replayed sequence number, or an outdated peer. Otherwise, attributes the connection to the peer and
    /// extends its deadline.
    fn accept_request(
        &self,
        incoming: &IncomingConnection,
        route: Route,
        authenticated: &AuthenticatedRequest,
    ) -> Result<(), Rejection> {
        let AuthenticatedRequest { from, envelope, .. } = authenticated;
        if envelope.link.0 >= self.endpoint.link_count(*from) {
            return Err(Rejection::Malformed);
        }
        let windows = self.windows.get(from.index()).ok_or(Rejection::Stranger)?;
        if !lock(windows).accept(envelope.boot, envelope.link, envelope.sequence) {
            return Err(Rejection::Replay);
        }
        self.check_release(incoming, route, authenticated)?;

        self.endpoint.note_request(*from, envelope.boot, envelope.version);
        let timeouts = self.endpoint.timeouts();
        let response_timeout = match route {
            Route::Core(kind) => timeouts.of(kind),
            Route::Query => QUERY_TIMEOUT,
            // A silent connection has no deadline, and does not count as open.
            Route::Silent => return Ok(()),
        };
        let deadline = Instant::now() + response_timeout + timeouts.idle();
        if self.mark_authenticated(incoming, *from, deadline) {
            Ok(())
        } else {
            Err(Rejection::Malformed)
        }
    }

    /// Only for 0.6.0 peers: rejects the older releases that announce the same protocol version. Only a heartbeat reveals
    /// such a release, and all later messages of that process are rejected too.
    fn check_release(
        &self,
        incoming: &IncomingConnection,
        route: Route,
        authenticated: &AuthenticatedRequest,
    ) -> Result<(), Rejection> {
        let AuthenticatedRequest { from, envelope, body, .. } = authenticated;
        if envelope.version > PREVIOUS_VERSION {
            return Ok(());
        }

        if matches!(route, Route::Core(RequestKind::Heartbeat)) && wire::is_outdated(body) {
            self.endpoint.note_outdated(*from, envelope.boot);
        }
        if !self.endpoint.is_outdated(*from, envelope.boot) {
            return Ok(());
        }

        self.log_rejection(incoming, OUTDATED);
        self.endpoint.send_input(Input::Refused { peer: *from, differs: Mismatch::Outdated });
        Err(Rejection::Version)
    }

    /// Passes a peer's request to the core (the election state machine) and waits for its answer.
    async fn handle_core_request(
        &self,
        kind: RequestKind,
        authenticated: &AuthenticatedRequest,
    ) -> Reply {
        let AuthenticatedRequest { from, envelope, mac, .. } = authenticated;
        let names = self.endpoint.names();
        let request = match self.read_request(kind, authenticated, &names) {
            Ok(request) => request,
            Err(error) => return self.reject_undecodable(authenticated, &error),
        };

        let waiting = PendingRequest::begin(self);
        let (boot, link, id) = (envelope.boot, envelope.link, waiting.id);
        if !self.endpoint.send_input(Input::Request { from: *from, boot, link, id, request }) {
            return self.signed_response(StatusCode::SERVICE_UNAVAILABLE, b"{}".to_vec(), mac);
        }
        let Some(answer) = waiting.answer(self.endpoint.timeouts().of(kind)).await else {
            return self.signed_response(StatusCode::SERVICE_UNAVAILABLE, b"{}".to_vec(), mac);
        };

        match wire::encode_answer(&answer, &self.endpoint.names()) {
            Ok(body) => self.signed_response(StatusCode::OK, body, mac),
            Err(error) => {
                tracing::error!(%error, "cannot encode a response");
                self.signed_response(StatusCode::INTERNAL_SERVER_ERROR, b"{}".to_vec(), mac)
            }
        }
    }

    /// Decodes a request body. A heartbeat may arrive on several links, but is decoded only once.
    fn read_request(
        &self,
        kind: RequestKind,
        authenticated: &AuthenticatedRequest,
        names: &Arc<Names>,
    ) -> Result<CoreRequest, wire::WireError> {
        let AuthenticatedRequest { from, envelope, body, .. } = authenticated;
        let cache =
            self.last_heartbeats.get(from.index()).filter(|_| kind == RequestKind::Heartbeat);
        if let Some(cached) = cache.map(lock)
            && let Some(last) = &*cached
            && Arc::ptr_eq(&last.names, names)
            && last.body == **body
        {
            return Ok(CoreRequest::Heartbeat(Arc::clone(&last.beat)));
        }

        let request = wire::decode_request(kind, *from, body, names)?;
        if let (Some(cache), CoreRequest::Heartbeat(beat)) = (cache, &request) {
            let interval = self.endpoint.timeouts().interval;
            self.endpoint.stats.record_heartbeat(*from, envelope.boot, beat.send, interval);
            let mut cached = lock(cache);
            let mut buffer = cached.take().map(|last| last.body).unwrap_or_default();
            buffer.clear();
            buffer.extend_from_slice(body);
            *cached = Some(CachedHeartbeat {
                body: buffer,
                names: Arc::clone(names),
                beat: Arc::clone(beat),
            });
        }

        Ok(request)
    }

    /// Reports an authenticated request that could not be decoded, and builds the error response.
    pub(super) fn reject_undecodable(
        &self,
        authenticated: &AuthenticatedRequest,
        error: &wire::WireError,
    ) -> Reply {
        if let wire::WireError::DuplicateNode { at } = error {
            self.endpoint
                .send_input(Input::Twin { peer: authenticated.from, at: at.as_str().into() });
            return self.reject(Rejection::Stranger, status_of(Rejection::Stranger));
        }
        let peer = &authenticated.envelope.from;
        tracing::warn!(peer, %error, "cannot parse a peer's request");
        self.endpoint.report_implausible(authenticated.from, error);
        self.endpoint.stats.rejected(Rejection::Malformed);
        let hint = rejection_body(Rejection::Malformed).to_vec();
        self.signed_response(StatusCode::BAD_REQUEST, hint, &authenticated.mac)
    }

    /// Passes a query to the main runtime and waits for its response.
    async fn handle_query(
        &self,
        incoming: &IncomingConnection,
        head: &Parts,
        authenticated: &AuthenticatedRequest,
    ) -> Reply {
        let AuthenticatedRequest { from, envelope, mac, .. } = authenticated;
        let Some(query) = PeerQuery::read(head.uri.path(), head.uri.query()) else {
            self.endpoint.stats.rejected(Rejection::Malformed);
            let hint = rejection_body(Rejection::Malformed).to_vec();
            return self.signed_response(StatusCode::BAD_REQUEST, hint, mac);
        };
        // Only for 0.6.0 peers: they cannot encrypt a private query with the cluster key.
        let may_answer = !query.is_private()
            || incoming.encryption() != Encryption::None
            || self.endpoint.is_previous(envelope.version);
        let signed = if may_answer {
            self.queries.submit(&self.endpoint, *from, mac, query).await
        } else {
            SignedResponse::refusal(&self.endpoint, QueryRefusal::Unserved, mac)
        };
        let SignedResponse { status, body, mac } = signed;
        let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut response = response(status, body);
        header::write_mac(&mac, response.headers_mut());
        response
    }

    /// Builds a signed response to the request whose MAC is `request`.
    fn signed_response(&self, status: StatusCode, body: Vec<u8>, request: &Mac) -> Reply {
        let mac = self.endpoint.keys().sign_response(status.as_u16(), &body, request);
        let mut response = response(status, Bytes::from(body));
        header::write_mac(&mac, response.headers_mut());
        response
    }

    /// Counts a rejection and builds its response, which is unsigned and closes the connection.
    fn reject(&self, reason: Rejection, status: StatusCode) -> Reply {
        self.endpoint.stats.rejected(reason);
        let mut response = response(status, rejection_body(reason));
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

    /// Waits up to `limit` for the core's response. The core usually responds as soon as it runs, so this yields first,
    /// which avoids the system call for setting a timer.
    async fn answer(mut self, limit: Duration) -> Option<Answer> {
        yield_to_ready_tasks().await;
        match self.answer.try_recv() {
            Ok(answer) => Some(answer),
            Err(TryRecvError::Closed) => None,
            Err(TryRecvError::Empty) => timeout(limit, &mut self.answer).await.ok()?.ok(),
        }
    }
}

/// Yields to the tasks that are ready to run. Tokio's `yield_now` would also poll the kernel for I/O events.
async fn yield_to_ready_tasks() {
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
