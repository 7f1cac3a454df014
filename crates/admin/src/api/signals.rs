//! The document of `signals --json`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// What a machine senses of itself.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SignalsDocument {
    /// Whose.
    pub node: String,
    /// What a decline does: `act`, `watch`, or `off`, and on a witness nothing is looked at.
    pub mode: String,
    /// Every signal.
    pub signals: Vec<SignalDocument>,
}

/// One signal.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SignalDocument {
    /// Its name.
    pub name: String,
    /// `decline`: another machine may be better off; `load`: whoever has the addresses has it.
    pub kind: String,
    /// `well`, `raised`, `unavailable` where this machine does not tell it, or `off`.
    pub state: String,
    /// A share from 0 to 1, or how often it happened in the last minute; null while that is not known.
    pub value: Option<f64>,
    /// Whether it is counted, and no share.
    pub counted: bool,
    /// From which share on it is raised; null where it is counted.
    pub limit: Option<f64>,
    /// Whether it is a reason to hand over.
    pub moves: bool,
    /// Since when it is beyond its limit; null while it is well.
    pub since: Option<String>,
    /// In how many seconds it is full, if that is why it is raised.
    pub full_in_s: Option<u64>,
    /// The same of the other balancers that tell it, by name.
    pub peers: BTreeMap<String, f64>,
}
