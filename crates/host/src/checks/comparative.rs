//! Runs comparative checks.
//!
//! Only its response tells a slow page from a lost backend, so an HTTP request stays open beyond the check's timeout.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesOrdered;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use vipward_config::{Check, CheckKind, Config, VipProbe};
use vipward_core::site::{Observation, Purpose, Reply, judge};
use vipward_core::{CheckEffect, Input, RunOutcome};
use vipward_sys::clock;

use super::CheckError;
use super::balancer::loopback_target;
use super::reporter::{Reporter, SiteState, Stopped};
use crate::pacing::Pacing;
use crate::site::{Description, Observer};

/// A comparative HTTP check.
pub(super) struct SiteCheck {
    observer: Observer,
    timeout: Duration,
    /// The time after which a request without a response is abandoned.
    response_limit: Duration,
}

/// The longest response time with which a page counts as served. No check fails for a delay that a probe accepts.
pub(super) fn slow_page_limit(config: &Config) -> Duration {
    let probes = config.groups.iter().filter_map(|group| group.probe.as_ref());
    probes.map(|probe| probe.timeout).fold(VipProbe::SLOW_PAGE_TIMEOUT, Duration::max)
}

impl SiteCheck {
    /// Returns `None` for any other kind of check.
    pub(super) fn new(
        check: &Check,
        slow_page_limit: Duration,
        description: Description,
    ) -> Option<Self> {
        let CheckKind::Http { url } = &check.kind else { return None };
        let address = loopback_target(&check.kind);

        (check.effect == CheckEffect::Comparative).then(|| Self {
            observer: Observer::new(url.clone(), Purpose::Site, address, description),
            timeout: check.timeout,
            response_limit: slow_page_limit.max(check.timeout),
        })
    }

    /// Returns the result for the core, and its description for operators.
    pub(super) async fn attempt(&self) -> (RunOutcome, Result<(), CheckError>) {
        let report = self.observer.observe(self.timeout, self.response_limit).await;
        let outcome = report.judgement.outcome(report.response.reply());
        (outcome, CheckError::result_of(report, self.timeout))
    }

    /// Starts a run every interval, as far as the open ones allow, and reports the results in that order.
    pub(super) async fn repeat(
        self,
        mut reporter: Reporter,
        mut run_now: watch::Receiver<()>,
    ) -> Result<(), Stopped> {
        let run = || async { (clock::now(), self.attempt().await) };

        let Check { interval, is_paced, fall, .. } = reporter.check;
        let mut pacing = Pacing::new(
            interval,
            reporter.reasons.pace().filter(|_| is_paced),
            u128::from(fall) + 1,
        );
        let mut running = FuturesOrdered::new();
        let mut deadlines = VecDeque::new();
        loop {
            // If a backend's packets are dropped, the run has no result for seconds.
            let deadline = deadlines.front().copied();
            let becomes_late = async {
                sleep_until(deadline?).await;
                Some(())
            };

            tokio::select! {
                () = pacing.next(running.len()) => {
                    running.push_back(run());
                    deadlines.push_back(Instant::now() + self.timeout);
                }
                Some(()) = becomes_late, if reporter.site_state == SiteState::Answering => {
                    reporter.set_site_state(SiteState::Late);
                }
                Ok(()) = run_now.changed(), if running.is_empty() => pacing.hurry(),
                Some((began, (outcome, result))) = running.next() => {
                    deadlines.pop_front();
                    let has_succeeded = matches!(outcome, RunOutcome::Accepted(status) if status.is_success());
                    if !has_succeeded && reporter.reasons.is_outdated(&reporter.check).await {
                        continue;
                    }
                    reporter.reasons.set_certificate(reporter.id, self.observer.certificate());
                    reporter.describe_run(began, &result, None).await?;

                    let (check, took) = (reporter.id, clock::now().since(began));
                    pacing.is_slow = took > interval;
                    let refusal = reporter.refusal(&result).filter(|_| outcome == RunOutcome::Failed);
                    reporter.send(refusal.unwrap_or(Input::ComparativeResult { check, outcome, took })).await?;
                }
            }
        }
    }
}

/// The outcome of a comparative check that sends no HTTP request.
pub(super) fn outcome(
    check: &Check,
    result: &Result<(), CheckError>,
    description: &Description,
) -> RunOutcome {
    let reply = match result {
        Ok(()) => Reply::Passed,
        Err(CheckError::Timeout(_)) => Reply::Silent,
        Err(error) if error.is_local() => Reply::NotSent,
        Err(_) => Reply::Broken,
    };
    let observation = Observation { is_late: reply == Reply::Silent, ..Observation::of(reply) };

    let may_pass_balancer = check.host().is_none() || loopback_target(&check.kind).is_some();
    judge(Purpose::Site, &observation, &description.facts(may_pass_balancer)).outcome(reply)
}
