//! The daemon's part of a drill. While a drill is open, one node measures the client outage and writes it to its
//! journal, from which the report is built. The URLs that it queries come from its own configuration, never from a
//! message.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::interval;
use vipward_config::Config;
use vipward_core::{Drill, EventKind, GroupId, NodeId};
use vipward_host::Context;

use super::alerts;
use super::measurement::{GroupResults, Measurement};

/// How often the observer checks for an outage that should abort the drill.
const OUTAGE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The running drill observer.
pub struct ObserverHandle {
    config: watch::Sender<Config>,
}

/// Starts measuring the drills in `events` for which this node is the observer.
#[must_use]
pub fn spawn_observer(
    context: &Context,
    config: &Config,
    events: mpsc::Receiver<EventKind>,
    observer: Arc<dyn Observer>,
) -> ObserverHandle {
    let (config, current) = watch::channel(config.clone());
    context.spawn(observe(context.me, current, events, observer));
    ObserverHandle { config }
}

impl ObserverHandle {
    /// Applies the `[drills]` section and the probes of `config`.
    pub fn reload(&self, config: &Config) {
        self.config.send_replace(config.clone());
    }
}

/// Receives the measurements of a drill.
pub trait Observer: Send + Sync {
    /// Called with the measurements from before the fault, by default ten seconds of them.
    fn baseline(&self, drill: &Drill, measured: &GroupResults);
    /// Called once if the client outage exceeds `drills.abort_after`.
    fn outage(&self, drill: &Drill, lasts: Duration);
    /// Called at the end, with the measurements since the fault and the alerts that Alertmanager reported.
    fn measured(&self, drill: &Drill, measured: &GroupResults, alerts: &alerts::Alerts);
}

/// A drill that this node is measuring.
struct ObservedDrill {
    drill: Drill,
    measurement: Measurement,
    outage_reported: bool,
}

/// Measures drills until `events` is closed.
async fn observe(
    me: NodeId,
    config: watch::Receiver<Config>,
    mut events: mpsc::Receiver<EventKind>,
    observer: Arc<dyn Observer>,
) {
    let mut observed: Option<ObservedDrill> = None;
    let mut check_outage = interval(OUTAGE_CHECK_INTERVAL);

    loop {
        let event = tokio::select! {
            event = events.recv() => event,
            _ = check_outage.tick() => {
                if let Some(observed) = &mut observed {
                    let abort_after = config.borrow().drills.as_ref().map_or(Duration::MAX, |it| it.abort_after);
                    observed.check_outage(abort_after, &*observer);
                }
                continue;
            }
        };

        match event {
            None => return,
            Some(EventKind::DrillStarted { drill, led }) => {
                observed = match drill.observer == Some(me) {
                    true => ObservedDrill::start(drill, &led, &config.borrow()),
                    false => None,
                };
            }
            Some(EventKind::DrillStruck { drill }) => {
                if let Some(observed) = observed.as_mut().filter(|it| it.drill == drill) {
                    observer.baseline(&drill, &observed.measurement.end_baseline());
                }
            }
            Some(EventKind::DrillEnded { drill }) => {
                if let Some(observed) = observed.take_if(|it| it.drill == drill) {
                    let (measured, alerts) = observed.measurement.results().await;
                    observer.measured(&drill, &measured, &alerts);
                }
            }
            // The event may be about a different drill, which was refused.
            Some(EventKind::DrillFinished { drill, .. }) => {
                observed.take_if(|it| it.drill == drill);
            }
            Some(_) => {}
        }
    }
}

impl ObservedDrill {
    fn start(drill: Drill, led: &[GroupId], config: &Config) -> Option<Self> {
        let groups = led.iter().filter_map(|group| config.groups.get(group.index()));
        let names: Vec<String> = groups.map(|group| group.name.clone()).collect();
        Some(Self {
            drill,
            measurement: Measurement::start(config, &names)?,
            outage_reported: false,
        })
    }

    fn check_outage(&mut self, abort_after: Duration, observer: &dyn Observer) {
        let lasts = self.measurement.outage();
        if lasts > abort_after && !self.outage_reported {
            self.outage_reported = true;
            observer.outage(&self.drill, lasts);
        }
    }
}
