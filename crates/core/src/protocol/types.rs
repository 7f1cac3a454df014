//! Identifiers and basic values of the protocol. Each is a distinct type, so that they cannot be confused.

use std::fmt;
use std::ops::{Add, Sub};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

/// A node's index in the list of nodes. It is stable for the lifetime of the process, even across membership
/// changes. Messages carry names, never IDs.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct NodeId(pub u8);

impl NodeId {
    /// A node that peers mention, but that is not in this node's list.
    pub const UNLISTED: Self = Self(u8::MAX);
}

/// The position of a node's name in the sorted list of names. Unlike a [`NodeId`], it is the same on all nodes that
/// have the same list.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct NameRank(pub u8);

impl NameRank {
    /// The position of `name` among `names`.
    #[must_use]
    pub fn of<'a>(name: &str, names: impl Iterator<Item = &'a str>) -> Self {
        Self(u8::try_from(names.filter(|other| *other < name).count()).unwrap_or(u8::MAX))
    }
}

/// The index of a group in the configuration. A group is a set of addresses that move together.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct GroupId(pub u8);

/// The index of an address within its group.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct AddressId(pub u8);

/// The index of a link to a peer. Link `i` of this node connects to link `i` of the peer.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct LinkId(pub u8);

/// The index of a health check in the configuration.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct CheckId(pub u8);

macro_rules! index {
    ($($id:ident),*) => {$(
        impl $id {
            /// The ID as a list index.
            #[must_use]
            pub fn index(self) -> usize {
                usize::from(self.0)
            }
        }
    )*};
}
index!(NodeId, GroupId, AddressId, LinkId, CheckId);

/// Identifies one run of the daemon, from its start to its exit: 128 random bits chosen at startup.
#[derive(Clone, Copy, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct BootId(pub u128);

impl fmt::Display for BootId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut digits = [0; 32];
        f.write_str(hex_of(&self.0.to_be_bytes(), &mut digits)?)
    }
}

impl fmt::Debug for BootId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "boot:{:x}", self.0)
    }
}

/// The sequence number of a group's elections, and the fencing token for the elected master's actions. At most one node
/// is ever elected in a term.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Term(pub u64);

impl Term {
    /// The term after this one.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

/// The sequence number of a message within one run of the daemon. Strictly increasing, and the same on all links.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct SendNumber(pub u64);

/// Identifies a peer's request that awaits its answer. Opaque to the core.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct RequestId(pub u64);

/// Identifies a local operator's command that awaits its result. Opaque to the core.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct OperatorId(pub u64);

/// Identifies a cloud call within one run of the daemon.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct CallId(pub u64);

/// The SHA-256 of a node's configuration.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Digest(pub [u8; 32]);

impl Digest {
    /// The digest of a configuration that has not been scanned yet. Equal to no other digest.
    pub const UNKNOWN: Self = Self([0; 32]);

    /// This digest, unless it is [`Digest::UNKNOWN`].
    #[must_use]
    pub fn known(self) -> Option<Self> {
        (self != Self::UNKNOWN).then_some(self)
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut digits = [0; 64];
        f.write_str("sha256:")?;
        f.write_str(hex_of(&self.0, &mut digits)?)
    }
}

/// Hex-encodes `bytes` into `digits`, which must be exactly twice as long.
fn hex_of<'a>(bytes: &[u8], digits: &'a mut [u8]) -> Result<&'a str, fmt::Error> {
    hex::encode_to_slice(bytes, digits).map_err(|_| fmt::Error)?;
    str::from_utf8(digits).map_err(|_| fmt::Error)
}

/// The text is not a valid digest.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("a digest is sha256: and 64 hex digits, not {0:?}")]
pub struct DigestError(pub String);

impl FromStr for Digest {
    type Err = DigestError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let wrong = || DigestError(text.to_owned());
        let digits = text.strip_prefix("sha256:").ok_or_else(wrong)?;
        let mut bytes = [0; 32];
        hex::decode_to_slice(digits, &mut bytes).map_err(|_| wrong())?;
        Ok(Self(bytes))
    }
}

/// A node's preference for becoming master of a group: 1 (lowest) to 254 (highest), as in VRRP (RFC 9568 section
/// 5.2.4; the special values 0 and 255 do not exist here).
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Priority(u8);

impl Priority {
    /// The lowest priority. Nodes on probation have it, and failing checks cannot reduce a priority below it.
    pub const LEAST: Self = Self(1);

    /// This priority minus `weight`, but at least [`Priority::LEAST`].
    #[must_use]
    pub fn less(self, weight: u32) -> Self {
        let weight = u8::try_from(weight).unwrap_or(u8::MAX);
        Self(self.0.saturating_sub(weight).max(1))
    }
}

impl TryFrom<u8> for Priority {
    type Error = PriorityError;

    fn try_from(value: u8) -> Result<Self, PriorityError> {
        match value {
            1..=254 => Ok(Self(value)),
            0 | 255 => Err(PriorityError(value)),
        }
    }
}

impl From<Priority> for u8 {
    fn from(priority: Priority) -> Self {
        priority.0
    }
}

/// A priority outside 1 to 254.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("a priority must be 1 to 254, not {0}")]
pub struct PriorityError(u8);

/// A point on this machine's boot-time clock, which counts suspended time.
///
/// Not a time of day. Two nodes' timestamps are never compared.
#[derive(Clone, Copy, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Timestamp(u64);

impl Timestamp {
    /// A deadline that is never reached.
    pub const NEVER: Self = Self(u64::MAX);

    /// A point `nanos` nanoseconds after the clock's zero.
    #[must_use]
    pub fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// A point `millis` milliseconds after the clock's zero.
    #[must_use]
    pub fn from_millis(millis: u64) -> Self {
        Self(millis.saturating_mul(1_000_000))
    }

    /// Nanoseconds since the clock's zero.
    #[must_use]
    pub fn as_nanos(self) -> u64 {
        self.0
    }

    /// The time elapsed since `earlier`; zero if it is in the future.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// The time from `now` until this point; zero if it has passed.
    #[must_use]
    pub fn left(self, now: Self) -> Duration {
        self.since(now)
    }
}

impl fmt::Debug for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::NEVER {
            return f.write_str("never");
        }
        write!(f, "{}.{:06}s", self.0 / 1_000_000_000, self.0 % 1_000_000_000 / 1_000)
    }
}

impl Add<Duration> for Timestamp {
    type Output = Self;

    fn add(self, elapsed: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl Sub<Duration> for Timestamp {
    type Output = Self;

    fn sub(self, elapsed: Duration) -> Self {
        Self(self.0.saturating_sub(u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX)))
    }
}

/// The cloud's ID for one association of an address with an interface. Each association of an Elastic IP gets a new
/// ID, which distinguishes a stale read from a move
/// (<https://docs.aws.amazon.com/AWSEC2/latest/APIReference/API_AssociateAddress.html>). Secondary private
/// addresses and routes have no such ID, and use the interface's ID instead
/// ([`crate::AddressKind::changes_have_ids`]).
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct AssociationId(pub Arc<str>);

impl AssociationId {
    const NODE_PREFIX: &str = "node:";

    /// A placeholder ID for an address's association with `node`, used to release the address without first reading its
    /// owner (rule: release without a read). Only [`crate::AddressKind::SecondaryIpv6`] is released that way.
    #[must_use]
    pub fn on_node(node: NodeId) -> Self {
        Self(format!("{}{}", Self::NODE_PREFIX, node.0).into())
    }

    /// The node that a placeholder ID from [`Self::on_node`] refers to; `None` for an ID issued by the cloud.
    #[must_use]
    pub fn node(&self) -> Option<NodeId> {
        self.0.strip_prefix(Self::NODE_PREFIX)?.parse().ok().map(NodeId)
    }
}

/// The owner of an address, according to the cloud.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum Holder {
    /// A node of the cluster.
    Node(NodeId),
    /// The ID of an instance or interface outside the cluster.
    Outside(Arc<str>),
}

/// The cause of an election, as recorded in the event log.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum Cause {
    /// No heartbeat arrived from the master for the master-down interval.
    MasterSilent,
    /// Refused connections or a new boot ID proved that the master's process is dead.
    MasterCrashed,
    /// The master stopped and resigned.
    Resigned,
    /// The master's own fatal check failed.
    CheckFailed,
    /// An operator requested a switchover.
    Switchover,
    /// A node with a higher priority preempted the master.
    Preempt,
    /// A proactive failover: the master's machine is degraded or about to be interrupted, or the master keeps failing
    /// to claim its VIPs.
    Preventive,
    /// No master has been known since the node started.
    Startup,
    /// A former master, which had lost quorum but kept its VIPs, regained quorum.
    MajorityRegained,
}

impl Cause {
    /// Every cause.
    pub const ALL: [Self; 9] = [
        Self::MasterSilent,
        Self::MasterCrashed,
        Self::Resigned,
        Self::CheckFailed,
        Self::Switchover,
        Self::Preempt,
        Self::Preventive,
        Self::Startup,
        Self::MajorityRegained,
    ];

    /// Whether the previous master resigned voluntarily.
    #[must_use]
    pub fn is_resignation(self) -> bool {
        match self {
            Self::Resigned
            | Self::CheckFailed
            | Self::Switchover
            | Self::Preempt
            | Self::Preventive => true,
            Self::MasterSilent | Self::MasterCrashed | Self::Startup | Self::MajorityRegained => {
                false
            }
        }
    }

    /// The name used in the event log and in the status.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// A node's eligibility to become master.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum Standing {
    /// The node's configuration has not been compared with the cluster's yet.
    Joining,
    /// The node's configuration differs from the reference configuration.
    Quarantined,
    /// An operator has enabled maintenance mode.
    Maintenance,
    /// The node has recently rejoined the cluster. It is eligible to become master, but ranks last in elections.
    Probation,
    /// The node is fully eligible to become master.
    Ready,
}

impl Standing {
    /// The name used in the event log and in the status.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Whether a node in this state may receive votes.
    #[must_use]
    pub fn is_eligible(self) -> bool {
        match self {
            Self::Ready | Self::Probation => true,
            Self::Joining | Self::Quarantined | Self::Maintenance => false,
        }
    }
}

/// The last node known to have been elected in a group.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Elected {
    /// The term of the election.
    pub term: Term,
    /// The elected node.
    pub node: NodeId,
}
