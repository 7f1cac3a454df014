//! Decides whether this node fails a fact that a peer passes (rule: lost fact).
//!
//! A site can have too many pools for a heartbeat. A node therefore reports only its failing facts, and its passes of the
//! facts that fail on a peer, so a healthy cluster transmits none. Failing facts take turns until a peer contradicts one.
//!
//! A shared outage begins and ends between any two nodes' tests. A fact is therefore lost only if a peer has passed it
//! in the middle of this node's failures: well after the first, and well before the latest.
//!
//! A diversion is reversible, so a single exchange suffices for it: this node fails, the peer learns of that and passes,
//! and this node fails again. The fact is then *isolated*.
//!
//! A firewall may ban a source that connects often, so a fact on a different host is tested no more than these rules need.
//!
//! Ports are tested crosswise. A node's test of a peer's port is compared with that peer's test of the node's port, so
//! a lost port is closed on the peer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use vipward_faults::fault;

use crate::cluster::runs::RECOVERY_PERIOD;
use crate::cluster::shared::Shared;
use crate::protocol::facts::{Fact, FactPlan, FactReport, FactScope, Urgency};
use crate::protocol::types::{GroupId, NodeId, Timestamp};

/// The limit on each kind of failing fact in a heartbeat: contradicted ones, and those whose turn it is.
const MAX_REPORTED: usize = 16;
/// How long a turn lasts, which leaves time for the peers to repeat their tests.
const TURN: Duration = Duration::from_secs(5);
/// How long after the first failure a peer must have passed.
const LEAD: Duration = Duration::from_secs(2);
/// Allows for clocks that run at different rates during [`LEAD`].
const DRIFT_MARGIN: Duration = Duration::from_millis(100);
/// How long after the peer's pass the fact must still fail.
const LAG: Duration = Duration::from_secs(1);
/// How long a load balancer may still avoid a server that has recovered. This is nginx's default `fail_timeout`, and
/// HAProxy's default `rise` takes less.
const AVOIDANCE: Duration = Duration::from_secs(10);
/// How long a failure on a different host is tested every second while a peer passes. The tests may be keeping a ban in
/// force, and any move has happened by then.
const REPETITION_PERIOD: Duration = Duration::from_secs(60);

/// This node's facts, and their results since the load balancer's last reload.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct Facts {
    tests: BTreeMap<Fact, Tests>,
    failing: BTreeSet<Fact>,
    /// The failing facts that a peer has passed meanwhile.
    lost: BTreeSet<Fact>,
    /// The facts that fail on a peer, each with the time at which this node learned that.
    questioned: BTreeMap<Fact, Timestamp>,
    /// The failing facts that a peer has passed after the first failure, each with the time at which this node learned that.
    answered: BTreeMap<Fact, Timestamp>,
    /// The answered facts that have failed again.
    isolated: BTreeSet<Fact>,
}

#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
struct Tests {
    scope: FactScope,
    has_ever_passed: bool,
    /// When the last test began, if it has passed.
    passed_at: Option<Timestamp>,
    /// When the first of the consecutive passed tests ended.
    passing_since: Option<Timestamp>,
    /// When the first of the consecutive failed tests ended.
    failing_since: Option<Timestamp>,
    /// When this node first saw that a peer had passed during these failures.
    contradicted_at: Option<Timestamp>,
    /// When a peer last shared these failures, while no peer passed.
    shared_at: Option<Timestamp>,
}

impl Facts {
    fn new(plan: &FactPlan) -> Self {
        let untested = |scope: &FactScope| Tests { scope: scope.clone(), ..Tests::default() };
        let tests = plan.iter().map(|(fact, scope)| (fact.clone(), untested(scope)));
        Self { tests: tests.collect(), ..Self::default() }
    }

    /// Whether a peer could help against the loss of `fact`. Unless the site's GET fails too, a pool that has never worked
    /// may be a mistake on all nodes, and a local one may be a helper that runs on only one.
    pub(crate) fn justifies_leaving(&self, fact: &Fact, site_fails: bool) -> bool {
        let tests = self.tests.get(fact).filter(|_| matches!(fact, Fact::Pool(_)));
        tests.is_some_and(|tests| site_fails || tests.has_ever_passed && !tests.scope.may_be_helper)
    }

    /// Whether the loss of `fact` justifies moving the VIPs. Unlike a diversion, a move requires that the pool has passed before.
    pub(crate) fn justifies_move(&self, fact: &Fact, site_fails: bool) -> bool {
        self.justifies_leaving(fact, site_fails)
            && self.tests.get(fact).is_some_and(|tests| tests.has_ever_passed)
    }

    /// The group's facts that have failed both before and after a peer's pass.
    pub(crate) fn isolated(&self, group: GroupId) -> impl Iterator<Item = &Fact> {
        self.isolated.iter().filter(move |fact| self.concerns(fact, group))
    }

    /// Whether the fact has recently failed on all nodes, which may recover at different times.
    #[fault(SharedOutageMovesPool = false)]
    pub(crate) fn is_recovering_from_shared_outage(&self, fact: &Fact, now: Timestamp) -> bool {
        let shared_at = self.tests.get(fact).and_then(|tests| tests.shared_at);
        shared_at.is_some_and(|at| now.since(at) < RECOVERY_PERIOD)
    }

    /// Whether the fact is the pool that the site's GET uses.
    pub(crate) fn is_main(&self, fact: &Fact) -> bool {
        self.tests.get(fact).is_some_and(|tests| tests.scope.is_main)
    }

    /// Whether the fact is a pool on the node itself.
    pub(crate) fn is_local(&self, fact: &Fact) -> bool {
        self.tests.get(fact).is_some_and(|tests| tests.scope.is_local)
    }

    /// The group's failing pools on the node itself that clients are known to need.
    pub(crate) fn stopped_local_pools(&self, group: GroupId, site_fails: bool) -> BTreeSet<Fact> {
        let is_needed =
            |fact: &Fact| self.justifies_move(fact, site_fails) || site_fails && self.is_main(fact);
        let local = self.failing.iter().filter(|fact| self.is_local(fact));
        local.filter(|fact| self.concerns(fact, group) && is_needed(fact)).cloned().collect()
    }

    /// Since when every test of the fact has passed.
    pub(crate) fn passing_since(&self, fact: &Fact) -> Option<Timestamp> {
        self.tests.get(fact)?.passing_since
    }

    /// For how long every test of the fact has failed.
    pub(crate) fn failure_duration(&self, fact: &Fact, now: Timestamp) -> Duration {
        let failing_since = self.tests.get(fact).and_then(|tests| tests.failing_since);
        failing_since.map_or(Duration::ZERO, |since| now.since(since))
    }

    pub(crate) fn is_failing(&self, fact: &Fact) -> bool {
        self.failing.contains(fact)
    }

    /// Whether a planned pool fails, or may still be avoided. For the GET's pool, the GET shows the latter.
    pub(crate) fn awaits_recovery(&self, fact: &Fact, now: Timestamp) -> bool {
        self.tests.get(fact).is_some_and(|Tests { scope, passing_since, .. }| {
            passing_since.is_none_or(|since| !scope.is_main && now.since(since) < AVOIDANCE)
        })
    }

    fn concerns(&self, fact: &Fact, group: GroupId) -> bool {
        self.tests.get(fact).is_some_and(|tests| tests.scope.groups.contains(&group))
    }

    fn passed_at(&self, fact: &Fact) -> Option<Timestamp> {
        self.tests.get(fact)?.passed_at
    }
}

impl Shared {
    /// Replaces the facts. The peers learn at once that the earlier failures are void, so that they answer new ones again.
    pub(crate) fn plan_facts(&mut self, plan: &FactPlan) {
        self.beat_now |= !self.facts.failing.is_empty();
        self.facts = Facts::new(plan);
    }

    /// Records a test that has just ended. `passed` is `None` if it has shown nothing.
    #[fault(SharedOutageLosesPool: is_confirmed = peer_passed_at.is_some())]
    pub(crate) fn record_fact(&mut self, fact: Fact, passed: Option<bool>, took: Duration) {
        let (now, began) = (self.now, self.now - took);
        let peer_passed_at =
            self.other_balancers().filter_map(|peer| self.fact_passed_at(peer, &fact)).max();
        let Some(tests) = self.facts.tests.get_mut(&fact) else { return };

        tests.has_ever_passed |= passed == Some(true);
        tests.passed_at = (passed == Some(true)).then_some(began);
        tests.passing_since = (passed == Some(true)).then(|| tests.passing_since.unwrap_or(now));
        tests.failing_since = (passed == Some(false)).then(|| tests.failing_since.unwrap_or(now));
        tests.shared_at = tests.failing_since.and(tests.shared_at);
        tests.contradicted_at =
            tests.failing_since.zip(peer_passed_at).and_then(|(since, pass)| {
                tests.contradicted_at.or((pass >= since + LEAD).then_some(now))
            });

        let is_failing = tests.failing_since.is_some();
        let is_confirmed = tests.contradicted_at.is_some_and(|at| began >= at + LAG);
        let is_answered = self.facts.answered.get(&fact).is_some_and(|at| began >= *at);
        let is_isolated = is_answered || self.facts.isolated.contains(&fact);

        // A peer's diversion, or this node's own, waits for this result.
        let has_changed = tests.has_ever_passed && is_failing != self.facts.failing.contains(&fact);
        self.beat_now |= has_changed || self.facts.questioned.contains_key(&fact);

        for (set, is_member) in [
            (&mut self.facts.isolated, is_failing && is_isolated),
            (&mut self.facts.failing, is_failing),
            (&mut self.facts.lost, is_failing && is_confirmed),
        ] {
            if is_member {
                set.insert(fact.clone());
            } else {
                set.remove(&fact);
            }
        }
    }

    /// Follows the peers' reports.
    #[fault(EarlierPassIsolates: is_later = true)]
    pub(crate) fn note_fact_reports(&mut self) {
        let (mut questioned, mut answered) = (BTreeMap::new(), BTreeMap::new());
        let since = |known: &BTreeMap<Fact, Timestamp>, fact: &Fact| {
            known.get(fact).copied().unwrap_or(self.now)
        };

        for peer in self.other_balancers() {
            for fact in self.facts_failing_only_on(peer) {
                questioned.insert(fact.clone(), since(&self.facts.questioned, &fact));
            }

            for (fact, _) in self.reports_of(peer) {
                let failing_since = self.facts.tests.get(&fact).and_then(|it| it.failing_since);
                let Some((failure, pass)) = failing_since.zip(self.fact_passed_at(peer, &fact))
                else {
                    continue;
                };
                // The pass follows a report of a failure, so the time in transit needs no margin.
                let is_later = pass + self.interval() >= failure;
                if is_later {
                    answered.insert(fact.clone(), since(&self.facts.answered, &fact));
                }
            }
        }

        self.facts.isolated.retain(|fact| answered.contains_key(fact));
        (self.facts.questioned, self.facts.answered) = (questioned, answered);
        self.note_shared_failures();
    }

    fn note_shared_failures(&mut self) {
        let (contradicted, now) = (self.contradicted_facts(), self.now);
        let reports = self.other_balancers().flat_map(|peer| self.reports_of(peer));
        let shared: Vec<Fact> = reports
            .map(|(fact, _)| fact)
            .filter(|fact| self.facts.is_failing(fact) && !contradicted.contains(fact))
            .collect();

        for fact in shared {
            self.facts.tests.entry(fact).and_modify(|tests| tests.shared_at = Some(now));
        }
    }

    /// A reachable peer's reports, each with the fact of this node that it is compared with.
    fn reports_of(&self, peer: NodeId) -> impl Iterator<Item = (Fact, Option<Duration>)> {
        let reports = self.live_beat(peer).into_iter().flat_map(|beat| &beat.facts);
        reports.filter_map(move |FactReport { fact, pass_age }| {
            let own = match fact {
                Fact::Pool(_) => fact.clone(),
                Fact::Port { port, node } if **node == *self.config.name(self.config.me) => {
                    Fact::Port { port: *port, node: Arc::from(self.config.name(peer)) }
                }
                Fact::Port { .. } => return None,
            };
            Some((own, *pass_age))
        })
    }

    /// The earliest time at which `peer` can have begun its last test of `fact`, if that has passed.
    pub(crate) fn fact_passed_at(&self, peer: NodeId, fact: &Fact) -> Option<Timestamp> {
        let age = self.reports_of(peer).find(|(own, _)| own == fact)?.1?;
        let (_, received_at, _) = self.peer(peer)?.beat.as_ref()?;
        // The heartbeat's time in transit makes the test seem more recent than it is.
        Some(*received_at - age.saturating_add(self.interval()))
    }

    /// Whether `peer` reports that its last test of `fact` has failed.
    pub(crate) fn fact_fails_on(&self, peer: NodeId, fact: &Fact) -> bool {
        self.reports_of(peer).any(|(own, pass_age)| own == *fact && pass_age.is_none())
    }

    /// The facts that fail on this node and pass on a peer, according to the last results.
    fn contradicted_facts(&self) -> BTreeSet<Fact> {
        let reports = self.other_balancers().flat_map(|peer| self.reports_of(peer));
        let passed = reports.filter(|(_, pass_age)| pass_age.is_some()).map(|(fact, _)| fact);
        passed.filter(|fact| self.facts.failing.contains(fact)).collect()
    }

    /// The facts that fail on `peer`, and that this node also has, but does not fail.
    fn facts_failing_only_on(&self, peer: NodeId) -> impl Iterator<Item = Fact> {
        let failing = self.reports_of(peer).filter(|(_, pass_age)| pass_age.is_none());
        let is_different =
            |fact: &Fact| self.facts.tests.contains_key(fact) && !self.facts.failing.contains(fact);
        failing.map(|(fact, _)| fact).filter(is_different)
    }

    /// The facts on which the nodes disagree, or that a peer wants to have tested.
    pub(crate) fn disputed_facts(&self) -> BTreeMap<Fact, Urgency> {
        let mut disputed = BTreeMap::new();
        for fact in
            self.contradicted_facts().into_iter().chain(self.local_pools_diverted_by_peers())
        {
            disputed.insert(fact, Urgency::Soon);
        }
        for (fact, since) in &self.facts.answered {
            if self.repeats_failed_test(fact, *since) {
                disputed.insert(fact.clone(), Urgency::Now);
            } else {
                disputed.remove(fact);
            }
        }
        for (fact, asked_at) in &self.facts.questioned {
            disputed.insert(fact.clone(), self.urgency_of_answer(fact, *asked_at));
        }
        disputed.extend(self.awaited_ports().map(|fact| (fact.clone(), Urgency::Now)));
        disputed
    }

    /// Whether a failing fact, which a peer has passed since `answered_at`, is still tested every second.
    #[fault(FailedTestRepeatedForEver = true)]
    fn repeats_failed_test(&self, fact: &Fact, answered_at: Timestamp) -> bool {
        self.facts.is_local(fact) || self.now.since(answered_at) < REPETITION_PERIOD
    }

    /// A peer that fails `fact` needs two passes: one to divert its clients, and one after [`LEAD`] to confirm its loss.
    #[fault(PassedTestRepeated = Urgency::Now)]
    fn urgency_of_answer(&self, fact: &Fact, asked_at: Timestamp) -> Urgency {
        if self.facts.is_local(fact) {
            return Urgency::Now;
        }

        // The peer allows one interval for the report's time in transit.
        let second_due = asked_at + LEAD + self.interval() + DRIFT_MARGIN;
        Urgency::Once(if self.now < second_due { asked_at } else { second_due })
    }

    /// The pools on this node whose clients it may be serving for a peer. A rolling restart stops them next.
    fn local_pools_diverted_by_peers(&self) -> impl Iterator<Item = Fact> {
        let beats = self.other_balancers().filter_map(|peer| self.live_beat(peer));
        let groups = beats.flat_map(|beat| &beat.groups);
        let diverted = groups.filter_map(|group| group.comparison.diverted_pool.clone());
        diverted.map(Fact::Pool).filter(|fact| self.facts.is_local(fact))
    }

    /// The ports of the peers on which `vipward wait` is running.
    fn awaited_ports(&self) -> impl Iterator<Item = &Fact> {
        let is_waiting = |peer: &NodeId| {
            self.live_beat(*peer).is_some_and(|beat| beat.host_facts.awaits_port_tests)
        };

        self.other_balancers().filter(is_waiting).flat_map(move |peer| {
            let is_of_peer = move |fact: &&Fact| {
                matches!(fact, Fact::Port { node, .. } if **node == *self.config.name(peer))
            };
            self.facts.tests.keys().filter(is_of_peer)
        })
    }

    /// Whether a pool has just become unreachable on only one node.
    pub(crate) fn has_new_pool_dispute(&self) -> bool {
        let mut disputed = self.facts.questioned.iter().chain(&self.facts.answered);
        disputed.any(|(fact, since)| matches!(fact, Fact::Pool(_)) && *since == self.now)
    }

    /// The results for this node's heartbeat.
    pub(crate) fn reported_facts(&self) -> Vec<FactReport> {
        let failing = &self.facts.failing;
        let turn = self.now.since(Timestamp::default()).as_secs() / TURN.as_secs();
        let first = usize::try_from(turn).unwrap_or_default().wrapping_mul(MAX_REPORTED)
            % failing.len().max(1);
        let in_turn = failing.iter().cycle().skip(first).take(MAX_REPORTED.min(failing.len()));

        let contradicted = self.contradicted_facts().into_iter().take(MAX_REPORTED);
        let mut reports: BTreeMap<Fact, Option<Duration>> =
            contradicted.chain(in_turn.cloned()).map(|fact| (fact, None)).collect();

        let answers = self.facts.questioned.iter().filter_map(|(fact, asked_at)| {
            let passed_at = self.facts.passed_at(fact).filter(|at| at >= asked_at)?;
            Some((fact.clone(), Some(self.now.since(passed_at))))
        });
        reports.extend(answers.take(MAX_REPORTED * 4));

        reports.into_iter().map(|(fact, pass_age)| FactReport { fact, pass_age }).collect()
    }

    /// The group's facts that this node has lost, and that a reachable peer still passes.
    pub(crate) fn lost_facts(&self, group: GroupId) -> Vec<Fact> {
        if self.facts.lost.is_empty() {
            return Vec::new();
        }

        let is_lost =
            |fact: &Fact| self.facts.lost.contains(fact) && self.facts.concerns(fact, group);
        self.contradicted_facts().into_iter().filter(is_lost).take(MAX_REPORTED).collect()
    }

    /// Whether `peer` fails a pool of the group that this node reaches.
    #[fault(PoolMovesToWorseStandby = false)]
    pub(crate) fn fails_reachable_pool(&self, peer: NodeId, group: GroupId) -> bool {
        self.facts_failing_only_on(peer)
            .any(|fact| matches!(fact, Fact::Pool(_)) && self.facts.concerns(&fact, group))
    }
}
