//! Tells what happened: journal, log, metrics and traces. Behind a bounded queue, off the failover path.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::Value;
use tokio::sync::{mpsc, watch};
use vipward_admin::journal::{Journal, Record};
use vipward_admin::names::Names;
use vipward_admin::telemetry::{Metrics, Traces};
use vipward_core::{CheckState, Event, EventKind};
use vipward_host::checks::Reasons;

use super::drills::Drills;
use super::heart::Happened;
use super::repeats::Repeats;

/// Writes down every event until the last has come; `lost` counts those that found no room.
pub(crate) async fn narrate(
    mut events: mpsc::Receiver<Happened>,
    names: watch::Receiver<Arc<Names>>,
    journal: Journal,
    (metrics, traces): (Metrics, Traces),
    reasons: Reasons,
    lost: Arc<AtomicU64>,
    drills: Drills,
) {
    let mut repeats = Repeats::default();
    while let Some(Happened { at, event }) = events.recv().await {
        let names = Arc::clone(&names.borrow());
        match lost.swap(0, Ordering::Relaxed) {
            0 => {}
            lost => journal.write(Record::gap(lost)),
        }
        drills.before(&event);
        metrics.observe_event(&event, &names);
        traces.observe_event(at, &event, &names);
        if !repeats.is_news(&event) {
            continue;
        }
        let record = Record::from_event(&event, &names).happened_at(at);
        journal.write(record.with("reason", failed_check(&event, &reasons)));
        drills.after(&event);
    }
}

/// Why the check fails that the event is about; null of any other event.
fn failed_check(event: &Event, reasons: &Reasons) -> Value {
    if let EventKind::CheckChanged { check, state: CheckState::Failing } = event.kind {
        return reasons.of(check).into();
    }
    Value::Null
}
