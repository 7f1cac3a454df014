//! The process check: searches `/proc` for a process by name, and waits for its exit. While that process is running,
//! its pidfd answers the check without a search.
//!
//! With `hidepid`, `/proc` omits the processes of other users. The check then uses the pid file, and without one it
//! passes, because a process that cannot be observed has not failed.
//!
//! An unrelated process of the same name, for example in a container, keeps the check passing.

use std::collections::BTreeSet;
use std::future::pending;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::oneshot;
use vipward_core::Timestamp;
use vipward_manifest::Locator;
use vipward_sys::clock;
use vipward_sys::main_process::MainProcess;
use vipward_sys::procfs::{self, Process, read};

use super::CheckError;

/// The kernel truncates a process name to this length.
const MAX_COMM_BYTES: usize = 15;
/// How often a search lists `/proc` on a host that never stops creating processes.
const MAX_LISTINGS: usize = 4;

/// A search for one name. It runs on its own thread, because reading the command line of a hung process can block.
/// No second thread is started meanwhile.
#[derive(Default)]
pub(super) struct ProcessCheck {
    name: String,
    searching: Option<oneshot::Receiver<io::Result<Sighting>>>,
    /// Whether the process has been found despite `hidepid`, so that its absence is evidence.
    is_observable: bool,
    /// The process that the last successful search found.
    found: Option<i32>,
    /// The pidfd of that process, until it has exited.
    pidfd: Option<AsyncFd<OwnedFd>>,
    /// Whether the process exited before its pidfd could be opened.
    has_missed_exit: bool,
    /// The load balancer's container, which tells it from unrelated processes of the same name.
    container: Option<Locator>,
    /// When the process was last seen in that container.
    seen_in_container: Option<Timestamp>,
    role: Role,
}

/// How a found process relates to the load balancer's container.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Role {
    /// The check is not about a container.
    #[default]
    Independent,
    /// The container's main process.
    Container,
    /// The container was not found, so each run searches for it again.
    Substitute,
}

/// The result of one search.
#[derive(Debug, Default, Eq, PartialEq)]
struct Sighting {
    role: Role,
    pid: Option<i32>,
    /// Whether `/proc` hides processes.
    is_restricted: bool,
    /// Whether a pid file was consulted and names a process, which may have exited.
    has_pid_file: bool,
}

impl ProcessCheck {
    pub(super) fn new(name: String) -> Self {
        Self { name, ..Self::default() }
    }

    pub(super) fn set_container(&mut self, container: Option<Locator>) {
        self.container = container;
    }

    pub(super) async fn run(&mut self) -> Result<(), CheckError> {
        if self.role == Role::Substitute || !self.pidfd.as_ref().is_some_and(is_running) {
            self.search().await?;
        }

        if self.role == Role::Container {
            self.seen_in_container = Some(clock::now());
        }
        Ok(())
    }

    async fn search(&mut self) -> Result<(), CheckError> {
        self.pidfd = None;
        if let Some(searching) = &mut self.searching {
            match searching.try_recv() {
                Err(oneshot::error::TryRecvError::Empty) => return Err(CheckError::Stuck),
                // The result of an earlier search is outdated.
                Ok(_) | Err(oneshot::error::TryRecvError::Closed) => self.searching = None,
            }
        }

        let (found, searching) = oneshot::channel();
        let (name, container, seen) =
            (self.name.clone(), self.container.clone(), self.seen_in_container);
        std::thread::Builder::new().name("process-check".to_owned()).spawn(move || {
            let _ = found.send(match container {
                Some(container) => search_container(&container, &name, seen),
                None => search(Path::new("/"), &name),
            });
        })?;

        let answer = self.searching.insert(searching).await;
        self.searching = None;

        let previous = self.found;
        self.judge(&answer.map_err(io::Error::other)??)?;
        self.watch(self.found != previous);
        Ok(())
    }

    /// Opens the pidfd of the found process.
    fn watch(&mut self, is_new: bool) {
        match self.found.and_then(Pid::from_raw).map(open_pidfd) {
            // A hidden zombie is found again and again, but must cause only one event.
            Some(Ok(pidfd)) if is_new || is_running(&pidfd) => self.pidfd = Some(pidfd),
            Some(Err(error)) if Errno::from_io_error(&error) == Some(Errno::SRCH) => {
                self.has_missed_exit = is_new
            }
            Some(Err(error)) if is_new => tracing::warn!(
                process = self.name,
                %error,
                "cannot watch the process (pidfd requires Linux 5.3); its exit is detected at the next interval"
            ),
            Some(_) | None => {}
        }
    }

    fn judge(
        &mut self,
        &Sighting { role, pid, is_restricted, has_pid_file }: &Sighting,
    ) -> Result<(), CheckError> {
        (self.found, self.role) = (pid, role);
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
        if std::mem::take(&mut self.has_missed_exit) {
            return;
        }

        let Some(pidfd) = &self.pidfd else { return pending().await };
        let _ = pidfd.readable().await; // After an error, too, the next run searches.
        self.pidfd = None;
    }
}

#[allow(deprecated, reason = "the replacement is unsafe; an `OwnedFd` meets its conditions")]
fn open_pidfd(pid: Pid) -> io::Result<AsyncFd<OwnedFd>> {
    AsyncFd::with_interest(pidfd_open(pid, PidfdFlags::empty())?, Interest::READABLE)
}

fn is_running(pidfd: &AsyncFd<OwnedFd>) -> bool {
    poll(&mut [PollFd::new(pidfd, PollFlags::IN)], Some(&Timespec::default())) == Ok(0)
}

/// Once the container has been `seen`, the instances that ran beside it do not count. A later one does, because the
/// operator may have recreated the container with different mounts.
fn search_container(
    container: &Locator,
    name: &str,
    seen: Option<Timestamp>,
) -> io::Result<Sighting> {
    let by_name = search(Path::new("/"), name)?;

    Ok(match (container.find(), seen) {
        (Some(main), _) if main.name == name => {
            Sighting { pid: Some(main.pid), role: Role::Container, ..by_name }
        }
        (Some(_), _) => by_name,
        (None, None) => Sighting { role: Role::Substitute, ..by_name },
        (None, Some(seen)) => {
            let mut all = MainProcess::all().into_iter().map(|main| main.process);
            let later = all.find(|main| {
                main.name == name && procfs::age(main.started) < clock::now().since(seen)
            });
            Sighting { pid: later.map(|main| main.pid), role: Role::Substitute, ..by_name }
        }
    })
}

fn search(root: &Path, name: &str) -> io::Result<Sighting> {
    let pid = find(&root.join("proc"), name)?;
    let is_restricted = read(&root.join("proc/1/stat"))?.is_empty();
    if pid.is_some() || !is_restricted {
        return Ok(Sighting { pid, is_restricted, ..Sighting::default() });
    }

    let listed = procfs::read_pid_file(&root.join(format!("run/{name}.pid"))).unwrap_or_default();
    let pid = listed.iter().copied().find(|pid| procfs::exists(*pid));
    Ok(Sighting { pid, is_restricted, has_pid_file: !listed.is_empty(), role: Role::Independent })
}

/// Finds a live process called `name`. Names are compared before command lines, because reading them cannot block.
///
/// A daemon that forks and exits during the search is missing from the first listing, so `/proc` is listed again until
/// it shows nothing new.
fn find(proc: &Path, name: &str) -> io::Result<Option<i32>> {
    let mut seen = BTreeSet::new();
    for _ in 0..MAX_LISTINGS {
        let (known, mut others) = (seen.len(), Vec::new());
        for pid in procfs::pids(proc)?.into_iter().filter(|pid| seen.insert(*pid)) {
            let path = proc.join(pid.to_string());
            match Process::parse(&read(&path.join("stat"))?) {
                Some(process) if name.len() <= MAX_COMM_BYTES && process.name == name => {
                    return Ok(Some(pid));
                }
                Some(_) => others.push((pid, path)),
                None => {}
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

/// Whether the first word of a command line, without its directory, is `name`.
fn argv0_is(line: &str, name: &str) -> bool {
    line.split('\0').next().and_then(|argv0| argv0.rsplit('/').next()) == Some(name)
}

#[cfg(test)]
mod tests {
    use std::fs;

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

    #[tokio::test]
    async fn a_running_process_is_not_searched_for_again() {
        let comm = fs::read_to_string("/proc/self/comm").unwrap();
        let mut check = ProcessCheck::new(comm.trim_end().to_owned());
        check.run().await.unwrap();

        check.name = "no-such-process".to_owned();
        check.run().await.unwrap();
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
