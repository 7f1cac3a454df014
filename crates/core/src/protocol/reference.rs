//! The reference configuration, which a node must match to become master, and operator overrides of it.

use crate::protocol::types::{Digest, NodeId, Term};

/// The version of a reference configuration. The highest version in the cluster applies.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct ReferenceVersion {
    /// The election term of the first configured group when its master set this reference configuration.
    pub term: Term,
    /// A counter that orders the versions within one term.
    pub count: u64,
}

/// The configuration that a node must match to become master. It is the configuration that the master of the first
/// configured group has loaded.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Reference {
    /// The version of this reference configuration. The highest version in the cluster applies.
    pub version: ReferenceVersion,
    /// The digest of the configuration.
    pub digest: Digest,
}

/// The configuration digests that a node saves while it is eligible to become master. After an absence, they show
/// whether the node has missed a change (rule: missed change).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct InService {
    /// The digest of the node's own configuration. After an upgrade from a version that did not save it, this is
    /// [`Digest::UNKNOWN`], which stands for the node's current digest.
    pub digest: Digest,
    /// The digest of the reference configuration.
    pub reference: Digest,
}

/// What a node's load balancer and the master's have loaded. A load is identified by the
/// [digest of the files on disk](crate::ConfigScan::loadable) when all of them were last loaded.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct Loads {
    /// This node's load.
    pub own: Option<Digest>,
    /// The [start or reload](crate::ConfigScan::reload_id) that `own` describes.
    pub reload_id: Option<Digest>,
    /// The last known load of the first group's master.
    pub master: Option<Digest>,
    /// The load that the master's files on disk would produce.
    pub master_loadable: Option<Digest>,
    /// Whether this node has loaded a later version of the master's files than the master itself.
    pub is_ahead: bool,
    /// This node's load together with vipward's settings.
    pub running: Option<RunningConfig>,
}

/// The configuration that a node is running, which becomes the reference configuration if the node is master.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct RunningConfig {
    /// The digest that a scan reported while every file was loaded. If a write preceded the first scan, that digest is
    /// unknown, and the digest of the files on disk at that scan takes its place.
    pub digest: Digest,
    /// The [settings of vipward](crate::ConfigScan::shared) that `digest` covers.
    pub shared: Digest,
}

/// An operator's override of the consistency check: a node may become master with a specific configuration.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Admission {
    /// The override's version: higher than that of every reference configuration and override known to
    /// the issuing node.
    pub version: ReferenceVersion,
    /// The node that may become master despite its different configuration.
    pub node: NodeId,
    /// The hash of the node's configuration that the operator accepted. The override applies to no other configuration.
    pub digest: Digest,
    /// The digest of the reference configuration when the override was issued. The override is void once
    /// that digest changes.
    pub over: Digest,
}

/// Why a candidate may be elected although its configuration differs from the reference configuration.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum Exception {
    /// The candidate was already in service when its configuration began to differ, and no other candidate remains.
    Drift,
    /// The candidate is quarantined, `last_resort` is enabled, and no other candidate remains.
    LastResort,
    /// An operator overrode the consistency check for the candidate's configuration.
    Admitted,
    /// There is no master, and every load balancer has the same configuration.
    ColdStart,
}

impl Exception {
    /// The name used in the event log.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}
