//! One program at a time for each address, and no read holds up a change.

use tokio::sync::{Mutex, MutexGuard, watch};

/// Whose turn it is.
#[derive(Debug, Default)]
pub(super) struct Turn {
    running: Mutex<()>,
    /// Changes that wait or run.
    changes: watch::Sender<usize>,
}

/// A change under way.
pub(super) struct Change<'a> {
    _counted: Counted<'a>,
    _running: MutexGuard<'a, ()>,
}

struct Counted<'a>(&'a watch::Sender<usize>);

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|changes| *changes = changes.saturating_sub(1));
    }
}

impl Turn {
    /// Waits until nothing else runs, and ends a read for it.
    pub(super) async fn change(&self) -> Change<'_> {
        self.changes.send_modify(|changes| *changes += 1);
        let counted = Counted(&self.changes);
        Change { _counted: counted, _running: self.running.lock().await }
    }

    /// Reads when nothing else runs. A read that a change ends begins again after it.
    pub(super) async fn read<T, F: Future<Output = T>>(&self, read: impl Fn() -> F) -> T {
        let mut changes = self.changes.subscribe();
        loop {
            // It is never closed.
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
