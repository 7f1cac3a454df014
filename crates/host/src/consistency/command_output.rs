//! Collects command output and package versions for comparison, and runs repair commands.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use vipward_manifest::{ExternalInputs, ExternalResult, MAX_ENTRY_OUTPUT_SIZE};
use vipward_sys::process::{self, CaptureMode, OrphanPolicy, ProcessLimits, ProcessOutcome};
use vipward_sys::redaction::{Redacted, command_name};
use vipward_sys::terminal::printable;

use super::Settings;

/// The time between asking a command to terminate and killing it.
const KILL_DELAY: Duration = Duration::from_secs(1);
/// How many trailing lines of a failed command's output are reported.
const MAX_ERROR_LINES: usize = 2;
/// A command that prints more than this is assumed never to exit.
const MAX_OUTPUT_BYTES: u64 = 8 << 20;
/// How much output is kept from a package manager or a repair command.
const MAX_CAPTURED_BYTES: usize = 4 << 10;

/// Runs all commands and queries all package versions, concurrently.
pub(super) async fn outside(settings: &Settings, within: Duration) -> ExternalInputs {
    let commands = settings.commands.iter().map(|argv| async {
        let printed = output(argv, MAX_ENTRY_OUTPUT_SIZE + 1, within, OrphanPolicy::Kill).await;
        (argv.join(" "), printed)
    });
    let packages = settings.packages.iter().map(|package| async {
        let version = version(package, within).await;
        (package.clone(), version)
    });

    let (commands, packages) = tokio::join!(
        futures_util::future::join_all(commands),
        futures_util::future::join_all(packages)
    );
    ExternalInputs {
        shared: settings.shared.clone(),
        commands: commands.into_iter().collect(),
        packages: packages.into_iter().collect(),
    }
}

/// Returns the interleaved stdout and stderr of a command, if it succeeds.
async fn output(
    argv: &[String],
    kept: usize,
    within: Duration,
    leftovers: OrphanPolicy,
) -> ExternalResult<Vec<u8>> {
    // A command that exceeds this limit fails, and none of its output is used.
    let most = u64::try_from(kept).unwrap_or(u64::MAX).max(MAX_OUTPUT_BYTES);
    let limits = ProcessLimits {
        timeout: within,
        grace_period: KILL_DELAY,
        max_output_bytes: most,
        orphans: leftovers,
        capture: CaptureMode::Combined,
    };

    let (end, captured) = process::run(argv, &[], kept, limits, &CancellationToken::new()).await;
    match end {
        ProcessOutcome::Exited(status) if status.success() => Ok(captured.bytes()),
        ProcessOutcome::Exited(status) => Err(Redacted::quoting(
            &format!("it failed ({status})"),
            &captured.text().map(last_lines),
        )),
        ProcessOutcome::Terminated(_) => Err(format!("it timed out after {within:?}").into()),
        ProcessOutcome::OutputLimitExceeded => {
            Err(format!("it printed more than {} MiB", most >> 20).into())
        }
        ProcessOutcome::NotStarted(error) => Err(format!("it could not be run: {error}").into()),
    }
}

/// Runs a command of a repair.
///
/// # Errors
///
/// The program and the way in which it failed. Operators also see its arguments, and the end of its output.
pub async fn succeed(argv: &[String], within: Duration) -> Result<(), Redacted> {
    // The command may start a load balancer, so its descendants are not killed.
    let done = output(argv, MAX_CAPTURED_BYTES, within, OrphanPolicy::Keep).await;
    done.map(drop).map_err(|why| {
        Redacted::new(
            format!("{}: {why}", command_name(argv)),
            format!("{}: {}", argv.join(" "), why.full()),
        )
    })
}

/// The last lines of the output, which usually contain the error. The final line alone often only reports that the
/// command failed.
fn last_lines(text: &str) -> String {
    let mut lines: Vec<&str> = text
        .lines()
        .rev()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .take(MAX_ERROR_LINES)
        .collect();
    lines.reverse();
    printable(&lines.join("; "))
}

/// The installed version, by whichever package manager knows the package.
async fn version(package: &str, within: Duration) -> ExternalResult<String> {
    let ask = |argv: [&str; 4]| argv.map(str::to_owned);
    let by_dpkg = ask(["dpkg-query", "-W", "-f=${Version}", package]);
    let by_rpm = ask(["rpm", "-q", "--qf=%{VERSION}-%{RELEASE}", package]);
    let mut failed = Redacted::default();
    for argv in [by_dpkg, by_rpm] {
        match output(&argv, MAX_CAPTURED_BYTES, within, OrphanPolicy::Kill).await {
            Ok(bytes) if !bytes.is_empty() => {
                return Ok(String::from_utf8_lossy(&bytes).trim().to_owned());
            }
            Ok(_) => failed = "it is not installed".into(),
            Err(why) if failed.public().is_empty() => failed = why,
            Err(_) => {}
        }
    }
    Err(failed)
}
