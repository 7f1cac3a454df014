//! What is worth a line in the journal. Its words are kept: others read them.

use std::sync::Arc;
use std::time::Duration;

use crate::protocol::arbiter::ArbiterVote;
use crate::protocol::drill::{Drill, DrillEnd};
use crate::protocol::input::{PullOutcome, Surrounding};
use crate::protocol::message::DenialReason;
use crate::protocol::output::Presence;
use crate::protocol::reference::{Exception, ReferenceVersion};
use crate::protocol::types::{
    AddressId, BootId, CallId, Cause, CheckId, Digest, GroupId, Holder, LinkId, NodeId, Standing,
    Term,
};
use crate::protocol::vitals::{Decline, Prevented};
use crate::protocol::voters::Membership;

/// One line of the journal.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Event {
    /// The group it concerns, if one.
    pub group: Option<GroupId>,
    /// The term, where one has a meaning.
    pub term: Option<Term>,
    /// Why, where an election is concerned.
    pub cause: Option<Cause>,
    /// What happened.
    pub kind: EventKind,
}

/// What happened.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum EventKind {
    /// The node's right to stand changed.
    StandingChanged {
        /// Before.
        from: Standing,
        /// After.
        to: Standing,
        /// In one sentence.
        reason: Arc<str>,
    },
    /// The node's role in the group changed.
    RoleChanged {
        /// Before.
        from: RoleName,
        /// After.
        to: RoleName,
        /// In one sentence.
        reason: &'static str,
    },
    /// This node voted for a candidate.
    VoteGranted {
        /// The candidate.
        candidate: NodeId,
        /// Why, although its configuration is not the reference's.
        exception: Option<Exception>,
    },
    /// This node denied a candidate its vote.
    VoteDenied {
        /// The candidate.
        candidate: NodeId,
        /// Why.
        reason: DenialReason,
    },
    /// A cloud call was ordered.
    CallStarted {
        /// Which.
        call: CallId,
        /// The EC2 API's name of the operation.
        operation: &'static str,
        /// The address it changes; `None` for a read.
        address: Option<AddressId>,
        /// Why it is made, for a mutating call.
        reason: &'static str,
    },
    /// A cloud call ended.
    CallFinished {
        /// Which.
        call: CallId,
        /// The EC2 API's name of the operation.
        operation: &'static str,
        /// The address it changes; `None` for a read.
        address: Option<AddressId>,
        /// `ok`, `refused`, `denied`, `throttled`, `timeout` or `error`.
        outcome: &'static str,
        /// The error's code or text.
        detail: Option<Arc<str>>,
        /// The cloud's name for the request.
        request_id: Option<Arc<str>>,
        /// How long it took.
        took: Duration,
    },
    /// What is known of an address changed.
    OwnershipChanged {
        /// Which.
        address: AddressId,
        /// What is known now.
        ownership: OwnershipName,
        /// Who holds it, if known.
        holder: Option<Holder>,
        /// In one sentence.
        reason: &'static str,
    },
    /// What this machine's kernel has of an address changed.
    KernelChanged {
        /// Which.
        address: AddressId,
        /// What it has now.
        presence: Presence,
        /// In one sentence.
        reason: &'static str,
    },
    /// The arbiter's vote is another's, as far as this node knows. Renewals are no news.
    ArbiterChanged {
        /// Whose it is now.
        vote: ArbiterVote,
        /// In one sentence.
        reason: &'static str,
    },
    /// A peer is heard.
    PeerUp {
        /// Who.
        peer: NodeId,
        /// In which life.
        boot: BootId,
    },
    /// A peer is silent on all links, or its process is known to be dead.
    PeerDown {
        /// Who.
        peer: NodeId,
        /// In one sentence.
        reason: &'static str,
    },
    /// A link is heard.
    LinkUp {
        /// To whom.
        peer: NodeId,
        /// Which.
        link: LinkId,
    },
    /// A link is silent.
    LinkDown {
        /// To whom.
        peer: NodeId,
        /// Which.
        link: LinkId,
    },
    /// A check changed its state.
    CheckChanged {
        /// Which.
        check: CheckId,
        /// Its new state.
        state: CheckState,
    },
    /// A node's configuration differs from the reference, or equals it again.
    ConfigDrift {
        /// Whose; this node's own as well.
        peer: NodeId,
        /// Whether it is equal now.
        equal: bool,
    },
    /// The reference changed, as far as this node knows.
    ReferenceSet {
        /// Its version.
        version: ReferenceVersion,
        /// Its digest.
        digest: Digest,
        /// Who set it, if known.
        by: Option<NodeId>,
    },
    /// An operator admitted a node with its present configuration.
    Admitted {
        /// Who.
        node: NodeId,
        /// With which configuration.
        digest: Digest,
    },
    /// A repair by fetching what differs ended.
    PullFinished {
        /// From whom.
        from: NodeId,
        /// How.
        outcome: PullOutcome,
    },
    /// The place of a master that restarts is kept: by this voter, or, told by that master itself,
    /// by a majority.
    PlaceKept {
        /// Whose.
        node: NodeId,
        /// For how long.
        left: Duration,
    },
    /// A master that stops hands over, though it was to keep its place.
    HoldRefused {
        /// In one sentence.
        reason: &'static str,
    },
    /// Other lists of voters count from now on.
    VotersChanged {
        /// Which.
        membership: Membership,
    },
    /// A handover was not made.
    HandoverRefused {
        /// In one sentence.
        reason: Arc<str>,
    },
    /// The master's machine declines: what came of it for a group.
    PreventionDecided {
        /// In what.
        signal: Decline,
        /// What came of it.
        outcome: Prevented,
        /// Who leads for that, or would.
        to: Option<NodeId>,
        /// In one sentence, with the numbers.
        reason: Arc<str>,
    },
    /// A drill is open.
    DrillStarted {
        /// Which.
        drill: Drill,
    },
    /// All was steady: its fault comes now.
    DrillStruck {
        /// Which.
        drill: Drill,
    },
    /// All is as it was before.
    DrillEnded {
        /// Which.
        drill: Drill,
    },
    /// A drill is over.
    DrillFinished {
        /// Which.
        drill: Drill,
        /// What came of it; `None`: whoever had opened it did not say.
        end: Option<DrillEnd>,
    },
    /// Something needs a person.
    AlarmRaised {
        /// Its name.
        name: AlarmName,
        /// In one sentence, with the remedy.
        message: Arc<str>,
    },
    /// It is over.
    AlarmCleared {
        /// Its name.
        name: AlarmName,
    },
    /// An address is claimed and verified for the first time in a term: the takeover's account.
    FailoverFinished(crate::protocol::status::Failover),
    /// This node has learnt that another leads.
    MasterElected {
        /// Who led before, as far as it knows.
        from: Option<NodeId>,
        /// Who leads.
        to: NodeId,
    },
}

/// The roles, as people and the journal call them.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum RoleName {
    /// Leads, under a valid lease.
    Master,
    /// Waits.
    Backup,
    /// Asks for votes.
    Candidate,
    /// Lost its majority: serves on and changes nothing.
    Holding,
    /// A witness, or not in the group.
    None,
}

impl RoleName {
    /// Every role.
    pub const ALL: [Self; 5] =
        [Self::Master, Self::Backup, Self::Candidate, Self::Holding, Self::None];

    /// The name in the journal.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Master => "master",
            Self::Backup => "backup",
            Self::Candidate => "candidate",
            Self::Holding => "holding",
            Self::None => "none",
        }
    }
}

/// What is known of an address, as people and the journal call it.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum OwnershipName {
    /// This node holds it.
    Owned,
    /// Another, or nobody.
    NotOwned,
    /// Not known: never read, or a call whose outcome is not known.
    Unknown,
}

impl OwnershipName {
    /// The name in the journal.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Owned => "owned",
            Self::NotOwned => "not-owned",
            Self::Unknown => "unknown",
        }
    }
}

/// A check's state after `rise` and `fall`.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum CheckState {
    /// It passes.
    Passing,
    /// It fails.
    Failing,
    /// It has not run often enough to tell.
    Unknown,
}

impl CheckState {
    /// The name in the journal.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::Failing => "failing",
            Self::Unknown => "unknown",
        }
    }
}

/// What an alarm is about.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum AlarmName {
    /// No majority is heard: no takeover is possible.
    NoMajority(GroupId),
    /// A voter is not heard: one more failure, and no takeover is possible.
    RedundancyLost,
    /// The preflight fails.
    Preflight,
    /// Calls for an address keep failing.
    ClaimFailing(GroupId, AddressId),
    /// Something takes an address away again and again.
    AddressFight(GroupId, AddressId),
    /// Something took an address away several times within the hour, and it was claimed back.
    AddressTaken(GroupId, AddressId),
    /// The kernel cannot be given an address, or cannot be rid of it.
    KernelAddress(GroupId, AddressId),
    /// The group moved as often as `moves_per_hour` allows.
    MovesExhausted(GroupId),
    /// Terms cannot be written to disk.
    StateNotWritable,
    /// The configuration of a node in service differs from the reference.
    ConfigDrift(NodeId),
    /// This node's configuration differs from the reference: it may not lead.
    Quarantined,
    /// No balancer may lead the group.
    NoCandidate(GroupId),
    /// This node could not repair its configuration.
    PullFailed,
    /// This node runs files that it fetched from another a short time ago.
    ConfigPulled,
    /// The balancer of this node does not run what is on its disk.
    ConfigUnapplied,
    /// A part of this node's configuration cannot be read.
    ConfigUnreadable,
    /// Two processes speak under one name.
    DuplicateNode(NodeId),
    /// A peer names numbers that no election can have reached: it is not listened to.
    ImplausibleNode(NodeId),
    /// A certificate of a link is not accepted, or will soon not be.
    Certificate,
    /// A change of the voters does not end.
    VotersChanging,
    /// Others do not have this node in their lists.
    Unlisted,
    /// The balancer that has the addresses fails, and no better one takes over.
    NotServing(GroupId),
    /// Nobody could take over from this master.
    NoStandby(GroupId),
    /// This node and a peer refuse each other's messages.
    Refused(NodeId),
    /// The file on disk was refused, and is not the one that runs.
    ReloadRefused,
    /// A peer's clock shows another time.
    Clock(NodeId),
    /// The read-only port has more connections than it takes.
    AdminCrowded,
    /// A peer is heard, and not on every link.
    LinkDown(NodeId),
    /// This machine lacks an address on which it should listen.
    LinkAddress,
    /// Connections through LVS would not outlive a takeover.
    Lvs,
    /// The cloud has announced that this machine goes.
    InstanceEvent(Severity),
    /// This machine runs out of something, and another would not.
    Declining(Severity),
    /// There is too much to do, whichever machine has the addresses.
    Capacity,
    /// LVS has other servers than its file names.
    LvsServers,
}

/// Who has to hear of an alarm, and how soon. In this order, so that what is sorted begins with the worst.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Severity {
    /// Somebody, at once: clients are not served, or a takeover would fail.
    Page,
    /// Somebody, within the day.
    Ticket,
    /// Nobody, unless it stays.
    Note,
}

impl Severity {
    /// Every severity, the worst first.
    pub const ALL: [Self; 3] = [Self::Page, Self::Ticket, Self::Note];

    /// The name in documents, metrics and hooks.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Page => "page",
            Self::Ticket => "ticket",
            Self::Note => "note",
        }
    }
}

impl Surrounding {
    /// The alarm that tells of problems with it.
    pub(crate) fn alarm(self) -> AlarmName {
        match self {
            Self::Certificates => AlarmName::Certificate,
            Self::LinkAddresses => AlarmName::LinkAddress,
            Self::File => AlarmName::ReloadRefused,
            Self::ReadOnlyPort => AlarmName::AdminCrowded,
            Self::Servers => AlarmName::LvsServers,
        }
    }
}

impl AlarmName {
    /// One of each kind, about the first of whatever it is about, and as severe as it begins.
    pub const ALL: [Self; 34] = {
        let (group, address, node) = (GroupId(0), AddressId(0), NodeId(0));
        [
            Self::NotServing(group),
            Self::NoCandidate(group),
            Self::ClaimFailing(group, address),
            Self::AddressFight(group, address),
            Self::NoMajority(group),
            Self::NoStandby(group),
            Self::RedundancyLost,
            Self::LinkAddress,
            Self::LinkDown(node),
            Self::AddressTaken(group, address),
            Self::Refused(node),
            Self::Unlisted,
            Self::Preflight,
            Self::Quarantined,
            Self::MovesExhausted(group),
            Self::KernelAddress(group, address),
            Self::StateNotWritable,
            Self::ReloadRefused,
            Self::ConfigDrift(node),
            Self::ConfigUnreadable,
            Self::PullFailed,
            Self::DuplicateNode(node),
            Self::ImplausibleNode(node),
            Self::Certificate,
            Self::Lvs,
            Self::InstanceEvent(Severity::Ticket),
            Self::Declining(Severity::Ticket),
            Self::Capacity,
            Self::ConfigPulled,
            Self::ConfigUnapplied,
            Self::VotersChanging,
            Self::Clock(node),
            Self::AdminCrowded,
            Self::LvsServers,
        ]
    };

    /// Who has to hear of it.
    #[must_use]
    pub fn severity(self) -> Severity {
        match self {
            Self::NotServing(_)
            | Self::NoCandidate(_)
            | Self::ClaimFailing(..)
            | Self::AddressFight(..)
            | Self::NoMajority(_)
            | Self::NoStandby(_) => Severity::Page,
            Self::RedundancyLost
            | Self::LinkAddress
            | Self::LinkDown(_)
            | Self::AddressTaken(..)
            | Self::Refused(_)
            | Self::Unlisted
            | Self::Preflight
            | Self::Quarantined
            | Self::MovesExhausted(_)
            | Self::KernelAddress(..)
            | Self::StateNotWritable
            | Self::ReloadRefused
            | Self::ConfigDrift(_)
            | Self::ConfigUnreadable
            | Self::PullFailed
            | Self::DuplicateNode(_)
            | Self::ImplausibleNode(_)
            | Self::Certificate
            | Self::Lvs
            | Self::Capacity => Severity::Ticket,
            Self::InstanceEvent(severity) | Self::Declining(severity) => severity,
            Self::ConfigPulled
            | Self::ConfigUnapplied
            | Self::VotersChanging
            | Self::Clock(_)
            | Self::AdminCrowded
            | Self::LvsServers => Severity::Note,
        }
    }

    /// The group it is about, if one.
    #[must_use]
    pub fn group(self) -> Option<GroupId> {
        match self {
            Self::NoMajority(group)
            | Self::ClaimFailing(group, _)
            | Self::AddressFight(group, _)
            | Self::AddressTaken(group, _)
            | Self::KernelAddress(group, _)
            | Self::MovesExhausted(group)
            | Self::NoCandidate(group)
            | Self::NotServing(group)
            | Self::NoStandby(group) => Some(group),
            Self::RedundancyLost
            | Self::Preflight
            | Self::StateNotWritable
            | Self::ConfigDrift(_)
            | Self::Quarantined
            | Self::PullFailed
            | Self::ConfigPulled
            | Self::ConfigUnapplied
            | Self::ConfigUnreadable
            | Self::DuplicateNode(_)
            | Self::ImplausibleNode(_)
            | Self::Certificate
            | Self::VotersChanging
            | Self::Unlisted
            | Self::Refused(_)
            | Self::ReloadRefused
            | Self::LinkDown(_)
            | Self::LinkAddress
            | Self::AdminCrowded
            | Self::Lvs
            | Self::LvsServers
            | Self::InstanceEvent(_)
            | Self::Declining(_)
            | Self::Capacity
            | Self::Clock(_) => None,
        }
    }

    /// The name in status, journal and metric.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NoMajority(_) => "no-majority",
            Self::RedundancyLost => "redundancy-lost",
            Self::Preflight => "preflight",
            Self::ClaimFailing(..) => "claim-failing",
            Self::AddressFight(..) => "address-fight",
            Self::AddressTaken(..) => "address-taken",
            Self::KernelAddress(..) => "kernel-address",
            Self::MovesExhausted(_) => "moves-exhausted",
            Self::StateNotWritable => "state-not-writable",
            Self::ConfigDrift(_) => "config-drift",
            Self::Quarantined => "quarantined",
            Self::NoCandidate(_) => "no-candidate",
            Self::PullFailed => "pull-failed",
            Self::ConfigPulled => "config-pulled",
            Self::ConfigUnapplied => "config-unapplied",
            Self::ConfigUnreadable => "config-unreadable",
            Self::DuplicateNode(_) => "duplicate-node",
            Self::ImplausibleNode(_) => "implausible-node",
            Self::Certificate => "certificate",
            Self::VotersChanging => "voters-changing",
            Self::Unlisted => "unlisted",
            Self::NotServing(_) => "not-serving",
            Self::NoStandby(_) => "no-standby",
            Self::Refused(_) => "refused",
            Self::ReloadRefused => "reload-refused",
            Self::Clock(_) => "clock",
            Self::LinkDown(_) => "link-down",
            Self::LinkAddress => "link-address",
            Self::AdminCrowded => "admin-crowded",
            Self::Lvs => "lvs",
            Self::InstanceEvent(_) => "instance-event",
            Self::Declining(_) => "declining",
            Self::Capacity => "capacity",
            Self::LvsServers => "lvs-servers",
        }
    }
}
