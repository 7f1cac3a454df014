//! The kernel over netlink, for the edges that need it: links, addresses, tunnels.

mod changes;
mod request;
mod talk;
mod tunnel;
mod view;

pub use changes::Changes;
pub use request::{Netlink, is, is_refusal};
pub use talk::Talk;
pub use tunnel::{Tunnel, Way};
pub use view::{Held, Link, View};
