//! Reads processes from `/proc`. All calls block, and reading the command line of a hung process can block indefinitely.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};

const PROC: &str = "/proc";

/// A process that was alive when it was read.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Process {
    /// The process ID.
    pub pid: i32,
    /// The parent's process ID.
    pub parent: i32,
    /// The name, which the kernel truncates to 15 bytes.
    pub name: String,
    /// The start time, in ticks since the machine's start.
    pub started: u64,
}

impl Process {
    /// Returns `None` if the process is hidden or has exited.
    #[must_use]
    pub fn read(pid: i32) -> Option<Self> {
        Self::parse(&text(pid, "stat"))
    }

    /// Parses `/proc/PID/stat`. Returns `None` for a zombie.
    #[must_use]
    pub fn parse(stat: &str) -> Option<Self> {
        // The name may contain any character.
        let (pid, rest) = stat.split_once(" (")?;
        let (name, rest) = rest.rsplit_once(')')?;

        let mut fields = rest.split_ascii_whitespace();
        fields.next().filter(|state| !matches!(*state, "Z" | "X"))?;
        let parent = fields.next()?.parse().ok()?;
        let started = fields.nth(17)?.parse().ok()?;
        Some(Self { pid: pid.parse().ok()?, parent, name: name.to_owned(), started })
    }

    /// Every visible process, the newest first.
    #[must_use]
    pub fn all() -> Vec<Self> {
        let pids = pids(PROC.as_ref()).unwrap_or_default();
        let mut all: Vec<_> = pids.into_iter().filter_map(Self::read).collect();
        all.sort_by_key(|process| Reverse((process.started, process.pid)));
        all
    }

    /// Whether this process is still running, as opposed to a later one with the same ID.
    #[must_use]
    pub fn is_running(&self) -> bool {
        Self::read(self.pid).is_some_and(|current| current.started == self.started)
    }

    /// The command line, or the title that has replaced it. Arguments end with a NUL character.
    #[must_use]
    pub fn title(&self) -> String {
        text(self.pid, "cmdline")
    }

    /// The children that have the same name.
    #[must_use]
    pub fn workers(&self) -> Vec<Self> {
        // Not every kernel provides this list.
        let mut children =
            match fs::read_to_string(path(self.pid, &format!("task/{}/children", self.pid))) {
                Ok(list) => {
                    list.split_whitespace().flat_map(str::parse).filter_map(Self::read).collect()
                }
                Err(_) => Self::all(),
            };
        children.retain(|child| child.parent == self.pid && child.name == self.name);
        children
    }
}

/// The processes that the directory `proc` lists.
pub fn pids(proc: &Path) -> io::Result<Vec<i32>> {
    let mut pids = Vec::new();
    for entry in fs::read_dir(proc)? {
        pids.extend(entry?.file_name().to_str().and_then(|name| name.parse::<i32>().ok()));
    }
    Ok(pids)
}

/// The path of a process's file.
#[must_use]
pub fn path(pid: i32, file: &str) -> PathBuf {
    format!("{PROC}/{pid}/{file}").into()
}

/// Reads a file of a process, which is empty if the process is hidden or has exited. A lack of resources is an error, so
/// that it is not mistaken for an exit.
pub fn read(path: &Path) -> io::Result<String> {
    let bytes = fs::read(path).or_else(|error| match Errno::from_io_error(&error) {
        Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM) => Err(error),
        _ => Ok(Vec::new()),
    })?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Like [`read`], but empty after any error.
#[must_use]
pub fn text(pid: i32, file: &str) -> String {
    read(&path(pid, file)).unwrap_or_default()
}

/// A process's initial environment, which is empty if it is hidden.
#[must_use]
pub fn environment(pid: i32) -> BTreeMap<String, String> {
    let text = text(pid, "environ");
    let pairs = text.split('\0').filter_map(|assignment| assignment.split_once('='));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Whether a process exists, although `/proc` does not show it to this user.
#[must_use]
pub fn is_hidden(pid: i32) -> bool {
    text(pid, "stat").is_empty() && exists(pid)
}

/// Whether a process exists, even as a zombie.
#[must_use]
pub fn exists(pid: i32) -> bool {
    Pid::from_raw(pid.max(0)).is_some_and(|pid| test_kill_process(pid) != Err(Errno::SRCH))
}

/// The processes that a pid file names. Only an empty file gives an empty list.
pub fn read_pid_file(path: &Path) -> io::Result<Vec<i32>> {
    let text = crate::file::read_regular(path, crate::file::Links::Follow)?;
    let numbers =
        text.split_whitespace().map_while(|word| word.parse().ok().filter(|pid| *pid > 0));

    let pids: Vec<i32> = numbers.collect();
    if pids.is_empty() && !text.is_empty() {
        return Err(io::Error::other("it contains no process id"));
    }
    Ok(pids)
}

/// How long ago the tick with the start time `started` ended.
#[must_use]
pub fn age(started: u64) -> Duration {
    let tick = 1_000_000_000 / rustix::param::clock_ticks_per_second().max(1);
    let end = Duration::from_nanos(started.saturating_add(1).saturating_mul(tick));
    let uptime = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    Duration::try_from(uptime).unwrap_or_default().saturating_sub(end)
}

/// The systemd system service to which a process belongs.
#[must_use]
pub fn service(pid: i32) -> Option<String> {
    service_in(&text(pid, "cgroup")).map(str::to_owned)
}

/// The hierarchies that systemd uses are listed last.
fn service_in(groups: &str) -> Option<&str> {
    let is_valid =
        |character: char| character.is_ascii_alphanumeric() || ":-_.@\\".contains(character);
    let system = groups.lines().rev().filter(|line| !line.contains("/user.slice/"));
    let mut names = system.flat_map(|line| line.rsplit('/'));
    names.find(|name| name.ends_with(".service") && name.chars().all(is_valid))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processes_are_read_whatever_their_name() {
        let tail = "1 7 7 0 -1 4194560 1 0 0 0 0 0 0 0 20 0 1 0 4242 0 0";
        let parsed =
            |name: &str, state: &str| Process::parse(&format!("7 ({name}) {state} {tail}"));

        let found = parsed("a) R (b", "S").unwrap();
        assert_eq!((found.name.as_str(), found.parent, found.started), ("a) R (b", 1, 4242));
        assert!(parsed("nginx", "Z").is_none(), "it has ended");
        for garbage in ["", "7", "7 (", "7 (a)", "7 (a) S", "7 (a) S x y"] {
            assert!(Process::parse(garbage).is_none(), "{garbage}");
        }
    }

    #[test]
    fn this_process_is_listed() {
        assert!(
            Process::all().iter().any(|process| process.pid.unsigned_abs() == std::process::id())
        );
    }

    #[test]
    fn only_a_system_service_is_a_unit() {
        for (groups, expected) in [
            ("0::/system.slice/edge@1.service\n", Some("edge@1.service")),
            ("0::/system.slice/vipward.service/sub\n", Some("vipward.service")),
            ("0::/user.slice/user@1.service/nginx.service", None),
            ("0::/user.slice/session-3.scope\n", None),
            ("0::/system.slice/a b.service", None),
        ] {
            assert_eq!(service_in(groups), expected, "{groups}");
        }
    }
}
