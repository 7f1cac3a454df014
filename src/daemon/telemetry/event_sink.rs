//! Writes the core's events to the journal, log, metrics and traces. A bounded queue keeps this off the failover path.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use vipward_admin::journal::{Journal, Record};
use vipward_admin::names::Names;
use vipward_admin::telemetry::{Metrics, Traces};
use vipward_core::{CheckState, Event, EventKind};
use vipward_host::checks::FailureReasons;
use vipward_sys::clock;
use vipward_sys::redaction::Redacted;

use super::notifications::EventFeed;
use super::repeat_filter::{Entry, RepeatFilter};
use crate::daemon::admin::drills::DrillTracker;
use crate::daemon::heartbeat::event_loop::TimedEvent;

/// How often the sink looks for failures that have ended while no events arrive.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);

/// Records events until the queue closes. `lost` counts the events that were dropped because the queue was full.
pub(crate) async fn run(
    mut events: mpsc::Receiver<TimedEvent>,
    names: watch::Receiver<Arc<Names>>,
    journal: Journal,
    (metrics, traces, notifications): (Metrics, Traces, EventFeed),
    reasons: FailureReasons,
    lost: Arc<AtomicU64>,
    drills: DrillTracker,
) {
    let mut repeats = RepeatFilter::default();
    let mut closed = false;
    while !closed {
        let received = tokio::time::timeout(EXPIRY_INTERVAL, events.recv()).await;
        closed = matches!(received, Ok(None));
        let names = Arc::clone(&names.borrow());

        match lost.swap(0, Ordering::Relaxed) {
            0 => {}
            lost => journal.write(Record::gap(lost)),
        }

        let entries = match received {
            Ok(Some(TimedEvent { at, event })) => {
                drills.before(&event);
                metrics.observe_event(&event, &names);
                traces.observe_event(at, &event, &names);
                notifications.observe(at, &event);
                repeats.filter(clock::now(), TimedEvent { at, event })
            }
            Ok(None) => repeats.flush(),
            Err(_) => repeats.expire(clock::now()),
        };

        for entry in entries {
            match entry {
                Entry::Event(TimedEvent { at, event }) => {
                    let record = Record::from_event(&event, &names).happened_at(at);
                    journal.write(record.with_reason(failed_check(&event, &reasons).as_ref()));
                    drills.after(&event);
                }
                Entry::Summary(summary) => journal.write(summary.record(&names)),
            }
        }
    }
}

/// The failure reason if the event reports a failing check.
fn failed_check(event: &Event, reasons: &FailureReasons) -> Option<Redacted> {
    if let EventKind::CheckChanged { check, state: CheckState::Failing } = event.kind {
        return reasons.describe(check);
    }
    None
}
