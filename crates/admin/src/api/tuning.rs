//! The JSON document of `vipward tune --json`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The recommended heartbeat interval, and the measurements behind it.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TuningDocument {
    /// The recommendation: `keep` (leave the timing unchanged), `faster` (detect failures sooner), or `steadier` (wait
    /// longer, because the current timing can mistake a running master for a failed one).
    pub advice: String,
    /// Whether heartbeats between all nodes have been measured for at least an hour. With less data, `advice` is always
    /// `keep`.
    pub enough_data: bool,
    /// The current timing.
    pub now: TimingDocument,
    /// The recommended timing; equal to `now` if the advice is `keep`.
    pub better: TimingDocument,
    /// How long heartbeats have been measured. If the duration differs between pairs of nodes, the shortest is shown.
    pub seconds: u64,
    /// Heartbeat statistics for each node and each of its peers.
    pub heard: Vec<HeartbeatStatsDocument>,
    /// The nodes that did not report statistics.
    pub untold: Vec<String>,
}

/// A heartbeat timing and its effects.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TimingDocument {
    /// The time between heartbeats (`timing.heartbeat_interval`).
    pub heartbeat_interval_ms: u64,
    /// The number of missed heartbeats that causes a failover (`timing.misses`).
    pub misses: u32,
    /// The longest time to detect an unresponsive master.
    pub silent_death_ms: u64,
    /// The estimated number of false positives in the measured period. In a false positive, a node treats a running
    /// master as failed because heartbeats are late or lost. A needless failover occurs only if a majority of nodes
    /// make this mistake at the same time.
    pub wrong: f64,
}

/// Statistics of the heartbeats that one node received from one peer.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct HeartbeatStatsDocument {
    /// The receiving node.
    pub node: String,
    /// The sending node.
    pub peer: String,
    /// How long the node has measured the peer's heartbeats.
    pub seconds: u64,
    /// Heartbeats received.
    pub heartbeats: u64,
    /// How many times a single heartbeat was lost on every link. Several losses in a row count as one delay in
    /// `heard[].late` instead. A long gap counts as an outage in `heard[].gone`.
    pub lost: u64,
    /// A histogram of heartbeat delays. Each key is a bucket's upper bound in milliseconds, and its value is the number
    /// of heartbeats.
    pub late: BTreeMap<u32, u64>,
    /// The number of outages of the peer or the network. Outages are not counted in the `late` histogram, and do not
    /// affect the advice.
    pub gone: u64,
}
