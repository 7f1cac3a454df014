//! Failover from a master whose priority a failing check has lowered (rule: weighted failover).
//!
//! Unlike a failback, this move ignores `preempt_delay`, probation, drills and the hourly limit on moves.

use vipward_faults::fault;

use crate::cluster::shared::{Cx, Shared};
use crate::election::group::{Group, Role};
use crate::protocol::command::Refusal;
use crate::protocol::event::CheckState;
use crate::protocol::types::{Cause, NodeId};

impl Group {
    /// With `preempt`: the best standby that outranks this node and passes a weighted check that fails here.
    #[fault(WeightIsFailback = None)]
    pub(crate) fn weighted_successor(&self, shared: &Shared) -> Option<NodeId> {
        let preempts = shared.config.group(self.id).is_some_and(|it| it.preempt);
        if !preempts {
            return None;
        }

        let own = shared.effective_priority(self.id)?;
        let penalty = |node, effective| {
            shared
                .config
                .priority(self.id, node)
                .map_or(0, u8::from)
                .saturating_sub(u8::from(effective))
        };
        let own_penalty = penalty(shared.config.me, own);

        let standbys = self.standbys(shared, Some(shared.config.me)).filter(|_| own_penalty > 0);
        let ranked = standbys.filter_map(|node| Some((self.peer_rank(shared, node)?, node)));
        let failing_services = |node| shared.lvs_report(node, self.id).unwrap_or_default().failing;
        let better = ranked.filter(|(rank, node)| {
            rank.priority > own
                && penalty(*node, rank.priority) < own_penalty
                && self.obstacle(shared, *node, None).is_none()
                // A node that is degraded, or that the cloud will interrupt, would hand the group back.
                && shared.is_host_healthy(*node)
                && failing_services(*node) <= failing_services(shared.config.me)
                // Skip older vipward versions, which report full priority while their checks are still undecided.
                && shared.vip_report(*node, self.id).is_some()
                // Voters reject a differing configuration while a node with the reference configuration can serve.
                && rank.reference
        });

        self.preferred_successor(shared, better)
    }

    /// The standby to fail over to, if the check's last run failed and flap damping allows a failover now.
    pub(super) fn due_weighted_successor(&self, shared: &Shared) -> Option<NodeId> {
        let mut checks = shared.config.checks.iter().zip(&shared.checks);
        let still_fails = checks.any(|(config, check)| {
            config.concerns(self.id)
                && check.state == CheckState::Failing
                && check.last_run_failed()
        });
        if !still_fails
            || !matches!(self.role, Role::Master(_))
            || shared.now < self.damping.until()
        {
            return None;
        }

        self.weighted_successor(shared)
    }

    /// Moves the group to a better standby. A switchover is preferred, because it keeps connections.
    pub(super) fn fail_over_by_weight(&mut self, cx: &mut Cx<'_>) {
        let Some(successor) = self.due_weighted_successor(cx.shared) else { return };

        // A switchover to the same standby is exactly what this failover would start.
        if self.handover.as_ref().is_some_and(|it| it.successor() == successor) {
            return;
        }
        self.abandon_handover(cx);
        if !matches!(self.role, Role::Master(_)) {
            return; // A stopping master resigns when its switchover ends.
        }

        let shared = &*cx.shared;
        let failed = self.failed_moves.latest(successor);
        let is_unanswered = failed.is_some_and(|it| it.refusal == Refusal::NoAnswer(successor));
        let is_running = shared.is_reachable_within(successor, shared.interval() * 3 / 2);
        let would_refuse = self.best_of(shared, false, |node| node == successor).is_none();

        // A standby can win an election although it is on probation, or although a firewall drops the offer.
        if would_refuse || is_unanswered && is_running {
            self.resign(cx, Some(successor), Cause::CheckFailed);
        } else if failed.is_none_or(|it| shared.now.since(it.at) >= shared.lease()) {
            self.hand_over(cx, successor, Cause::CheckFailed, false, None);
            self.advance_handover(cx);
        }
    }
}
