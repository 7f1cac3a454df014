//! Each daemon's self-test of the arbiter's storage, and the check that its failure is not forgotten
//! (rule: same evidence).

use std::time::Duration;

use vipward_core::{Finding, Input};

use crate::clock::{Nanos, SEC};
use crate::observer::letter;
use crate::world::{Event, World};

/// The longest pause between two self-tests while they fail.
pub(crate) const LONGEST_BACKOFF: Nanos = 15 * SEC;

/// The state of one daemon process's self-tests.
#[derive(Clone, Default)]
pub(crate) struct SelfTests {
    is_scheduled: bool,
    /// The earliest time at which a failed write starts another test.
    may_request_at: Nanos,
    /// How many tests in a row have failed.
    pub(crate) failures: u32,
    /// When the core learned of a failed test, unless a write or a test has succeeded since.
    pub(crate) failing_since: Option<Nanos>,
    write_time: Option<Duration>,
}

impl World {
    /// Starts a self-test after a failed write, unless one is already waiting for its backoff.
    pub(crate) fn request_self_test(&mut self, node: usize) {
        let duration = self.plan.storage.as_ref().map_or(0, |plan| plan.self_test_duration());
        let Some(process) = &mut self.hosts[node].process else { return };
        if process.self_tests.is_scheduled {
            return;
        }

        let start = process.self_tests.may_request_at.max(self.now);
        process.self_tests.may_request_at = start + SEC;
        self.schedule_self_test(node, start + duration);
    }

    fn schedule_self_test(&mut self, node: usize, at: Nanos) {
        let host = &mut self.hosts[node];
        let Some(process) = &mut host.process else { return };
        if !std::mem::replace(&mut process.self_tests.is_scheduled, true) {
            self.queue.push(at, Event::SelfTested { node, incarnation: host.incarnation });
        }
    }

    pub(crate) fn self_tested(&mut self, node: usize, incarnation: u32) {
        let host = &mut self.hosts[node];
        if !host.runs(incarnation) {
            return;
        }
        if host.frozen.is_some() {
            return host.backlog.push(Event::SelfTested { node, incarnation });
        }

        if let Some(process) = &mut host.process {
            process.self_tests.is_scheduled = false;
        }
        self.report_self_test(node);
    }

    /// Reports the result of a self-test, and repeats a failed one. A successful test measures the fastest possible
    /// write, so the first lease is as short as it can be. Without that measurement, a node writes `arbiter.lease`,
    /// like release 0.6.0.
    pub(crate) fn report_self_test(&mut self, node: usize) {
        let Some(plan) = self.plan.storage.as_ref().filter(|_| self.core(node).is_some()) else {
            return;
        };
        let write_time = (!self.has_fixed_lease(node)).then(|| plan.fastest_request());
        let failure_percent = plan.failure_percent();
        let has_failed =
            !self.can_use_storage(node) || self.faults && self.rng.percent(failure_percent);

        let Some(process) = &mut self.hosts[node].process else { return };
        let tests = &mut process.self_tests;
        if has_failed {
            tests.failures += 1;
            tests.failing_since.get_or_insert(self.now);
        } else {
            (tests.failures, tests.failing_since, tests.write_time) = (0, None, write_time);
        }

        let problem = has_failed.then(|| "the self-test has failed".into());
        let result = Input::ArbiterChecked { problem, write_time: tests.write_time };
        if has_failed {
            let pause = (SEC << (tests.failures - 1).min(4)).min(LONGEST_BACKOFF);
            self.schedule_self_test(node, self.now + pause);
        }
        self.step(node, result);
    }

    /// Runs the periodic self-test on each node that cannot use the storage.
    ///
    /// EXEMPTION: I10. A standby that cannot use the storage may be said to be able to take over until its self-test
    /// has run. Reason: A healthy cluster writes nothing, so denied writes show only in the hourly test.
    pub(crate) fn run_periodic_self_tests(&mut self) {
        for node in 0..self.plan.voters() {
            if !self.can_use_storage(node) {
                self.report_self_test(node);
            }
        }
    }

    /// Checks that no node relies on a standby that needs the arbiter, and whose failed self-test is still accurate.
    pub(crate) fn check_failed_self_tests(&mut self) {
        let is_known_to_fail = |node: usize| {
            let process = self.hosts[node].process.as_ref();
            let since = process.and_then(|process| process.self_tests.failing_since);
            since.is_some_and(|since| self.now > since + self.propagation_bound())
                && !self.can_use_storage(node)
                && self.is_state_known(node)
        };
        if !(0..self.plan.voters()).any(is_known_to_fail) {
            return;
        }

        let wrong = (0..self.plan.voters()).find_map(|node| {
            let (core, now) = self.core(node).filter(|_| self.is_state_known(node))?;
            core.status(now).verdict.into_iter().find_map(|verdict| {
                let Finding::Ok { holder, next, .. } = verdict.finding else { return None };
                let (group, holder, next) = (verdict.group.index(), holder.index(), next.index());
                let is_wrong =
                    is_known_to_fail(next) && !self.has_quorum_without(next, group, Some(holder));
                is_wrong.then_some((letter(node), letter(next)))
            })
        });
        if let Some((node, next)) = wrong {
            self.trace_status();
            self.observer.violate("I10", || {
                format!("status on {node} is OK, but the self-test of {next} has failed")
            });
        }
    }
}
