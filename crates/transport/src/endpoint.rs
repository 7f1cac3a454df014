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

/// Only for 0.6.0 peers: their protocol version, which has neither `key_tls.rs` nor `silent.rs`.
pub(super) const PREVIOUS_VERSION: (u16, u16) = (1, 1);

/// State shared by the links, the server and the `Transport` handle.
#[derive(Debug)]
pub(super) struct Endpoint {
    pub(super) cluster: String,
    pub(super) version: (u16, u16),
    pub(super) me: NodeId,
    pub(super) boot: BootId,
    pub(super) stats: Arc<Stats>,
    /// The runtime of the dedicated thread that handles heartbeats and other peer traffic.
    pub(super) runtime: Handle,
    /// Requests in flight in both directions, which shutdown waits for.
    pub(super) exchanges: TaskTracker,
    /// The tasks that drive the open connections.
    pub(super) connections: TaskTracker,
    /// Cancelled when shutdown starts. No new requests are sent, and incoming connections close after their response.
    pub(super) closing: CancellationToken,
    /// Cancelled when shutdown ends, which stops all remaining tasks.
    pub(super) closed: CancellationToken,
    pub(super) tls: watch::Receiver<Tls>,
    names: Mutex<Arc<Names>>,
    /// The number of links to each node, indexed by node ID.
    link_counts: Mutex<Vec<u8>>,
    /// The members' link addresses, which are also the source addresses of their connections.
    addresses: Mutex<Vec<IpAddr>>,
    keys: Mutex<Arc<Keys>>,
    timeouts: Mutex<Timeouts>,
    inputs: mpsc::Sender<Input>,
    peers: Vec<Mutex<Peer>>,
    contacts: Vec<Contact>,
    counts_pending: Notify,
}

/// The transport's state for one peer.
#[derive(Debug, Default)]
struct Peer {
    /// The boot ID and the protocol version in the peer's last request.
    requester: Option<(BootId, (u16, u16))>,
    /// Only for 0.6.0 peers: the last process that the core has been told has no silent connections.
    reported_without_silent: Option<BootId>,
    /// Only for 0.6.0 peers: the last process that has announced their protocol, but runs an older release.
    outdated: Option<BootId>,
    /// The number of open, authenticated connections in both directions.
    open: u16,
    /// Whether the last change of `open` still has to be reported, because the core's queue was full.
    count_unreported: bool,
    /// Until this time, new connections to the peer use plaintext, unless TLS is required.
    plaintext_until: Option<Instant>,
    /// How far the peer's wall clock is ahead of or behind this node's, as last reported to the core.
    skew: Option<ClockSkew>,
}

/// The news of one peer that a task can wait for.
#[derive(Debug, Default)]
pub(super) struct Contact {
    /// The boot ID that the peer last reported in a response.
    boot: watch::Sender<Option<BootId>>,
    /// Notified of each authenticated request.
    pub(super) requested: Notify,
}

impl Contact {
    /// Completes when the peer next reports a boot ID other than `boot`.
    pub(super) async fn replaced(&self, boot: BootId) {
        let mut reported = self.boot.subscribe();
        while reported.changed().await.is_ok() && *reported.borrow() == Some(boot) {}
    }
}

/// The difference between a peer's wall clock and this node's is reported when it reaches the first threshold. The
/// report is cleared below the second.
const SKEW_THRESHOLDS: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(1));

/// Locks a mutex, ignoring poisoning: no critical section can leave its data inconsistent.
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
            contacts: (0..MAX_NODE_IDS).map(|_| Contact::default()).collect(),
            counts_pending: Notify::new(),
        }
    }

    /// The current mapping between IDs and the names of nodes and groups.
    pub(super) fn names(&self) -> Arc<Names> {
        Arc::clone(&lock(&self.names))
    }

    /// The number of links to `peer`.
    pub(super) fn link_count(&self, peer: NodeId) -> u8 {
        lock(&self.link_counts).get(peer.index()).copied().unwrap_or(0)
    }

    /// Applies a changed cluster membership.
    pub(super) fn set_nodes(&self, settings: &Settings) {
        *lock(&self.names) = Arc::new(settings.names());
        *lock(&self.link_counts) = settings.link_counts();
        *lock(&self.addresses) = settings.addresses();
        // Removing a node clears its clock alarm. Forget its last reported clock offset, so that it is reported again
        // if the node returns.
        for (state, links) in self.peers.iter().zip(settings.link_counts()) {
            if links == 0 {
                lock(state).skew = None;
            }
        }
    }

    /// Whether `address` belongs to a cluster member.
    pub(super) fn is_member_address(&self, address: IpAddr) -> bool {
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

    pub(super) fn contact(&self, peer: NodeId) -> Option<&Contact> {
        self.contacts.get(peer.index())
    }

    /// The boot ID that `peer` last reported in a response.
    pub(super) fn peer_boot(&self, peer: NodeId) -> Option<BootId> {
        self.contact(peer).and_then(|contact| *contact.boot.borrow())
    }

    pub(super) fn set_peer_boot(&self, peer: NodeId, boot: BootId) {
        if let Some(contact) = self.contact(peer) {
            contact.boot.send_replace(Some(boot));
        }
    }

    /// Records the boot ID and the protocol version of an authenticated request from `peer`.
    pub(super) fn note_request(&self, peer: NodeId, boot: BootId, version: (u16, u16)) {
        let Some((state, contact)) = self.peers.get(peer.index()).zip(self.contact(peer)) else {
            return;
        };
        let mut state = lock(state);
        state.requester = Some((boot, version));
        if self.is_previous(version)
            && state.reported_without_silent != Some(boot)
            && self.send_input(Input::NoSilentConnection { peer, boot })
        {
            state.reported_without_silent = Some(boot);
        }
        contact.requested.notify_waiters();
    }

    fn requester(&self, peer: NodeId) -> Option<(BootId, (u16, u16))> {
        self.peers.get(peer.index()).and_then(|state| lock(state).requester)
    }

    /// Only for 0.6.0 peers: records that the process `boot` runs an older release.
    pub(super) fn note_outdated(&self, peer: NodeId, boot: BootId) {
        if let Some(state) = self.peers.get(peer.index()) {
            lock(state).outdated = Some(boot);
        }
    }

    /// Only for 0.6.0 peers: whether the process `boot` runs an older release, so that the core must get none of its
    /// messages.
    pub(super) fn is_outdated(&self, peer: NodeId, boot: BootId) -> bool {
        self.peers.get(peer.index()).is_some_and(|state| lock(state).outdated == Some(boot))
    }

    /// Only for 0.6.0 peers: whether this node uses their protocol with a peer that announces `version`.
    pub(super) fn is_previous(&self, version: (u16, u16)) -> bool {
        version.min(self.version) <= PREVIOUS_VERSION
    }

    /// Only for 0.6.0 peers: whether the signed requests of `peer` show that it lacks `key_tls.rs`.
    pub(super) fn lacks_key_tls(&self, peer: NodeId) -> bool {
        self.requester(peer).is_some_and(|(_, version)| self.is_previous(version))
    }

    /// The process that sent the last request of `peer`, if it accepts silent connections.
    pub(super) fn boot_for_silent_connection(&self, peer: NodeId) -> Option<BootId> {
        let (boot, version) = self.requester(peer)?;
        (!self.is_previous(version)).then_some(boot)
    }

    /// The TLS identity for a new connection to `peer`, or `None` to use plaintext.
    pub(super) fn identity_for(&self, peer: NodeId) -> Option<Arc<Identity>> {
        let tls = self.tls.borrow();
        if let Tls::Preferred(_) = &*tls
            && let Some(state) = self.peers.get(peer.index())
            && lock(state).plaintext_until.is_some_and(|until| Instant::now() < until)
        {
            return None;
        }
        tls.identity().cloned()
    }

    /// Records a TLS failure. If TLS is only preferred, new connections to `peer` temporarily fall back to plaintext.
    pub(super) fn tls_failed(&self, peer: NodeId, link: LinkId, fault: &TlsError) {
        let preferred = matches!(&*self.tls.borrow(), Tls::Preferred(_));
        if preferred && let Some(state) = self.peers.get(peer.index()) {
            lock(state).plaintext_until = Some(Instant::now() + PLAINTEXT_FALLBACK_PERIOD);
        }
        // A peer without TLS is expected while TLS is only preferred, so that is not reported.
        if fault.needs_operator() && !(preferred && *fault == TlsError::NotEnabled) {
            self.stats.set_tls_fault(peer, link, Some(fault.to_string()));
        }
    }

    /// Ends the plaintext fallback for `peer`, which has just connected with TLS.
    pub(super) fn end_plaintext_fallback(&self, peer: NodeId) {
        if let Some(state) = self.peers.get(peer.index()) {
            lock(state).plaintext_until = None;
        }
    }

    #[allow(clippy::disallowed_methods, reason = "detecting clock skew requires the wall clock")]
    /// Estimates the peer's clock skew and reports changes to the core. `theirs` is the wall-clock time in a response,
    /// and `took` is that request's round-trip time.
    pub(super) fn compare_clocks(&self, peer: NodeId, theirs: SystemTime, took: Duration) {
        let Some(state) = self.peers.get(peer.index()) else { return };
        let Some(ours) = SystemTime::now().checked_sub(took / 2) else { return };
        let skew = match theirs.duration_since(ours) {
            Ok(ahead) => ClockSkew::Ahead(ahead),
            Err(behind) => ClockSkew::Behind(behind.duration()),
        };

        let mut state = lock(state);
        let reported = state.skew;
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

        if !same && self.send_input(Input::Clock { peer, skew }) {
            state.skew = skew;
        }
    }

    /// Notifies the core if `error` means that a message from `peer` contained an out-of-range number.
    pub(super) fn report_implausible(&self, peer: NodeId, error: &WireError) {
        if let WireError::OutOfRange { what, value } = error {
            self.send_input(Input::Implausible { peer, what: format!("{what} {value}").into() });
        }
    }

    /// Queues an input for the core. If the queue is full, drops the input like a lost packet and returns `false`.
    pub(super) fn send_input(&self, input: Input) -> bool {
        match self.inputs.try_send(input) {
            Ok(()) => true,
            Err(_) => {
                self.stats.input_dropped();
                false
            }
        }
    }

    /// Counts an unauthenticated or oversized response as a rejection.
    pub(super) fn count_bad_response(&self, error: &ExchangeError) {
        match error {
            ExchangeError::Unauthenticated { .. } => self.stats.rejected(Rejection::BadMac),
            ExchangeError::Oversized => self.stats.rejected(Rejection::Oversized),
            ExchangeError::Connection(_) | ExchangeError::Name => {}
        }
    }

    /// Builds the headers of a request from this process. The caller sets `to_boot` and `sequence`.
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

    /// Updates the number of connections with `peer` and reports it to the core. The core must not miss the update, so
    /// [`Endpoint::report_pending_counts`] delivers it later if the core's queue is full.
    fn update_connection_count(&self, peer: NodeId, change: impl FnOnce(u16) -> u16) {
        let Some(state) = self.peers.get(peer.index()) else { return };
        let mut state = lock(state);
        state.open = change(state.open);
        if self.inputs.try_send(Input::Connections { peer, open: state.open }).is_err() {
            state.count_unreported = true;
            self.counts_pending.notify_one();
        }
    }

    /// Delivers the connection counts that did not fit in the core's queue. Runs until shutdown.
    pub(super) async fn report_pending_counts(self: Arc<Self>) {
        loop {
            tokio::select! {
                () = self.closed.cancelled() => return,
                () = self.counts_pending.notified() => {}
            }

            for (peer, state) in (0..=u8::MAX).map(NodeId).zip(&self.peers) {
                if !lock(state).count_unreported {
                    continue;
                }
                let permit = tokio::select! {
                    () = self.closed.cancelled() => return,
                    permit = self.inputs.reserve() => permit,
                };
                // An error means that the core has stopped.
                let Ok(permit) = permit else { return };
                let mut state = lock(state);
                state.count_unreported = false;
                permit.send(Input::Connections { peer, open: state.open });
            }
        }
    }
}

/// Counts one authenticated connection with a peer as open until dropped.
#[derive(Debug)]
pub(super) struct ConnectionGuard {
    endpoint: Arc<Endpoint>,
    peer: NodeId,
    encrypted: bool,
}

impl ConnectionGuard {
    pub(super) fn new(endpoint: &Arc<Endpoint>, peer: NodeId, encrypted: bool) -> Self {
        endpoint.update_connection_count(peer, |open| open.saturating_add(1));
        if !encrypted {
            endpoint.stats.count_plaintext(peer, true);
        }
        Self { endpoint: Arc::clone(endpoint), peer, encrypted }
    }

    pub(super) fn peer(&self) -> NodeId {
        self.peer
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.endpoint.update_connection_count(self.peer, |open| open.saturating_sub(1));
        if !self.encrypted {
            self.endpoint.stats.count_plaintext(self.peer, false);
        }
    }
}
