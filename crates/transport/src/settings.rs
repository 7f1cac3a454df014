//! Transport settings, and the network paths derived from them.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::sync::watch;
use vipward_core::{BootId, LinkId, NodeId};

use super::auth::Keys;
use super::tls::Tls;
use super::wire::{Names, RequestKind};

/// Limit on the node IDs that one process can assign. A configuration has at most nine nodes, but removed nodes keep
/// their IDs.
pub const MAX_NODE_IDS: usize = 64;

/// The transport's settings. Lists are in configuration order.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The cluster's name.
    pub cluster: String,
    /// The protocol version as (major, minor). Nodes that are one minor version apart are compatible.
    pub version: (u16, u16),
    /// This node's ID.
    pub me: NodeId,
    /// This process's boot ID: 128 random bits generated at startup.
    pub boot: BootId,
    /// All nodes, indexed by [`NodeId`].
    pub nodes: Vec<NodeLinks>,
    /// The addresses to listen on. These are this node's link addresses, unless peers connect through a port forwarder.
    pub listen: Vec<SocketAddr>,
    /// Group names, indexed by `GroupId`.
    pub groups: Vec<String>,
    /// The cluster keys that authenticate messages.
    pub keys: Keys,
    /// The TLS mode and certificate, which can change at any time.
    pub tls: watch::Receiver<Tls>,
    /// The heartbeat interval and request timeouts.
    pub timeouts: Timeouts,
}

/// One node's name and link addresses.
#[derive(Clone, Debug)]
pub struct NodeLinks {
    /// The node's name.
    pub name: String,
    /// One configured address per independent network path; empty if the node was removed from the cluster. The
    /// addresses are part of the node's identity, so changing them counts as replacing the node.
    pub links: Vec<SocketAddr>,
}

impl NodeLinks {
    /// The node's link addresses, separated by commas, as sent in the `at` field of requests.
    fn address_list(&self) -> Option<String> {
        let links: Vec<String> = self.links.iter().map(ToString::to_string).collect();
        (!links.is_empty()).then(|| links.join(","))
    }
}

/// The heartbeat interval, and the timeout for each kind of request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Timeouts {
    /// The heartbeat interval.
    pub interval: Duration,
    /// Timeout for a heartbeat or resignation. Normally one heartbeat interval.
    pub heartbeat: Duration,
    /// Timeout for a vote request. At least two heartbeat intervals, because a voter may wait one interval to answer.
    pub vote: Duration,
    /// Timeout for an operator command, which is answered only when it completes.
    pub operator: Duration,
}

impl Timeouts {
    pub(super) fn of(&self, kind: RequestKind) -> Duration {
        match kind {
            RequestKind::Heartbeat | RequestKind::Resign => self.heartbeat,
            RequestKind::Vote => self.vote,
            RequestKind::Operator => self.operator,
        }
    }

    /// How long a peer's connection may be idle before it is considered abandoned. With two connections in rotation,
    /// each is normally idle for two intervals.
    pub(super) fn idle(&self) -> Duration {
        self.heartbeat * 4 + Duration::from_secs(5)
    }
}

/// The local and remote addresses of one link to a peer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct LinkPath {
    /// The link's index, which is the same at both ends.
    pub(super) link: LinkId,
    /// This node's own address.
    pub(super) local: IpAddr,
    /// The peer's address and port.
    pub(super) remote: SocketAddr,
}

impl Settings {
    /// The number of links to each node, indexed by [`NodeId`]: the larger of the two sides' address counts.
    #[must_use]
    pub fn link_counts(&self) -> Vec<u8> {
        let count = |index| u8::try_from(self.paths(NodeId(index)).count()).unwrap_or(u8::MAX);
        (0..=u8::MAX).take(self.nodes.len()).map(count).collect()
    }

    /// The paths to `peer`, or none if `peer` is this node. Local link `i` pairs with remote link `i`, and the side
    /// with fewer links reuses its last one. The source addresses are this node's listen addresses.
    pub(super) fn paths(&self, peer: NodeId) -> impl Iterator<Item = LinkPath> + '_ {
        let theirs = self.nodes.get(peer.index()).map_or(&[][..], |node| node.links.as_slice());
        let mine = self.listen.as_slice();
        let none = peer == self.me || theirs.is_empty();
        let count = if none { 0 } else { mine.len().max(theirs.len()) };
        (0..=u8::MAX).take(count).map(LinkId).filter_map(move |link| {
            let at = |links: &[SocketAddr]| links.get(link.index()).or(links.last()).copied();
            Some(LinkPath { link, local: at(mine)?.ip(), remote: at(theirs)? })
        })
    }

    /// All cluster members except this node.
    pub(super) fn peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        let ids = (0..=u8::MAX).map(NodeId).zip(&self.nodes);
        let others = ids.filter(|(id, node)| *id != self.me && !node.links.is_empty());
        others.map(|(id, _)| id)
    }

    /// The members' link addresses, which are also the source addresses of their connections.
    pub(super) fn addresses(&self) -> Vec<IpAddr> {
        self.nodes.iter().flat_map(|node| &node.links).map(SocketAddr::ip).collect()
    }

    /// The names of nodes and groups.
    pub(super) fn names(&self) -> Names {
        Names {
            nodes: self.nodes.iter().map(|node| node.name.clone()).collect(),
            addresses: self.nodes.iter().map(NodeLinks::address_list).collect(),
            me: self.me,
            groups: self.groups.clone(),
        }
    }
}
