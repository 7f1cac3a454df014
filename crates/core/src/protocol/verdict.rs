//! A node's assessment of each group: whether it is served, whether the next failure causes an outage, and what the
//! operator should do.

use std::sync::Arc;

use crate::protocol::clearance::Clearance;
use crate::protocol::command::Objection;
use crate::protocol::input::Mismatch;
use crate::protocol::remedy::AdvisedCommand;
use crate::protocol::types::{CheckId, GroupId, Holder, NodeId, Priority, Standing};

/// The health level of a group. Sorts worst first.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum Level {
    /// Clients are not served.
    Down,
    /// Clients are served, but the next failure causes an outage.
    AtRisk,
    /// This node has no quorum, and cannot determine the group's health.
    CutOff,
    /// The peers are reachable, but reject this node.
    Refused,
    /// Clients are served, and a standby can take over.
    Ok,
}

impl Level {
    /// Every level, worst first.
    pub const ALL: [Self; 5] = [Self::Down, Self::AtRisk, Self::CutOff, Self::Refused, Self::Ok];

    /// The name used in JSON documents and metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// The label that precedes a status message.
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

/// A node's health assessment of one group, with messages for the operator.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Verdict {
    /// The assessed group.
    pub group: GroupId,
    /// The group's health, in structured form.
    pub finding: Finding,
    /// Whether an operator may go on.
    pub clearance: Clearance,
    /// The former masters that may still receive the group's traffic.
    pub departing: Vec<NodeId>,
    /// The nodes that must not be stopped while there is no clearance.
    pub required: Vec<NodeId>,
    /// The assessment in one sentence. It names the VIPs by IP address if known, and otherwise by group name.
    pub sentence: Arc<str>,
    /// The causes of the group's health status, one sentence each.
    pub why: Vec<Arc<str>>,
    /// The remedies, most urgent first.
    pub remedy: Vec<Arc<str>>,
    /// The vipward commands in the remedies, in the same order.
    pub commands: Vec<AdvisedCommand>,
    /// A caution for the operator, such as which nodes must not be restarted.
    pub safe: Option<Arc<str>>,
    /// Every load balancer of the group except the master, in order of succession.
    pub able: Vec<StandbyReadiness>,
}

/// The health of a group.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Finding {
    /// Clients are not served.
    Down(Outage),
    /// Clients are served, but the next failure causes an outage.
    AtRisk {
        /// The owner of the addresses.
        holder: NodeId,
        /// The health of the owner's load balancer.
        service: ServiceHealth,
        /// Why the next failure would cause an outage.
        risk: Risk,
    },
    /// This node has no quorum, but its peers may have one.
    CutOff {
        /// The owner of the addresses, according to the cloud.
        holder: Option<Holder>,
    },
    /// The peers are reachable, but reject this node.
    Refused {
        /// The rejecting peers.
        by: Vec<NodeId>,
        /// The reason for the rejection.
        differs: Mismatch,
    },
    /// The group is healthy.
    Ok {
        /// The master.
        holder: NodeId,
        /// The health of the master's load balancer.
        service: ServiceHealth,
        /// The node that would take over.
        next: NodeId,
    },
}

impl Finding {
    /// The node that serves the clients, if this finding shows that one does.
    #[must_use]
    pub fn served_by(&self) -> Option<NodeId> {
        match self {
            Self::Ok { holder, .. } | Self::AtRisk { holder, .. } => Some(*holder),
            Self::Down(_) | Self::CutOff { .. } | Self::Refused { .. } => None,
        }
    }

    /// The health level of this finding.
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
    /// There is a master, but it does not own the addresses.
    NotMoved {
        /// The master.
        master: NodeId,
        /// The owner of the addresses, if known.
        holder: Option<Holder>,
    },
    /// A fatal check fails on the owner of the addresses.
    Failing {
        /// The owner of the addresses.
        holder: NodeId,
        /// The node that takes over, if any can.
        next: Option<NodeId>,
    },
    /// A node receives a VIP's traffic, but the VIP is missing from that node's kernel or is on an interface that is
    /// down.
    NotConfigured {
        /// The owner of the addresses.
        holder: NodeId,
    },
    /// A comparative check counts against the master, which cannot or may not give up the group.
    ReturnsErrors {
        /// The owner of the addresses.
        holder: NodeId,
    },
    /// A comparative check fails on the owner of the addresses, and no standby is known to do better.
    SiteFails {
        /// The owner of the addresses.
        holder: NodeId,
    },
    /// The owner of the addresses cannot forward an LVS service.
    NotForwarding {
        /// The owner of the addresses.
        holder: NodeId,
    },
    /// The owner of the addresses appears healthy, but this node's probe of the VIP keeps failing.
    ProbeFails {
        /// The owner of the addresses.
        holder: NodeId,
    },
    /// There is no master, and no reachable node owns the addresses.
    NoMaster {
        /// The owner of the addresses, if known.
        holder: Option<Holder>,
        /// The node that takes over, if any can.
        next: Option<NodeId>,
    },
}

/// Why the next failure would cause an outage.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Risk {
    /// No other load balancer can take over.
    NoStandby,
    /// The group has no other load balancer.
    SingleBalancer,
    /// A new master is claiming the VIPs, and their last known owner still serves them.
    Moving {
        /// The new master.
        master: NodeId,
    },
    /// The master's heartbeats do not reach this node, but they still reach a different voter.
    MasterUnreachable,
    /// There is no master yet.
    NoMaster,
    /// The master's daemon is restarting, and voters will elect no other node in the meantime.
    Restarts,
    /// Flap damping would delay a failover.
    Damped,
    /// Every standby that can take over fails a check that the master passes, or has a bad certificate or a lost link.
    WeakerStandby {
        /// The standby that would take over.
        next: NodeId,
    },
    /// A weighted check does not pass on the master, but the failover that this requires has not happened.
    FailoverDue {
        /// The standby that outranks the master.
        to: NodeId,
    },
    /// The master's cloud calls fail, so it would not notice or repair the loss of a VIP.
    Unverified,
    /// The master's cloud calls to claim the VIPs fail, but the last known owner of the VIPs still serves them.
    ClaimsFail {
        /// The master.
        master: NodeId,
    },
    /// A certificate is expired or wrong on the master, but not on the standby.
    BadCertificate {
        /// The standby that would take over.
        next: NodeId,
    },
    /// The master has lost a pool or a port that the standby has.
    LostFact {
        /// The standby that would take over.
        next: NodeId,
    },
    /// An LVS service on the master has too few usable real servers.
    TooFewServers,
    /// Some workers of the master's load balancer have stalled, but its check has not failed yet.
    StalledWorkers,
    /// A former master's probe gets no answer, and no other probe passes. A firewall may admit only clients.
    Unanswered {
        /// The former master.
        prober: NodeId,
    },
}

/// The health of the load balancer that owns the addresses.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ServiceHealth {
    /// The load balancer's checks pass.
    Passes,
    /// No check monitors the load balancer.
    Unchecked,
    /// The health is unknown, because a non-fatal check is failing or has not passed yet. A witness also reports this
    /// for a load balancer without checks.
    Unknown,
}

/// Whether a node can take over a group.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct StandbyReadiness {
    /// The standby that is assessed.
    pub node: NodeId,
    /// What prevents the node from taking over; `None` if it can.
    pub obstacle: Option<Obstacle>,
    /// The obstacle as a phrase that follows the node's name, such as "is unreachable".
    pub why: Option<Arc<str>>,
    /// What an operator can do so that the node can take over.
    pub remedy: Option<Arc<str>>,
    /// Why a planned move to the node must be forced although it can take over, as a phrase that follows its name.
    pub defect: Option<Arc<str>>,
    /// Everything that a switchover to the node would have to override.
    pub objections: Vec<Objection>,
}

/// The output of `vipward explain`: the predicted outcome of each failure, and the nodes eligible to become master.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Explanation {
    /// The group that the predictions are about.
    pub group: GroupId,
    /// The current state, in one sentence.
    pub sentence: Arc<str>,
    /// Each possible failure with its outcome; empty if there is no master.
    pub cases: Vec<FailureCase>,
    /// Every load balancer of the group, in order of succession.
    pub candidates: Vec<Candidate>,
    /// How the group fails back to its preferred node.
    pub back: Arc<str>,
}

/// One failure and its predicted outcome.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct FailureCase {
    /// The hypothetical failure.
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
    /// The given node dies.
    Node(NodeId),
    /// The arbiter's storage becomes unreachable.
    Arbiter,
    /// The master has to claim its VIPs again, and its cloud calls fail.
    Claims,
    /// The master cannot serve a layer 2 VIP, because its interface or nftables fails.
    Interface,
    /// The given fatal check fails on the master.
    Check(CheckId),
    /// The given comparative check fails only on the master.
    Errors(CheckId),
    /// The master's load balancer fails, and no fatal check monitors it.
    Unchecked,
}

/// What clients experience after a [`Failure`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Prediction {
    /// The current master keeps the VIPs.
    Stays,
    /// The given node takes over and serves the clients.
    TakesOver(NodeId),
    /// No node is expected to serve.
    Outage,
    /// The failure has already happened.
    AlreadyFailed,
    /// The outcome depends on voters that this node may be unable to observe.
    Unknown,
}

/// A load balancer of a group, as listed by `vipward explain`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Candidate {
    /// The load balancer's node ID.
    pub node: NodeId,
    /// The node's configured priority.
    pub priority: Option<Priority>,
    /// Whether the node is master or can become master.
    pub able: bool,
    /// The node's eligibility as text, with the remedy for any obstacle.
    pub says: Arc<str>,
}

/// What prevents a node from taking over.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Obstacle {
    /// The node's process is not running: connections are refused.
    Dead,
    /// The node is unreachable.
    Silent,
    /// The node is reachable, but rejects this node's messages.
    Refuses(Mismatch),
    /// A fatal check fails on the node, or the node is a peer that reports itself unhealthy because it is stopping.
    Check,
    /// The node's eligibility state, such as quarantine or maintenance, prevents it from taking over.
    Standing(Standing),
    /// The node is being added, and is not yet a voter in every active membership list.
    MembershipChange,
    /// The node's daemon is stopping.
    Stops,
    /// The node is reserving the master role for the given master, whose daemon is restarting.
    Keeps(NodeId),
    /// The node's preflight fails: it could be elected, but could not move the addresses.
    Preflight,
    /// The node could not be elected, because it has no quorum without the master.
    NoMajority {
        /// The voters that the node cannot reach, apart from the master.
        missing: Vec<NodeId>,
    },
}

impl Obstacle {
    /// The name used in JSON documents.
    #[must_use]
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Dead => "not-running",
            Self::Silent => "unreachable",
            Self::Refuses(_) => "refused",
            Self::Check => "check",
            Self::Standing(standing) => standing.as_str(),
            Self::MembershipChange => "membership-change",
            Self::Stops => "stopping",
            Self::Keeps(_) => "reserved",
            Self::Preflight => "preflight",
            Self::NoMajority { .. } => "no-quorum",
        }
    }
}

impl Mismatch {
    /// Describes the mismatch as a phrase, for messages about a rejected peer.
    pub(crate) fn describe(self) -> &'static str {
        match self {
            Self::List => "one is missing from the other's [[nodes]]",
            Self::Key => "cluster key mismatch",
            Self::Cluster => "cluster name mismatch",
            Self::Version => "incompatible versions",
            Self::Outdated => "releases older than 0.6.0 are not supported",
        }
    }

    /// Describes the rejection as the predicate of a sentence about the peer.
    pub(crate) fn predicate(self) -> String {
        match self {
            Self::Outdated => "runs a release older than 0.6.0, which this node rejects".to_owned(),
            Self::List | Self::Key | Self::Cluster | Self::Version => {
                format!("rejects this node: {}", self.describe())
            }
        }
    }
}
