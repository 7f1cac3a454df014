//! Netlink access to links, addresses, routes and tunnels.

mod client;
mod mesh;
mod monitor;
mod policy;
mod request;
mod routing;
mod snapshot;
mod tunnel;

pub use client::NetlinkClient;
pub use mesh::{BRIDGE_TUNNEL, MeshTunnel};
pub use monitor::ChangeMonitor;
pub use policy::{RoutingRule, RuleSelector};
pub use request::{Netlink, is_errno, is_permission_denied};
pub use routing::GatewayRoute;
pub use snapshot::{InterfaceAddress, Link, NetworkSnapshot};
pub use tunnel::{Tunnel, TunnelEndpoints};

/// The kernel answers within microseconds, unless something holds its lock.
const REQUEST_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(1);
