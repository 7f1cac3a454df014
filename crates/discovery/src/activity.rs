//! Observes whether a load balancer's event loop is running. This reads only `/proc`, and needs no privileges.

use std::collections::BTreeMap;
use std::fs;

use vipward_sys::procfs::{Process, text};

use crate::Balancer;

/// For each thread ID of the load balancer's current worker, how often the thread has waited for its next event.
pub type Activity = BTreeMap<u32, u64>;

impl Balancer {
    /// The activity of the newest worker; older ones only finish their connections. Returns `None` if the worker is
    /// hidden, has exited, is stopped, or is blocked in the kernel. Blocks.
    #[must_use]
    pub fn activity(&self) -> Option<Activity> {
        let workers = Process::read(self.pid)?.workers();
        let newest = workers.iter().max_by_key(|worker| (worker.started, worker.pid));
        let worker = newest.map_or(self.pid, |worker| worker.pid);

        let mut waits = Activity::new();
        for thread in fs::read_dir(format!("/proc/{worker}/task")).ok()?.flatten() {
            let id: u32 = thread.file_name().to_str()?.parse().ok()?;
            let status = text(worker, &format!("task/{id}/status"));
            let value = |key| status.lines().find_map(|line| line.strip_prefix(key)).map(str::trim);

            if !value("State:")?.starts_with(['R', 'S']) {
                return None;
            }
            waits.insert(id, value("voluntary_ctxt_switches:")?.parse().ok()?);
        }
        Some(waits)
    }
}
