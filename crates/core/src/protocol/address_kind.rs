//! The properties of each kind of address. The core knows nothing else about clouds.

/// The kind of a VIP, which determines how it is moved. Only the cloud adapter knows the VIP's cloud IDs.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum AddressKind {
    /// An Elastic IP. It has one association at a time, each with its own ID.
    ElasticIp,
    /// A secondary private address. It is assigned to one network interface at a time, without an assignment ID,
    /// and is also configured in the owner's kernel.
    SecondaryIp,
    /// A secondary IPv6 address. Like [`Self::SecondaryIp`], but it must be released before it can be claimed.
    SecondaryIpv6,
    /// A destination in one route table. It targets one network interface at a time, without an assignment ID. The
    /// same destination in a different table is a separate address of the group.
    Route {
        /// Whether the destination is also configured in the owner's kernel. Set only for a single-host destination. If
        /// that destination is in several route tables, only one of its routes has this set.
        in_kernel: bool,
    },
    /// An address moved by an operator's program, whose capabilities are declared in the configuration.
    Command {
        /// How the program rejects a delayed claim that would take effect after a different node's claim.
        fencing: Fencing,
        /// Whether the program reports a new ID each time that it assigns the address to a machine.
        marked: bool,
        /// Whether one call can take the address from its current owner.
        reassigns: bool,
        /// The ID of a queue for claims and releases. Addresses with the same queue, in any group, move one at a time.
        queue: Option<u16>,
    },
    /// An address of a built-in cloud provider that declares its own [`KindProperties`]. The provider's list of owners
    /// may omit an address that is being moved; that address then counts as busy.
    Declared {
        /// The provider's API calls and capabilities. The owners of addresses with equal properties are read together.
        properties: &'static KindProperties,
        /// Whether the address is also configured in the owner's kernel, like a route's destination.
        in_kernel: bool,
        /// The ID of a queue for claims and releases. Addresses with the same queue, in any group, move one at a time.
        queue: Option<u16>,
    },
    /// A layer 2 VIP, which the owner configures in its kernel and announces to its neighbours. No cloud is
    /// involved, and none could report the owner.
    Announced,
}

/// How a cloud rejects a delayed claim that would take effect after a different node's.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub enum Fencing {
    /// A delayed claim is not rejected. If it takes the address, the current master claims the address back.
    #[default]
    None,
    /// One call removes the address from its last observed owner only; a second call claims the address if it is free.
    TwoCalls,
    /// A single call claims the address, but only if the address has not been reassigned since its owner was read.
    OneCall,
}

/// The API calls and capabilities of a kind of address. The event log and metrics use the cloud's own names for the
/// calls, so that operators can find them in its audit log.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct KindProperties {
    /// The name of the API call that reads which machines own the addresses.
    pub read_by: &'static str,
    /// The call that assigns an address to this node.
    pub claimed_by: &'static str,
    /// The call that unassigns an address from its owner.
    pub released_by: &'static str,
    /// Whether the cloud issues a new ID each time that it assigns the address to a machine.
    pub changes_have_ids: bool,
    /// How the cloud rejects a delayed claim that would take effect after a different node's claim.
    pub fencing: Fencing,
    /// Whether one call can take the address from its current owner. If not, `fencing` must be
    /// [`Fencing::TwoCalls`].
    pub reassigns: bool,
    /// Whether calls that assign or unassign the address are slow, and so time out after `move_timeout` instead of
    /// `call_timeout`.
    pub slow: bool,
}

const ELASTIC_IP: KindProperties = KindProperties {
    read_by: "DescribeAddresses",
    claimed_by: "AssociateAddress",
    released_by: "DisassociateAddress",
    changes_have_ids: true,
    fencing: Fencing::TwoCalls,
    reassigns: true,
    slow: false,
};

const SECONDARY_IP: KindProperties = KindProperties {
    read_by: "DescribeNetworkInterfaces",
    claimed_by: "AssignPrivateIpAddresses",
    released_by: "UnassignPrivateIpAddresses",
    changes_have_ids: false,
    fencing: Fencing::TwoCalls,
    reassigns: true,
    slow: false,
};

const SECONDARY_IPV6: KindProperties = KindProperties {
    read_by: "DescribeNetworkInterfaces",
    claimed_by: "AssignIpv6Addresses",
    released_by: "UnassignIpv6Addresses",
    changes_have_ids: false,
    fencing: Fencing::TwoCalls,
    reassigns: false,
    slow: false,
};

/// The EC2 calls for a route. A move replaces the route's target, so the release call is never made.
const ROUTE: KindProperties = KindProperties {
    read_by: "DescribeRouteTables",
    claimed_by: "ReplaceRoute",
    released_by: "DeleteRoute",
    changes_have_ids: false,
    fencing: Fencing::None,
    reassigns: true,
    slow: false,
};

/// The defaults for an address that an operator's program moves. The call names are the program's arguments, and the
/// configuration overrides the capabilities.
const COMMAND: KindProperties = KindProperties {
    read_by: "observe",
    claimed_by: "claim",
    released_by: "release",
    changes_have_ids: false,
    fencing: Fencing::None,
    reassigns: true,
    slow: true,
};

/// Placeholder properties for a layer 2 VIP, which moves without any API call.
const ANNOUNCED: KindProperties = KindProperties {
    read_by: "none",
    claimed_by: "none",
    released_by: "none",
    changes_have_ids: false,
    fencing: Fencing::None,
    reassigns: true,
    slow: false,
};

impl AddressKind {
    /// The address kinds, with one representative for kinds that the same API call reads. Excludes [`Self::Declared`].
    pub const ALL: [Self; 5] = [
        Self::ElasticIp,
        Self::Command { fencing: Fencing::None, marked: false, reassigns: true, queue: None },
        Self::SecondaryIp,
        Self::SecondaryIpv6,
        Self::Route { in_kernel: false },
    ];

    fn properties(self) -> KindProperties {
        match self {
            Self::ElasticIp => ELASTIC_IP,
            Self::SecondaryIp => SECONDARY_IP,
            Self::SecondaryIpv6 => SECONDARY_IPV6,
            Self::Route { .. } => ROUTE,
            Self::Command { fencing, marked, reassigns, .. } => {
                KindProperties { changes_have_ids: marked, fencing, reassigns, ..COMMAND }
            }
            Self::Declared { properties, .. } => *properties,
            Self::Announced => ANNOUNCED,
        }
    }

    /// The order in which addresses are claimed and read, lowest first. Public addresses serve clients everywhere,
    /// secondary addresses serve the subnet, and routes serve other networks. `None` if no cloud is involved.
    pub(crate) fn rank(self) -> Option<u8> {
        match self {
            Self::ElasticIp => Some(0),
            Self::Declared { .. } if self.fencing() != Fencing::None => Some(0),
            Self::Command { .. } => Some(1),
            Self::SecondaryIp => Some(2),
            Self::SecondaryIpv6 => Some(3),
            Self::Route { .. } | Self::Declared { .. } => Some(4),
            Self::Announced => None,
        }
    }

    /// The name of the API call that reads the owners of addresses of this kind.
    #[must_use]
    pub fn read_by(self) -> &'static str {
        self.properties().read_by
    }

    /// The name of the API call that assigns an address of this kind to this node.
    #[must_use]
    pub fn claimed_by(self) -> &'static str {
        self.properties().claimed_by
    }

    /// The name of the API call that unassigns an address of this kind from its owner.
    #[must_use]
    pub fn released_by(self) -> &'static str {
        self.properties().released_by
    }

    /// Whether the same API call reads the owners of addresses of this kind and of kind `other`.
    #[must_use]
    pub fn is_read_as(self, other: Self) -> bool {
        std::mem::discriminant(&self) == std::mem::discriminant(&other)
            && (self.is_command() || self.properties() == other.properties())
    }

    /// Whether each change of owner has its own ID, so that an outdated API response can be distinguished from a move.
    #[must_use]
    pub fn changes_have_ids(self) -> bool {
        self.properties().changes_have_ids
    }

    /// How the cloud rejects a delayed claim of the address that would take effect after a different node's claim
    /// (rule: fenced claim).
    #[must_use]
    pub fn fencing(self) -> Fencing {
        self.properties().fencing
    }

    /// Whether one call can take the address from its current owner. Otherwise every move is a release followed by
    /// a claim.
    #[must_use]
    pub fn reassigns(self) -> bool {
        self.properties().reassigns
    }

    /// Whether calls that assign or unassign the address are slow, and so time out after `move_timeout` instead of
    /// `call_timeout`.
    #[must_use]
    pub fn is_slow(self) -> bool {
        self.properties().slow
    }

    /// Whether the address can be unassigned from a given node without first reading its owner from the cloud, so that
    /// failing or outdated API reads do not delay a move (rule: release without a read).
    #[must_use]
    pub fn is_released_by_node(self) -> bool {
        self == Self::SecondaryIpv6
    }

    /// The ID of this address's queue, if any. Addresses that share a queue are claimed or released one at a time
    /// (rule: change queue).
    #[must_use]
    pub fn queue(self) -> Option<u16> {
        if let Self::Command { queue, .. } | Self::Declared { queue, .. } = self {
            queue
        } else {
            None
        }
    }

    /// Whether an operator's program moves the address.
    #[must_use]
    pub fn is_command(self) -> bool {
        matches!(self, Self::Command { .. })
    }

    /// Whether the EC2 API moves the address.
    pub(crate) fn is_ec2(self) -> bool {
        match self {
            Self::ElasticIp | Self::SecondaryIp | Self::SecondaryIpv6 | Self::Route { .. } => true,
            Self::Command { .. } | Self::Declared { .. } | Self::Announced => false,
        }
    }

    /// Whether the address is a route. The ID of a route's target serves as its association ID.
    pub(crate) fn is_route(self) -> bool {
        self.rank() == Self::Route { in_kernel: false }.rank()
    }

    /// Whether the address is also configured in the owner's kernel.
    #[must_use]
    pub fn is_in_kernel(self) -> bool {
        match self {
            Self::ElasticIp | Self::Command { .. } => false,
            Self::SecondaryIp | Self::SecondaryIpv6 | Self::Announced => true,
            Self::Route { in_kernel } | Self::Declared { in_kernel, .. } => in_kernel,
        }
    }
}
