//! Netlink access to links, addresses, routes and tunnels.

mod client;
mod monitor;
mod request;
mod routing;
mod snapshot;
mod tunnel;

pub use client::NetlinkClient;
pub use monitor::ChangeMonitor;
pub use request::{Netlink, is_errno, is_permission_denied};
pub use routing::{GatewayRoute, MarkedTable};
pub use snapshot::{InterfaceAddress, Link, NetworkSnapshot};
pub use tunnel::{Tunnel, TunnelEndpoints, TunnelOptions};

/// The kernel answers within microseconds, unless something holds its lock.
const REQUEST_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(1);
