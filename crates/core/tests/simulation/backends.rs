//! An extra run of a seed, in which backends fail for all nodes and then only for one master, amid reloads and restarts
//! (rule: comparative check). In half of the runs, only a pool fails that the site's GET does not use (rule: lost fact).

use std::sync::Arc;
use std::time::Duration;

use vipward_core::site::{ListenerFacts, Observation, Purpose, Reply, judge};
use vipward_core::{AcceptedStatus, CheckEffect, CheckId, Fact, FactScope, GroupId, Input};

use crate::clock::{MS, Nanos, SEC};
use crate::consistency::CONFIGURATIONS;
use crate::coverage::Period;
use crate::oracle::Files;
use crate::plan::{MACHINES, Scenario};
use crate::rng::Rng;
use crate::world::World;

/// The index of the check that is weighted in other runs.
pub(crate) const COMPARATIVE: usize = 0;
/// Each node runs its check in one of this many parts of a second.
const PHASES: u64 = 10;
const SAMPLED_PERCENT: u64 = 20;
/// After a shared failure, a standby must pass for this long.
const RECOVERY_PERIOD: Nanos = 30 * SEC;

/// When each node runs its check, and how often the site changes.
struct Schedule {
    phases: [u64; MACHINES],
    /// The seconds between the releases that all load balancers load, if there are any.
    release_period: Option<u64>,
    /// Whether a failure concerns only [`pool`], while the check passes.
    loses_only_pool: bool,
}

fn pool() -> Fact {
    Fact::Pool("api".into())
}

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

        let preempts = rng.percent(50);
        for config in &mut self.plan.configs {
            Arc::make_mut(config).groups.iter_mut().for_each(|group| group.preempt |= preempts);
        }
        for node in 0..self.plan.voters() {
            let config = Arc::make_mut(&mut self.hosts[node].config);
            config.checks[COMPARATIVE].effect = CheckEffect::Comparative;
            config.groups.iter_mut().for_each(|group| group.preempt |= preempts);
            self.boot(node);
        }

        // A VIP that begins on a foreign machine requires `vipward bootstrap`.
        while self.master_of(0).is_none() && self.now < 100 * self.plan.longest_lease {
            self.run_operator();
            self.run_for(self.plan.heartbeat);
        }
        self.await_service();

        self.period = Period::Backends;
        let phases = std::array::from_fn(|_| rng.below(PHASES));
        let mut schedule =
            Schedule { phases, release_period: None, loses_only_pool: rng.percent(50) };
        (0..self.plan.voters()).for_each(|node| self.plan_pool(node));
        self.await_failbacks(&schedule);

        // A pool moves a group only between nodes with the same files, and so not amid releases.
        let has_releases = self.hosts[0].config.scanned && !schedule.loses_only_pool;
        schedule.release_period = has_releases.then(|| rng.between(4, 20));
        let has_shared_failure = rng.percent(50);
        if has_shared_failure {
            let began = self.now;
            self.fail_shared_backend(&schedule, rng);
            self.check_one_page_since(began);
        }
        self.fail_one_master(&schedule, rng, if has_shared_failure { RECOVERY_PERIOD } else { 0 });

        schedule.release_period = None;
        if !schedule.loses_only_pool {
            self.fail_next_master(&schedule, rng);
        }
        self.await_failbacks(&schedule);
        self.await_service();
    }

    /// Gives the node's daemon the pool to test.
    fn plan_pool(&mut self, node: usize) {
        let groups = (0..self.plan.groups() as u8).map(GroupId).collect();
        let plan = [(pool(), FactScope { groups, ..FactScope::default() })];
        self.local(node, self.hosts[node].incarnation, Input::Facts(Arc::new(plan.into())));
    }

    fn masters(&self) -> Vec<Option<usize>> {
        (0..self.plan.groups()).map(|group| self.master_of(group)).collect()
    }

    /// Passes all checks until the masters have stayed the same for longer than any probation and `preempt_delay`.
    fn await_failbacks(&mut self, schedule: &Schedule) {
        for _ in 0..MACHINES {
            let before = self.masters();
            self.run_checks(15 * SEC + 60 * self.plan.heartbeat, schedule, |_, _| false);
            if self.masters() == before {
                return;
            }
        }
        self.observer.violate("I13", || "groups keep moving although all checks pass".into());
    }

    /// Restarts the daemon on a random node, unless that node is a master.
    fn restart_bystander(&mut self, rng: &mut Rng) -> bool {
        let node = rng.index(self.plan.voters());
        let is_bystander = !self.masters().contains(&Some(node));
        if is_bystander {
            self.crash(node, false);
            self.boot(node);
            self.plan_pool(node);
        }
        is_bystander
    }

    fn fail_shared_backend(&mut self, schedule: &Schedule, rng: &mut Rng) {
        // The limits are a little below the rule's, because the nodes' clocks drift.
        let end = rng.between(3 * SEC, 12 * SEC);
        let outages: [_; MACHINES] =
            std::array::from_fn(|_| rng.between(0, 1_800 * MS)..end + rng.between(0, 20 * SEC));
        let (before, restart_at) = (self.masters(), rng.below(end / SEC + 10) * SEC);

        for start in (0..end + 25 * SEC).step_by(SEC as usize) {
            if start == restart_at {
                self.restart_bystander(rng);
            }
            self.run_checks(SEC, schedule, |node, time| outages[node].contains(&(start + time)));

            if self
                .masters()
                .iter()
                .zip(&before)
                .any(|(now, before)| now.is_some() && now != before)
            {
                self.observer
                    .violate("I13", || "a failure of the shared backend has moved a group".into());
            }
        }
    }

    /// Every group must leave the failing node, and no failback may return one.
    fn fail_one_master(&mut self, schedule: &Schedule, rng: &mut Rng, mut delay: Nanos) {
        let Some(master) = self.master_of(rng.index(self.plan.groups())) else {
            return self.observer.violate("I10", || "no master without any fault".into());
        };
        if self.restart_bystander(rng) {
            self.run_checks(2 * SEC, schedule, |_, _| false);
            delay += self.plan.lease; // The voting delay.
        }

        if schedule.loses_only_pool {
            delay += 2 * SEC + 3 * self.plan.heartbeat; // The peers test a pool only once they know of its failure.
        }

        let fails = |node, _| node == master;
        self.run_checks(
            delay + 5 * SEC + 4 * self.plan.heartbeat + self.plan.lease,
            schedule,
            fails,
        );
        if self.masters().iter().any(|node| node.is_none_or(|node| node == master)) {
            self.trace_status();
            self.observer
                .violate("I10", || "no standby has replaced a master without a backend".into());
        }

        for _ in 0..30 {
            self.run_checks(SEC, schedule, fails);
            if self.masters().contains(&Some(master)) {
                self.observer
                    .violate("I13", || "a group has returned to a node without a backend".into());
            }
        }
    }

    /// In a copy of the world, a master fails during the pause that follows a move, after random changes and restarts.
    fn fail_next_master(&mut self, schedule: &Schedule, rng: &mut Rng) {
        let mut fork = self.clone();
        fork.run_checks(RECOVERY_PERIOD + 5 * SEC, schedule, |_, _| false);
        let Some(master) = fork.master_of(rng.index(fork.plan.groups())) else { return };

        for node in 0..fork.plan.voters() {
            if fork.hosts[node].config.scanned && rng.percent(40) {
                fork.change(node, Files::applied(rng.below(CONFIGURATIONS.into()) as u8));
            }
        }
        if rng.percent(30) {
            fork.restart_bystander(rng);
        }

        let advance = |world: &mut Self| world.run_checks(SEC, schedule, |node, _| node == master);
        (0..10).for_each(|_| advance(&mut fork));
        fork.check_advice(advance);
        self.adopt_violation(fork);
    }

    /// Every node loads the next release.
    fn deploy_release(&mut self) {
        let release = (self.hosts[0].files.disk + 1) % CONFIGURATIONS;
        for node in 0..self.plan.voters() {
            self.change(node, Files::applied(release));
        }
    }

    /// Runs each node's check once a second. `fails` gets the node, and the time since this call.
    fn run_checks(
        &mut self,
        duration: Nanos,
        Schedule { phases, release_period, loses_only_pool }: &Schedule,
        fails: impl Fn(usize, Nanos) -> bool,
    ) {
        for tick in 0..duration.div_ceil(SEC) * PHASES {
            if tick % PHASES == 0
                && release_period.is_some_and(|period| (self.now / SEC).is_multiple_of(period))
            {
                self.deploy_release();
            }

            for node in (0..self.plan.voters()).filter(|node| phases[*node] == tick % PHASES) {
                let is_lost = fails(node, tick * SEC / PHASES);
                if *loses_only_pool {
                    self.hosts[node].has_lost_pool = is_lost;
                    let (passed, took) = (Some(!is_lost), Duration::ZERO);
                    let result = Input::FactResult { fact: pool(), passed, took };
                    self.local(node, self.hosts[node].incarnation, result);
                }

                let has_failed = is_lost && !loses_only_pool;
                self.hosts[node].failing_checks[COMPARATIVE] = has_failed;

                let success = Reply::Accepted(AcceptedStatus { code: 200, is_listed: false });
                let errors = [Reply::Status(502), Reply::Status(504), Reply::Closed, Reply::Broken];
                let reply = if has_failed {
                    errors[(self.now / SEC) as usize % errors.len()]
                } else {
                    success
                };
                let outcome =
                    judge(Purpose::Site, &Observation::of(reply), &ListenerFacts::default())
                        .outcome(reply);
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
