//! Summarizes a group's state for the bridge (rule: bridge).

use std::cmp::Reverse;

use crate::cluster::health;
use crate::cluster::shared::Shared;
use crate::election::group::{Group, Role};
use crate::protocol::status::BridgeView;
use crate::protocol::types::NodeId;

impl Group {
    pub(crate) fn bridge_view(&self, s: &Shared) -> BridgeView {
        let is_master = matches!(self.role, Role::Master(_));
        let is_leaving = self.handover.as_ref().is_some_and(|it| it.is_before_resignation());
        let is_failing = health::fatal_reasons(&s.config, &s.checks, self.id).is_some();
        let mut successors: Vec<NodeId> =
            s.config.peers().filter(|node| self.accepts_connections(s, *node)).collect();
        let is_elected = |node: NodeId| self.elected.is_some_and(|it| it.node == node);
        successors.sort_by_key(|node| Reverse((is_elected(*node), self.peer_rank(s, *node))));
        BridgeView {
            is_owner: is_master && !is_leaving && self.ownership.holds_all(),
            may_receive: is_master || !self.ownership.have_all_left(s),
            is_willing: s.standing.may_lead() && !is_failing,
            is_failing,
            successors,
        }
    }

    /// Whether a peer's heartbeat shows it as eligible and healthy. A bridged connection needs no quorum.
    fn accepts_connections(&self, s: &Shared, node: NodeId) -> bool {
        let Some(beat) = s.live_beat(node).filter(|it| it.standing.may_lead()) else {
            return false;
        };
        s.config.priority(self.id, node).is_some()
            && beat.groups.iter().any(|it| it.group == self.id && it.healthy && !it.stopping)
    }
}
