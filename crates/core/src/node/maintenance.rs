//! Maintenance mode: an operator makes a node ineligible, or eligible again (rule: maintenance).

use super::Node;
use super::commands::operator_patience;
use crate::cluster::commands::ReplyTarget;
use crate::cluster::commands::reply;
use crate::cluster::consistency::{Absence, PendingMaintenance};
use crate::cluster::shared::Cx;
use crate::election::group::{Group, Role};
use crate::protocol::command::{Done, Refusal};
use crate::protocol::output::Output;
use crate::protocol::types::{Standing, Timestamp};

impl Node {
    /// Takes this node out of candidacy, after it handed over what it leads, or brings it back.
    pub(super) fn set_maintenance(
        &mut self,
        now: Timestamp,
        on: bool,
        answer_to: ReplyTarget,
        out: &mut Vec<Output>,
    ) {
        let me = self.s.config.me;
        let is = self.s.standing == Standing::Maintenance;
        let refusal = if self.s.is_witness() {
            Some(Refusal::NotABalancer(me))
        } else if self.s.stopping.is_some() {
            Some(Refusal::Stopping)
        } else if self.s.gate.leaving.is_some() {
            Some(Refusal::Busy)
        } else if on && !is {
            self.cannot_leave()
        } else {
            None
        };
        let mut cx = Cx { now, s: &mut self.s, out };
        if let Some(refusal) = refusal {
            reply(&mut cx, answer_to, Err(refusal));
        } else if is == on {
            cx.s.gate.untold.push((answer_to, on));
        } else if on {
            let until = now + operator_patience(&cx.s.config);
            cx.s.gate.leaving = Some(PendingMaintenance { reply: answer_to, until, failed: None });
            for group in &mut self.groups {
                group.leave(&mut cx);
            }
            self.advance_leaving(now, out);
        } else {
            let gap = now.since(self.s.gate.since);
            let reason = "an operator disabled maintenance mode";
            self.rejoin(now, Absence::Gap(gap), reason, out);
            self.s.gate.untold.push((answer_to, on));
        }
    }

    /// Why this node cannot be taken out of candidacy now.
    fn cannot_leave(&self) -> Option<Refusal> {
        self.groups.iter().find_map(|group| match &group.role {
            Role::None | Role::Backup => None,
            Role::Holding(_) if !self.s.hears_majority(self.s.now) => Some(Refusal::NoMajority),
            Role::Holding(_) => Some(Refusal::Busy),
            Role::Master(_) if group.handover.is_some() => Some(Refusal::Busy),
            Role::Master(_) => {
                let nobody = group.best_successor(&self.s, false).is_none();
                nobody.then_some(Refusal::NoSuccessor)
            }
        })
    }

    /// On the way into maintenance: when everything is handed over, or could not be.
    pub(super) fn advance_leaving(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        let Some(leaving) = self.s.gate.leaving.clone() else { return };
        let mut cx = Cx { now, s: &mut self.s, out };
        if let Some(refusal) = leaving.failed {
            cx.s.gate.leaving = None;
            reply(&mut cx, leaving.reply, Err(refusal));
            return;
        }
        let serves = |group: &Group| {
            group.handover.is_some() || matches!(group.role, Role::Master(_) | Role::Holding(_))
        };
        if self.groups.iter().any(serves) {
            // It may have been elected meanwhile, or have lost its majority.
            if leaving.until <= now {
                self.s.gate.leaving = None;
                let refusal = self.cannot_leave().unwrap_or(Refusal::Busy);
                reply(&mut Cx { now, s: &mut self.s, out }, leaving.reply, Err(refusal));
            }
            return;
        }
        self.s.gate.leaving = None;
        let reason = "an operator enabled maintenance mode";
        self.change_standing(now, Standing::Maintenance, reason, out);
        self.s.gate.untold.push((leaving.reply, true));
    }

    /// Done is what a restart would know. A disk that fails is not waited for.
    pub(super) fn tell_of_maintenance(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        if self.s.gate.untold.is_empty() || !self.s.is_remembered() {
            return;
        }
        let me = self.s.config.me;
        let told = std::mem::take(&mut self.s.gate.untold);
        let mut cx = Cx { now, s: &mut self.s, out };
        for (answer_to, on) in told {
            reply(&mut cx, answer_to, Ok(Done::Maintenance(me, on)));
        }
    }
}
