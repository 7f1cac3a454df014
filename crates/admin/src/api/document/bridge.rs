//! The parts of the status document that describe the bridge of `seamless` groups.

use serde::{Deserialize, Serialize};

/// The bridge of one group on this node.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BridgeDocument {
    /// The group.
    pub group: String,
    /// The node that accepts new connections if this node's load balancer fails. The value is null on a standby.
    pub to: Option<String>,
    /// Why the node `to` currently gets the new connections; null if this node takes them itself.
    #[serde(default)]
    pub diversion: Option<DiversionDocument>,
    /// The number of new connections that this node has passed to other nodes since its daemon started.
    pub connections: u64,
    /// The number of open client connections that this standby serves, and that the master forwards to it.
    pub serving: u32,
    /// The time since this node last passed a new connection to a different node.
    pub last_used_ms_ago: Option<u64>,
    /// The problems that prevent this node from forwarding new client connections to other nodes. A problem may affect
    /// one destination node or all of them.
    pub problems: Vec<String>,
    /// The addresses and ports whose new connections cannot be passed to a different node, each with the reason.
    pub not_bridged: Vec<String>,
}

/// The reason for which a different node gets this node's new connections.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DiversionDocument {
    /// `closed-listener`, `stall`, `failing-check`, `lost-pool` or `request`.
    pub reason: String,
    /// The reason as a clause for operators.
    pub message: String,
}

/// Connections that the master forwards to a different node.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DrainingDocument {
    /// The node that still serves the draining client connections.
    pub node: String,
    /// The number of connections that are still draining on the node.
    pub connections: u32,
    /// The time until the master stops forwarding the draining connections. While `unlimited` is true, this is the
    /// configured `drain` time.
    pub left_s: u64,
    /// Whether the master forwards the connections for as long as they stay open.
    pub unlimited: bool,
}
