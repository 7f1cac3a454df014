//! Connection draining: keeps established connections alive during a switchover of an Elastic IP. After a load
//! balancer has failed, the same tunnel carries new connections to the successor until the cloud has moved the address.
//!
//! ```text
//! client ──> Elastic IP ──> new master ── packets without a local socket ──┐
//!                                                                       tunnel
//! client <── new master <── replies <── old master <───────────────────────┘
//! ```
//!
//! `rules.rs` generates the nftables rules, which are the same on both nodes, and `datapath.rs` installs them. The
//! rules are enabled by a switch: a set element that expires, so forwarding stops automatically if a daemon dies.
//! The decisions are made by [`vipward_core::drain`], which `adapter.rs` runs.
//!
//! The nodes coordinate over the cluster links. An election or a claim never waits for draining, and a switchover
//! waits for at most one second.

mod adapter;
mod connections;
mod datapath;
mod handle;
mod rules;
mod wire;

use std::net::Ipv4Addr;
use std::time::Duration;

pub(crate) use datapath::remove_routing;
pub use handle::{Handle, spawn};
pub(crate) use rules::TABLE_NAME;
use vipward_core::drain::{Endpoint, Failure, Role};
use vipward_core::{DrainRequest, GroupId, NodeId};

/// The services that the daemon provides to connection draining.
pub trait DrainContext: Send + Sync + 'static {
    /// Returns this node's role in `group`; `None` if the core does not respond.
    fn role(&self, group: GroupId) -> impl Future<Output = Option<Role>> + Send;
    /// Sends a request to the peer, and returns the encoded response.
    fn request(
        &self,
        peer: NodeId,
        request: DrainRequest,
        from: Endpoint,
    ) -> impl Future<Output = Result<Vec<u8>, Failure>> + Send;
    /// Completes when the result of [`Self::role`] may have changed since it last completed.
    fn changed(&self) -> impl Future<Output = ()> + Send;
}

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
    /// How long traffic may take to follow a move that the cloud's API has confirmed.
    pub propagation_delay: Duration,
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
