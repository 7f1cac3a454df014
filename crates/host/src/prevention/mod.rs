//! Whether this machine declines, or has too much to do: looked at each ten seconds, judged by rules, told to the core.
//!
//! ```text
//!  /proc, disks, card, links ──┐                         ┌──> watch (rules) ──> Input::Vitals, journal, metrics
//!  balancer, backends        ──┴──> board ──> a sample ──┤
//!                                                        └──> recording, for `vipward signals --replay`
//! ```
//!
//! Nothing of it is on the failover path, and nothing here decides: what the core is told may move a group, and only
//! the successor's own numbers let it.

mod recording;
mod replay;
mod senses;
#[cfg(test)]
mod tests;
mod watch;
mod words;

use std::future::pending;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub use recording::{Recorded, Recording, RecordingError, read as read_recording};
pub use replay::{Follows, Found, replay};
pub use senses::{BalancerError, Heartbeats, host_sampler, is_told, try_status_page};
use tokio::sync::{mpsc, watch as channel};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, MissedTickBehavior, interval_at};
pub use vipward_config::prevention::{Adjustment, Limit, Rule, Rules};
pub use vipward_config::prevention::{Load, Sample, Signal};
use vipward_config::{Config, Prevention, PreventionMode};
use vipward_core::{Degradation, Input, NodeId, Permille, Vitals};
use vipward_sys::clock;
pub use watch::{Reading, Watch};
pub use words::{minutes, percent};

use crate::{Context, update_if_changed};

/// Where a node keeps its samples, in its state directory.
pub const RECORDING: &str = "signals";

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
    pub view: channel::Receiver<Option<Arc<View>>>,
}

/// Starts sampling the host's signals and reporting them to the core.
#[must_use]
pub fn spawn(
    context: &Context,
    config: &Config,
    heartbeats: Arc<dyn Heartbeats>,
    observer: Arc<dyn Observer>,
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

/// What is known now, for people and metrics.
#[derive(Clone, Debug, PartialEq)]
pub struct View {
    /// Whether a decline moves groups.
    pub acts: bool,
    /// By the clock of the readings.
    pub at: Duration,
    /// Each signal, its rule and what is known of it.
    pub signals: Vec<(Signal, Rule, Reading)>,
}

/// Something that was raised, or is over.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// What.
    pub signal: Signal,
    /// Whether it was raised.
    pub raised: bool,
    /// From which value on it is.
    pub limit: Option<f64>,
    /// What is known of it.
    pub reading: Reading,
    /// In words.
    pub what: String,
}

/// Who hears of changes.
pub trait Observer: Send + Sync {
    /// Something was raised, or is over.
    fn changed(&self, change: &Change);
}

/// Looks, judges and tells as the settings say, for as long as the core listens.
async fn run(
    mut settings: channel::Receiver<Option<Arc<Settings>>>,
    heartbeats: Arc<dyn Heartbeats>,
    observer: Arc<dyn Observer>,
    view: channel::Sender<Option<Arc<View>>>,
    inputs: mpsc::Sender<Input>,
) {
    loop {
        let current = settings.borrow_and_update().clone();
        let looking = async {
            match current {
                Some(settings) => {
                    let guard =
                        Guard { settings, observer: &*observer, view: &view, inputs: &inputs };
                    guard.keep(Arc::clone(&heartbeats)).await;
                }
                None => {
                    view.send_replace(None);
                    let _ = inputs.send(Input::Vitals(None)).await; // Nobody listens any more: that ends us too.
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

/// One configuration's watch.
struct Guard<'a> {
    settings: Arc<Settings>,
    observer: &'a dyn Observer,
    view: &'a channel::Sender<Option<Arc<View>>>,
    inputs: &'a mpsc::Sender<Input>,
}

impl Guard<'_> {
    /// Until nobody listens.
    async fn keep(&self, heartbeats: Arc<dyn Heartbeats>) {
        let board = senses::Board::default();
        let _looking = senses::look(&self.settings, heartbeats, &board);
        let mut watch = Watch::new(self.settings.section.rules.clone());
        let begin = clock::now();
        // The first look has ended by then, and counters tell something from the second on.
        let mut ticks = interval_at(Instant::now() + senses::PACE / 4, senses::PACE);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut recording, mut anew): (Option<JoinHandle<()>>, bool) = (None, true);
        loop {
            ticks.tick().await;
            let (at, sample) = (clock::now().since(begin), board.sample());
            for (signal, raised) in watch.put(at, &sample) {
                let (reading, limit) =
                    (watch.reading(signal), self.settings.section.rules.of(signal).level());
                let what = words::describe(signal, &reading, at);
                self.observer.changed(&Change { signal, raised, limit, reading, what });
            }
            if self.tell(at, &watch).await.is_err() {
                return;
            }
            if recording.as_ref().is_none_or(JoinHandle::is_finished) {
                recording = Some(self.record(sample, std::mem::take(&mut anew)));
            }
        }
    }

    async fn tell(&self, at: Duration, watch: &Watch) -> Result<(), mpsc::error::SendError<Input>> {
        let readings =
            watch.readings().map(|(signal, rule, reading)| (signal, rule.clone(), reading.clone()));
        let signals: Vec<_> = readings.collect();
        let acts = self.settings.section.mode == PreventionMode::Act;
        let vitals = vitals(acts, at, &signals);
        self.view.send_replace(Some(Arc::new(View { acts, at, signals })));
        self.inputs.send(Input::Vitals(Some(vitals))).await
    }

    fn record(&self, sample: Sample, anew: bool) -> JoinHandle<()> {
        let directory = self.settings.state_directory.join(RECORDING);
        spawn_blocking(move || {
            if let Err(error) = recording::write(&directory, jiff::Timestamp::now(), &sample, anew)
            {
                let directory = directory.display();
                tracing::debug!(%error, "{directory}: a sample of the signals is not recorded");
            }
        })
    }
}

/// The same in the core's words.
fn vitals(acts: bool, at: Duration, signals: &[(Signal, Rule, Reading)]) -> Vitals {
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
                        what: words::describe(Signal::Degradation(*signal), reading, at).into(),
                        moves: rule.moves,
                    });
                }
            }
            Signal::Load(_) if raised => {
                vitals.overload.push(words::describe(*signal, reading, at).into());
            }
            Signal::Load(_) => {}
        }
    }
    // What moves first, and of that what is nearest to its end.
    vitals.declines.sort_by_key(|it| std::cmp::Reverse((it.moves, it.value)));
    vitals
}

#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is from 0 to 1000")]
fn permille(share: Option<f64>) -> Permille {
    Permille((share.unwrap_or_default().clamp(0.0, 1.0) * 1_000.0).round() as u16)
}
