//! The options of a drill.

use std::time::Duration;

use vipward_core::DrillKind;

/// The options of one drill, as given on the command line.
#[derive(Clone, Debug)]
pub struct DrillOptions {
    /// The fault to inject.
    pub kind: DrillKind,
    /// The duration of the fault, for faults that have one. `None` selects the default.
    pub duration: Option<Duration>,
    /// Restricts a switchover to this group.
    pub group: Option<String>,
    /// The peer to block in a link drill.
    pub peer: Option<String>,
    /// The index of the link to block in a link drill.
    pub link: Option<usize>,
    /// Blocks only incoming (true) or only outgoing (false) packets in a link drill.
    pub one_way: Option<bool>,
    /// Skips the drill if this node is not master of any group, or if the cluster ran the same drill in the last hour.
    pub if_master: bool,
    /// The reason for the drill, for the report.
    pub reason: Option<String>,
    /// Whether to switch the groups back to this node afterwards.
    pub hand_back: bool,
    /// Whether to check the preconditions only.
    pub dry_run: bool,
    /// The user who requested the drill.
    pub user: String,
    /// Whether systemd is expected to restart the daemon.
    pub supervised: bool,
    /// How long to measure before and after the fault.
    pub timing: DrillTiming,
}

/// The measurement periods before and after a fault.
#[derive(Clone, Copy, Debug)]
pub struct DrillTiming {
    /// How long the service must be stable before the fault.
    pub before: Duration,
    /// How long measurement continues after the node has recovered.
    pub after: Duration,
}
