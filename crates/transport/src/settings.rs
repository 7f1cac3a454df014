//! What the links need to know, and what follows from it.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::sync::watch;
use vipward_core::{BootId, LinkId, NodeId};

use super::auth::Keys;
use super::tls::Tls;
use super::wire::{Kind, Names, Repeated};

/// So many nodes one process may meet in its life. A file has at most nine; who is taken out of the
/// list keeps its id.
pub const PLACES: usize = 64;

/// What the links need to know. The lists are those of the configuration, in its order.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The cluster's name.
    pub cluster: String,
    /// The protocol's version: major, minor. Neighbours one minor version apart understand each
    /// other.
    pub version: (u16, u16),
    /// This node.
    pub me: NodeId,
    /// This process's life: 128 bits drawn at its start.
    pub boot: BootId,
    /// Every node; the index is the [`NodeId`].
    pub nodes: Vec<NodeLinks>,
    /// Where to listen: this node's own links, unless a forwarder stands before them.
    pub listen: Vec<SocketAddr>,
    /// The groups' names; the index is the `GroupId`.
    pub groups: Vec<String>,
    /// The cluster's keys.
    pub keys: Keys,
    /// Whether the links are encrypted, now and from any moment on.
    pub tls: watch::Receiver<Tls>,
    /// How long exchanges may take.
    pub timeouts: Timeouts,
}

/// One node's name and links.
#[derive(Clone, Debug)]
pub struct NodeLinks {
    /// Its name.
    pub name: String,
    /// One address for each independent network path, as the file has them: who is at other
    /// addresses is another node. None: it was taken out of the list.
    pub links: Vec<SocketAddr>,
}

impl NodeLinks {
    /// Where it listens, as it is told to its peers.
    fn at(&self) -> Option<String> {
        let links: Vec<String> = self.links.iter().map(ToString::to_string).collect();
        (!links.is_empty()).then(|| links.join(","))
    }
}

/// How long exchanges may take.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Timeouts {
    /// From one heartbeat to the next.
    pub interval: Duration,
    /// A heartbeat or a resignation, and its answer. Normally one heartbeat interval.
    pub heartbeat: Duration,
    /// A vote, which the voter may hold back for one heartbeat interval: at least two.
    pub vote: Duration,
    /// An operator's command, which lasts as long as it takes.
    pub operator: Duration,
}

impl Timeouts {
    pub(super) fn of(&self, kind: Kind) -> Duration {
        match kind {
            Kind::Heartbeat | Kind::Resign => self.heartbeat,
            Kind::Vote => self.vote,
            Kind::Operator => self.operator,
        }
    }

    /// How long a peer's connection may be quiet before it counts as forgotten. Two connections
    /// used in turn are each quiet for two intervals.
    pub(super) fn idle(&self) -> Duration {
        self.heartbeat * 4 + Duration::from_secs(5)
    }
}

/// One way to a peer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Path {
    /// Its number, the same at both ends.
    pub(super) link: LinkId,
    /// This node's own address.
    pub(super) local: IpAddr,
    /// The peer's.
    pub(super) remote: SocketAddr,
}

impl Settings {
    /// By node, how many links lead there: as many as the side with more has.
    #[must_use]
    pub fn link_counts(&self) -> Vec<u8> {
        let count = |index| u8::try_from(self.paths(NodeId(index)).count()).unwrap_or(u8::MAX);
        (0..=u8::MAX).take(self.nodes.len()).map(count).collect()
    }

    /// The ways to `peer`: link `i` to link `i`; where one side has fewer, its last is used.
    /// None to this node itself. What leaves this node leaves from where it listens.
    pub(super) fn paths(&self, peer: NodeId) -> impl Iterator<Item = Path> + '_ {
        let theirs = self.nodes.get(peer.index()).map_or(&[][..], |node| node.links.as_slice());
        let mine = self.listen.as_slice();
        let none = peer == self.me || theirs.is_empty();
        let count = if none { 0 } else { mine.len().max(theirs.len()) };
        (0..=u8::MAX).take(count).map(LinkId).filter_map(move |link| {
            let at = |links: &[SocketAddr]| links.get(link.index()).or(links.last()).copied();
            Some(Path { link, local: at(mine)?.ip(), remote: at(theirs)? })
        })
    }

    /// Every other node.
    pub(super) fn peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        let ids = (0..=u8::MAX).map(NodeId).zip(&self.nodes);
        let others = ids.filter(|(id, node)| *id != self.me && !node.links.is_empty());
        others.map(|(id, _)| id)
    }

    /// The nodes' own addresses, whence they come.
    pub(super) fn addresses(&self) -> Vec<IpAddr> {
        self.nodes.iter().flat_map(|node| &node.links).map(SocketAddr::ip).collect()
    }

    /// The names of nodes and groups.
    pub(super) fn names(&self) -> Names {
        Names {
            nodes: self.nodes.iter().map(|node| node.name.clone()).collect(),
            at: self.nodes.iter().map(NodeLinks::at).collect(),
            me: self.me,
            groups: self.groups.clone(),
            repeated: Repeated::default(),
        }
    }
}
