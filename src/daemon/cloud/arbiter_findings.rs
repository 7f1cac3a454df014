//! Tests the arbiter's storage for `vipward check --cloud`, with or without a running daemon.

use std::time::Duration;

use vipward_admin::api::{CheckFinding, FindingSeverity};
use vipward_aws::arbiter::{self, Arbiter};
use vipward_core::WriteBudget;

pub(crate) async fn arbiter_findings(
    arbiter: &Arbiter,
    budget: Option<WriteBudget>,
    ready_timeout: Duration,
) -> Vec<CheckFinding> {
    let problem = match arbiter.wait_ready(ready_timeout).await {
        true => arbiter.preflight().await,
        false => Some(arbiter::NO_REGION_MESSAGE.into()),
    };
    let (severity, message) = match problem {
        Some(problem) => {
            (FindingSeverity::Error, format!("{}: {problem}", arbiter::UNUSABLE_PREFIX))
        }
        None => (FindingSeverity::Ok, arbiter::USABLE_MESSAGE.to_owned()),
    };

    let slow = budget.zip(arbiter.write_time()).and_then(|(budget, took)| budget.warning(took));
    let warning = slow.map(|message| CheckFinding { severity: FindingSeverity::Warning, message });
    std::iter::once(CheckFinding { severity, message }).chain(warning).collect()
}
