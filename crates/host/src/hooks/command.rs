//! Runs one hook command with a timeout.

use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use vipward_sys::process::{self, End, Heard, Leftovers};

use super::{HookOutcome, HookTimeouts};

/// How many trailing bytes of a command's output are kept.
pub(super) const MAX_OUTPUT_BYTES: usize = 2 << 10;

/// Runs a command until it exits, times out, or `ending` is cancelled.
pub(super) async fn run(
    argv: &[String],
    environment: &[(&'static str, String)],
    limits: HookTimeouts,
    ending: &CancellationToken,
) -> (HookOutcome, Duration, String) {
    let began = Instant::now();
    let HookTimeouts { run, grace, .. } = limits;
    let (most, leftovers, heard) = (u64::MAX, Leftovers::Left, Heard::All);
    let limits = process::Limits { run, grace, most, leftovers, heard };
    let (end, output) = process::run(argv, environment, MAX_OUTPUT_BYTES, limits, ending).await;
    let outcome = match end {
        End::Exited(status) if status.success() => HookOutcome::Ok,
        End::Exited(status) => HookOutcome::Failed(status),
        End::Ended(why) => HookOutcome::Timeout { why },
        End::Full => HookOutcome::Timeout { why: "it said too much" },
        End::NotStarted(error) => HookOutcome::NotStarted(error),
    };
    (outcome, began.elapsed(), output.text())
}
