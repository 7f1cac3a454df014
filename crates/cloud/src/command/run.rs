//! Runs an external program once: builds its arguments and environment, enforces the timeout, and classifies the exit
//! status.

use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use vipward_core::{AddressId, CallOutcome, Condition, GroupId, Term};
use vipward_sys::process::{self, CaptureMode, OrphanPolicy, ProcessLimits, ProcessOutcome};
use vipward_sys::redaction::Private;

use super::output::{Failure, error, last_line, lines, retry_after};
use super::settings::{Address, Settings};

/// Limit on a program's output. Printing more to stdout is an error.
const MAX_OUTPUT_BYTES: usize = 16 << 10;

/// The subcommand that a program is run with.
#[derive(Clone, Copy, Debug)]
pub(super) enum Subcommand<'a> {
    Observe,
    Claim(&'a Condition),
    Release(&'a str),
    Prove,
}

impl Subcommand<'_> {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Observe => "observe",
            Self::Claim(_) => "claim",
            Self::Release(_) => "release",
            Self::Prove => "prove",
        }
    }
}

/// One run of a program, with all of its inputs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Invocation<'a> {
    pub(super) address: &'a Address,
    pub(super) verb: Subcommand<'a>,
    pub(super) group: &'a str,
    pub(super) node: &'a str,
    pub(super) cloud_id: &'a str,
    /// The term of the master that claims or releases the address.
    pub(super) term: Option<Term>,
    pub(super) within: Duration,
}

/// A program's output lines without the request ID line, and the request ID.
pub(super) type ProgramResult = (Result<Vec<String>, Failure>, Option<Arc<str>>);

impl<'a> Invocation<'a> {
    /// Prepares a run for a configured address. Returns `None` if no program manages the address.
    pub(super) fn of(
        settings: &'a Settings,
        group: GroupId,
        address: AddressId,
        verb: Subcommand<'a>,
    ) -> Option<Self> {
        Some(Self {
            address: settings.address(group, address)?,
            verb,
            group: &settings.groups.get(group.index())?.name,
            node: settings.own_name(),
            cloud_id: settings.own_id(),
            term: None,
            within: match verb {
                Subcommand::Claim(_) | Subcommand::Release(_) => settings.move_timeout,
                Subcommand::Observe | Subcommand::Prove => settings.call_timeout,
            },
        })
    }

    pub(super) fn under(self, term: Term) -> Self {
        Self { term: Some(term), ..self }
    }

    fn argv(&self) -> Vec<String> {
        let mut argv = self.address.program.clone();
        argv.extend([self.verb.name().to_owned(), self.address.id.clone()]);
        argv
    }

    /// Every variable is always set, so that a script can treat unset variables as errors.
    fn environment(&self) -> Vec<(&'static str, String)> {
        let (only, held) = match self.verb {
            Subcommand::Claim(Condition::Always) => ("always", ""),
            Subcommand::Claim(Condition::Free) => ("free", ""),
            Subcommand::Claim(Condition::Unchanged(held)) => ("unchanged", &*held.0),
            Subcommand::Release(held) => ("", held),
            Subcommand::Observe | Subcommand::Prove => ("", ""),
        };
        let credentials = std::env::var("CREDENTIALS_DIRECTORY").unwrap_or_default();

        vec![
            ("VIPWARD_GROUP", self.group.to_owned()),
            ("VIPWARD_NODE", self.node.to_owned()),
            ("VIPWARD_CLOUD_ID", self.cloud_id.to_owned()),
            ("VIPWARD_TERM", self.term.map_or_else(String::new, |term| term.0.to_string())),
            ("VIPWARD_ONLY", only.to_owned()),
            ("VIPWARD_HELD", held.to_owned()),
            ("VIPWARD_TIMEOUT_MS", self.within.as_millis().to_string()),
            ("LANG", "C".to_owned()),
            ("CREDENTIALS_DIRECTORY", credentials),
        ]
    }

    /// Runs the program. Dropping the future kills its process group.
    pub(super) async fn run(self) -> ProgramResult {
        self.run_with(&[], OrphanPolicy::Kill).await
    }

    /// Like [`Self::run`], with `variables` overriding the standard environment.
    pub(super) async fn run_with(
        self,
        variables: &[(&'static str, String)],
        leftovers: OrphanPolicy,
    ) -> ProgramResult {
        let limits = ProcessLimits {
            timeout: self.within,
            grace_period: Duration::ZERO,
            max_output_bytes: MAX_OUTPUT_BYTES as u64,
            orphans: leftovers,
            capture: CaptureMode::Combined,
        };
        let mut environment = self.environment();
        environment.extend(variables.iter().cloned());

        let never = CancellationToken::new();
        let (end, stdout, errors) =
            process::run_split_output(&self.argv(), &environment, MAX_OUTPUT_BYTES, limits, &never)
                .await;

        let too_much = stdout.total_bytes > MAX_OUTPUT_BYTES as u64;
        let (lines, request_id) = lines(stdout.text().reveal());
        let ended = match end {
            ProcessOutcome::Exited(_) if too_much => Err(error("exceeded the output limit")),
            ProcessOutcome::Exited(status) => of_status(status, &lines, &errors.text()),
            ProcessOutcome::Terminated(_) => Err(CallOutcome::Timeout.into()),
            ProcessOutcome::OutputLimitExceeded => Err(error("exceeded the output limit")),
            ProcessOutcome::NotStarted(cause) => Err(error(format!("cannot be run: {cause}"))),
        };
        (ended.map(|()| lines), request_id)
    }
}

/// Classifies the exit status of a program that vipward did not terminate.
fn of_status(status: ExitStatus, lines: &[String], errors: &Private) -> Result<(), Failure> {
    let outcome = match status.code() {
        Some(0) => return Ok(()),
        Some(10) => CallOutcome::Refused { code: status.to_string().into() },
        Some(11) => CallOutcome::Denied { code: status.to_string().into() },
        Some(12) => CallOutcome::Throttled { retry_after: retry_after(lines) },
        Some(13) => CallOutcome::Busy,
        Some(_) | None => CallOutcome::Error { what: format!("ended with {status}").into() },
    };
    Err(Failure { outcome, output: errors.map(|text| last_line(text).unwrap_or_default()) })
}

/// Describes an outcome as the predicate of a sentence whose subject is the program.
pub(super) fn describe_outcome(outcome: &CallOutcome) -> String {
    match outcome {
        CallOutcome::Ok(_) => "succeeded".to_owned(),
        CallOutcome::NotStarted => "was not started".to_owned(),
        CallOutcome::Refused { code } => format!("refused the call ({code})"),
        CallOutcome::Denied { code } => {
            format!("reports that a permission is missing ({code}); grant that permission to its token")
        }
        CallOutcome::Throttled { .. } => "reports that it is rate limited".to_owned(),
        CallOutcome::Busy => "reports that a different operation is in progress".to_owned(),
        CallOutcome::Timeout => "exceeded cloud.call_timeout (cloud.move_timeout for a claim or release), and was killed".to_owned(),
        CallOutcome::Error { what } => what.to_string(),
    }
}
