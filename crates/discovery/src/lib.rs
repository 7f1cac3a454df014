//! Describes the load balancers that are running on this host: nginx, its derivatives, and HAProxy.
//!
//! ```text
//!  /proc ──> process ──> nginx or haproxy: arguments and configuration ──> sockets ──> Balancer
//! ```
//!
//! Discovery only reads, and never runs the load balancer's program. `nginx -T` would create logs, change the owner of
//! temporary directories and query DNS, and the unprivileged daemon could not run it. The files are those on disk, which
//! the next reload will load. The listeners are those that the kernel has now.

mod activity;
mod balancer;
mod files;
mod haproxy;
mod listener;
mod nginx;
mod non_configuration;
mod process;
mod reader;
mod recommendation;
mod sockets;
#[cfg(test)]
mod tests;
mod unit_environment;

use std::path::Path;
use std::sync::{Arc, LazyLock, mpsc};
use std::time::Duration;

pub use activity::Activity;
pub use balancer::Balancer;
pub use files::{Files, is_private};
pub use listener::{Frontend, HEALTH_LISTENER, Listener, Protocol, Purpose, Site};
pub use non_configuration::NonConfiguration;
pub use reader::read_regular_file;
pub use recommendation::exclusions;
pub use vipward_manifest::Proxy;

const TIME_LIMIT: Duration = Duration::from_secs(20);
/// Limits the threads that a hanging file system can accumulate.
const MAX_THREADS: usize = 32;

/// Each discovery thread holds a clone.
static THREADS: LazyLock<Arc<()>> = LazyLock::new(Arc::default);

/// The load balancers of this host.
#[derive(Clone, Debug, Default)]
pub struct Discovery {
    /// The instances in this host's namespaces: first those that root runs, and among them the newest first.
    pub balancers: Vec<Balancer>,
    /// Why there may be further instances, which cannot be described.
    pub unknown: Vec<String>,
}

impl Discovery {
    /// Examines this host. Blocks for at most 20 s.
    #[must_use]
    pub fn run() -> Self {
        let (sender, result) = mpsc::channel();
        let permit = Arc::clone(&THREADS);
        let examine = move || {
            let _permit = permit;
            let _ = sender.send(Self::examine()); // The caller may have given up.
        };

        let has_started = Arc::strong_count(&THREADS) <= MAX_THREADS
            && std::thread::Builder::new().name("discovery".into()).spawn(examine).is_ok();
        has_started.then(|| result.recv_timeout(TIME_LIMIT).ok()).flatten().unwrap_or_else(|| {
            Self {
                balancers: Vec::new(),
                unknown: vec![format!("discovery did not finish within {TIME_LIMIT:?}")],
            }
        })
    }

    /// The instance whose main process `pid_file` names.
    #[must_use]
    pub fn by_pid_file(&self, pid_file: &Path) -> Option<&Balancer> {
        let pid = process::read_pid_file(pid_file).ok()??;
        self.balancers.iter().find(|it| it.pid == pid)
    }

    fn examine() -> Self {
        let mut found = Self::default();
        if !Path::new("/proc/1/stat").exists() {
            found.unknown.push("/proc hides the processes of other users".to_owned());
        }

        for process in process::main_processes() {
            if process.is_in_container() {
                found.unknown.push(format!("{} is running in a container", process.proxy.name()));
            } else {
                found.balancers.push(Balancer::describe(&process));
            }
        }

        found.unknown.sort();
        found.unknown.dedup();
        found
    }
}
