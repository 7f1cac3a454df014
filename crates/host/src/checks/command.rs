//! The command check: passes if the program exits with status 0. Operators see its last line of stderr.
//!
//! When the command exits, any remaining child processes are killed.

use std::io;
use std::path::Path;
use std::time::Duration;

use rustix::io::Errno;
use tokio_util::sync::CancellationToken;
use vipward_sys::netlink::is_errno;
use vipward_sys::process::{self, CaptureMode, OrphanPolicy, ProcessLimits, ProcessOutcome};
use vipward_sys::redaction::{Private, Redacted, program_name};
use vipward_sys::terminal::escape;

use super::CheckError;

/// How many trailing bytes of stderr are kept.
const MAX_STDERR_BYTES: usize = 512;
/// Effectively unlimited: the check's own timeout drops the future first.
const FALLBACK_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);
const LIMITS: ProcessLimits = ProcessLimits {
    timeout: FALLBACK_TIMEOUT,
    grace_period: Duration::ZERO,
    max_output_bytes: u64::MAX,
    // Otherwise, processes could accumulate with each run until no new one can start.
    orphans: OrphanPolicy::Kill,
    capture: CaptureMode::StderrOnly,
};

/// Directories that the systemd sandbox hides from child processes, each with the responsible directive.
const SANDBOXED_DIRECTORIES: [(&str, &str); 5] = [
    ("/home/", "ProtectHome"),
    ("/root/", "ProtectHome"),
    ("/run/user/", "ProtectHome"),
    ("/tmp/", "PrivateTmp"),
    ("/var/tmp/", "PrivateTmp"),
];

/// Describes a program that cannot be started.
pub(super) fn describe_start_failure(program: &Private, error: &io::Error) -> Redacted {
    let (program, name) = (program.reveal(), program_name(program.reveal()));
    let full = format!("{program} cannot be run: {error}{}", hint(program, error));
    match name == program {
        true => full.into(),
        false => Redacted::new(format!("{name} ... cannot be run: {error}"), full),
    }
}

/// Advice to append to the error of a program that cannot be started.
#[allow(clippy::wildcard_enum_match_arm, reason = "the kinds of I/O errors are an open list")]
fn hint(program: &str, error: &io::Error) -> String {
    let hidden = SANDBOXED_DIRECTORIES.iter().find(|(directory, _)| program.starts_with(directory));
    if let Some((directory, wall)) = hidden {
        return format!(
            "; vipward's systemd unit hides {directory} ({wall}): move the program elsewhere, such as /usr/local/bin"
        );
    }

    let is_there = Path::new(program).exists();
    match error.kind() {
        _ if Path::new(program).is_dir() => "; it is a directory".to_owned(),
        io::ErrorKind::NotFound if is_there => {
            "; the interpreter in its first line is missing, or it has Windows line endings (`sed -i 's/\\r$//'`)"
                .to_owned()
        }
        io::ErrorKind::NotFound if program.contains('/') => "; correct the path, or install it".to_owned(),
        io::ErrorKind::NotFound => {
            "; it is not in the service's PATH: install it, or use its full path".to_owned()
        }
        io::ErrorKind::PermissionDenied => {
            format!("; vipward's user needs access to it and its directory: `chmod a+rx {program}`")
        }
        _ if is_errno(error, Errno::NOEXEC) => {
            "; a script must begin with an interpreter line, such as #!/bin/sh".to_owned()
        }
        _ => String::new(),
    }
}

/// A program and its arguments.
pub(super) struct CommandCheck {
    pub(super) argv: Vec<String>,
    pub(super) remark: Option<String>,
}

impl CommandCheck {
    /// Runs the program. Dropping the future kills its process group.
    pub(super) async fn run(&self) -> Result<(), CheckError> {
        self.run_with(&[]).await
    }

    /// Like [`Self::run`], with these environment variables.
    pub(super) async fn run_with(
        &self,
        environment: &[(&'static str, String)],
    ) -> Result<(), CheckError> {
        let never = CancellationToken::new();
        let (end, stderr) =
            process::run(&self.argv, environment, MAX_STDERR_BYTES, LIMITS, &never).await;

        match end {
            ProcessOutcome::Exited(status) if status.success() => Ok(()),
            ProcessOutcome::Exited(status) => {
                let stderr = stderr.text();
                // The last line usually has the reason.
                let last = stderr.reveal().lines().rfind(|line| !line.trim().is_empty());
                let last = last.map(|line| escape(line.trim()));
                let parts = last.into_iter().map(|last| format!(": {last}"));
                let remark = self.remark.iter().map(|remark| format!("; {remark}"));
                Err(CheckError::Exit {
                    status,
                    detail: Private::new(parts.chain(remark).collect::<String>()),
                })
            }
            ProcessOutcome::Terminated(why) => Err(std::io::Error::other(why).into()),
            ProcessOutcome::OutputLimitExceeded => {
                Err(std::io::Error::other("it exceeded the output limit").into())
            }
            ProcessOutcome::NotStarted(error) => {
                let program = Private::new(self.argv.first().cloned().unwrap_or_default());
                Err(CheckError::NotRun { program, error })
            }
        }
    }
}
