//! Decides which facts to test next: slowly while the nodes agree, and quickly when they may not. Has no I/O.
//!
//! A backend's firewall may ban a source for its sixth connection within 30 s, as `ufw limit` does. The load balancer's
//! connections have the same source, so the tests must leave most of that allowance to the clients.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use vipward_core::{Fact, Timestamp, Urgency};
use vipward_discovery::Pool;

use super::handshakes::Reachability;
use super::plan::{Plan, Test};

const REMOTE_POOL_INTERVAL: Duration = Duration::from_secs(20);
const LOCAL_POOL_INTERVAL: Duration = Duration::from_secs(5);
const PORT_INTERVAL: Duration = Duration::from_secs(10);
/// The limit on a fact's requested tests within [`REQUEST_PERIOD`], because a check or a peer may keep failing and recovering.
const MAX_REQUESTED: usize = 4;
const REQUEST_PERIOD: Duration = Duration::from_secs(30);

/// The planned facts with their last results.
#[derive(Default)]
pub(super) struct Schedule {
    entries: BTreeMap<Fact, Entry>,
    /// The facts that the core last wanted to have tested immediately, each with whether that test is still to begin.
    hurried: BTreeMap<Fact, bool>,
    /// The facts that need one more test, each with the time at which that test may have begun at the earliest.
    requested: BTreeMap<Fact, Timestamp>,
}

struct Entry {
    test: Test,
    is_running: bool,
    /// When the last finished test began.
    tested_at: Option<Timestamp>,
    failing_since: Option<Timestamp>,
    /// When the recent requested tests began.
    requested_tests: Vec<Timestamp>,
    /// The address at which a named server has last responded. It is also among the servers of `test`.
    resolved: Option<SocketAddr>,
}

impl Entry {
    /// Makes the next test begin with the server that has responded.
    fn prefer(&mut self, server: SocketAddr) {
        let servers = &mut self.test.pool.servers;
        if !servers.contains(&server) {
            let earlier = self.resolved.replace(server);
            servers.retain(|other| Some(*other) != earlier);
            servers.push(server);
        }
        servers.sort_by_key(|other| *other != server);
    }

    /// Whether the fact is tested every second, even without a dispute.
    fn is_urgent(&self) -> bool {
        self.test.scope.is_main && self.test.scope.is_local
    }

    fn is_due(&self, fact: &Fact, now: Timestamp) -> bool {
        let interval = match fact {
            Fact::Pool(_) if self.test.scope.is_local => LOCAL_POOL_INTERVAL,
            Fact::Pool(_) => REMOTE_POOL_INTERVAL,
            Fact::Port { .. } => PORT_INTERVAL,
        };
        self.tested_at.is_none_or(|at| now.since(at) >= interval)
    }
}

impl Schedule {
    pub(super) fn new(plan: &Plan) -> Self {
        let entry = |test: &Test| Entry {
            test: test.clone(),
            is_running: false,
            tested_at: None,
            failing_since: None,
            requested_tests: Vec::new(),
            resolved: None,
        };
        Self {
            entries: plan.tests.iter().map(|(fact, test)| (fact.clone(), entry(test))).collect(),
            ..Self::default()
        }
    }

    /// Follows the core's wishes. An immediate test is due only if the previous call did not ask for one.
    pub(super) fn set_disputed(&mut self, disputed: &BTreeMap<Fact, Urgency>) {
        self.hurried.retain(|fact, _| disputed.get(fact) == Some(&Urgency::Now));
        for (fact, urgency) in disputed {
            match urgency {
                Urgency::Now => drop(self.hurried.entry(fact.clone()).or_insert(true)),
                Urgency::Once(since) => self.request(fact.clone(), *since),
                Urgency::Soon => {}
            }
        }
    }

    /// Requests a test of the pools that the comparative checks use. If those are unknown, it may be any pool.
    pub(super) fn request_site_pools(&mut self, since: Timestamp) {
        let is_known = self.entries.values().any(|entry| entry.test.scope.is_main);
        let pools = self.entries.iter().filter(|(fact, entry)| {
            matches!(fact, Fact::Pool(_)) && (entry.test.scope.is_main || !is_known)
        });
        for fact in pools.map(|(fact, _)| fact.clone()).collect::<Vec<_>>() {
            self.request(fact, since);
        }
    }

    fn request(&mut self, fact: Fact, since: Timestamp) {
        let earliest = self.requested.entry(fact).or_default();
        *earliest = since.max(*earliest);
    }

    /// Marks up to `limit` requested facts as running, and returns them.
    pub(super) fn start_requested(&mut self, now: Timestamp, limit: usize) -> Vec<(Fact, Pool)> {
        let mut started = Vec::new();
        self.requested.retain(|fact, since| {
            let Some(entry) = self.entries.get_mut(fact) else { return false };
            if entry.tested_at >= Some(*since) {
                return false;
            }

            entry.requested_tests.retain(|began| now.since(*began) < REQUEST_PERIOD);
            let has_room = started.len() < limit && entry.requested_tests.len() < MAX_REQUESTED;
            if has_room && !entry.is_running {
                entry.is_running = true;
                entry.requested_tests.push(now);
                started.push((fact.clone(), entry.test.pool.clone()));
            }
            true
        });
        started
    }

    /// Marks the hurried facts as running, and returns them. A test that is already running began too early, and is repeated.
    pub(super) fn start_hurried(&mut self) -> Vec<(Fact, Pool)> {
        let due = self.hurried.iter_mut().filter(|(_, is_due)| **is_due);
        let started = due.filter_map(|(fact, is_due)| {
            let entry = self.entries.get_mut(fact).filter(|entry| !entry.is_running)?;
            (entry.is_running, *is_due) = (true, false);
            Some((fact.clone(), entry.test.pool.clone()))
        });
        started.collect()
    }

    /// Marks up to `limit` facts as running, and returns them. The `wanted` facts come first, but get at most half of the
    /// places while others are waiting. A test from before `outdated` is repeated.
    pub(super) fn start(
        &mut self,
        now: Timestamp,
        wanted: &BTreeSet<Fact>,
        outdated: Timestamp,
        limit: usize,
    ) -> Vec<(Fact, Pool)> {
        let mut idle: Vec<_> =
            self.entries.iter_mut().filter(|(_, entry)| !entry.is_running).collect();
        idle.sort_by_key(|(fact, entry)| (!wanted.contains(*fact), entry.tested_at));

        let (mut urgent, mut others): (Vec<_>, Vec<_>) =
            idle.into_iter().partition(|(fact, entry)| wanted.contains(*fact) || entry.is_urgent());
        others.retain(|(fact, entry)| entry.is_due(fact, now) || entry.tested_at < Some(outdated));
        urgent.truncate(limit - others.len().min(limit / 2));

        let started = urgent.into_iter().chain(others).take(limit).map(|(fact, entry)| {
            entry.is_running = true;
            (fact.clone(), entry.test.pool.clone())
        });
        started.collect()
    }

    pub(super) fn finish(&mut self, fact: &Fact, began: Timestamp, result: Reachability) {
        let Some(entry) = self.entries.get_mut(fact) else { return };
        (entry.is_running, entry.tested_at) = (false, Some(began));
        entry.failing_since = result.is_failure().then(|| entry.failing_since.unwrap_or(began));

        if let Reachability::Reached(server) = result {
            entry.prefer(server);
        }
    }

    /// The number of tested pools that have only names, none of which has led to a result.
    pub(super) fn count_unresolved(&self) -> usize {
        let tested = self.entries.values().filter(|entry| entry.tested_at.is_some());
        tested
            .filter(|entry| entry.test.pool.servers.is_empty() && entry.failing_since.is_none())
            .count()
    }

    /// The facts whose last test began before `time`.
    pub(super) fn untested_since(&self, time: Timestamp) -> impl Iterator<Item = &Fact> {
        self.entries
            .iter()
            .filter(move |(_, entry)| entry.tested_at < Some(time))
            .map(|(fact, _)| fact)
    }

    /// The failing facts, each with the start of its failures.
    pub(super) fn failing(&self) -> impl Iterator<Item = (&Fact, Timestamp)> {
        self.entries.iter().filter_map(|(fact, entry)| Some((fact, entry.failing_since?)))
    }
}

#[cfg(test)]
mod tests {
    use vipward_core::FactScope;

    use super::*;

    fn pool(number: usize) -> Fact {
        Fact::Pool(number.to_string().into())
    }

    fn reached() -> Reachability {
        Reachability::Reached(([127, 0, 0, 1], 80).into())
    }

    fn schedule_of(scopes: impl IntoIterator<Item = FactScope>) -> Schedule {
        let test = |(number, scope)| (pool(number), Test { scope, pool: Pool::default() });
        let tests = scopes.into_iter().enumerate().map(test).collect();
        Schedule::new(&Plan { tests, ..Plan::default() })
    }

    /// `count` remote pools, of which the first is the site's.
    fn remote_pools(count: usize) -> Schedule {
        schedule_of(
            (0..count).map(|number| FactScope { is_main: number == 0, ..FactScope::default() }),
        )
    }

    /// How often each pool is tested in `seconds`. `prepare` runs every second, and returns the wanted pools.
    fn test_counts(
        mut schedule: Schedule,
        seconds: u64,
        result: Reachability,
        prepare: impl Fn(&mut Schedule, Timestamp) -> BTreeSet<Fact>,
    ) -> Vec<usize> {
        let mut counts = BTreeMap::<Fact, usize>::new();
        for second in 1..=seconds {
            let now = at(second);
            let wanted = prepare(&mut schedule, now);
            let mut started = schedule.start_requested(now, 10);
            started.extend(schedule.start(now, &wanted, Timestamp::default(), 20));

            for (fact, _) in started {
                schedule.finish(&fact, now, result);
                *counts.entry(fact).or_default() += 1;
            }
        }
        let count_of = |number| counts.get(&pool(number)).copied().unwrap_or(0);
        (0..schedule.entries.len()).map(count_of).collect()
    }

    fn at(second: u64) -> Timestamp {
        Timestamp::default() + Duration::from_secs(second)
    }

    #[test]
    fn a_remote_pool_is_tested_every_twenty_seconds_even_if_it_fails() {
        for result in [reached(), Reachability::Rejected] {
            assert_eq!(test_counts(remote_pools(2), 60, result, |_, _| BTreeSet::new()), [3, 3]);
        }
    }

    #[test]
    fn a_local_pool_is_tested_more_often() {
        let local = |is_main| FactScope { is_local: true, is_main, ..FactScope::default() };
        let schedule = schedule_of([true, false].map(local));
        assert_eq!(test_counts(schedule, 60, reached(), |_, _| BTreeSet::new()), [60, 12]);
    }

    #[test]
    fn a_wanted_pool_is_tested_every_second_and_the_others_in_turn() {
        let counts = test_counts(remote_pools(2_000), 120, reached(), |_, _| [pool(1)].into());
        assert_eq!(counts[1], 120);
        assert!(!counts.contains(&0) && counts.iter().sum::<usize>() == 120 * 20);
    }

    #[test]
    fn a_peers_report_causes_one_test() {
        let counts = test_counts(remote_pools(2), 15, reached(), |schedule, now| {
            if now >= at(5) {
                schedule.set_disputed(&[(pool(1), Urgency::Once(at(5)))].into());
            }
            BTreeSet::new()
        });
        assert_eq!(counts, [1, 2]);
    }

    #[test]
    fn a_failing_check_causes_one_test_of_its_pool_or_of_all_if_that_is_unknown() {
        let unknown = schedule_of([FactScope::default(), FactScope::default()]);
        for (schedule, expected) in [(remote_pools(2), [2, 1]), (unknown, [2, 2])] {
            let counts = test_counts(schedule, 15, reached(), |schedule, now| {
                if now == at(5) {
                    schedule.request_site_pools(now);
                }
                BTreeSet::new()
            });
            assert_eq!(counts, expected);
        }
    }

    #[test]
    fn a_check_that_keeps_failing_and_recovering_causes_fewer_than_six_tests_in_thirty_seconds() {
        let counts = test_counts(remote_pools(1), 30, reached(), |schedule, now| {
            schedule.request_site_pools(now);
            BTreeSet::new()
        });
        assert_eq!(counts, [5]);
    }

    #[test]
    fn only_the_latest_address_of_a_name_is_remembered() {
        let [fixed, old, new] = [1, 2, 3].map(|host| SocketAddr::from(([10, 0, 0, host], 80)));
        let test = Test {
            scope: FactScope::default(),
            pool: Pool { servers: vec![fixed], ..Pool::default() },
        };
        let mut schedule =
            Schedule::new(&Plan { tests: [(pool(0), test)].into(), ..Plan::default() });

        for server in [old, new] {
            schedule.finish(&pool(0), Timestamp::default(), Reachability::Reached(server));
        }
        assert_eq!(schedule.entries[&pool(0)].test.pool.servers, [new, fixed]);
    }
}
