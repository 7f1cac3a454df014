//! The document of `tune --json`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Which heartbeat interval the cluster bears.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TuningDocument {
    /// `keep` what is in force, be `faster`, or `steadier`: it believes in deaths that are none.
    pub advice: String,
    /// What is in force.
    pub now: ChoiceDocument,
    /// What is advised; the same as `now` where that is to be kept.
    pub better: ChoiceDocument,
    /// For how many seconds the nodes have listened to each other at least.
    pub seconds: u64,
    /// What each node heard of each other one.
    pub heard: Vec<HeardDocument>,
    /// The nodes that did not tell what they heard.
    pub untold: Vec<String>,
}

/// An interval, and what follows from it.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ChoiceDocument {
    /// `timing.heartbeat_interval`.
    pub heartbeat_interval_ms: u64,
    /// `timing.misses`.
    pub misses: u32,
    /// For how long nobody serves at most when a host falls silent; the cloud's call comes on top.
    pub silent_death_ms: u64,
    /// How often one node would have taken silence for a death while it was listened to: what was late, and what is
    /// lost by chance. A move takes a majority that does.
    pub wrong: f64,
}

/// What one node heard of another.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct HeardDocument {
    /// Who listened.
    pub node: String,
    /// To whom.
    pub peer: String,
    /// For how many seconds.
    pub seconds: u64,
    /// How many heartbeats came.
    pub heartbeats: u64,
    /// How many were lost on all links, one at a time.
    pub lost: u64,
    /// How many were late by up to so many milliseconds.
    pub late: BTreeMap<u32, u64>,
    /// How often the peer was gone for seconds.
    pub gone: u64,
}
