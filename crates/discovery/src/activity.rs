//! Observes whether a load balancer's event loop is turning. This reads only `/proc`, and needs no privileges.

use std::fs;

use crate::Balancer;
use crate::process::{all_stats, text};

/// A value that changes whenever the load balancer's current worker has handled an event, and waits for the next one.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Activity {
    worker: i32,
    waits: u64,
}

impl Balancer {
    /// The activity of the newest worker; older ones only finish their connections. Returns `None` if the worker is
    /// hidden, has exited, is stopped, or is blocked in the kernel. Blocks.
    #[must_use]
    pub fn activity(&self) -> Option<Activity> {
        let is_own = |pid, parent| pid == self.pid || parent == self.pid;
        let worker =
            all_stats().iter().find(|it| is_own(it.pid, it.ppid) && it.comm == self.name)?.pid;

        let mut waits = 0_u64;
        for thread in fs::read_dir(format!("/proc/{worker}/task")).ok()?.flatten() {
            let status = text(worker, &format!("task/{}/status", thread.file_name().display()));
            let value = |key| status.lines().find_map(|line| line.strip_prefix(key)).map(str::trim);

            if !value("State:")?.starts_with(['R', 'S']) {
                return None;
            }
            waits = waits.wrapping_add(value("voluntary_ctxt_switches:")?.parse().ok()?);
        }
        Some(Activity { worker, waits })
    }
}
