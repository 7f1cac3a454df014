//! Drills: a fault that an operator makes on purpose, known to every voter while it lasts.

use std::time::Duration;

use crate::protocol::types::{Digest, NodeId};

/// What is done to a node.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum DrillKind {
    /// It hands over.
    Switchover,
    /// Its daemon is killed.
    Crash,
    /// Nothing comes from it and nothing reaches it.
    Silence,
    /// Its balancer refuses connections.
    Balancer,
    /// It is cut off from a peer, or on one link.
    Link,
    /// It does not reach the cloud's API.
    Api,
    /// Its processors are busy.
    Busy,
}

impl DrillKind {
    /// Every one.
    pub const ALL: [Self; 7] = [
        Self::Switchover,
        Self::Crash,
        Self::Silence,
        Self::Balancer,
        Self::Link,
        Self::Api,
        Self::Busy,
    ];

    /// The name on the command line, in reports and metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Switchover => "switchover",
            Self::Crash => "crash",
            Self::Silence => "silence",
            Self::Balancer => "balancer",
            Self::Link => "link",
            Self::Api => "api",
            Self::Busy => "busy",
        }
    }

    /// The one of that name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.as_str() == name)
    }
}

/// A drill.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Drill {
    /// When it was asked for, in seconds since 1970: what it goes by.
    pub asked_at: u64,
    /// What is done.
    pub kind: DrillKind,
    /// To whom.
    pub node: NodeId,
    /// Who measures what clients notice; `None`: nobody of the cluster.
    pub observer: Option<NodeId>,
    /// How long it is open at most.
    pub lasts: Duration,
}

/// How far a drill is.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum DrillStep {
    /// Would it be refused?
    Ask,
    /// It is open from now on, and no other can be.
    Open,
    /// Until now all was steady: the fault comes.
    Strike,
    /// All is as before: what clients noticed is summed up.
    End,
    /// It is over.
    Close(DrillEnd),
}

/// What came of a drill.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct DrillEnd {
    /// In a word.
    pub verdict: DrillVerdict,
    /// The hash of its report, so that a changed one shows.
    pub report: Digest,
    /// How long clients were not served at most, if that was measured.
    pub outage: Option<Duration>,
}

/// What came of a drill, in a word.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum DrillVerdict {
    /// What was expected happened, and nothing else.
    Passed,
    /// It did not.
    Failed,
    /// It was not begun.
    Refused,
    /// It was not measured well enough to tell.
    Inconclusive,
}

impl DrillVerdict {
    /// Every one.
    pub const ALL: [Self; 4] = [Self::Passed, Self::Failed, Self::Refused, Self::Inconclusive];

    /// The name in reports and metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Failed => "failed",
            Self::Refused => "refused",
            Self::Inconclusive => "inconclusive",
        }
    }

    /// The one of that name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.as_str() == name)
    }
}

/// What each voter is told of a drill.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct DrillOrder {
    /// Which.
    pub drill: Drill,
    /// How far it is.
    pub step: DrillStep,
}
