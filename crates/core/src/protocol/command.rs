//! Operator commands as exchanged between nodes, and their results.

use std::sync::Arc;

use crate::protocol::drill::DrillCommand;
use crate::protocol::input::Mismatch;
use crate::protocol::types::{BootId, GroupId, NodeId, SendNumber, Standing, Term};
use crate::protocol::vitals::{DegradationSignal, Permille};

/// A command that one node sends to another.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct OperatorRequest {
    /// The sequence number of this message.
    pub send: SendNumber,
    /// The intended receiver's boot ID; `None` matches any. Prevents a delayed copy from being executed again after
    /// a restart.
    pub to_boot: Option<BootId>,
    /// The command for the receiver to execute.
    pub command: PeerCommand,
}

/// A request between nodes that is not part of an election.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum PeerCommand {
    /// An operator's switchover request, forwarded to the master.
    Switchover(Switchover),
    /// The master asks its successor whether it would take over.
    Offer {
        /// The group that the master offers to hand over.
        group: GroupId,
        /// The master's term.
        term: Term,
        /// Whether the successor should accept even if it has configuration drift or a failing preflight.
        force: bool,
    },
    /// An operator enables or disables maintenance mode on the receiver.
    Maintenance {
        /// Whether to enable maintenance mode.
        on: bool,
    },
    /// An operator's drill command.
    Drill(DrillCommand),
    /// A master on a degraded machine asks whether the receiver's machine is healthier.
    Compare {
        /// The group that the master would hand over.
        group: GroupId,
        /// The host metric that is degraded on the master.
        signal: DegradationSignal,
        /// The value of the degraded metric on the master.
        value: Permille,
    },
}

/// An operator's request for a switchover.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Switchover {
    /// The group to move to a different master.
    pub group: GroupId,
    /// The successor; the best candidate if absent.
    pub to: Option<NodeId>,
    /// The protections that do not apply.
    pub waiver: Waiver,
}

/// The protections of a planned move that are waived. A failing fatal check and a quarantine never are.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Waiver {
    /// Every protection applies.
    Nothing,
    /// `--accept-drift`: the successor's configuration may differ.
    Drift,
    /// `--force`
    All,
}

impl Waiver {
    /// [`Self::All`] if `force` is set.
    #[must_use]
    pub fn forced_if(force: bool) -> Self {
        if force { Self::All } else { Self::Nothing }
    }

    /// The option of `vipward switchover`, if one is needed.
    #[must_use]
    pub fn option(self) -> Option<&'static str> {
        match self {
            Self::Nothing => None,
            Self::Drift => Some("--accept-drift"),
            Self::All => Some("--force"),
        }
    }
}

/// A reason against a planned move to a standby that could take over.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Objection {
    /// It would serve worse than the master, for this reason (rule: weaker standby).
    Defect(Arc<str>),
    /// Its configuration differs.
    Drift,
    /// Its preflight fails.
    Preflight,
    /// The group has changed its master as often as `moves_per_hour` allows.
    MovesExhausted,
}

impl Objection {
    /// The narrowest waiver that overrides the objection.
    #[must_use]
    pub fn waiver(&self) -> Waiver {
        if *self == Self::Drift { Waiver::Drift } else { Waiver::All }
    }

    /// A clause for operators, about the standby `name`.
    #[must_use]
    pub fn describe(&self, name: &str) -> String {
        match self {
            Self::Defect(defect) => format!("{name} {defect}"),
            Self::Drift => format!("{name} has a different configuration"),
            Self::Preflight => format!("the preflight is failing on {name}"),
            Self::MovesExhausted => "the group has reached moves_per_hour".into(),
        }
    }
}

/// The answer to an [`OperatorRequest`].
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct OperatorAnswer {
    /// The sequence number of the request.
    pub send: SendNumber,
    /// The command's result.
    pub result: OperatorResult,
}

/// The result of an operator command. Both outcomes are shown to the operator as one sentence.
pub type OperatorResult = Result<Done, Refusal>;

/// The result of a successful command.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Done {
    /// The node is now master and owns the addresses.
    Leads(NodeId),
    /// The node was already master; nothing was done.
    AlreadyMaster(NodeId),
    /// The successor agrees to take over, or a voter accepts a step of a drill.
    Accepted,
    /// The node may become master although its configuration differs, and a quorum has recorded this override.
    Admitted(NodeId),
    /// The node's configuration matches the reference configuration, so there is nothing to override. Its eligibility
    /// state may still prevent it from becoming master.
    NothingToAdmit(NodeId, Standing),
    /// The node entered (`true`) or left maintenance mode.
    Maintenance(NodeId, bool),
    /// The nodes in the configuration file are now the cluster's membership.
    Bootstrapped,
    /// The node's machine is healthier than the master's, and has this value of the compared host metric.
    Better(NodeId, Permille),
}

/// Why a command was rejected or failed.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum Refusal {
    /// No master is known.
    NoMaster,
    /// This node is no longer master in the term that the command refers to.
    NotMaster,
    /// The given node cannot become master of the group, because it has no priority configured in that group.
    NotAMember(NodeId),
    /// No node is able to take over.
    NoSuccessor,
    /// The successor is unreachable.
    Silent(NodeId),
    /// The successor is not eligible to become master.
    Standing(NodeId, Standing),
    /// The successor has not passed a fatal check, or has a defect (rule: weaker standby).
    Unhealthy(NodeId),
    /// The successor's configuration differs from the reference configuration.
    Drift(NodeId),
    /// The successor's preflight fails.
    Preflight(NodeId),
    /// The group has changed its master as often as `moves_per_hour` allows.
    MovesExhausted,
    /// A failover or switchover of the group is already in progress.
    Busy,
    /// The daemon is stopping.
    Stopping,
    /// The switchover failed because the master's pending cloud API calls did not finish within `call_timeout`.
    CallsPending,
    /// The successor was not elected in time.
    NotElected(NodeId),
    /// The switchover's target, given here, did not become master because a different node was elected.
    OtherElected(NodeId),
    /// The successor is master, but the cloud has not assigned it the addresses yet.
    NotClaimed(NodeId),
    /// The successor was elected but lost the role, and the old master is master again.
    RolledBack(NodeId),
    /// The peer did not answer.
    NoAnswer(NodeId),
    /// The node is not a load balancer of this cluster, so the consistency check does not apply to it.
    NotABalancer(NodeId),
    /// The node's configuration is not known yet.
    NotScanned(NodeId),
    /// The given master's daemon is restarting, and the master role is reserved for it.
    Held(NodeId),
    /// No quorum of voters answered in time.
    NoMajority,
    /// The command failed because the given node's daemon has just restarted. The operator can try again.
    Restarted(NodeId),
    /// `vipward bootstrap` is refused because the cluster has quorum. The membership must be changed by
    /// reloads instead.
    ClusterLives,
    /// The node is reachable, but rejects this node's messages.
    Refuses(NodeId, Mismatch),
    /// The node is running, but belongs to a cluster with a different membership.
    BelongsElsewhere(NodeId),
    /// The named machine is outside the cluster, but treats this node as a voter.
    OtherSpeaks(Arc<str>),
    /// The reasons why a drill is rejected, in one or more sentences.
    Drill(Arc<str>),
    /// The node's machine is no healthier than the master's. Contains the node's value of the compared host metric, or
    /// `None` if the node has a different problem.
    NoBetter(NodeId, Option<Permille>),
}

impl Refusal {
    /// A one-sentence message for the operator. `name` returns the name of a node.
    #[must_use]
    pub fn describe(&self, name: impl Fn(NodeId) -> String) -> String {
        match self {
            Self::NoMaster => "the group has no master to switch over from".into(),
            Self::NotMaster => "this node is no longer the master; try again".into(),
            Self::NotAMember(n) => {
                format!("{} cannot be master of this group: it has no priority in it", name(*n))
            }
            Self::NoSuccessor => "no standby is ready, healthy, in sync and passing its preflight".into(),
            Self::Silent(n) => format!("{} is unreachable; check its daemon and links", name(*n)),
            Self::Standing(n, standing) => {
                format!("{} is not ready: its state is {}", name(*n), standing.as_str())
            }
            Self::Unhealthy(n) => format!("{} may be unable to serve clients", name(*n)),
            Self::Drift(n) => {
                let name = name(*n);
                format!("{name} has a different configuration: run `sudo vipward diff {name}`, or use `switchover --accept-drift`")
            }
            Self::Preflight(n) => format!(
                "the preflight is failing on {}, so it may be unable to claim the VIPs",
                name(*n)
            ),
            Self::MovesExhausted => "the group has reached moves_per_hour; wait, or use --force"
                .into(),
            Self::Busy => "a failover or switchover of this group is already in progress".into(),
            Self::Stopping => "the daemon is stopping".into(),
            Self::CallsPending => {
                "the master's cloud calls did not finish within call_timeout; try again".into()
            }
            Self::NotElected(n) => {
                format!("{} was not elected in time; the old master is starting a new election", name(*n))
            }
            Self::OtherElected(n) => format!("a node other than {} was elected", name(*n)),
            Self::RolledBack(n) => format!(
                "{} was elected but lost the role, and the old master has resumed; see `sudo vipward events` on {}",
                name(*n),
                name(*n)
            ),
            Self::NotClaimed(n) => format!(
                "{} is master, but has not claimed the VIPs yet; see `sudo vipward events` on that node",
                name(*n)
            ),
            Self::NoAnswer(n) => format!("{} did not respond in time", name(*n)),
            Self::NotABalancer(n) => {
                format!("{} is not a load balancer of this cluster, so it cannot become master", name(*n))
            }
            Self::NotScanned(n) => {
                format!("the configuration of {} is not known yet; try again", name(*n))
            }
            Self::Held(n) => format!(
                "{} is restarting, and the master role is reserved for it; wait, or use --force",
                name(*n)
            ),
            Self::Restarted(n) => {
                format!("the daemon of {} has just restarted; try again", name(*n))
            }
            Self::ClusterLives => {
                "the cluster has quorum, so bootstrap is not needed; change [[nodes]] one node at a time, and \
                 reload"
                    .into()
            }
            Self::Refuses(n, differs) => format!(
                "{} {}; fix that first, or stop its daemon if it belongs to a different \
                 cluster",
                name(*n),
                differs.predicate()
            ),
            Self::BelongsElsewhere(n) => format!(
                "{} is running with a different membership: change [[nodes]] one node at a time, or run this \
                 command on {}",
                name(*n),
                name(*n)
            ),
            Self::OtherSpeaks(machine) => format!(
                "a machine named {machine} treats this node as a voter, but is not in [[nodes]]: add it, or \
                 stop its daemon and run this command again"
            ),
            Self::NoBetter(n, Some(value)) => {
                format!("{} has {value}, and is no healthier", name(*n))
            }
            Self::Drill(obstacles) => obstacles.to_string(),
            Self::NoBetter(n, None) => format!("{} is degraded too", name(*n)),
            Self::NoMajority => {
                "a majority of voters did not respond in time; see `sudo vipward status`, and try again".into()
            }
        }
    }
}
