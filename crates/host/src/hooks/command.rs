//! One command: run to its end, or to that of its time.

use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use vipward_sys::process::{self, End, Heard, Leftovers};

use super::{Limits, Outcome};

/// So many bytes of what a command says are kept: its last.
pub(super) const KEPT: usize = 2 << 10;

/// Runs a command to its end, or to the end of its time, or until `ending`.
pub(super) async fn run(
    argv: &[String],
    environment: &[(&'static str, String)],
    limits: Limits,
    ending: &CancellationToken,
) -> (Outcome, Duration, String) {
    let began = Instant::now();
    let Limits { run, grace, .. } = limits;
    let (most, leftovers, heard) = (u64::MAX, Leftovers::Left, Heard::All);
    let limits = process::Limits { run, grace, most, leftovers, heard };
    let (end, said) = process::run(argv, environment, KEPT, limits, ending).await;
    let outcome = match end {
        End::Exited(status) if status.success() => Outcome::Ok,
        End::Exited(status) => Outcome::Failed(status),
        End::Ended(why) => Outcome::Timeout { why },
        End::Full => Outcome::Timeout { why: "it said too much" },
        End::NotStarted(error) => Outcome::NotStarted(error),
    };
    (outcome, began.elapsed(), said.text())
}
