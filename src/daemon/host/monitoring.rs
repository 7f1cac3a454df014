//! Connects host monitoring to the daemon: supplies it with heartbeat counts, and publishes its signals in the journal,
//! the metrics and `vipward signals`.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use vipward_admin::api::{SignalDocument, SignalsDocument};
use vipward_admin::journal::{Journal, Record};
use vipward_admin::names::Names;
use vipward_admin::telemetry::Metrics;
use vipward_aws::ec2::Ec2;
use vipward_core::{Input, NodeId};
use vipward_host::prevention::{
    HeartbeatCounters, Reading, Signal, SignalChange, SignalObserver, SignalRule, SignalStatus,
    Trigger,
};
use vipward_transport::{Fetcher, Stats};

use crate::daemon::admin::handler::AdminHandler;

/// How long a peer may take to send its host metrics.
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);

/// Access to the host metrics of this node and its peers.
pub(crate) struct HostMetrics {
    pub(crate) view: watch::Receiver<Option<Arc<SignalStatus>>>,
    pub(crate) fetcher: Fetcher,
}

/// Supplies host monitoring with the heartbeat counts of the links.
pub(crate) struct HeartbeatCounts {
    pub(crate) stats: Arc<Stats>,
    pub(crate) names: watch::Receiver<Arc<Names>>,
}

/// Returns the other nodes that have links.
pub(crate) fn peers(names: &Names) -> impl Iterator<Item = NodeId> {
    let nodes = (0..=u8::MAX).map(NodeId).zip(&names.nodes);
    nodes.filter(|(id, node)| *id != names.me && !node.links.is_empty()).map(|(id, _)| id)
}

impl HeartbeatCounters for HeartbeatCounts {
    fn counters(&self) -> Vec<Vec<(u64, u64)>> {
        peers(&self.names.borrow()).map(|peer| self.stats.heartbeats(peer)).collect()
    }
}

/// Writes signal changes to the journal.
pub(crate) struct SignalRecorder(pub(crate) Journal);

impl SignalObserver for SignalRecorder {
    fn changed(&self, change: &SignalChange) {
        let SignalChange { signal, raised, limit, reading, what } = change;
        let thousandths = |share: f64| (share * 1_000.0).round() / 1_000.0;
        self.0.write(
            Record::new("signal-changed")
                .with("signal", signal.as_str())
                .with("state", state(*raised))
                .with("value", reading.value.map(thousandths))
                .with("limit", *limit)
                .with("full_in_s", reading.full_in.map(|within| within.as_secs()))
                .with("reason", raised.then_some(what.as_str())),
        );
    }
}

fn state(raised: bool) -> &'static str {
    if raised { "raised" } else { "well" }
}

/// Updates the signal metrics from `view`.
pub(crate) fn measure(view: Option<&SignalStatus>, metrics: &Metrics) {
    for (signal, _, reading) in view.into_iter().flat_map(|view| &view.signals) {
        if let Some(value) = reading.value {
            metrics.signal(signal.as_str(), value, reading.raised_at.is_some());
        }
    }
}

/// Passes EC2's scheduled events to the core while `enabled` is true.
pub(crate) async fn watch_notices(
    cloud: Ec2,
    mut enabled: watch::Receiver<bool>,
    inputs: mpsc::Sender<Input>,
) {
    loop {
        let is_enabled = *enabled.borrow_and_update();
        let watching = async {
            if is_enabled {
                cloud.clone().watch_notices(inputs.clone()).await;
            } else {
                let _ = inputs.send(Input::Notices(Vec::new())).await; // Fails only during shutdown.
                pending().await
            }
        };

        tokio::select! {
            () = watching => return,
            changed = enabled.changed() => if changed.is_err() { return },
        }
    }
}

/// Serializes this node's signal values for a peer.
pub(crate) fn values(view: Option<&SignalStatus>) -> Vec<u8> {
    let signals = view.into_iter().flat_map(|view| &view.signals);
    let values: BTreeMap<&str, f64> = signals
        .filter_map(|(signal, _, reading)| Some((signal.as_str(), reading.value?)))
        .collect();
    serde_json::to_vec(&values).unwrap_or_default()
}

impl AdminHandler {
    /// Returns this node's signals, together with the values of its peers.
    pub(crate) async fn signals(&self) -> SignalsDocument {
        let names = Arc::clone(&self.names.borrow());
        let view = self.signals.view.borrow().clone();

        let asked = peers(&names).filter(|peer| !names.is_witness(*peer)).map(|peer| async move {
            let mut session = self.signals.fetcher.session(peer);
            let fetched = timeout(FETCH_TIMEOUT, session.host_metrics()).await.ok()?.ok()?;
            Some((peer, serde_json::from_slice::<BTreeMap<String, f64>>(&fetched).ok()?))
        });
        let fetched: Vec<_> = join_all(asked).await.into_iter().flatten().collect();

        let wall = jiff::Timestamp::now();
        let at = view.as_ref().map(|view| view.at).unwrap_or_default();
        let of = |(signal, rule, reading): &(Signal, SignalRule, Reading)| {
            let since =
                reading.since.and_then(|since| wall.checked_sub(at.saturating_sub(since)).ok());
            let peers = fetched.iter().filter_map(|(peer, values)| {
                Some((names.node(*peer).to_owned(), *values.get(signal.as_str())?))
            });
            SignalDocument {
                name: signal.as_str().to_owned(),
                kind: match signal {
                    Signal::Degradation(_) => "decline",
                    Signal::Load(_) => "load",
                }
                .to_owned(),
                state: match (rule.watched, reading.value) {
                    (false, _) => "off",
                    (true, None) => "unavailable",
                    (true, Some(_)) => state(reading.raised_at.is_some()),
                }
                .to_owned(),
                value: reading.value,
                counted: matches!(rule.trigger, Trigger::Events { .. }),
                limit: rule.level(),
                moves: rule.moves,
                since: since.map(|since| format!("{since:.0}")),
                full_in_s: reading.full_in.map(|within| within.as_secs()),
                peers: peers.collect(),
            }
        };

        SignalsDocument {
            node: names.my_name().to_owned(),
            mode: match &view {
                None => "off",
                Some(view) if view.acts => "act",
                Some(_) => "watch",
            }
            .to_owned(),
            signals: view.iter().flat_map(|view| &view.signals).map(of).collect(),
            warnings: view.iter().filter_map(|view| view.warning.clone()).collect(),
        }
    }
}
