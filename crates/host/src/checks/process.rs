//! The process check: searches `/proc` for a process by name, and waits for its exit.
//!
//! With `hidepid`, `/proc` omits the processes of other users. The check then uses the pid file, and without one it
//! passes, because a process that cannot be observed has not failed.
//!
//! An unrelated process of the same name, for example in a container, keeps the check passing.

use std::collections::BTreeSet;
use std::future::pending;
use std::path::Path;
use std::{fs, io};

use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, pidfd_open, test_kill_process};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::oneshot;

use super::CheckError;

/// The kernel truncates a process name to this length.
const MAX_COMM_BYTES: usize = 15;
/// How often a search lists `/proc` on a host that never stops creating processes.
const MAX_LISTINGS: usize = 4;

/// A search for one name. It runs on its own thread, because reading the command line of a hung process can block.
/// No second thread is started meanwhile.
pub(super) struct ProcessCheck {
    name: String,
    searching: Option<oneshot::Receiver<io::Result<Sighting>>>,
    /// Whether the process has been found despite `hidepid`, so that its absence is evidence.
    is_observable: bool,
    /// The process that the last successful search found.
    found: Option<Pid>,
    /// The last process that was waited for. Waiting for it again would end immediately.
    awaited: Option<Pid>,
}

/// The result of one search.
#[derive(Debug, Eq, PartialEq)]
struct Sighting {
    pid: Option<Pid>,
    /// Whether `/proc` hides processes.
    is_restricted: bool,
    /// Whether a pid file was consulted and names a process, which may have exited.
    has_pid_file: bool,
}

impl ProcessCheck {
    pub(super) fn new(name: String) -> Self {
        Self { name, searching: None, is_observable: false, found: None, awaited: None }
    }

    pub(super) async fn run(&mut self) -> Result<(), CheckError> {
        if let Some(searching) = &mut self.searching {
            match searching.try_recv() {
                Err(oneshot::error::TryRecvError::Empty) => return Err(CheckError::Stuck),
                // The result of an earlier search is outdated.
                Ok(_) | Err(oneshot::error::TryRecvError::Closed) => self.searching = None,
            }
        }

        let (found, searching) = oneshot::channel();
        let name = self.name.clone();
        std::thread::Builder::new().name("process-check".to_owned()).spawn(move || {
            let _ = found.send(search(Path::new("/"), &name));
        })?;

        let answer = self.searching.insert(searching).await;
        self.searching = None;
        self.judge(&answer.map_err(io::Error::other)??)
    }

    fn judge(
        &mut self,
        &Sighting { pid, is_restricted, has_pid_file }: &Sighting,
    ) -> Result<(), CheckError> {
        self.found = pid;
        self.is_observable |= has_pid_file || is_restricted && pid.is_some();
        let may_run = pid.is_some() || is_restricted && !self.is_observable;
        may_run.then_some(()).ok_or(CheckError::NoProcess)
    }

    /// After a passing run, whether it passed without finding the process.
    pub(super) fn is_blind(&self) -> bool {
        self.found.is_none()
    }

    /// Completes when the process that the last run found has exited. Watching one process is enough: the check
    /// passes for as long as it lives, and the next run finds another, if there is one. Cancel-safe.
    pub(super) async fn exited(&mut self) {
        let Some(pid) = self.found.filter(|pid| Some(*pid) != self.awaited) else {
            return pending().await;
        };
        let result = wait_for_exit(pid).await;
        self.awaited = Some(pid);
        if let Err(error) = result {
            tracing::warn!(
                process = self.name,
                %error,
                "cannot watch the process (pidfd requires Linux 5.3); its exit is detected at the next interval"
            );
        }
    }
}

#[allow(deprecated, reason = "the replacement is unsafe; an `OwnedFd` meets its conditions")]
async fn wait_for_exit(pid: Pid) -> io::Result<()> {
    match pidfd_open(pid, PidfdFlags::empty()) {
        Ok(pidfd) => AsyncFd::with_interest(pidfd, Interest::READABLE)?.readable().await.map(drop),
        Err(Errno::SRCH) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

fn search(root: &Path, name: &str) -> io::Result<Sighting> {
    let pid = find(&root.join("proc"), name)?;
    let is_restricted = read(&root.join("proc/1/stat"))?.is_empty();
    if pid.is_some() || !is_restricted {
        return Ok(Sighting { pid, is_restricted, has_pid_file: false });
    }

    let text =
        vipward_sys::file::read_to_string(root.join(format!("run/{name}.pid"))).unwrap_or_default();
    let numbers =
        text.split_whitespace().filter_map(|it| it.parse::<i32>().ok().filter(|it| *it > 0));
    let listed: Vec<Pid> = numbers.filter_map(Pid::from_raw).collect();
    let pid = listed.iter().copied().find(|pid| test_kill_process(*pid) != Err(Errno::SRCH));
    Ok(Sighting { pid, is_restricted, has_pid_file: !listed.is_empty() })
}

/// Finds a live process called `name`. Names are compared before command lines, because reading them cannot block.
///
/// A daemon that forks and exits during the search is missing from the first listing, so `/proc` is listed again until
/// it shows nothing new.
fn find(proc: &Path, name: &str) -> io::Result<Option<Pid>> {
    let mut seen = BTreeSet::new();
    for _ in 0..MAX_LISTINGS {
        let (known, mut others) = (seen.len(), Vec::new());
        for entry in fs::read_dir(proc)? {
            let entry = entry?;
            let number = entry.file_name().to_str().and_then(|name| name.parse().ok());
            let Some(pid) = number.filter(|it| seen.insert(*it)).and_then(Pid::from_raw) else {
                continue;
            };

            let stat = read(&entry.path().join("stat"))?;
            // The name need not be UTF-8.
            match Stat::from_read(String::from_utf8_lossy(&stat).as_bytes()) {
                Ok(Stat { state: 'Z' | 'X', .. }) | Err(_) => {}
                Ok(stat) if name.len() <= MAX_COMM_BYTES && stat.comm == name => {
                    return Ok(Some(pid));
                }
                Ok(_) => others.push((pid, entry.path())),
            }
        }

        for (pid, path) in others {
            if argv0_is(&read(&path.join("cmdline"))?, name) {
                return Ok(Some(pid));
            }
        }

        if seen.len() == known {
            break;
        }
    }

    Ok(None)
}

/// Reads a file of a process; empty if the process is gone or hidden. A lack of resources is an error, so that it is
/// not mistaken for an exit.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    fs::read(path).or_else(|error| match Errno::from_io_error(&error) {
        Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM) => Err(error),
        _ => Ok(Vec::new()),
    })
}

/// Whether the first word of a command line, without its directory, is `name`.
fn argv0_is(line: &[u8], name: &str) -> bool {
    let argv0 = line.split(|byte| *byte == 0).next().unwrap_or_default();
    argv0.rsplit(|byte| *byte == b'/').next() == Some(name.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_exact_and_zombies_do_not_count() {
        let proc = tempfile::tempdir().unwrap();
        let process = |pid: &str, stat: &str, cmdline: &str| {
            let path = proc.path().join(pid);
            fs::create_dir(&path).unwrap();
            fs::write(path.join("stat"), stat.to_owned() + &" 0".repeat(48)).unwrap();
            fs::write(path.join("cmdline"), cmdline).unwrap();
        };
        process("10", "10 (nginx) S 1", "nginx: master process\0");
        process("11", "11 (haproxy) Z 1", "");
        process("12", "12 (a-name-longer-t) S 1", "/opt/a-name-longer-than-comm\0-x\0");
        process("13", "13 (odd) (x) R 1", "./odd\0");

        for (name, expected) in [
            ("nginx", true),
            ("ngin", false),
            ("haproxy", false),
            ("a-name-longer-than-comm", true),
            ("a-name-longer-t", true),
            ("a-name-longer-than", false),
            ("odd) (x", true),
        ] {
            assert_eq!(find(proc.path(), name).unwrap().is_some(), expected, "{name}");
        }
    }

    #[test]
    fn a_hidden_process_fails_only_after_its_pid_file_has_shown_it() {
        let root = tempfile::tempdir().unwrap();
        ["proc", "run"].iter().for_each(|it| fs::create_dir(root.path().join(it)).unwrap());
        let (mut check, pid_file) =
            (ProcessCheck::new("nginx".into()), root.path().join("run/nginx.pid"));
        let mut run =
            || check.judge(&search(root.path(), "nginx").unwrap()).ok().map(|()| check.is_blind());

        assert_eq!(run(), Some(true));
        fs::write(&pid_file, format!("{}\n", std::process::id())).unwrap();
        assert_eq!(run(), Some(false));
        fs::remove_file(&pid_file).unwrap();
        assert_eq!(run(), None);
        fs::write(&pid_file, i32::MAX.to_string()).unwrap();
        let stale = search(root.path(), "nginx").unwrap();
        assert!(ProcessCheck::new("nginx".into()).judge(&stale).is_err());
    }

    #[test]
    fn this_process_runs() {
        let comm = fs::read_to_string("/proc/self/comm").unwrap();
        assert!(find(Path::new("/proc"), comm.trim_end()).unwrap().is_some());
    }

    #[test]
    fn an_unreadable_process_list_is_not_an_exit() {
        assert!(find(Path::new("/nonexistent"), "nginx").is_err());
    }
}
