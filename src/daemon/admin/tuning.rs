//! Collects the heartbeat statistics of all nodes and recommends a heartbeat interval.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;
use vipward_admin::api::{
    CheckFinding, FindingSeverity, HeartbeatStatsDocument, TimingDocument, TuningDocument,
};
use vipward_admin::names::Names;
use vipward_core::{LinkId, NodeId, Priority, Status};
use vipward_transport::Stats;
use vipward_transport::tuning::{Environment, HeartbeatStats, TimingAdvice, TimingOption, advise};

use super::handler::AdminHandler;
use crate::daemon::host::monitoring::peers;

/// How long a peer may take to send its statistics.
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns this node's heartbeat statistics, by peer name.
pub(crate) fn heard(stats: &Stats, names: &Names) -> BTreeMap<String, HeartbeatStats> {
    peers(names).map(|peer| (names.node(peer).to_owned(), stats.heartbeat_stats(peer))).collect()
}

impl AdminHandler {
    /// Recommends timing settings based on the statistics of all nodes.
    pub(crate) async fn tuning(&self) -> Option<TuningDocument> {
        let status = self.status().await?;
        let names = Arc::clone(&self.names.borrow());

        let asked = peers(&names).map(|peer| async move {
            let mut session = self.signals.fetcher.session(peer);
            let fetched =
                timeout(FETCH_TIMEOUT, session.heartbeat_stats()).await.ok().and_then(Result::ok);
            (peer, fetched.and_then(|fetched| serde_json::from_slice(&fetched).ok()))
        });
        let mut fetched = vec![(names.me, Some(heard(&self.stats, &names)))];
        fetched.extend(join_all(asked).await);

        let mut untold = Vec::new();
        let mut all: Vec<(NodeId, String, HeartbeatStats)> = Vec::new();
        for (node, heard) in fetched {
            let heard: BTreeMap<String, HeartbeatStats> = heard.unwrap_or_else(|| {
                untold.push(names.node(node).to_owned());
                BTreeMap::new()
            });
            // Ignore peers with too few heartbeats to measure.
            let of_node = heard.into_iter().filter(|(_, heard)| heard.heartbeats > 1);
            all.extend(of_node.map(|(peer, heard)| (node, peer, heard)));
        }

        let mut counts: Vec<HeartbeatStats> =
            all.iter().map(|(_, _, heard)| heard.clone()).collect();
        let seconds = counts.iter().map(|heard| heard.seconds).min().unwrap_or(0);
        // A node without statistics has been observed for no time at all.
        counts.extend(untold.iter().map(|_| HeartbeatStats::default()));
        let TimingAdvice { enough_data, action: verdict, now, recommended: better } =
            self.advice(&status, &names, &counts);

        Some(TuningDocument {
            advice: verdict.as_str().to_owned(),
            now: choice(&now),
            better: choice(&better),
            enough_data,
            seconds,
            heard: all
                .into_iter()
                .map(|(node, peer, heard)| of_pair(names.node(node), peer, heard))
                .collect(),
            untold,
        })
    }

    /// Returns a warning if this node's own statistics show that the heartbeat interval is several times too long or
    /// too short.
    pub(crate) fn interval_is_off(&self, status: &Status) -> Option<String> {
        let names = Arc::clone(&self.names.borrow());
        let counts: Vec<HeartbeatStats> = heard(&self.stats, &names).into_values().collect();
        self.advice(status, &names, &counts).warning()
    }

    pub(crate) fn interval_finding(&self, status: &Status) -> Option<CheckFinding> {
        let message = self.interval_is_off(status)?;
        Some(CheckFinding { severity: FindingSeverity::Warning, message })
    }

    fn advice(&self, status: &Status, names: &Names, heard: &[HeartbeatStats]) -> TimingAdvice {
        let links = |peer: NodeId| {
            let links = names.nodes.get(peer.index()).map_or(0, |node| node.links.len());
            (0..=u8::MAX)
                .take(links)
                .filter_map(move |link| self.stats.last_round_trip(peer, LinkId(link)))
        };
        let round_trip = peers(names).flat_map(links).max();
        let standby = status.slowest_standby.unwrap_or(Priority::LEAST);
        advise(&status.timing, environment(names), standby, heard, round_trip)
    }
}

/// A cluster is on a LAN if it has VIPs and all of them are announced.
fn environment(names: &Names) -> Environment {
    let addresses = names.groups.iter().flat_map(|group| &group.addresses);
    let mut addresses = addresses.filter(|address| !address.removed).peekable();
    match addresses.peek().is_some() && addresses.all(|address| address.kind == "announced") {
        true => Environment::Lan,
        false => Environment::Cloud,
    }
}

fn choice(choice: &TimingOption) -> TimingDocument {
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    TimingDocument {
        heartbeat_interval_ms: millis(choice.interval),
        misses: choice.misses,
        silent_death_ms: millis(choice.max_detection),
        wrong: choice.false_positives,
    }
}

fn of_pair(node: &str, peer: String, heard: HeartbeatStats) -> HeartbeatStatsDocument {
    let HeartbeatStats { seconds, heartbeats, lost, late, gone } = heard.without_outages();
    HeartbeatStatsDocument { node: node.to_owned(), peer, seconds, heartbeats, lost, late, gone }
}
