//! Detects whether the load balancer has loaded the files that are on disk.
//!
//! A load balancer reads its files at start and on reload. The time of the last load is the start time of a
//! process:
//!
//! - Nginx, and programs with the same process titles: the oldest worker that is not shutting down. Old workers
//!   linger after a reload, and a crashed worker is replaced without one.
//! - HAProxy: the newest worker if there is a master process, otherwise the process itself.
//! - Other programs: the process itself. A reload that starts no process is not detected.
//!
//! Only the first scan after a load depends on the clock: a file counts as unapplied if its inode changed after the
//! load. Later scans compare contents with those remembered for that load, also across restarts of the daemon, so
//! setting the clock, touching a file or restoring its content is not a change. `docs/consistency.md` has more limits.
//!
//! If the pid file is missing, empty or stale, vipward warns, and stops checking whether the files are loaded. Until
//! the pid file is valid, that node's configuration cannot become the new reference.
//!
//! An unreadable pid file counts as a configuration difference. If `/proc` hides the process (`hidepid`), vipward warns
//! and ignores `applied`.
//!
//! The load balancer may have loaded its files while the daemon was not running, for example before vipward was
//! installed. The daemon must then infer what was loaded from the files' change times (ctime). A file that is newer
//! than the last reload counts as not loaded, even if its content is unchanged. A jump of the system clock can hide a
//! change. A change within 10 ms of a reload is missed.

use std::fs;
use std::io::{self, Read as _};
use std::path::Path;
use std::time::{Duration, SystemTime};

use rustix::process::Pid;
use serde::{Deserialize, Serialize};

use crate::Hash;

/// The number of bytes read from a pid file.
const MAX_PID_FILE_SIZE: u64 = 64;
/// The number of bytes read from a file in `/proc`.
const MAX_PROC_FILE_SIZE: u64 = 1 << 20;
/// A pid file that is named after one of these programs must name a process of a load balancer.
const KNOWN_BALANCERS: [&str; 2] = ["nginx", "haproxy"];

/// The state of the load balancer that a pid file names.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum BalancerState {
    /// The load balancer is not running, so no file is unapplied. Contains the explanation.
    Nothing(String),
    /// The load balancer is running with the files as they were at this load.
    Since(Load),
    /// It is running, but `/proc` hides it. That says nothing about its files, so only their contents are compared.
    Hidden,
    /// The state could not be determined. Contains the reason.
    Unknown(String),
}

/// A start or reload of the load balancer. Loads are identified by processes, not by wall-clock time.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Load {
    /// The ID of the process in the pid file.
    balancer: i32,
    /// Ticks from the machine's start to that of the process that loaded the files.
    started: u64,
}

impl Load {
    /// Whether both are loads of the same load balancer process.
    pub(crate) fn is_of_same_process(self, other: Self) -> bool {
        self.balancer == other.balancer
    }

    /// A hash that distinguishes this load from every other, including those of other boots of the machine.
    pub(crate) fn fingerprint(self, machine_boot: &str) -> Hash {
        let (balancer, started) = (self.balancer.to_le_bytes(), self.started.to_le_bytes());
        Hash::of_parts([machine_boot.as_bytes(), &balancer, &started])
    }

    /// The earliest wall-clock time that is certainly after the load.
    pub(crate) fn over_by(self) -> SystemTime {
        let tick = 1_000_000_000 / rustix::param::clock_ticks_per_second().max(1);
        // The start time is truncated to ticks, so use the end of that tick.
        let started = Duration::from_nanos((self.started + 1).saturating_mul(tick));
        let uptime = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
        let ago = Duration::try_from(uptime).unwrap_or_default().saturating_sub(started);
        #[allow(clippy::disallowed_methods, reason = "a file's time is wall time")]
        let now = SystemTime::now();
        now.checked_sub(ago).unwrap_or(SystemTime::UNIX_EPOCH)
    }
}

/// Determines the state of the load balancer that this pid file names.
pub(crate) fn running(pid_file: &Path) -> BalancerState {
    let shown = pid_file.display();
    let text = match read(pid_file, MAX_PID_FILE_SIZE) {
        // `nginx -t` creates an empty file if Nginx is not running.
        Ok(text) if text.is_empty() => {
            let sentence =
                format!("pid file {shown} is empty, so the load balancer may not be running");
            return BalancerState::Nothing(sentence);
        }
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let sentence =
                format!("there is no pid file {shown}, so the load balancer may not be running");
            return BalancerState::Nothing(sentence);
        }
        Err(error) => {
            return BalancerState::Unknown(format!("the pid file could not be read: {error}"));
        }
    };

    let number: Option<i32> = text.lines().next().and_then(|line| line.trim().parse().ok());
    let Some(pid) = number.filter(|&number| number > 0).and_then(Pid::from_raw) else {
        return BalancerState::Unknown("there is no process id in the pid file".to_owned());
    };

    let number = pid.as_raw_nonzero();
    match look(pid) {
        ProcessLookup::Alive(process) if !process.fits(pid_file) => {
            BalancerState::Nothing(format!(
                "pid file {shown} names process {number} ({}), which is not the load balancer. The file is stale, or was \
             written in a container: run the container in the host's PID namespace, or remove `applied`",
                process.name.escape_debug()
            ))
        }
        ProcessLookup::Alive(process) => {
            let started = process.loaded().unwrap_or(process.started);
            BalancerState::Since(Load { balancer: number.get(), started })
        }
        ProcessLookup::Ended => BalancerState::Nothing(format!(
            "process {number} of pid file {shown} has exited, so the load balancer may not be running"
        )),
        ProcessLookup::Hidden => BalancerState::Hidden,
    }
}

/// When the load balancer of this pid file last loaded its files, if that is known. Blocks.
#[must_use]
pub fn last_load(pid_file: &Path) -> Option<SystemTime> {
    let BalancerState::Since(load) = running(pid_file) else { return None };
    Some(load.over_by())
}

/// The hash of a file's content when the load balancer loaded it, if known.
pub(crate) type Loaded = Option<Hash>;

/// The state of a file at the previous scan.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PreviousScan {
    pub(crate) content: Hash,
    pub(crate) loaded: Loaded,
}

/// Returns the version that the load balancer has loaded of a file that now has `content`. The file is applied if the
/// two are equal.
pub(crate) fn loaded(
    content: Hash,
    changed: SystemTime,
    load: Load,
    before: Option<PreviousScan>,
    same_load: bool,
) -> Loaded {
    if same_load && let Some(before) = before {
        return before.loaded;
    }

    #[allow(clippy::disallowed_methods, reason = "a file's time is wall time")]
    let is_in_future = changed > SystemTime::now();
    // A time in the future was taken before the clock was set back, so it is no evidence of a change after the load.
    let precedes_load = changed <= load.over_by() || is_in_future && !same_load;
    if precedes_load {
        return Some(content);
    }

    // Touched at about the time of the load, but the same before and after it.
    before.filter(|before| before.content == content).and_then(|before| before.loaded)
}

/// A process, as reported by `/proc`.
struct Process {
    pid: Pid,
    parent: i32,
    name: String,
    /// In ticks since the machine's start.
    started: u64,
}

enum ProcessLookup {
    Alive(Process),
    Ended,
    /// The process exists, but `/proc` hides it from this user.
    Hidden,
}

fn look(pid: Pid) -> ProcessLookup {
    let Ok(stat) = about(pid, "stat") else {
        let there = rustix::process::test_kill_process(pid);
        return if there == Err(rustix::io::Errno::SRCH) {
            ProcessLookup::Ended
        } else {
            ProcessLookup::Hidden
        };
    };
    Process::parse(pid, &stat).map_or(ProcessLookup::Ended, ProcessLookup::Alive)
}

impl Process {
    /// Parses `PID (NAME) STATE PARENT ...`, in which the name may contain any character. Returns `None` for a zombie.
    fn parse(pid: Pid, stat: &str) -> Option<Self> {
        let (name, rest) = stat.split_once('(')?.1.rsplit_once(')')?;
        let mut fields = rest.split_ascii_whitespace();
        let ended = matches!(fields.next()?, "Z" | "X");
        let parent = fields.next()?.parse().ok()?;
        let started = fields.nth(17)?.parse().ok()?;
        (!ended).then(|| Self { pid, parent, name: name.to_owned(), started })
    }

    /// Whether this process can be the load balancer that wrote `pid_file`. A stale file, or one from another PID
    /// namespace, names an unrelated process.
    fn fits(&self, pid_file: &Path) -> bool {
        let file = pid_file.file_name().unwrap_or_default().to_string_lossy();
        let title = about(self.pid, "cmdline").unwrap_or_default();
        let is_known = |name: &str| KNOWN_BALANCERS.iter().any(|known| name.contains(known));
        if is_known(&self.name) || title.contains(": master process") || file.contains(&self.name) {
            return true;
        }
        // The low numbers that a container writes belong to init and to kernel threads, which have no command line.
        !is_known(&file) && !self.pid.is_init() && !title.is_empty()
    }

    /// The start time of the worker that marks this process's last load of the files.
    fn loaded(&self) -> Option<u64> {
        let title = |process: &Self| about(process.pid, "cmdline").unwrap_or_default();
        if title(self).contains(": master process") {
            let current = |process: &Self| {
                let title = title(process);
                title.contains(": worker process") && !title.contains("shutting down")
            };
            return self.children().filter(current).map(|process| process.started).min();
        }
        if self.name == "haproxy" {
            let workers = self.children().filter(|process| process.name == self.name);
            return workers.map(|process| process.started).max();
        }
        None
    }

    fn children(&self) -> impl Iterator<Item = Self> {
        let number = self.pid.as_raw_nonzero().get();
        // Not every kernel provides this list. Without it, examine all processes.
        let listed = about(self.pid, &format!("task/{number}/children"));
        let pids: Vec<i32> = match listed {
            Ok(list) => list.split_ascii_whitespace().filter_map(|pid| pid.parse().ok()).collect(),
            Err(_) => everyone(),
        };
        let alive = |pid| match look(Pid::from_raw(pid)?) {
            ProcessLookup::Alive(process) => Some(process),
            ProcessLookup::Ended | ProcessLookup::Hidden => None,
        };
        pids.into_iter().filter_map(alive).filter(move |process| process.parent == number)
    }
}

fn everyone() -> Vec<i32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

fn about(pid: Pid, what: &str) -> io::Result<String> {
    read(Path::new(&format!("/proc/{}/{what}", pid.as_raw_nonzero())), MAX_PROC_FILE_SIZE)
}

fn read(path: &Path, most: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    fs::File::open(path)?.take(most).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod haproxy;
#[cfg(test)]
mod tests;
