//! Keeps pages up to date: the status, sent to everybody who watches, made once for all of them.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{MissedTickBehavior, interval, sleep};
use vipward_admin::journal::{Journal, JournalQuery};

use super::ask::Runtime;

/// How often the status is sent when nothing happens.
const PACE: Duration = Duration::from_secs(1);
/// What happens within this time is shown at once.
const TOGETHER: Duration = Duration::from_millis(50);

/// Makes documents as long as somebody watches: each second, and when something is journaled.
pub(super) async fn show(
    runtime: Arc<Runtime>,
    journal: Journal,
    documents: watch::Sender<Arc<str>>,
    watched: Arc<Notify>,
) {
    let mut pace = interval(PACE);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let follow = JournalQuery { follow: true, ..JournalQuery::default() };
    let Ok(mut happened) = journal.stream(&follow) else { return };
    loop {
        tokio::select! {
            () = watched.notified() => continue,
            _ = pace.tick(), if documents.receiver_count() > 0 => {}
            line = happened.recv() => {
                if line.is_none() {
                    // It was dropped as too slow: this machine stood still.
                    match journal.stream(&follow) {
                        Ok(again) => happened = again,
                        Err(_) => return,
                    }
                }
                sleep(TOGETHER).await;
                while happened.try_recv().is_ok() {}
            }
        }
        if documents.receiver_count() == 0 {
            continue;
        }
        let Some(document) = runtime.document().await else { continue };
        match serde_json::to_string(&document) {
            Ok(text) => {
                documents.send_replace(text.into());
            }
            Err(error) => tracing::error!(%error, "the status could not be written"),
        }
    }
}
