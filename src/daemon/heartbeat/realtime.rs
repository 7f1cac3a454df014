//! Requests real-time priority and locked memory for the heartbeat thread.
//!
//! A busy machine must not appear to have failed. Without these, a heartbeat can be delayed by other processes, or by a
//! page that has to be read from disk.

use rustix::mm::{MlockAllFlags, mlockall};
use rustix::process::{Resource, getrlimit};
use thread_priority::{
    RealtimeThreadSchedulePolicy, ThreadPriority, ThreadSchedulePolicy,
    set_thread_priority_and_policy, thread_native_id,
};

/// A low real-time priority: above all normal threads, and below the kernel's real-time threads.
const PRIORITY: u8 = 10;

/// The result of [`request`], for the log.
#[derive(Clone, Debug)]
pub(super) struct RealtimeStatus {
    /// Whether the calling thread has real-time priority, or why not.
    pub(super) priority: Result<(), String>,
    /// Whether memory is locked, or why not.
    pub(super) memory: Result<(), String>,
}

/// Requests real-time priority for the calling thread, and locks the memory of the process.
#[must_use]
pub(super) fn request() -> RealtimeStatus {
    RealtimeStatus { priority: priority(), memory: memory() }
}

fn priority() -> Result<(), String> {
    let priority = PRIORITY.try_into()?;
    let priority = ThreadPriority::Crossplatform(priority);
    let policy = ThreadSchedulePolicy::Realtime(RealtimeThreadSchedulePolicy::Fifo);
    set_thread_priority_and_policy(thread_native_id(), priority, policy).map_err(
        |error| match error {
            thread_priority::Error::OS(code) => {
                explain_refusal(code, getrlimit(Resource::Rtprio).current)
            }
            thread_priority::Error::Priority(_)
            | thread_priority::Error::PriorityNotInRange(_)
            | thread_priority::Error::Ffi(_) => error.to_string(),
        },
    )
}

/// Explains the error `code`, given the process's `RLIMIT_RTPRIO`. `None` is no limit.
fn explain_refusal(code: i32, limit: Option<u64>) -> String {
    let why = std::io::Error::from_raw_os_error(code);
    if limit.is_some_and(|limit| limit < u64::from(PRIORITY)) {
        return format!("{why}; grant CAP_SYS_NICE or set LimitRTPRIO={PRIORITY}");
    }

    format!(
        "{why}, although LimitRTPRIO permits it; a kernel with CONFIG_RT_GROUP_SCHED refuses it in a \
         cgroup without real-time runtime: set cpu.rt_runtime_us (cgroup v1) or the sysctl \
         kernel.sched_rt_runtime_us=-1; otherwise check RestrictRealtime in the unit"
    )
}

fn memory() -> Result<(), String> {
    // With a limit, locking could make later mappings fail.
    if let Some(limit) = getrlimit(Resource::Memlock).current
        && !rustix::process::geteuid().is_root()
    {
        return Err(format!("LimitMEMLOCK is {limit} bytes, not infinity"));
    }

    // `ONFAULT` locks pages when they are first used, so unused pages do not become resident. The
    // heartbeat thread's memory is already mapped. Later mappings are not locked: when a process
    // dies, the kernel frees its memory before it closes its sockets, and locked pages are slow to
    // free, so peers would detect a crash later.
    mlockall(MlockAllFlags::CURRENT | MlockAllFlags::ONFAULT).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_despite_a_sufficient_limit_names_group_scheduling() {
        let code = rustix::io::Errno::PERM.raw_os_error();
        for (limit, sufficient) in
            [(Some(0), false), (Some(9), false), (Some(10), true), (None, true)]
        {
            let advice = explain_refusal(code, limit);
            assert_eq!(advice.contains("CONFIG_RT_GROUP_SCHED"), sufficient, "{advice}");
            assert_eq!(advice.contains("set LimitRTPRIO"), !sufficient, "{advice}");
        }
    }
}
