//! Derives the effective priority from health checks, using `rise`, `fall` and `weight` as in keepalived.

use std::sync::Arc;
use std::time::Duration;

use crate::cluster::runs::Runs;
use crate::protocol::check_failure::CheckFailure;
use crate::protocol::config::{CheckConfig, CheckEffect, Config};
use crate::protocol::event::CheckState;
use crate::protocol::input::Suspicion;
use crate::protocol::types::{Digest, GroupId, Priority, Timestamp};

/// Maximum length of a health check's failure reason that is sent to peers.
const MAX_REASON_CHARS: usize = 200;
/// How long a suspicion lasts without a renewal. A reload may replace the check that would have withdrawn it.
const SUSPICION_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a suspicion must last before the status reports it.
const STALL_REPORT_DELAY: Duration = Duration::from_millis(1500);

/// The state and recent results of one health check.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Check {
    pub(crate) state: CheckState,
    pub(crate) since: Timestamp,
    /// The failure reason of the last run, if it failed.
    pub(crate) reason: Option<Arc<str>>,
    /// Whether the check's program could be started in the last run.
    pub(crate) is_runnable: bool,
    /// When the last result arrived.
    pub(crate) ran_at: Timestamp,
    /// The hang that the check suspects, and when it last reported that.
    suspicion: Option<(Suspicion, Timestamp)>,
    /// When the latest suspicion began.
    suspected_since: Timestamp,
    /// The number of consecutive results that contradict `state`.
    contrary_results: u32,
    /// The digest of this node's configuration when the last result arrived.
    pub(crate) last_digest: Option<Digest>,
    /// The digest of the configuration with which the check's last run passed. `None` if the run failed, or if the
    /// configuration may have changed during the run.
    pub(crate) passed_with: Option<Digest>,
    /// The times of the runs, if the check is comparative.
    pub(crate) runs: Runs,
    /// Set if the load balancer has refused a connection since the last passed run.
    pub(crate) refusal: Option<Refusal>,
}

/// A check's refused connections (rule: closed listener).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Refusal {
    pub(crate) since: Timestamp,
    /// Whether the latest one has not counted as a failure.
    pub(crate) is_tolerated: bool,
}

impl Check {
    pub(crate) fn new(now: Timestamp) -> Self {
        Self {
            state: CheckState::Unknown,
            since: now,
            reason: None,
            is_runnable: true,
            ran_at: now,
            suspicion: None,
            suspected_since: now,
            contrary_results: 0,
            last_digest: None,
            passed_with: None,
            runs: Runs::default(),
            refusal: None,
        }
    }

    /// The check's name, followed by the reason for its failure.
    fn describe(&self, config: &CheckConfig) -> String {
        match (self.runs.worse_status(), &self.reason) {
            (Some(status), _) => format!("{} (status {status})", config.name),
            (None, Some(reason)) => format!("{} ({reason})", config.name),
            (None, None) => config.name.clone(),
        }
    }

    pub(crate) fn record_suspicion(&mut self, now: Timestamp, suspicion: Option<Suspicion>) {
        if self.current_suspicion(now).is_none() {
            self.suspected_since = now;
        }
        self.suspicion = suspicion.map(|extent| (extent, now));
    }

    fn current_suspicion(&self, now: Timestamp) -> Option<Suspicion> {
        let (extent, reported_at) = self.suspicion?;
        (now.since(reported_at) < SUSPICION_TIMEOUT).then_some(extent)
    }

    /// Whether the check has suspected a hang for long enough to report it (rule: hung worker).
    pub(crate) fn is_stalled(&self, now: Timestamp) -> bool {
        self.current_suspicion(now).is_some()
            && now.since(self.suspected_since) >= STALL_REPORT_DELAY
    }

    /// Whether the last run failed, even if `fall` has not been reached.
    pub(crate) fn last_run_failed(&self) -> bool {
        (self.state == CheckState::Failing) == (self.contrary_results == 0)
    }

    /// Records one result, and returns whether the state changed.
    pub(crate) fn record_result(
        &mut self,
        now: Timestamp,
        passed: bool,
        config: &CheckConfig,
    ) -> bool {
        self.ran_at = now;
        let (towards, needed) = if passed {
            (CheckState::Passing, config.rise)
        } else {
            (CheckState::Failing, config.fall)
        };

        if self.state == towards {
            self.contrary_results = 0;
            return false;
        }

        // The first success ends the unknown state, so that a healthy node does not wait for `rise` at startup.
        let needed = if self.state == CheckState::Unknown && passed { 1 } else { needed };
        self.contrary_results = self.contrary_results.saturating_add(1);
        if self.contrary_results < needed {
            return false;
        }

        (self.state, self.since, self.contrary_results) = (towards, now, 0);
        true
    }
}

/// This node's priority in `group` after its failing checks; `None` if it cannot hold the group.
pub(crate) fn effective_priority(
    config: &Config,
    checks: &[Check],
    group: GroupId,
) -> Option<Priority> {
    Some(config.priority(group, config.me)?.less(weight(
        config,
        checks,
        group,
        CheckState::Failing,
    )))
}

/// The total weight of the group's checks that are in `state`.
pub(crate) fn weight(config: &Config, checks: &[Check], group: GroupId, state: CheckState) -> u32 {
    let weights = in_state(config, checks, group, state).map(|check| match check.effect {
        CheckEffect::Weight(weight) => weight,
        CheckEffect::Fatal | CheckEffect::Comparative => 0,
    });
    weights.fold(0, u32::saturating_add)
}

/// The total weight of the group's checks that are not passing. A check with `weight = 1` only reports, and is left out.
pub(crate) fn failing_weight(config: &Config, checks: &[Check], group: GroupId) -> u32 {
    let states = [CheckState::Failing, CheckState::Unknown].into_iter();
    let weights = states.flat_map(|state| in_state(config, checks, group, state)).map(|check| {
        match check.effect {
            CheckEffect::Weight(weight @ 2..) => weight,
            CheckEffect::Weight(_) | CheckEffect::Fatal | CheckEffect::Comparative => 0,
        }
    });
    weights.fold(0, u32::saturating_add)
}

/// The worst state among the group's fatal checks (rule: unknown health).
pub(crate) fn fatal_state(config: &Config, checks: &[Check], group: GroupId) -> CheckState {
    let occurs = |state: &CheckState| {
        in_state(config, checks, group, *state).any(|check| check.effect == CheckEffect::Fatal)
    };
    [CheckState::Failing, CheckState::Unknown]
        .into_iter()
        .find(occurs)
        .unwrap_or(CheckState::Passing)
}

/// Whether the group has checks, and all of them are passing.
pub(crate) fn passes_checks(config: &Config, checks: &[Check], group: GroupId) -> bool {
    let occurs = |state| in_state(config, checks, group, state).next().is_some();
    occurs(CheckState::Passing) && !occurs(CheckState::Failing) && !occurs(CheckState::Unknown)
}

/// The hang that the group's fatal checks suspect (rule: stalled queue). It is partial only if no other check contradicts that.
pub(crate) fn suspicion(
    config: &Config,
    checks: &[Check],
    group: GroupId,
    now: Timestamp,
) -> Option<Suspicion> {
    let (mut is_suspected, mut is_total) = (false, false);

    let all = config.checks.iter().zip(checks);
    for (_, check) in all.filter(|(it, _)| it.effect == CheckEffect::Fatal && it.concerns(group)) {
        let current = check.current_suspicion(now);
        is_suspected |= current.is_some();
        is_total |= match current {
            Some(extent) => extent == Suspicion::AllWorkers,
            None => check.state == CheckState::Failing,
        };
    }

    is_suspected.then_some(if is_total { Suspicion::AllWorkers } else { Suspicion::SomeWorkers })
}

/// The states of the checks of `new` after a reload. Only added and changed checks become unknown.
pub(crate) fn after_reload(
    old: &Config,
    checks: &[Check],
    new: &Config,
    now: Timestamp,
) -> Vec<Check> {
    let previous = |config| old.checks.iter().zip(checks).find(|(it, _)| *it == config);
    new.checks
        .iter()
        .map(|it| previous(it).map_or_else(|| Check::new(now), |(_, check)| check.clone()))
        .collect()
}

/// The group's failing fatal checks, if there are any.
pub(crate) fn fatal_failure(
    config: &Config,
    checks: &[Check],
    group: GroupId,
) -> Option<CheckFailure> {
    let failing = config.checks.iter().zip(checks).filter(|(config, check)| {
        check.state == CheckState::Failing
            && config.effect == CheckEffect::Fatal
            && config.concerns(group)
    });
    let failing: Vec<_> = failing.collect();
    (!failing.is_empty()).then(|| failure_of(&failing))
}

pub(crate) fn failure_of(failing: &[(&CheckConfig, &Check)]) -> CheckFailure {
    let reasons: Vec<_> = failing.iter().map(|(config, check)| check.describe(config)).collect();
    CheckFailure {
        checks: failing.iter().map(|(config, _)| config.name.as_str().into()).collect(),
        is_unrunnable: failing.iter().any(|(_, check)| !check.is_runnable),
        description: brief(&reasons.join(" and ")),
    }
}

/// The first line of `text`, truncated to [`MAX_REASON_CHARS`].
pub(crate) fn brief(text: &str) -> Arc<str> {
    let line = text.lines().next().unwrap_or_default().trim();
    match line.char_indices().nth(MAX_REASON_CHARS) {
        Some((end, _)) => format!("{}…", line.get(..end).unwrap_or_default()).into(),
        None => line.into(),
    }
}

fn in_state<'a>(
    config: &'a Config,
    checks: &'a [Check],
    group: GroupId,
    state: CheckState,
) -> impl Iterator<Item = &'a CheckConfig> + 'a {
    let states = config.checks.iter().zip(checks);
    states
        .filter(move |(config, check)| check.state == state && config.concerns(group))
        .map(|(config, _)| config)
}
