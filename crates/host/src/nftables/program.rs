//! Runs the `nft` program.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use vipward_sys::process::{self, CaptureMode, OrphanPolicy, ProcessLimits, ProcessOutcome};

/// The timeout for `nft`, which takes milliseconds unless the machine is overloaded.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(3);
/// How much of the output of `nft` is kept.
const MAX_OUTPUT_BYTES: usize = 16 << 10;

/// Applies the commands in one transaction. The error is a sentence for the operator.
pub(crate) async fn run_nft(commands: &str) -> Result<(), String> {
    // `nft` joins its arguments. A single one would limit the size of the rules.
    let command: Vec<String> =
        std::iter::once("nft").chain(commands.split_inclusive('\n')).map(str::to_owned).collect();
    let limits = ProcessLimits {
        timeout: COMMAND_TIMEOUT,
        grace_period: Duration::from_millis(100),
        max_output_bytes: 4 << 20,
        orphans: OrphanPolicy::Kill,
        capture: CaptureMode::Combined,
    };

    let never = CancellationToken::new();
    let (outcome, output) = process::run(&command, &[], MAX_OUTPUT_BYTES, limits, &never).await;

    Err(match outcome {
        ProcessOutcome::Exited(status) if status.success() => return Ok(()),
        ProcessOutcome::Exited(_) => {
            format!(
                "nft failed: {}",
                output.text().reveal().lines().take(2).collect::<Vec<_>>().join(" in: ")
            )
        }
        ProcessOutcome::Terminated(why) => format!("nft: {why}"),
        ProcessOutcome::OutputLimitExceeded => "nft printed too much output".into(),
        ProcessOutcome::NotStarted(error) => {
            format!("nft cannot be run: {error}; install nftables")
        }
    })
}
