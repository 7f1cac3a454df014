//! Passes the results of one check to the core, the status and the log.

use tokio::sync::mpsc;
use vipward_config::Check;
use vipward_core::{CheckId, Input, RunOutcome, Timestamp};

use super::balancer::{health_listener, loopback_target};
use super::{CheckError, Excuse, FailureReasons, LastRun};

/// The core has stopped, and accepts no more results.
pub(super) struct Stopped;

/// How well the site answers a comparative check, from best to worst.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum SiteState {
    Answering,
    Late,
    Failing,
}

pub(super) struct Reporter {
    pub(super) id: CheckId,
    pub(super) check: Check,
    pub(super) inputs: mpsc::Sender<Input>,
    pub(super) reasons: FailureReasons,
    /// Whether the last run passed; `None` before the first result.
    pub(super) has_passed: Option<bool>,
    pub(super) site_state: SiteState,
    /// When a limit of the load balancer last rejected a run.
    limited_at: Option<Timestamp>,
    /// The failure reason that the core has.
    reported_reason: Option<String>,
}

impl Reporter {
    pub(super) fn new(
        id: CheckId,
        check: Check,
        inputs: mpsc::Sender<Input>,
        reasons: FailureReasons,
    ) -> Self {
        let reporter = Self {
            id,
            check,
            inputs,
            reasons,
            has_passed: None,
            site_state: SiteState::Answering,
            limited_at: None,
            reported_reason: None,
        };
        reporter.set_last_run(None, None);
        reporter
    }

    /// Records the details of a run. This must precede its result, which makes the status refer to them.
    pub(super) async fn describe_run(
        &mut self,
        began: Timestamp,
        result: &Result<(), CheckError>,
        excuse: Option<Excuse>,
    ) -> Result<(), Stopped> {
        let failure = result.as_ref().err().filter(|error| !error.is_tolerated());
        let has_passed = failure.is_none();
        self.reasons.set(self.id, result.as_ref().err());
        if matches!(result, Err(CheckError::Limited)) && self.limited_at.replace(began).is_none() {
            tracing::warn!(
                check = self.check.name,
                "the load balancer's limit for each client rejects the check"
            );
        }
        self.set_last_run(excuse, has_passed.then_some(began));

        if self.has_passed.replace(has_passed) != Some(has_passed) {
            match failure {
                None => tracing::info!(check = self.check.name, "the check passes"),
                Some(error) => {
                    tracing::warn!(check = self.check.name, error = %error.describe().full(), "the check fails")
                }
            }
        }

        // Peers receive the reason, so that they can explain why this node cannot take over.
        let reason = self.reasons.get(self.id);
        if self.reported_reason != reason {
            let input = Input::CheckReason {
                check: self.id,
                reason: reason.as_deref().map(Into::into),
                is_runnable: self.reasons.is_runnable(self.id),
            };
            self.send(input).await?;
            self.reported_reason = reason;
        }
        Ok(())
    }

    /// The input for a run whose connection a listener of the load balancer has refused.
    pub(super) fn refusal(&self, result: &Result<(), CheckError>) -> Option<Input> {
        result.as_ref().err().filter(|error| error.is_refusal())?;
        let balancer = self.reasons.balancer()?;

        let target = loopback_target(&self.check.kind);
        let address = target.or_else(|| health_listener(&self.check, &balancer))?;
        let is_listener = balancer.listeners_at(address).next().is_some();
        is_listener.then_some(Input::ConnectionRefused { check: self.id, port: address.port() })
    }

    pub(super) fn set_site_state(&mut self, state: SiteState) {
        if state > std::mem::replace(&mut self.site_state, state) {
            self.reasons.report_site_trouble();
        }
    }

    pub(super) async fn send(&mut self, input: Input) -> Result<(), Stopped> {
        if let Input::ComparativeResult { outcome, .. } = input {
            self.set_site_state(match outcome {
                RunOutcome::Passed | RunOutcome::Accepted(_) => SiteState::Answering,
                RunOutcome::Inconclusive => SiteState::Late,
                RunOutcome::Failed
                | RunOutcome::Unavailable
                | RunOutcome::Maintenance
                | RunOutcome::Queued => SiteState::Failing,
            });
        }
        self.inputs.send(input).await.map_err(|_| Stopped)
    }

    fn set_last_run(&self, excuse: Option<Excuse>, passed_at: Option<Timestamp>) {
        let (effect, port, limited_at) = (self.check.effect, self.check.port(), self.limited_at);
        self.reasons.set_last_run(self.id, LastRun { effect, port, excuse, passed_at, limited_at });
    }
}
