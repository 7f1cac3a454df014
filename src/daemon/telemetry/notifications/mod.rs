//! Sends failovers and alarms to the webhooks, and raises `hook-failed` for hooks and webhooks that do not work.

mod dispatch;
mod failures;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

pub(crate) use dispatch::{ActiveAlarms, EventFeed};
pub(crate) use failures::{Failures, unusable_hooks};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use vipward_admin::journal::{Journal, Record};
use vipward_admin::telemetry::Metrics;
use vipward_config::Config;
use vipward_core::AlarmNotification;
use vipward_host::webhooks::{DeliveryOutcome, Notification, WebhookObserver, Webhooks};

use crate::daemon::lifecycle::start::Daemon;

/// How long the shutdown waits for the core's last events.
const LAST_EVENTS_TIMEOUT: Duration = Duration::from_secs(1);

/// The running notification subsystem.
pub(crate) struct Notifications {
    pub(crate) alarms: ActiveAlarms,
    pub(crate) failures: Failures,
    webhooks: Arc<Webhooks>,
    config: watch::Sender<Arc<Config>>,
    dispatcher: JoinHandle<()>,
}

impl Notifications {
    /// Starts the subsystem. The feed takes the core's events, and `due` has the alarms that the core wants reported.
    pub(crate) fn spawn(
        daemon: &Daemon,
        due: mpsc::Receiver<(SystemTime, AlarmNotification)>,
    ) -> (Self, EventFeed) {
        let (context, config) = (&daemon.context, &daemon.identified.config);
        let (alarms, failures) = (ActiveAlarms::default(), Failures::default());

        let recorder = Arc::new(DeliveryRecorder {
            journal: daemon.journal.clone(),
            metrics: daemon.telemetry.metrics().clone(),
            failures: failures.clone(),
        });
        let webhooks = Arc::new(Webhooks::spawn(&config.webhooks, recorder, context.stop.clone()));

        let (feed, dispatcher) = dispatch::spawn(
            Arc::clone(&webhooks),
            due,
            alarms.clone(),
            daemon.names.subscribe(),
            config.state.directory.clone(),
        );

        let (config, current) = watch::channel(Arc::new(config.clone()));
        context.spawn(failures.clone().watch_files(current, context.me));
        context.spawn(failures.clone().report(context.inputs.clone()));

        (Self { alarms, failures, webhooks, config, dispatcher }, feed)
    }

    /// Applies a new configuration. A reload also acknowledges past failures.
    pub(crate) fn reload(&self, config: &Config) {
        self.webhooks.reload(&config.webhooks);
        self.failures.acknowledge();
        self.config.send_replace(Arc::new(config.clone()));
    }

    /// After the context's shutdown, waits a bounded time for queued notifications.
    pub(crate) async fn finish(self) {
        let _ = tokio::time::timeout(LAST_EVENTS_TIMEOUT, self.dispatcher).await;
        self.webhooks.finish().await;
    }
}

/// Records the result of each webhook request.
struct DeliveryRecorder {
    journal: Journal,
    metrics: Metrics,
    failures: Failures,
}

impl WebhookObserver for DeliveryRecorder {
    fn finished(
        &self,
        webhook: &str,
        notifications: &[Arc<Notification>],
        outcome: DeliveryOutcome,
    ) {
        self.failures.record_webhook(webhook, notifications, &outcome);

        let (label, reason, is_repeat) = match outcome {
            DeliveryOutcome::Delivered => ("ok", None, false),
            DeliveryOutcome::Retrying { reason, attempts } => {
                ("failed", Some(reason), attempts > 1)
            }
            DeliveryOutcome::Dropped { reason } => ("dropped", Some(reason), false),
        };

        self.metrics.hook("webhook", label);
        if !is_repeat {
            let record = Record::new("webhook-finished").with("webhook", webhook);
            self.journal.write(record.with("outcome", label).with("reason", reason));
        }
    }
}
