//! Connections that outlive a planned move of an elastic IP.
//!
//! ```text
//!             client ──> the elastic IP ──> the new holder ── a packet of no socket of its own ──┐
//!                                                                                        the tunnel
//!             client <── the new holder <── what the old holder answers <── the old holder <─────┘
//! ```
//!
//! `rules.rs` has the kernel's rules, the same on both nodes; `machine.rs` puts them there. A switch in them, a set
//! whose element runs out, ends all of it by itself when a daemon dies. `hand.rs` turns it on before a move, and off
//! when the old holder's connections have ended. The nodes ask each other over the links; nothing of it is on the way
//! of a failover, and a planned move waits a second for it at most.

mod connections;
mod hand;
mod handle;
mod machine;
mod rules;

use std::net::Ipv4Addr;
use std::time::Duration;

pub use hand::{Around, Hand, Lead, Unanswered};
pub use handle::{Handle, spawn};
use serde::{Deserialize, Serialize};
use vipward_core::{GroupId, NodeId};

/// What is to be done for the connections of one group.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Settings {
    /// Which.
    pub group: GroupId,
    /// The other balancer.
    pub peer: NodeId,
    /// Its name.
    pub peer_name: String,
    /// The group's ports and drain time.
    pub section: vipward_config::Seamless,
    /// The secondary private address that this node's elastic IP belongs to; the primary one if absent.
    pub bound_to: Option<Ipv4Addr>,
}

/// What people are told.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct View {
    /// Why a planned move would break connections now.
    pub problem: Option<String>,
    /// The old holder's connections, while they end.
    pub draining: Option<Draining>,
}

/// Connections that another node still has.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Draining {
    /// Whose.
    pub node: String,
    /// How many.
    pub connections: u32,
    /// How long they may go on.
    pub left: Duration,
}

/// Where a node stands.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Address {
    /// Where its end of the tunnel is.
    pub tunnel: Ipv4Addr,
    /// The private address that the elastic IP belongs to.
    pub service: Ipv4Addr,
}

/// What the other node answers.
#[derive(Clone, Debug, Deserialize, Serialize)]
struct Answer {
    at: Address,
    /// How many connections it has.
    connections: u32,
    /// How many packets have come to it by the tunnel.
    heard: u64,
    /// Whether its daemon is ending: its kernel goes on for a while.
    stops: bool,
    /// Why it could do nothing.
    problem: Option<String>,
}
