//! What a node makes of what it knows: is a group served, is the next failure an outage, and what
//! is to be done.

use std::sync::Arc;

use crate::protocol::input::Mismatch;
use crate::protocol::types::{CheckId, GroupId, Holder, NodeId, Priority, Standing};

/// How bad it is. In this order, so that what is sorted begins with the worst.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Level {
    /// Clients are not served.
    Down,
    /// They are, and the next failure ends that.
    AtRisk,
    /// This node hears no majority, and cannot tell.
    CutOff,
    /// The others answer, and refuse this node.
    Refused,
    /// Served, and somebody could take over.
    Ok,
}

impl Level {
    /// Every level, the worst first.
    pub const ALL: [Self; 5] = [Self::Down, Self::AtRisk, Self::CutOff, Self::Refused, Self::Ok];

    /// The name in documents and metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Down => "down",
            Self::AtRisk => "at-risk",
            Self::CutOff => "cut-off",
            Self::Refused => "refused",
            Self::Ok => "ok",
        }
    }

    /// The word before a sentence.
    #[must_use]
    pub fn title(self) -> &'static str {
        match self {
            Self::Down => "DOWN",
            Self::AtRisk => "AT RISK",
            Self::CutOff => "CUT OFF",
            Self::Refused => "REFUSED",
            Self::Ok => "OK",
        }
    }
}

/// A node's judgement of one group, with its words.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Verdict {
    /// Which.
    pub group: GroupId,
    /// What is the matter.
    pub finding: Finding,
    /// The same in one sentence. Addresses are called by their IP where this node has read it, else
    /// by their group.
    pub sentence: Arc<str>,
    /// The reasons, each a sentence.
    pub why: Vec<Arc<str>>,
    /// What helps, the most urgent first.
    pub remedy: Vec<Arc<str>>,
    /// What may be left alone, and what must be.
    pub safe: Option<Arc<str>>,
    /// Every balancer of the group but its master: the next one first.
    pub able: Vec<Able>,
}

/// What is the matter with a group.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Finding {
    /// Clients are not served.
    Down(Outage),
    /// They are, and the next failure ends that.
    AtRisk {
        /// Who has the addresses.
        holder: NodeId,
        /// Whether it is known to serve.
        service: Service,
        /// Why nobody would follow.
        risk: Risk,
    },
    /// This node hears no majority, and the others may have one.
    CutOff {
        /// Who has the addresses, as the cloud shows it.
        holder: Option<Holder>,
    },
    /// The others answer, and refuse this node.
    Refused {
        /// These.
        by: Vec<NodeId>,
        /// For what.
        differs: Mismatch,
    },
    /// Nothing is.
    Ok {
        /// The master.
        holder: NodeId,
        /// Whether it is known to serve.
        service: Service,
        /// Who would take over.
        next: NodeId,
    },
}

impl Finding {
    /// How bad it is.
    #[must_use]
    pub fn level(&self) -> Level {
        match self {
            Self::Down(_) => Level::Down,
            Self::AtRisk { .. } => Level::AtRisk,
            Self::CutOff { .. } => Level::CutOff,
            Self::Refused { .. } => Level::Refused,
            Self::Ok { .. } => Level::Ok,
        }
    }
}

/// Why clients are not served.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Outage {
    /// There is a master, and it has not got the addresses.
    NotMoved {
        /// The master.
        master: NodeId,
        /// Who has them, if known.
        holder: Option<Holder>,
    },
    /// A fatal check fails where they are.
    Failing {
        /// There.
        holder: NodeId,
        /// Who takes over, if somebody can.
        next: Option<NodeId>,
    },
    /// Nobody leads, and no node that is heard has them.
    NoMaster {
        /// Who has them, if known.
        holder: Option<Holder>,
        /// Who takes over, if somebody can.
        next: Option<NodeId>,
    },
}

/// Why the next failure is an outage.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Risk {
    /// No other balancer could take over.
    NoStandby,
    /// Nobody leads yet.
    NoMaster,
    /// The master's daemon restarts, and its place is kept.
    Restarts,
    /// Flap damping would delay a failover.
    Damped,
    /// The master's cloud calls fail, so it would not notice or repair the loss of a VIP.
    Unverified,
}

/// What is known of the balancer behind the addresses.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Service {
    /// Its checks pass.
    Passes,
    /// No check looks at it.
    Unchecked,
    /// A check of less weight fails, or has not passed yet; or this node is a witness, which is not
    /// told whether there are any.
    Untold,
}

/// Whether a node could take a group over.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Able {
    /// Who.
    pub node: NodeId,
    /// What keeps it from that; `None`: it could.
    pub obstacle: Option<Obstacle>,
    /// The same in words that go on after its name: "is not heard".
    pub why: Option<Arc<str>>,
    /// What helps.
    pub remedy: Option<Arc<str>>,
}

/// What would follow from each failure, and who may lead: for people.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Explanation {
    /// Of which group.
    pub group: GroupId,
    /// How it is now.
    pub sentence: Arc<str>,
    /// Each thing that may fail, and what comes of that; empty where nobody leads.
    pub cases: Vec<Case>,
    /// Every balancer of the group, in the order in which they would lead.
    pub candidates: Vec<Candidate>,
    /// How the group comes back to its best node after a failover.
    pub back: Arc<str>,
}

/// One failure and its predicted outcome.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Case {
    /// The failure.
    pub failure: Failure,
    /// The effect on clients.
    pub outcome: Prediction,
    /// The failure as text.
    pub fails: String,
    /// The outcome as text.
    pub then: String,
}

/// A failure that `explain` describes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Failure {
    /// That node dies.
    Node(NodeId),
    /// The arbiter's storage becomes unreachable.
    Arbiter,
    /// The master has to claim its VIPs again, and its cloud calls fail.
    Claims,
    /// The master's interface or nftables cannot serve an announced VIP.
    Interface,
    /// That fatal check fails on the master.
    Check(CheckId),
    /// The master's load balancer fails, and no fatal check monitors it.
    Unchecked,
}

/// What clients experience after a [`Failure`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Prediction {
    /// The current master keeps the VIPs.
    Stays,
    /// That node serves.
    TakesOver(NodeId),
    /// No node is expected to serve.
    Outage,
    /// The failure has already happened.
    AlreadyFailed,
}

/// A balancer of a group.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Candidate {
    /// Who.
    pub node: NodeId,
    /// Its priority in the file.
    pub priority: Option<Priority>,
    /// Whether it leads, or could.
    pub able: bool,
    /// The same in words, with what unblocks it.
    pub says: Arc<str>,
}

/// What keeps a node from taking over.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Obstacle {
    /// Its process does not run: connections are refused.
    Dead,
    /// It is not heard.
    Silent,
    /// It answers, and refuses what this node says.
    Refuses(Mismatch),
    /// A fatal check fails there. A peer that stops says the same.
    Check,
    /// Its standing.
    Standing(Standing),
    /// It is being added, and is not yet a voter of every membership list that counts.
    MembershipChange,
    /// Its daemon stops.
    Stops,
    /// It votes for nobody but a master that restarts.
    Keeps(NodeId),
    /// It would lead, and could not move the addresses.
    Preflight,
    /// It could not be elected: with the master gone it hears no majority.
    NoMajority {
        /// The voters that it lacks beside the master.
        missing: Vec<NodeId>,
    },
}

impl Mismatch {
    /// The difference in words that go on after "they refuse each other: ".
    pub(crate) fn describe(self) -> &'static str {
        match self {
            Self::List => "one does not have the other in its list of nodes",
            Self::Key => "their cluster keys differ",
            Self::Cluster => "their files name different clusters",
            Self::Version => "their versions are too far apart",
        }
    }
}
