//! One drill's measurements of the client outage and the alerts. The observer's daemon takes them, or the drill
//! process if the cluster has no third node.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use futures_util::future::join_all;
use vipward_config::Config;

use super::alerts::{AlertPoller, Alerts};
use super::probe::{PROBE_INTERVAL, ProbeResults, Prober};
use super::targets;

/// The results of each measured group, by the group's name.
pub type GroupResults = BTreeMap<String, ProbeResults>;

/// The results of the group whose clients fared worst.
#[must_use]
pub fn worst(results: &GroupResults) -> Option<&ProbeResults> {
    results.values().max_by_key(|it| (it.lost > 0, it.at_most_ms))
}

/// Probes the affected groups and polls the alerts until it is dropped.
pub(super) struct Measurement {
    groups: Vec<GroupProbe>,
    alerts: AlertPoller,
}

struct GroupProbe {
    group: String,
    prober: Prober,
    /// The time of the fault, measured from the prober's start.
    struck_at: OnceLock<Duration>,
}

impl Measurement {
    /// Starts measuring a fault on the master of the groups `led`. Returns `None` if drills are disabled.
    pub(super) fn start(config: &Config, led: &[String]) -> Option<Self> {
        let managers = config.drills.as_ref()?.alertmanagers.clone();
        let start = |(group, target)| GroupProbe {
            group,
            prober: Prober::start(target),
            struck_at: OnceLock::new(),
        };
        Some(Self {
            groups: targets::select(config, led).into_iter().map(start).collect(),
            alerts: AlertPoller::start(managers, &config.cluster),
        })
    }

    /// Marks the start of the fault, and returns the results from before it.
    pub(super) fn end_baseline(&self) -> GroupResults {
        let end = |GroupProbe { group, prober, struck_at }: &GroupProbe| {
            // Requests in flight count as part of the fault.
            let now = || prober.elapsed().saturating_sub(PROBE_INTERVAL * 2);
            (group.clone(), prober.measured(Duration::ZERO, *struck_at.get_or_init(now)))
        };
        self.groups.iter().map(end).collect()
    }

    /// The lower bound of the longest outage of any group since the fault.
    pub(super) fn outage(&self) -> Duration {
        let outages = self.groups.iter().filter_map(|GroupProbe { prober, struck_at, .. }| {
            Some(prober.measured(*struck_at.get()?, prober.elapsed()).at_least_ms)
        });
        Duration::from_millis(outages.max().unwrap_or_default())
    }

    /// Waits for the requests in flight, and returns the results since the fault.
    pub(super) async fn results(&self) -> (GroupResults, Alerts) {
        let results = join_all(self.groups.iter().map(GroupProbe::results)).await;
        (results.into_iter().collect(), self.alerts.seen())
    }
}

impl GroupProbe {
    async fn results(&self) -> (String, ProbeResults) {
        let struck_at = self.struck_at.get().copied().unwrap_or_default();
        (self.group.clone(), self.prober.wait_for_results(struck_at).await)
    }
}
