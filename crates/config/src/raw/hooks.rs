//! `[hooks]`: commands to run on role changes and alarms.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::scalars::Command;

/// `[hooks]`
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawHooks {
    /// Runs when this node becomes master. The commands run in list order.
    #[schemars(length(max = 16))]
    pub on_master: Vec<Command>,
    /// Runs when a different node becomes master. When this node stops serving as master, `on_backup` also runs in
    /// place of an empty `on_fault` or `on_stop` hook.
    #[schemars(length(max = 16))]
    pub on_backup: Vec<Command>,
    /// Runs on a master that loses quorum or resigns, but keeps serving clients.
    #[schemars(length(max = 16))]
    pub on_holding: Vec<Command>,
    /// Runs instead of `on_backup` when a fatal check fails on a standby, or when a master releases its VIPs because it
    /// has lost quorum.
    #[schemars(length(max = 16))]
    pub on_fault: Vec<Command>,
    /// Runs instead of `on_backup` when the daemon stops.
    #[schemars(length(max = 16))]
    pub on_stop: Vec<Command>,
    /// Runs when an alarm is raised.
    #[schemars(length(max = 16))]
    pub on_alarm: Vec<Command>,
}
