//! Why a node's new connections go to a peer, and how a node borrows them (rule: diversion).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::protocol::types::{GroupId, NodeId};

/// The port on which a CA sends its HTTP challenge.
pub const CHALLENGE_PORT: u16 = 80;
/// The longest time for which a node may borrow the new connections.
pub const MAX_LOAN: Duration = Duration::from_secs(10 * 60);

/// The decision to send a group's new connections to a peer.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Diversion {
    /// The most serious of the reasons that apply.
    pub reason: DiversionReason,
    /// The peers that are better than this node for that reason.
    pub substitutes: Vec<NodeId>,
}

/// A reason for a diversion.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum DiversionReason {
    /// A fatal check fails, or a comparative check counts against this node.
    FailingCheck,
    /// The pool with this name was unreachable only from this node.
    LostPool(Arc<str>),
    /// A fatal check suspects a hang.
    Stall,
    /// The substitute has borrowed these ports.
    Request(DivertedPorts),
    /// The load balancer refuses a check's connections. The kernel diverts without the daemon.
    ClosedListener,
}

/// The ports that the daemon diverts although they have a listener.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum DivertedPorts {
    /// No port.
    #[default]
    None,
    /// Only [`CHALLENGE_PORT`].
    Challenge,
    /// Every bridged port.
    All,
}

impl DiversionReason {
    pub(crate) fn ports(&self) -> DivertedPorts {
        match self {
            Self::FailingCheck | Self::LostPool(_) | Self::Stall => DivertedPorts::All,
            Self::Request(ports) => *ports,
            Self::ClosedListener => DivertedPorts::None,
        }
    }
}

/// What the bridge has written to the kernel for one group.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct Bridging {
    /// The peer that gets the new connections that this node does not take.
    pub to: Option<NodeId>,
    /// The ports that are bridged on every VIP. With `covers_all_clients`, it includes the load balancer's other ports.
    pub ports: BTreeSet<u16>,
    /// Whether the load balancer is known to have no client port beyond these.
    pub covers_all_clients: bool,
    /// The ports whose new connections all go to that peer.
    pub diverted: DivertedPorts,
}

/// An operator's request that this node gets the new connections.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct LoanRequest {
    /// The groups, in an order that is the same on every node.
    pub groups: Vec<GroupId>,
    /// The requested ports.
    pub ports: DivertedPorts,
    /// Whether this node's configuration may already differ from a master's.
    pub accepts_drift: bool,
}

/// The progress of a [`LoanRequest`].
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum LoanState {
    /// The masters have not confirmed it yet.
    Requested,
    /// This node has to wait until a different one has finished.
    Waiting(NodeId),
    /// This node gets the new connections to these ports. A worse certificate limits them to the challenge's port.
    Held(DivertedPorts),
    /// It was refused, or has ended, for this reason.
    Refused(Arc<str>),
}

/// The loan of one group in a heartbeat.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct LoanReport {
    /// The ports that the sender asks for.
    pub wanted: DivertedPorts,
    /// The current loan, if the sender is master.
    pub grant: Option<LoanGrant>,
}

/// A master's record of the node that may have its new connections.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct LoanGrant {
    /// That node, which may be the master itself.
    pub holder: NodeId,
    /// The granted ports.
    pub ports: DivertedPorts,
    /// Whether the kernel already delivers them to the holder.
    pub is_in_effect: bool,
}
