//! Maintenance mode: an operator makes a node ineligible, or eligible again (rule: maintenance).

use super::Node;
use super::commands::command_timeout;
use crate::cluster::commands::{PendingMaintenance, ReplyTarget, reply};
use crate::cluster::rejoin::Absence;
use crate::cluster::shared::Cx;
use crate::election::group::{Group, Role};
use crate::protocol::command::{Done, Refusal};
use crate::protocol::history::PlannedAbsence;
use crate::protocol::output::Output;
use crate::protocol::types::{Standing, Timestamp};

impl Node {
    /// Enables or disables maintenance mode on this node. A master switches its groups over first.
    pub(super) fn set_maintenance(
        &mut self,
        now: Timestamp,
        on: bool,
        answer_to: ReplyTarget,
        out: &mut Vec<Output>,
    ) {
        let me = self.shared.config.me;
        let is_enabled = self.shared.standing == Standing::Maintenance;
        let refusal = if self.shared.is_witness() {
            Some(Refusal::NotABalancer(me))
        } else if self.shared.stopping.is_some() {
            Some(Refusal::Stopping)
        } else if self.shared.pending_maintenance.is_some() {
            Some(Refusal::Busy)
        } else if on && !is_enabled {
            self.maintenance_refusal()
        } else {
            None
        };

        let mut cx = Cx { now, shared: &mut self.shared, out };
        if let Some(refusal) = refusal {
            reply(&mut cx, answer_to, Err(refusal));
        } else if is_enabled == on {
            self.maintenance_replies.push((answer_to, on));
        } else if on {
            let until = now + command_timeout(&cx.shared.config);
            cx.shared.pending_maintenance =
                Some(PendingMaintenance { reply: answer_to, until, failed: None });
            for group in &mut self.groups {
                group.switch_over_for_maintenance(&mut cx);
            }
            self.advance_maintenance(now, out);
        } else {
            let gap = now.since(self.shared.rejoin.standing_since());
            let reason = "an operator disabled maintenance mode";
            self.rejoin(now, Absence::Gap(gap), reason, out);
            self.maintenance_replies.push((answer_to, on));
        }
    }

    /// Why this node cannot enter maintenance mode now, if it cannot.
    fn maintenance_refusal(&self) -> Option<Refusal> {
        self.groups.iter().find_map(|group| match &group.role {
            Role::None | Role::Backup => None,
            Role::Holding(_) if !self.shared.has_quorum(self.shared.now) => {
                Some(Refusal::NoMajority)
            }
            Role::Holding(_) => Some(Refusal::Busy),
            Role::Master(_) if group.is_moving(&self.shared) => Some(Refusal::Busy),
            Role::Master(_) => {
                let has_no_successor = group.maintenance_successor(&self.shared).is_none();
                has_no_successor.then_some(Refusal::NoSuccessor)
            }
        })
    }

    /// Enters maintenance mode once all groups have switched over, or fails the command if they cannot.
    pub(super) fn advance_maintenance(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        let Some(leaving) = self.shared.pending_maintenance.clone() else { return };
        let mut cx = Cx { now, shared: &mut self.shared, out };
        if let Some(refusal) = leaving.failed {
            cx.shared.pending_maintenance = None;
            reply(&mut cx, leaving.reply, Err(refusal));
            return;
        }

        let serves = |group: &Group| {
            group.handover.is_some() || matches!(group.role, Role::Master(_) | Role::Holding(_))
        };
        if self.groups.iter().any(serves) {
            // This node may have been elected or lost quorum in the meantime.
            if leaving.until <= now {
                self.shared.pending_maintenance = None;
                let refusal = self.maintenance_refusal().unwrap_or(Refusal::Busy);
                reply(&mut Cx { now, shared: &mut self.shared, out }, leaving.reply, Err(refusal));
            }
            return;
        }

        self.shared.pending_maintenance = None;
        self.shared.record_successors(self.first_master());
        self.shared.begin_absence(PlannedAbsence::Maintenance);
        let reason = "an operator enabled maintenance mode";
        self.change_standing(now, Standing::Maintenance, reason, out);
        self.maintenance_replies.push((leaving.reply, true));
    }

    /// Answers maintenance commands once the new mode is on disk and so survives a restart, or if the disk is failing.
    pub(super) fn answer_maintenance(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        if self.maintenance_replies.is_empty() || !self.shared.is_write_settled() {
            return;
        }
        let me = self.shared.config.me;
        let replies = std::mem::take(&mut self.maintenance_replies);
        let mut cx = Cx { now, shared: &mut self.shared, out };
        for (answer_to, on) in replies {
            reply(&mut cx, answer_to, Ok(Done::Maintenance(me, on)));
        }
    }
}
