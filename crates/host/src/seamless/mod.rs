//! Connection draining: keeps established connections alive during a switchover of an Elastic IP.
//!
//! ```text
//! client ──> Elastic IP ──> new master ── packets without a local socket ──┐
//!                                                                       tunnel
//! client <── new master <── replies <── old master <───────────────────────┘
//! ```
//!
//! `rules.rs` generates the nftables rules, which are the same on both nodes, and `datapath.rs` installs them. The
//! rules are enabled by a switch: a set element that expires, so forwarding stops automatically if a daemon dies.
//! `coordinator.rs` turns the switch on before a switchover, and off when the old master's connections have closed.
//!
//! The nodes coordinate over the cluster links. Draining is not on the failover path, and delays a switchover by at
//! most one second.

mod connections;
mod coordinator;
mod datapath;
mod handle;
mod rules;

use std::net::Ipv4Addr;
use std::time::Duration;

pub use coordinator::{DrainContext, DrainCoordinator, DrainPeerError, GroupRole};
pub use handle::{Handle, spawn};
use serde::{Deserialize, Serialize};
use vipward_core::{GroupId, NodeId};

/// The draining configuration of one group.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Settings {
    /// The group whose connections are drained.
    pub group: GroupId,
    /// The group's other load balancer.
    pub peer: NodeId,
    /// The name of `peer`.
    pub peer_name: String,
    /// The group's ports and drain time.
    pub section: vipward_config::ConnectionDraining,
    /// The secondary private address that the Elastic IP is associated with on this node; `None` for the primary
    /// address.
    pub bound_to: Option<Ipv4Addr>,
}

/// The state of connection draining, for status output.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct DrainStatus {
    /// Why a switchover would currently break connections, if it would.
    pub problem: Option<String>,
    /// The progress of the current drain, if there is one.
    pub draining: Option<DrainProgress>,
}

/// The connections that remain on the old master.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct DrainProgress {
    /// The old master's name.
    pub node: String,
    /// The number of open connections.
    pub connections: u32,
    /// The time left until the drain ends.
    pub remaining: Duration,
}

/// A node's addresses for draining. Exchanged between nodes.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct DrainEndpoint {
    /// The address of the node's end of the tunnel.
    pub tunnel: Ipv4Addr,
    /// The private address that the Elastic IP is associated with on the node.
    pub service: Ipv4Addr,
}

/// The peer's response to a [`vipward_core::DrainRequest`]. The field names are part of the wire format.
#[derive(Clone, Debug, Deserialize, Serialize)]
struct DrainResponse {
    at: DrainEndpoint,
    /// How many connections it has.
    connections: u32,
    /// How many packets have come to it by the tunnel.
    heard: u64,
    /// Whether its daemon is ending: its kernel goes on for a while.
    stops: bool,
    /// Why it could do nothing.
    problem: Option<String>,
}
