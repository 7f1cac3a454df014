//! What the links count. Read by the metrics and the status; counted without locks.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use vipward_core::{BootId, LinkId, Mismatch, NodeId, SendNumber};
use vipward_sys::clock;

use super::settings::PLACES;
use super::shared::lock;
use crate::tuning::{Heard, Hearing};

/// So many links a file may give a node.
const MAX_LINKS: u8 = 8;

/// Why a request or an answer was refused. Refused ones change nothing but these counts.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Rejection {
    /// Not made with one of the cluster's keys.
    BadMac,
    /// Its sequence number was used before.
    Replay,
    /// From or to a node that is not in the list.
    Stranger,
    /// For another cluster.
    WrongCluster,
    /// More than 64 KiB.
    Oversized,
    /// Not HTTP, not a path of ours, or not the JSON that the path asks for.
    Malformed,
    /// Of a version too far from this one.
    Version,
    /// Without TLS where it is required, or with a certificate that is not accepted.
    Tls,
}

impl Rejection {
    /// Every reason.
    pub const ALL: [Self; 8] = [
        Self::BadMac,
        Self::Replay,
        Self::Stranger,
        Self::WrongCluster,
        Self::Oversized,
        Self::Malformed,
        Self::Version,
        Self::Tls,
    ];

    /// The name in the metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::BadMac => "bad-mac",
            Self::Replay => "replay",
            Self::Stranger => "stranger",
            Self::WrongCluster => "wrong-cluster",
            Self::Oversized => "oversized",
            Self::Malformed => "malformed",
            Self::Version => "version",
            Self::Tls => "tls",
        }
    }
}

impl Rejection {
    /// What differs between two nodes of which one refuses the other for this; `None`: nothing that lasts.
    pub(super) fn mismatch(self) -> Option<Mismatch> {
        match self {
            Self::BadMac => Some(Mismatch::Key),
            Self::Stranger => Some(Mismatch::List),
            Self::WrongCluster => Some(Mismatch::Cluster),
            Self::Version => Some(Mismatch::Version),
            // Of certificates there is an alarm of its own.
            Self::Tls | Self::Replay | Self::Oversized | Self::Malformed => None,
        }
    }
}

/// Told of each measurement as it is made, on the heartbeat thread: must not block.
pub trait Observer: Send + Sync {
    /// A heartbeat was answered after so long.
    fn round_trip(&self, peer: NodeId, link: LinkId, took: Duration);
    /// A heartbeat was not answered in time, or could not be sent.
    fn lost(&self, peer: NodeId, link: LinkId);
    /// A request or an answer was refused.
    fn rejected(&self, reason: Rejection);
    /// A peer refused a message of this node.
    fn refused(&self, peer: NodeId, reason: Rejection);
}

/// Counts since the start.
pub struct Stats {
    /// By peer and link.
    links: Vec<Vec<LinkStats>>,
    rejected: [AtomicU64; Rejection::ALL.len()],
    inputs_dropped: AtomicU64,
    /// Why a link is not encrypted as it should be: changed by new connections only.
    tls_faults: Mutex<BTreeMap<(NodeId, LinkId), Arc<str>>>,
    /// By peer, how many of its connections are open without TLS.
    in_clear: Vec<AtomicU64>,
    /// By peer, how regularly its heartbeats come.
    hearing: Vec<Mutex<Hearing>>,
    observer: Option<Arc<dyn Observer>>,
}

/// Counts of one link.
struct LinkStats {
    /// In nanoseconds; [`u64::MAX`] before the first.
    round_trip: AtomicU64,
    answered: AtomicU64,
    lost: AtomicU64,
}

impl fmt::Debug for Stats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stats").field("rejected", &self.rejected).finish_non_exhaustive()
    }
}

impl Stats {
    /// Nothing counted yet. `links` has, by node, how many links lead there
    /// ([`super::Settings::link_counts`]); there is room for those of nodes that come later.
    #[must_use]
    pub fn new(links: &[u8], observer: Option<Arc<dyn Observer>>) -> Self {
        let of_node = |count: u8| {
            let none = || LinkStats {
                round_trip: AtomicU64::new(u64::MAX),
                answered: 0.into(),
                lost: 0.into(),
            };
            (0..count).map(|_| none()).collect()
        };
        let later = std::iter::repeat(MAX_LINKS);
        Self {
            links: links.iter().copied().chain(later).take(PLACES).map(of_node).collect(),
            rejected: Default::default(),
            inputs_dropped: 0.into(),
            tls_faults: Mutex::default(),
            in_clear: (0..PLACES).map(|_| 0.into()).collect(),
            hearing: (0..PLACES).map(|_| Mutex::default()).collect(),
            observer,
        }
    }

    /// How regularly a peer was heard so far.
    #[must_use]
    pub fn heard_so_far(&self, peer: NodeId) -> Heard {
        let hearing = self.hearing.get(peer.index());
        hearing.map(|hearing| lock(hearing).so_far(clock::now())).unwrap_or_default()
    }

    /// The first copy of a heartbeat came.
    pub(super) fn heard(&self, peer: NodeId, boot: BootId, send: SendNumber, interval: Duration) {
        if let Some(hearing) = self.hearing.get(peer.index()) {
            lock(hearing).heard(clock::now(), interval, boot, send);
        }
    }

    /// How long the last answered heartbeat took.
    #[must_use]
    pub fn last_round_trip(&self, peer: NodeId, link: LinkId) -> Option<Duration> {
        let nanos = self.link(peer, link)?.round_trip.load(Ordering::Relaxed);
        (nanos != u64::MAX).then(|| Duration::from_nanos(nanos))
    }

    /// How many heartbeats were not answered in time.
    #[must_use]
    pub fn lost_heartbeats(&self, peer: NodeId, link: LinkId) -> u64 {
        self.link(peer, link).map_or(0, |link| link.lost.load(Ordering::Relaxed))
    }

    /// Of all links to a peer: how many heartbeats were answered in time, and how many were not.
    #[must_use]
    pub fn heartbeats(&self, peer: NodeId) -> (u64, u64) {
        let links = self.links.get(peer.index()).map_or(&[][..], Vec::as_slice);
        let sum = |count: fn(&LinkStats) -> &AtomicU64| {
            links.iter().map(|link| count(link).load(Ordering::Relaxed)).sum()
        };
        (sum(|link| &link.answered), sum(|link| &link.lost))
    }

    /// How many requests and answers were refused for that reason.
    #[must_use]
    pub fn rejections(&self, reason: Rejection) -> u64 {
        Rejection::ALL
            .iter()
            .zip(&self.rejected)
            .find(|(known, _)| **known == reason)
            .map_or(0, |(_, count)| count.load(Ordering::Relaxed))
    }

    /// How many inputs the core's queue had no room for.
    #[must_use]
    pub fn inputs_dropped(&self) -> u64 {
        self.inputs_dropped.load(Ordering::Relaxed)
    }

    /// By peer and link, why the last connection could not be encrypted: the rest of a sentence
    /// that begins with the peer.
    #[must_use]
    pub fn tls_faults(&self) -> BTreeMap<(NodeId, LinkId), Arc<str>> {
        lock(&self.tls_faults).clone()
    }

    /// The peers that have a connection with this node without TLS.
    #[must_use]
    pub fn in_clear(&self) -> Vec<NodeId> {
        let all = (0..=u8::MAX).map(NodeId).zip(&self.in_clear);
        all.filter(|(_, open)| open.load(Ordering::Relaxed) > 0).map(|(peer, _)| peer).collect()
    }

    /// Notes why a link cannot be encrypted, or that it can.
    pub(super) fn tls(&self, peer: NodeId, link: LinkId, fault: Option<String>) {
        let mut faults = lock(&self.tls_faults);
        match fault {
            Some(fault) => drop(faults.insert((peer, link), fault.into())),
            None => drop(faults.remove(&(peer, link))),
        }
    }

    /// A connection without TLS was opened, or closed.
    pub(super) fn count_in_clear(&self, peer: NodeId, opened: bool) {
        let Some(open) = self.in_clear.get(peer.index()) else { return };
        if opened {
            open.fetch_add(1, Ordering::Relaxed);
        } else {
            open.fetch_sub(1, Ordering::Relaxed);
        }
    }

    pub(super) fn round_trip(&self, peer: NodeId, link: LinkId, took: Duration) {
        if let Some(link) = self.link(peer, link) {
            let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX - 1);
            link.round_trip.store(nanos, Ordering::Relaxed);
            link.answered.fetch_add(1, Ordering::Relaxed);
        }
        if let Some(observer) = &self.observer {
            observer.round_trip(peer, link, took);
        }
    }

    pub(super) fn lost(&self, peer: NodeId, link: LinkId) {
        if let Some(link) = self.link(peer, link) {
            link.lost.fetch_add(1, Ordering::Relaxed);
        }
        if let Some(observer) = &self.observer {
            observer.lost(peer, link);
        }
    }

    pub(super) fn refused(&self, peer: NodeId, reason: Rejection) {
        if let Some(observer) = &self.observer {
            observer.refused(peer, reason);
        }
    }

    pub(super) fn rejected(&self, reason: Rejection) {
        for (known, count) in Rejection::ALL.iter().zip(&self.rejected) {
            if *known == reason {
                count.fetch_add(1, Ordering::Relaxed);
            }
        }
        if let Some(observer) = &self.observer {
            observer.rejected(reason);
        }
    }

    pub(super) fn input_dropped(&self) {
        self.inputs_dropped.fetch_add(1, Ordering::Relaxed);
    }

    fn link(&self, peer: NodeId, link: LinkId) -> Option<&LinkStats> {
        self.links.get(peer.index())?.get(link.index())
    }
}
