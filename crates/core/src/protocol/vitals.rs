//! How well a machine is: what it senses of itself, and what was decided for that.

use std::sync::Arc;

/// What may be wrong with one machine and well with another. What follows the addresses is load, and no decline.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Decline {
    /// Memory runs out.
    Memory,
    /// Processes wait for memory.
    MemoryStall,
    /// Processes wait for a disk.
    DiskStall,
    /// A file system reports errors, or can only be read any more.
    DiskErrors,
    /// A file system fills up.
    DiskFull,
    /// The host gives the machine's processors to others.
    Steal,
    /// Backends that do not answer this machine.
    Backends,
    /// Heartbeats to every peer are lost.
    Link,
}

impl Decline {
    /// Every one.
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

    /// The name in the configuration, the journal and the metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::MemoryStall => "memory-stall",
            Self::DiskStall => "disk-stall",
            Self::DiskErrors => "disk-errors",
            Self::DiskFull => "disk-full",
            Self::Steal => "steal",
            Self::Backends => "backends",
            Self::Link => "link",
        }
    }

    /// The one of that name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.as_str() == name)
    }

    /// Whether a machine at `theirs` is so much better off than one at `own` that a move is worth it: seven tenths
    /// of the value, or a third more backends.
    #[must_use]
    pub fn is_better(self, theirs: Permille, own: Permille) -> bool {
        let (theirs, own) = (u32::from(theirs.0), u32::from(own.0));
        match self {
            Self::Backends => {
                let reached = |missing: u32| 1_000_u32.saturating_sub(missing);
                theirs < own && reached(own) * 3 <= reached(theirs) * 2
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

/// A share, in thousandths.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Permille(pub u16);

impl Permille {
    /// The whole.
    pub const ALL: Self = Self(1_000);
}

/// As whole per cent.
impl std::fmt::Display for Permille {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} %", (self.0 + 5) / 10)
    }
}

/// What a machine senses of itself.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct Vitals {
    /// What declines, the worst first.
    pub declines: Vec<Declining>,
    /// The newest value of everything that can be read.
    pub values: Vec<(Decline, Permille)>,
    /// What there is too much of, whichever machine has the addresses: one sentence each.
    pub overload: Vec<Arc<str>>,
    /// Whether a decline moves the groups away, or is only told.
    pub acts: bool,
}

/// Something that declines.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Declining {
    /// What.
    pub signal: Decline,
    /// How far it is.
    pub value: Permille,
    /// The same in a few words.
    pub what: Arc<str>,
    /// Whether it is a reason to move.
    pub moves: bool,
}

/// What came of a decline at a master.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Prevented {
    /// The group was handed over.
    Moved,
    /// It would have been, if that were configured.
    WouldMove,
    /// It stays where it is.
    Stayed,
}

impl Prevented {
    /// The name in journal and metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Moved => "moved",
            Self::WouldMove => "would-move",
            Self::Stayed => "stayed",
        }
    }
}
