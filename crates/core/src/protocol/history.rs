//! The history with which a load balancer compares its configuration three ways, as a merge does (rule: missed change).

use std::collections::BTreeSet;

use crate::protocol::discovered_inputs::EqualInput;
use crate::protocol::reference::Reference;
use crate::protocol::types::{Digest, NodeId};

/// Identifies a period in which one node's configuration did not change. Unlike a digest, it does not recur after a
/// rollback.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Revision(pub u64);

/// This node's revision, and the configuration that it identifies.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct OwnRevision {
    /// The revision that this node reports to its peers.
    pub revision: Revision,
    /// The [digest](crate::ConfigScan::digest) of the configuration.
    pub digest: Digest,
    /// The digest of the [files on disk](crate::ConfigScan::contents).
    pub contents: Digest,
}

/// The last moment at which this node and a peer had the same configuration.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Base {
    /// The other load balancer.
    pub peer: NodeId,
    /// The peer's revision at that moment.
    pub revision: Revision,
    /// The digest of the files that both nodes had.
    pub contents: Digest,
}

/// How an operator took a node out of service (rule: planned absence).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum PlannedAbsence {
    /// The node entered maintenance mode, and may return with any files.
    Maintenance,
    /// The daemon stopped cleanly.
    Stop {
        /// The digest of the only files with which the node may return.
        contents: Digest,
    },
}

/// What a load balancer stores about the changes of its own configuration and of its peers'. It survives a reboot.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct ChangeHistory {
    /// `None` before the first scan.
    pub own: Option<OwnRevision>,
    /// At most one base for each peer.
    pub bases: Vec<Base>,
    /// The reference configuration of the last master that this node saw, if it had missed no change of that master.
    pub current_under: Option<Reference>,
    /// `None` in service, in quarantine and after a failure.
    pub absence: Option<PlannedAbsence>,
    /// The peers' revisions when this node's latest planned absence began, if it was the first group's master then.
    pub successors: Vec<(NodeId, Revision)>,
    /// Whether this node has had a change of its own, in service or during a planned absence, since it last had the
    /// master's files.
    pub has_protected_change: bool,
    /// The discovered inputs that this node has seen equal on two load balancers.
    pub equal_inputs: BTreeSet<EqualInput>,
}

/// Which of a load balancer and the master has changed its configuration since their [`Base`].
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum ChangedSide {
    /// Only the load balancer, which therefore has the newer files.
    Node,
    /// Only the master.
    Master,
    /// Each has made a different change.
    Both,
}

impl ChangedSide {
    /// The name used in heartbeats and JSON documents.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// The inverse of [`Self::as_str`].
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        [Self::Node, Self::Master, Self::Both].into_iter().find(|side| side.as_str() == name)
    }

    /// A clause for operators.
    #[must_use]
    pub fn describe(self, node: &str, master: &str) -> String {
        match self {
            Self::Node => format!("{node} has a change that {master} lacks"),
            Self::Master => format!("{master} has a change that {node} lacks"),
            Self::Both => format!("{node} and {master} have both changed"),
        }
    }
}
