//! Ends the process if the main runtime hangs. The heartbeat thread would otherwise keep the master role for a node
//! that runs no health checks and no cloud calls.
//!
//! Silence alone is not evidence of a hang. The watchdog counts its own rounds instead of reading a clock, so a freeze
//! of the whole process counts as one round. A round in which a thread is waiting for a CPU or a disk does not count.
//!
//! The process is not ended if `/proc` cannot be read. The watchdog of the systemd unit makes none of these exceptions.

use std::collections::BTreeMap;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;
use std::{fs, io, thread};

use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use tokio_util::task::AbortOnDropHandle;
use vipward_sys::tick;

#[cfg(test)]
mod tests;

/// How long one round waits for a pulse from the main runtime.
const ROUND: Duration = Duration::from_secs(2);
/// The number of silent rounds that end the process.
const MAX_SILENT_ROUNDS: u32 = 5;
/// A thread that computes for this many clock ticks (10 ms each) in a round is not starved. It may be in an endless loop.
const BUSY_TICKS: u64 = 40;
/// How long the last log line may take.
const LOG_TIMEOUT: Duration = Duration::from_millis(200);

/// Watches the current runtime until the returned handle is dropped.
pub(super) fn start() -> io::Result<AbortOnDropHandle<()>> {
    let (pulse, pulses) = mpsc::sync_channel(1);
    // Not the heartbeat thread, because reading /proc can block.
    thread::Builder::new().name("watchdog".into()).spawn(move || watch(&pulses))?;

    Ok(AbortOnDropHandle::new(tokio::spawn(async move {
        loop {
            let _ = pulse.try_send(()); // One waiting pulse is enough.
            tick::sleep(ROUND / 2).await;
        }
    })))
}

fn watch(pulses: &Receiver<()>) {
    let mut silence = Silence::default();
    while !silence.is_hang() {
        match pulses.recv_timeout(ROUND) {
            Ok(()) => silence = Silence::default(),
            Err(RecvTimeoutError::Timeout) => {
                silence.add_round(other_threads().unwrap_or_default())
            }
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }

    // A hung thread may hold a lock that logging needs.
    let _ = thread::Builder::new().spawn(|| {
        tracing::error!("the main runtime hangs; exiting so that a standby can take over");
    });
    thread::sleep(LOG_TIMEOUT);
    // An abort would keep the sockets open during the core dump.
    std::process::exit(1);
}

/// The scheduler's view of a thread.
#[derive(Clone, Copy, Debug)]
struct ThreadSample {
    /// The state as `ps` shows it.
    state: char,
    user_ticks: u64,
}

/// Samples by thread ID.
type Threads = BTreeMap<i32, ThreadSample>;

/// Samples all threads except the caller, because the runtime may be waiting for a lock that any of them holds.
fn other_threads() -> Option<Threads> {
    let own = Stat::from_file("/proc/thread-self/stat").ok()?.pid;
    let tasks = fs::read_dir("/proc/self/task").ok()?;

    let mut threads = Threads::new();
    for task in tasks {
        let stat = Stat::from_file(task.ok()?.path().join("stat")).ok()?;
        threads.insert(stat.pid, ThreadSample { state: stat.state, user_ticks: stat.utime });
    }
    threads.remove(&own);
    Some(threads)
}

/// The evidence since the main runtime's last pulse.
#[derive(Default)]
struct Silence {
    rounds: u32,
    previous: Threads,
}

impl Silence {
    /// Counts a round without a pulse, unless the machine may have caused it. `threads` is empty if /proc is unreadable.
    fn add_round(&mut self, threads: Threads) {
        let is_delayed = threads.iter().any(|(id, now)| {
            let is_busy = self.previous.get(id).is_some_and(|before| {
                now.user_ticks.saturating_sub(before.user_ticks) >= BUSY_TICKS
            });
            now.state == 'D' || now.state == 'R' && !is_busy
        });

        if !is_delayed && !threads.is_empty() {
            self.rounds += 1;
        }
        self.previous = threads;
    }

    fn is_hang(&self) -> bool {
        self.rounds >= MAX_SILENT_ROUNDS
    }
}
