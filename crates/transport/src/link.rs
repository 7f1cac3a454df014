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
use tokio_util::sync::DropGuard;
use vipward_core::{Answer, BootId, GroupId, Input, NodeId, Timestamp};
use vipward_sys::clock;

use super::endpoint::{ConnectionGuard, Endpoint, lock};
use super::exchange::{self, DialError, ExchangeError, Reply, Target};
use super::header::Envelope;
use super::links::Resend;
use super::pool::{Checkout, Pool};
use super::settings::LinkPath;
use super::stats::Rejection;
use super::tls::{Identity, Stream, TlsError};
use super::vote_queue::VoteQueue;
use super::wire::{self, RequestKind};

/// How long an exchange may continue after its timeout. Within this period a late response is still delivered and the
/// connection is reused. After it, the connection is replaced, because TCP's backoff would delay it when the path
/// recovers.
const LATE_RESPONSE_PERIOD: Duration = Duration::from_millis(500);

/// When too many heartbeats are in flight, one older than this plus four round trips is cancelled. TCP has
/// retransmitted once by then and doubles its wait if that packet is lost too, whereas a new connection works as soon
/// as the path does.
const STALL_TIMEOUT: Duration = Duration::from_millis(250);

/// A heartbeat is sent again if it has no response after this multiple of the last round-trip time.
const RESEND_ROUND_TRIPS: u32 = 4;
/// Lower bound on the delay before a heartbeat is sent again.
const MIN_RESEND_DELAY: Duration = Duration::from_millis(2);

/// Delay before a failed connection replacement is retried with the same certificate.
const REPLACE_RETRY_DELAY: Duration = Duration::from_secs(5);

/// So many probes of one link at once; the core orders them when evidence changes.
const MAX_PROBES: usize = 4;

/// One way to one peer.
#[derive(Debug)]
pub(super) struct Link {
    shared: Arc<Endpoint>,
    peer: NodeId,
    pub(super) path: LinkPath,
    sequence: AtomicU64,
    pool: Mutex<Pool<LinkConnection>>,
    /// Vote requests that wait for a connection.
    ballots: Mutex<VoteQueue>,
    probes: Arc<Semaphore>,
    /// One connection is replaced at a time.
    replacing: Arc<Semaphore>,
    /// Whether the last heartbeat over it was answered soon.
    answers: AtomicBool,
}

/// An outgoing connection, closed on drop.
#[derive(Debug)]
struct LinkConnection {
    sender: SendRequest<Full<Bytes>>,
    /// Filled once an answer was authenticated; emptied when the connection ends.
    counted: Arc<Mutex<Option<ConnectionGuard>>>,
    /// What encrypts it.
    identity: Option<Arc<Identity>>,
    _hangup: DropGuard,
}

/// A place in the pool, given back when the connection has ended.
struct Slot(Arc<Link>);

impl Drop for Slot {
    fn drop(&mut self) {
        lock(&self.0.pool).leave();
    }
}

/// The connection on which a request is sent.
enum ConnectionSource {
    /// On a kept connection.
    Reused(LinkConnection),
    /// On a new one.
    Dial(Slot),
}

/// The outcome of a request that received a response.
enum ReplyOutcome {
    /// It was applied, and the core has the answer.
    Answered,
    /// It named another life of the peer; the right one is known now.
    OtherBoot,
    /// It was refused, or the answer cannot be read.
    Refused,
}

impl Link {
    pub(super) fn new(shared: &Arc<Endpoint>, peer: NodeId, path: LinkPath) -> Arc<Self> {
        Arc::new(Self {
            shared: Arc::clone(shared),
            peer,
            path,
            sequence: AtomicU64::new(0),
            pool: Mutex::default(),
            ballots: Mutex::default(),
            probes: Arc::new(Semaphore::new(MAX_PROBES)),
            replacing: Arc::new(Semaphore::new(1)),
            answers: AtomicBool::new(false),
        })
    }

    /// Whether the last heartbeat over it was answered soon.
    pub(super) fn answers(&self) -> bool {
        self.answers.load(Ordering::Relaxed)
    }

    /// Sends a request, now or never. What comes of it is told to the core.
    pub(super) fn send(self: &Arc<Self>, kind: RequestKind, body: Bytes) {
        match self.checkout(kind) {
            Some(start) => self.carry(kind, body, start, None),
            None => self.lost(kind),
        }
    }

    /// Sends a heartbeat, which goes over other ways as well unless it is answered soon.
    pub(super) fn send_first(self: &Arc<Self>, body: Bytes, again: Resend) {
        match self.checkout(RequestKind::Heartbeat) {
            Some(start) => self.carry(RequestKind::Heartbeat, body, start, Some(again)),
            None => {
                self.lost(RequestKind::Heartbeat);
                again.send(&body);
            }
        }
    }

    /// Sends a vote request, together with those of other groups: when the present step is over,
    /// or when a connection is free again.
    pub(super) fn ask_vote(self: &Arc<Self>, group: GroupId, ballot: Bytes) {
        if !lock(&self.ballots).add(group, Instant::now(), ballot) {
            return; // Who sends the first takes all.
        }
        let link = Arc::clone(self);
        let send = async move { link.send_ballots() };
        drop(self.shared.exchanges.spawn_on(send, &self.shared.runtime));
    }

    fn send_ballots(self: &Arc<Self>) {
        let lists = self.shared.takes_lists(self.peer);
        while !self.shared.closing.is_cancelled() {
            let mut ballots = lock(&self.ballots);
            if let Some(since) = Instant::now().checked_sub(self.shared.timeouts().vote) {
                ballots.forget(since);
            }
            if ballots.is_empty() {
                return;
            }
            // Without a connection they wait: whoever gives one back sends them.
            let Some(start) = self.checkout(RequestKind::Vote) else { return };
            let body = ballots.take(lists);
            drop(ballots);
            self.carry(RequestKind::Vote, body, start, None);
        }
    }

    fn carry(
        self: &Arc<Self>,
        kind: RequestKind,
        body: Bytes,
        start: ConnectionSource,
        again: Option<Resend>,
    ) {
        let limit = self.shared.timeouts().of(kind);
        let (number, replaced) = lock(&self.pool).begin(kind, Instant::now());
        let link = Arc::clone(self);
        let exchange = async move {
            let began = Instant::now();
            tokio::select! {
                biased;
                () = link.deliver(kind, limit, &body, start, again) => {}
                () = replaced.cancelled() => {
                    if began.elapsed() < limit {
                        link.lost(kind);
                    }
                }
                () = link.shared.closed.cancelled() => {}
            }
            lock(&link.pool).end(number);
            if kind == RequestKind::Vote {
                link.send_ballots();
            }
        };
        drop(self.shared.exchanges.spawn_on(exchange, &self.shared.runtime));
    }

    /// Tries at once whether the peer's process is there, on a connection of its own.
    pub(super) fn probe(self: &Arc<Self>) {
        // Each probe under way holds a permit.
        let Ok(permit) = Arc::clone(&self.probes).try_acquire_owned() else { return };
        let link = Arc::clone(self);
        let probe = async move {
            let limit = link.shared.timeouts().heartbeat + LATE_RESPONSE_PERIOD;
            tokio::select! {
                _ = timeout(limit, link.ask_boot()) => {}
                () = link.shared.closed.cancelled() => {}
            }
            drop(permit);
        };
        drop(self.shared.exchanges.spawn_on(probe, &self.shared.runtime));
    }

    /// How long the answer to a heartbeat may take before it is sent again.
    fn patience(&self) -> Duration {
        let latest = (self.shared.timeouts().interval / 4).max(MIN_RESEND_DELAY);
        let took = self.shared.stats.last_round_trip(self.peer, self.path.link);
        took.map_or(latest, |took| (took * RESEND_ROUND_TRIPS).clamp(MIN_RESEND_DELAY, latest))
    }

    /// Closes the connections that rest.
    pub(super) fn close(&self) {
        let idle = lock(&self.pool).take_idle();
        drop(idle);
    }

    fn checkout(self: &Arc<Self>, kind: RequestKind) -> Option<ConnectionSource> {
        let patience = || match self.shared.stats.last_round_trip(self.peer, self.path.link) {
            Some(took) => STALL_TIMEOUT + took * 4,
            None => self.shared.timeouts().heartbeat,
        };
        let checkout = lock(&self.pool).checkout(
            kind,
            |line| !line.sender.is_closed(),
            || Instant::now().checked_sub(patience()),
        );
        match checkout {
            Checkout::Reused { line, spare } => {
                if spare {
                    self.open_spare(Slot(Arc::clone(self)));
                } else if !self.is_current(&line) {
                    self.replace_old();
                }
                Some(ConnectionSource::Reused(line))
            }
            Checkout::Dial => Some(ConnectionSource::Dial(Slot(Arc::clone(self)))),
            Checkout::Full => None,
        }
    }

    /// Opens the second connection beside the first, so that no request waits for it.
    fn open_spare(self: &Arc<Self>, slot: Slot) {
        let link = Arc::clone(self);
        let open = async move {
            let limit = link.shared.timeouts().heartbeat + LATE_RESPONSE_PERIOD;
            tokio::select! {
                dialled = timeout(limit, link.dial(slot)) => {
                    if let Ok(Some(line)) = dialled {
                        link.keep(line);
                    }
                }
                () = link.shared.closed.cancelled() => {}
            }
        };
        drop(self.shared.exchanges.spawn_on(open, &self.shared.runtime));
    }

    /// Whether it is encrypted by the present certificate, or by none as a new one would be.
    fn is_current(&self, line: &LinkConnection) -> bool {
        match &line.identity {
            Some(has) => self.shared.tls.borrow().identity().is_some_and(|it| Arc::ptr_eq(it, has)),
            None => self.shared.identity_for(self.peer).is_none(),
        }
    }

    /// Opens a connection for one of before the certificate was renewed, or TLS was turned on. The
    /// old one serves until the new one has carried an answer: whatever is wrong with the new
    /// certificate, no heartbeat is lost by it.
    fn replace_old(self: &Arc<Self>) {
        let Ok(permit) = Arc::clone(&self.replacing).try_acquire_owned() else { return };
        let link = Arc::clone(self);
        let replace = async move {
            let limit = link.shared.timeouts().heartbeat + LATE_RESPONSE_PERIOD;
            let mut tls = link.shared.tls.clone();
            tls.mark_unchanged();
            lock(&link.pool).enter();
            let opened = timeout(limit, async {
                let mut line = link.dial(Slot(Arc::clone(&link))).await?;
                link.greet(&mut line).await.then_some(line)
            });
            match opened.await {
                Ok(Some(line)) if !line.sender.is_closed() => {
                    lock(&link.pool).replace(line, |old| !link.is_current(old));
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
        let closing = self.shared.closing.clone();
        let replace = async move {
            let _ = closing.run_until_cancelled(replace).await;
        };
        drop(self.shared.exchanges.spawn_on(replace, &self.shared.runtime));
    }

    fn keep(&self, line: LinkConnection) {
        if !line.sender.is_closed() && !self.shared.closing.is_cancelled() {
            lock(&self.pool).keep(line);
        }
    }

    async fn deliver(
        self: &Arc<Self>,
        kind: RequestKind,
        limit: Duration,
        body: &Bytes,
        start: ConnectionSource,
        again: Option<Resend>,
    ) {
        let mut attempt = std::pin::pin!(self.attempt(kind, body, start));
        if let Some(again) = again {
            match timeout(self.patience(), attempt.as_mut()).await {
                Ok(true) => return,
                Ok(false) => {
                    self.lost(kind);
                    return again.send(body);
                }
                Err(_) => {
                    self.answers.store(false, Ordering::Relaxed);
                    again.send(body);
                }
            }
        }
        match timeout(limit, attempt.as_mut()).await {
            Ok(true) if kind == RequestKind::Heartbeat => {
                self.answers.store(true, Ordering::Relaxed)
            }
            Ok(true) => {}
            Ok(false) => self.lost(kind),
            Err(_) => {
                self.lost(kind);
                // A late answer is an answer: what it is worth, the core knows.
                if timeout(LATE_RESPONSE_PERIOD, attempt).await.is_err() {
                    tracing::debug!(remote = %self.path.remote, "replacing a stuck connection");
                }
            }
        }
    }

    /// Sends the request; once more if the kept connection was broken, and once more if the peer
    /// turns out to be in another life. Whether it was answered.
    async fn attempt(
        self: &Arc<Self>,
        kind: RequestKind,
        body: &Bytes,
        start: ConnectionSource,
    ) -> bool {
        let (mut line, mut kept) = match start {
            ConnectionSource::Reused(line) => (line, true),
            ConnectionSource::Dial(slot) => match self.dial(slot).await {
                Some(line) => (line, false),
                None => return false,
            },
        };
        let mut resent = false;
        loop {
            let to_boot = self.shared.peer_boot(self.peer);
            match self.exchange(&mut line, kind, to_boot, body).await {
                Ok(reply) => match self.hear(kind, to_boot, &reply) {
                    ReplyOutcome::OtherBoot if !resent => resent = true,
                    ReplyOutcome::Answered => {
                        self.keep(line);
                        return true;
                    }
                    ReplyOutcome::OtherBoot | ReplyOutcome::Refused => {
                        self.keep(line);
                        return false;
                    }
                },
                Err(error) if self.may_dial_again(&line, kept, &error) => {
                    kept = false;
                    lock(&self.pool).enter();
                    match self.dial(Slot(Arc::clone(self))).await {
                        Some(fresh) => line = fresh,
                        None => return false,
                    }
                }
                Err(error) => {
                    self.dropped(&error);
                    return false;
                }
            }
        }
    }

    /// Whether the request may go out once more, on a new connection: since a kept one was broken,
    /// or since the peer does not accept this node's certificate, and can do without.
    fn may_dial_again(&self, line: &LinkConnection, kept: bool, error: &ExchangeError) -> bool {
        let broken = matches!(error, ExchangeError::Connection(_));
        if kept {
            return broken;
        }
        self.note_tls_fault(line.identity.is_some(), error);
        line.identity.is_some() && self.shared.identity_for(self.peer).is_none()
    }

    /// In TLS 1.3 the first request on a connection tells whether the peer accepts the certificate.
    pub(super) fn note_tls_fault(&self, encrypted: bool, error: &ExchangeError) {
        let broken = encrypted && matches!(error, ExchangeError::Connection(_));
        let broken = || broken.then(|| TlsError::Broken(error.to_string()));
        if let Some(fault) = error.tls_fault().or_else(broken) {
            self.shared.tls_failed(self.peer, self.path.link, &fault);
        }
    }

    /// One request and its authenticated answer.
    async fn exchange(
        &self,
        line: &mut LinkConnection,
        kind: RequestKind,
        to_boot: Option<BootId>,
        body: &Bytes,
    ) -> Result<Reply, ExchangeError> {
        let envelope = self.envelope(to_boot).ok_or(ExchangeError::Name)?;
        let (keys, target) = (self.shared.keys(), Target::post(kind.path()));
        let (sender, sent) = (&mut line.sender, body.clone());
        let reply = if kind == RequestKind::Vote && wire::is_list(body) {
            let tell = |part: &[u8]| self.hear_votes(to_boot, part);
            Box::pin(exchange::exchange_in_parts(sender, &keys, &envelope, &target, sent, tell))
                .await?
        } else {
            exchange::exchange(sender, &keys, &envelope, &target, sent).await?
        };
        let mut counted = lock(&line.counted);
        if counted.is_none() && !line.sender.is_closed() {
            let encrypted = line.identity.is_some();
            *counted = Some(ConnectionGuard::new(&self.shared, self.peer, encrypted));
            if encrypted || self.shared.tls.borrow().identity().is_none() {
                self.shared.stats.tls(self.peer, self.path.link, None);
            }
        }
        Ok(reply)
    }

    /// What the next request is wrapped in. It takes a sequence number, whoever sends it.
    pub(super) fn envelope(&self, to_boot: Option<BootId>) -> Option<Envelope> {
        let envelope = self.shared.envelope(self.peer, self.path.link)?;
        let sequence = self.sequence.fetch_add(1, Ordering::Relaxed) + 1;
        Some(Envelope { to_boot, sequence, ..envelope })
    }

    /// Notes in which life the peer is, as an authenticated answer says.
    pub(super) fn learn_boot(&self, boot: BootId) {
        self.shared.set_peer_boot(self.peer, boot);
        self.shared.tell(Input::BootAnswered { peer: self.peer, boot, link: self.path.link });
    }

    /// Tells the core what an authenticated answer says.
    fn hear(&self, kind: RequestKind, to_boot: Option<BootId>, reply: &Reply) -> ReplyOutcome {
        match (reply.status, to_boot) {
            // It came in parts, which were told.
            (200, Some(_)) if kind == RequestKind::Vote && reply.body.is_empty() => {
                ReplyOutcome::Answered
            }
            (200, Some(boot)) => {
                let (answer, clock) = match wire::decode_answer(
                    kind,
                    &reply.body,
                    &self.shared.names(),
                ) {
                    Ok(read) => read,
                    Err(error) => {
                        tracing::debug!(remote = %self.path.remote, %error, "cannot parse a response");
                        self.shared.tell_absurd(self.peer, &error);
                        self.shared.stats.rejected(Rejection::Malformed);
                        return ReplyOutcome::Refused;
                    }
                };
                if kind == RequestKind::Heartbeat {
                    self.shared.stats.round_trip(self.peer, self.path.link, reply.took);
                    if let Some(theirs) = clock {
                        self.shared.compare_clocks(self.peer, theirs, reply.took);
                    }
                }
                self.tell_answer(boot, answer);
                ReplyOutcome::Answered
            }
            (409, _) => match wire::BootResponse::decode(&reply.body) {
                Ok(boot) => {
                    self.learn_boot(boot);
                    ReplyOutcome::OtherBoot
                }
                Err(_) => {
                    self.shared.stats.rejected(Rejection::Malformed);
                    ReplyOutcome::Refused
                }
            },
            (status, _) => {
                tracing::debug!(remote = %self.path.remote, status, "a request was refused");
                ReplyOutcome::Refused
            }
        }
    }

    /// Tells the core some of the votes that a list asked for.
    fn hear_votes(&self, to_boot: Option<BootId>, part: &[u8]) {
        let Some(boot) = to_boot else { return };
        match wire::decode_vote_answers(part, &self.shared.names()) {
            Ok(votes) => {
                votes.into_iter().for_each(|vote| self.tell_answer(boot, Answer::Vote(vote)));
            }
            Err(error) => {
                tracing::debug!(remote = %self.path.remote, %error, "cannot parse votes");
                self.shared.stats.rejected(Rejection::Malformed);
            }
        }
    }

    fn tell_answer(&self, boot: BootId, answer: Answer) {
        self.shared.tell(Input::Answer {
            from: self.peer,
            boot,
            to_boot: self.shared.boot,
            link: self.path.link,
            answer,
        });
    }

    async fn ask_boot(self: &Arc<Self>) {
        let tried_at = clock::now();
        match self.connect(None).await {
            Ok(mut line) => drop(self.greet(&mut line).await),
            Err(error) => self.refused(&error, tried_at),
        }
    }

    /// A request that names no life, so that it is answered by 409 and changes nothing. Whether it
    /// was answered.
    async fn greet(&self, line: &mut LinkConnection) -> bool {
        match self.exchange(line, RequestKind::Heartbeat, None, &Bytes::new()).await {
            Ok(reply) => {
                let _ = self.hear(RequestKind::Heartbeat, None, &reply); // Only the boot.
                true
            }
            Err(error) => {
                self.note_tls_fault(line.identity.is_some(), &error);
                self.dropped(&error);
                false
            }
        }
    }

    async fn dial(self: &Arc<Self>, slot: Slot) -> Option<LinkConnection> {
        let tried_at = clock::now();
        match self.connect(Some(slot)).await {
            Ok(line) => Some(line),
            Err(error) => {
                self.refused(&error, tried_at);
                None
            }
        }
    }

    /// A connection, encrypted as this node is told.
    pub(super) async fn open(&self) -> Result<(Stream, Option<Arc<Identity>>), DialError> {
        let peer = self.shared.names().node(self.peer).unwrap_or_default();
        loop {
            let identity = self.shared.identity_for(self.peer);
            match exchange::open(&self.path, &peer, identity.as_deref()).await {
                Ok(stream) => return Ok((stream, identity)),
                Err(DialError::Tls(fault)) => {
                    self.shared.tls_failed(self.peer, self.path.link, &fault);
                    if self.shared.identity_for(self.peer).is_some() {
                        return Err(DialError::Tls(fault));
                    }
                    // Once more without it, where that is allowed.
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn connect(self: &Arc<Self>, slot: Option<Slot>) -> Result<LinkConnection, DialError> {
        // Boxed: else each request's task has room for the kilobytes of a TLS handshake.
        Box::pin(self.connect_in_place(slot)).await
    }

    async fn connect_in_place(&self, slot: Option<Slot>) -> Result<LinkConnection, DialError> {
        let (stream, identity) = self.open().await?;
        let (sender, connection) = exchange::handshake(stream).await?;
        let counted = Arc::new(Mutex::new(None));
        let hangup = self.shared.closed.child_token();
        let drive = {
            let (counted, hangup) = (Arc::clone(&counted), hangup.clone());
            async move {
                tokio::select! {
                    biased;
                    _ = connection => {}
                    () = hangup.cancelled() => {}
                }
                drop(slot);
                drop(lock(&counted).take());
            }
        };
        drop(self.shared.connections.spawn_on(drive, &self.shared.runtime));
        Ok(LinkConnection { sender, counted, identity, _hangup: hangup.drop_guard() })
    }

    fn refused(&self, error: &DialError, tried_at: Timestamp) {
        match error {
            DialError::Refused => {
                let link = self.path.link;
                self.shared.tell(Input::ConnectRefused { peer: self.peer, link, tried_at });
            }
            DialError::Failed(_) | DialError::Http(_) | DialError::Tls(_) => {
                tracing::debug!(remote = %self.path.remote, %error, "not connected");
            }
        }
    }

    fn dropped(&self, error: &ExchangeError) {
        if let Some(reason) = error.refusal() {
            self.shared.stats.refused(self.peer, reason);
            if let Some(differs) = reason.mismatch() {
                self.shared.tell(Input::Refused { peer: self.peer, differs });
            }
        }
        tracing::debug!(remote = %self.path.remote, %error, "no response");
        self.shared.count_bad_answer(error);
    }

    fn lost(&self, kind: RequestKind) {
        if kind == RequestKind::Heartbeat {
            self.answers.store(false, Ordering::Relaxed);
            self.shared.stats.lost(self.peer, self.path.link);
        }
    }
}
