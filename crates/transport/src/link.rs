//! One way to one peer: a few kept-alive connections, used in turn.
//!
//! HTTP/1 answers in order, so a connection carries one request at a time. A lost packet, which
//! TCP repeats only after 200 ms, blocks its connection; the next heartbeat takes another.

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

use super::ballots::Ballots;
use super::exchange::{self, DialError, ExchangeError, Reply, Target};
use super::header::Envelope;
use super::links::Again;
use super::pool::{Checkout, Pool};
use super::settings::Path;
use super::shared::{Counted, Endpoint, lock};
use super::stats::Rejection;
use super::tls::{Identity, Stream, TlsFault};
use super::wire::{self, Kind};

/// How long after its time-out an exchange may still end: the answer of a slow peer is still
/// told, and the connection used again. A connection that is stuck for longer is replaced, since
/// TCP repeats ever more rarely and would be late when the path heals.
const STUCK: Duration = Duration::from_millis(500);

/// When too many heartbeats wait, the one that has for longer than this and four round trips
/// gives way: TCP has repeated a packet by then, and if that was lost as well it waits
/// twice as long the next time, while a new connection gets through as soon as the path does.
const PATIENCE: Duration = Duration::from_millis(250);

/// From which time on the answer to a heartbeat is missed: so many of the last round trips, within
/// these bounds.
const ROUND_TRIPS: u32 = 4;
const SOONEST: Duration = Duration::from_millis(2);

/// After a connection could not be replaced: how long it is not tried again with the same
/// certificate.
const REPLACE_PAUSE: Duration = Duration::from_secs(5);

/// So many probes of one link at once; the core orders them when evidence changes.
const MAX_PROBES: usize = 4;

/// One way to one peer.
#[derive(Debug)]
pub(super) struct Link {
    shared: Arc<Endpoint>,
    peer: NodeId,
    pub(super) path: Path,
    sequence: AtomicU64,
    pool: Mutex<Pool<Line>>,
    /// Vote requests that wait for a connection.
    ballots: Mutex<Ballots>,
    probes: Arc<Semaphore>,
    /// One connection is replaced at a time.
    replacing: Arc<Semaphore>,
    /// Whether the last heartbeat over it was answered soon.
    answers: AtomicBool,
}

/// A connection. Dropping it closes it.
#[derive(Debug)]
struct Line {
    sender: SendRequest<Full<Bytes>>,
    /// Filled once an answer was authenticated; emptied when the connection ends.
    counted: Arc<Mutex<Option<Counted>>>,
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

/// How a request goes out.
enum Start {
    /// On a kept connection.
    Kept(Line),
    /// On a new one.
    Dial(Slot),
}

/// What became of a request that was answered.
enum Heard {
    /// It was applied, and the core has the answer.
    Answered,
    /// It named another life of the peer; the right one is known now.
    OtherBoot,
    /// It was refused, or the answer cannot be read.
    Refused,
}

impl Link {
    pub(super) fn new(shared: &Arc<Endpoint>, peer: NodeId, path: Path) -> Arc<Self> {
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
    pub(super) fn send(self: &Arc<Self>, kind: Kind, body: Bytes) {
        match self.checkout(kind) {
            Some(start) => self.carry(kind, body, start, None),
            None => self.lost(kind),
        }
    }

    /// Sends a heartbeat, which goes over other ways as well unless it is answered soon.
    pub(super) fn send_first(self: &Arc<Self>, body: Bytes, again: Again) {
        match self.checkout(Kind::Heartbeat) {
            Some(start) => self.carry(Kind::Heartbeat, body, start, Some(again)),
            None => {
                self.lost(Kind::Heartbeat);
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
            let Some(start) = self.checkout(Kind::Vote) else { return };
            let body = ballots.take(lists);
            drop(ballots);
            self.carry(Kind::Vote, body, start, None);
        }
    }

    fn carry(self: &Arc<Self>, kind: Kind, body: Bytes, start: Start, again: Option<Again>) {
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
            if kind == Kind::Vote {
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
            let limit = link.shared.timeouts().heartbeat + STUCK;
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
        let latest = (self.shared.timeouts().interval / 4).max(SOONEST);
        let took = self.shared.stats.last_round_trip(self.peer, self.path.link);
        took.map_or(latest, |took| (took * ROUND_TRIPS).clamp(SOONEST, latest))
    }

    /// Closes the connections that rest.
    pub(super) fn close(&self) {
        let idle = lock(&self.pool).take_idle();
        drop(idle);
    }

    fn checkout(self: &Arc<Self>, kind: Kind) -> Option<Start> {
        let patience = || match self.shared.stats.last_round_trip(self.peer, self.path.link) {
            Some(took) => PATIENCE + took * 4,
            None => self.shared.timeouts().heartbeat,
        };
        let checkout = lock(&self.pool).checkout(
            kind,
            |line| !line.sender.is_closed(),
            || Instant::now().checked_sub(patience()),
        );
        match checkout {
            Checkout::Kept { line, spare } => {
                if spare {
                    self.open_spare(Slot(Arc::clone(self)));
                } else if !self.is_current(&line) {
                    self.replace_old();
                }
                Some(Start::Kept(line))
            }
            Checkout::Dial => Some(Start::Dial(Slot(Arc::clone(self)))),
            Checkout::Full => None,
        }
    }

    /// Opens the second connection beside the first, so that no request waits for it.
    fn open_spare(self: &Arc<Self>, slot: Slot) {
        let link = Arc::clone(self);
        let open = async move {
            let limit = link.shared.timeouts().heartbeat + STUCK;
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
    fn is_current(&self, line: &Line) -> bool {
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
            let limit = link.shared.timeouts().heartbeat + STUCK;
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
                    let _ = timeout(REPLACE_PAUSE, renewed).await;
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

    fn keep(&self, line: Line) {
        if !line.sender.is_closed() && !self.shared.closing.is_cancelled() {
            lock(&self.pool).keep(line);
        }
    }

    async fn deliver(
        self: &Arc<Self>,
        kind: Kind,
        limit: Duration,
        body: &Bytes,
        start: Start,
        again: Option<Again>,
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
            Ok(true) if kind == Kind::Heartbeat => self.answers.store(true, Ordering::Relaxed),
            Ok(true) => {}
            Ok(false) => self.lost(kind),
            Err(_) => {
                self.lost(kind);
                // A late answer is an answer: what it is worth, the core knows.
                if timeout(STUCK, attempt).await.is_err() {
                    tracing::debug!(remote = %self.path.remote, "a stuck connection is replaced");
                }
            }
        }
    }

    /// Sends the request; once more if the kept connection was broken, and once more if the peer
    /// turns out to be in another life. Whether it was answered.
    async fn attempt(self: &Arc<Self>, kind: Kind, body: &Bytes, start: Start) -> bool {
        let (mut line, mut kept) = match start {
            Start::Kept(line) => (line, true),
            Start::Dial(slot) => match self.dial(slot).await {
                Some(line) => (line, false),
                None => return false,
            },
        };
        let mut resent = false;
        loop {
            let to_boot = self.shared.peer_boot(self.peer);
            match self.exchange(&mut line, kind, to_boot, body).await {
                Ok(reply) => match self.hear(kind, to_boot, &reply) {
                    Heard::OtherBoot if !resent => resent = true,
                    Heard::Answered => {
                        self.keep(line);
                        return true;
                    }
                    Heard::OtherBoot | Heard::Refused => {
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
    fn may_dial_again(&self, line: &Line, kept: bool, error: &ExchangeError) -> bool {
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
        let broken = || broken.then(|| TlsFault::Broken(error.to_string()));
        if let Some(fault) = error.tls_fault().or_else(broken) {
            self.shared.tls_failed(self.peer, self.path.link, &fault);
        }
    }

    /// One request and its authenticated answer.
    async fn exchange(
        &self,
        line: &mut Line,
        kind: Kind,
        to_boot: Option<BootId>,
        body: &Bytes,
    ) -> Result<Reply, ExchangeError> {
        let envelope = self.envelope(to_boot).ok_or(ExchangeError::Name)?;
        let (keys, target) = (self.shared.keys(), Target::post(kind.path()));
        let (sender, sent) = (&mut line.sender, body.clone());
        let reply = if kind == Kind::Vote && wire::is_list(body) {
            let tell = |part: &[u8]| self.hear_votes(to_boot, part);
            Box::pin(exchange::exchange_in_parts(sender, &keys, &envelope, &target, sent, tell))
                .await?
        } else {
            exchange::exchange(sender, &keys, &envelope, &target, sent).await?
        };
        let mut counted = lock(&line.counted);
        if counted.is_none() && !line.sender.is_closed() {
            let encrypted = line.identity.is_some();
            *counted = Some(Counted::new(&self.shared, self.peer, encrypted));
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
    fn hear(&self, kind: Kind, to_boot: Option<BootId>, reply: &Reply) -> Heard {
        match (reply.status, to_boot) {
            // It came in parts, which were told.
            (200, Some(_)) if kind == Kind::Vote && reply.body.is_empty() => Heard::Answered,
            (200, Some(boot)) => {
                let (answer, clock) = match wire::decode_answer(
                    kind,
                    &reply.body,
                    &self.shared.names(),
                ) {
                    Ok(read) => read,
                    Err(error) => {
                        tracing::debug!(remote = %self.path.remote, %error, "unreadable answer");
                        self.shared.tell_absurd(self.peer, &error);
                        self.shared.stats.rejected(Rejection::Malformed);
                        return Heard::Refused;
                    }
                };
                if kind == Kind::Heartbeat {
                    self.shared.stats.round_trip(self.peer, self.path.link, reply.took);
                    if let Some(theirs) = clock {
                        self.shared.compare_clocks(self.peer, theirs, reply.took);
                    }
                }
                self.tell_answer(boot, answer);
                Heard::Answered
            }
            (409, _) => match wire::Boot::decode(&reply.body) {
                Ok(boot) => {
                    self.learn_boot(boot);
                    Heard::OtherBoot
                }
                Err(_) => {
                    self.shared.stats.rejected(Rejection::Malformed);
                    Heard::Refused
                }
            },
            (status, _) => {
                tracing::debug!(remote = %self.path.remote, status, "a request was refused");
                Heard::Refused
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
                tracing::debug!(remote = %self.path.remote, %error, "unreadable votes");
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
    async fn greet(&self, line: &mut Line) -> bool {
        match self.exchange(line, Kind::Heartbeat, None, &Bytes::new()).await {
            Ok(reply) => {
                let _ = self.hear(Kind::Heartbeat, None, &reply); // Only the boot.
                true
            }
            Err(error) => {
                self.note_tls_fault(line.identity.is_some(), &error);
                self.dropped(&error);
                false
            }
        }
    }

    async fn dial(self: &Arc<Self>, slot: Slot) -> Option<Line> {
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

    async fn connect(self: &Arc<Self>, slot: Option<Slot>) -> Result<Line, DialError> {
        // Boxed: else each request's task has room for the kilobytes of a TLS handshake.
        Box::pin(self.connect_in_place(slot)).await
    }

    async fn connect_in_place(&self, slot: Option<Slot>) -> Result<Line, DialError> {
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
        Ok(Line { sender, counted, identity, _hangup: hangup.drop_guard() })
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
        tracing::debug!(remote = %self.path.remote, %error, "no answer");
        self.shared.count_bad_answer(error);
    }

    fn lost(&self, kind: Kind) {
        if kind == Kind::Heartbeat {
            self.answers.store(false, Ordering::Relaxed);
            self.shared.stats.lost(self.peer, self.path.link);
        }
    }
}
