//! Defers the addition of a voter until that voter can vote (rule: stored membership).
//!
//! A longer list may need a larger quorum, but the new node can join only once its peers list it. Activating the list
//! earlier would leave the cluster unable to tolerate a failure.

use vipward_faults::fault;

use crate::cluster::shared::Shared;
use crate::protocol::types::NodeId;

impl Shared {
    /// The node that the configuration file adds to the active membership, if that is the only change.
    pub(crate) fn pending_addition(&self) -> Option<NodeId> {
        let active = &self.members.active;
        if !active.is_extended_by(&self.members.wanted) {
            return None;
        }
        self.config.peers().find(|peer| !self.config.is_in(*peer, &active.voters))
    }

    /// The nodes that must be started or reloaded before the pending addition becomes active. A node follows a peer
    /// that has activated it, because that peer already needs the new voter.
    #[fault(AdditionCountsEarly = Vec::new())]
    pub(crate) fn awaited_for_addition(&self) -> Vec<NodeId> {
        let added = self.pending_addition().filter(|_| self.reporting_peers().next().is_none());
        let Some(added) = added else { return Vec::new() };
        let Some(beat) = self.live_beat(added) else { return vec![added] };

        // A member answers the new node only once its own file lists that node.
        let is_ready = |peer: NodeId| {
            self.has_same_list(peer)
                || self.is_reachable(self.now, peer) && beat.hears.contains(&peer)
        };
        self.config.peers().filter(|peer| !is_ready(*peer)).collect()
    }

    /// Whether this node has never joined, and a running peer does not count it as a member yet. Such a node serves
    /// no clients, and the members report their own problems.
    #[fault(NewNodePages = false)]
    pub(crate) fn awaits_addition(&self) -> bool {
        !self.members.agreed && self.peers_with_other_members().next().is_some()
    }

    /// The running peers that have agreed on a different list of members than this node's.
    pub(crate) fn peers_with_other_members(&self) -> impl Iterator<Item = NodeId> {
        self.config.peers().filter(|peer| self.other_cluster().has_running_member(*peer))
    }
}
