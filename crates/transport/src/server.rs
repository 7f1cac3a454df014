//! Listens on this node's links and serves incoming connections.

use std::convert::Infallible;
use std::future::poll_fn;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, sleep, sleep_until};
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use vipward_core::{Answer, Heartbeat, LinkId, NodeId, RequestId};

use super::admission::{AUTHENTICATION_TIMEOUT, Admission};
use super::endpoint::{ConnectionGuard, Endpoint, lock};
use super::exchange::{self, MAX_BUFFER_BYTES};
use super::key_tls;
use super::queries::QueryQueue;
use super::replay_window::ReplayWindows;
use super::settings::MAX_NODE_IDS;
use super::silent::AcceptedConnections;
use super::stats::Rejection;
use super::tls::{Encryption, HANDSHAKE_RECORD_TYPE, Stream};
use super::vote_stream::PendingVotes;
use super::wire::Names;

/// The length of the kernel's listen queue.
pub(super) const BACKLOG: u32 = 1024;

/// The accept loop yields after this many connections, so that open connections are served. Otherwise, a flood of new
/// connections could evict a peer's connection before its first request is authenticated.
const MAX_ACCEPT_BATCH: u32 = 16;

/// Minimum interval between TLS handshakes from unknown addresses. Each takes a few tenths of a millisecond on the
/// heartbeat thread. Handshakes from a member's address are not delayed.
const HANDSHAKE_INTERVAL: Duration = Duration::from_millis(5);

/// Minimum interval between logged warnings about rejected connections from cluster members' addresses.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// A peer's idle connection may stay open this long after its timeout. The slack avoids a new timer for every request.
const MAX_IDLE_CLOSE_DELAY: Duration = Duration::from_secs(1);

/// Limit on the number of headers in a request. vipward sends 12.
const MAX_HEADERS: usize = 32;

/// State shared by all incoming connections.
#[derive(Debug)]
pub(super) struct Server {
    pub(super) endpoint: Arc<Endpoint>,
    /// The replay windows of each sender, indexed by node ID.
    pub(super) windows: Vec<Mutex<ReplayWindows>>,
    /// Requests that wait for the core's answer: at most one for each connection.
    pub(super) pending: Mutex<Vec<(RequestId, oneshot::Sender<Answer>)>>,
    /// Batched vote requests that are waiting for the core's response.
    pub(super) votes: PendingVotes,
    pub(super) requests: AtomicU64,
    pub(super) queries: QueryQueue,
    /// The last decoded heartbeat of each peer, indexed by node ID, so that copies on other links need no decoding.
    pub(super) last_heartbeats: Vec<Mutex<Option<CachedHeartbeat>>>,
    admission: Mutex<Admission>,
    pub(super) silent_connections: AcceptedConnections,
    next_connection_id: AtomicU64,
    handshakes: tokio::sync::Mutex<Interval>,
    last_warning: Mutex<Option<Instant>>,
}

/// A decoded heartbeat, with its raw body and the table of node and group names that was used to decode it.
#[derive(Debug)]
pub(super) struct CachedHeartbeat {
    pub(super) body: Vec<u8>,
    pub(super) names: Arc<Names>,
    pub(super) beat: Arc<Heartbeat>,
}

/// The state of one incoming connection.
#[derive(Debug)]
pub(super) struct IncomingConnection {
    id: u64,
    pub(super) from: IpAddr,
    state: Mutex<IncomingState>,
}

#[derive(Debug)]
struct IncomingState {
    /// The time at which the connection is closed, unless an authenticated request arrives first.
    deadline: Instant,
    /// Identifies the peer and counts the connection as open, once it is authenticated.
    guard: Option<ConnectionGuard>,
    encryption: Encryption,
    /// Whether the client's certificate is valid for each node, indexed by node ID; `None` without a certificate.
    certified: Option<Vec<bool>>,
    /// The peer and the link, once the peer has made this a silent connection.
    silent_for: Option<(NodeId, LinkId)>,
}

impl IncomingConnection {
    pub(super) fn encryption(&self) -> Encryption {
        lock(&self.state).encryption
    }

    /// Keeps the connection open after its current response, as the silent connection of `peer` on `link`.
    pub(super) fn make_silent(&self, peer: NodeId, link: LinkId) {
        lock(&self.state).silent_for = Some((peer, link));
    }

    /// Whether the client's certificate is valid for `node`. Without a certificate, only the MAC is checked.
    pub(super) fn certificate_allows(&self, node: NodeId) -> bool {
        let state = lock(&self.state);
        state.certified.as_ref().is_none_or(|of| of.get(node.index()).is_some_and(|is| *is))
    }

    fn deadline(&self) -> Instant {
        lock(&self.state).deadline
    }

    /// Completes at the connection's deadline, which authenticated requests extend. Poll this after polling the
    /// connection, so that the timer uses the latest deadline and does not wake the thread needlessly.
    async fn expired(&self) {
        let mut timer = pin!(sleep_until(self.deadline()));
        poll_fn(|context| {
            let deadline = self.deadline();
            if deadline != timer.deadline() {
                // Replace the timer, because a reset timer still wakes the thread at its previous deadline.
                timer.set(sleep_until(deadline));
            }
            timer.as_mut().poll(context)
        })
        .await;
    }
}

impl Server {
    pub(super) fn new(endpoint: &Arc<Endpoint>) -> Arc<Self> {
        let mut handshakes = interval(HANDSHAKE_INTERVAL);
        handshakes.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Arc::new(Self {
            windows: (0..MAX_NODE_IDS).map(|_| Mutex::default()).collect(),
            pending: Mutex::default(),
            votes: PendingVotes::default(),
            requests: AtomicU64::new(0),
            queries: QueryQueue::new(MAX_NODE_IDS),
            last_heartbeats: (0..MAX_NODE_IDS).map(|_| Mutex::default()).collect(),
            admission: Mutex::new(Admission::new(MAX_NODE_IDS)),
            silent_connections: AcceptedConnections::default(),
            next_connection_id: AtomicU64::new(0),
            handshakes: tokio::sync::Mutex::new(handshakes),
            last_warning: Mutex::default(),
            endpoint: Arc::clone(endpoint),
        })
    }

    /// Delivers the core's response to a pending request. Discards it if the request is no longer pending.
    pub(super) fn answer(&self, id: RequestId, answer: Answer) {
        let undelivered = match self.take_pending(id) {
            Some(waiting) => waiting.send(answer).err(),
            None => self.votes.answer(id, answer),
        };
        if undelivered.is_some() {
            tracing::debug!(
                request = id.0,
                "a response was ready only after the peer stopped waiting"
            );
        }
    }

    /// Removes a request if it is pending, and returns the channel for its response.
    pub(super) fn take_pending(&self, id: RequestId) -> Option<oneshot::Sender<Answer>> {
        let mut pending = lock(&self.pending);
        let index = pending.iter().position(|(waiting, _)| *waiting == id)?;
        Some(pending.swap_remove(index).1)
    }

    /// Fails all pending requests immediately, because the core has stopped.
    pub(super) fn cancel_pending(&self) {
        lock(&self.pending).clear();
        self.votes.clear();
    }

    /// Accepts connections until the last stage of shutdown.
    pub(super) async fn accept(self: Arc<Self>, listener: TcpListener) {
        let closed = self.endpoint.closed.clone();
        let (mut accept_count, mut failing) = (0, false);
        loop {
            let accepted = tokio::select! {
                () = closed.cancelled() => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, from)) => {
                    failing = false;
                    self.admit(stream, from.ip());
                }
                Err(error) => {
                    // The process has probably run out of file descriptors. The connection stays in the listen queue
                    // for a retry.
                    if !std::mem::replace(&mut failing, true) {
                        tracing::warn!(%error, "cannot accept connections; retrying");
                    }
                    sleep(Duration::from_millis(10)).await;
                }
            }

            accept_count += 1;
            if accept_count % MAX_ACCEPT_BATCH == 0 {
                tokio::task::yield_now().await;
            }
        }
    }

    fn admit(self: &Arc<Self>, stream: TcpStream, from: IpAddr) {
        exchange::set_socket_options(&stream);
        let incoming = Arc::new(IncomingConnection {
            id: self.next_connection_id.fetch_add(1, Ordering::Relaxed),
            from,
            state: Mutex::new(IncomingState {
                deadline: Instant::now() + AUTHENTICATION_TIMEOUT,
                guard: None,
                encryption: Encryption::None,
                certified: None,
                silent_for: None,
            }),
        });
        let close_token = self.endpoint.closed.child_token();
        lock(&self.admission).admit(incoming.id, close_token.clone());
        let serve = Arc::clone(self).serve(incoming, close_token, stream);
        drop(self.endpoint.connections.spawn_on(serve, &self.endpoint.runtime));
    }

    async fn serve(
        self: Arc<Self>,
        incoming: Arc<IncomingConnection>,
        close_token: CancellationToken,
        stream: TcpStream,
    ) {
        let negotiated = tokio::select! {
            negotiated = self.negotiate_tls(&incoming, stream) => negotiated,
            () = close_token.cancelled() => None,
            () = sleep_until(incoming.deadline()) => None,
        };
        if let Some(mut stream) = negotiated {
            self.serve_http(&incoming, &close_token, &mut stream).await;
            if let Some(of) = lock(&incoming.state).silent_for {
                self.silent_connections.hold(&self.endpoint, of, stream);
            }
        }
        lock(&self.admission).remove(incoming.id);
        drop(lock(&incoming.state).guard.take());
    }

    /// Performs the TLS handshake if the client starts one. Returns `None` if the handshake fails.
    async fn negotiate_tls(
        &self,
        incoming: &IncomingConnection,
        stream: TcpStream,
    ) -> Option<Stream> {
        let mut first = [0];
        stream.peek(&mut first).await.ok()?;
        if first == [key_tls::PREFIX] {
            return self.accept_key_tls(incoming, stream).await;
        }

        let identity = self.endpoint.tls.borrow().identity().cloned();
        let identity = match (identity, first == [HANDSHAKE_RECORD_TYPE]) {
            (Some(identity), true) => identity,
            (None, true) => {
                self.log_rejection(incoming, "uses TLS, but this node has no [security] tls");
                return Some(Either::Left(stream)); // The HTTP parser will reject it as malformed.
            }
            (_, false) => return Some(Either::Left(stream)),
        };

        self.pace_handshakes(incoming).await;
        match identity.accept(&self.endpoint.names().nodes, stream).await {
            Ok((stream, certified)) => {
                let mut state = lock(&incoming.state);
                state.encryption = Encryption::Certificate;
                state.certified = Some(certified);
                Some(stream)
            }
            Err(fault) => {
                if fault.needs_operator() {
                    self.endpoint.stats.rejected(Rejection::Tls);
                    self.log_rejection(incoming, &fault.to_string());
                }
                None
            }
        }
    }

    async fn accept_key_tls(
        &self,
        incoming: &IncomingConnection,
        stream: TcpStream,
    ) -> Option<Stream> {
        self.pace_handshakes(incoming).await;
        match self.endpoint.keys().tls.accept(stream).await {
            Ok(stream) => {
                lock(&incoming.state).encryption = Encryption::ClusterKey;
                Some(stream)
            }
            Err(error) => {
                // If a peer has a different cluster key, its heartbeats are counted and reported.
                tracing::debug!(from = %incoming.from, %error, "a TLS handshake failed");
                None
            }
        }
    }

    async fn pace_handshakes(&self, incoming: &IncomingConnection) {
        if !self.endpoint.is_member_address(incoming.from) {
            self.handshakes.lock().await.tick().await;
        }
    }

    /// Logs why a connection was rejected: as a rate-limited warning for a member's address, otherwise at debug level.
    pub(super) fn log_rejection(&self, incoming: &IncomingConnection, what: &str) {
        let mut last_warning = lock(&self.last_warning);
        let due = last_warning.is_none_or(|at| at.elapsed() >= LOG_INTERVAL);
        if due && self.endpoint.is_member_address(incoming.from) {
            *last_warning = Some(Instant::now());
            tracing::warn!("refused: {} {what}", incoming.from);
        } else {
            tracing::debug!("refused: {} {what}", incoming.from);
        }
    }

    async fn serve_http(
        self: &Arc<Self>,
        incoming: &Arc<IncomingConnection>,
        close_token: &CancellationToken,
        stream: &mut Stream,
    ) {
        let service = service_fn(|request| {
            let (server, incoming) = (Arc::clone(self), Arc::clone(incoming));
            let tracked = self.endpoint.exchanges.token();
            async move {
                let response = server.receive(&incoming, request).await;
                drop(tracked);
                Ok::<_, Infallible>(response)
            }
        });

        let connection = Builder::new()
            .max_buf_size(MAX_BUFFER_BYTES)
            .writev(false)
            .max_headers(MAX_HEADERS)
            // The connection's own deadline covers both headers and body.
            .header_read_timeout(None)
            .auto_date_header(false)
            .serve_connection(TokioIo::new(stream), service);
        let mut connection = pin!(connection);

        let mut shutting_down = false;
        loop {
            tokio::select! {
                biased;
                () = close_token.cancelled() => break,
                ended = connection.as_mut() => {
                    if ended.is_err_and(|error| error.is_parse()) {
                        self.endpoint.stats.rejected(Rejection::Malformed);
                    }
                    break;
                }
                () = self.endpoint.closing.cancelled(), if !shutting_down => {
                    shutting_down = true;
                    connection.as_mut().graceful_shutdown();
                }
                // Enforce the deadline even if the connection has exhausted the task's Tokio scheduling budget.
                () = unconstrained(incoming.expired()) => break,
            }
        }
    }

    /// Attributes an authenticated connection to `peer`, and keeps it open until at least `deadline`. Returns `false`
    /// if the connection already belongs to a different peer.
    pub(super) fn mark_authenticated(
        &self,
        incoming: &IncomingConnection,
        peer: NodeId,
        deadline: Instant,
    ) -> bool {
        let mut state = lock(&incoming.state);
        match &state.guard {
            Some(guard) if guard.peer() != peer => return false,
            Some(_) => {}
            None => {
                let links = self.endpoint.link_count(peer);
                lock(&self.admission).mark_authenticated(incoming.id, peer, links);
                let encrypted = state.certified.is_some();
                state.guard = Some(ConnectionGuard::new(&self.endpoint, peer, encrypted));
                if encrypted {
                    self.endpoint.end_plaintext_fallback(peer);
                }
            }
        }

        if !(deadline..=deadline + MAX_IDLE_CLOSE_DELAY).contains(&state.deadline) {
            state.deadline = deadline + MAX_IDLE_CLOSE_DELAY;
        }
        true
    }
}
