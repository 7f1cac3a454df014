//! Host degradation signals, and the outcomes of proactive failover.

use std::sync::Arc;

/// A host metric that can be degraded on one machine and healthy on another. A problem that moves with the VIPs is
/// load, not degradation.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum DegradationSignal {
    /// Memory is running out.
    Memory,
    /// Processes are stalled on memory.
    MemoryStall,
    /// Processes are stalled on disk I/O.
    DiskStall,
    /// A file system reports errors, or has become read-only.
    DiskErrors,
    /// A file system is filling up.
    DiskFull,
    /// CPU steal: the hypervisor gives this machine's CPU time to others.
    Steal,
    /// Backends do not respond to this machine.
    Backends,
    /// Heartbeats to every peer are lost.
    Link,
}

impl DegradationSignal {
    /// Every host metric that is monitored for degradation.
    pub const ALL: [Self; 8] = [
        Self::Memory,
        Self::MemoryStall,
        Self::DiskStall,
        Self::DiskErrors,
        Self::DiskFull,
        Self::Steal,
        Self::Backends,
        Self::Link,
    ];

    /// The name used in the configuration, the event log and metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// The signal with the given name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.as_str() == name)
    }

    /// Whether a peer's value (`theirs`) is enough of an improvement on this machine's (`own`) to justify a switchover.
    /// For `Backends`, the peer must reach at least 1.5 times as many backends. For other signals, `theirs` must be at
    /// most 70% of `own`.
    #[must_use]
    pub fn is_better(self, theirs: Permille, own: Permille) -> bool {
        let (theirs, own) = (u32::from(theirs.0), u32::from(own.0));
        match self {
            Self::Backends => {
                let reached = |missing: u32| 1_000_u32.saturating_sub(missing);
                // Both values are rounded: two backends of three are 667 thousandths.
                theirs < own && reached(own + 1) * 3 <= reached(theirs) * 2
            }
            Self::Memory
            | Self::MemoryStall
            | Self::DiskStall
            | Self::DiskErrors
            | Self::DiskFull
            | Self::Steal
            | Self::Link => theirs * 10 <= own * 7,
        }
    }
}

/// A fraction, in thousandths.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Permille(pub u16);

impl Permille {
    /// 100%.
    pub const ALL: Self = Self(1_000);
}

/// Formats the value as a whole percentage.
impl std::fmt::Display for Permille {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} %", (self.0 + 5) / 10)
    }
}

/// A machine's resource measurements.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct Vitals {
    /// The host metrics, such as memory or disk errors, that show this machine to be degraded, worst first.
    pub declines: Vec<Degradation>,
    /// The latest value of every host metric that can be measured on this machine.
    pub values: Vec<(DegradationSignal, Permille)>,
    /// One message for each sign of overload. Overload follows the VIPs, so a switchover would not help.
    pub overload: Vec<Arc<str>>,
    /// Whether a degraded host metric triggers a switchover, as opposed to only being reported.
    pub acts: bool,
}

/// A host metric that shows this machine to be degraded.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Degradation {
    /// The host metric that is degraded.
    pub signal: DegradationSignal,
    /// The metric's measured value.
    pub value: Permille,
    /// A short description of the problem that the host metric shows, for messages.
    pub what: Arc<str>,
    /// Whether this host problem justifies switching the VIPs over to a different machine.
    pub moves: bool,
}

/// Whether a master on a degraded machine switched a group over proactively.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum PreventionOutcome {
    /// The group was switched over.
    Moved,
    /// The group would have been switched over, if proactive failover were enabled.
    WouldMove,
    /// The group stays on this node.
    Stayed,
}

impl PreventionOutcome {
    /// Every outcome.
    pub const ALL: [Self; 3] = [Self::Moved, Self::WouldMove, Self::Stayed];

    /// The name used in the event log and in metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}
