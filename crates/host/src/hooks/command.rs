//! Runs one hook command with a timeout.
//!
//! At the timeout, the process group gets SIGTERM, and SIGKILL 2 s later. If a command finishes in time, its background
//! processes keep running.

use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use vipward_sys::process::{self, CaptureMode, OrphanPolicy, ProcessOutcome};

use super::{HookOutcome, HookTimeouts};

/// How many trailing bytes of a command's output are kept.
pub(super) const MAX_OUTPUT_BYTES: usize = 2 << 10;

/// Runs a command until it exits, times out, or `ending` is cancelled.
pub(crate) async fn run(
    argv: &[String],
    environment: &[(&'static str, String)],
    limits: HookTimeouts,
    ending: &CancellationToken,
) -> (HookOutcome, Duration, String) {
    let began = Instant::now();
    let HookTimeouts { run, grace, .. } = limits;
    let (most, leftovers, heard) = (u64::MAX, OrphanPolicy::Keep, CaptureMode::Combined);
    let limits = process::ProcessLimits {
        timeout: run,
        grace_period: grace,
        max_output_bytes: most,
        orphans: leftovers,
        capture: heard,
    };

    let (end, output) = process::run(argv, environment, MAX_OUTPUT_BYTES, limits, ending).await;
    let outcome = match end {
        ProcessOutcome::Exited(status) if status.success() => HookOutcome::Ok,
        ProcessOutcome::Exited(status) => HookOutcome::Failed(status),
        ProcessOutcome::Terminated(why) => HookOutcome::Timeout { why },
        ProcessOutcome::OutputLimitExceeded => {
            HookOutcome::Timeout { why: "it exceeded the output limit" }
        }
        ProcessOutcome::NotStarted(error) => HookOutcome::NotStarted(error),
    };
    (outcome, began.elapsed(), output.text().reveal().to_owned())
}
