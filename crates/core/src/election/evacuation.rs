//! Moves a group off a machine that the cloud is going to interrupt (rule: notices).

use std::time::Duration;

use vipward_faults::fault;

use crate::cluster::shared::{Cx, Shared};
use crate::election::group::{Group, HOUR, Role};
use crate::protocol::command::Waiver;
use crate::protocol::types::{Cause, NodeId, Timestamp};

/// Time between switchover attempts when the cloud is about to interrupt the master. A two-minute notice allows
/// several.
const URGENT_EVACUATION_INTERVAL: Duration = Duration::from_secs(10);
/// Time between switchover attempts while the master's scheduled interruption is far off. It is long, because a
/// successor that handed the group back may do so again.
const EVACUATION_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// Attempts to move a group off a machine that has a termination or reboot notice.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct Evacuation {
    attempted_at: Option<Timestamp>,
    /// When this node last resigned although `moves_per_hour` was exhausted. That is allowed once an hour.
    pub(super) over_budget_at: Option<Timestamp>,
    /// Whether an operator has moved the group here since the last new notice, for example to upgrade the peer.
    is_overridden: bool,
}

/// Why a group is still on a machine that it should leave. Sorts most urgent last.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum EvacuationState {
    Moving,
    Overridden,
    MovesExhausted,
    /// A switchover has failed, or the group has come back.
    Retrying,
    NoSuccessor,
}

impl Evacuation {
    /// Records why this node has become master.
    pub(super) fn note_election(&mut self, cause: Cause) {
        self.is_overridden = cause == Cause::Switchover;
    }

    /// An earlier switchover is no consent to a new notice.
    #[fault(OldSwitchoverCancelsNotice = ())]
    pub(crate) fn note_new_notice(&mut self) {
        self.is_overridden = false;
    }
}

impl Group {
    /// `None` unless this node has the group, and a notice requires the group to leave.
    pub(crate) fn evacuation_state(&self, shared: &Shared) -> Option<EvacuationState> {
        if !shared.must_leave() || !matches!(self.role, Role::Master(_) | Role::Holding(_)) {
            return None;
        }

        let near = shared.is_interruption_near();
        Some(if self.handover.is_some() {
            EvacuationState::Moving
        } else if self.refuge(shared).is_none() {
            EvacuationState::NoSuccessor
        } else if !near && self.evacuation.is_overridden {
            EvacuationState::Overridden
        } else if !near && self.moves_exhausted(shared, shared.now) {
            EvacuationState::MovesExhausted
        } else {
            EvacuationState::Retrying
        })
    }

    /// The standby that needs no waiver, and that will keep running longer than this machine.
    fn refuge(&self, shared: &Shared) -> Option<NodeId> {
        self.best_of(shared, Waiver::Nothing, |node| shared.outlasts_this(node))
    }

    /// Before the cloud interrupts this machine as scheduled, switches over to a peer that will keep running longer.
    /// Called with each round of heartbeats; attempts are spaced out to give the successor time.
    pub(crate) fn evacuate(&mut self, cx: &mut Cx<'_>) {
        let busy = self.is_moving(cx.shared) || cx.shared.stopping.is_some();
        if !matches!(self.role, Role::Master(_)) || busy || !cx.shared.must_leave() {
            return;
        }

        let near = cx.shared.is_interruption_near();
        let exhausted = self.moves_exhausted(cx.shared, cx.now);
        if !near && (self.evacuation.is_overridden || exhausted) {
            return;
        }

        let within = |at: Option<Timestamp>, pause| at.is_some_and(|at| cx.now.since(at) < pause);
        if within(
            self.evacuation.attempted_at,
            if near { URGENT_EVACUATION_INTERVAL } else { EVACUATION_INTERVAL },
        ) || exhausted && within(self.evacuation.over_budget_at, HOUR)
        {
            return;
        }

        let shared = &*cx.shared;
        let in_sync = self.refuge(shared);
        if let Some(to) = in_sync.or_else(|| self.forced_refuge(shared)) {
            self.evacuation.attempted_at = Some(cx.now);
            self.hand_over(cx, to, Cause::Preventive, Waiver::forced_if(in_sync.is_none()), None);
            self.advance_handover(cx);
        }
    }

    /// The drifted or defective standby that takes over just before the cloud interrupts this machine. It would take
    /// over afterwards anyway, but with an outage.
    fn forced_refuge(&self, shared: &Shared) -> Option<NodeId> {
        let mut lasting = self.electable_peers(shared).filter(|node| shared.outlasts_this(*node));
        let is_equal = |node| {
            let me = shared.config.me;
            !shared.has_drifted_from(node, me) && self.defect(shared, node, me).is_none()
        };
        if !shared.is_interruption_near() || lasting.any(is_equal) {
            return None;
        }

        self.best_of(shared, Waiver::All, |node| {
            shared.outlasts_this(node) && self.obstacle(shared, node, None).is_none()
        })
    }
}
