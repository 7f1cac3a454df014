//! The assignment of addresses to groups, which load balancers confirm to each other (rule: confirmed address).

/// An address in a group. Both are given by name, because IDs differ between nodes.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Assignment {
    /// The address's entry in [`crate::protocol::config::GroupConfig::address_names`].
    pub address: String,
    /// The group's name.
    pub group: String,
}

impl Assignment {
    /// The most assignments that one heartbeat asks about.
    pub const MAX_PER_HEARTBEAT: usize = 32;
}

/// What a node reports about an assignment that a peer asked about.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum AssignmentReply {
    /// The node's configuration has it.
    Confirmed,
    /// The node's configuration does not have it.
    Missing,
    /// The node may still use the address in a different group.
    Conflict,
}
