//! The requests with which `vipward drill` announces each step of a drill to each voter.

use serde::{Deserialize, Serialize};

/// One step of a drill, addressed to one voter.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct DrillRequest {
    /// The voter's name.
    pub to: String,
    /// When the drill was requested, in seconds since the Unix epoch.
    pub asked_at: u64,
    /// The kind of fault.
    pub fault: String,
    /// The fault's target node.
    pub node: String,
    /// The node that measures the client outage, if any.
    pub observer: Option<String>,
    /// The maximum time for which the drill stays active, in milliseconds.
    pub lasts_ms: u64,
    /// The step to take.
    pub step: DrillStepDocument,
}

/// A step of a drill.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum DrillStepDocument {
    /// Check whether the voter would refuse the drill.
    Ask,
    /// The drill becomes active.
    Open,
    /// The fault is about to be injected.
    Strike,
    /// The fault has been removed.
    End,
    /// The drill is finished.
    Close {
        /// The result in one word.
        verdict: String,
        /// The hash of the drill report.
        report: String,
        /// The upper bound of the client outage, in milliseconds.
        outage_ms: Option<u64>,
    },
}
