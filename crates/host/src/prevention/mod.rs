//! Host monitoring for proactive failover. Samples degradation and load signals every ten seconds, evaluates them
//! against rules, and reports to the core.
//!
//! ```text
//!  /proc, disks, NIC, links ──┐                               ┌──> evaluator ──> Input::Vitals, event log, metrics
//!  balancer, backends       ──┴──> latest values ──> sample ──┤
//!                                                             └──> recording, for `vipward signals --replay`
//! ```
//!
//! This module makes no decisions and is not on the failover path. The core may move a group because of a report, but
//! only if the successor's own readings allow it.
//!
//! A degraded master asks the best standby to take over. The standby refuses if its reading of the affected signal
//! exceeds 70 % of the master's (63 % memory use, if the master is at 90 %). It also refuses if any of its other
//! signals would cause a switchover. For the `backends` signal, the standby must reach at least 1.5 times as many
//! backends as the master. A standby that collects no signals is never chosen.

mod collectors;
mod evaluator;
mod format;
mod recording;
mod replay;
#[cfg(test)]
mod tests;

use std::future::pending;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub use collectors::{
    BalancerError, HeartbeatCounters, ena_warning, host_sampler, is_available, try_status_page,
};
pub use evaluator::{Reading, SignalEvaluator};
pub use format::format_percent;
pub use recording::{RecordedSample, Recording, RecordingError, read as read_recording};
pub use replay::{ReplayEvent, ReplayOutcome, replay};
use tokio::sync::{mpsc, watch as channel};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, MissedTickBehavior, interval_at};
pub use vipward_config::prevention::{LoadSignal, Signal, SignalSample};
pub use vipward_config::prevention::{RuleOverride, SignalRule, SignalRules, Trigger};
use vipward_config::{Config, Prevention, PreventionMode};
use vipward_core::{Degradation, Input, NodeId, Permille, Vitals};
use vipward_sys::clock;

use crate::{Context, update_if_changed};

/// The subdirectory of the state directory in which samples are recorded.
pub const RECORDING_DIRECTORY: &str = "signals";

/// The `[prevention]` section, and the state directory in which samples are recorded.
#[derive(Clone, Debug, PartialEq)]
struct Settings {
    section: Prevention,
    state_directory: PathBuf,
}

impl Settings {
    /// `None` if this node does not monitor itself.
    fn new(config: &Config, me: NodeId) -> Option<Self> {
        let (section, state_directory) =
            (config.prevention.clone(), config.state.directory.clone());
        is_enabled(config, me).then_some(Self { section, state_directory })
    }
}

/// Whether this node monitors its own signals: `[prevention]` is on, and the node may become master.
#[must_use]
pub fn is_enabled(config: &Config, me: NodeId) -> bool {
    config.prevention.mode != PreventionMode::Off && config.is_candidate(me)
}

/// The running host monitoring.
pub struct Handle {
    me: NodeId,
    settings: channel::Sender<Option<Arc<Settings>>>,
    /// The latest readings; `None` while monitoring is off.
    pub view: channel::Receiver<Option<Arc<SignalStatus>>>,
}

/// Starts sampling the host's signals and reporting them to the core.
#[must_use]
pub fn spawn(
    context: &Context,
    config: &Config,
    heartbeats: Arc<dyn HeartbeatCounters>,
    observer: Arc<dyn SignalObserver>,
) -> Handle {
    let (settings, current) = channel::channel(Settings::new(config, context.me).map(Arc::new));
    let (updates, view) = channel::channel(None);
    context.spawn(run(current, heartbeats, observer, updates, context.inputs.clone()));
    Handle { me: context.me, settings, view }
}

impl Handle {
    /// Applies the `[prevention]` section of `config`. The history of readings is kept if the section is unchanged.
    pub fn reload(&self, config: &Config) {
        update_if_changed(&self.settings, Settings::new(config, self.me).map(Arc::new));
    }
}

/// The current readings of all signals, for status output and metrics.
#[derive(Clone, Debug, PartialEq)]
pub struct SignalStatus {
    /// Whether degradation triggers a switchover.
    pub acts: bool,
    /// The time of the latest sample, on the same clock as the times in [`Reading`].
    pub at: Duration,
    /// Each signal with its rule and current reading.
    pub signals: Vec<(Signal, SignalRule, Reading)>,
    /// Why signals that this machine should provide are unavailable, with the remedy.
    pub warning: Option<String>,
}

/// A signal was raised or cleared.
#[derive(Clone, Debug, PartialEq)]
pub struct SignalChange {
    /// The signal that changed.
    pub signal: Signal,
    /// `true` if the signal was raised, `false` if it cleared.
    pub raised: bool,
    /// The threshold at which the signal is raised, if it has one.
    pub limit: Option<f64>,
    /// The signal's current reading.
    pub reading: Reading,
    /// A human-readable description of the reading.
    pub what: String,
}

/// Receives signal changes.
pub trait SignalObserver: Send + Sync {
    /// Called when a signal is raised or cleared.
    fn changed(&self, change: &SignalChange);
}

/// Samples, evaluates and reports according to the settings, until the core's input queue is closed.
async fn run(
    mut settings: channel::Receiver<Option<Arc<Settings>>>,
    heartbeats: Arc<dyn HeartbeatCounters>,
    observer: Arc<dyn SignalObserver>,
    view: channel::Sender<Option<Arc<SignalStatus>>>,
    inputs: mpsc::Sender<Input>,
) {
    loop {
        let current = settings.borrow_and_update().clone();
        let looking = async {
            match current {
                Some(settings) => {
                    let guard = HostMonitor {
                        settings,
                        observer: &*observer,
                        view: &view,
                        inputs: &inputs,
                    };
                    guard.run(Arc::clone(&heartbeats)).await;
                }
                None => {
                    view.send_replace(None);
                    let _ = inputs.send(Input::Vitals(None)).await; // Fails only at shutdown.
                    pending().await
                }
            }
        };

        tokio::select! {
            () = looking => return,
            changed = settings.changed() => if changed.is_err() { return },
        }
    }
}

/// Monitors the host under one configuration.
struct HostMonitor<'a> {
    settings: Arc<Settings>,
    observer: &'a dyn SignalObserver,
    view: &'a channel::Sender<Option<Arc<SignalStatus>>>,
    inputs: &'a mpsc::Sender<Input>,
}

impl HostMonitor<'_> {
    /// Samples and reports until the core's input queue is closed.
    async fn run(&self, heartbeats: Arc<dyn HeartbeatCounters>) {
        let latest = collectors::LatestValues::default();
        let _looking = collectors::spawn(&self.settings, heartbeats, &latest);
        let mut evaluator = SignalEvaluator::new(self.settings.section.rules.clone());
        let begin = clock::now();

        // The offset lets the collectors finish their first run. Counters yield values from the second run on.
        let mut ticks = interval_at(
            Instant::now() + collectors::SAMPLE_INTERVAL / 4,
            collectors::SAMPLE_INTERVAL,
        );
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut recording, mut needs_header): (Option<JoinHandle<()>>, bool) = (None, true);

        loop {
            ticks.tick().await;
            let (at, sample) = (clock::now().since(begin), latest.sample());
            for (signal, raised) in evaluator.update(at, &sample) {
                let (reading, limit) =
                    (evaluator.reading(signal), self.settings.section.rules.of(signal).level());
                let what = format::describe(signal, &reading, at);
                self.observer.changed(&SignalChange { signal, raised, limit, reading, what });
            }

            if self.report(at, &evaluator, latest.warning()).await.is_err() {
                return;
            }
            if recording.as_ref().is_none_or(JoinHandle::is_finished) {
                recording = Some(self.record(sample, std::mem::take(&mut needs_header)));
            }
        }
    }

    async fn report(
        &self,
        at: Duration,
        evaluator: &SignalEvaluator,
        warning: Option<String>,
    ) -> Result<(), mpsc::error::SendError<Input>> {
        let readings = evaluator
            .readings()
            .map(|(signal, rule, reading)| (signal, rule.clone(), reading.clone()));
        let signals: Vec<_> = readings.collect();
        let acts = self.settings.section.mode == PreventionMode::Act;
        let vitals = vitals(acts, at, &signals);
        self.view.send_replace(Some(Arc::new(SignalStatus { acts, at, signals, warning })));
        self.inputs.send(Input::Vitals(Some(vitals))).await
    }

    fn record(&self, sample: SignalSample, needs_header: bool) -> JoinHandle<()> {
        let directory = self.settings.state_directory.join(RECORDING_DIRECTORY);
        spawn_blocking(move || {
            if let Err(error) =
                recording::write(&directory, jiff::Timestamp::now(), &sample, needs_header)
            {
                let directory = directory.display();
                tracing::debug!(%error, "{directory}: cannot record a sample of the signals");
            }
        })
    }
}

/// Converts the readings to the core's input.
fn vitals(acts: bool, at: Duration, signals: &[(Signal, SignalRule, Reading)]) -> Vitals {
    let mut vitals = Vitals { acts, ..Vitals::default() };
    for (signal, rule, reading) in signals {
        let raised = reading.raised_at.is_some();
        match signal {
            Signal::Degradation(signal) => {
                vitals.values.extend(reading.value.map(|value| (*signal, permille(Some(value)))));
                if raised {
                    vitals.declines.push(Degradation {
                        signal: *signal,
                        value: permille(reading.value),
                        what: format::describe(Signal::Degradation(*signal), reading, at).into(),
                        moves: rule.moves,
                    });
                }
            }
            Signal::Load(_) if raised => {
                vitals.overload.push(format::describe(*signal, reading, at).into());
            }
            Signal::Load(_) => {}
        }
    }

    // Signals that cause a switchover come first, and among them the highest values.
    vitals.declines.sort_by_key(|it| std::cmp::Reverse((it.moves, it.value)));
    vitals
}

#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is from 0 to 1000")]
fn permille(share: Option<f64>) -> Permille {
    Permille((share.unwrap_or_default().clamp(0.0, 1.0) * 1_000.0).round() as u16)
}
