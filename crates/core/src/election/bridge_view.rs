//! Summarizes a group's state for the bridge, which forwards connections between load balancers (rule: bridge).

use std::cmp::Reverse;

use vipward_faults::fault;

use crate::cluster::health;
use crate::cluster::shared::Shared;
use crate::election::group::{Group, Role};
use crate::protocol::input::Suspicion;
use crate::protocol::status::{BridgeView, EvictionScope};
use crate::protocol::types::{NodeId, Timestamp};

impl Group {
    pub(crate) fn bridge_view(&self, shared: &Shared, now: Timestamp) -> BridgeView {
        let is_master = matches!(self.role, Role::Master(_));
        let is_leaving = self.handover.as_ref().is_some_and(|it| it.is_before_resignation());

        let has_fatal_failure =
            health::fatal_failure(&shared.config, &shared.checks, self.id).is_some();
        let eviction = match has_fatal_failure {
            true => Some(EvictionScope::AllPorts),
            false => self.evicting_check(shared).map(EvictionScope::Site),
        };

        let mut successors: Vec<NodeId> =
            shared.config.peers().filter(|node| self.accepts_connections(shared, *node)).collect();
        let is_elected = |node: NodeId| self.elected.is_some_and(|it| it.node == node);
        successors.sort_by_key(|node| Reverse((is_elected(*node), self.peer_rank(shared, *node))));

        let suspicion = health::suspicion(&shared.config, &shared.checks, self.id, now);
        let is_substitute =
            |node: &NodeId| suspicion.is_some() && self.serves_equally(shared, *node);
        let substitutes = successors.iter().copied().filter(is_substitute).collect();

        let may_serve =
            |node: &NodeId| successors.contains(node) || shared.live_beat(*node).is_none();
        let serving_peer = shared.config.peers().find(|node| is_elected(*node)).filter(may_serve);

        BridgeView {
            is_owner: is_master && !is_leaving && self.ownership.holds_all(),
            may_receive: is_master || !self.ownership.have_all_left(shared),
            is_willing: shared.standing.is_eligible(),
            is_failing: has_fatal_failure || self.sheds_clients(shared),
            eviction,
            is_partly_hung: suspicion == Some(Suspicion::SomeWorkers)
                && self.evicting_check(shared).is_none(),
            successors,
            substitutes,
            serving_peer,
        }
    }

    /// Most stalls end by themselves, and a client is better off waiting than with an earlier release or a broken site.
    #[fault(WorseStandbySubstitutes = true)]
    fn serves_equally(&self, shared: &Shared, node: NodeId) -> bool {
        let me = shared.config.me;
        let has_same_files = shared.is_in_sync() && !shared.has_drifted_from(node, me);
        has_same_files && !self.is_weaker(shared, node, me)
    }

    /// Whether a peer's heartbeat shows it as eligible and healthy. It needs no quorum to accept forwarded connections.
    pub(super) fn accepts_connections(&self, shared: &Shared, node: NodeId) -> bool {
        let Some(beat) = shared.live_beat(node).filter(|it| it.standing.is_eligible()) else {
            return false;
        };
        shared.config.priority(self.id, node).is_some()
            && beat.groups.iter().any(|it| it.group == self.id && it.healthy && !it.stopping)
    }
}
