//! The part of the status that describes an unfinished change of groups or addresses.

use serde::{Deserialize, Serialize};
use vipward_core::Pending;

use crate::names::Names;

/// A new group or address that waits for other nodes.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PendingDocument {
    /// The group name.
    pub group: String,
    /// The ID of the new address; null if the group itself is pending.
    pub address: Option<String>,
    /// The nodes that have not yet confirmed the new group or address. If the list is empty, this node is waiting for a
    /// cluster membership change or for the master to publish its new configuration.
    pub waits_for: Vec<String>,
}

impl PendingDocument {
    pub(super) fn new(pending: &Pending, names: &Names) -> Self {
        Self {
            group: names.group(pending.group).to_owned(),
            address: pending.address.map(|id| names.address(pending.group, id).to_owned()),
            waits_for: pending.waits_for.iter().map(|id| names.node(*id).to_owned()).collect(),
        }
    }
}
