//! Webhooks: HTTP requests that report failovers and alarms.
//!
//! Each webhook has its own queue and task, so one that is down delays no other. URLs and signing secrets exist only
//! in `request`, whose errors never contain them.

mod format;
mod request;
#[cfg(test)]
mod tests;
mod worker;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

pub use request::{DeliveryError, check_files, send};
use serde_json::{Map, Value};
use tokio::sync::{broadcast, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use vipward_config::Webhook;
use vipward_core::{AlarmName, Drill, Severity};

/// How many notifications may wait for one webhook. On overflow the oldest is dropped.
const QUEUE_CAPACITY: usize = 128;
/// The total time for notifications that are still queued at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// One event to report.
#[derive(Clone, Debug)]
pub struct Notification {
    /// `failover`, `alarm-raised`, `alarm-cleared` or `test`.
    pub event: &'static str,
    /// The time of the event.
    pub at: jiff::Timestamp,
    /// The cluster's name.
    pub cluster: String,
    /// The name of the node that reports the event.
    pub node: String,
    /// The alarm, if the event is about one.
    pub alarm: Option<AlarmName>,
    /// The highest severity that the alarm has had since it was raised. It selects the webhooks, so that each one that
    /// was notified of the alarm also learns of its end.
    pub peak_severity: Option<Severity>,
    /// The drill in progress, if any.
    pub drill: Option<Drill>,
    /// A description for people.
    pub text: String,
    /// Further fields for the JSON format.
    pub fields: Map<String, Value>,
}

/// The result of one request, or the loss of queued notifications.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum DeliveryOutcome {
    /// The receiver accepted the request.
    Delivered,
    /// The request failed, and will be retried.
    Retrying {
        /// The cause of the failure.
        reason: String,
        /// The number of consecutive failed requests.
        attempts: u32,
    },
    /// A notification is lost.
    Dropped {
        /// The cause of the loss.
        reason: String,
    },
}

/// Receives the results of webhook requests.
pub trait WebhookObserver: Send + Sync {
    /// Called after each request, with the notifications in it; and after a queue overflow, with none.
    fn finished(
        &self,
        webhook: &str,
        notifications: &[Arc<Notification>],
        outcome: DeliveryOutcome,
    );
}

struct Queue {
    settings: watch::Sender<Webhook>,
    /// A broadcast channel with one receiver, because it drops its oldest entry when it is full.
    notifications: broadcast::Sender<Arc<Notification>>,
    task: AbortOnDropHandle<()>,
}

/// The running webhooks.
pub struct Webhooks {
    queues: Mutex<BTreeMap<String, Queue>>,
    observer: Arc<dyn WebhookObserver>,
    stop: CancellationToken,
}

impl Webhooks {
    /// Starts a task for each webhook. Once `stop` is cancelled, requests are neither delayed nor retried.
    #[must_use]
    pub fn spawn(
        configured: &[Webhook],
        observer: Arc<dyn WebhookObserver>,
        stop: CancellationToken,
    ) -> Self {
        let webhooks = Self { queues: Mutex::default(), observer, stop };
        webhooks.reload(configured);
        webhooks
    }

    /// Applies new settings. A webhook that keeps its name keeps its queue.
    pub fn reload(&self, configured: &[Webhook]) {
        let mut queues = self.queues();
        queues.retain(|name, _| configured.iter().any(|webhook| webhook.name == *name));
        for webhook in configured {
            let queue = queues.entry(webhook.name.clone()).or_insert_with(|| self.start(webhook));
            crate::update_if_changed(&queue.settings, webhook.clone());
        }
    }

    /// Queues a notification for each webhook whose `min_severity` admits it. Never blocks.
    pub fn notify(&self, notification: Notification) {
        let notification = Arc::new(notification);
        for queue in self.queues().values() {
            // The most urgent severity sorts first.
            let lowest = queue.settings.borrow().min_severity;
            if notification.peak_severity.is_none_or(|peak| peak <= lowest) {
                // The receiver lives as long as the queue.
                let _ = queue.notifications.send(Arc::clone(&notification));
            }
        }
    }

    /// Closes the queues, and waits a bounded time for their notifications to be sent.
    pub async fn finish(&self) {
        let queues = std::mem::take(&mut *self.queues());
        let tasks: Vec<_> = queues.into_values().map(|queue| queue.task).collect();
        let all = async {
            for task in tasks {
                let _ = task.await;
            }
        };
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, all).await.is_err() {
            tracing::warn!("the daemon is stopping; unsent webhook notifications are lost");
        }
    }

    fn start(&self, webhook: &Webhook) -> Queue {
        let (settings, current) = watch::channel(webhook.clone());
        let (notifications, queued) = broadcast::channel(QUEUE_CAPACITY);
        let work = worker::run(current, queued, Arc::clone(&self.observer), self.stop.clone());
        Queue { settings, notifications, task: AbortOnDropHandle::new(tokio::spawn(work)) }
    }

    fn queues(&self) -> MutexGuard<'_, BTreeMap<String, Queue>> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
