//! Why checks fail, and which certificates they saw. The core counts only passes and failures.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use vipward_config::Check;
use vipward_core::{CheckEffect, CheckId, Pace, Timestamp};
use vipward_discovery::{Balancer, Protocol};
use vipward_manifest::{Load, Locator};
use vipward_sys::clock;
use vipward_sys::http::CertificateValidity;
use vipward_sys::redaction::Redacted;

use super::{CheckError, HandshakeTurns, Rediscovery};
use crate::site::OBSERVATION_TIMEOUT;

/// Reasons are truncated to this length, because they may quote errors from other programs.
const MAX_REASON_CHARS: usize = 500;

/// The latest failure reason of each check that is currently failing, and the certificate that each HTTPS check last
/// saw. It also carries the description of the load balancer to the checks. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct FailureReasons {
    reasons: Arc<Mutex<BTreeMap<u8, FailureReason>>>,
    certificates: Arc<Mutex<BTreeMap<u8, CertificateValidity>>>,
    runs: Arc<Mutex<BTreeMap<u8, LastRun>>>,
    balancer: Arc<Mutex<Option<Description>>>,
    /// The load balancer's start or reload from which the supplied checks were derived.
    supplied_for: Arc<Mutex<Option<Load>>>,
    rediscovery: Rediscovery,
    turns: Arc<HandshakeTurns>,
    /// The core's rate for requests to the site.
    pace: Option<watch::Receiver<Pace>>,
    /// When a comparative check last became late or began to fail.
    site_troubled_at: watch::Sender<Timestamp>,
    container: Arc<Mutex<Option<Locator>>>,
    /// Each check that is in its grace period holds a weak reference.
    restarts: Arc<()>,
}

/// The load balancer as it was last discovered.
#[derive(Debug)]
struct Description {
    balancer: Arc<Balancer>,
    /// The start or reload whose configuration was in effect.
    load: Option<Load>,
}

/// The result of a check's last finished run.
#[derive(Clone, Copy, Debug)]
pub struct LastRun {
    /// The effect of the check's failure.
    pub effect: CheckEffect,
    /// The TCP port to which the check connects.
    pub port: Option<u16>,
    /// Why the check counts as passing, if its runs have not shown that the service works.
    pub excuse: Option<Excuse>,
    /// When the run began, if it passed.
    pub passed_at: Option<Timestamp>,
    /// When the last run began that the load balancer's limit for each client has rejected.
    pub limited_at: Option<Timestamp>,
}

/// A reason to count a run as passed without evidence that the service works.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Excuse {
    /// `/proc` hides the process.
    HiddenProcess,
    /// The kernel does not list its sockets.
    HiddenQueues,
    /// Some workers do not accept connections to this port, but may merely be busy.
    BusyWorker(u16),
    /// Some workers on this port hang, but the others are all that the clients have left.
    LastResort(u16),
}

/// A check's excuse, which stays until a run passes or the check has failed `fall` times. Until then, the check still
/// counts as passing, so dropping the excuse would make the status `OK` just as the service gets worse.
#[derive(Debug, Default)]
pub(super) struct CurrentExcuse {
    excuse: Option<Excuse>,
    failed_runs: u32,
}

impl CurrentExcuse {
    /// Records a run with its own excuse, and returns the excuse that applies now.
    pub(super) fn after_run(
        &mut self,
        passed: bool,
        excuse: Option<Excuse>,
        fall: u32,
    ) -> Option<Excuse> {
        self.failed_runs = if passed { 0 } else { self.failed_runs.saturating_add(1) };
        if passed || self.failed_runs >= fall {
            self.excuse = excuse;
        }
        self.excuse
    }
}

#[derive(Clone, Debug)]
struct FailureReason {
    text: Redacted,
    /// Whether the check's program could be started.
    runnable: bool,
}

impl FailureReasons {
    pub(super) fn with_pace(pace: watch::Receiver<Pace>) -> Self {
        Self { pace: Some(pace), ..Self::default() }
    }

    /// The core's rate for the checks and probes with `interval = "auto"`.
    #[must_use]
    pub fn pace(&self) -> Option<watch::Receiver<Pace>> {
        self.pace.clone()
    }

    /// Changes whenever a comparative check becomes late or begins to fail, which may mean that its pool is lost.
    #[must_use]
    pub fn site_troubles(&self) -> watch::Receiver<Timestamp> {
        self.site_troubled_at.subscribe()
    }

    pub(super) fn report_site_trouble(&self) {
        self.site_troubled_at.send_replace(clock::now());
    }

    /// The public reason why the check's last run failed; `None` if it passed.
    #[must_use]
    pub fn get(&self, check: CheckId) -> Option<String> {
        self.describe(check).map(|reason| reason.to_string())
    }

    /// Like [`Self::get`], with the program's output for operators.
    #[must_use]
    pub fn describe(&self, check: CheckId) -> Option<Redacted> {
        self.all().get(&check.0).map(|reason| reason.text.clone())
    }

    /// Returns `false` if the check's program could not be started on the last run. Such a check never passes.
    #[must_use]
    pub fn is_runnable(&self, check: CheckId) -> bool {
        self.all().get(&check.0).is_none_or(|reason| reason.runnable)
    }

    pub(super) fn set(&self, check: CheckId, failure: Option<&CheckError>) {
        match failure {
            Some(failure) => {
                let text =
                    failure.describe().map(|text| text.chars().take(MAX_REASON_CHARS).collect());
                self.all()
                    .insert(check.0, FailureReason { text, runnable: !failure.is_unrunnable() });
            }
            None => {
                self.all().remove(&check.0);
            }
        }
    }

    /// The check's last run; `None` until its task has started.
    #[must_use]
    pub fn last_run(&self, check: CheckId) -> Option<LastRun> {
        lock(&self.runs).get(&check.0).copied()
    }

    /// Whether the check has finished a run since the last reload.
    #[must_use]
    pub fn has_run(&self, check: CheckId) -> bool {
        self.get(check).is_some() || self.last_run(check).is_some_and(|run| run.passed_at.is_some())
    }

    pub(super) fn set_last_run(&self, check: CheckId, run: LastRun) {
        lock(&self.runs).insert(check.0, run);
    }

    /// The validity of the last certificate that the check saw.
    #[must_use]
    pub fn certificate(&self, check: CheckId) -> Option<CertificateValidity> {
        lock(&self.certificates).get(&check.0).copied()
    }

    pub(super) fn set_certificate(&self, check: CheckId, validity: Option<CertificateValidity>) {
        lock(&self.certificates).extend(validity.map(|validity| (check.0, validity)));
    }

    /// The load balancer as it was last discovered. It may have exited since.
    #[must_use]
    pub fn balancer(&self) -> Option<Arc<Balancer>> {
        lock(&self.balancer).as_ref().map(|description| Arc::clone(&description.balancer))
    }

    /// The requests for a current [`Self::balancer`].
    #[must_use]
    pub fn rediscovery(&self) -> &Rediscovery {
        &self.rediscovery
    }

    /// The turns that the certificate checks share with the certificate survey.
    #[must_use]
    pub fn turns(&self) -> &HandshakeTurns {
        &self.turns
    }

    /// Whether a local service has the port of `check`, or is known to be an HTTP listener.
    #[must_use]
    pub fn belongs_to_site(&self, check: Option<CheckId>, service: SocketAddr) -> bool {
        let balancer = self.balancer();
        let is_http = balancer.iter().flat_map(|balancer| &balancer.listeners).any(|listener| {
            listener.frontend.protocol == Protocol::Http
                && listener.address.port() == service.port()
                && listener.accepts(service.ip())
        });

        let run = check.and_then(|check| self.last_run(check));
        is_http || run.is_some_and(|run| run.port == Some(service.port()))
    }

    /// Describes the load balancer to the checks, which must not wait for its files themselves. `load` is its latest
    /// start or reload.
    pub fn set_balancer(&self, mut balancer: Balancer, load: Option<Load>) {
        let mut description = lock(&self.balancer);
        if let Some(earlier) = description.as_ref()
            && (earlier.balancer.pid, earlier.load) == (balancer.pid, load)
        {
            balancer.keep_limits_of(&earlier.balancer);
        }
        *description = Some(Description { balancer: Arc::new(balancer), load });
    }

    /// Records the load from which the running supplied checks were derived.
    pub fn set_supplied_for(&self, load: Option<Load>) {
        *lock(&self.supplied_for) = load;
    }

    /// Whether `check` was supplied for a configuration that the load balancer has since replaced. Its failure is then no
    /// evidence, because the listener or the site may have been retired.
    pub(super) async fn is_outdated(&self, check: &Check) -> bool {
        let Some(load) = lock(&self.supplied_for).filter(|_| check.is_supplied()) else {
            return false;
        };
        let observation = spawn_blocking(move || load.is_superseded());
        matches!(timeout(OBSERVATION_TIMEOUT, observation).await, Ok(Ok(true)))
    }

    /// How to find the load balancer, if it is in a container.
    pub(super) fn container(&self) -> Option<Locator> {
        lock(&self.container).clone()
    }

    pub(super) fn set_container(&self, container: Option<Locator>) {
        *lock(&self.container) = container;
    }

    /// Marks the service as restarting, until the result is dropped.
    pub(super) fn begin_restart(&self) -> Weak<()> {
        Arc::downgrade(&self.restarts)
    }

    /// Whether a process or unit is down, but still within its grace period.
    pub(crate) fn is_restarting(&self) -> bool {
        Arc::weak_count(&self.restarts) > 0
    }

    /// Discards all results, because a reload may give the IDs to different checks.
    pub(super) fn forget(&self) {
        self.all().clear();
        lock(&self.certificates).clear();
        lock(&self.runs).clear();
    }

    fn all(&self) -> MutexGuard<'_, BTreeMap<u8, FailureReason>> {
        lock(&self.reasons)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_excuse_stays_until_the_check_passes_or_has_fallen() {
        let busy = Some(Excuse::BusyWorker(80));
        let runs = [
            (true, busy, busy),
            (false, None, busy),
            (true, None, None),
            (false, None, None),
            (true, busy, busy),
            (false, None, busy),
            (false, None, busy),
            (false, None, None),
        ];

        let mut current = CurrentExcuse::default();
        for (run, (passed, excuse, expected)) in runs.into_iter().enumerate() {
            assert_eq!(current.after_run(passed, excuse, 3), expected, "run {run}");
        }
    }
}
