//! Summarizes a group's state for the bridge, which forwards connections between load balancers (rule: bridge).

use std::cmp::Reverse;

use vipward_faults::fault;

use crate::cluster::health;
use crate::cluster::shared::Shared;
use crate::election::group::{Group, Role};
use crate::protocol::diversion::{Diversion, DiversionReason};
use crate::protocol::input::Suspicion;
use crate::protocol::status::BridgeView;
use crate::protocol::types::{NodeId, Timestamp};

impl Group {
    pub(crate) fn bridge_view(&self, shared: &Shared, now: Timestamp) -> BridgeView {
        let is_master = matches!(self.role, Role::Master(_));
        let is_leaving = self.handover.as_ref().is_some_and(|it| it.is_before_resignation());

        let has_fatal_failure =
            health::fatal_failure(&shared.config, &shared.checks, self.id).is_some();

        let mut successors: Vec<NodeId> =
            shared.config.peers().filter(|node| self.accepts_connections(shared, *node)).collect();
        let is_elected = |node: NodeId| self.elected.is_some_and(|it| it.node == node);
        successors.sort_by_key(|node| Reverse((is_elected(*node), self.peer_rank(shared, *node))));

        let suspicion = health::suspicion(&shared.config, &shared.checks, self.id, now);

        let may_serve =
            |node: &NodeId| successors.contains(node) || shared.live_beat(*node).is_none();
        let serving_peer = shared.config.peers().find(|node| is_elected(*node)).filter(may_serve);

        BridgeView {
            is_owner: is_master && !is_leaving && self.ownership.holds_all(),
            may_receive: is_master || !self.ownership.have_all_left(shared),
            is_willing: shared.standing.is_eligible(),
            diversion: self.diversion(shared, has_fatal_failure, suspicion.is_some(), &successors),
            eviction: self.eviction(shared),
            is_partly_hung: suspicion == Some(Suspicion::SomeWorkers)
                && self.evicting_check(shared).is_none(),
            successors,
            serving_peer,
        }
    }

    /// Decides whether new connections go to one of the `successors`, and why (rule: diversion).
    fn diversion(
        &self,
        shared: &Shared,
        has_fatal_failure: bool,
        is_stalled: bool,
        successors: &[NodeId],
    ) -> Option<Diversion> {
        let to_any = |reason| Diversion { reason, substitutes: successors.to_vec() };
        let to_some = |reason, is_substitute: &dyn Fn(NodeId) -> bool| {
            let substitutes: Vec<_> =
                successors.iter().copied().filter(|node| is_substitute(*node)).collect();
            (!substitutes.is_empty()).then_some(Diversion { reason, substitutes })
        };

        let lost_pool = || {
            let lost = self.lost_pools.diversion()?;
            let reason = DiversionReason::LostPool(lost.first_pool()?);
            to_some(reason, &|node| lost.substitutes.contains(&node))
        };
        let failing_site =
            || self.diverts_for_check(shared).then(|| to_any(DiversionReason::FailingCheck));
        let stall = || {
            to_some(DiversionReason::Stall, &|node| is_stalled && self.serves_equally(shared, node))
        };
        let request = || {
            let grant = self.loan.grant?;
            to_some(DiversionReason::Request(grant.ports), &|node| node == grant.holder)
        };
        let closed_listener = || {
            let mut refusals = shared.checks.iter().filter_map(|check| check.refusal);
            refusals
                .any(|refusal| refusal.is_tolerated)
                .then(|| to_any(DiversionReason::ClosedListener))
        };

        has_fatal_failure
            .then(|| to_any(DiversionReason::FailingCheck))
            .or_else(lost_pool)
            .or_else(failing_site)
            .or_else(stall)
            .or_else(request)
            .or_else(closed_listener)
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
