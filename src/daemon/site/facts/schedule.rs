//! Decides which facts to test next: slowly while the nodes agree, and every second while they may not. Has no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use vipward_core::{Fact, Timestamp};
use vipward_discovery::Pool;

use super::handshakes::Reachability;
use super::plan::{Plan, Test};

const POOL_INTERVAL: Duration = Duration::from_secs(5);
/// Below the rate at which a firewall's usual limit rejects a client.
const PORT_INTERVAL: Duration = Duration::from_secs(10);
/// How long a new failure is tested continuously, and how often it is tested afterwards if no peer passes.
const FAILURE_INTERVAL: Duration = Duration::from_secs(30);

/// The planned facts with their last results.
#[derive(Default)]
pub(super) struct Schedule {
    entries: BTreeMap<Fact, Entry>,
    /// The facts that the core last wanted to have tested immediately, each with whether that test is still to begin.
    hurried: BTreeMap<Fact, bool>,
}

struct Entry {
    test: Test,
    is_running: bool,
    /// When the last finished test began.
    tested_at: Option<Timestamp>,
    failing_since: Option<Timestamp>,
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

    fn is_urgent(&self, now: Timestamp) -> bool {
        self.failing_since
            .map_or(self.test.scope.is_main, |since| now.since(since) < FAILURE_INTERVAL)
    }

    fn is_due(&self, fact: &Fact, now: Timestamp) -> bool {
        let interval = match fact {
            _ if self.failing_since.is_some() => FAILURE_INTERVAL,
            Fact::Pool(_) => POOL_INTERVAL,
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
            resolved: None,
        };
        Self {
            entries: plan.tests.iter().map(|(fact, test)| (fact.clone(), entry(test))).collect(),
            hurried: BTreeMap::new(),
        }
    }

    /// Makes a test due now for each of `facts` that the previous call did not name.
    pub(super) fn hurry(&mut self, facts: BTreeSet<&Fact>) {
        self.hurried.retain(|fact, _| facts.contains(fact));
        for fact in facts {
            self.hurried.entry(fact.clone()).or_insert(true);
        }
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

        let (mut urgent, mut others): (Vec<_>, Vec<_>) = idle
            .into_iter()
            .partition(|(fact, entry)| wanted.contains(*fact) || entry.is_urgent(now));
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
        entry.failing_since =
            (result == Reachability::Unreachable).then(|| entry.failing_since.unwrap_or(began));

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

    /// How often each of `count` pools is tested in `seconds`. Pool 0 is the site's, and pool 1 is disputed.
    fn test_counts(count: usize, seconds: u64, result: Reachability) -> Vec<usize> {
        let test = |number| Test {
            scope: FactScope { is_main: number == 0, ..FactScope::default() },
            pool: Pool::default(),
        };
        let tests = (0..count).map(|number| (pool(number), test(number))).collect();
        let mut schedule = Schedule::new(&Plan { tests, ..Plan::default() });

        let mut counts = BTreeMap::<Fact, usize>::new();
        for second in 1..=seconds {
            let now = Timestamp::default() + Duration::from_secs(second);
            for (fact, _) in schedule.start(now, &[pool(1)].into(), Timestamp::default(), 20) {
                schedule.finish(&fact, now, result);
                *counts.entry(fact).or_default() += 1;
            }
        }
        (0..count).map(|number| counts.get(&pool(number)).copied().unwrap_or(0)).collect()
    }

    #[test]
    fn the_sites_pool_and_a_disputed_one_are_tested_every_second_and_the_others_in_turn() {
        let reached = Reachability::Reached(([127, 0, 0, 1], 80).into());
        assert_eq!(test_counts(3, 60, reached), [60, 60, 12]);

        let counts = test_counts(2_000, 120, reached);
        assert_eq!(counts[..2], [120, 120]);
        assert!(!counts.contains(&0) && counts.iter().sum::<usize>() == 120 * 20);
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

    #[test]
    fn a_lasting_failure_is_tested_rarely_unless_it_is_disputed() {
        assert_eq!(test_counts(3, 330, Reachability::Unreachable), [40, 330, 40]);
    }
}
