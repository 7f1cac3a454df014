//! The order of precedence between a master's reasons to give up a group (rule: failover first).
//!
//! 1. The master cannot serve (`takeover`).
//! 2. A weighted check fails (`weighted`).
//! 3. A planned move or a graceful restart is due.
//!
//! A reason never waits for a lower one, and a lower one does not start while a higher one applies.
//!
//! A switchover that a failover overtakes still succeeds if its target takes over. If the master has already resigned
//! in favour of a successor that is then not elected, the failover is at most one lease period late. While flap damping
//! delays a failover, an operator can still switch over.

use vipward_faults::fault;

use crate::cluster::shared::{Cx, Shared};
use crate::election::group::Group;

impl Group {
    /// Starts or advances the failover that is due, regardless of any planned move in progress.
    #[fault(PlannedMoveBlocksFailover if self.handover.is_some() = ())]
    pub(crate) fn fail_over_if_due(&mut self, cx: &mut Cx<'_>) {
        self.resign_if_unable(cx);
        if !self.is_resigning(cx.shared) {
            self.fail_over_by_weight(cx);
        }
    }

    /// Whether this node is a master that must fail over now.
    pub(crate) fn is_failover_due(&self, shared: &Shared) -> bool {
        self.is_resigning(shared) || self.due_weighted_successor(shared).is_some()
    }

    /// Whether a planned move may not start, because a failover is due or a different move is in progress.
    pub(crate) fn is_moving(&self, shared: &Shared) -> bool {
        self.handover.is_some() || self.is_failover_due(shared)
    }
}
