//! Runs the checks of real servers. They have their own thread, so that thousands of them delay neither heartbeats nor
//! the cloud calls of a failover.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;
use vipward_config::{LvsCheck, LvsProbe};
use vipward_core::{AcceptedStatus, Random};
use vipward_sys::http::HttpClient;
use vipward_sys::redaction::Redacted;

use super::health::{Health, Run, Tally};
use crate::checks::{CheckOutcome, ServerProbe, ServerRun};
use crate::lvs::tracking_table::TrackingTable;

/// Checks start on multiples of this many milliseconds, so that one wake-up serves many.
const SLOT_MILLIS: u64 = 50;
/// The first runs are spread over at most this many slots.
const MAX_START_SLOTS: u64 = 20;
/// The limit on concurrent connections. At most half of the process's file descriptors are used.
const MAX_CONNECTIONS: usize = 4096;
/// The limit on concurrent commands, well within the unit's `TasksMax`.
const MAX_COMMANDS: usize = 32;
/// The director then drops a check's packets itself, so a failure is no evidence about the server.
const FULL_TABLE: &str = "the connection tracking table is full";

/// The latest findings of one check.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Findings {
    pub(super) health: Health,
    /// See [`Tally::is_silent`].
    pub(super) is_silent: bool,
    /// Whether the last run passed.
    pub(super) passed: bool,
    /// When the last `rise` runs began, if all of them passed.
    pub(super) passing_since: Option<Instant>,
    /// The HTTP status with which the last conclusive run passed.
    pub(super) status: Option<AcceptedStatus>,
    /// Why the last conclusive run failed.
    pub(super) failure: Option<Redacted>,
    /// Why this host could not perform the last run.
    pub(super) local_error: Option<Redacted>,
}

impl Findings {
    /// The health, if the last run supports it, and otherwise `Pending`.
    pub(super) fn evidence(&self) -> Health {
        let failed = self.failure.is_some() && self.local_error.is_none();
        match self.health {
            Health::Up if self.passed => Health::Up,
            Health::Down if failed => Health::Down,
            Health::Up | Health::Down | Health::Pending => Health::Pending,
        }
    }
}

/// When the latest consecutive passes of a check began, the newest first.
#[derive(Default)]
struct RecentPasses(VecDeque<Instant>);

impl RecentPasses {
    /// Records the beginning of a run that passed, or `None` for a failure. Returns [`Findings::passing_since`].
    fn record(&mut self, pass: Option<Instant>, rise: u32) -> Option<Instant> {
        let needed = usize::try_from(rise).unwrap_or(usize::MAX);
        match pass {
            Some(began) => self.0.push_front(began),
            None => self.0.clear(),
        }

        self.0.truncate(needed);
        self.0.back().copied().filter(|_| self.0.len() == needed)
    }
}

/// A check that runs until it is dropped.
pub(super) struct RunningCheck {
    findings: Arc<Mutex<Findings>>,
    _task: AbortOnDropHandle<()>,
}

impl RunningCheck {
    pub(super) fn findings(&self) -> Findings {
        self.findings.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// The thread that runs checks, and the resources that they share.
pub(super) struct Checker {
    runtime: Handle,
    epoch: Instant,
    random: Random,
    connections: Arc<Semaphore>,
    commands: Arc<Semaphore>,
    /// One client per set of trusted certificates.
    clients: Vec<HttpClient>,
    changed: Arc<Notify>,
    tracking_table: TrackingTable,
    _stop: DropGuard,
}

impl Checker {
    /// `changed` is notified when a check's health or silence changes.
    pub(super) fn new(changed: Arc<Notify>, tracking_table: TrackingTable) -> Self {
        let stop = CancellationToken::new();
        let runtime = start_thread(stop.clone()).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot start a thread for LVS checks; using the main runtime");
            Handle::current()
        });

        let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let connections = usize::try_from(descriptors / 2).unwrap_or(usize::MAX);
        Self {
            runtime,
            epoch: Instant::now(),
            random: Random::new(getrandom::u64().unwrap_or_default()),
            connections: Arc::new(Semaphore::new(connections.min(MAX_CONNECTIONS))),
            commands: Arc::new(Semaphore::new(MAX_COMMANDS)),
            clients: Vec::new(),
            changed,
            tracking_table,
            _stop: stop.drop_guard(),
        }
    }

    /// Starts `check`, with `health` as its initial state.
    pub(super) fn start(&mut self, check: &LvsCheck, health: Health) -> RunningCheck {
        let slots = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(0) / SLOT_MILLIS;
        let jitter = self.random.below(slots(check.interval).min(MAX_START_SLOTS));
        let slot = slots(self.epoch.elapsed()) + 1 + jitter;
        let first = self.epoch + Duration::from_millis(slot * SLOT_MILLIS);

        let limit = Arc::clone(match check.probe {
            LvsProbe::Tcp(_) | LvsProbe::Http(_) => &self.connections,
            LvsProbe::Command(..) => &self.commands,
        });
        let mut probe = ServerProbe::new(&check.probe, &mut self.clients);
        let LvsCheck { interval, retry_interval, timeout, rise, fall, .. } = *check;
        let findings = Arc::new(Mutex::new(Findings {
            health,
            is_silent: false,
            passed: false,
            passing_since: None,
            status: None,
            failure: None,
            local_error: None,
        }));

        let (shared, changed) = (Arc::clone(&findings), Arc::clone(&self.changed));
        let tracking_table = self.tracking_table.clone();
        let task = self.runtime.spawn(async move {
            let (mut tally, mut passes) = (Tally::new(health), RecentPasses::default());
            let mut ticks = interval_at(first, interval);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);

            loop {
                ticks.tick().await;
                // Waiting for a permit does not count against the timeout.
                let Ok(_permit) = limit.acquire().await else { return };
                let began = Instant::now();
                let ServerRun { mut outcome, lacks_handshake, status } = probe.run(timeout).await;
                if matches!(outcome, CheckOutcome::Failed(_))
                    && tracking_table.recent_overflow().is_some()
                {
                    outcome = CheckOutcome::NotRunnable(FULL_TABLE.into());
                }

                let mut findings = shared.lock().unwrap_or_else(PoisonError::into_inner);
                let (run, failure) = match outcome {
                    CheckOutcome::Passed | CheckOutcome::Limited => (Run::Passed, None),
                    CheckOutcome::Failed(reason) if lacks_handshake => {
                        (Run::NoHandshake, Some(reason))
                    }
                    CheckOutcome::Failed(reason) => (Run::Failed, Some(reason)),
                    CheckOutcome::NotRunnable(reason) => {
                        (findings.passed, findings.local_error) = (false, Some(reason));
                        continue;
                    }
                };

                let passed = run == Run::Passed;
                tally.record(run, rise, fall);
                if let Some(pause) = retry_interval
                    && !passed
                    && tally.health == Health::Up
                {
                    ticks.reset_after(pause);
                }

                if (findings.health, findings.is_silent) != (tally.health, tally.is_silent) {
                    changed.notify_one();
                }
                *findings = Findings {
                    health: tally.health,
                    is_silent: tally.is_silent,
                    passed,
                    passing_since: passes.record(passed.then_some(began), rise),
                    status,
                    failure,
                    local_error: None,
                };
            }
        });

        RunningCheck { findings, _task: AbortOnDropHandle::new(task) }
    }
}

/// The thread is started first, because an asynchronous task must not drop a runtime.
fn start_thread(stop: CancellationToken) -> io::Result<Handle> {
    let (sender, receiver) = std::sync::mpsc::channel::<Runtime>();
    std::thread::Builder::new().name("lvs-checks".to_owned()).spawn(move || {
        if let Ok(runtime) = receiver.recv() {
            runtime.block_on(stop.cancelled());
        }
    })?;
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    sender.send(runtime).map_err(|unsent| {
        unsent.0.shutdown_background();
        io::Error::other("the thread has ended")
    })?;
    Ok(handle)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_is_passing_since_the_first_of_its_last_rise_passes() {
        let start = Instant::now();
        let second = |number: u64| Some(start + Duration::from_secs(number));
        let mut passes = RecentPasses::default();

        let runs = [second(0), second(1), second(2), None, second(4), second(5)];
        let results = runs.map(|run| passes.record(run, 2));
        assert_eq!(results, [None, second(0), second(1), None, None, second(4)]);
    }
}
