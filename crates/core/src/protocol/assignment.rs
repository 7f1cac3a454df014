//! Which VIPs belong to which group. Load balancers confirm an added VIP to each other before they use it
//! (rule: confirmed address).

/// An address in a group. Both are given by name, because IDs differ between nodes.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Assignment {
    /// The address's entry in [`crate::protocol::config::GroupConfig::address_names`].
    pub address: String,
    /// The group's name.
    pub group: String,
}

impl Assignment {
    /// The maximum number of address-group pairs that one heartbeat asks a peer to confirm.
    pub const MAX_PER_HEARTBEAT: usize = 32;
}

/// A node's reply when a peer asks it to confirm that an address belongs to a group.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum AssignmentReply {
    /// The replying node's configuration has the address in the same group.
    Confirmed,
    /// The replying node's configuration does not have the address in the requested group.
    Missing,
    /// The replying node may still be using the address in a different group.
    Conflict,
}
