//! The JSON document of `vipward signals --json`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The host metrics that a node monitors for proactive failover.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SignalsDocument {
    /// The node name.
    pub node: String,
    /// The response to degradation: `act` (switch over), `watch` (only report) or `off`. A witness does not monitor its
    /// host in any mode.
    pub mode: String,
    /// The signals (monitored host metrics).
    pub signals: Vec<SignalDocument>,
    /// Warnings about signals that should be available on this machine but are not. Each gives the reason and the fix.
    pub warnings: Vec<String>,
}

/// One monitored host metric.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SignalDocument {
    /// The signal name.
    pub name: String,
    /// What the signal detects. `decline`: a degraded host, so a switchover may help. `load`: heavy traffic, which a
    /// switchover would only move to the new master.
    pub kind: String,
    /// `well` (healthy), `raised` (unhealthy), `unavailable` (this machine does not provide the metric) or `off`.
    pub state: String,
    /// The signal's current value: either a ratio from 0 to 1, or the number of events in the last minute.
    pub value: Option<f64>,
    /// Whether `value` is a number of events rather than a ratio.
    pub counted: bool,
    /// The threshold at which the signal becomes `raised` (unhealthy); null if the signal counts events instead of
    /// measuring a ratio.
    pub limit: Option<f64>,
    /// Whether the signal can trigger a switchover.
    pub moves: bool,
    /// When the signal exceeded its limit.
    pub since: Option<String>,
    /// The predicted number of seconds until memory or disk space runs out. Set only while this prediction makes the
    /// signal unhealthy.
    pub full_in_s: Option<u64>,
    /// The signal's value on other load balancers, by node name.
    pub peers: BTreeMap<String, f64>,
}
