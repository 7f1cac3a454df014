//! What the daemon gives every subsystem when it starts it.

use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use vipward_core::{Input, NodeId};

use crate::kernel::PermitTimes;

/// This node's ID, the core's input queue, and the daemon's tasks. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Context {
    /// This node. The ID does not change on a reload.
    pub me: NodeId,
    /// The core's input queue.
    pub inputs: mpsc::Sender<Input>,
    /// The layer 2 VIPs that this node may serve at present.
    pub permits: PermitTimes,
    /// Cancelled when the daemon shuts down.
    pub stop: CancellationToken,
    /// The tasks that the shutdown waits for. A task spawned here directly must observe `stop` itself.
    pub tasks: TaskTracker,
}

impl Context {
    /// A context without any tasks.
    #[must_use]
    pub fn new(me: NodeId, inputs: mpsc::Sender<Input>) -> Self {
        let permits = PermitTimes::default();
        Self { me, inputs, permits, stop: CancellationToken::new(), tasks: TaskTracker::new() }
    }

    /// Runs `task` until the daemon shuts down.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.tasks.spawn(async move { stop.run_until_cancelled(task).await });
    }

    /// Stops all tasks, and waits at most `timeout` for them.
    pub async fn shutdown(&self, timeout: Duration) {
        self.stop.cancel();
        self.tasks.close();
        let _ = tokio::time::timeout(timeout, self.tasks.wait()).await;
    }
}

/// Stores new settings, and wakes their subsystem only if they differ, so that it keeps its state otherwise.
pub fn update_if_changed<T: PartialEq>(settings: &watch::Sender<T>, new: T) {
    settings.send_if_modified(|current| std::mem::replace(current, new) != *current);
}
