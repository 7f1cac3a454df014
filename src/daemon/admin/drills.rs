//! Connects drills to the daemon: passes drill steps from the admin socket to the core, and drill events to the
//! observer, the journal and the metrics.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};
use vipward_admin::api::{DrillRequest, DrillStepDocument};
use vipward_admin::journal::{Journal, Record};
use vipward_admin::telemetry::Metrics;
use vipward_core::{
    Digest, Drill, DrillCommand, DrillEnd, DrillKind, DrillStep, DrillVerdict, Event, EventKind,
};

use super::handler::AdminHandler;
use crate::daemon::heartbeat::event_loop::{Command, CoreRequest};
use crate::drill::{self, Archive, Entry, GroupResults};

/// The maximum number of events queued for the drill observer.
pub(crate) const EVENT_CAPACITY: usize = 64;

impl AdminHandler {
    /// Sends a drill step to one voter.
    pub(crate) async fn drill(&self, request: &DrillRequest) -> Result<String, String> {
        let names = Arc::clone(&self.names.borrow());
        let node = |name: &str| {
            names
                .node_named(name)
                .ok_or_else(|| format!("no node is named {name:?}; see `sudo vipward status`"))
        };

        let drill = Drill {
            asked_at: request.asked_at,
            kind: DrillKind::named(&request.fault).ok_or("unknown kind of drill")?,
            node: node(&request.node)?,
            observer: request.observer.as_deref().map(node).transpose()?,
            lasts: Duration::from_millis(request.lasts_ms),
        };
        let order = DrillCommand { drill, step: step(&request.step)? };
        let to = node(&request.to)?;

        let (reply, outcome) = oneshot::channel();
        let stopping = || "the daemon is stopping".to_owned();
        self.core
            .send(CoreRequest::Operator(Command::Drill(to, order), reply))
            .await
            .map_err(|_| stopping())?;
        let outcome = outcome.await.map_err(|_| stopping())?;

        let describe =
            |refusal: vipward_core::Refusal| refusal.describe(|node| names.node(node).to_owned());
        outcome.map(|_| "accepted".to_owned()).map_err(describe)
    }

    /// Returns this node's drill reports, oldest first.
    pub(crate) async fn reports(&self) -> Vec<Entry> {
        let archive = self.drills.clone();
        let read = tokio::task::spawn_blocking(move || archive.entries()).await;
        read.ok().and_then(Result::ok).unwrap_or_default().entries
    }
}

fn step(step: &DrillStepDocument) -> Result<DrillStep, String> {
    Ok(match step {
        DrillStepDocument::Ask => DrillStep::Ask,
        DrillStepDocument::Open => DrillStep::Open,
        DrillStepDocument::Strike => DrillStep::Strike,
        DrillStepDocument::End => DrillStep::End,
        DrillStepDocument::Close { verdict, report, outage_ms } => DrillStep::Close(DrillEnd {
            verdict: DrillVerdict::named(verdict).ok_or("unknown drill verdict")?,
            report: report.parse::<Digest>().map_err(|error| error.to_string())?,
            outage: outage_ms.map(Duration::from_millis),
        }),
    })
}

/// Tracks the open drill for the event sink. Tags journal records with the drill's ID, forwards drill events to the
/// observer, and updates the metrics.
pub(crate) struct DrillTracker {
    pub(crate) events: mpsc::Sender<EventKind>,
    pub(crate) journal: Journal,
    pub(crate) metrics: Metrics,
    /// The drill that is open.
    pub(crate) open: Mutex<Option<Drill>>,
}

impl DrillTracker {
    /// Call this before the event is written to the journal.
    pub(crate) fn before(&self, event: &Event) {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        if let EventKind::DrillStarted { drill, .. } = event.kind {
            *open = Some(drill);
            self.journal.set_drill(Some(vipward_config::drill_id(drill.asked_at, drill.kind)));
            self.metrics.drill_running(true);
        }

        let about = matches!(
            event.kind,
            EventKind::DrillStarted { .. }
                | EventKind::DrillStruck { .. }
                | EventKind::DrillEnded { .. }
                | EventKind::DrillFinished { .. }
        );
        // The observer reads immediately, and one drill cannot fill the queue.
        if about && self.events.try_send(event.kind.clone()).is_err() {
            tracing::warn!("the drill cannot be measured: the observer's event queue is full");
        }
    }

    /// Call this after the event is written to the journal.
    pub(crate) fn after(&self, event: &Event) {
        let EventKind::DrillFinished { drill, end } = event.kind else { return };

        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        if open.take_if(|known| *known == drill).is_some() {
            self.journal.set_drill(None);
            self.metrics.drill_running(false);
        }

        if let Some(DrillEnd { verdict, outage, .. }) = end {
            self.metrics.drill(drill.kind, verdict, drill.asked_at, outage);
        }
    }
}

/// Writes the observer's measurements to the journal, from which the report is built.
pub(crate) struct MeasurementRecorder(pub(crate) Journal);

impl drill::Observer for MeasurementRecorder {
    fn baseline(&self, drill: &Drill, groups: &GroupResults) {
        let requests = drill::worst(groups);
        self.write("drill-baseline", drill, json!({ "requests": requests, "groups": groups }));
    }

    fn outage(&self, drill: &Drill, lasts: Duration) {
        let ms = u64::try_from(lasts.as_millis()).unwrap_or(u64::MAX);
        self.write("drill-outage", drill, json!({ "ms": ms }));
    }

    fn measured(&self, drill: &Drill, groups: &GroupResults, alerts: &drill::Alerts) {
        let fields =
            json!({ "requests": drill::worst(groups), "groups": groups, "alerts": alerts });
        self.write("drill-measured", drill, fields);
    }
}

impl MeasurementRecorder {
    fn write(&self, event: &'static str, drill: &Drill, fields: Value) {
        let mut record =
            Record::new(event).with("drill", vipward_config::drill_id(drill.asked_at, drill.kind));
        for (key, value) in fields.as_object().into_iter().flatten() {
            record = record.with(key, value.clone());
        }
        self.0.write(record);
    }
}

/// Restores the drill metrics from the archived reports after a restart.
pub(crate) fn restore_metrics(archive: &Archive, metrics: &Metrics) {
    for Entry { report, .. } in archive.entries().unwrap_or_default().entries {
        let at = report
            .started
            .parse::<jiff::Timestamp>()
            .ok()
            .and_then(|at| u64::try_from(at.as_second()).ok());
        let kind = DrillKind::named(&report.fault);
        let verdict = DrillVerdict::named(&report.verdict);
        if let (Some(at), Some(kind), Some(verdict)) = (at, kind, verdict) {
            let outage =
                report.measured.map(|seen| Duration::from_millis(seen.measured.at_most_ms));
            metrics.drill(kind, verdict, at, outage);
        }
    }
}
