//! The daemon's part: while a drill is open, one node measures what clients notice, and writes it into its journal,
//! where the report finds it. What is asked is in its own file, and never in a message.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::interval;
use vipward_config::{Config, Drills};
use vipward_core::{Drill, EventKind, NodeId};
use vipward_host::Context;

use super::alerts;
use super::probe::{INTERVAL, Measured, Prober};

/// How often an outage is looked for.
const LOOK: Duration = Duration::from_millis(500);

/// The running drill observer.
pub struct ObserverHandle {
    section: watch::Sender<Option<Drills>>,
}

/// Starts measuring the drills in `events` for which this node is the observer.
#[must_use]
pub fn spawn_observer(
    context: &Context,
    config: &Config,
    events: mpsc::Receiver<EventKind>,
    observer: Arc<dyn Observer>,
) -> ObserverHandle {
    let (section, current) = watch::channel(config.drills.clone());
    context.spawn(observe(context.me, config.cluster.clone(), current, events, observer));
    ObserverHandle { section }
}

impl ObserverHandle {
    /// Applies the `[drills]` section of `config`.
    pub fn reload(&self, config: &Config) {
        self.section.send_replace(config.drills.clone());
    }
}

/// Who writes down what was measured.
pub trait Observer: Send + Sync {
    /// In the ten seconds before the fault.
    fn baseline(&self, drill: &Drill, measured: &Measured);
    /// Clients have not been served for too long.
    fn outage(&self, drill: &Drill, lasts: Duration);
    /// From the fault on, and what Alertmanager said.
    fn measured(&self, drill: &Drill, measured: &Measured, alerts: &alerts::Alerts);
}

/// A drill that this node measures.
struct Watching {
    drill: Drill,
    prober: Prober,
    alerts: alerts::Watch,
    /// When the fault came, by the prober's time.
    struck_at: Option<Duration>,
    told: bool,
}

/// Measures, for as long as there are events.
async fn observe(
    me: NodeId,
    cluster: String,
    settings: watch::Receiver<Option<Drills>>,
    mut events: mpsc::Receiver<EventKind>,
    observer: Arc<dyn Observer>,
) {
    let mut watching: Option<Watching> = None;
    let mut look = interval(LOOK);
    loop {
        let event = tokio::select! {
            event = events.recv() => event,
            _ = look.tick() => {
                if let Some(watching) = &mut watching {
                    let abort_after = settings.borrow().as_ref().map_or(Duration::MAX, |it| it.abort_after);
                    watching.look(abort_after, &*observer);
                }
                continue;
            }
        };
        match event {
            None => return,
            Some(EventKind::DrillStarted { drill }) => {
                let settings = settings.borrow().clone();
                watching =
                    settings.filter(|_| drill.observer == Some(me)).map(|settings| Watching {
                        drill,
                        prober: Prober::start(settings.probe.clone()),
                        alerts: alerts::Watch::start(settings.alertmanagers.clone(), &cluster),
                        struck_at: None,
                        told: false,
                    });
            }
            Some(EventKind::DrillStruck { drill }) => {
                if let Some(watching) = watching.as_mut().filter(|it| it.drill == drill) {
                    let now = watching.prober.since_begin();
                    // Those under way may still be answered.
                    let until = now.saturating_sub(INTERVAL * 2);
                    observer.baseline(&drill, &watching.prober.measured(Duration::ZERO, until));
                    watching.struck_at = Some(until);
                }
            }
            Some(EventKind::DrillEnded { drill }) => {
                if let Some(Watching { prober, alerts, struck_at, .. }) =
                    watching.take_if(|it| it.drill == drill)
                {
                    let measured = prober.concluded(struck_at.unwrap_or_default()).await;
                    observer.measured(&drill, &measured, &alerts.seen());
                }
            }
            // Another node's may have been refused meanwhile.
            Some(EventKind::DrillFinished { drill, .. }) => {
                watching.take_if(|it| it.drill == drill);
            }
            Some(_) => {}
        }
    }
}

impl Watching {
    fn look(&mut self, abort_after: Duration, observer: &dyn Observer) {
        let Some(struck_at) = self.struck_at.filter(|_| !self.told) else { return };
        let measured = self.prober.measured(struck_at, self.prober.since_begin());
        let lasts = Duration::from_millis(measured.at_least_ms);
        if lasts > abort_after {
            self.told = true;
            observer.outage(&self.drill, lasts);
        }
    }
}
