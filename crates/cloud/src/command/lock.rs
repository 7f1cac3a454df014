//! A per-address lock that runs one program at a time, and lets changes preempt reads.

use std::sync::atomic::AtomicBool;

use tokio::sync::{Mutex, MutexGuard, watch};
use vipward_sys::repeats::FailureLog;

/// Serializes the program runs for one address.
#[derive(Debug, Default)]
pub(super) struct AddressLock {
    running: Mutex<()>,
    /// The number of changes that are waiting or running.
    changes: watch::Sender<usize>,
    /// Whether the last conclusive preflight of the address passed.
    pub(super) proven: AtomicBool,
    /// Limits the log lines with the output of failed runs.
    pub(super) failures: FailureLog,
}

/// Holds the lock while a change runs.
pub(super) struct ChangeGuard<'a> {
    _counted: ChangeCounter<'a>,
    _running: MutexGuard<'a, ()>,
}

struct ChangeCounter<'a>(&'a watch::Sender<usize>);

impl Drop for ChangeCounter<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|changes| *changes = changes.saturating_sub(1));
    }
}

impl AddressLock {
    /// Acquires the lock for a change, and cancels any running read.
    pub(super) async fn change(&self) -> ChangeGuard<'_> {
        self.changes.send_modify(|changes| *changes += 1);
        let counted = ChangeCounter(&self.changes);
        ChangeGuard { _counted: counted, _running: self.running.lock().await }
    }

    /// Runs `read` under the lock. A read that a change cancels is restarted after that change.
    pub(super) async fn read<T, F: Future<Output = T>>(&self, read: impl Fn() -> F) -> T {
        let mut changes = self.changes.subscribe();
        loop {
            // The channel is never closed.
            let _ = changes.wait_for(|changes| *changes == 0).await;
            let _running = self.running.lock().await;
            tokio::select! {
                biased;
                _ = changes.wait_for(|changes| *changes > 0) => {}
                done = read() => return done,
            }
        }
    }
}
