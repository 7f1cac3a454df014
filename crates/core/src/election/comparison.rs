//! Lets a comparative check count against this node while a peer passes it (rule: comparative check).
//!
//! There is no separate election path: such a node counts as unhealthy, like one that can serve fewer VIPs
//! (rule: ability).
//!
//! A check accepts 4xx, because a site can lose its home page or gain a login, and nginx's 503 is usually a maintenance
//! page. These statuses therefore fail only while a peer gets 2xx or 3xx.
//!
//! Overload follows the VIPs, so for an hour after a move for this reason, a master only raises `not-serving`. All
//! nodes repeat that deadline in their heartbeats, but none stores it. A failure that preceded the master's election is
//! not overload, so it starts no pause. Nor does the pause apply while only the master has changed.

use std::time::Duration;

use vipward_faults::fault;

use crate::cluster::health::{Check, failure_of};
use crate::cluster::shared::Shared;
use crate::election::group::{Group, HOUR, Role};
use crate::protocol::check_failure::CheckFailure;
use crate::protocol::comparison::{CheckReport, ComparativeMove, ComparisonReport, Passes};
use crate::protocol::config::{CheckConfig, CheckEffect};
use crate::protocol::event::CheckState;
use crate::protocol::history::ChangedSide;
use crate::protocol::types::{CheckId, Digest, NodeId, Term, Timestamp};

/// The outcome of comparing one group's checks with the peers'.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct CheckComparison {
    /// The check that counts against this node, with its reason.
    failure: Option<CheckFailure>,
    /// Whether this node is the last master, and is giving up the group for no other reason.
    is_yielding: bool,
    /// Whether this node is the last master, and no check counted against it at first.
    has_served: bool,
    /// Whether this node has changed its configuration, and a standby that passes the failing check has not.
    is_only_changed_node: bool,
    /// The term that began with the last move, and the time until which no check may cause another.
    last_move: Option<(Term, Timestamp)>,
    /// The term of the last master to which this node yielded, and this node's files at that time.
    yielded_to: Option<(Term, Digest)>,
}

impl CheckComparison {
    pub(super) fn failure(&self) -> Option<&CheckFailure> {
        self.failure.as_ref()
    }

    /// Adopts a peer's record of a later move.
    #[fault(ComparativeMoveNotShared = ())]
    pub(crate) fn learn_move(&mut self, now: Timestamp, reported: Option<ComparativeMove>) {
        if let Some(ComparativeMove { term, pause_left }) = reported
            && self.last_move.is_none_or(|(known, _)| known < term)
        {
            self.last_move = Some((term, now + pause_left.min(HOUR)));
        }
    }

    /// The time until a comparative check may move the group again.
    pub(crate) fn pause_left(&self, now: Timestamp) -> Duration {
        self.last_move.map_or(Duration::ZERO, |(_, until)| until.left(now))
    }
}

impl Group {
    pub(super) fn comparative_checks<'a>(
        &self,
        shared: &'a Shared,
    ) -> impl Iterator<Item = (&'a CheckConfig, &'a Check)> {
        let all = shared.config.checks.iter().zip(&shared.checks);
        all.filter(|(config, _)| {
            config.effect == CheckEffect::Comparative && config.concerns(self.id)
        })
    }

    pub(super) fn is_site_failing(&self, shared: &Shared) -> bool {
        self.comparative_checks(shared).any(|(_, check)| check.state == CheckState::Failing)
    }

    /// This node's part of a heartbeat.
    pub(crate) fn comparison_report(&self, shared: &Shared) -> ComparisonReport {
        let checks = self.comparative_checks(shared).map(|(config, check)| CheckReport {
            name: config.name.as_str().into(),
            is_passing: check.state == CheckState::Passing,
            is_failing: check.state == CheckState::Failing,
            is_unavailable: check.runs.is_unavailable,
            passes: check.runs.passes(shared.now, shared.load()),
            status: check.runs.status,
            success_age: check.runs.success_age(shared.now, shared.load()),
        });
        let pause_left = self.comparison.pause_left(shared.now);
        let last_move = self.comparison.last_move.filter(|_| !pause_left.is_zero());

        ComparisonReport {
            checks: checks.collect(),
            failure: self
                .comparison
                .failure
                .clone()
                .or_else(|| self.certificate_failure(shared))
                .map(|failure| failure.description),
            lost_facts: shared.lost_facts(self.id),
            diverted_pool: self.postponing_pool(shared),
            has_yielded: self.has_yielded_by_comparison(shared),
            last_move: last_move.map(|(term, _)| ComparativeMove { term, pause_left }),
        }
    }

    /// The comparative checks of this node or of a peer; empty if the peer is unreachable.
    pub(crate) fn comparison_of(&self, shared: &Shared, node: NodeId) -> ComparisonReport {
        if node == shared.config.me {
            return self.comparison_report(shared);
        }

        let mut groups = shared.live_beat(node).into_iter().flat_map(|beat| &beat.groups);
        groups
            .find(|beat| beat.group == self.id)
            .map(|beat| beat.comparison.clone())
            .unwrap_or_default()
    }

    /// Whether a peer gets 2xx or 3xx in the check `id`, so that an error status on this node is a failure. A master is
    /// not worse for keeping a page that all nodes had, and that a deployment has so far removed only from a standby.
    #[fault(NotFoundIgnored = false)]
    pub(crate) fn has_better_response(&self, shared: &Shared, id: CheckId) -> bool {
        let me = shared.config.me;
        let (Some(config), Some(check)) =
            (shared.config.checks.get(id.index()), shared.checks.get(id.index()))
        else {
            return false;
        };

        let awaits_deployment = self.was_elected_last(me) && check.runs.has_shared_error;
        self.standbys(shared, Some(me)).any(|peer| {
            let mut reports = self.comparison_of(shared, peer).checks.into_iter();
            reports.any(|report| *report.name == *config.name && report.success_age.is_some())
                && (!awaits_deployment || shared.run_same_configuration(me, peer))
        })
    }

    /// Whether a peer also gets no 2xx or 3xx in the check `id`, without failing it.
    pub(crate) fn shares_error(&self, shared: &Shared, id: CheckId) -> bool {
        let Some(config) = shared.config.checks.get(id.index()) else { return false };
        let has_error = |report: &CheckReport| {
            let lacks_success =
                report.status.map_or(report.passes.is_none(), |status| !status.is_success());
            *report.name == *config.name && report.is_passing && lacks_success
        };

        let mut peers = self.standbys(shared, Some(shared.config.me));
        peers.any(|peer| self.comparison_of(shared, peer).checks.iter().any(has_error))
    }

    /// The runs of `peer` that contradict the failure of `check`. Only a 2xx or 3xx contradicts an accepted 4xx.
    #[fault(RandomNotFoundMoves: needs_success = false)]
    fn better_runs(
        &self,
        shared: &Shared,
        peer: NodeId,
        name: &str,
        check: &Check,
    ) -> Option<Passes> {
        let mut reports = self.comparison_of(shared, peer).checks.into_iter();
        let report = reports.find(|report| *report.name == *name && report.is_passing)?;

        let needs_success = check.runs.worse_status().is_some();
        let mut passes = report.passes?;
        if needs_success {
            passes.has_clean_start &= report.success_age? == passes.first_age;
            passes.first_age = report.success_age?;
        }

        // The heartbeat's time in transit makes the runs seem more recent than they are.
        Some(Passes { last_age: passes.last_age.saturating_add(shared.interval()), ..passes })
    }

    /// The failing check that counts against this node because `peer` passes it.
    fn failure_against(&self, shared: &Shared, peer: NodeId) -> Option<CheckFailure> {
        let me = shared.config.me;
        let (_, received_at, _) = shared.peer(peer)?.beat.as_ref()?;

        let (config, check) = self.comparative_checks(shared).find(|(config, check)| {
            check.state == CheckState::Failing
                && (!check.runs.is_unavailable || shared.run_same_configuration(me, peer))
                && self.better_runs(shared, peer, &config.name, check).is_some_and(|passes| {
                    check.runs.is_own_failure(shared.load(), check.since, passes, *received_at)
                })
        })?;

        let is_better = self.accepts_connections(shared, peer)
            && self.check_failing_only_on(shared, peer, me).is_none();
        is_better.then(|| failure_of(&[(config, check)]))
    }

    /// The lost pool for which the last master should leave the group to `peer`. Unlike a failing check, a pool does not
    /// make the status `DOWN`, so it counts only if it moves the group (rule: lost fact).
    #[fault(LostPoolIgnored = None)]
    fn pool_lost_against(&self, shared: &Shared, peer: NodeId) -> Option<CheckFailure> {
        let me = shared.config.me;
        let site_fails = self.is_site_failing(shared);
        let pool = shared.lost_facts(self.id).into_iter().find(|fact| {
            shared.facts.justifies_move(fact, site_fails)
                && !shared.facts.is_recovering_from_shared_outage(fact, shared.now)
                && shared.fact_passed_at(peer, fact).is_some()
        })?;

        let is_better = self.was_elected_last(me)
            && self.comparison.pause_left(shared.now).is_zero()
            && shared.run_same_configuration(me, peer)
            && !shared.fails_reachable_pool(peer, self.id)
            && self.accepts_connections(shared, peer)
            && self.check_failing_only_on(shared, peer, me).is_none();
        is_better.then(|| CheckFailure {
            checks: vec![pool.to_string().into()],
            is_unrunnable: false,
            description: format!("{pool} (no server is reachable)").into(),
        })
    }

    /// Updates the comparison. Returns the failure for which this node must leave the group to a standby.
    ///
    /// The last master's passes make no standby unhealthy, so that the standby can replace it without delay.
    #[fault(ComparativeCheckIgnored = None)]
    #[fault(ChangeObservesPause: is_only_changed_node = false)]
    #[fault(ImmediateResignationPauses: has_served = true)]
    pub(super) fn compare_checks(&mut self, shared: &Shared) -> Option<CheckFailure> {
        let me = shared.config.me;
        let has_served = self.comparison.has_served;
        if let Some(elected) = self.elected.filter(|elected| elected.node != me)
            && std::mem::take(&mut self.comparison.is_yielding)
        {
            if has_served {
                self.comparison.last_move = Some((elected.term, shared.now + HOUR));
            }
            self.comparison.yielded_to = Some((elected.term, shared.contents()));
        }

        self.note_unusable_certificates(shared);
        let failures: Vec<(NodeId, CheckFailure)> = self
            .standbys(shared, Some(me))
            .filter_map(|peer| Some((peer, self.failure_against(shared, peer)?)))
            .collect();
        self.comparison.failure = failures.first().map(|(_, failure)| failure.clone());

        let is_serving = matches!(self.role, Role::Master(_)) && failures.is_empty();
        self.comparison.has_served = self.was_elected_last(me) && (has_served || is_serving);

        // The sides are unknown between this node's resignation and the next election.
        let has_only_changed =
            |(peer, _): &(NodeId, CheckFailure)| match shared.consistency.first_master() {
                Some(_) => shared.side_changed_between(me, *peer) == Some(ChangedSide::Node),
                None => self.comparison.is_only_changed_node,
            };
        let is_only_changed_node = failures.iter().any(has_only_changed);
        self.comparison.is_only_changed_node = is_only_changed_node;

        let of_checks = failures.into_iter().filter(|_| self.sheds_clients(shared));
        let of_pools = self
            .standbys(shared, Some(me))
            .filter_map(|peer| Some((peer, self.pool_lost_against(shared, peer)?)));
        let of_certificates = self
            .standbys(shared, Some(me))
            .filter_map(|peer| Some((peer, self.certificate_lost_against(shared, peer)?)));
        let is_postponed = self.awaits_lost_pool(shared);
        let decisive = of_checks.chain(of_pools).chain(of_certificates).find(|(peer, _)| {
            !is_postponed
                && !self.was_elected_last(*peer)
                && self.can_take_all_vips(shared, *peer)
                && !shared.is_about_to_leave(*peer)
        });
        let has_other_reason = shared.stopping.is_some() || self.last_failure(shared).is_some();
        self.comparison.is_yielding =
            decisive.is_some() && self.was_elected_last(me) && !has_other_reason;

        decisive.map(|(_, failure)| failure)
    }

    pub(super) fn was_elected_last(&self, node: NodeId) -> bool {
        self.elected.is_some_and(|elected| elected.node == node)
    }

    /// Whether clients should leave this node because of a comparative check. They stay on the master for an hour after
    /// a move, because overload follows them.
    #[fault(OverloadMovesRepeatedly: is_paused = false)]
    fn sheds_clients(&self, shared: &Shared) -> bool {
        let is_paused = !self.comparison.pause_left(shared.now).is_zero()
            && self.was_elected_last(shared.config.me)
            && !self.comparison.is_only_changed_node;
        self.comparison.failure.is_some() && !is_paused
    }

    /// Whether a comparative check sends new connections to a peer, without waiting for that peer's election.
    pub(super) fn diverts_for_check(&self, shared: &Shared) -> bool {
        self.sheds_clients(shared) && !self.lost_pools.keeps_clients()
    }

    /// Whether a comparative check made this node give the group to the current master, with its present files.
    #[fault(ComparativeMoveQuarantines = false)]
    pub(crate) fn has_yielded_by_comparison(&self, shared: &Shared) -> bool {
        let is_unrecorded = self.comparison.is_yielding && !self.was_elected_last(shared.config.me);
        is_unrecorded || self.comparison.yielded_to == Some((self.term(), shared.contents()))
    }
}
