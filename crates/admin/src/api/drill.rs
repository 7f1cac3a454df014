//! What `vipward drill` tells the voters, one by one.

use serde::{Deserialize, Serialize};

/// How far a drill is, for one voter.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct DrillRequest {
    /// Whom.
    pub to: String,
    /// When the drill was asked for, in seconds since 1970.
    pub asked_at: u64,
    /// What is done.
    pub fault: String,
    /// To which node.
    pub node: String,
    /// Who measures.
    pub observer: Option<String>,
    /// How long it is open at most.
    pub lasts_ms: u64,
    /// How far it is.
    pub step: DrillStepDocument,
}

/// How far a drill is.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum DrillStepDocument {
    /// Would it be refused?
    Ask,
    /// It is open.
    Open,
    /// The fault comes.
    Strike,
    /// All is as before.
    End,
    /// It is over.
    Close {
        /// In a word.
        verdict: String,
        /// The hash of its report.
        report: String,
        /// How long clients were not served at most.
        outage_ms: Option<u64>,
    },
}
