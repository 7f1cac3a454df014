//! Decides when a master returns a group to a higher-priority node. The move itself is an ordinary switchover.
//!
//! With `preempt`, a master switches over to a higher-priority node once that node has been a valid switchover target
//! (rule: handover) continuously for `preempt_delay`, and for at least one heartbeat interval. The delay does not start
//! until the master has finished claiming the VIPs. The delay restarts if no heartbeat arrives from the target for more
//! than two heartbeat intervals.
//!
//! There is no failback during the pause after a comparative move, because that pause would keep the group on its new
//! master if the errors returned (rule: comparative check).
//!
//! With an arbiter, the master also waits until neither node is in its voting delay. The election would otherwise need
//! the storage, and the group would have no master until the storage had responded.
//!
//! With LVS, the master waits up to ten minutes longer if the move would break connections. Connections would break
//! while the target has not synchronized the connection table, or lacks the required settings.

use vipward_faults::fault;

use crate::cluster::shared::{Cx, Shared};
use crate::election::group::{Group, Role};
use crate::protocol::command::Waiver;
use crate::protocol::types::{Cause, NodeId, Timestamp};

impl Group {
    /// With `preempt`, switches over to a higher-priority node after `preempt_delay` (rule: preemption).
    pub(crate) fn preempt_if_due(&mut self, cx: &mut Cx<'_>) {
        // `preempt_delay` starts once this master owns every VIP.
        let may_start =
            cx.shared.stopping.is_none() && cx.shared.drill.is_none() && self.ownership.holds_all();
        let better =
            self.failback_target(cx.shared).filter(|_| may_start && !self.is_moving(cx.shared));
        self.better = match (better, self.better) {
            (Some(node), Some((known, since))) if node == known => Some((node, since)),
            (Some(node), _) => Some((node, cx.now)),
            (None, _) => None,
        };

        if let Some((node, at)) = self.next_failback(cx.shared)
            && at <= cx.now
            && !self.moves_exhausted(cx.shared, cx.now)
        {
            self.hand_over(cx, node, Cause::Preempt, Waiver::Nothing, None);
            self.advance_handover(cx);
        }
    }

    /// With `preempt`: the higher-priority standby to which this master should return the group.
    #[fault(FailbackIgnoresPause: is_paused = false)]
    pub(crate) fn failback_target(&self, shared: &Shared) -> Option<NodeId> {
        let preempts = shared.config.group(self.id).is_some_and(|it| it.preempt);
        let is_paused = !self.comparison.pause_left(shared.now).is_zero();
        // A move because of a failing check is a failover, to which flap damping applies.
        if !preempts
            || is_paused
            || !matches!(self.role, Role::Master(_))
            || self.weighted_successor(shared).is_some()
        {
            return None;
        }

        let own = shared.effective_priority(self.id);
        self.best_of(shared, Waiver::Nothing, |node| {
            self.peer_rank(shared, node).map(|rank| rank.priority) > own
                && shared.is_host_healthy(node)
                && !shared.may_forward_less(node, self.id)
                // A failure of the shared backend must not return the group to a node that has a failure of its own.
                && self.passes_comparative_checks(shared, node)
                // Do not fail back to a peer that is missing heartbeats. That fault may have caused the last failover.
                && shared.is_reachable_within(node, shared.interval() * 2)
        })
    }

    /// The target and the earliest time of the next failback.
    fn next_failback(&self, shared: &Shared) -> Option<(NodeId, Timestamp)> {
        let (node, since) = self.better?;

        // Two moves in immediate succession would interrupt clients twice, and this node would serve none of them.
        let delay = shared.config.group(self.id)?.preempt_delay.max(shared.interval());
        let due = shared.lvs_sync_deadline(node, since + delay);
        let retry_at = self.failed_moves.retry_at(node, shared.lease());
        Some((node, due.max(retry_at).max(shared.arbiter_dispensable_at(node))))
    }

    pub(crate) fn preempt_deadline(&self, shared: &Shared) -> Timestamp {
        let due = self.next_failback(shared).map(|(_, at)| at);
        due.filter(|at| *at > shared.now && self.handover.is_none()).unwrap_or(Timestamp::NEVER)
    }
}
