//! What a load balancer can reach, apart from the site's answer and its certificates (rule: lost fact).

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::protocol::types::{GroupId, Timestamp};

/// Something that a node tests with a TCP handshake. Nodes match their facts by name.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Fact {
    /// A server of the pool with this name is reachable.
    Pool(Arc<str>),
    /// One of the testing node's client ports is also open on a peer.
    Port {
        /// The TCP port.
        port: u16,
        /// The peer's name.
        node: Arc<str>,
    },
}

/// The form that `site.ignore` uses.
impl fmt::Display for Fact {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pool(name) => write!(formatter, "pool:{name}"),
            Self::Port { port, .. } => write!(formatter, "port:{port}"),
        }
    }
}

/// When a fact on which the nodes disagree should be tested.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Urgency {
    /// Once, unless a test has begun since this time.
    Once(Timestamp),
    /// Every second.
    Soon,
    /// Immediately, because a diversion depends on the result, and then every second.
    Now,
}

/// The clients that a fact concerns.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct FactScope {
    /// The groups whose listeners have the port, or route to the pool.
    pub groups: Vec<GroupId>,
    /// Whether the pool is on the node itself.
    pub is_local: bool,
    /// Whether that local pool may be a helper that runs on only one node.
    pub may_be_helper: bool,
    /// Whether the site's GET is routed to the pool.
    pub is_main: bool,
}

/// The facts that follow from the files that the load balancer has loaded.
pub type FactPlan = BTreeMap<Fact, FactScope>;

/// A node's last result for a fact that fails on some node.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct FactReport {
    /// The fact, as the sender tests it.
    pub fact: Fact,
    /// The time since the last test began, if it has passed; `None` if it has failed.
    pub pass_age: Option<Duration>,
}
