//! Events for the event log. Their names are a stable interface that other programs read.

use std::sync::Arc;
use std::time::Duration;

use crate::protocol::alarm::AlarmName;
use crate::protocol::arbiter::ArbiterVote;
use crate::protocol::drill::{Drill, DrillEnd};
use crate::protocol::input::PullOutcome;
use crate::protocol::message::DenialReason;
use crate::protocol::output::Presence;
use crate::protocol::reference::{Exception, ReferenceVersion};
use crate::protocol::types::{
    AddressId, BootId, CallId, Cause, CheckId, Digest, GroupId, Holder, LinkId, NodeId, Standing,
    Term,
};
use crate::protocol::vitals::{DegradationSignal, PreventionOutcome};
use crate::protocol::voters::Membership;

/// One entry of the event log.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Event {
    /// The affected group, if any.
    pub group: Option<GroupId>,
    /// The term, where relevant.
    pub term: Option<Term>,
    /// The cause of the election, where relevant.
    pub cause: Option<Cause>,
    /// The event's type and details.
    pub kind: EventKind,
}

/// The type and details of an event.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum EventKind {
    /// The node's eligibility state changed.
    StandingChanged {
        /// The previous state.
        from: Standing,
        /// The new state.
        to: Standing,
        /// The reason, in one sentence.
        reason: Arc<str>,
    },
    /// The node's role in the group changed.
    RoleChanged {
        /// The previous role.
        from: RoleName,
        /// The new role.
        to: RoleName,
        /// The reason, in one sentence.
        reason: &'static str,
    },
    /// This node voted for a candidate.
    VoteGranted {
        /// The candidate.
        candidate: NodeId,
        /// The exception that allowed a vote for a candidate whose configuration differs from the reference
        /// configuration; `None` if no exception was needed.
        exception: Option<Exception>,
    },
    /// This node denied a candidate its vote.
    VoteDenied {
        /// The candidate.
        candidate: NodeId,
        /// Why the vote was denied.
        reason: DenialReason,
    },
    /// A cloud call was requested.
    CallStarted {
        /// The call's ID.
        call: CallId,
        /// The cloud API's name of the operation.
        operation: &'static str,
        /// The address that the call changes; `None` for a read.
        address: Option<AddressId>,
        /// The reason for a mutating call.
        reason: &'static str,
    },
    /// A cloud call finished.
    CallFinished {
        /// The call's ID.
        call: CallId,
        /// The cloud API's name of the operation.
        operation: &'static str,
        /// The address that the call changes; `None` for a read.
        address: Option<AddressId>,
        /// `ok`, `refused`, `denied`, `throttled`, `busy`, `timeout` or `error`.
        outcome: &'static str,
        /// The error's code or text.
        detail: Option<Arc<str>>,
        /// The cloud's request ID.
        request_id: Option<Arc<str>>,
        /// The call's duration.
        took: Duration,
    },
    /// The known ownership of an address changed.
    OwnershipChanged {
        /// The address whose ownership changed.
        address: AddressId,
        /// The new ownership state.
        ownership: OwnershipName,
        /// The owner, if known.
        holder: Option<Holder>,
        /// The reason, in one sentence.
        reason: &'static str,
    },
    /// An address was added to or removed from this machine's kernel.
    KernelChanged {
        /// The address that was added or removed.
        address: AddressId,
        /// Whether the address is now configured in the kernel.
        presence: Presence,
        /// The reason, in one sentence.
        reason: &'static str,
    },
    /// The holder of the arbiter's vote changed, as far as this node knows. Renewals are not logged.
    ArbiterChanged {
        /// The new holder of the arbiter's vote, if any.
        vote: ArbiterVote,
        /// The reason, in one sentence.
        reason: &'static str,
    },
    /// A peer became reachable.
    PeerUp {
        /// The peer that became reachable.
        peer: NodeId,
        /// The peer's boot ID.
        boot: BootId,
    },
    /// A peer is unreachable on all links, or its process is known to be dead.
    PeerDown {
        /// The peer that is unreachable or dead.
        peer: NodeId,
        /// The reason, in one sentence.
        reason: &'static str,
    },
    /// A network link to a peer came up.
    LinkUp {
        /// The peer at the other end of the link.
        peer: NodeId,
        /// The link that came up.
        link: LinkId,
    },
    /// A network link to a peer went down.
    LinkDown {
        /// The peer at the other end of the link.
        peer: NodeId,
        /// The link that went down.
        link: LinkId,
    },
    /// A check changed its state.
    CheckChanged {
        /// The health check whose state changed.
        check: CheckId,
        /// The check's new state.
        state: CheckState,
    },
    /// A node's configuration diverged from the reference configuration, or matches it again.
    ConfigDrift {
        /// The affected node, which may be this node.
        peer: NodeId,
        /// Whether the configuration now matches the reference configuration.
        equal: bool,
    },
    /// The reference configuration changed, as far as this node knows.
    ReferenceSet {
        /// The version of the new reference configuration.
        version: ReferenceVersion,
        /// The digest of the new reference configuration.
        digest: Digest,
        /// The node that set the reference configuration, if known.
        by: Option<NodeId>,
    },
    /// An operator allowed a node to become master although its configuration differs from the reference configuration.
    Admitted {
        /// The node for which the consistency check was overridden.
        node: NodeId,
        /// The hash of the node's configuration that the operator accepted with `vipward admit`.
        digest: Digest,
    },
    /// An attempt to fetch and apply the master's configuration finished.
    PullFinished {
        /// The peer that the configuration was fetched from.
        from: NodeId,
        /// Whether the fetched configuration was applied.
        outcome: PullOutcome,
    },
    /// The master role is reserved for a master whose daemon is restarting. A voter logs this event when it reserves
    /// the role; the master logs the event once a quorum has reserved the role.
    PlaceKept {
        /// The restarting master.
        node: NodeId,
        /// How much longer the master role stays reserved.
        left: Duration,
    },
    /// A master whose daemon is stopping switches over to a standby, although it would prefer to keep the master role
    /// during a restart.
    HoldRefused {
        /// The reason, in one sentence.
        reason: &'static str,
    },
    /// A master resigns, and the node that is expected to take over has a different configuration.
    SuccessorDiffers {
        /// The expected successor.
        node: NodeId,
    },
    /// The active membership changed.
    VotersChanged {
        /// The new membership.
        membership: Membership,
    },
    /// A switchover was refused.
    HandoverRefused {
        /// The reason, in one sentence.
        reason: Arc<str>,
    },
    /// A master on a degraded machine decided whether to switch a group over proactively.
    PreventionDecided {
        /// The host metric that is degraded.
        signal: DegradationSignal,
        /// Whether the group was switched over.
        outcome: PreventionOutcome,
        /// The node that took over, or would have.
        to: Option<NodeId>,
        /// The reason, in one sentence with the measured values.
        reason: Arc<str>,
    },
    /// A drill started.
    DrillStarted {
        /// The drill that started.
        drill: Drill,
        /// The groups of which the drill's target is master.
        led: Vec<GroupId>,
    },
    /// The cluster was stable, and the drill's fault is being injected.
    DrillStruck {
        /// The drill whose fault is being injected.
        drill: Drill,
    },
    /// The cluster is back in its state from before the drill.
    DrillEnded {
        /// The drill from which the cluster has recovered.
        drill: Drill,
    },
    /// A drill is over: its initiator reported the result, or its time limit expired.
    DrillFinished {
        /// The drill that is over.
        drill: Drill,
        /// The drill's result; `None` if its initiator reported none.
        end: Option<DrillEnd>,
    },
    /// An alarm was raised.
    AlarmRaised {
        /// The alarm that was raised.
        name: AlarmName,
        /// A one-sentence description, with the remedy.
        message: Arc<str>,
    },
    /// An alarm was cleared.
    AlarmCleared {
        /// The alarm that was cleared.
        name: AlarmName,
    },
    /// A failover is complete: the new master has claimed the VIPs and verified that it owns them. Contains the
    /// failover report.
    FailoverFinished(crate::protocol::status::Failover),
    /// VIPs have moved to this node, but some were still unverified when time ran out or a different node was elected.
    FailoverIncomplete(crate::protocol::status::Failover),
    /// This node learned that a different node is master.
    MasterElected {
        /// The previous master, if known.
        from: Option<NodeId>,
        /// The new master.
        to: NodeId,
    },
}

/// A node's role in a group, as shown in the status and the event log.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum RoleName {
    /// The master, with a valid lease.
    Master,
    /// A standby.
    Backup,
    /// A candidate that is requesting votes.
    Candidate,
    /// A former master without quorum. It continues to serve its VIPs, but changes nothing in the cloud.
    Holding,
    /// The node is a witness, or has no priority in the group.
    None,
}

impl RoleName {
    /// Every role.
    pub const ALL: [Self; 5] =
        [Self::Master, Self::Backup, Self::Candidate, Self::Holding, Self::None];

    /// The name used in the event log.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// The ownership state of an address, as shown in the status and the event log.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum OwnershipName {
    /// This node owns the address.
    Owned,
    /// The address has a different owner, or none.
    NotOwned,
    /// The address's owner has never been read from the cloud, or the outcome of a call that moves it is unknown.
    Unknown,
}

impl OwnershipName {
    /// The name used in the event log.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// A health check's state, which changes only after `rise` consecutive successes or `fall` consecutive failures.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum CheckState {
    /// The check passes.
    Passing,
    /// The check fails.
    Failing,
    /// The check has not run often enough to have a state.
    Unknown,
}

impl CheckState {
    /// The name used in the event log.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}
