//! One drill's measurements of the client outage and the alerts. The observer's daemon takes them, or the drill
//! process if the cluster has no third node.

use std::sync::OnceLock;
use std::time::Duration;

use vipward_config::Drills;

use super::alerts::{AlertPoller, Alerts};
use super::probe::{PROBE_INTERVAL, ProbeResults, Prober};

/// Probes the service and polls the alerts until it is dropped.
pub(super) struct Measurement {
    prober: Prober,
    alerts: AlertPoller,
    /// The time of the fault, measured from the prober's start.
    struck_at: OnceLock<Duration>,
}

impl Measurement {
    pub(super) fn start(settings: &Drills, cluster: &str) -> Self {
        Self {
            prober: Prober::start(settings.probe.clone()),
            alerts: AlertPoller::start(settings.alertmanagers.clone(), cluster),
            struck_at: OnceLock::new(),
        }
    }

    /// Marks the start of the fault, and returns the results from before it.
    pub(super) fn end_baseline(&self) -> ProbeResults {
        // Requests in flight count as part of the fault.
        let now = || self.prober.elapsed().saturating_sub(PROBE_INTERVAL * 2);
        self.prober.measured(Duration::ZERO, *self.struck_at.get_or_init(now))
    }

    /// The lower bound of the longest outage since the fault.
    pub(super) fn outage(&self) -> Duration {
        let results = |at: &Duration| self.prober.measured(*at, self.prober.elapsed());
        Duration::from_millis(self.struck_at.get().map_or(0, |at| results(at).at_least_ms))
    }

    /// Waits for the requests in flight, and returns the results since the fault.
    pub(super) async fn results(&self) -> (ProbeResults, Alerts) {
        let struck_at = self.struck_at.get().copied().unwrap_or_default();
        (self.prober.wait_for_results(struck_at).await, self.alerts.seen())
    }
}
