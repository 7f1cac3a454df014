//! Failover from a master whose priority a failing check has lowered (rule: weighted failover).
//!
//! Unlike a failback, this move ignores `preempt_delay`, probation, drills and the hourly limit on moves.
//!
//! With `preempt`, such a master resigns in favour of a better standby. That standby must have a higher effective
//! priority (configured priority minus the weights of failing checks), a smaller total weight of failing checks, and no
//! more failing LVS services than the master. The standby must also be electable, pass its preflight, and run on a host
//! that is neither degraded nor scheduled for an interruption. A standby in sync is preferred. While such a failover is
//! due but blocked, `status` reports `AT RISK`. On a standby, a check that has not passed yet counts as failing.
//!
//! If the standby sends heartbeats but does not answer the master, the master resigns in its favour anyway.

use vipward_faults::fault;

use crate::cluster::shared::{Cx, Shared};
use crate::election::group::{Group, Role};
use crate::protocol::command::{Refusal, Waiver};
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
        let configured = shared.config.priority(self.id, shared.config.me)?;
        let own_penalty = u32::from(u8::from(configured).saturating_sub(own.into()));

        let standbys = self.standbys(shared, Some(shared.config.me)).filter(|_| own_penalty > 0);
        let ranked = standbys.filter_map(|node| Some((self.peer_rank(shared, node)?, node)));
        let failing_services = |node| shared.lvs_report(node, self.id).unwrap_or_default().failing;
        let better = ranked.filter(|(rank, node)| {
            rank.priority > own
                && shared.check_penalty(self.id, *node) < own_penalty
                && failing_services(*node) <= failing_services(shared.config.me)
                && self.can_relieve_master(shared, *node)
        });

        self.preferred_successor(shared, better)
    }

    /// Whether `node` could take the group over from this master, and keep it. The node may have drifted.
    #[fault(WeightNeedsSameClass if !shared.is_node_in_sync(node) = false)]
    fn can_relieve_master(&self, shared: &Shared, node: NodeId) -> bool {
        self.obstacle(shared, node, None).is_none()
            // A node that is degraded, or that the cloud will interrupt, would hand the group back.
            && shared.is_host_healthy(node)
            && self.check_failing_only_on(shared, node, shared.config.me).is_none()
    }

    /// With `preempt`: a reachable standby that outranks `master` because a weighted check does not pass there. Unlike
    /// [`Self::weighted_successor`], this ignores everything that may block the failover.
    #[fault(BlockedFailoverIsOk = None)]
    pub(crate) fn healthier_standby(&self, shared: &Shared, master: NodeId) -> Option<NodeId> {
        shared.config.group(self.id).filter(|it| it.preempt)?;

        let priority = |node| shared.reported_priority(self.id, node).map_or(0, u8::from);
        let penalty = |node| shared.check_penalty(self.id, node);
        self.standbys(shared, Some(master)).find(|&node| {
            (node == shared.config.me || shared.live_beat(node).is_some())
                && priority(node) > priority(master)
                && penalty(node) < penalty(master)
        })
    }

    /// Whether a weighted check or a defect suggests that `standby` would serve worse than `master` (rule: weaker standby).
    #[fault(WeakerStandbyIsOk = false)]
    pub(crate) fn is_weaker(&self, shared: &Shared, standby: NodeId, master: NodeId) -> bool {
        shared.failing_weight(self.id, standby) > shared.failing_weight(self.id, master)
            || self.defect(shared, standby, master).is_some()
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
        if let Some(handover) = self.handover.as_mut().filter(|it| it.successor() == successor) {
            handover.skip_admission(cx.shared);

            return;
        }
        self.abandon_handover(cx);
        if !matches!(self.role, Role::Master(_)) {
            return; // A stopping master resigns when its switchover ends.
        }

        let shared = &*cx.shared;
        // A failover needs no admission, so a forced switchover that found no quorum for one does not delay it.
        let failed =
            self.failed_moves.latest(successor).filter(|it| it.refusal != Refusal::NoMajority);
        let is_unanswered = failed.is_some_and(|it| it.refusal == Refusal::NoAnswer(successor));
        let is_running = shared.is_reachable_within(successor, shared.interval() * 3 / 2);
        let waiver = Waiver::forced_if(shared.has_drifted_from(successor, shared.config.me));
        let would_refuse = self.best_of(shared, waiver, |node| node == successor).is_none();

        // A standby can win an election although it is on probation, or although a firewall drops the offer.
        if would_refuse || is_unanswered && is_running {
            self.resign(cx, Some(successor), Cause::CheckFailed);
        } else if failed.is_none_or(|it| shared.now.since(it.at) >= shared.lease()) {
            self.hand_over(cx, successor, Cause::CheckFailed, waiver, None);
            self.advance_handover(cx);
        }
    }
}
