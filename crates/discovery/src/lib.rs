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
mod container;
mod files;
mod haproxy;
mod listener;
mod nginx;
mod non_configuration;
mod pool;
mod privacy;
mod process;
mod reader;
mod recommendation;
mod sockets;
#[cfg(test)]
mod tests;
mod tls_server;
mod unit_environment;
mod view;

use std::sync::{Arc, LazyLock, mpsc};
use std::time::Duration;

pub use activity::Activity;
pub use balancer::Balancer;
pub use container::{Container, Engine};
pub use files::Files;
pub use listener::{Frontend, HEALTH_LISTENER, HTTPS_PORT, Listener, Protocol, Purpose, Site};
pub use nginx::routes::{Route, Routes};
pub use non_configuration::NonConfiguration;
pub use pool::{Pool, Pools};
pub use privacy::is_private;
pub use recommendation::exclusions;
pub use tls_server::TlsServer;
use vipward_manifest::Locator;
use vipward_sys::main_process::MainProcess;
pub use vipward_sys::main_process::Proxy;
use vipward_sys::procfs;

const TIME_LIMIT: Duration = Duration::from_secs(20);
/// Limits the threads that a hanging file system can accumulate.
const MAX_THREADS: usize = 32;

/// Each discovery thread holds a clone.
static THREADS: LazyLock<Arc<()>> = LazyLock::new(Arc::default);

/// The load balancers of this host.
#[derive(Clone, Debug, Default)]
pub struct Discovery {
    /// The instances on this host and in its containers: first those that root started, and among them the newest first.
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

    /// The instance that `locator` names. Blocks.
    #[must_use]
    pub fn find(&self, locator: &Locator) -> Option<&Balancer> {
        let pid = locator.find()?.pid;
        self.balancers.iter().find(|it| it.pid == pid)
    }

    fn examine() -> Self {
        let mut found = Self::default();
        if procfs::is_hidden(1) {
            found.unknown.push("/proc hides the processes of other users".to_owned());
        }

        for main in MainProcess::all() {
            let container = Container::of(&main);

            // Without an engine that publishes ports, a separate network is like a different machine.
            let has_engine = container.as_ref().is_some_and(|container| container.engine.is_some());
            if main.is_nested || process::has_own_network(&main) && !has_engine {
                found.unknown.push(format!(
                    "{} is running in an unknown kind of container",
                    main.proxy.name()
                ));
            } else {
                found.balancers.push(Balancer::describe(&main, container));
            }
        }

        found.unknown.sort();
        found.unknown.dedup();
        found
    }
}
