//! The request and the response of `vipward divert`.

use serde::{Deserialize, Serialize};

/// Starts or ends one caller's share of this node's diversion.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct DivertCommand {
    /// Whether to start it.
    pub start: bool,
    /// Whether to ask for every bridged port, and not only for port 80.
    pub all_ports: bool,
    /// Whether this node's configuration may already differ from the master's.
    pub accept_drift: bool,
}

/// The result of a [`DivertCommand`] that was not refused.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct DivertDocument {
    /// False if a different node has the diversion. The caller then repeats the command.
    pub is_done: bool,
    /// A sentence for the operator.
    pub message: String,
}
