//! The evidence that a cluster with the same name and a different membership exists (rule: automatic bootstrap).
//!
//! [`Evidence`] records what other machines have revealed, and is read only through [`Shared::other_cluster`]. A
//! *foreign* node is one that was last known to belong to such a cluster. Bootstrapping also consults the cloud and
//! the arbiter (`node/bootstrap.rs`).
//!
//! Machines with an obsolete node list can go undetected. A second cluster forms only if all of these conditions hold:
//! - Every machine in the old list either missed the membership change, or has since lost its state and restarted with
//!   the old `vipward.toml`.
//! - The current cluster does not send heartbeats to any machine in the old list.
//! - No cloud API shows a VIP on a machine outside the old list.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use vipward_faults::fault;

use crate::cluster::members::Members;
use crate::cluster::shared::Shared;
use crate::protocol::config::Config;
use crate::protocol::input::Mismatch;
use crate::protocol::message::HeartbeatAnswer;
use crate::protocol::types::{NodeId, Timestamp};
use crate::protocol::voters::Voters;

/// Minimum time for which a request from a machine outside the configured node list is remembered.
const UNLISTED_RETENTION: Duration = Duration::from_secs(10);
/// Maximum number of senders outside the configured node list that are remembered.
const MAX_UNLISTED: usize = 32;

/// The observations which suggest that a second cluster with the same name and different members exists.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct Evidence {
    /// The peers that this node knows to belong to a different cluster.
    foreign: BTreeSet<NodeId>,
    /// The former peers that belong to a different cluster. They were removed from the configuration file while this
    /// node had not yet joined any cluster.
    departed: Voters,
    /// For each peer that has not joined a cluster, the nodes that it reports as members of a different one. No entry
    /// is empty.
    reports: BTreeMap<NodeId, Voters>,
    /// The peers that rejected this node as missing from their node list, and have not since answered with a stored
    /// membership.
    removed_by: BTreeSet<NodeId>,
    /// The peers whose latest answer reported that a different cluster may exist.
    suspected_by: BTreeSet<NodeId>,
    /// The machines outside the configured node list that have contacted this node, by name, with the time of their
    /// last request. Newest first.
    unlisted: Vec<(Arc<str>, Timestamp)>,
}

impl Evidence {
    /// Restores what was known about a different cluster from the nodes that [`OtherCluster::nodes_to_store`] returned.
    pub(crate) fn restore(config: &Config, members: &Members, stored: &Voters) -> Self {
        let nodes = (0..=u8::MAX).map(NodeId).zip(&config.nodes);
        let peers =
            nodes.filter(|(_, it)| stored.has(&it.name, &it.at)).map(|(id, _)| id).collect();
        let departed = without(stored, &members.wanted);
        match members.agreed {
            true => Self { removed_by: peers, departed, ..Self::default() },
            false => Self { foreign: peers, departed, ..Self::default() },
        }
    }

    /// Records what a peer's newest heartbeat answer reveals about a different cluster.
    pub(crate) fn note_answer(
        &mut self,
        peer: NodeId,
        answer: &HeartbeatAnswer,
        members: &Members,
    ) {
        if answer.agreed || !members.agreed {
            self.removed_by.remove(&peer);
        }

        if answer.membership.voters == members.wanted {
            self.foreign.remove(&peer);
        } else if answer.agreed {
            self.foreign.insert(peer);
        }

        if answer.contested {
            self.suspected_by.insert(peer);
        } else {
            self.suspected_by.remove(&peer);
        }

        if answer.elsewhere == Voters::default() {
            self.reports.remove(&peer);
        } else {
            self.reports.insert(peer, answer.elsewhere.clone());
        }
    }

    /// Records that a peer rejected a message from this node.
    pub(crate) fn note_refusal(&mut self, peer: NodeId, differs: Mismatch) {
        if differs == Mismatch::List {
            self.foreign.insert(peer);
            self.removed_by.insert(peer);
        }
    }

    /// Records a request from a machine outside the configured node list.
    pub(crate) fn note_unlisted(&mut self, name: Arc<str>, now: Timestamp) {
        self.unlisted.retain(|(known, _)| *known != name);
        self.unlisted.insert(0, (name, now));
        self.unlisted.truncate(MAX_UNLISTED);
    }

    /// Remembers the members of a different cluster (`foreign`) that are missing from the new node list `listed`.
    pub(crate) fn note_departures(&mut self, foreign: &Voters, listed: &Voters) {
        self.departed = without(foreign, listed);
    }

    /// Forgets a peer that was removed from the configuration file.
    pub(crate) fn forget_peer(&mut self, peer: NodeId) {
        self.foreign.remove(&peer);
        self.removed_by.remove(&peer);
        self.reports.remove(&peer);
    }

    /// Forgets the members of a different cluster that were removed from the configuration file.
    pub(crate) fn forget_departed(&mut self) {
        self.departed = Voters::default();
    }

    /// Forgets which nodes belong to a different cluster, because the operator has run `vipward bootstrap`.
    pub(crate) fn overrule(&mut self) {
        self.foreign.clear();
        self.removed_by.clear();
        self.forget_departed();
    }
}

fn without(nodes: &Voters, excluded: &Voters) -> Voters {
    let rest = nodes.iter().filter(|(name, at)| !excluded.has(name, at));
    rest.map(|(name, at)| (name.clone(), at.clone())).collect()
}

impl Shared {
    /// What this node currently knows about a different cluster.
    pub(crate) fn other_cluster(&self) -> OtherCluster<'_> {
        OtherCluster { shared: self, evidence: &self.cluster_evidence }
    }
}

/// Answers questions about a different cluster by combining [`Evidence`] with the time, the node list and the reachable
/// peers.
#[derive(Clone, Copy)]
pub(crate) struct OtherCluster<'a> {
    shared: &'a Shared,
    evidence: &'a Evidence,
}

impl<'a> OtherCluster<'a> {
    /// Whether a different cluster may exist. A cluster member suspects that if a peer has rejected it as a non-member.
    /// A node that has not joined suspects it just after startup, and while an unknown machine sends it requests.
    pub(crate) fn is_suspected(self) -> bool {
        match self.shared.members.agreed {
            true => self.removed_by().next().is_some(),
            false => {
                self.shared.now < self.shared.listens_until() || self.unexplained_sender().is_some()
            }
        }
    }

    /// Whether `peer` reports that a different cluster may exist (see [`Self::is_suspected`]).
    pub(crate) fn is_suspected_by(self, peer: NodeId) -> bool {
        self.evidence.suspected_by.contains(&peer)
    }

    /// Any peer that reports that a different cluster may exist (see [`Self::is_suspected`]).
    pub(crate) fn suspecting_peer(self) -> Option<NodeId> {
        self.shared.config.peers().find(|peer| self.is_suspected_by(*peer))
    }

    /// Whether this node has itself observed that `peer` belongs to a different cluster.
    pub(crate) fn has_member(self, peer: NodeId) -> bool {
        self.evidence.foreign.contains(&peer)
    }

    /// Whether `peer` is running, and this node has itself observed that it belongs to a different cluster.
    pub(crate) fn has_running_member(self, peer: NodeId) -> bool {
        let shared = self.shared;
        self.has_member(peer)
            && shared.peer(peer).is_some_and(|it| it.is_responding(shared.now, shared.lease()))
    }

    /// The peers that belong to a different cluster, according to this node or to a peer with the same voter list.
    pub(crate) fn foreign_peers(self) -> impl Iterator<Item = NodeId> + 'a {
        let config = &self.shared.config;
        config.peers().filter(move |&peer| {
            self.has_member(peer)
                || !self.shared.has_same_list(peer)
                    && self.reports().any(|it| it.has(config.name(peer), config.at(peer)))
        })
    }

    /// The name of a node that is outside the configured node list and belongs to a different cluster, according to
    /// this node or to a peer with the same voter list.
    #[fault(DepartedForgotten = None)]
    pub(crate) fn departed_node(self) -> Option<&'a str> {
        let mut known = self.reports().chain([&self.evidence.departed]).flat_map(Voters::iter);
        let (name, _) = known.find(|(name, at)| !self.shared.members.wanted.has(name, at))?;
        Some(name)
    }

    /// The machines outside the configured node list that recently addressed this node as a voter.
    pub(crate) fn unlisted_senders(self) -> impl Iterator<Item = &'a Arc<str>> {
        self.unlisted_senders_within(UNLISTED_RETENTION.max(self.shared.lease() * 10))
    }

    /// The machines outside the configured node list that contacted this node within `period`, newest first.
    pub(crate) fn unlisted_senders_within(
        self,
        period: Duration,
    ) -> impl Iterator<Item = &'a Arc<str>> {
        let all = self.evidence.unlisted.iter();
        all.filter(move |(_, at)| self.shared.now.since(*at) <= period).map(|(name, _)| name)
    }

    /// A sender outside the configured node list whose requests indicate a different cluster. A voter that a membership
    /// change is removing does not count: it sends heartbeats until it is stopped, and cannot form a quorum alone.
    pub(crate) fn unexplained_sender(self) -> Option<&'a Arc<str>> {
        let is_removed =
            |name: &str| self.shared.reported_membership().is_some_and(|it| it.removes(name));
        self.unlisted_senders().find(|name| !is_removed(name))
    }

    /// All known members of a different cluster, whether configured here or not. Empty once this node has a membership.
    pub(crate) fn foreign_nodes(self) -> Voters {
        self.with_departed(self.foreign_peers())
    }

    /// The members of a different cluster to list in a heartbeat answer. Those known only from peers are left out.
    pub(crate) fn nodes_to_report(self) -> Voters {
        self.with_departed(self.shared.config.peers().filter(|peer| self.has_member(*peer)))
    }

    /// The nodes to save in the state file as evidence of a different cluster. Until this node joins a cluster, these
    /// are the other cluster's known members. Afterwards, they are the peers that rejected this node as a non-member.
    pub(crate) fn nodes_to_store(self) -> Voters {
        match self.shared.members.agreed {
            true => self.removed_by().map(|peer| self.name_and_links(peer)).collect(),
            false => self.foreign_nodes(),
        }
    }

    /// The peers that have rejected this node as a non-member. This node remembers the rejection, because a peer that
    /// loses its state no longer knows of it.
    fn removed_by(self) -> impl Iterator<Item = NodeId> + 'a {
        self.shared.config.peers().filter(move |peer| self.evidence.removed_by.contains(peer))
    }

    /// The members of a different cluster, as reported by each peer that has this node's voter list.
    fn reports(self) -> impl Iterator<Item = &'a Voters> {
        let peers = self.shared.config.peers().filter(move |peer| self.shared.has_same_list(*peer));
        peers.filter_map(move |peer| self.evidence.reports.get(&peer))
    }

    fn with_departed(self, peers: impl Iterator<Item = NodeId>) -> Voters {
        if self.shared.members.agreed {
            return Voters::default();
        }
        let departed = self.evidence.departed.iter().map(|(name, at)| (name.clone(), at.clone()));
        peers.map(|peer| self.name_and_links(peer)).chain(departed).collect()
    }

    fn name_and_links(self, peer: NodeId) -> (String, String) {
        (self.shared.config.name(peer).into(), self.shared.config.at(peer).into())
    }
}
