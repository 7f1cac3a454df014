//! The bridge of `seamless` groups: kernel rules that pass a VIP's TCP connections between load balancers.
//!
//! ```text
//! client ──> VIP ──> receiving node ── no listener, or an unknown connection ──┐
//!                                                                           tunnel
//! client <── receiving node <── replies <── serving node <─────────────────────┘
//! ```
//!
//! The rules (the `.nft` files) are always installed, and need no daemon to act. They are controlled by expiring
//! set elements, which [`vipward_core::bridge`] derives and `adapter.rs` renews.

mod adapter;
mod clients;
mod coverage;
mod diversion_log;
mod elements;
mod forwarding;
mod handle;
mod kernel;
mod layout;
mod path_probe;
mod plans;
mod publisher;
mod renewal;
mod routing;
mod rules;
mod sampler;
mod served;
mod status;
#[cfg(test)]
mod tests;
mod ufw;
mod wire;

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};

pub use diversion_log::{ActiveDiversion, DiversionEvent};
pub use handle::{Handle, spawn};
pub(crate) use routing::remove as remove_routing;
pub(crate) use rules::TABLES;
pub use status::{BridgeStatus, DrainProgress, GroupBridge};
use vipward_core::{Bridging, CheckId, GroupId, NodeId, Status};

use crate::Reset;

/// The services that the daemon provides to the bridge.
pub trait BridgeContext: Send + Sync + 'static {
    /// Returns the core's status; `None` if the core does not respond.
    fn status(&self) -> impl Future<Output = Option<Status>> + Send;
    /// Completes when the status may have changed since this last completed.
    fn changed(&self) -> impl Future<Output = ()> + Send;
    /// Requests a peer's encoded report, with its connections if `counts`. `tunnel` is this node's tunnel address.
    fn request(
        &self,
        peer: NodeId,
        tunnel: Ipv4Addr,
        counts: bool,
    ) -> impl Future<Output = Option<Vec<u8>>> + Send;
    /// Whether a local service is an HTTP listener, or has the port of a comparative check.
    fn belongs_to_site(&self, check: Option<CheckId>, service: SocketAddr) -> bool;
    /// Completes `bridging` with what is known about the load balancer's listeners.
    fn with_coverage(&self, group: GroupId, bridging: Bridging) -> Bridging;
    /// The ports of the backends at whose connection limit the load balancer returns errors.
    fn limited_backend_ports(&self) -> BTreeSet<u16>;
    /// Counts new connections that a peer has accepted in this node's place.
    fn count_bridged(&self, group: GroupId, connections: u64);
    /// Records a completed period of bridging in the event log.
    fn record_episode(&self, group: GroupId, connections: u64);
    /// Records the start or the end of a diversion in the event log.
    fn record_diversion(&self, group: GroupId, event: DiversionEvent);
    /// Records reset connections in the event log, unless there were none.
    fn record_reset(&self, reset: Reset);
}
