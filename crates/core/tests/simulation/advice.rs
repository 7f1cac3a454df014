//! Checks that advice works (part of invariant I10): a switchover that a stable verdict advises is accepted, and leaves
//! the clients no worse off. No simulated failure follows the VIPs, so the conditions that the advice states all hold.

use vipward_core::{Action, Refusal, Switchover};

use crate::backends::COMPARATIVE;
use crate::observer::letter;
use crate::world::World;

impl World {
    /// In copies of the world, follows each node's advice. `advance` lets some time pass, under the same conditions.
    pub(crate) fn check_advice(&mut self, advance: impl Fn(&mut Self)) {
        for adviser in 0..self.plan.voters() {
            let Some(switchover) = self.advised_switchover(adviser) else { continue };
            if self.observer.violation.is_some() {
                return;
            }

            let mut fork = self.clone();
            if fork.is_advice_stable(adviser, switchover, &advance) {
                fork.follow_advice(adviser, switchover, &advance);
            }
            self.adopt_violation(fork);
        }
    }

    fn advised_switchover(&self, node: usize) -> Option<Switchover> {
        let (core, now) = self.core(node)?;
        let mut commands =
            core.status(now).verdict.into_iter().flat_map(|verdict| verdict.commands);
        commands.find_map(|command| match command.action {
            Action::Switchover(switchover) => Some(switchover),
            _ => None,
        })
    }

    fn is_advice_stable(
        &mut self,
        adviser: usize,
        switchover: Switchover,
        advance: impl Fn(&mut Self),
    ) -> bool {
        let end = self.now + 3 * self.plan.longest_lease;
        while self.now < end {
            advance(self);
            if self.observer.violation.is_some()
                || self.advised_switchover(adviser) != Some(switchover)
            {
                return false;
            }
        }
        true
    }

    fn follow_advice(
        &mut self,
        adviser: usize,
        switchover: Switchover,
        advance: impl Fn(&mut Self),
    ) {
        let (group, command) = (switchover.group.index(), self.commands.len());
        let was_served = self.is_site_served(group);
        self.coverage.followed_advice += 1;
        self.trace_status();
        self.trace.line(self.now, adviser, || format!("FORK: following the advice {switchover:?}"));
        self.ask_switchover(adviser, switchover);

        let end = self.now + self.availability_bound();
        while self.now < end
            && self.observer.violation.is_none()
            && (self.commands[command].done.is_none() || was_served && !self.is_site_served(group))
        {
            advance(self);
        }

        let adviser = letter(adviser);
        if let Some(Err(refusal)) = self.commands[command]
            .done
            .clone()
            .filter(|result| result.as_ref().is_err_and(is_predictable))
        {
            self.observer.violate("I10", || {
                format!("{adviser} advised {switchover:?}, which was refused: {refusal:?}")
            });
        } else if was_served && !self.is_site_served(group) {
            self.observer.violate("I10", || {
                format!("{adviser} advised {switchover:?}, which ended the service")
            });
        }
    }

    fn is_site_served(&self, group: usize) -> bool {
        self.server(group).is_some_and(|node| !self.hosts[node].failing_checks[COMPARATIVE])
    }
}

/// Whether the master's tests have refused the command. Other failures come from lost messages or cloud calls.
fn is_predictable(refusal: &Refusal) -> bool {
    matches!(
        refusal,
        Refusal::NotAMember(_)
            | Refusal::NoSuccessor
            | Refusal::Silent(_)
            | Refusal::Standing(..)
            | Refusal::Unhealthy(_)
            | Refusal::Drift(_)
            | Refusal::Preflight(_)
            | Refusal::MovesExhausted
    )
}
