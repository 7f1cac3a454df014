//! Runs operator-configured commands for health checks, hooks and consistency checks.
//!
//! A command runs without a shell and in its own process group. It inherits only `PATH` from the daemon's environment,
//! which may contain cloud credentials.

use std::collections::VecDeque;
use std::fs;
use std::io::{self, PipeWriter};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe::Receiver;
use tokio::process::{Child, Command};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::keyed_lock::KeyedLock;
use crate::redaction::Private;

/// The longest interval between polls for the exit of a process.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long to wait for a killed process, which may be blocked on disk I/O.
const REAP_TIMEOUT: Duration = Duration::from_secs(1);
/// Allows one spawn per command at a time: spawning hangs if the executable's disk does not respond.
static SPAWN_LOCKS: KeyedLock = KeyedLock::new();
/// The maximum number of non-blocking reads after a process has exited. A pipe holds 64 KiB.
const MAX_FINAL_READS: usize = 32;

/// A running child process. Dropping it while it runs kills its whole process group.
pub struct ChildProcess {
    child: Child,
    /// `None` once the group's leader has been reaped, because the kernel may then reuse its PID.
    group: Option<Pid>,
}

impl ChildProcess {
    /// Spawns a process with an empty stdin, and sends the streams that `capture` selects to `output`. Spawning uses a
    /// separate thread, because reading the executable from disk may hang.
    pub async fn start(
        argv: &[String],
        environment: &[(&'static str, String)],
        output: PipeWriter,
        capture: CaptureMode,
    ) -> io::Result<Self> {
        let outlets = match capture {
            CaptureMode::Combined => [output.try_clone()?.into(), output.into()],
            CaptureMode::StderrOnly => [Stdio::null(), output.into()],
        };
        Self::start_into(argv, environment, outlets).await
    }

    /// Like [`Self::start`], with explicit destinations for stdout and stderr.
    async fn start_into(
        argv: &[String],
        environment: &[(&'static str, String)],
        outlets: [Stdio; 2],
    ) -> io::Result<Self> {
        let permit = SPAWN_LOCKS.lock(&argv.join(" ")).await;
        let (argv, environment) = (argv.to_vec(), environment.to_vec());
        let (sender, started) = oneshot::channel();
        let runtime = Handle::current();

        // Not one of the runtime's blocking threads: each additional thread in that pool retains more memory.
        std::thread::Builder::new().name("start".to_owned()).spawn(move || {
            let (_permit, _inside) = (permit, runtime.enter());
            let _ = sender.send(Self::start_now(&argv, &environment, outlets)); // An unclaimed child is killed.
        })?;
        started.await.map_err(io::Error::other)?
    }

    fn start_now(
        argv: &[String],
        environment: &[(&'static str, String)],
        [output, errors]: [Stdio; 2],
    ) -> io::Result<Self> {
        let Some((program, arguments)) = argv.split_first() else {
            return Err(io::Error::other("the command is empty"));
        };

        let mut command = Command::new(program);
        let path = crate::executable::search_path();
        command.args(arguments).process_group(0).kill_on_drop(true);
        command.env_clear().env("PATH", path).envs(environment.iter().cloned());
        command.stdin(Stdio::null()).stdout(output).stderr(errors);

        let child = command.spawn()?;
        let pid = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
        if let Some(pid) = pid
            && is_protected()
        {
            set_oom_score_adj(pid, 0);
        }
        Ok(Self { child, group: pid })
    }

    /// Waits for the process to exit.
    async fn wait(&mut self, orphans: OrphanPolicy) -> io::Result<ExitStatus> {
        if orphans == OrphanPolicy::Kill {
            self.ended().await;
            self.signal(Signal::KILL);
        }
        let status = self.child.wait().await;
        self.group = None;
        status
    }

    /// Sends `SIGTERM` to the process group, then `SIGKILL` once the leader has exited or `grace_period` has passed.
    pub async fn terminate(mut self, grace_period: Duration) {
        self.signal(Signal::TERM);
        let _ = timeout(grace_period, self.ended()).await; // It is killed either way.
        self.signal(Signal::KILL);
        if timeout(REAP_TIMEOUT, self.child.wait()).await.is_ok() {
            self.group = None;
        }
    }

    fn signal(&self, signal: Signal) {
        if let Some(group) = self.group {
            let _ = kill_process_group(group, signal); // The group may have just exited.
        }
    }

    /// Waits for the leader to exit, without reaping it: its PID must remain reserved, because it identifies the group.
    async fn ended(&self) {
        let Some(pid) = self.group else { return };
        let look = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let mut pause = POLL_INTERVAL / 20;
        while matches!(waitid(WaitId::Pid(pid), look), Ok(None)) {
            sleep(pause).await;
            pause = (pause * 2).min(POLL_INTERVAL);
        }
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}

/// Whether the OOM killer prefers other processes to this daemon.
fn is_protected() -> bool {
    let score = fs::read_to_string("/proc/self/oom_score_adj").unwrap_or_default();
    score.trim().parse::<i32>().is_ok_and(|score| score < 0)
}

/// Resets the OOM protection that a child has inherited, so that a leaking child is killed before the load balancer. A
/// process that may not do this does not have the protection either.
fn set_oom_score_adj(program: Pid, score: i32) {
    let path = format!("/proc/{}/oom_score_adj", program.as_raw_nonzero());
    if let Err(error) = fs::write(&path, score.to_string()) {
        tracing::debug!(%error, path, "cannot reset a child process's oom_score_adj; it inherits the daemon's");
    }
}

/// How to treat descendants that are still running when a process exits.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum OrphanPolicy {
    /// Leave them running, which may be intended.
    Keep,
    /// Kill the process group.
    Kill,
}

/// Which output streams of a process are captured.
#[derive(Clone, Copy, Debug)]
pub enum CaptureMode {
    /// Stdout and stderr, interleaved.
    Combined,
    /// Stderr only. Stdout is discarded.
    StderrOnly,
}

/// The time limits, output limit and cleanup policy of a process.
#[derive(Clone, Copy, Debug)]
pub struct ProcessLimits {
    /// How long the process may run before its group receives `SIGTERM`.
    pub timeout: Duration,
    /// The time between `SIGTERM` and `SIGKILL`.
    pub grace_period: Duration,
    /// The process is terminated if its captured output exceeds this many bytes.
    pub max_output_bytes: u64,
    /// How to treat descendants that outlive the process.
    pub orphans: OrphanPolicy,
    /// Which output streams are captured.
    pub capture: CaptureMode,
}

/// The result of running a process.
#[derive(Debug)]
pub enum ProcessOutcome {
    /// The process exited, or was killed by a signal from elsewhere.
    Exited(ExitStatus),
    /// The process group was terminated for the given reason: timeout or cancellation.
    Terminated(&'static str),
    /// The process was terminated for exceeding [`ProcessLimits::max_output_bytes`].
    OutputLimitExceeded,
    /// The process could not be started or waited for.
    NotStarted(io::Error),
}

/// The last bytes of a process's output.
#[derive(Debug)]
pub struct OutputTail {
    /// The last `tail_bytes` bytes.
    last: VecDeque<u8>,
    tail_bytes: usize,
    /// The size of the whole output, including the bytes that were discarded.
    pub total_bytes: u64,
}

/// Runs a command until it exits, exceeds a limit, or `cancel` is cancelled. Returns the outcome and the last
/// `tail_bytes` bytes of the captured output.
pub async fn run(
    argv: &[String],
    environment: &[(&'static str, String)],
    tail_bytes: usize,
    limits: ProcessLimits,
    cancel: &CancellationToken,
) -> (ProcessOutcome, OutputTail) {
    run_started(start_piped(argv, environment, limits.capture), tail_bytes, limits, cancel).await
}

/// Like [`run`], but returns stdout and stderr separately, in that order. The output limit applies only to stdout, and
/// [`ProcessLimits::capture`] is ignored.
pub async fn run_split_output(
    argv: &[String],
    environment: &[(&'static str, String)],
    tail_bytes: usize,
    limits: ProcessLimits,
    cancel: &CancellationToken,
) -> (ProcessOutcome, OutputTail, OutputTail) {
    let mut errors = OutputTail { last: VecDeque::new(), tail_bytes, total_bytes: 0 };
    let piped = || {
        let (reader, writer) = io::pipe()?;
        Ok((Receiver::from_owned_fd(reader.into())?, Stdio::from(writer)))
    };
    let ((output, into_output), (mut pipe, into_errors)) = match (piped(), piped()) {
        (Ok(output), Ok(errors)) => (output, errors),
        (Err(error), _) | (_, Err(error)) => {
            let tail = OutputTail { last: VecDeque::new(), tail_bytes, total_bytes: 0 };
            return (ProcessOutcome::NotStarted(error), tail, errors);
        }
    };

    let start = async {
        let outlets = [into_output, into_errors];
        Ok((ChildProcess::start_into(argv, environment, outlets).await?, output))
    };
    let running = run_started(start, tail_bytes, limits, cancel);
    tokio::pin!(running);

    let mut buffer = [0; 4096];
    let mut open = true;
    let (end, tail) = loop {
        tokio::select! {
            ended = &mut running => break ended,
            read = pipe.read(&mut buffer), if open => match read {
                Ok(0) | Err(_) => open = false,
                Ok(length) => errors.add(buffer.get(..length).unwrap_or_default()),
            }
        }
    };

    errors.drain_pipe(&pipe);
    (end, tail, errors)
}

async fn run_started(
    start: impl Future<Output = io::Result<(ChildProcess, Receiver)>>,
    tail_bytes: usize,
    limits: ProcessLimits,
    cancel: &CancellationToken,
) -> (ProcessOutcome, OutputTail) {
    let mut tail = OutputTail { last: VecDeque::new(), tail_bytes, total_bytes: 0 };
    let started = tokio::select! {
        started = start => started,
        () = sleep(limits.timeout) => Err(io::Error::other("it did not start in time")),
        () = cancel.cancelled() => Err(io::Error::other("the daemon stopped")),
    };
    let (mut program, mut pipe) = match started {
        Ok(started) => started,
        Err(error) => return (ProcessOutcome::NotStarted(error), tail),
    };

    let ended = tokio::select! {
        status = tail.read_until_exit(&mut program, &mut pipe, limits) => Ok(status),
        () = sleep(limits.timeout) => Err("it exceeded its timeout"),
        () = cancel.cancelled() => Err("the daemon stopped"),
    };

    let end = match ended {
        Ok(Ok(Some(status))) => ProcessOutcome::Exited(status),
        Ok(Ok(None)) => {
            program.terminate(limits.grace_period).await;
            ProcessOutcome::OutputLimitExceeded
        }
        Ok(Err(error)) => ProcessOutcome::NotStarted(error),
        Err(why) => {
            program.terminate(limits.grace_period).await;
            ProcessOutcome::Terminated(why)
        }
    };

    tail.drain_pipe(&pipe);
    (end, tail)
}

async fn start_piped(
    argv: &[String],
    environment: &[(&'static str, String)],
    capture: CaptureMode,
) -> io::Result<(ChildProcess, Receiver)> {
    let (reader, writer) = io::pipe()?;
    let pipe = Receiver::from_owned_fd(reader.into())?;
    Ok((ChildProcess::start(argv, environment, writer, capture).await?, pipe))
}

impl OutputTail {
    /// Reads output until the process exits; its descendants may keep the pipe open for longer. Returns `None` if the
    /// output limit is exceeded.
    async fn read_until_exit(
        &mut self,
        program: &mut ChildProcess,
        pipe: &mut Receiver,
        limits: ProcessLimits,
    ) -> io::Result<Option<ExitStatus>> {
        let mut buffer = [0; 4096];
        let mut open = true;
        let ended = program.wait(limits.orphans);
        tokio::pin!(ended);

        loop {
            tokio::select! {
                status = &mut ended => return status.map(Some),
                read = pipe.read(&mut buffer), if open => match read {
                    Ok(0) | Err(_) => open = false,
                    Ok(length) => {
                        self.add(buffer.get(..length).unwrap_or_default());
                        if self.total_bytes > limits.max_output_bytes {
                            return Ok(None);
                        }
                    }
                }
            }
        }
    }

    /// Reads the bytes that are already in the pipe, without waiting.
    fn drain_pipe(&mut self, pipe: &Receiver) {
        let mut buffer = [0; 4096];
        for _ in 0..MAX_FINAL_READS {
            // `try_read` would skip the read until the reactor has reported the pipe as readable.
            match rustix::io::read(pipe, &mut buffer) {
                Ok(0) | Err(_) => return,
                Ok(length) => self.add(buffer.get(..length).unwrap_or_default()),
            }
        }
    }

    fn add(&mut self, bytes: &[u8]) {
        self.total_bytes += u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        self.last.extend(bytes);
        self.last.drain(..self.last.len().saturating_sub(self.tail_bytes));
    }

    /// The retained bytes.
    pub fn bytes(self) -> Vec<u8> {
        self.last.into()
    }

    /// The retained bytes as trimmed text, with invalid UTF-8 replaced.
    pub fn text(self) -> Private {
        Private::new(String::from_utf8_lossy(&self.bytes()).trim())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_oom_score_of_a_child_can_be_raised() {
        let (reader, writer) = io::pipe().unwrap();
        let sleep = ["sleep".to_owned(), "20".to_owned()];
        let program =
            ChildProcess::start(&sleep, &[], writer, CaptureMode::Combined).await.unwrap();
        let pid = program.group.unwrap();
        set_oom_score_adj(pid, 345);
        let path = format!("/proc/{}/oom_score_adj", pid.as_raw_nonzero());
        assert_eq!(fs::read_to_string(path).unwrap().trim(), "345");
        program.terminate(Duration::ZERO).await;
        drop(reader);
    }

    #[tokio::test]
    async fn output_is_drained_before_the_reactor_has_polled_the_pipe() {
        let (reader, writer) = io::pipe().unwrap();
        let pipe = Receiver::from_owned_fd(reader.into()).unwrap();
        rustix::io::write(&writer, b"done").unwrap();

        let mut tail = OutputTail { last: VecDeque::new(), tail_bytes: 64, total_bytes: 0 };
        tail.drain_pipe(&pipe);
        assert_eq!(tail.text().reveal(), "done");
    }
}
