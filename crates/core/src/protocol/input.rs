//! What can happen to a node.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::protocol::arbiter::ArbiterOutcome;
use crate::protocol::command::Switchover;
use crate::protocol::config::Config;
use crate::protocol::drill::DrillOrder;
use crate::protocol::message::{Answer, Request};
use crate::protocol::output::Presence;
use crate::protocol::reference::{Admission, Reference};
use crate::protocol::types::{
    AddressId, AssociationId, BootId, CallId, CheckId, Digest, GroupId, Holder, LinkId, NodeId,
    OperatorId, RequestId, Term, Timestamp,
};
use crate::protocol::vitals::Vitals;
use crate::protocol::voters::{Membership, Voters};

/// Everything that can happen to a node. Nothing else changes its state.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum Input {
    /// The deadline last returned by `Node::next_deadline` has come.
    DeadlineReached,
    /// A peer's request arrived, authenticated by the transport. Every request is to be answered
    /// by one `Output::Answer` with its id, at once or later.
    Request {
        /// Who sent it.
        from: NodeId,
        /// In which life.
        boot: BootId,
        /// Over which link.
        link: LinkId,
        /// Names the exchange.
        id: RequestId,
        /// What it says.
        request: Request,
    },
    /// A peer answered a request of ours.
    Answer {
        /// Who answered.
        from: NodeId,
        /// In which life.
        boot: BootId,
        /// The life of ours that it answers.
        to_boot: BootId,
        /// Over which link.
        link: LinkId,
        /// What it says.
        answer: Answer,
    },
    /// A peer answered a request of ours in a boot, without applying it: the answer (409) to a
    /// request that named another boot, or to a probe.
    BootAnswered {
        /// The peer.
        peer: NodeId,
        /// Its boot.
        boot: BootId,
        /// Over which link.
        link: LinkId,
    },
    /// A connection attempt to a peer was refused: nothing listens there.
    ConnectRefused {
        /// The peer.
        peer: NodeId,
        /// Over which link.
        link: LinkId,
        /// When the attempt began, on this node's clock.
        tried_at: Timestamp,
    },
    /// A peer refused a request of ours. Not authenticated, so that nothing but a sentence follows from it.
    Refused {
        /// The peer.
        peer: NodeId,
        /// What it refuses.
        differs: Mismatch,
    },
    /// A peer's clock differs from this node's by so much; `None`: hardly. Nothing but an alarm follows from
    /// it. Told after each change.
    Clock {
        /// The peer.
        peer: NodeId,
        /// How its clock goes.
        skew: Option<Skew>,
    },
    /// A machine that is not in the list speaks to this node as to a voter. Proved by the cluster's key.
    Stranger {
        /// Who it says that it is.
        name: Arc<str>,
    },
    /// Another machine says that it is `peer`, from where the list does not have it. Proved by the
    /// cluster's key.
    Twin {
        /// Whose name it has.
        peer: NodeId,
        /// Where it says that it listens.
        at: Arc<str>,
    },
    /// So many authenticated connections with a peer are open now, both directions together.
    /// Told after each change.
    Connections {
        /// The peer.
        peer: NodeId,
        /// The count.
        open: u16,
    },
    /// A health check ran once.
    CheckResult {
        /// Which.
        check: CheckId,
        /// Whether it passed.
        passed: bool,
    },
    /// Why a check fails, in a few words; `None`: it passes. For sentences only, and told after each change.
    CheckReason {
        /// Which.
        check: CheckId,
        /// What its last run said.
        reason: Option<Arc<str>>,
    },
    /// A cloud call ended, or was not made.
    CallFinished {
        /// Which.
        call: CallId,
        /// How.
        outcome: CallOutcome,
        /// The cloud's name for the request, for its support and for CloudTrail.
        request_id: Option<Arc<str>>,
        /// How long it took.
        took: Duration,
    },
    /// A request to the arbiter's storage ended, or was not made.
    ArbiterFinished {
        /// Which.
        call: CallId,
        /// How.
        outcome: ArbiterOutcome,
        /// How long it took.
        took: Duration,
    },
    /// The preflight tried the arbiter's storage, without touching a record.
    ArbiterChecked {
        /// Why this node could not use it, in one sentence with the remedy; `None`: all is well.
        problem: Option<Arc<str>>,
    },
    /// What the kernel has of an address changed, or an order of [`crate::Output::Kernel`] failed.
    Kernel {
        /// The group.
        group: GroupId,
        /// The address.
        address: AddressId,
        /// What is known.
        state: KernelState,
    },
    /// The kernel had closed a permit before it was renewed, as this machine stood still for a while, or did not open one.
    PermitRanOut {
        /// Of which group.
        group: GroupId,
    },
    /// What [`crate::Output::Prepare`] ordered has ended, well or not: the handover goes on.
    Prepared {
        /// Of which group.
        group: GroupId,
    },
    /// Something hints that a group's addresses moved: read now.
    OwnershipHint {
        /// The group.
        group: GroupId,
    },
    /// The preflight ran; without problems it is good.
    Preflight {
        /// One sentence each, with the remedy.
        problems: Vec<Arc<str>>,
    },
    /// What the daemon's surroundings find wrong; empty: nothing any more. It is an alarm, and decides nothing.
    Problems {
        /// What it is about.
        with: Surrounding,
        /// One sentence each, with the remedy.
        problems: Vec<Arc<str>>,
    },
    /// What LVS in this machine's kernel knows and lacks; `None`: vipward does not guard any. Told again and
    /// again, as connections come and go.
    Director(Option<Director>),
    /// What the cloud has announced for this machine; empty: nothing any more.
    Notices(Vec<Notice>),
    /// What this machine senses of itself, told each ten seconds; `None`: it is not to.
    Vitals(Option<Vitals>),
    /// A message of a peer had a number that nothing can have brought about, and was refused.
    Implausible {
        /// The peer.
        peer: NodeId,
        /// What it is, and how much.
        what: Arc<str>,
    },
    /// What [`crate::Output::Persist`] ordered is on disk.
    Persisted(Durable),
    /// It could not be written.
    PersistFailed,
    /// An operator at this node asks for a planned handover.
    Switchover {
        /// Names the command; answered by `Output::OperatorDone`.
        id: OperatorId,
        /// What is asked.
        switchover: Switchover,
    },
    /// This node's configuration was scanned again; told after each change.
    Manifest(Inventory),
    /// What [`crate::Output::Compare`] asked for.
    Compared {
        /// With whom.
        with: NodeId,
        /// What differs.
        differences: Differences,
    },
    /// What [`crate::Output::Pull`] ordered ended; an [`Input::Manifest`] came before, if anything
    /// changed.
    PullFinished(PullOutcome),
    /// An operator at this node overrides the gate for a node's present configuration.
    Admit {
        /// Names the command; answered by `Output::OperatorDone`.
        id: OperatorId,
        /// Whom.
        node: NodeId,
    },
    /// An operator at this node tells a voter of a drill.
    Drill {
        /// Names the command; answered by `Output::OperatorDone`.
        id: OperatorId,
        /// Whom.
        to: NodeId,
        /// What.
        order: DrillOrder,
    },
    /// An operator at this node says that the list of nodes in its file is the cluster's, whatever
    /// was before.
    Bootstrap {
        /// Names the command; answered by `Output::OperatorDone`.
        id: OperatorId,
    },
    /// An operator at this node takes a node out of candidacy, or brings it back.
    Maintenance {
        /// Names the command; answered by `Output::OperatorDone`.
        id: OperatorId,
        /// Whom.
        node: NodeId,
        /// Out, or back.
        on: bool,
    },
    /// The configuration was read again; the edge refused what a reload cannot change
    /// ([`crate::reload_refusals`]).
    Reload(Arc<Config>),
    /// The machine shuts down: a stop hands over, whatever [`crate::OnStop`] says.
    ShutsDown,
    /// The daemon is asked to stop: let go as [`crate::OnStop`] says, then
    /// [`crate::Output::Stopped`].
    Stop,
}

/// How the reason of a check begins to speak of one whose program cannot be started: it says nothing of the balancer.
pub const NOT_RUN: &str = "cannot be run";

/// For what a node refuses another's messages.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Mismatch {
    /// It does not have the other in its list, at its links.
    List,
    /// The cluster's keys differ.
    Key,
    /// The clusters' names differ.
    Cluster,
    /// Their versions are too far apart.
    Version,
}

/// What a daemon looks at, beside peers and cloud.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Surrounding {
    /// The certificates of this node and of its peers.
    Certificates,
    /// The addresses on which this node should listen.
    LinkAddresses,
    /// The file on disk: another one runs while it is refused.
    File,
    /// The connections to the read-only port.
    ReadOnlyPort,
    /// The servers that LVS has, beside those of its file.
    Servers,
}

/// An LVS director: a balancer in the kernel.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct Director {
    /// How many connections it knows, where the directors tell each other of theirs.
    pub connections: Option<u32>,
    /// What would cost connections at a takeover: one sentence each, with the remedy.
    pub missing: Vec<Arc<str>>,
}

/// What the cloud has announced for a machine.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Notice {
    /// What becomes of it.
    pub kind: NoticeKind,
    /// When, on this node's clock.
    pub at: Timestamp,
    /// The same in a few words, with the date.
    pub what: Arc<str>,
}

/// What becomes of a machine.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum NoticeKind {
    /// It goes, or its hardware fails already.
    Ends,
    /// It is away for a while, and comes back.
    Restarts,
    /// It may go, and nobody knows when.
    Doubtful,
}

/// How another clock goes.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Skew {
    /// It shows a later time.
    Ahead(Duration),
    /// It shows an earlier one.
    Behind(Duration),
}

impl Skew {
    /// How far.
    #[must_use]
    pub fn by(self) -> Duration {
        match self {
            Self::Ahead(by) | Self::Behind(by) => by,
        }
    }
}

/// What a scan of this node's configuration found.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Inventory {
    /// Of everything, `Config::shared` included. An entry that is on disk but not loaded by the
    /// balancer counts into it, so that it differs from the same entry applied.
    pub digest: Digest,
    /// The entries on disk that the balancer has not loaded: a few names. Empty: all is applied.
    pub unapplied: Vec<Arc<str>>,
    /// Whether `applied` is configured and no running load balancer was found, so that nothing is loaded.
    pub stopped: bool,
    /// What could not be read or run, one sentence each.
    pub problems: Vec<Arc<str>>,
}

impl Inventory {
    /// Whether the balancer runs what is on disk.
    #[must_use]
    pub fn is_applied(&self) -> bool {
        self.unapplied.is_empty()
    }
}

/// In what two configurations differ: for sentences only, nothing is decided by it.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct Differences {
    /// The names of at most five entries.
    pub named: Vec<Arc<str>>,
    /// Of how many.
    pub total: u32,
}

/// How a repair ended.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum PullOutcome {
    /// What differed was fetched, tested, applied and loaded.
    Applied {
        /// How many files and directories were changed.
        files: u32,
    },
    /// It was not, and everything is as before.
    Failed {
        /// Why, in one sentence with the remedy.
        what: Arc<str>,
    },
}

/// What is known of an address in this machine's kernel.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum KernelState {
    /// It is as told.
    Is(Presence),
    /// The state of an announced VIP's interface changed. Reported on every load balancer, whatever its role.
    Interface {
        /// Why the interface cannot carry traffic; `None` if it can.
        problem: Option<Arc<str>>,
    },
    /// It could not be made as ordered; the edge tries on.
    Failed {
        /// What the kernel said, in one line with the remedy.
        what: Arc<str>,
    },
}

/// What a node keeps on disk. Everything else is learnt anew.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct Durable {
    /// No term above this one was used or promised before a restart.
    pub ceiling: Term,
    /// By group: the highest term known to have been elected.
    pub elected: Vec<Term>,
    /// The longest lease ever promised.
    pub longest_promise: Duration,
    /// The cluster's reference, as last known.
    pub reference: Option<Reference>,
    /// What operators admitted, as last known.
    pub admissions: Vec<Admission>,
    /// Whether an operator has taken this node out of candidacy.
    pub maintenance: bool,
    /// The lists of voters that count; `None` before others agreed with the first.
    pub membership: Option<Membership>,
    /// Without a membership: peers that belong to a different cluster. With one: peers that removed this node.
    pub elsewhere: Voters,
    /// Which order of this life it is, and not kept itself: the same may be ordered again while something
    /// else is being written.
    pub order: u64,
}

/// How a cloud call ended. Sorted by what is known afterwards (rule: unknown outcome).
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum CallOutcome {
    /// It took effect.
    Ok(CallReply),
    /// It was not sent: its `not_after` had passed. Known to have no effect.
    NotStarted,
    /// The cloud refused it for its content. Known to have no effect.
    Refused {
        /// The cloud's error code, such as `Resource.AlreadyAssociated`.
        code: Arc<str>,
    },
    /// The cloud refused it for want of a permission. Known to have no effect.
    Denied {
        /// The cloud's error code.
        code: Arc<str>,
    },
    /// The cloud refused it for its rate. Known to have no effect.
    Throttled,
    /// No answer in time: it may still take effect, minutes later.
    Timeout,
    /// A broken connection or a server error: it may have taken effect.
    Error {
        /// What the client saw, in one line.
        what: Arc<str>,
    },
}

impl CallOutcome {
    /// The name in journal and metrics.
    #[must_use]
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Ok(_) => "ok",
            Self::NotStarted | Self::Refused { .. } => "refused",
            Self::Denied { .. } => "denied",
            Self::Throttled => "throttled",
            Self::Timeout => "timeout",
            Self::Error { .. } => "error",
        }
    }

    /// Whether the call may have taken effect, or may yet.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        match self {
            Self::Timeout | Self::Error { .. } => true,
            Self::Ok(_)
            | Self::NotStarted
            | Self::Refused { .. }
            | Self::Denied { .. }
            | Self::Throttled => false,
        }
    }
}

/// What the cloud replied.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum CallReply {
    /// To a describe call: one observation for each address asked for.
    Described(Vec<Observation>),
    /// The address is associated with, or assigned to, this node.
    Associated(AssociationId),
    /// The association, or the assignment, is gone.
    Disassociated,
}

/// What a describe call showed of one address.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Observation {
    /// Which.
    pub address: AddressId,
    /// The public address itself.
    pub ip: Option<IpAddr>,
    /// With whom it is associated; `None`: with nobody.
    pub association: Option<Association>,
}

/// An association of an address, as read.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Association {
    /// Its id.
    pub id: AssociationId,
    /// Whom it points at.
    pub holder: Holder,
}
