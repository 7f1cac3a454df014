//! A firewall tool that locks nftables. Changes of the allow rules then wait, and the shipped `HeldOutputs` must keep a
//! successor from being elected while the former master's kernel still answers (invariant I9).

use vipward_core::{GroupId, HeldOutputs, Input, Output, Permit};

use crate::clock::Nanos;
use crate::plan::GROUPS;
use crate::rng::Rng;
use crate::world::{Event, World};

/// What a daemon keeps back while nftables is locked.
#[derive(Clone, Default)]
pub(crate) struct FirewallLock {
    until: Option<Nanos>,
    /// By group: the latest change of the allow rule, which replaces any earlier one.
    queued: [Option<Permit>; GROUPS],
    held: HeldOutputs,
}

impl World {
    /// Executes an output of the core, unless it has to wait for the firewall.
    pub(crate) fn submit(&mut self, node: usize, output: Output) {
        let open = self.open_allow_rules(node);
        let due = match &mut self.hosts[node].process {
            Some(process) => process.firewall.held.submit(output, |group| open[group.index()]),
            None => Some(output),
        };
        if let Some(output) = due {
            self.execute(node, output);
        }
    }

    /// Applies a change of an allow rule, or queues it while nftables is locked.
    pub(crate) fn request_allow_rule(&mut self, node: usize, group: GroupId, permit: Permit) {
        self.maybe_lock_firewall(node, permit);

        let (is_open, incarnation) =
            (self.open_allow_rules(node)[group.index()], self.hosts[node].incarnation);
        let Some(process) =
            self.hosts[node].process.as_mut().filter(|it| it.firewall.until.is_some())
        else {
            return self.apply_allow_rule(node, group, permit);
        };

        if is_open || permit == Permit::Close {
            process.firewall.queued[group.index()] = Some(permit);
        } else {
            self.queue.push(
                self.now,
                Event::Local { node, incarnation, input: Input::PermitRanOut { group } },
            );
        }
    }

    /// Locks nftables just before a change, most often before the one that precedes a resignation.
    ///
    /// EXEMPTION: I9. The simulation locks nftables only while a daemon is running, so a lock never delays the removal
    /// of a crashed daemon's allow rule. Reason: The kernel removes that rule, and the rule "allow rule" assumes that
    /// it does so within a quarter of a heartbeat interval.
    fn maybe_lock_firewall(&mut self, node: usize, permit: Permit) {
        let mut rng = Rng::new(self.now); // A separate stream leaves the other faults of the seed unchanged.
        let strikes = self.faults && rng.percent(if permit == Permit::Close { 40 } else { 1 });
        let incarnation = self.hosts[node].incarnation;
        let Some(process) =
            self.hosts[node].process.as_mut().filter(|it| strikes && it.firewall.until.is_none())
        else {
            return;
        };

        let duration = rng.between(0, 2 * self.plan.lease);
        process.firewall.until = Some(self.now + duration);
        self.trace.line(self.now, node, || format!("NFTABLES is locked for {duration} ns"));
        self.queue.push(self.now, Event::FirewallPolled { node, incarnation });
    }

    /// Ends a lock whose time is over, and executes the outputs that no longer have to wait.
    pub(crate) fn poll_firewall(&mut self, node: usize, incarnation: u32) {
        let host = &mut self.hosts[node];
        if !host.runs(incarnation) {
            return;
        }
        if host.frozen.is_some() {
            return host.backlog.push(Event::FirewallPolled { node, incarnation });
        }

        host.changed_at = self.now; // The checker treats a lock like any other kernel fault.
        let Some(process) = &mut host.process else { return };
        if process.firewall.until.take_if(|until| *until <= self.now || !self.faults).is_some() {
            let queued = (0..).map(GroupId).zip(std::mem::take(&mut process.firewall.queued));
            for (group, permit) in queued.filter_map(|(group, permit)| Some((group, permit?))) {
                self.apply_allow_rule(node, group, permit);
            }
        } else {
            self.queue.push(
                self.now + self.plan.heartbeat / 20,
                Event::FirewallPolled { node, incarnation },
            );
        }

        while let Some(output) = self.release_output(node) {
            self.execute(node, output);
        }
    }

    fn release_output(&mut self, node: usize) -> Option<Output> {
        let open = self.open_allow_rules(node);
        self.hosts[node].process.as_mut()?.firewall.held.release(|group| open[group.index()])
    }
}
