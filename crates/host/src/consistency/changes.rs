//! Changes that the kernel tells, from the thread that waits for them.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use vipward_manifest::{Notifier, Patterns, Seen, Watch};

/// So often the thread looks whether it is to watch something else, and whether anybody listens.
const LISTENING: Duration = Duration::from_secs(1);

/// So long a scan waits until files are watched; else another one follows when they are.
const BEGINNING: Duration = Duration::from_millis(50);

/// What is to be watched, and who waits until it is.
type Order = (Patterns, oneshot::Sender<()>);

/// Says when something may have changed; several changes may be one. It never says anything where
/// nothing can be watched, so it is no reason not to look from time to time.
pub(super) struct Changes {
    seen: mpsc::Receiver<()>,
    orders: mpsc::Sender<Order>,
}

impl Changes {
    /// A thread of its own, for which no end of the daemon waits. It watches nothing yet.
    pub(super) fn by(notifier: Notifier) -> Self {
        let (tell, seen) = mpsc::channel(1);
        let (orders, mut ordered) = mpsc::channel(1);
        let work = move || watch(notifier, &mut ordered, &tell);
        let thread = std::thread::Builder::new().name("watch".to_owned()).spawn(work);
        if let Err(error) = thread {
            tracing::warn!("changes of files are noticed some seconds late: no thread: {error}");
        }
        Self { seen, orders }
    }

    /// Watches these, and no others. A scan that is asked for afterwards misses nothing,
    /// or is followed by another one.
    pub(super) async fn follow(&self, patterns: Patterns) {
        let (begun, beginning) = oneshot::channel();
        // Where there is no thread, nothing is ever told.
        if self.orders.send((patterns, begun)).await.is_ok() {
            let _ = tokio::time::timeout(BEGINNING, beginning).await;
        }
    }

    /// The next change; for ever, if none can be told.
    pub(super) async fn next(&mut self) {
        if self.seen.recv().await.is_none() {
            std::future::pending::<()>().await;
        }
    }
}

fn watch(notifier: Notifier, orders: &mut mpsc::Receiver<Order>, tell: &mpsc::Sender<()>) {
    let Some((patterns, begun)) = orders.blocking_recv() else { return };
    let mut watch = Watch::new(patterns, notifier);
    begin(&watch, begun, tell);
    loop {
        match orders.try_recv() {
            Ok((patterns, begun)) => {
                watch.follow(patterns);
                begin(&watch, begun, tell);
            }
            Err(mpsc::error::TryRecvError::Empty) => {}
            Err(mpsc::error::TryRecvError::Disconnected) => return,
        }
        if watch.wait(LISTENING) == Seen::Change {
            let _ = tell.try_send(()); // One that is still to be heard says the same.
        }
    }
}

fn begin(watch: &Watch, begun: oneshot::Sender<()>, tell: &mpsc::Sender<()>) {
    if let Some(why) = watch.limited() {
        tracing::warn!("changes of files may be noticed some seconds late: {why}");
    }
    if begun.send(()).is_err() {
        let _ = tell.try_send(()); // Too late for the scan that waited: it may have missed something.
    }
}
