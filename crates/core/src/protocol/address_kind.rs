//! The properties of each kind of address. The core knows nothing else about clouds.

/// The kind of an address. Its cloud IDs are left to the adapter.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum AddressKind {
    /// An Elastic IP. It has one association at a time, each with its own ID.
    ElasticIp,
    /// A secondary private address. It is assigned to one network interface at a time, without an assignment ID,
    /// and is also configured in the owner's kernel.
    SecondaryIp,
    /// A destination in one route table. It targets one network interface at a time, without an assignment ID. The
    /// same destination in a different table is a separate address of the group.
    Route {
        /// Whether the destination is also configured in the owner's kernel. This applies to a single-host
        /// destination, once for all of its tables.
        in_kernel: bool,
    },
    /// An address moved by an operator's program, whose capabilities are declared in the configuration.
    Command {
        /// How a delayed call is rejected.
        fencing: Fencing,
        /// Whether the program gives each assignment its own ID.
        marked: bool,
        /// Whether one call can take the address from its current owner.
        reassigns: bool,
        /// Addresses with the same queue, in any group, are changed one at a time.
        queue: Option<u16>,
    },
    /// A layer 2 VIP, which the owner configures in its kernel and announces to its neighbours. No cloud is
    /// involved, and none could report the owner.
    Announced,
}

/// How a cloud rejects a delayed claim that would take effect after a different node's.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub enum Fencing {
    /// The claim is not rejected. The reconciliation loop repairs its effect.
    #[default]
    None,
    /// The observed assignment, and no other, is removed; then the address is claimed if it is free.
    TwoCalls,
    /// The address is claimed only if its assignment is still the observed one.
    OneCall,
}

/// The fixed properties of a kind of address.
struct KindProperties {
    /// Calls, by the names of the cloud's API. People look for these in the cloud's own records, so
    /// journal and metrics have them too.
    read_by: &'static str,
    claimed_by: &'static str,
    released_by: &'static str,
    changes_have_ids: bool,
    fencing: Fencing,
    leaves_kernel: bool,
}

const ELASTIC_IP: KindProperties = KindProperties {
    read_by: "DescribeAddresses",
    claimed_by: "AssociateAddress",
    released_by: "DisassociateAddress",
    changes_have_ids: true,
    fencing: Fencing::TwoCalls,
    leaves_kernel: false,
};

const SECONDARY_IP: KindProperties = KindProperties {
    read_by: "DescribeNetworkInterfaces",
    claimed_by: "AssignPrivateIpAddresses",
    released_by: "UnassignPrivateIpAddresses",
    changes_have_ids: false,
    fencing: Fencing::TwoCalls,
    leaves_kernel: true,
};

/// Where a route leads is replaced; it is never released.
const ROUTE: KindProperties = KindProperties {
    read_by: "DescribeRouteTables",
    claimed_by: "ReplaceRoute",
    released_by: "DeleteRoute",
    changes_have_ids: false,
    fencing: Fencing::None,
    leaves_kernel: false,
};

/// The words that the program is called with. What else it can do, the kind itself has.
const COMMAND: KindProperties = KindProperties {
    read_by: "observe",
    claimed_by: "claim",
    released_by: "release",
    changes_have_ids: false,
    fencing: Fencing::None,
    leaves_kernel: false,
};

/// Nobody is called.
const ANNOUNCED: KindProperties = KindProperties {
    read_by: "none",
    claimed_by: "none",
    released_by: "none",
    changes_have_ids: false,
    fencing: Fencing::None,
    leaves_kernel: false,
};

impl AddressKind {
    /// Every kind that has its own read call, in order of importance to users. Elastic IPs and addresses moved by
    /// programs serve clients everywhere, secondary addresses serve the subnet, and routes serve other networks.
    pub const ALL: [Self; 4] = [
        Self::ElasticIp,
        Self::Command { fencing: Fencing::None, marked: false, reassigns: true, queue: None },
        Self::SecondaryIp,
        Self::Route { in_kernel: false },
    ];

    fn facts(self) -> &'static KindProperties {
        match self {
            Self::ElasticIp => &ELASTIC_IP,
            Self::SecondaryIp => &SECONDARY_IP,
            Self::Route { .. } => &ROUTE,
            Self::Command { .. } => &COMMAND,
            Self::Announced => &ANNOUNCED,
        }
    }

    /// The name of the API call that reads the owners of such addresses.
    #[must_use]
    pub fn read_by(self) -> &'static str {
        self.facts().read_by
    }

    /// The name of the API call that assigns such an address to this node.
    #[must_use]
    pub fn claimed_by(self) -> &'static str {
        self.facts().claimed_by
    }

    /// The name of the API call that removes an assignment.
    #[must_use]
    pub fn released_by(self) -> &'static str {
        self.facts().released_by
    }

    /// Whether one call reads both kinds, which then differ at most in their kernel configuration.
    #[must_use]
    pub fn is_read_as(self, other: Self) -> bool {
        std::mem::discriminant(&self) == std::mem::discriminant(&other)
    }

    /// Whether each change of owner has its own ID, so that a stale read can be distinguished from a move.
    #[must_use]
    pub fn changes_have_ids(self) -> bool {
        match self {
            Self::Command { marked, .. } => marked,
            Self::ElasticIp | Self::SecondaryIp | Self::Route { .. } | Self::Announced => {
                self.facts().changes_have_ids
            }
        }
    }

    /// How a claim is made so that it is rejected if delayed (rule: fenced claim).
    #[must_use]
    pub fn fencing(self) -> Fencing {
        match self {
            Self::Command { fencing, .. } => fencing,
            Self::ElasticIp | Self::SecondaryIp | Self::Route { .. } | Self::Announced => {
                self.facts().fencing
            }
        }
    }

    /// Whether one call can take the address from its current owner. Otherwise every move is a release followed by
    /// a claim.
    #[must_use]
    pub fn reassigns(self) -> bool {
        !matches!(self, Self::Command { reassigns: false, .. })
    }

    /// The queue in which changes of this address wait for each other (rule: change queue).
    #[must_use]
    pub fn queue(self) -> Option<u16> {
        if let Self::Command { queue, .. } = self { queue } else { None }
    }

    /// Whether an operator's program moves the address.
    #[must_use]
    pub fn is_command(self) -> bool {
        matches!(self, Self::Command { .. })
    }

    /// Whether the kernel of a node that does not lead lets go of the address as soon as reads
    /// show it at another. An overlay address stays until another leads: one route elsewhere says
    /// nothing of those in other tables.
    pub(crate) fn leaves_kernel(self) -> bool {
        self.facts().leaves_kernel
    }

    /// Whether the address is also configured in the owner's kernel.
    #[must_use]
    pub fn is_in_kernel(self) -> bool {
        match self {
            Self::ElasticIp | Self::Command { .. } => false,
            Self::SecondaryIp | Self::Announced => true,
            Self::Route { in_kernel } => in_kernel,
        }
    }
}
