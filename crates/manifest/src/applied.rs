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
//! A container loads some files only when it starts; see [`crate::LoadedBy`].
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

use std::io;
use std::path::Path;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use vipward_sys::main_process::{MASTER_TITLE, Proxy};
use vipward_sys::procfs::{self, Process};

use crate::{Hash, Locator};

/// The state of the load balancer that `consistency.applied` names.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum BalancerState {
    /// The load balancer is not running, so no file is unapplied. Contains the explanation.
    Nothing(String),
    /// The load balancer is running with the files as they were at this load.
    Since(Instance),
    /// It is running, but `/proc` hides it. That says nothing about its files, so only their contents are compared.
    Hidden,
    /// The state could not be determined. Contains the reason.
    Unknown(String),
}

/// A start or reload of the load balancer. Loads are identified by processes, not by wall-clock time.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Load {
    /// The ID of the main process.
    balancer: i32,
    /// Ticks from the machine's start to that of the process that loaded the files.
    started: u64,
}

impl Load {
    /// The last load of the load balancer with this main process. Blocks.
    #[must_use]
    pub fn latest(pid: i32) -> Option<Self> {
        Some(Instance::of(Process::read(pid)?).load())
    }

    /// Whether the same process is still running, and has loaded its files again. Blocks.
    #[must_use]
    pub fn is_superseded(self) -> bool {
        Self::latest(self.balancer).is_some_and(|latest| latest != self)
    }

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
    #[must_use]
    pub fn over_by(self) -> SystemTime {
        let ago = procfs::age(self.started);
        #[allow(clippy::disallowed_methods, reason = "a file's time is wall time")]
        let now = SystemTime::now();
        now.checked_sub(ago).unwrap_or(SystemTime::UNIX_EPOCH)
    }
}

/// Finds the last load repeatedly, without reading every worker each time.
#[derive(Debug, Default)]
pub struct LoadTracker(Option<Instance>);

impl LoadTracker {
    /// Like [`Load::latest`].
    pub fn latest(&mut self, pid: i32) -> Option<Load> {
        let known = self.0.take().filter(|known| known.main.pid == pid);
        let refreshed = known.and_then(|known| known.refreshed());
        self.0 = refreshed.or_else(|| Process::read(pid).map(Instance::of));
        self.0.as_ref().map(Instance::load)
    }
}

/// A running load balancer.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Instance {
    pub(crate) main: Process,
    /// The worker whose start marks the last load.
    worker: Option<Process>,
}

impl Instance {
    fn of(main: Process) -> Self {
        let worker = if main.title().contains(MASTER_TITLE) {
            main.workers()
                .into_iter()
                .filter(is_current_nginx_worker)
                .min_by_key(|worker| worker.started)
        } else if Proxy::suggested_by(&main.name) == Some(Proxy::Haproxy) {
            main.workers().into_iter().max_by_key(|worker| worker.started)
        } else {
            None
        };
        Self { main, worker }
    }

    /// The current state, unless the main process has exited. While nginx's oldest worker stays, no other is read.
    fn refreshed(&self) -> Option<Self> {
        let is_unchanged = |worker: &Process| {
            Process::read(worker.pid).as_ref() == Some(worker) && is_current_nginx_worker(worker)
        };
        if self.worker.as_ref().is_some_and(is_unchanged) {
            return Some(self.clone());
        }
        self.main.is_running().then(|| Self::of(self.main.clone()))
    }

    pub(crate) fn load(&self) -> Load {
        Load { started: self.worker.as_ref().unwrap_or(&self.main).started, ..self.start() }
    }

    pub(crate) fn start(&self) -> Load {
        Load { balancer: self.main.pid, started: self.main.started }
    }
}

fn is_current_nginx_worker(process: &Process) -> bool {
    let title = process.title();
    title.contains(": worker process") && !title.contains("shutting down")
}

/// Determines the state of the load balancer. While the `known` instance is running, `/proc` is not searched.
pub(crate) fn running(locator: &Locator, known: Option<&Instance>) -> BalancerState {
    let mount = match locator {
        Locator::PidFile(path) => return by_pid_file(path, known),
        Locator::Container { mount } => mount.display(),
    };

    match known.and_then(Instance::refreshed).or_else(|| locator.find().map(Instance::of)) {
        Some(instance) => BalancerState::Since(instance),
        None if procfs::is_hidden(1) => BalancerState::Hidden,
        None => BalancerState::Nothing(format!("no running nginx or HAProxy has {mount} mounted")),
    }
}

fn by_pid_file(pid_file: &Path, known: Option<&Instance>) -> BalancerState {
    let shown = pid_file.display();
    let stopped = |evidence: String| {
        BalancerState::Nothing(format!("{evidence}, so the load balancer may not be running"))
    };

    let pid = match procfs::read_pid_file(pid_file).as_deref() {
        Ok([pid, ..]) => *pid,
        // `nginx -t` creates an empty file if Nginx is not running.
        Ok([]) => return stopped(format!("pid file {shown} is empty")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return stopped(format!("there is no pid file {shown}"));
        }
        Err(error) => {
            return BalancerState::Unknown(format!("the pid file could not be read: {error}"));
        }
    };
    if let Some(instance) =
        known.filter(|known| known.main.pid == pid).and_then(Instance::refreshed)
    {
        return BalancerState::Since(instance);
    }

    match Process::read(pid) {
        Some(process) if may_have_written(&process, pid_file) => {
            BalancerState::Since(Instance::of(process))
        }
        Some(process) => BalancerState::Nothing(format!(
            "pid file {shown} names process {pid} ({}), which is not the load balancer. The file is stale, or was \
             written in a container, which requires `applied.container_mount` instead",
            process.name.escape_debug()
        )),
        None if procfs::is_hidden(pid) => BalancerState::Hidden,
        None => stopped(format!("process {pid} of pid file {shown} has exited")),
    }
}

/// A stale pid file, or one from a different PID namespace, names an unrelated process.
fn may_have_written(process: &Process, pid_file: &Path) -> bool {
    let (file, title) =
        (pid_file.file_name().unwrap_or_default().to_string_lossy(), process.title());
    let is_known = |name: &str| Proxy::suggested_by(name).is_some();
    if is_known(&process.name) || title.contains(MASTER_TITLE) || file.contains(&process.name) {
        return true;
    }

    // The low numbers that a container writes belong to init and to kernel threads, which have no command line.
    !is_known(&file) && process.pid != 1 && !title.is_empty()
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

#[cfg(test)]
mod haproxy;
#[cfg(test)]
mod tests;
