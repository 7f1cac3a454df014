//! The JSON document of `vipward explain --json`. Its keys are a stable interface.

use serde::{Deserialize, Serialize};
use vipward_core::{Explanation, Prediction, Priority};

use crate::names::Names;

/// The predicted effect of each failure in a group, and the nodes that can become its master.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ExplainDocument {
    /// The group name.
    pub group: String,
    /// The group's current health.
    pub sentence: String,
    /// Each possible failure and its effect; empty while the group has no master.
    pub cases: Vec<FailureCaseDocument>,
    /// The group's load balancers, in order of preference as master.
    pub candidates: Vec<CandidateDocument>,
    /// How the group fails back to its preferred node after a failover.
    pub back: String,
    /// A warning if `timing.heartbeat_interval` is much longer or shorter than the interval that `vipward tune`
    /// recommends.
    pub interval: Option<String>,
}

/// A possible failure and its effect.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FailureCaseDocument {
    /// The component that fails.
    pub fails: String,
    /// The failure's effect.
    pub then: String,
    /// Whether clients are expected to lose the service.
    #[serde(default)]
    pub outage: bool,
}

/// A load balancer of the group, and its eligibility as master.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CandidateDocument {
    /// The node name.
    pub node: String,
    /// The node's configured priority.
    pub priority: Option<u8>,
    /// Whether the node is, or may become, master.
    pub able: bool,
    /// Text that explains whether the node can become master and, if not, what to fix.
    pub says: String,
}

impl ExplainDocument {
    /// Converts the core's explanation. `interval` is the warning about the heartbeat interval, if any.
    #[must_use]
    pub fn new(explanation: &Explanation, names: &Names, interval: Option<String>) -> Self {
        let Explanation { group, sentence, cases, candidates, back } = explanation;
        let cases = cases.iter().map(|case| FailureCaseDocument {
            fails: case.fails.clone(),
            then: case.then.clone(),
            outage: case.outcome == Prediction::Outage,
        });
        let candidates = candidates.iter().map(|candidate| CandidateDocument {
            node: names.node(candidate.node).to_owned(),
            priority: candidate.priority.map(Priority::into),
            able: candidate.able,
            says: candidate.says.to_string(),
        });

        Self {
            group: names.group(*group).to_owned(),
            sentence: sentence.to_string(),
            cases: cases.collect(),
            candidates: candidates.collect(),
            back: back.to_string(),
            interval,
        }
    }
}
