//! Event-driven detection of a service's exit, for `process` and `unit` checks that have a grace period.
//!
//! An event (a pidfd becomes readable, or systemd sends a signal) only triggers an extra run of the check. Reloads and
//! binary upgrades cause events too, and that run then finds the service alive.
//!
//! A `process` check passes until the last worker has exited, whereas a unit is down from the beginning of a graceful
//! stop.

use std::future::pending;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use vipward_sys::systemd::UnitError;

use super::{CheckError, FailureReasons, Runner};

/// How often the check runs during a grace period, because no event announces a new process.
const RUNS_PER_GRACE: u32 = 10;
const MIN_PAUSE: Duration = Duration::from_millis(10);

/// Whether a run found the service gone. A timeout or an unreachable bus is no evidence of that.
pub(super) fn is_exit(result: &Result<(), CheckError>) -> bool {
    matches!(result, Err(CheckError::NoProcess | CheckError::Unit(UnitError::Inactive { .. })))
}

impl Runner {
    /// Completes when the service that the last run found may have exited. Cancel-safe.
    pub(super) async fn exit_event(&mut self) {
        if let Self::Process(check) = self {
            check.exited().await;
        } else if let Self::Unit(check) = self {
            check.changed().await;
        } else {
            pending().await
        }
    }

    /// Runs the check, and repeats it for up to `grace` while the service is gone. Returns the last result.
    pub(super) async fn attempt_with_grace(
        &mut self,
        limit: Duration,
        grace: Duration,
        reasons: &FailureReasons,
    ) -> Result<(), CheckError> {
        let end = Instant::now() + grace;
        let mut restart = None;
        loop {
            let began = Instant::now();
            let result = self.attempt(limit).await;
            if began >= end || !is_exit(&result) {
                return result;
            }

            restart.get_or_insert_with(|| reasons.begin_restart());
            sleep_until(end.min(began + MIN_PAUSE.max(grace / RUNS_PER_GRACE))).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use tokio::process::{Child, Command};
    use tokio::sync::{mpsc, watch};
    use tokio::time::timeout;
    use tokio_util::task::AbortOnDropHandle;
    use vipward_core::{CheckId, Input};
    use vipward_test_support::sample_config::config_with;

    use super::super::{BridgeStatus, Reporter, Stopped, repeat};
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(30);
    const FALL: usize = 3;

    /// A `process` check of a program that only this test runs. After the first run, only events trigger runs.
    struct Watched {
        program: PathBuf,
        inputs: mpsc::Receiver<Input>,
        reasons: FailureReasons,
        _check: AbortOnDropHandle<Result<(), Stopped>>,
        _directory: tempfile::TempDir,
    }

    impl Watched {
        /// Starts `processes` processes and then the check, and waits for its first result.
        async fn start(keys: &str, processes: usize) -> (Self, Vec<Child>) {
            let directory = tempfile::tempdir().unwrap();
            let program = directory.path().join(format!("lb{:x}", getrandom::u32().unwrap()));
            std::os::unix::fs::symlink("/bin/sh", &program).unwrap();
            let children = (0..processes).map(|_| spawn(&program)).collect();

            let keys = format!("process = {program:?}\n{keys}");
            let text = config_with("http = \"http://127.0.0.1:80/healthz\"", &keys);
            let mut check = vipward_config::parse(&text, "vipward.toml").unwrap().checks.remove(0);
            (check.interval, check.timeout, check.fall) = (PATIENCE * 100, PATIENCE, FALL as u32);

            let (sender, inputs) = mpsc::channel(16);
            let (reasons, run_now) = (FailureReasons::default(), watch::channel(()).1);
            let bridge = watch::channel(BridgeStatus::default()).1;
            let reporter = Reporter::new(CheckId(0), check, sender, reasons.clone());
            let task = repeat(reporter, Duration::ZERO, run_now, bridge);
            let _check = AbortOnDropHandle::new(tokio::spawn(task));

            let mut watched = Self { program, inputs, reasons, _check, _directory: directory };
            assert_eq!(watched.next(PATIENCE).await, Some(true));
            (watched, children)
        }

        async fn next(&mut self, within: Duration) -> Option<bool> {
            loop {
                let input = timeout(within, self.inputs.recv()).await.ok()?;
                if let Input::CheckResult { passed, .. } = input.unwrap() {
                    return Some(passed);
                }
            }
        }

        async fn reports_nothing(&mut self) {
            assert_eq!(self.next(Duration::from_millis(300)).await, None);
        }

        async fn fails(&mut self) {
            for _ in 0..FALL {
                assert_eq!(self.next(PATIENCE).await, Some(false));
            }
        }
    }

    /// A shell that waits for input.
    fn spawn(program: &std::path::Path) -> Child {
        let mut command = Command::new(program);
        let child = command.stdin(std::process::Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        // `spawn` can return before the kernel has renamed the process.
        let comm = format!("/proc/{}/comm", child.id().unwrap());
        while !program.ends_with(std::fs::read_to_string(&comm).unwrap().trim_end()) {
            std::thread::yield_now();
        }
        child
    }

    #[tokio::test]
    async fn only_the_exit_of_the_last_process_fails_the_check() {
        let (mut watched, mut processes) = Watched::start("grace = \"0s\"", 2).await;
        processes[0].kill().await.unwrap();
        watched.reports_nothing().await;
        processes[1].kill().await.unwrap();
        watched.fails().await;
    }

    #[tokio::test]
    async fn a_process_that_is_replaced_without_a_gap_is_never_missed() {
        let (mut watched, mut processes) = Watched::start("grace = \"0s\"", 1).await;
        for _ in 0..200 {
            let mut old = std::mem::replace(&mut processes[0], spawn(&watched.program));
            old.kill().await.unwrap();
        }
        watched.reports_nothing().await;
        processes[0].kill().await.unwrap();
        watched.fails().await;
    }

    #[tokio::test]
    async fn a_restart_within_the_grace_period_is_not_reported() {
        let (mut watched, mut processes) = Watched::start("grace = \"3s\"", 1).await;
        processes[0].kill().await.unwrap();
        watched.reports_nothing().await;
        assert!(watched.reasons.is_restarting());
        let mut restarted = spawn(&watched.program);
        assert_eq!(watched.next(Duration::from_secs(3)).await, None);
        assert!(!watched.reasons.is_restarting());

        let killed = Instant::now();
        restarted.kill().await.unwrap();
        watched.fails().await;
        assert!(killed.elapsed() >= Duration::from_secs(3));
    }

    #[tokio::test]
    async fn without_a_grace_period_an_exit_waits_for_the_interval() {
        let (mut watched, mut processes) = Watched::start("", 1).await;
        processes[0].kill().await.unwrap();
        watched.reports_nothing().await;
    }
}
