//! Messages between nodes. Every request gets one answer; either may be lost.
//!
//! The transport authenticates both, and adds the sender, its boot ID and the link.

use std::sync::Arc;
use std::time::Duration;

use crate::protocol::alarm::Severity;
use crate::protocol::arbiter::ArbiterReport;
use crate::protocol::assignment::{Assignment, AssignmentReply};
use crate::protocol::certificate::{CertificateFiles, Handshakes};
use crate::protocol::check_failure::CheckFailure;
use crate::protocol::command::{OperatorAnswer, OperatorRequest};
use crate::protocol::comparison::ComparisonReport;
use crate::protocol::discovered_inputs::DiscoveredInputs;
use crate::protocol::diversion::LoanReport;
use crate::protocol::facts::FactReport;
use crate::protocol::history::{ChangedSide, Revision};
use crate::protocol::host_facts::HostFacts;
use crate::protocol::reference::{Admission, Exception, Reference};
use crate::protocol::response::ProbeReport;
use crate::protocol::types::{
    AssociationId, BootId, Cause, Digest, Elected, GroupId, NameRank, NodeId, Priority, SendNumber,
    Standing, Term, Timestamp,
};
use crate::protocol::voters::{Membership, Voters};

/// A request from one node to another.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum Request {
    /// `POST /v1/heartbeat`.
    Heartbeat(Arc<Heartbeat>),
    /// `POST /v1/vote`.
    Vote(VoteRequest),
    /// `POST /v1/resign`: the resignations and withdrawn candidacies that some voter has not acknowledged yet.
    Withdrawal(Withdrawals),
    /// `POST /v1/operator`.
    Operator(OperatorRequest),
}

/// The answer to a [`Request`] of the same kind.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
#[allow(clippy::large_enum_variant)] // Nearly every answer is the large variant, so a box would only add an allocation.
pub enum Answer {
    /// The answer to a heartbeat.
    Heartbeat(HeartbeatAnswer),
    /// The answer to a vote request. It may be delayed by up to one heartbeat interval.
    Vote(VoteAnswer),
    /// Acknowledges the resignations and withdrawn candidacies in a request.
    WithdrawalAck {
        /// The sequence number of the request.
        send: SendNumber,
    },
    /// The answer to an operator request. It may take as long as the command.
    Operator(OperatorAnswer),
}

impl Answer {
    /// The sequence number of the request being answered.
    #[must_use]
    pub fn send(&self) -> SendNumber {
        match self {
            Self::Heartbeat(answer) => answer.send,
            Self::Vote(answer) => answer.send,
            Self::WithdrawalAck { send } => *send,
            Self::Operator(answer) => answer.send,
        }
    }
}

/// A node's current state, which it sends to every peer once per heartbeat interval.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Heartbeat {
    /// The sequence number of this message; the same on all links.
    pub send: SendNumber,
    /// The send time, on the sender's clock. Receivers only echo it.
    pub sent_at: Timestamp,
    /// How long the sender's process has been running.
    pub up_for: Duration,
    /// The sender's eligibility state.
    pub standing: Standing,
    /// The digest of the sender's configuration; [`Digest::UNKNOWN`] until it was scanned.
    pub digest: Digest,
    /// The digest of the sender's [configuration files on disk](crate::ConfigScan::contents), loaded or not.
    pub contents: Digest,
    /// What the sender's load balancer [has loaded](crate::Loads). Equal to `digest` if the sender does not know.
    pub loaded: Digest,
    /// What the sender's load balancer [would load](crate::ConfigScan::loadable) now.
    pub loadable: Digest,
    /// Whether the sender would serve what the master serves (rule: configuration class).
    pub in_sync: bool,
    /// The revision of the sender's configuration. `None` before its first scan.
    pub revision: Option<Revision>,
    /// Which side has changed, if the sender differs from the master and knows that. For display only.
    pub changed: Option<ChangedSide>,
    /// The lease that the sender would request as a candidate. `None` from a witness.
    pub lease: Option<Duration>,
    /// The longest lease that the sender can grant while its disk is failing (rule: failing disk).
    pub lease_limit: Option<Duration>,
    /// The expired certificates of the sender's load balancer; `None` if unknown.
    pub expired_certificates: Option<Arc<[Arc<str>]>>,
    /// The sender's bad results, and those that are better than a peer's.
    pub handshakes: Handshakes,
    /// The sender's failing pools and ports, and its passes of those that fail on a peer.
    pub facts: Vec<FactReport>,
    /// The files in the sender's certificate directories; `None` if it has none, or they are unknown.
    pub certificate_files: Option<CertificateFiles>,
    /// What the sender reports about its host.
    pub host_facts: HostFacts,
    /// Whether the sender's last scan could not read an entry of its configuration.
    pub has_unreadable_entries: bool,
    /// The sender's discovered inputs; `None` if they are unknown.
    pub discovered_inputs: Option<Arc<DiscoveredInputs>>,
    /// The digest of the vipward settings that all nodes share, including witnesses.
    pub shared: Digest,
    /// The newest reference configuration that the sender knows.
    pub reference: Option<Reference>,
    /// Every `vipward admit` override of the consistency check that is known to the sender.
    pub admissions: Vec<Admission>,
    /// Whether the sender's last preflight passed.
    pub preflight_ok: bool,
    /// A short reason, if the preflight failed.
    pub preflight_reason: Option<Arc<str>>,
    /// The peers that could vote for the sender: those that are reachable, reply to the sender, and have joined the
    /// cluster.
    pub hears: Vec<NodeId>,
    /// For each link, the peers that the sender reaches on it. Empty with only one link.
    pub peers_by_link: Vec<Vec<NodeId>>,
    /// The sender's term ceiling: an upper bound on election terms, saved to disk in advance.
    pub ceiling: Term,
    /// One entry for each group that both nodes know.
    pub groups: Vec<GroupBeat>,
    /// The sender's resignations and withdrawn candidacies, repeated until acknowledged (rule: withdrawal).
    pub withdrawals: Vec<Withdrawal>,
    /// The sender's LVS state, if it uses LVS.
    pub director: Option<DirectorBeat>,
    /// The time until the sender's machine goes away, if the cloud has announced that.
    pub leaves_in: Option<Duration>,
    /// Whether the cloud will stop or terminate the sender's machine within an hour.
    pub is_terminating: bool,
    /// Whether the sender ranks behind other candidates because its machine is degraded; `None` if it does not
    /// monitor that.
    pub declining: Option<bool>,
    /// Whether the sender cannot use the arbiter's storage.
    pub lacks_arbiter: bool,
    /// The sender's active alarms, for display only.
    pub alarms: Vec<AlarmSummary>,
    /// Newly added VIPs, each with its group, which the sender asks the receiver to confirm. Normally empty.
    pub assignments: Vec<Assignment>,
}

/// An active alarm, as reported to peers.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct AlarmSummary {
    /// The alarm's name. It is text because a newer version may have more alarms.
    pub name: Arc<str>,
    /// The alarm's urgency.
    pub severity: Severity,
    /// How long the alarm has been active.
    pub age: Duration,
    /// For an alarm of the probe, the names of the affected groups.
    pub groups: Vec<Arc<str>>,
}

/// The LVS state in a heartbeat.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct DirectorBeat {
    /// The number of connections that the director tracks, if connection synchronization is in use.
    pub connections: Option<u32>,
    /// Whether the director has everything needed for connections to survive a failover.
    pub complete: bool,
}

/// The state of one group in a heartbeat.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct GroupBeat {
    /// The group that this heartbeat entry describes.
    pub group: GroupId,
    /// The sender's effective priority; `None` if it cannot own the group.
    pub priority: Option<Priority>,
    /// Whether no fatal check prevents the sender from becoming master.
    pub healthy: bool,
    /// The failing fatal checks.
    pub failing: Option<CheckFailure>,
    /// Whether the sender's load balancer has stalled for longer than a busy one would, although no check fails yet.
    pub stalled: bool,
    /// Whether the sender is a former master that may still receive the group's traffic (rule: departure).
    pub departing: bool,
    /// The total weight of the sender's checks that are not passing (rule: weaker standby).
    pub failing_weight: u32,
    /// The state of the sender's comparative checks.
    pub comparison: ComparisonReport,
    /// The sender's part in `vipward divert`.
    pub loan: LoanReport,
    /// Whether the group has checks on the sender, and all are passing.
    pub passes_checks: bool,
    /// The last result of the sender's probe; `None` if it is unknown.
    pub probe: Option<ProbeReport>,
    /// Whether the sender is a former master whose probe gets no answer (rule: silence after a move).
    pub lacks_answer: bool,
    /// Whether the cloud reported the sender as the owner of all the group's addresses.
    pub holds: bool,
    /// Whether the cloud shows each VIP of the group as either unassigned or owned by a configured node. Set only while
    /// the sender or a peer has not joined the cluster yet.
    pub unserved: bool,
    /// The highest term that the sender has seen, shared so that all nodes know it before an election.
    pub seen: Term,
    /// Present if the sender is master with a valid lease.
    pub mastered: Option<MasterLease>,
    /// The latest election that the sender knows to have been won: its term and winner.
    pub elected: Option<Elected>,
    /// The highest term in which a master was elected. Unlike `elected`, it may come from disk, where no
    /// winner is stored.
    pub elected_term: Term,
    /// The reservation of the master role during a daemon restart. A stopping master sends it as a request; other nodes
    /// report the reservation that they are keeping.
    pub hold: Option<RestartReservation>,
    /// The state of the VIPs on the sender; `None` from a witness.
    pub vips: Option<VipReport>,
    /// Whether the sender's daemon is stopping.
    pub stopping: bool,
    /// Whether the sender is master, and counts the arbiter's vote towards its quorum.
    pub has_arbiter_vote: bool,
}

impl GroupBeat {
    /// Whether the sender's kernel has every VIP. True for a witness.
    pub(crate) fn has_vips_configured(&self) -> bool {
        self.vips.as_ref().is_none_or(|it| it.configured)
    }
}

/// A digest that identifies a set of VIPs. During a rollout, two nodes may have equally many VIPs, but different ones.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct VipSet(pub u32);

impl VipSet {
    /// The digest of a set that contains only the VIP `name`: the FNV-1a hash of that name.
    #[must_use]
    pub fn of(name: &str) -> Self {
        let mix = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        Self(name.bytes().fold(0x811c_9dc5, mix))
    }
}

impl std::iter::Sum for VipSet {
    fn sum<I: Iterator<Item = Self>>(sets: I) -> Self {
        Self(sets.fold(0, |sum, set| sum.wrapping_add(set.0)))
    }
}

/// The state of a group's VIPs on one load balancer.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct VipReport {
    /// How many VIPs the node can serve (rule: ability).
    pub able: u16,
    /// How many VIPs the group has on this node, not counting newly added VIPs that await their first claim.
    pub total: u16,
    /// If the sender is master: the VIPs whose claim the cloud has confirmed in this term.
    pub claimed: VipSet,
    /// Whether every VIP that belongs in the kernel is on a working interface.
    pub configured: bool,
    /// Whether the sender is known to have a default route for every VIP.
    pub routed: bool,
    /// Whether the sender alone has lost the heartbeat link on a VIP's interface (rule: lost link).
    pub has_lost_link: bool,
    /// If the sender is a standby: whether the cloud API has shown it a VIP that is not on the master
    /// (rule: disputed claim).
    pub disputes: bool,
    /// The node on which the sender last saw every cloud VIP (rule: last known owner).
    pub last_owner: Option<NodeId>,
    /// The ID that the cloud shows for the sender as a route's target, or as the owner of any other VIP, if known.
    pub route_target: Option<AssociationId>,
    /// From an LVS director of this group: the state of its services.
    pub lvs: Option<LvsReport>,
}

/// How many LVS services a director can and cannot forward (rule: forwarding).
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct LvsReport {
    /// The number of LVS services that have enough usable real servers.
    pub working: u16,
    /// The number of LVS services that the director cannot forward.
    pub failing: u16,
    /// Whether a failing service has no real server left that clients could reach.
    pub is_down: bool,
}

/// A reservation of the master role while the master's daemon restarts. Until it expires, voters vote for no other
/// node (rule: reserved role).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct RestartReservation {
    /// The node that the master role is reserved for, whatever its boot ID.
    pub node: NodeId,
    /// The term in which the restarting node was master.
    pub term: Term,
    /// How much longer the master role stays reserved, on the sender's clock. Zero if the reservation was cancelled.
    pub left: Duration,
}

/// A master's request to renew its valid lease.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct MasterLease {
    /// The term in which the master was elected.
    pub term: Term,
    /// The requested lease duration.
    pub lease: Duration,
}

/// The answer to a heartbeat.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct HeartbeatAnswer {
    /// The sequence number of the heartbeat.
    pub send: SendNumber,
    /// Echo of the heartbeat's `sent_at`.
    pub sent_at: Timestamp,
    /// How much longer the voter must wait after its restart before it may vote; zero if that wait is over.
    pub muted: Duration,
    /// The voter's term ceiling: an upper bound on election terms, saved to disk in advance.
    pub ceiling: Term,
    /// The newest reference configuration that the voter knows.
    pub reference: Option<Reference>,
    /// Every `vipward admit` override of the consistency check that is known to the voter.
    pub admissions: Vec<Admission>,
    /// How long the heartbeat's sender was out of contact with the voter around the sender's last restart. `None` if
    /// the voter has not seen the sender restart.
    pub away: Option<Duration>,
    /// The voter's active membership.
    pub membership: Membership,
    /// Whether the voter's membership came from its disk or was confirmed by peers. If not, the membership only
    /// reflects the voter's configuration file, and does not prove that a membership change has completed.
    pub agreed: bool,
    /// Whether the voter has just created the cluster, and invites the receiver to join without confirmation from other
    /// nodes.
    pub invites: bool,
    /// The voter's arbiter; `None` if it has none, or runs a release that does not report it.
    pub arbiter: Option<ArbiterReport>,
    /// Whether the voter suspects that a second cluster with different members is running. Signs of such a cluster
    /// include requests from unknown nodes, and a peer that has removed the voter from the membership.
    pub contested: bool,
    /// If the voter has not joined a cluster yet: its configured peers that belong to a cluster with a
    /// different membership.
    pub elsewhere: Voters,
    /// One entry for each group of the heartbeat.
    pub groups: Vec<GroupBeatAnswer>,
    /// The voter's reply for each VIP that the heartbeat asked it to confirm. Empty from a vipward version that does
    /// not support address changes.
    pub assignments: Vec<(Assignment, AssignmentReply)>,
}

/// The part of a heartbeat answer that concerns one group.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct GroupBeatAnswer {
    /// The group that this part of the answer describes.
    pub group: GroupId,
    /// Whether this heartbeat renewed the voter's promise to vote for no node except the heartbeat's sender.
    pub renewal: Renewal,
    /// Set if the voter has promised its vote to a node other than the heartbeat's sender, and that promise has not
    /// expired.
    pub promised: Option<Promised>,
    /// The latest election that the voter knows to have been won: its term and winner.
    pub elected: Option<Elected>,
    /// The voter's reservation of the master role for a restarting master, if any.
    pub hold: Option<RestartReservation>,
}

/// Whether a master's heartbeat renewed the voter's promise not to vote for any other node.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Renewal {
    /// No renewal was requested, or it was denied.
    None,
    /// The voter renewed its promise to vote for no node except this master.
    Renewed {
        /// Whether the voter's previous promise to vote for no other node had already expired. If the master's lease
        /// still relied on that promise, the master's clock must have stopped (rule: stopped clock).
        had_run_out: bool,
    },
}

/// A voter's unexpired promise to vote only for one node, as reported to a different node.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Promised {
    /// The node to which the voter has promised its vote.
    pub node: NodeId,
    /// The election term for which the vote was promised.
    pub term: Term,
    /// The time until the voter is free to vote for a different node, on the voter's clock.
    pub left: Duration,
}

/// A candidate's request to be elected master for a term.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct VoteRequest {
    /// The sequence number of this message.
    pub send: SendNumber,
    /// The group for which the election is held.
    pub group: GroupId,
    /// The requested term, higher than any that the candidate has seen.
    pub term: Term,
    /// How long the voter is asked not to vote for any other node.
    pub lease: Duration,
    /// The candidate's rank, which determines who is preferred among competing candidates.
    pub rank: Rank,
    /// The digest of the candidate's configuration.
    pub digest: Digest,
    /// The newest reference configuration that the candidate knows.
    pub reference: Option<Reference>,
    /// The exception that lets the candidate run although it fails the consistency check, if any.
    pub exception: Option<Exception>,
    /// The cause of the election.
    pub cause: Cause,
    /// The daemon process whose crash lets the candidate start the election before the heartbeat timeout, if any.
    pub evidence: Option<CrashEvidence>,
}

/// A candidate's rank. The highest-ranked candidate starts an election first (rule: order of candidates).
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Rank {
    /// Whether the candidate is in sync with the master, and its claims are not expected to fail. This outranks
    /// all other fields.
    pub reference: bool,
    /// The eligibility state: Ready outranks Probation.
    pub standing: Standing,
    /// Whether the candidate passes its preflight, on a machine that is neither degraded nor about to go away.
    pub preflight_ok: bool,
    /// Whether the cloud shows that the candidate owns the VIPs. Set only at startup, while there is no master.
    pub holds: bool,
    /// The effective priority.
    pub priority: Priority,
    /// The tiebreaker: the name that sorts first wins.
    pub name: std::cmp::Reverse<NameRank>,
}

/// A process that is known to be dead.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct CrashEvidence {
    /// The node that ran the process.
    pub node: NodeId,
    /// The boot ID of the process.
    pub boot: BootId,
}

/// The answer to a [`VoteRequest`].
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct VoteAnswer {
    /// The sequence number of the request.
    pub send: SendNumber,
    /// The group for which the vote was requested.
    pub group: GroupId,
    /// The requested term.
    pub term: Term,
    /// Whether the vote was granted.
    pub vote: Vote,
}

/// A voter's decision on a vote request.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Vote {
    /// The voter promises to vote for no other node for the requested lease.
    Granted,
    /// The voter denies its vote for now.
    Denied(Denial),
}

/// Why a vote was denied, and when a retry may succeed.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Denial {
    /// Why the vote was denied.
    pub reason: DenialReason,
    /// The highest term that the voter has seen.
    pub seen: Term,
    /// How much longer the voter cannot grant its vote, because the vote is promised to or reserved for a different
    /// node, or because the voter has just restarted.
    pub left: Duration,
}

/// Why a voter denies its vote.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum DenialReason {
    /// The voter has just restarted, and a lease that it granted to a master before the restart may still be valid.
    Muted,
    /// The voter has promised its vote to a different node, which is known to have been elected.
    PromisedToMaster(NodeId),
    /// The voter has promised its vote to a different candidate.
    PromisedToCandidate(NodeId),
    /// A resigning master named the given node as its successor, and the voter keeps its vote for that node.
    Reserved(NodeId),
    /// The voter has seen the requested term or a higher one.
    TermTooLow,
    /// The voter expects a better candidate, such as itself, to start an election within one heartbeat interval.
    BetterCandidate,
    /// The candidate's eligibility state prevents it from becoming master.
    Standing(Standing),
    /// The candidate's configuration differs from the reference configuration, and no exception applies.
    Digest,
    /// The given node is preferred: it is reachable, eligible and, unlike the candidate, has the reference
    /// configuration.
    ReferenceHeard(NodeId),
    /// The candidate is not in the group or is missing from an active voter list, or the voter itself has not joined
    /// the cluster yet (rule: members only).
    NotAMember,
    /// The requested lease is longer than the voter would wait after a restart before voting again, so a restart could
    /// let it vote for a different node during that lease.
    LeaseNotDurable,
    /// The candidate has already withdrawn this vote request.
    Withdrawn,
}

impl DenialReason {
    /// The name used in the event log.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Muted => "muted",
            Self::PromisedToMaster(_) => "promised-to-master",
            Self::PromisedToCandidate(_) => "promised-to-candidate",
            Self::Reserved(_) => "reserved-for-successor",
            Self::TermTooLow => "term-too-low",
            Self::BetterCandidate => "better-candidate",
            Self::Standing(_) => "standing",
            Self::Digest => "digest",
            Self::ReferenceHeard(_) => "reference-heard",
            Self::NotAMember => "not-a-member",
            Self::LeaseNotDurable => "lease-not-durable",
            Self::Withdrawn => "withdrawn",
        }
    }
}

/// All of a node's unacknowledged resignations and withdrawn candidacies, in one request.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Withdrawals {
    /// The sequence number of this message.
    pub send: SendNumber,
    /// The resignations and withdrawn candidacies.
    pub list: Vec<Withdrawal>,
}

/// The withdrawal of a candidacy, or a master's resignation. Repeated until acknowledged (rule: withdrawal).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Withdrawal {
    /// The group in which the sender resigns or withdraws its candidacy.
    pub group: GroupId,
    /// The election term in which the sender was the master or a candidate.
    pub term: Term,
    /// Whether the sender resigns as master or withdraws its candidacy.
    pub kind: WithdrawalKind,
}

/// Whether a node gives up a candidacy or the master role.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum WithdrawalKind {
    /// A candidate withdraws, which frees the votes promised to it for exactly the withdrawn term.
    Release,
    /// A master resigns, which frees the votes promised to it for its term or an earlier one.
    Resign {
        /// The designated successor, if any. For one lease, voters vote for no other node.
        successor: Option<NodeId>,
        /// The cause of the resignation.
        cause: Cause,
    },
}
