//! The files that a load balancer uses, and that `consistency.files` neither lists nor excludes
//! (rule: discovered input).

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::protocol::types::NodeId;

/// One node's discovered inputs. The hashes are keyed, because a heartbeat is not encrypted and a file may be small
/// enough to guess.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct DiscoveredInputs {
    /// Identifies the key. Hashes with different keys cannot be compared.
    pub key_id: u64,
    /// The hash of each input, by its path or wildcard pattern; `None` if the daemon cannot read the input.
    pub hashes: BTreeMap<Arc<str>, Option<u64>>,
}

impl DiscoveredInputs {
    /// The limit on the entries of [`Self::hashes`], which every heartbeat carries.
    pub const MAX_ENTRIES: usize = 32;
}

/// Why a discovered input is not known to be equal on two load balancers.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum InputState {
    /// One node cannot read the input, or reports no comparable hash.
    Unknown,
    /// The input has never been seen equal, so the difference may be intended.
    Differs,
    /// The input has been equal, and differs now.
    Drifted,
}

impl InputState {
    /// The name used in JSON documents.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// Records that two load balancers have had the same version of a discovered input.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct EqualInput {
    /// The two nodes, the lower ID first.
    pub nodes: [NodeId; 2],
    /// The input's path or wildcard pattern.
    pub name: Arc<str>,
}

impl EqualInput {
    /// The record for two nodes in any order.
    #[must_use]
    pub fn new(first: NodeId, second: NodeId, name: Arc<str>) -> Self {
        Self { nodes: [first.min(second), first.max(second)], name }
    }
}
