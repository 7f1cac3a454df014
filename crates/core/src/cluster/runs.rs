//! Decides from the times of a comparative check's runs whether a failure is this node's own (rule: comparative check).
//!
//! When a shared backend fails or recovers, the nodes notice that at different moments. In between, one of them
//! passes while the other fails.
//!
//! A failure is the node's own if all of these conditions hold:
//!
//! - The node's runs have failed for at least 2 s and `fall` times, and the peer has passed a run that began after
//!   that.
//! - The peer has passed every run for 30 s, or since before the node's first failure. If the peer had only just begun
//!   to fail before those runs, they must have started 2 s earlier. A failure counts as the first only after 30 s
//!   without one, so lasting random errors move nothing.
//! - The last run on each node used the configuration that the node has now. Earlier runs still count after a reload.
//! - The peer passes every comparative check that the node passes.

use std::time::Duration;

use vipward_faults::fault;

use crate::protocol::comparison::{Passes, RunOutcome};
use crate::protocol::response::AcceptedStatus;
use crate::protocol::types::{Digest, Timestamp};

/// Failures on two nodes count as one if they begin within this time of each other.
const FAILURE_SKEW: Duration = Duration::from_secs(2);
/// A node has recovered once it has not failed for this long. A load balancer avoids a failed backend for a while, so
/// nodes recover further apart than they fail.
pub(super) const RECOVERY_PERIOD: Duration = Duration::from_secs(30);

/// The recent runs of one comparative check on this node.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct Runs {
    /// What the load balancer had loaded in the last run.
    load: Option<Digest>,
    /// When the last run began.
    pub(crate) last_began: Timestamp,
    /// When the first and the last of the consecutive passed runs began.
    passed: Option<(Timestamp, Timestamp)>,
    /// When the first of the consecutive failed runs ended.
    failing_since: Option<Timestamp>,
    /// When the latest series of consecutive failed runs began, even if it has ended.
    failures_began: Option<Timestamp>,
    /// The start of the first failed run since this node last recovered, and the end of the latest.
    episode: Option<(Timestamp, Timestamp)>,
    /// Whether the latest failure may have been deliberate.
    pub(crate) is_unavailable: bool,
    /// The status of the last run, if the check accepts it.
    pub(crate) status: Option<AcceptedStatus>,
    /// When the first of the consecutive runs with 2xx or 3xx began.
    succeeded_since: Option<Timestamp>,
    /// Whether a peer had an error too, at some time during the consecutive runs that needed a comparison.
    pub(crate) has_shared_error: bool,
}

impl Runs {
    /// Records a run that has just ended.
    #[fault(EachErrorBeginsEpisode: is_recovered = self.failing_since.is_none())]
    #[fault(QueueMovesVips: has_failed = !outcome.has_passed() && outcome != RunOutcome::Inconclusive)]
    #[fault(InconclusiveRunPasses: has_passed = !has_failed)]
    #[fault(ReloadForgetsPasses => { self.passed.take_if(|_| self.load != Some(load)); })]
    pub(crate) fn record(
        &mut self,
        now: Timestamp,
        outcome: RunOutcome,
        took: Duration,
        load: Digest,
    ) {
        self.load = Some(load);

        let began = now - took;
        self.last_began = began;
        let has_failed = matches!(outcome, RunOutcome::Failed | RunOutcome::Unavailable);
        let has_passed = outcome.has_passed();
        let is_recovered = self.failing_since.is_none()
            && self.episode.is_some_and(|(_, last)| now.since(last) >= RECOVERY_PERIOD);

        if has_failed || matches!(outcome, RunOutcome::Queued | RunOutcome::Maintenance) {
            let first = self.episode.filter(|_| !is_recovered).map_or(began, |(first, _)| first);
            self.episode = Some((first, now));
            self.is_unavailable =
                matches!(outcome, RunOutcome::Unavailable | RunOutcome::Maintenance);
        }
        if has_failed && self.failing_since.is_none() {
            self.failures_began = Some(began);
        }
        self.failing_since = has_failed.then(|| self.failing_since.unwrap_or(now));
        self.passed = has_passed.then(|| (self.passed.map_or(began, |(first, _)| first), began));
    }

    /// Records the status of a run that began at `began`, even if the run counts as a failure.
    pub(crate) fn record_status(&mut self, began: Timestamp, outcome: RunOutcome) {
        self.status = if let RunOutcome::Accepted(status) = outcome { Some(status) } else { None };

        let has_succeeded = self.status.is_some_and(AcceptedStatus::is_success);
        self.succeeded_since = has_succeeded.then(|| self.succeeded_since.unwrap_or(began));
    }

    /// For how long every run has got 2xx or 3xx, if the last one used the configuration `load`.
    pub(crate) fn success_age(&self, now: Timestamp, load: Digest) -> Option<Duration> {
        self.succeeded_since.filter(|_| self.load == Some(load)).map(|since| now.since(since))
    }

    /// The status of the last run, if it has failed only because a peer gets a better one.
    pub(crate) fn worse_status(&self) -> Option<u16> {
        self.failing_since.and(self.status).map(|status| status.code)
    }

    /// For how long every run has failed.
    pub(crate) fn failure_duration(&self) -> Duration {
        let series = self.failing_since.and(self.failures_began).zip(self.episode);
        series.map_or(Duration::ZERO, |(began, (_, latest))| latest.since(began))
    }

    /// The consecutive passed runs, if the last of them used the configuration `load`.
    #[fault(NewStandbyWaits: has_clean_start = false)]
    pub(crate) fn passes(&self, now: Timestamp, load: Digest) -> Option<Passes> {
        let (first, last) = self.passed.filter(|_| self.load == Some(load))?;
        // The margin allows for the time until each node's next run.
        let has_clean_start =
            self.failures_began.is_none_or(|at| first.since(at) >= FAILURE_SKEW * 2);

        Some(Passes { first_age: now.since(first), last_age: now.since(last), has_clean_start })
    }

    /// Whether a peer's passed runs, as of `reported_at`, show that it does not share this node's current failure.
    /// `failed_at` is when `fall` was reached.
    #[fault(StalePassCounts: is_later = true)]
    #[fault(EarlierRecoveryCounts: is_unaffected = true)]
    pub(crate) fn is_own_failure(
        &self,
        load: Digest,
        failed_at: Timestamp,
        peer: Passes,
        reported_at: Timestamp,
    ) -> bool {
        let Some((failing_since, (first_failure, last_failure))) =
            self.failing_since.zip(self.episode)
        else {
            return false;
        };

        let confirmed_at = failed_at.max(failing_since + FAILURE_SKEW);
        let still_fails = self.load == Some(load) && last_failure >= confirmed_at;
        let is_later = peer.last_age < reported_at.since(confirmed_at);
        let lead = if peer.has_clean_start { Duration::ZERO } else { FAILURE_SKEW };
        let is_unaffected = peer.first_age > reported_at.since(first_failure) + lead
            || peer.first_age.saturating_sub(peer.last_age) >= RECOVERY_PERIOD;

        still_fails && is_later && is_unaffected
    }
}
