//! An extra run of a seed, in which backends fail: first for all nodes, and then only for the master
//! (rule: comparative check).

use std::sync::Arc;
use std::time::Duration;

use vipward_core::{CheckEffect, CheckId, Input, RunOutcome};

use crate::clock::{MS, Nanos, SEC};
use crate::coverage::Period;
use crate::plan::{MACHINES, Scenario};
use crate::rng::Rng;
use crate::world::World;

/// The index of the check that is weighted in other runs.
const COMPARATIVE: usize = 0;
/// Each node runs its check in one of this many parts of a second.
const PHASES: u64 = 10;
const SAMPLED_PERCENT: u64 = 20;

impl World {
    pub(crate) fn has_backend_run(&self, rng: &mut Rng) -> bool {
        self.plan.scenario != Scenario::Swarm
            && (100 * MS..=SEC).contains(&self.plan.heartbeat)
            && rng.percent(SAMPLED_PERCENT)
    }

    pub(crate) fn run_backend_failures(&mut self, rng: &mut Rng) {
        self.period = Period::Backends;
        self.plan.permanent_faults.clear();
        self.make_faults_permanent();
        for node in 0..self.plan.voters() {
            let config = Arc::make_mut(&mut self.hosts[node].config);
            config.checks[COMPARATIVE].effect = CheckEffect::Comparative;
            config.groups.iter_mut().for_each(|group| group.preempt = false);
            self.boot(node);
        }

        // A VIP that begins on a foreign machine requires `vipward bootstrap`.
        while self.master_of(0).is_none() && self.now < 100 * self.plan.longest_lease {
            self.run_operator();
            self.run_for(self.plan.heartbeat);
        }
        self.await_service();

        self.period = Period::Backends;
        let phases: [u64; MACHINES] = std::array::from_fn(|_| rng.below(PHASES));
        self.run_checks(5 * SEC, phases, |_, _| false);
        let Some(master) = self.master_of(0) else {
            return self.observer.violate("I10", || "no master without any fault".into());
        };

        // The limits are a little below the rule's, because the nodes' clocks drift.
        let end = rng.between(3 * SEC, 12 * SEC);
        let outages: [_; MACHINES] =
            std::array::from_fn(|_| rng.between(0, 1_800 * MS)..end + rng.between(0, 20 * SEC));
        self.run_checks(end + 25 * SEC, phases, |node, time| outages[node].contains(&time));
        if self.master_of(0) != Some(master) {
            self.observer
                .violate("I13", || "a failure of the shared backend has moved a group".into());
        }

        self.run_checks(32 * SEC, phases, |_, _| false);
        self.run_checks(5 * SEC + 4 * self.plan.heartbeat + self.plan.lease, phases, |node, _| {
            node == master
        });
        if self.master_of(0).is_none_or(|node| node == master) {
            self.trace_status();
            self.observer
                .violate("I10", || "no standby has replaced a master without a backend".into());
        }
        self.await_service();
    }

    /// Runs each node's check once a second. `fails` gets the node, and the time since this call.
    fn run_checks(
        &mut self,
        duration: Nanos,
        phases: [u64; MACHINES],
        fails: impl Fn(usize, Nanos) -> bool,
    ) {
        for tick in 0..duration.div_ceil(SEC) * PHASES {
            for node in (0..self.plan.voters()).filter(|node| phases[*node] == tick % PHASES) {
                let has_failed = fails(node, tick * SEC / PHASES);
                self.hosts[node].failing_checks[COMPARATIVE] = has_failed;

                let outcome = if has_failed { RunOutcome::Failed } else { RunOutcome::Passed };
                let (check, took) = (CheckId(COMPARATIVE as u8), Duration::ZERO);
                self.local(
                    node,
                    self.hosts[node].incarnation,
                    Input::ComparativeResult { check, outcome, took },
                );
            }
            self.run_for(SEC / PHASES);
        }
    }
}
