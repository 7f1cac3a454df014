//! State shared by outgoing and incoming connections: the core's input queue, peer state and keys.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use vipward_core::{BootId, ClockSkew, Input, LinkId, NodeId};

use super::auth::Keys;
use super::exchange::ExchangeError;
use super::header::Envelope;
use super::settings::{MAX_NODE_IDS, Settings, Timeouts};
use super::stats::{Rejection, Stats};
use super::tls::{Identity, Tls, TlsError};
use super::wire::{Names, WireError};

/// How long plaintext is used with a peer after TLS failed, if TLS is only preferred.
const PLAINTEXT_FALLBACK_PERIOD: Duration = Duration::from_secs(60);

/// The first protocol version that supports batched vote requests.
const MIN_VOTE_BATCH_VERSION: (u16, u16) = (1, 1);

/// Shared by the links, the server and the handle.
#[derive(Debug)]
pub(super) struct Endpoint {
    pub(super) cluster: String,
    pub(super) version: (u16, u16),
    pub(super) me: NodeId,
    pub(super) boot: BootId,
    pub(super) stats: Arc<Stats>,
    /// The heartbeat thread's runtime.
    pub(super) runtime: Handle,
    /// Requests under way, both directions: awaited at the end.
    pub(super) exchanges: TaskTracker,
    /// One for each open connection, and for the helpers.
    pub(super) connections: TaskTracker,
    /// Cancelled first: nothing new is sent, incoming connections end after their answer.
    pub(super) closing: CancellationToken,
    /// Cancelled last: everything ends.
    pub(super) closed: CancellationToken,
    pub(super) tls: watch::Receiver<Tls>,
    names: Mutex<Arc<Names>>,
    /// By node.
    link_counts: Mutex<Vec<u8>>,
    /// The nodes' own, whence they come.
    addresses: Mutex<Vec<IpAddr>>,
    keys: Mutex<Arc<Keys>>,
    timeouts: Mutex<Timeouts>,
    inputs: mpsc::Sender<Input>,
    peers: Vec<Mutex<Peer>>,
    untold: Notify,
}

/// What is known of one peer.
#[derive(Debug, Default)]
struct Peer {
    /// The life it last answered in.
    boot: Option<BootId>,
    /// The version that its last request named.
    version: Option<(u16, u16)>,
    /// Authenticated connections open now, both directions.
    open: u16,
    /// Whether the core's queue had no room for the last change of `open`.
    untold: bool,
    /// Until then it is spoken to without TLS, if that is allowed.
    without_tls: Option<Instant>,
    /// How its clock goes, as the core was told.
    skew: Option<ClockSkew>,
}

/// The clock skew at which a report is raised, and the skew below which it is cleared.
const SKEW_THRESHOLDS: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(1));

/// Nothing is left half-changed where a lock is held, so a poisoned one is as good.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Endpoint {
    pub(super) fn new(settings: &Settings, inputs: mpsc::Sender<Input>, stats: Arc<Stats>) -> Self {
        Self {
            cluster: settings.cluster.clone(),
            version: settings.version,
            me: settings.me,
            boot: settings.boot,
            stats,
            runtime: Handle::current(),
            exchanges: TaskTracker::new(),
            connections: TaskTracker::new(),
            closing: CancellationToken::new(),
            closed: CancellationToken::new(),
            tls: settings.tls.clone(),
            names: Mutex::new(Arc::new(settings.names())),
            link_counts: Mutex::new(settings.link_counts()),
            addresses: Mutex::new(settings.addresses()),
            keys: Mutex::new(Arc::new(settings.keys.clone())),
            timeouts: Mutex::new(settings.timeouts),
            inputs,
            peers: (0..MAX_NODE_IDS).map(|_| Mutex::default()).collect(),
            untold: Notify::new(),
        }
    }

    /// Who and what there is, by id.
    pub(super) fn names(&self) -> Arc<Names> {
        Arc::clone(&lock(&self.names))
    }

    /// How many links lead to `peer`.
    pub(super) fn link_count(&self, peer: NodeId) -> u8 {
        lock(&self.link_counts).get(peer.index()).copied().unwrap_or(0)
    }

    /// Other nodes are in the list from now on.
    pub(super) fn set_nodes(&self, settings: &Settings) {
        *lock(&self.names) = Arc::new(settings.names());
        *lock(&self.link_counts) = settings.link_counts();
        *lock(&self.addresses) = settings.addresses();
        // The alarm about the clock of a node that is gone is over, and is raised anew should it come back.
        for (known, links) in self.peers.iter().zip(settings.link_counts()) {
            if links == 0 {
                lock(known).skew = None;
            }
        }
    }

    /// Whether a node of the list has that address.
    pub(super) fn is_members(&self, address: IpAddr) -> bool {
        lock(&self.addresses).contains(&address)
    }

    pub(super) fn keys(&self) -> Arc<Keys> {
        Arc::clone(&lock(&self.keys))
    }

    pub(super) fn set_keys(&self, keys: Keys) {
        *lock(&self.keys) = Arc::new(keys);
    }

    pub(super) fn timeouts(&self) -> Timeouts {
        *lock(&self.timeouts)
    }

    pub(super) fn set_timeouts(&self, timeouts: Timeouts) {
        *lock(&self.timeouts) = timeouts;
    }

    /// The life that `peer` last answered in.
    pub(super) fn peer_boot(&self, peer: NodeId) -> Option<BootId> {
        self.peers.get(peer.index()).and_then(|known| lock(known).boot)
    }

    pub(super) fn set_peer_boot(&self, peer: NodeId, boot: BootId) {
        if let Some(known) = self.peers.get(peer.index()) {
            lock(known).boot = Some(boot);
        }
    }

    /// The version that `peer` speaks, as an authenticated request says.
    pub(super) fn set_peer_version(&self, peer: NodeId, version: (u16, u16)) {
        if let Some(known) = self.peers.get(peer.index()) {
            lock(known).version = Some(version);
        }
    }

    /// Whether both sides know lists of vote requests.
    pub(super) fn takes_lists(&self, peer: NodeId) -> bool {
        let version = self.peers.get(peer.index()).and_then(|known| lock(known).version);
        version.is_some_and(|version| version.min(self.version) >= MIN_VOTE_BATCH_VERSION)
    }

    /// What encrypts a new connection to `peer`, if anything does.
    pub(super) fn identity_for(&self, peer: NodeId) -> Option<Arc<Identity>> {
        let tls = self.tls.borrow();
        if let Tls::Preferred(_) = &*tls
            && let Some(known) = self.peers.get(peer.index())
            && lock(known).without_tls.is_some_and(|until| Instant::now() < until)
        {
            return None;
        }
        tls.identity().cloned()
    }

    /// TLS failed with a peer. Where it is only preferred, the next connections do without.
    pub(super) fn tls_failed(&self, peer: NodeId, link: LinkId, fault: &TlsError) {
        let preferred = matches!(&*self.tls.borrow(), Tls::Preferred(_));
        if preferred && let Some(known) = self.peers.get(peer.index()) {
            lock(known).without_tls = Some(Instant::now() + PLAINTEXT_FALLBACK_PERIOD);
        }
        // That a peer has none yet is what the preference is for.
        if fault.is_certain() && !(preferred && *fault == TlsError::None) {
            self.stats.tls(peer, link, Some(fault.to_string()));
        }
    }

    /// A peer has come by TLS: it can.
    pub(super) fn speaks_tls(&self, peer: NodeId) {
        if let Some(known) = self.peers.get(peer.index()) {
            lock(known).without_tls = None;
        }
    }

    #[allow(clippy::disallowed_methods, reason = "that it may jump is what is looked for")]
    /// A peer's clock showed that when it answered a request that took so long.
    pub(super) fn compare_clocks(&self, peer: NodeId, theirs: SystemTime, took: Duration) {
        let Some(known) = self.peers.get(peer.index()) else { return };
        let Some(ours) = SystemTime::now().checked_sub(took / 2) else { return };
        let skew = match theirs.duration_since(ours) {
            Ok(ahead) => ClockSkew::Ahead(ahead),
            Err(behind) => ClockSkew::Behind(behind.duration()),
        };
        let mut known = lock(known);
        let reported = known.skew;
        let (from, until) = SKEW_THRESHOLDS;
        let skew = Some(skew).filter(|skew| skew.by() >= reported.map_or(from, |_| until));
        let same = match (reported, skew) {
            (None, None) => true,
            (Some(ClockSkew::Ahead(reported)), Some(ClockSkew::Ahead(now)))
            | (Some(ClockSkew::Behind(reported)), Some(ClockSkew::Behind(now))) => {
                reported.abs_diff(now) < until
            }
            (Some(_) | None, Some(_)) | (Some(_), None) => false,
        };
        if !same && self.tell(Input::Clock { peer, skew }) {
            known.skew = skew;
        }
    }

    /// Tells the core of a message that was refused for a number in it.
    pub(super) fn tell_absurd(&self, peer: NodeId, error: &WireError) {
        if let WireError::OutOfRange { what, value } = error {
            let article = if what.starts_with(['a', 'e', 'i', 'o', 'u']) { "an" } else { "a" };
            self.tell(Input::Implausible {
                peer,
                what: format!("{article} {what} of {value}").into(),
            });
        }
    }

    /// Tells the core. Without room in its queue the input is dropped, as if lost on the way.
    pub(super) fn tell(&self, input: Input) -> bool {
        match self.inputs.try_send(input) {
            Ok(()) => true,
            Err(_) => {
                self.stats.input_dropped();
                false
            }
        }
    }

    /// Counts an answer that is not what it should be.
    pub(super) fn count_bad_answer(&self, error: &ExchangeError) {
        match error {
            ExchangeError::Unauthenticated { .. } => self.stats.rejected(Rejection::BadMac),
            ExchangeError::Oversized => self.stats.rejected(Rejection::Oversized),
            ExchangeError::Connection(_) | ExchangeError::Name => {}
        }
    }

    /// The headers of a request from this node, in this life.
    pub(super) fn envelope(&self, to: NodeId, link: LinkId) -> Option<Envelope> {
        let names = self.names();
        Some(Envelope {
            version: self.version,
            cluster: self.cluster.clone(),
            from: names.node(self.me).ok()?,
            to: names.node(to).ok()?,
            link,
            boot: self.boot,
            to_boot: None,
            sequence: 0,
        })
    }

    /// Changes the count of connections with `peer` and tells the core the new one. A count that
    /// finds no room is told later by [`Endpoint::tell_counts`]: unlike a message, it is not sent
    /// again.
    fn count(&self, peer: NodeId, change: impl FnOnce(u16) -> u16) {
        let Some(known) = self.peers.get(peer.index()) else { return };
        let mut known = lock(known);
        known.open = change(known.open);
        if self.inputs.try_send(Input::Connections { peer, open: known.open }).is_err() {
            known.untold = true;
            self.untold.notify_one();
        }
    }

    /// Tells the counts that found no room, until the end.
    pub(super) async fn tell_counts(self: Arc<Self>) {
        loop {
            tokio::select! {
                () = self.closed.cancelled() => return,
                () = self.untold.notified() => {}
            }
            for (peer, known) in (0..=u8::MAX).map(NodeId).zip(&self.peers) {
                if !lock(known).untold {
                    continue;
                }
                let room = tokio::select! {
                    () = self.closed.cancelled() => return,
                    room = self.inputs.reserve() => room,
                };
                // An error means that the core is gone, and that nobody is to be told.
                let Ok(room) = room else { return };
                let mut known = lock(known);
                known.untold = false;
                room.send(Input::Connections { peer, open: known.open });
            }
        }
    }
}

/// Counts one authenticated connection with a peer as open until dropped.
#[derive(Debug)]
pub(super) struct ConnectionGuard {
    shared: Arc<Endpoint>,
    peer: NodeId,
    encrypted: bool,
}

impl ConnectionGuard {
    pub(super) fn new(shared: &Arc<Endpoint>, peer: NodeId, encrypted: bool) -> Self {
        shared.count(peer, |open| open.saturating_add(1));
        if !encrypted {
            shared.stats.count_in_clear(peer, true);
        }
        Self { shared: Arc::clone(shared), peer, encrypted }
    }

    pub(super) fn peer(&self) -> NodeId {
        self.peer
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.shared.count(self.peer, |open| open.saturating_sub(1));
        if !self.encrypted {
            self.shared.stats.count_in_clear(self.peer, false);
        }
    }
}
