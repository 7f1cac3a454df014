//! Publishes status updates to the web status page. Each document is built once for all subscribers.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{MissedTickBehavior, interval, sleep};
use vipward_admin::journal::{Journal, JournalQuery};

use super::handler::AdminHandler;

/// How often the status is sent when there are no events.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Events within this time of each other cause a single update.
const BATCH_DELAY: Duration = Duration::from_millis(50);

/// Publishes the status every second and after each journal record, while there are subscribers.
pub(super) async fn publish(
    handler: Arc<AdminHandler>,
    journal: Journal,
    documents: watch::Sender<Arc<str>>,
    watched: Arc<Notify>,
) {
    let mut pace = interval(REFRESH_INTERVAL);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let follow = JournalQuery { follow: true, ..JournalQuery::default() };
    let Ok(mut happened) = journal.stream(&follow) else { return };

    loop {
        tokio::select! {
            () = watched.notified() => continue,
            _ = pace.tick(), if documents.receiver_count() > 0 => {}
            line = happened.recv() => {
                if line.is_none() {
                    // The journal dropped this reader as too slow, which happens after the machine stalls.
                    match journal.stream(&follow) {
                        Ok(again) => happened = again,
                        Err(_) => return,
                    }
                }

                sleep(BATCH_DELAY).await;
                while happened.try_recv().is_ok() {}
            }
        }

        if documents.receiver_count() == 0 {
            continue;
        }
        let Some(document) = handler.document().await else { continue };
        match serde_json::to_string(&document) {
            Ok(text) => {
                documents.send_replace(text.into());
            }
            Err(error) => tracing::error!(%error, "cannot serialize the status"),
        }
    }
}
