//! One link to one peer: a few keep-alive connections, used in rotation.
//!
//! HTTP/1 responds in order, so a connection carries one request at a time. A lost packet blocks its connection until
//! TCP retransmits it after 200 ms; the next heartbeat uses a different connection.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::client::conn::http1::SendRequest;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use vipward_core::{Answer, BootId, GroupId, Input, NodeId, Timestamp};
use vipward_sys::clock;

use super::endpoint::{ConnectionGuard, Endpoint, lock};
use super::exchange::{self, DialError, ExchangeError, Reply, Target};
use super::header::Envelope;
use super::links::Resend;
use super::pool::{Checkout, Pool};
use super::settings::LinkPath;
use super::silent;
use super::stats::Rejection;
use super::tls::{Identity, Stream, TlsError};
use super::vote_queue::VoteQueue;
use super::wire::{self, RequestKind};

/// How long to keep waiting for a response after the request's timeout. A response within this period is still
/// delivered, and the connection is reused. Otherwise, the connection is replaced, because TCP's retransmission backoff
/// would keep it stalled after the network recovers.
const LATE_RESPONSE_PERIOD: Duration = Duration::from_millis(500);

/// A heartbeat counts as stuck after this time plus four round trips. If too many heartbeats are in flight, the oldest
/// stuck one is cancelled to make room for a new connection. A new connection works as soon as the network recovers,
/// whereas the old one waits for TCP's retransmission backoff.
const STALL_TIMEOUT: Duration = Duration::from_millis(250);

/// A heartbeat is sent again if it has no response after this multiple of the last round-trip time.
const RESEND_ROUND_TRIPS: u32 = 4;
/// Lower bound on the delay before a heartbeat is sent again.
const MIN_RESEND_DELAY: Duration = Duration::from_millis(2);

/// Delay before the next attempt to replace a connection with outdated TLS settings, unless the settings change again.
const REPLACE_RETRY_DELAY: Duration = Duration::from_secs(5);

/// Limit on concurrent probes per link. The core may request several while it determines whether a peer has crashed.
const MAX_PROBES: usize = 4;

/// The outgoing side of one network path to one peer.
#[derive(Debug)]
pub(super) struct Link {
    endpoint: Arc<Endpoint>,
    pub(super) peer: NodeId,
    pub(super) path: LinkPath,
    sequence: AtomicU64,
    pool: Mutex<Pool<LinkConnection>>,
    /// Vote requests that wait for a connection.
    vote_queue: Mutex<VoteQueue>,
    probes: Arc<Semaphore>,
    /// Ensures that only one connection with outdated TLS settings is replaced at a time.
    replacing: Arc<Semaphore>,
    /// Whether the last heartbeat on this link was answered promptly.
    responsive: AtomicBool,
    /// Ends the link's silent connection.
    closed: CancellationToken,
}

/// An outgoing connection, closed on drop.
#[derive(Debug)]
struct LinkConnection {
    sender: SendRequest<Full<Bytes>>,
    /// Counts the connection as open, from its first authenticated response until it closes.
    guard: Arc<Mutex<Option<ConnectionGuard>>>,
    /// The TLS identity with which the connection was opened; `None` for plaintext.
    identity: Option<Arc<Identity>>,
    _close_guard: DropGuard,
}

/// A connection's slot in the pool, released when the connection closes.
struct Slot(Arc<Link>);

impl Drop for Slot {
    fn drop(&mut self) {
        lock(&self.0.pool).release_slot();
    }
}

/// The connection on which a request is sent.
enum ConnectionSource {
    /// An idle connection from the pool.
    Reused(LinkConnection),
    /// A new connection, for which this slot is reserved.
    Dial(Slot),
}

/// The outcome of a request that received a response.
enum ReplyOutcome {
    /// The peer processed the request, and the response was passed to the core.
    Answered,
    /// The request did not contain the peer's current boot ID. The response supplied that ID for a retry.
    BootIdMismatch,
    /// The peer refused the request, or the response could not be decoded.
    Refused,
}

impl Link {
    pub(super) fn new(endpoint: &Arc<Endpoint>, peer: NodeId, path: LinkPath) -> Arc<Self> {
        let link = Arc::new(Self {
            endpoint: Arc::clone(endpoint),
            peer,
            path,
            // Start from the clock, not from zero: if a reload removes this link and adds it again, the peer would
            // reject reused sequence numbers as replays.
            sequence: AtomicU64::new(clock::now().as_nanos() / 1_000),
            pool: Mutex::default(),
            vote_queue: Mutex::default(),
            probes: Arc::new(Semaphore::new(MAX_PROBES)),
            replacing: Arc::new(Semaphore::new(1)),
            responsive: AtomicBool::new(false),
            closed: endpoint.closing.child_token(),
        });

        let watched = Arc::clone(&link);
        drop(endpoint.runtime.spawn(async move {
            let keep_open = silent::keep_open(&watched.endpoint, &watched);
            watched.closed.run_until_cancelled(keep_open).await;
        }));
        link
    }

    /// Whether the last heartbeat on this link was answered promptly.
    pub(super) fn is_responsive(&self) -> bool {
        self.responsive.load(Ordering::Relaxed)
    }

    /// Sends a request immediately, or drops it if no connection is available. The response goes to the core.
    pub(super) fn send(self: &Arc<Self>, kind: RequestKind, body: Bytes) {
        match self.checkout(kind) {
            Some(source) => self.spawn_request(kind, body, source, None),
            None => self.record_loss(kind),
        }
    }

    /// Sends the first copy of a heartbeat. If it is not answered promptly, `resend` sends further copies.
    pub(super) fn send_first(self: &Arc<Self>, body: Bytes, resend: Resend) {
        match self.checkout(RequestKind::Heartbeat) {
            Some(source) => self.spawn_request(RequestKind::Heartbeat, body, source, Some(resend)),
            None => {
                self.record_loss(RequestKind::Heartbeat);
                resend.send(&body);
            }
        }
    }

    /// Queues a vote request, to be batched with those of other groups. The batch is sent after the core's current
    /// step, or when a connection becomes available.
    pub(super) fn queue_vote_request(self: &Arc<Self>, group: GroupId, request: Bytes) {
        if !lock(&self.vote_queue).add(group, Instant::now(), request) {
            return; // The task that sends the first queued request sends this one too.
        }
        let link = Arc::clone(self);
        let send = async move { link.flush_vote_queue() };
        drop(self.endpoint.exchanges.spawn_on(send, &self.endpoint.runtime));
    }

    fn flush_vote_queue(self: &Arc<Self>) {
        while !self.endpoint.closing.is_cancelled() {
            let mut vote_queue = lock(&self.vote_queue);
            if let Some(since) = Instant::now().checked_sub(self.endpoint.timeouts().vote) {
                vote_queue.expire(since);
            }
            if vote_queue.is_empty() {
                return;
            }
            // If no connection is available, the requests stay queued until a vote request in flight completes.
            let Some(source) = self.checkout(RequestKind::Vote) else { return };
            let body = vote_queue.take();
            drop(vote_queue);
            self.spawn_request(RequestKind::Vote, body, source, None);
        }
    }

    fn spawn_request(
        self: &Arc<Self>,
        kind: RequestKind,
        body: Bytes,
        source: ConnectionSource,
        resend: Option<Resend>,
    ) {
        let limit = self.endpoint.timeouts().of(kind);
        let (number, replaced) = lock(&self.pool).begin(kind, Instant::now());

        let link = Arc::clone(self);
        let exchange = async move {
            let began = Instant::now();
            tokio::select! {
                biased;
                () = link.deliver(kind, limit, &body, source, resend) => {}
                () = replaced.cancelled() => {
                    if began.elapsed() < limit {
                        link.record_loss(kind);
                    }
                }
                () = link.endpoint.closed.cancelled() => {}
            }
            lock(&link.pool).end(number);
            if kind == RequestKind::Vote {
                link.flush_vote_queue();
            }
        };

        drop(self.endpoint.exchanges.spawn_on(exchange, &self.endpoint.runtime));
    }

    /// Immediately opens a separate connection to find out whether the peer's process is running.
    pub(super) fn probe(self: &Arc<Self>) {
        // Skip this probe if `MAX_PROBES` probes are already in flight on this link.
        let Ok(permit) = Arc::clone(&self.probes).try_acquire_owned() else { return };
        let link = Arc::clone(self);
        let probe = async move {
            let limit = link.endpoint.timeouts().heartbeat + LATE_RESPONSE_PERIOD;
            tokio::select! {
                _ = timeout(limit, link.run_probe()) => {}
                () = link.endpoint.closed.cancelled() => {}
            }
            drop(permit);
        };
        drop(self.endpoint.exchanges.spawn_on(probe, &self.endpoint.runtime));
    }

    /// How long to wait for a heartbeat's response before resending the heartbeat.
    fn resend_delay(&self) -> Duration {
        let max_delay = (self.endpoint.timeouts().interval / 4).max(MIN_RESEND_DELAY);
        let took = self.endpoint.stats.last_round_trip(self.peer, self.path.link);
        took.map_or(max_delay, |took| {
            (took * RESEND_ROUND_TRIPS).clamp(MIN_RESEND_DELAY, max_delay)
        })
    }

    /// Closes the idle connections and the silent one.
    pub(super) fn close(&self) {
        self.closed.cancel();
        let idle = lock(&self.pool).take_idle();
        drop(idle);
    }

    fn checkout(self: &Arc<Self>, kind: RequestKind) -> Option<ConnectionSource> {
        let stall_timeout = || match self.endpoint.stats.last_round_trip(self.peer, self.path.link)
        {
            Some(took) => STALL_TIMEOUT + took * 4,
            None => self.endpoint.timeouts().heartbeat,
        };
        let checkout = lock(&self.pool).checkout(
            kind,
            |conn| !conn.sender.is_closed(),
            || Instant::now().checked_sub(stall_timeout()),
        );

        match checkout {
            Checkout::Reused { conn, spare } => {
                if spare {
                    self.open_spare(Slot(Arc::clone(self)));
                } else if !self.is_current(&conn) {
                    self.replace_old();
                }
                Some(ConnectionSource::Reused(conn))
            }
            Checkout::Dial => Some(ConnectionSource::Dial(Slot(Arc::clone(self)))),
            Checkout::Full => None,
        }
    }

    /// Opens the link's second connection in the background, so that no request has to wait for it.
    fn open_spare(self: &Arc<Self>, slot: Slot) {
        let link = Arc::clone(self);
        let open = async move {
            let limit = link.endpoint.timeouts().heartbeat + LATE_RESPONSE_PERIOD;
            tokio::select! {
                dialled = timeout(limit, link.dial(slot)) => {
                    if let Ok(Some(conn)) = dialled {
                        link.checkin(conn);
                    }
                }
                () = link.endpoint.closed.cancelled() => {}
            }
        };
        drop(self.endpoint.exchanges.spawn_on(open, &self.endpoint.runtime));
    }

    /// Whether `conn` matches the current TLS settings: the same certificate, or plaintext if TLS is not in use.
    fn is_current(&self, conn: &LinkConnection) -> bool {
        match &conn.identity {
            Some(identity) => {
                self.endpoint.tls.borrow().identity().is_some_and(|it| Arc::ptr_eq(it, identity))
            }
            None => self.endpoint.identity_for(self.peer).is_none(),
        }
    }

    /// Replaces a connection that was opened before the certificate was renewed or TLS was enabled. The old connection
    /// stays in use until the new one has received a response, so a faulty new certificate loses no heartbeat.
    fn replace_old(self: &Arc<Self>) {
        let Ok(permit) = Arc::clone(&self.replacing).try_acquire_owned() else { return };

        let link = Arc::clone(self);
        let replace = async move {
            let limit = link.endpoint.timeouts().heartbeat + LATE_RESPONSE_PERIOD;
            let mut tls = link.endpoint.tls.clone();
            tls.mark_unchanged();
            lock(&link.pool).reserve_slot();
            let opened = timeout(limit, async {
                let mut conn = link.dial(Slot(Arc::clone(&link))).await?;
                link.request_boot_id(&mut conn).await.then_some(conn)
            });

            match opened.await {
                Ok(Some(conn)) if !conn.sender.is_closed() => {
                    lock(&link.pool).replace(conn, |old| !link.is_current(old));
                }
                Ok(_) | Err(_) => {
                    let renewed = async {
                        if tls.changed().await.is_err() {
                            std::future::pending().await
                        }
                    };
                    let _ = timeout(REPLACE_RETRY_DELAY, renewed).await;
                }
            }
            drop(permit);
        };

        let closing = self.endpoint.closing.clone();
        let replace = async move {
            let _ = closing.run_until_cancelled(replace).await;
        };
        drop(self.endpoint.exchanges.spawn_on(replace, &self.endpoint.runtime));
    }

    fn checkin(&self, conn: LinkConnection) {
        if !conn.sender.is_closed() && !self.endpoint.closing.is_cancelled() {
            lock(&self.pool).checkin(conn);
        }
    }

    async fn deliver(
        self: &Arc<Self>,
        kind: RequestKind,
        limit: Duration,
        body: &Bytes,
        source: ConnectionSource,
        resend: Option<Resend>,
    ) {
        let mut attempt = std::pin::pin!(self.attempt(kind, body, source));
        if let Some(resend) = resend {
            match timeout(self.resend_delay(), attempt.as_mut()).await {
                Ok(true) => return,
                Ok(false) => {
                    self.record_loss(kind);
                    return resend.send(body);
                }
                Err(_) => {
                    self.responsive.store(false, Ordering::Relaxed);
                    resend.send(body);
                }
            }
        }

        match timeout(limit, attempt.as_mut()).await {
            Ok(true) if kind == RequestKind::Heartbeat => {
                self.responsive.store(true, Ordering::Relaxed)
            }
            Ok(true) => {}
            Ok(false) => self.record_loss(kind),
            Err(_) => {
                self.record_loss(kind);
                // Still deliver a late response. The core decides whether it counts.
                if timeout(LATE_RESPONSE_PERIOD, attempt).await.is_err() {
                    tracing::debug!(remote = %self.path.remote, "replacing a stuck connection");
                }
            }
        }
    }

    /// Sends the request and returns whether it was answered. Retries once if a reused connection was broken, and once
    /// if the peer reports a different boot ID.
    async fn attempt(
        self: &Arc<Self>,
        kind: RequestKind,
        body: &Bytes,
        source: ConnectionSource,
    ) -> bool {
        let (mut conn, mut reused) = match source {
            ConnectionSource::Reused(conn) => (conn, true),
            ConnectionSource::Dial(slot) => match self.dial(slot).await {
                Some(conn) => (conn, false),
                None => return false,
            },
        };

        let mut resent = false;
        loop {
            let to_boot = self.endpoint.peer_boot(self.peer);
            match self.exchange(&mut conn, kind, to_boot, body).await {
                Ok(reply) => match self.handle_reply(kind, to_boot, &reply) {
                    ReplyOutcome::BootIdMismatch if !resent => resent = true,
                    ReplyOutcome::Answered => {
                        self.checkin(conn);
                        return true;
                    }
                    ReplyOutcome::BootIdMismatch | ReplyOutcome::Refused => {
                        self.checkin(conn);
                        return false;
                    }
                },
                Err(error) if self.may_dial_again(&conn, reused, &error) => {
                    reused = false;
                    lock(&self.pool).reserve_slot();
                    match self.dial(Slot(Arc::clone(self))).await {
                        Some(fresh) => conn = fresh,
                        None => return false,
                    }
                }
                Err(error) => {
                    self.on_exchange_error(&error);
                    return false;
                }
            }
        }
    }

    /// Whether to retry the request on a new connection: either a reused connection was broken, or the peer rejected
    /// this node's certificate and plaintext is allowed.
    fn may_dial_again(&self, conn: &LinkConnection, reused: bool, error: &ExchangeError) -> bool {
        let broken = matches!(error, ExchangeError::Connection(_));
        if reused {
            return broken;
        }
        self.note_tls_fault(conn.identity.is_some(), error);
        conn.identity.is_some() && self.endpoint.identity_for(self.peer).is_none()
    }

    /// Records a TLS failure if the peer rejected this node's TLS setup, or if an encrypted connection broke. In TLS
    /// 1.3, a rejected client certificate causes the first request to fail, and not the handshake.
    pub(super) fn note_tls_fault(&self, encrypted: bool, error: &ExchangeError) {
        let broken = encrypted && matches!(error, ExchangeError::Connection(_));
        let broken = || broken.then(|| TlsError::Broken(error.to_string()));
        if let Some(fault) = error.tls_fault().or_else(broken) {
            self.endpoint.tls_failed(self.peer, self.path.link, &fault);
        }
    }

    /// Sends one request on `conn` and waits for its authenticated response.
    async fn exchange(
        &self,
        conn: &mut LinkConnection,
        kind: RequestKind,
        to_boot: Option<BootId>,
        body: &Bytes,
    ) -> Result<Reply, ExchangeError> {
        let envelope = self.envelope(to_boot).ok_or(ExchangeError::Name)?;
        let (keys, target) = (self.endpoint.keys(), Target::post(kind.path()));
        let (sender, sent) = (&mut conn.sender, body.clone());
        let reply = if kind == RequestKind::Vote {
            let on_part = |part: &[u8]| self.handle_votes(to_boot, part);
            Box::pin(exchange::exchange_streaming(sender, &keys, &envelope, &target, sent, on_part))
                .await?
        } else {
            exchange::exchange(sender, &keys, &envelope, &target, sent).await?
        };

        let mut guard = lock(&conn.guard);
        if guard.is_none() && !conn.sender.is_closed() {
            let encrypted = conn.identity.is_some();
            *guard = Some(ConnectionGuard::new(&self.endpoint, self.peer, encrypted));
            if encrypted || self.endpoint.tls.borrow().identity().is_none() {
                self.endpoint.stats.set_tls_fault(self.peer, self.path.link, None);
            }
        }

        Ok(reply)
    }

    /// Builds the headers of the next request, with a new sequence number. Fetches use the same counter.
    pub(super) fn envelope(&self, to_boot: Option<BootId>) -> Option<Envelope> {
        let envelope = self.endpoint.envelope(self.peer, self.path.link)?;
        let sequence = self.sequence.fetch_add(1, Ordering::Relaxed) + 1;
        Some(Envelope { to_boot, sequence, ..envelope })
    }

    /// Records the peer's boot ID from an authenticated response, and reports it to the core.
    pub(super) fn learn_boot(&self, boot: BootId) {
        self.endpoint.set_peer_boot(self.peer, boot);
        if self.endpoint.is_outdated(self.peer, boot) {
            return;
        }
        self.endpoint.send_input(Input::BootAnswered {
            peer: self.peer,
            boot,
            link: self.path.link,
        });
    }

    /// Decodes an authenticated response and passes it to the core.
    fn handle_reply(
        &self,
        kind: RequestKind,
        to_boot: Option<BootId>,
        reply: &Reply,
    ) -> ReplyOutcome {
        match (reply.status, to_boot) {
            // The response was streamed, and its parts have already been passed to the core.
            (200, Some(_)) if kind == RequestKind::Vote && reply.body.is_empty() => {
                ReplyOutcome::Answered
            }
            (200, Some(boot)) => {
                let (answer, clock) = match wire::decode_answer(
                    kind,
                    &reply.body,
                    &self.endpoint.names(),
                ) {
                    Ok(read) => read,
                    Err(error) => {
                        tracing::debug!(remote = %self.path.remote, %error, "cannot parse a response");
                        self.endpoint.report_implausible(self.peer, &error);
                        self.endpoint.stats.rejected(Rejection::Malformed);
                        return ReplyOutcome::Refused;
                    }
                };

                if kind == RequestKind::Heartbeat {
                    self.endpoint.stats.round_trip(self.peer, self.path.link, reply.took);
                    if let Some(theirs) = clock {
                        self.endpoint.compare_clocks(self.peer, theirs, reply.took);
                    }
                }
                self.deliver_answer(boot, answer);
                ReplyOutcome::Answered
            }
            (409, _) => match wire::BootResponse::decode(&reply.body) {
                Ok(boot) => {
                    self.learn_boot(boot);
                    ReplyOutcome::BootIdMismatch
                }
                Err(_) => {
                    self.endpoint.stats.rejected(Rejection::Malformed);
                    ReplyOutcome::Refused
                }
            },
            (status, _) => {
                tracing::debug!(remote = %self.path.remote, status, "a request was refused");
                ReplyOutcome::Refused
            }
        }
    }

    /// Passes the votes in one part of a streamed response to the core.
    fn handle_votes(&self, to_boot: Option<BootId>, part: &[u8]) {
        let Some(boot) = to_boot else { return };
        match wire::decode_vote_answers(part, &self.endpoint.names()) {
            Ok(votes) => {
                votes.into_iter().for_each(|vote| self.deliver_answer(boot, Answer::Vote(vote)));
            }
            Err(error) => {
                tracing::debug!(remote = %self.path.remote, %error, "cannot parse votes");
                self.endpoint.report_implausible(self.peer, &error);
                self.endpoint.stats.rejected(Rejection::Malformed);
            }
        }
    }

    fn deliver_answer(&self, boot: BootId, answer: Answer) {
        if self.endpoint.is_outdated(self.peer, boot) {
            return;
        }
        self.endpoint.send_input(Input::Answer {
            from: self.peer,
            boot,
            to_boot: self.endpoint.boot,
            link: self.path.link,
            answer,
        });
    }

    async fn run_probe(self: &Arc<Self>) {
        let tried_at = clock::now();
        match self.connect(None).await {
            Ok(mut conn) => drop(self.request_boot_id(&mut conn).await),
            Err(error) => self.on_dial_error(&error, tried_at),
        }
    }

    /// Asks for the peer's boot ID by sending a request that omits it. The peer responds with status 409 and the ID,
    /// and changes no state. Returns whether the peer responded.
    async fn request_boot_id(&self, conn: &mut LinkConnection) -> bool {
        match self.exchange(conn, RequestKind::Heartbeat, None, &Bytes::new()).await {
            Ok(reply) => {
                let _ = self.handle_reply(RequestKind::Heartbeat, None, &reply); // Only records the boot ID.
                true
            }
            Err(error) => {
                self.note_tls_fault(conn.identity.is_some(), &error);
                self.on_exchange_error(&error);
                false
            }
        }
    }

    async fn dial(self: &Arc<Self>, slot: Slot) -> Option<LinkConnection> {
        let tried_at = clock::now();
        match self.connect(Some(slot)).await {
            Ok(conn) => Some(conn),
            Err(error) => {
                self.on_dial_error(&error, tried_at);
                None
            }
        }
    }

    /// Opens a connection, using TLS or plaintext according to this node's TLS mode.
    pub(super) async fn open(&self) -> Result<(Stream, Option<Arc<Identity>>), DialError> {
        let peer = self.endpoint.names().node(self.peer).unwrap_or_default();
        loop {
            let identity = self.endpoint.identity_for(self.peer);
            match exchange::open(&self.path, &peer, identity.as_deref()).await {
                Ok(stream) => return Ok((stream, identity)),
                Err(DialError::Tls(fault)) => {
                    self.endpoint.tls_failed(self.peer, self.path.link, &fault);
                    if self.endpoint.identity_for(self.peer).is_some() {
                        return Err(DialError::Tls(fault));
                    }
                    // Plaintext is allowed, so retry without TLS.
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn connect(self: &Arc<Self>, slot: Option<Slot>) -> Result<LinkConnection, DialError> {
        // Boxed, or every request's future would include the kilobytes of TLS handshake state.
        Box::pin(self.connect_unboxed(slot)).await
    }

    async fn connect_unboxed(&self, slot: Option<Slot>) -> Result<LinkConnection, DialError> {
        let (stream, identity) = self.open().await?;
        let (sender, connection) = exchange::handshake(stream).await?;

        let guard = Arc::new(Mutex::new(None));
        let close_token = self.endpoint.closed.child_token();
        let drive = {
            let (guard, close_token) = (Arc::clone(&guard), close_token.clone());
            async move {
                tokio::select! {
                    biased;
                    _ = connection => {}
                    () = close_token.cancelled() => {}
                }
                drop(slot);
                drop(lock(&guard).take());
            }
        };
        drop(self.endpoint.connections.spawn_on(drive, &self.endpoint.runtime));

        Ok(LinkConnection { sender, guard, identity, _close_guard: close_token.drop_guard() })
    }

    fn on_dial_error(&self, error: &DialError, tried_at: Timestamp) {
        match error {
            DialError::Refused => {
                let link = self.path.link;
                self.endpoint.send_input(Input::ConnectRefused { peer: self.peer, link, tried_at });
            }
            DialError::Failed(_)
            | DialError::Http(_)
            | DialError::Tls(_)
            | DialError::KeyTls(_) => {
                tracing::debug!(remote = %self.path.remote, %error, "not connected");
            }
        }
    }

    fn on_exchange_error(&self, error: &ExchangeError) {
        if let Some(reason) = error.rejection() {
            self.endpoint.stats.refused(self.peer, reason);
            if let Some(differs) = reason.mismatch() {
                self.endpoint.send_input(Input::Refused { peer: self.peer, differs });
            }
        }
        tracing::debug!(remote = %self.path.remote, %error, "no response");
        self.endpoint.count_bad_response(error);
    }

    fn record_loss(&self, kind: RequestKind) {
        if kind == RequestKind::Heartbeat {
            self.responsive.store(false, Ordering::Relaxed);
            self.endpoint.stats.lost(self.peer, self.path.link);
        }
    }
}
