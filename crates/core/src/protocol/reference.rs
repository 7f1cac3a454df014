//! The reference configuration, which a node must match to become master, and operator overrides of it.

use crate::protocol::types::{Digest, NodeId, Term};

/// The version of a reference configuration. The highest version in the cluster applies.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct ReferenceVersion {
    /// The first group's term in which the reference was set.
    pub term: Term,
    /// The number of changes within that term.
    pub count: u64,
}

/// The reference configuration: the digest that the acting master of the first group had applied.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Reference {
    /// The version. The highest one applies.
    pub version: ReferenceVersion,
    /// The digest of the configuration.
    pub digest: Digest,
}

/// The configuration with which a node was in service, and the reference at that time (rule: daemon restart).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct InService {
    /// The node's digest. [`Digest::UNKNOWN`] means that the configuration is known not to have changed since.
    pub digest: Digest,
    /// The digest of the reference.
    pub reference: Digest,
}

/// An operator's override of the consistency check: a node may become master with a specific configuration.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Admission {
    /// Higher than every reference and admission known to the node that issued it.
    pub version: ReferenceVersion,
    /// The admitted node.
    pub node: NodeId,
    /// The digest of the admitted configuration.
    pub digest: Digest,
    /// The reference digest that is overridden. The admission is void once a different one is set.
    pub over: Digest,
}

/// Why a candidate may run although its configuration differs from the reference.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Exception {
    /// The candidate was in service when the difference arose, and no other candidate remains.
    Drift,
    /// The candidate is quarantined, `last_resort` is enabled, and no other candidate remains.
    LastResort,
    /// An operator admitted the candidate.
    Admitted,
    /// There is no master, and every load balancer has the same configuration.
    ColdStart,
}

impl Exception {
    /// The name used in the event log.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Drift => "drift",
            Self::LastResort => "last-resort",
            Self::Admitted => "admitted",
            Self::ColdStart => "cold-start",
        }
    }
}
