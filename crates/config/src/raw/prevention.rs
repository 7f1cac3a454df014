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
    /// The response to host degradation.
    pub mode: RawPreventionMode,
    /// Whether to switch over when EC2 announces an interruption or maintenance of the instance.
    pub notices: bool,
    /// Where vipward reads the load balancer's connection count: the URL of Nginx's `stub_status`, or HAProxy's socket,
    /// such as "unix:/run/haproxy/admin.sock".
    #[schemars(extend("x-kind" = Kind::StatusPage))]
    pub balancer: Option<String>,
    /// The maximum number of client connections that Nginx can hold. Multiply `worker_connections` by the number of
    /// workers, and halve the result if Nginx is a proxy. HAProxy does not need this key, because it reports its own
    /// limit.
    #[schemars(range(min = 1, max = 100_000_000))]
    pub connections: Option<u32>,
    /// The backend servers to which each load balancer opens test connections. vipward monitors the fraction of
    /// unreachable servers, and reports it as `backends` in `vipward signals`.
    #[schemars(length(max = 64), extend("x-item-kind" = Kind::Socket))]
    pub backends: Vec<SocketAddr>,
    /// Overrides the default rule of a signal (a monitored host metric). A rule has the form `{ level, hold, move }`.
    /// The signal becomes unhealthy after staying at or above `level` for the duration `hold`. `move` sets whether the
    /// signal may trigger a switchover. "off" disables the signal.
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
    /// Do not monitor the host, and ignore EC2's interruption and maintenance notices.
    Off,
    /// Report degradation, but do not switch over because of it.
    Watch,
    /// Switch over if the best standby is healthier than the master.
    Act,
}

/// A signal's rule.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(untagged)]
pub(crate) enum RawSignal {
    /// Overrides of the default rule.
    Rule(RawRule),
    /// "off" disables the signal.
    Word(String),
}

/// `prevention.signals.NAME`
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawRule {
    /// The threshold at which the signal is raised.
    pub level: Option<Percentage>,
    /// How long the value must stay at or above the threshold.
    #[schemars(extend("x-minimum" = "10s", "x-maximum" = "1day"))]
    pub hold: Option<HumanDuration>,
    /// Whether the signal can trigger a switchover.
    #[serde(rename = "move")]
    pub moves: Option<bool>,
}
