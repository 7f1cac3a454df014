//! Programs that the operator names, for checks, hooks and comparisons: run without a shell, in a process
//! group of their own, and with nothing of the daemon's environment but `PATH`. That may hold
//! cloud credentials, which are no business of a check.

use std::collections::VecDeque;
use std::ffi::OsString;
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

use crate::keyed_lock::Turns;

/// Where programs are looked for when the daemon's own environment does not say.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// How often a program that was asked to end is looked at.
const POLL: Duration = Duration::from_millis(20);
/// How long the kernel may take to end what was killed; it may hang on a disk.
const REAP: Duration = Duration::from_secs(1);
/// A program whose disk does not answer hangs while it is started.
static STARTING: Turns = Turns::new();
/// Reads that are still made when a program has ended, without waiting: a pipe has 64 KiB.
const LAST_READS: usize = 32;

/// A running program. Dropped while it runs, its whole process group is killed.
pub struct Program {
    child: Child,
    /// `None` once its leader was waited for: its number may belong to another from there on.
    group: Option<Pid>,
}

impl Program {
    /// Starts a program with an empty stdin. What is heard of it goes to `output`. On a thread
    /// of its own: the kernel reads the program from its disk first, which may hang.
    pub async fn start(
        argv: &[String],
        environment: &[(&'static str, String)],
        output: PipeWriter,
        heard: Heard,
    ) -> io::Result<Self> {
        let outlets = match heard {
            Heard::All => [output.try_clone()?.into(), output.into()],
            Heard::Errors => [Stdio::null(), output.into()],
        };
        Self::start_into(argv, environment, outlets).await
    }

    /// The same, with its standard output and its errors.
    async fn start_into(
        argv: &[String],
        environment: &[(&'static str, String)],
        outlets: [Stdio; 2],
    ) -> io::Result<Self> {
        let turn = STARTING.take(&argv.join(" ")).await;
        let (argv, environment) = (argv.to_vec(), environment.to_vec());
        let (tell, started) = oneshot::channel();
        let runtime = Handle::current();
        // None of the runtime's: the more of those there are, the more memory their work keeps.
        std::thread::Builder::new().name("start".to_owned()).spawn(move || {
            let (_turn, _inside) = (turn, runtime.enter());
            let _ = tell.send(Self::start_now(&argv, &environment, outlets)); // Else it is killed.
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
        let path = std::env::var_os("PATH").unwrap_or_else(|| OsString::from(PATH));
        command.args(arguments).process_group(0).kill_on_drop(true);
        command.env_clear().env("PATH", path).envs(environment.iter().cloned());
        command.stdin(Stdio::null()).stdout(output).stderr(errors);
        let child = command.spawn()?;
        let pid = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
        if let Some(pid) = pid
            && is_protected()
        {
            expose(pid, 0);
        }
        Ok(Self { child, group: pid })
    }

    /// Waits for its end.
    async fn wait(&mut self, leftovers: Leftovers) -> io::Result<ExitStatus> {
        if leftovers == Leftovers::Killed {
            self.ended().await;
            self.signal(Signal::KILL);
        }
        let status = self.child.wait().await;
        self.group = None;
        status
    }

    /// Asks the whole group to end, and kills what is left of it when the leader has ended or
    /// `grace` is over.
    pub async fn end(mut self, grace: Duration) {
        self.signal(Signal::TERM);
        let _ = timeout(grace, self.ended()).await; // It is killed either way.
        self.signal(Signal::KILL);
        if timeout(REAP, self.child.wait()).await.is_ok() {
            self.group = None;
        }
    }

    fn signal(&self, signal: Signal) {
        if let Some(group) = self.group {
            let _ = kill_process_group(group, signal); // It may just have ended.
        }
    }

    /// Waits for the leader's end, but leaves its number taken: the rest of the group goes by it.
    async fn ended(&self) {
        let Some(pid) = self.group else { return };
        let look = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let mut pause = POLL / 20;
        while matches!(waitid(WaitId::Pid(pid), look), Ok(None)) {
            sleep(pause).await;
            pause = (pause * 2).min(POLL);
        }
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}

/// Whether the kernel would rather kill others than this daemon when memory runs out.
fn is_protected() -> bool {
    let score = fs::read_to_string("/proc/self/oom_score_adj").unwrap_or_default();
    score.trim().parse::<i32>().is_ok_and(|score| score < 0)
}

/// Takes that protection from a program, which has inherited it: one that leaks is to go before the balancer. Whoever
/// may not do so has not got it either.
fn expose(program: Pid, score: i32) {
    let path = format!("/proc/{}/oom_score_adj", program.as_raw_nonzero());
    if let Err(error) = fs::write(&path, score.to_string()) {
        tracing::debug!(%error, path, "a program keeps the daemon's protection from the kernel's out-of-memory killer");
    }
}

/// What becomes of what a program started itself, and left running.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Leftovers {
    /// It is left alone: it may be meant to go on.
    Left,
    /// It ends with the program.
    Killed,
}

/// What is heard of a program.
#[derive(Clone, Copy, Debug)]
pub enum Heard {
    /// What it prints, errors where they came.
    All,
    /// Errors.
    Errors,
}

/// How long a program may take, what it may say, and what may be left of it.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Before its process group is asked to end.
    pub run: Duration,
    /// From there to being killed.
    pub grace: Duration,
    /// So many bytes may be heard before it is ended.
    pub most: u64,
    pub leftovers: Leftovers,
    pub heard: Heard,
}

/// How a program ended.
#[derive(Debug)]
pub enum End {
    /// By itself, or by a signal.
    Exited(ExitStatus),
    /// It was ended with all that it had started; why.
    Ended(&'static str),
    /// It said more than it may, and was ended.
    Full,
    /// It could not be started.
    NotStarted(io::Error),
}

/// What a program said.
#[derive(Debug)]
pub struct Said {
    /// The last of it.
    last: VecDeque<u8>,
    kept: usize,
    /// How many bytes it was in all.
    pub length: u64,
}

/// Runs a program to its end, or to the end of its time, or until `ending`. Of what it says the
/// last `kept` bytes are kept, errors where they came.
pub async fn run(
    argv: &[String],
    environment: &[(&'static str, String)],
    kept: usize,
    limits: Limits,
    ending: &CancellationToken,
) -> (End, Said) {
    run_started(start_piped(argv, environment, limits.heard), kept, limits, ending).await
}

/// The same, with what it prints and then its errors, each by itself.
pub async fn run_apart(
    argv: &[String],
    environment: &[(&'static str, String)],
    kept: usize,
    limits: Limits,
    ending: &CancellationToken,
) -> (End, Said, Said) {
    let mut errors = Said { last: VecDeque::new(), kept, length: 0 };
    let piped = || {
        let (reader, writer) = io::pipe()?;
        Ok((Receiver::from_owned_fd(reader.into())?, Stdio::from(writer)))
    };
    let ((output, into_output), (mut pipe, into_errors)) = match (piped(), piped()) {
        (Ok(output), Ok(errors)) => (output, errors),
        (Err(error), _) | (_, Err(error)) => {
            let said = Said { last: VecDeque::new(), kept, length: 0 };
            return (End::NotStarted(error), said, errors);
        }
    };
    let start = async {
        let outlets = [into_output, into_errors];
        Ok((Program::start_into(argv, environment, outlets).await?, output))
    };
    let running = run_started(start, kept, limits, ending);
    tokio::pin!(running);
    let mut buffer = [0; 4096];
    let mut open = true;
    let (end, said) = loop {
        tokio::select! {
            ended = &mut running => break ended,
            read = pipe.read(&mut buffer), if open => match read {
                Ok(0) | Err(_) => open = false,
                Ok(length) => errors.add(buffer.get(..length).unwrap_or_default()),
            }
        }
    };
    errors.rest(&pipe);
    (end, said, errors)
}

async fn run_started(
    start: impl Future<Output = io::Result<(Program, Receiver)>>,
    kept: usize,
    limits: Limits,
    ending: &CancellationToken,
) -> (End, Said) {
    let mut said = Said { last: VecDeque::new(), kept, length: 0 };
    let started = tokio::select! {
        started = start => started,
        () = sleep(limits.run) => Err(io::Error::other("it did not start in time")),
        () = ending.cancelled() => Err(io::Error::other("the daemon ended")),
    };
    let (mut program, mut pipe) = match started {
        Ok(started) => started,
        Err(error) => return (End::NotStarted(error), said),
    };
    let ended = tokio::select! {
        status = said.listen(&mut program, &mut pipe, limits) => Ok(status),
        () = sleep(limits.run) => Err("it ran longer than its limit"),
        () = ending.cancelled() => Err("the daemon ended"),
    };
    let end = match ended {
        Ok(Ok(Some(status))) => End::Exited(status),
        Ok(Ok(None)) => {
            program.end(limits.grace).await;
            End::Full
        }
        Ok(Err(error)) => End::NotStarted(error),
        Err(why) => {
            program.end(limits.grace).await;
            End::Ended(why)
        }
    };
    said.rest(&pipe);
    (end, said)
}

async fn start_piped(
    argv: &[String],
    environment: &[(&'static str, String)],
    heard: Heard,
) -> io::Result<(Program, Receiver)> {
    let (reader, writer) = io::pipe()?;
    let pipe = Receiver::from_owned_fd(reader.into())?;
    Ok((Program::start(argv, environment, writer, heard).await?, pipe))
}

impl Said {
    /// Listens until the program has ended. Whatever it left running may keep the pipe. `None`: it says more
    /// than it may.
    async fn listen(
        &mut self,
        program: &mut Program,
        pipe: &mut Receiver,
        limits: Limits,
    ) -> io::Result<Option<ExitStatus>> {
        let mut buffer = [0; 4096];
        let mut open = true;
        let ended = program.wait(limits.leftovers);
        tokio::pin!(ended);
        loop {
            tokio::select! {
                status = &mut ended => return status.map(Some),
                read = pipe.read(&mut buffer), if open => match read {
                    Ok(0) | Err(_) => open = false,
                    Ok(length) => {
                        self.add(buffer.get(..length).unwrap_or_default());
                        if self.length > limits.most {
                            return Ok(None);
                        }
                    }
                }
            }
        }
    }

    /// Takes what is in the pipe, and waits for nothing.
    fn rest(&mut self, pipe: &Receiver) {
        let mut buffer = [0; 4096];
        for _ in 0..LAST_READS {
            match pipe.try_read(&mut buffer) {
                Ok(0) | Err(_) => return,
                Ok(length) => self.add(buffer.get(..length).unwrap_or_default()),
            }
        }
    }

    fn add(&mut self, bytes: &[u8]) {
        self.length += u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        self.last.extend(bytes);
        self.last.drain(..self.last.len().saturating_sub(self.kept));
    }

    /// The bytes that were kept.
    pub fn bytes(self) -> Vec<u8> {
        self.last.into()
    }

    /// The same as text.
    pub fn text(self) -> String {
        String::from_utf8_lossy(&self.bytes()).trim().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_program_is_killed_before_the_balancer() {
        let (reader, writer) = io::pipe().unwrap();
        let sleep = ["sleep".to_owned(), "20".to_owned()];
        let program = Program::start(&sleep, &[], writer, Heard::All).await.unwrap();
        let pid = program.group.unwrap();
        expose(pid, 345);
        let path = format!("/proc/{}/oom_score_adj", pid.as_raw_nonzero());
        assert_eq!(fs::read_to_string(path).unwrap().trim(), "345");
        program.end(Duration::ZERO).await;
        drop(reader);
    }
}
