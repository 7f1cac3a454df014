//! What the nodes heard of each other, brought together for an advice.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;
use vipward_admin::api::{ChoiceDocument, Finding, HeardDocument, Severity, TuningDocument};
use vipward_admin::names::Names;
use vipward_core::{LinkId, NodeId, Priority, Status};
use vipward_transport::Stats;
use vipward_transport::tuning::{Advice, Choice, Heard, advise};

use super::ask::Runtime;
use super::signals::peers;

/// How long a peer may take to tell what it heard.
const PATIENCE: Duration = Duration::from_secs(2);

/// After so long what was heard is worth a word that nobody asked for.
const LONG_ENOUGH: Duration = Duration::from_secs(3_600);

/// What this node heard, by the peers' names.
pub(super) fn heard(stats: &Stats, names: &Names) -> BTreeMap<String, Heard> {
    peers(names).map(|peer| (names.node(peer).to_owned(), stats.heard_so_far(peer))).collect()
}

impl Runtime {
    /// What the cluster bears, by what all nodes heard.
    pub(super) async fn tuning(&self) -> Option<TuningDocument> {
        let status = self.status().await?;
        let names = Arc::clone(&self.names.borrow());
        let asked = peers(&names).map(|peer| async move {
            let mut session = self.signals.fetcher.session(peer);
            let told = timeout(PATIENCE, session.heard()).await.ok().and_then(Result::ok);
            (peer, told.and_then(|told| serde_json::from_slice(&told).ok()))
        });
        let mut told = vec![(names.me, Some(heard(&self.stats, &names)))];
        told.extend(join_all(asked).await);
        let mut untold = Vec::new();
        let mut all: Vec<(NodeId, String, Heard)> = Vec::new();
        for (node, heard) in told {
            let heard: BTreeMap<String, Heard> = heard.unwrap_or_else(|| {
                untold.push(names.node(node).to_owned());
                BTreeMap::new()
            });
            // Who was never heard tells nothing.
            let of_node = heard.into_iter().filter(|(_, heard)| heard.heartbeats > 1);
            all.extend(of_node.map(|(peer, heard)| (node, peer, heard)));
        }
        let counts: Vec<Heard> = all.iter().map(|(_, _, heard)| heard.clone()).collect();
        let Advice { verdict, now, better } = self.advice(&status, &names, &counts);
        Some(TuningDocument {
            advice: verdict.as_str().to_owned(),
            now: choice(&now),
            better: choice(&better),
            seconds: counts.iter().map(|heard| heard.seconds).min().unwrap_or(0),
            heard: all
                .into_iter()
                .map(|(node, peer, heard)| of_pair(names.node(node), peer, heard))
                .collect(),
            untold,
        })
    }

    /// What this node alone has to say of the interval in force, if that is several times too long or too short.
    pub(super) fn interval_is_off(&self, status: &Status) -> Option<String> {
        let names = Arc::clone(&self.names.borrow());
        let counts: Vec<Heard> = heard(&self.stats, &names).into_values().collect();
        let least = counts.iter().map(|heard| heard.seconds).min()?;
        if Duration::from_secs(least) < LONG_ENOUGH {
            return None;
        }
        self.advice(status, &names, &counts).sentence()
    }

    pub(super) fn interval_finding(&self, status: &Status) -> Option<Finding> {
        let message = self.interval_is_off(status)?;
        Some(Finding { severity: Severity::Warning, message })
    }

    fn advice(&self, status: &Status, names: &Names, heard: &[Heard]) -> Advice {
        let links = |peer: NodeId| {
            let links = names.nodes.get(peer.index()).map_or(0, |node| node.links.len());
            (0..=u8::MAX)
                .take(links)
                .filter_map(move |link| self.stats.last_round_trip(peer, LinkId(link)))
        };
        let round_trip = peers(names).flat_map(links).max();
        let standby = status.slowest_standby.unwrap_or(Priority::LEAST);
        advise(&status.timing, standby, heard, round_trip)
    }
}

fn choice(choice: &Choice) -> ChoiceDocument {
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    ChoiceDocument {
        heartbeat_interval_ms: millis(choice.interval),
        misses: choice.misses,
        silent_death_ms: millis(choice.silent_death),
        wrong: choice.wrong,
    }
}

fn of_pair(node: &str, peer: String, heard: Heard) -> HeardDocument {
    let Heard { seconds, heartbeats, lost, late, gone } = heard;
    HeardDocument { node: node.to_owned(), peer, seconds, heartbeats, lost, late, gone }
}
