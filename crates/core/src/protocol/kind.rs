//! What is true of each kind of address: all that the core knows of clouds.

/// What an address is; its ids are the edge's business.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum AddressKind {
    /// An elastic IP: one association at a time, named by an id of its own.
    ElasticIp,
    /// A secondary private address: assigned to one network interface at a time, without an id of
    /// its own; the holder's kernel has it too.
    SecondaryIp,
    /// A destination in one route table: it leads to one network interface at a time, without an
    /// id of its own. The same destination in another table is another address of the group.
    Route {
        /// Whether the holder's kernel has the destination too: that of a single host, once for
        /// all of its tables.
        in_kernel: bool,
    },
    /// One that an operator's program moves: what it can do is as the file says.
    Command {
        /// How a call that lands late is refused.
        fencing: Fencing,
        /// Whether the program names each hold by a mark of its own.
        marked: bool,
    },
    /// An address that the holder's kernel has and announces to its neighbours. No cloud is asked, and
    /// none could tell who has it.
    Announced,
}

/// How a cloud refuses a claim that takes effect after another node's.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub enum Fencing {
    /// It does not: the guard watch repairs what such a claim did.
    #[default]
    None,
    /// The observed hold is ended, and no other; then the address is claimed if it is free.
    TwoCalls,
    /// The address is claimed if its hold is still the observed one.
    OneCall,
}

/// What is true of a kind, whatever happens.
struct Facts {
    /// Calls, by the names of the cloud's API. People look for these in the cloud's own records, so
    /// journal and metrics have them too.
    read_by: &'static str,
    claimed_by: &'static str,
    released_by: &'static str,
    changes_have_ids: bool,
    fencing: Fencing,
    leaves_kernel: bool,
}

const ELASTIC_IP: Facts = Facts {
    read_by: "DescribeAddresses",
    claimed_by: "AssociateAddress",
    released_by: "DisassociateAddress",
    changes_have_ids: true,
    fencing: Fencing::TwoCalls,
    leaves_kernel: false,
};

const SECONDARY_IP: Facts = Facts {
    read_by: "DescribeNetworkInterfaces",
    claimed_by: "AssignPrivateIpAddresses",
    released_by: "UnassignPrivateIpAddresses",
    changes_have_ids: false,
    fencing: Fencing::TwoCalls,
    leaves_kernel: true,
};

/// Where a route leads is replaced; it is never released.
const ROUTE: Facts = Facts {
    read_by: "DescribeRouteTables",
    claimed_by: "ReplaceRoute",
    released_by: "DeleteRoute",
    changes_have_ids: false,
    fencing: Fencing::None,
    leaves_kernel: false,
};

/// The words that the program is called with. What else it can do, the kind itself has.
const COMMAND: Facts = Facts {
    read_by: "observe",
    claimed_by: "claim",
    released_by: "release",
    changes_have_ids: false,
    fencing: Fencing::None,
    leaves_kernel: false,
};

/// Nobody is called.
const ANNOUNCED: Facts = Facts {
    read_by: "none",
    claimed_by: "none",
    released_by: "none",
    changes_have_ids: false,
    fencing: Fencing::None,
    leaves_kernel: false,
};

impl AddressKind {
    /// Every kind that is read by a call of its own, in the order of importance: that in which
    /// users reach them first. Clients everywhere come by elastic IPs and by what programs move,
    /// those of the subnet by secondary addresses, those of other networks by routes.
    pub const ALL: [Self; 4] = [
        Self::ElasticIp,
        Self::Command { fencing: Fencing::None, marked: false },
        Self::SecondaryIp,
        Self::Route { in_kernel: false },
    ];

    fn facts(self) -> &'static Facts {
        match self {
            Self::ElasticIp => &ELASTIC_IP,
            Self::SecondaryIp => &SECONDARY_IP,
            Self::Route { .. } => &ROUTE,
            Self::Command { .. } => &COMMAND,
            Self::Announced => &ANNOUNCED,
        }
    }

    /// The call of the cloud's API that reads who holds such addresses.
    #[must_use]
    pub fn read_by(self) -> &'static str {
        self.facts().read_by
    }

    /// The one that lets this node hold an address.
    #[must_use]
    pub fn claimed_by(self) -> &'static str {
        self.facts().claimed_by
    }

    /// The one that ends a hold.
    #[must_use]
    pub fn released_by(self) -> &'static str {
        self.facts().released_by
    }

    /// Whether one call reads both: they differ in what the kernel has at most.
    #[must_use]
    pub fn is_read_as(self, other: Self) -> bool {
        std::mem::discriminant(&self) == std::mem::discriminant(&other)
    }

    /// Whether each address is read by a call of its own: what one program cannot tell says
    /// nothing of the others.
    pub(crate) fn is_read_alone(self) -> bool {
        matches!(self, Self::Command { .. })
    }

    /// Whether each change of the holder has an id of its own, so that a read from before a change
    /// can be told from a move.
    #[must_use]
    pub fn changes_have_ids(self) -> bool {
        match self {
            Self::Command { marked, .. } => marked,
            Self::ElasticIp | Self::SecondaryIp | Self::Route { .. } | Self::Announced => {
                self.facts().changes_have_ids
            }
        }
    }

    /// How a call is made that is refused if it lands late (rule: fenced claim).
    #[must_use]
    pub fn fencing(self) -> Fencing {
        match self {
            Self::Command { fencing, .. } => fencing,
            Self::ElasticIp | Self::SecondaryIp | Self::Route { .. } | Self::Announced => {
                self.facts().fencing
            }
        }
    }

    /// Whether the kernel of a node that does not lead lets go of the address as soon as reads
    /// show it at another. An overlay address stays until another leads: one route elsewhere says
    /// nothing of those in other tables.
    pub(crate) fn leaves_kernel(self) -> bool {
        self.facts().leaves_kernel
    }

    /// Whether the holder's kernel has the address too.
    #[must_use]
    pub fn is_in_kernel(self) -> bool {
        match self {
            Self::ElasticIp | Self::Command { .. } => false,
            Self::SecondaryIp | Self::Announced => true,
            Self::Route { in_kernel } => in_kernel,
        }
    }
}
