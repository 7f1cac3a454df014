//! `[prevention]`: proactive failover.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::scalars::{HumanDuration, Kind, Percentage};

/// `[prevention]`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawPrevention {
    /// What a node does when its machine declines.
    pub mode: RawPreventionMode,
    /// Whether a node hands over when EC2 announces that its instance goes.
    pub notices: bool,
    /// Where the balancer tells of its connections: the URL of Nginx's `stub_status`, or HAProxy's socket, like
    /// "unix:/run/haproxy/admin.sock".
    #[schemars(extend("x-kind" = Kind::StatusPage))]
    pub balancer: Option<String>,
    /// The most connections that Nginx can have, those to backends included; HAProxy says it itself.
    #[schemars(range(min = 1, max = 100_000_000))]
    pub connections: Option<u32>,
    /// What is behind the balancer: each node connects to it, and the nodes compare how much each reaches.
    #[schemars(length(max = 64), extend("x-item-kind" = Kind::Socket))]
    pub backends: Vec<SocketAddr>,
    /// What differs from the default rule of a signal: `{ level, hold, move }`, or "off".
    pub signals: BTreeMap<String, RawSignal>,
}

impl Default for RawPrevention {
    fn default() -> Self {
        Self {
            mode: RawPreventionMode::Watch,
            notices: true,
            balancer: None,
            connections: None,
            backends: Vec::new(),
            signals: BTreeMap::new(),
        }
    }
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RawPreventionMode {
    /// Nothing is looked at, notices neither.
    Off,
    /// It says what it would have done.
    Watch,
    /// It hands over, if the successor's own numbers are better.
    Act,
}

/// A signal's rule.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(untagged)]
pub(crate) enum RawSignal {
    /// What differs from its default.
    Rule(RawRule),
    /// "off".
    Word(String),
}

/// `prevention.signals.NAME`
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawRule {
    /// Raised from here on.
    pub level: Option<Percentage>,
    /// After so long.
    #[schemars(extend("x-minimum" = "10s", "x-maximum" = "1day"))]
    pub hold: Option<HumanDuration>,
    /// Whether it is a reason to hand over.
    #[serde(rename = "move")]
    pub moves: Option<bool>,
}
