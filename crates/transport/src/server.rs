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
use vipward_core::{Answer, Heartbeat, NodeId, RequestId};

use super::admission::{AUTHENTICATION_TIMEOUT, Admission};
use super::endpoint::{ConnectionGuard, Endpoint, lock};
use super::exchange::{self, MAX_BUFFER_BYTES};
use super::queries::QueryQueue;
use super::replay_window::ReplayWindows;
use super::settings::MAX_NODE_IDS;
use super::stats::Rejection;
use super::tls::{HANDSHAKE_RECORD_TYPE, Stream};
use super::vote_stream::PendingVotes;
use super::wire::Names;

/// So many connections wait in the kernel for their turn.
pub(super) const BACKLOG: u32 = 1024;

/// Number of connections accepted before yielding to open ones, so that a peer's first request is read long before a
/// flood of unauthenticated connections can evict it.
const MAX_ACCEPT_BATCH: u32 = 16;

/// Minimum interval between TLS handshakes from unknown addresses. Each takes a few tenths of a millisecond on the
/// heartbeat thread. Handshakes from a member's address are not delayed.
const HANDSHAKE_INTERVAL: Duration = Duration::from_millis(5);

/// Minimum interval between warnings about rejected members.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// How late a peer's idle connection may be closed, which avoids setting a timer for every request.
const MAX_IDLE_CLOSE_DELAY: Duration = Duration::from_secs(1);

/// Ours has 12.
const MAX_HEADERS: usize = 32;

/// Everything that the incoming connections share.
#[derive(Debug)]
pub(super) struct Server {
    pub(super) shared: Arc<Endpoint>,
    /// By node.
    pub(super) windows: Vec<Mutex<ReplayWindows>>,
    /// Requests that wait for the core's answer: at most one for each connection.
    pub(super) pending: Mutex<Vec<(RequestId, oneshot::Sender<Answer>)>>,
    /// Votes that wait for it: those that lists asked for.
    pub(super) votes: PendingVotes,
    pub(super) requests: AtomicU64,
    pub(super) queries: QueryQueue,
    /// By node, the last heartbeat that was read: its copies of the other links are not read again.
    pub(super) read: Vec<Mutex<Option<CachedHeartbeat>>>,
    admission: Mutex<Admission>,
    visits: AtomicU64,
    handshakes: tokio::sync::Mutex<Interval>,
    logged: Mutex<Option<Instant>>,
}

/// A decoded heartbeat, with the body and names that it was decoded from.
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
    /// When it is closed, unless something authentic comes first.
    deadline: Instant,
    /// Whose it is, once that is proved.
    counted: Option<ConnectionGuard>,
    /// By node, whether the certificate that it showed is that node's; `None` without TLS.
    certified: Option<Vec<bool>>,
}

impl IncomingConnection {
    pub(super) fn is_encrypted(&self) -> bool {
        lock(&self.state).certified.is_some()
    }

    /// Whether it may speak for that node. Without TLS, the MAC alone tells.
    pub(super) fn may_be(&self, node: NodeId) -> bool {
        let state = lock(&self.state);
        state.certified.as_ref().is_none_or(|of| of.get(node.index()).is_some_and(|is| *is))
    }

    fn deadline(&self) -> Instant {
        lock(&self.state).deadline
    }

    /// Ends at the deadline. To be polled after the connection, whose requests move it: the timer follows
    /// them, and so never wakes the thread for a connection that is in use.
    async fn expired(&self) {
        let mut timer = pin!(sleep_until(self.deadline()));
        poll_fn(|context| {
            let deadline = self.deadline();
            if deadline != timer.deadline() {
                // A new one: one that is reset still rings at its former time.
                timer.set(sleep_until(deadline));
            }
            timer.as_mut().poll(context)
        })
        .await;
    }
}

impl Server {
    pub(super) fn new(shared: &Arc<Endpoint>) -> Arc<Self> {
        let mut handshakes = interval(HANDSHAKE_INTERVAL);
        handshakes.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Arc::new(Self {
            windows: (0..MAX_NODE_IDS).map(|_| Mutex::default()).collect(),
            pending: Mutex::default(),
            votes: PendingVotes::default(),
            requests: AtomicU64::new(0),
            queries: QueryQueue::new(MAX_NODE_IDS),
            read: (0..MAX_NODE_IDS).map(|_| Mutex::default()).collect(),
            admission: Mutex::new(Admission::new(MAX_NODE_IDS)),
            visits: AtomicU64::new(0),
            handshakes: tokio::sync::Mutex::new(handshakes),
            logged: Mutex::default(),
            shared: Arc::clone(shared),
        })
    }

    /// Answers a request that waits; one that waits no more is not answered.
    pub(super) fn answer(&self, id: RequestId, answer: Answer) {
        let unheard = match self.take_pending(id) {
            Some(waiting) => waiting.send(answer).err(),
            None => self.votes.answer(id, answer),
        };
        if unheard.is_some() {
            tracing::debug!(
                request = id.0,
                "a response was ready only after the peer stopped waiting"
            );
        }
    }

    /// That request waits no more: where its answer goes, if it did.
    pub(super) fn take_pending(&self, id: RequestId) -> Option<oneshot::Sender<Answer>> {
        let mut pending = lock(&self.pending);
        let place = pending.iter().position(|(waiting, _)| *waiting == id)?;
        Some(pending.swap_remove(place).1)
    }

    /// The core has stopped: what still waits for it is told so at once.
    pub(super) fn forget_pending(&self) {
        lock(&self.pending).clear();
        self.votes.forget();
    }

    /// Accepts connections until the very end.
    pub(super) async fn accept(self: Arc<Self>, listener: TcpListener) {
        let closed = self.shared.closed.clone();
        let (mut in_a_row, mut fails) = (0, false);
        loop {
            let accepted = tokio::select! {
                () = closed.cancelled() => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, from)) => {
                    fails = false;
                    self.admit(stream, from.ip());
                }
                Err(error) => {
                    // Out of descriptors, most likely: the connection stays in the backlog.
                    if !std::mem::replace(&mut fails, true) {
                        tracing::warn!(%error, "cannot accept connections; retrying");
                    }
                    sleep(Duration::from_millis(10)).await;
                }
            }
            in_a_row += 1;
            if in_a_row % MAX_ACCEPT_BATCH == 0 {
                tokio::task::yield_now().await;
            }
        }
    }

    fn admit(self: &Arc<Self>, stream: TcpStream, from: IpAddr) {
        exchange::tune(&stream);
        let visit = Arc::new(IncomingConnection {
            id: self.visits.fetch_add(1, Ordering::Relaxed),
            from,
            state: Mutex::new(IncomingState {
                deadline: Instant::now() + AUTHENTICATION_TIMEOUT,
                counted: None,
                certified: None,
            }),
        });
        let hangup = self.shared.closed.child_token();
        lock(&self.admission).admit(visit.id, hangup.clone());
        let serve = Arc::clone(self).serve(visit, hangup, stream);
        drop(self.shared.connections.spawn_on(serve, &self.shared.runtime));
    }

    async fn serve(
        self: Arc<Self>,
        visit: Arc<IncomingConnection>,
        hangup: CancellationToken,
        stream: TcpStream,
    ) {
        let entered = tokio::select! {
            entered = self.enter(&visit, stream) => entered,
            () = hangup.cancelled() => None,
            () = sleep_until(visit.deadline()) => None,
        };
        if let Some(stream) = entered {
            self.serve_http(&visit, &hangup, stream).await;
        }
        lock(&self.admission).forget(visit.id);
        drop(lock(&visit.state).counted.take());
    }

    /// The TLS handshake, where the other side begins one. `None` if it failed.
    async fn enter(&self, visit: &IncomingConnection, stream: TcpStream) -> Option<Stream> {
        let mut first = [0];
        stream.peek(&mut first).await.ok()?;
        let identity = self.shared.tls.borrow().identity().cloned();
        let identity = match (identity, first == [HANDSHAKE_RECORD_TYPE]) {
            (Some(identity), true) => identity,
            (None, true) => {
                self.log(visit, "uses TLS, but this node has no [security] tls");
                return Some(Either::Left(stream)); // Is refused as malformed.
            }
            (_, false) => return Some(Either::Left(stream)),
        };
        if !self.shared.is_members(visit.from) {
            self.handshakes.lock().await.tick().await;
        }
        match identity.accept(&self.shared.names().nodes, stream).await {
            Ok((stream, certified)) => {
                lock(&visit.state).certified = Some(certified);
                Some(stream)
            }
            Err(fault) => {
                if fault.is_certain() {
                    self.shared.stats.rejected(Rejection::Tls);
                    self.log(visit, &fault.to_string());
                }
                None
            }
        }
    }

    /// Tells a person what a node does wrong, now and then. What strangers do is counted.
    pub(super) fn log(&self, visit: &IncomingConnection, what: &str) {
        let mut logged = lock(&self.logged);
        let due = logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL);
        if due && self.shared.is_members(visit.from) {
            *logged = Some(Instant::now());
            tracing::warn!("refused: {} {what}", visit.from);
        } else {
            tracing::debug!("refused: {} {what}", visit.from);
        }
    }

    async fn serve_http(
        self: &Arc<Self>,
        visit: &Arc<IncomingConnection>,
        hangup: &CancellationToken,
        stream: Stream,
    ) {
        let service = service_fn(|request| {
            let (server, visit) = (Arc::clone(self), Arc::clone(visit));
            let tracked = self.shared.exchanges.token();
            async move {
                let response = server.receive(&visit, request).await;
                drop(tracked);
                Ok::<_, Infallible>(response)
            }
        });
        let connection = Builder::new()
            .max_buf_size(MAX_BUFFER_BYTES)
            .writev(false)
            .max_headers(MAX_HEADERS)
            // The visit's own deadline covers head and body.
            .header_read_timeout(None)
            .auto_date_header(false)
            .serve_connection(TokioIo::new(stream), service);
        let mut connection = pin!(connection);
        let mut leaving = false;
        loop {
            tokio::select! {
                biased;
                () = hangup.cancelled() => break,
                ended = connection.as_mut() => {
                    if ended.is_err_and(|error| error.is_parse()) {
                        self.shared.stats.rejected(Rejection::Malformed);
                    }
                    break;
                }
                () = self.shared.closing.cancelled(), if !leaving => {
                    leaving = true;
                    connection.as_mut().graceful_shutdown();
                }
                // Also where the connection has used up the task's turn.
                () = unconstrained(visit.expired()) => break,
            }
        }
    }

    /// The connection proved to be of `peer`, which may now take until `deadline`. False if it
    /// was another peer's before.
    pub(super) fn recognise(
        &self,
        visit: &IncomingConnection,
        peer: NodeId,
        deadline: Instant,
    ) -> bool {
        let mut state = lock(&visit.state);
        match &state.counted {
            Some(counted) if counted.peer() != peer => return false,
            Some(_) => {}
            None => {
                let links = self.shared.link_count(peer);
                lock(&self.admission).recognise(visit.id, peer, links);
                let encrypted = state.certified.is_some();
                state.counted = Some(ConnectionGuard::new(&self.shared, peer, encrypted));
                if encrypted {
                    self.shared.speaks_tls(peer);
                }
            }
        }
        if !(deadline..=deadline + MAX_IDLE_CLOSE_DELAY).contains(&state.deadline) {
            state.deadline = deadline + MAX_IDLE_CLOSE_DELAY;
        }
        true
    }
}
