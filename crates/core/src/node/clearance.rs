//! Finds the nodes that must keep running while a group has no clearance.

use vipward_faults::fault;

use super::Node;
use crate::election::group::Group;
use crate::protocol::types::NodeId;

impl Node {
    /// The former masters that may still receive the group's traffic (rule: departure).
    #[fault(DepartureIsCleared = Vec::new())]
    pub(super) fn departing_nodes(&self, group: &Group) -> Vec<NodeId> {
        let shared = &self.shared;
        let is_departing = |node: &NodeId| match *node == shared.config.me {
            true => group.is_departing(),
            false => shared.live_beat(*node).is_some_and(|beat| {
                beat.groups.iter().any(|state| state.group == group.id && state.departing)
            }),
        };
        shared.config.members().filter(is_departing).collect()
    }

    /// The nodes whose loss would interrupt the clients that `holder` serves.
    pub(super) fn required_nodes(
        &self,
        group: &Group,
        holder: NodeId,
        departing: &[NodeId],
    ) -> Vec<NodeId> {
        // Without quorum the master releases such VIPs, so service depends on other voters too.
        let is_decisive = |voter: NodeId| {
            group.releases(&self.shared)
                && self.shared.can_get_vote(holder, voter)
                && !self.has_quorum_without(holder, &[voter])
        };

        let others = self.shared.config.members().filter(|node| *node != holder);
        let others = others.filter(|node| departing.contains(node) || is_decisive(*node));
        std::iter::once(holder).chain(others).collect()
    }
}
