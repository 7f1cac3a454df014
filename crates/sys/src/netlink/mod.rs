//! The kernel over netlink, for the edges that need it: links, addresses, tunnels.

mod changes;
mod request;
mod routing;
mod talk;
mod tunnel;
mod view;

pub use changes::Changes;
pub use request::{Netlink, is, is_refusal};
pub use routing::{GatewayRoute, MarkedTable};
pub use talk::Talk;
pub use tunnel::{Tunnel, TunnelOptions, Way};
pub use view::{Held, Link, View};

/// The kernel answers within microseconds, unless something holds its lock.
const REQUEST_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(1);
