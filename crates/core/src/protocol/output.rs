//! What a node orders its surroundings to do.

use std::sync::Arc;
use std::time::Duration;

use crate::protocol::arbiter::ArbiterCall;
use crate::protocol::command::OperatorResult;
use crate::protocol::drill::Drill;
use crate::protocol::event::{AlarmName, Event, RoleName};
use crate::protocol::input::Durable;
use crate::protocol::kind::AddressKind;
use crate::protocol::message::{Answer, Request};
use crate::protocol::types::{
    AddressId, AssociationId, CallId, Cause, Digest, GroupId, NodeId, OperatorId, RequestId, Term,
    Timestamp,
};

/// Orders from the core, to be carried out in the order given, none waited for.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
#[must_use]
pub enum Output {
    /// Send a request over every link to a peer; it may be lost. An answer comes back as
    /// `Input::Answer`, each copy of it.
    Send {
        /// To whom.
        to: NodeId,
        /// What.
        request: Request,
    },
    /// Answer a peer's request.
    Answer {
        /// The request.
        id: RequestId,
        /// The answer.
        answer: Answer,
    },
    /// Try at once to connect to a peer on every link, on new connections, and tell what each
    /// attempt met: `ConnectRefused`, or `BootAnswered`, or nothing.
    Probe {
        /// The peer.
        peer: NodeId,
    },
    /// Run every health check now, ahead of its interval.
    RunChecks,
    /// A planned handover is about to happen: prepare what keeps connections alive, and tell by
    /// `Input::Prepared`. The handover does not wait long for it.
    Prepare {
        /// Of which group.
        group: GroupId,
    },
    /// Make a cloud call; its end comes back as `Input::CallFinished`.
    Call(CloudCall),
    /// Do not send that cloud call, if it has not left yet: what permitted it is over. It ends as
    /// one whose time has passed.
    Revoke {
        /// Which.
        call: CallId,
    },
    /// Make a request to the arbiter's storage; its end comes back as `Input::ArbiterFinished`.
    Arbiter(ArbiterCall),
    /// From now on the kernel is to have an address, or not to have it; what becomes of it comes
    /// back as `Input::Kernel`, each time that it changes.
    Kernel {
        /// The group.
        group: GroupId,
        /// Which.
        address: AddressId,
        /// What is wanted until the next such order.
        wanted: Presence,
    },
    /// Whether the kernel answers for the announced addresses of a group. Carried out before the orders
    /// that come after it.
    Permit {
        /// The group.
        group: GroupId,
        /// Until when.
        permit: Permit,
    },
    /// Fetch that node's manifest and tell by `Input::Compared` in what this node's differs.
    Compare {
        /// Whose.
        with: NodeId,
    },
    /// Fetch from that node what differs, if its manifest has that digest; test it, apply it and
    /// load it, or change nothing. The end comes back as `Input::PullFinished`.
    Pull {
        /// From whom.
        from: NodeId,
        /// The digest that this node is to have afterwards.
        digest: Digest,
    },
    /// Run the operator's hooks, after those ordered before.
    Hook(Hook),
    /// Write this to disk, in the background; only the newest matters.
    Persist(Durable),
    /// The outcome of a local operator's command.
    OperatorDone {
        /// The command.
        id: OperatorId,
        /// The outcome.
        result: OperatorResult,
    },
    /// Something to write into the journal, count and show.
    Event(Event),
    /// Everything is given up: close the listener and exit.
    Stopped,
}

/// Whether an address is there.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Presence {
    /// It is.
    Present,
    /// It is not.
    Absent,
}

impl Presence {
    /// In journal and status.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Present => "present",
            Self::Absent => "absent",
        }
    }
}

/// Whether a kernel answers for announced addresses (rule: permit).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Permit {
    /// From now on, until that point on this node's clock. Where that fails, the core is told by
    /// `Input::PermitRanOut`.
    Open {
        /// When the kernel closes it by itself.
        until: Timestamp,
    },
    /// Until that point instead, if the kernel has not closed it meanwhile: then it stays closed, and the core
    /// is told by `Input::PermitRanOut`.
    Renew {
        /// As above.
        until: Timestamp,
    },
    /// No more.
    Close,
}

/// What the operator's hooks are told.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Hook {
    /// Which hooks.
    pub point: HookPoint,
    /// The group it concerns, if one.
    pub group: Option<GroupId>,
    /// This node's role there, where it is about that.
    pub role: Option<RoleName>,
    /// The term, where one has a meaning.
    pub term: Option<Term>,
    /// Why, where an election is concerned.
    pub cause: Option<Cause>,
    /// The drill that is open.
    pub drill: Option<Drill>,
}

/// When hooks are run (`[hooks]`).
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum HookPoint {
    /// This node became Master.
    Master,
    /// Another leads.
    Backup,
    /// This node lost its majority, or gave its mastership up, and serves on.
    Holding,
    /// An alarm was raised.
    Alarm {
        /// Its name.
        name: AlarmName,
        /// In one sentence, with the remedy.
        message: Arc<str>,
    },
}

impl HookPoint {
    /// The key in `[hooks]`.
    #[must_use]
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Master => "on_master",
            Self::Backup => "on_backup",
            Self::Holding => "on_holding",
            Self::Alarm { .. } => "on_alarm",
        }
    }
}

/// A cloud call. All of them act towards this node only.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct CloudCall {
    /// Its id.
    pub id: CallId,
    /// The group it is made for.
    pub group: GroupId,
    /// The term under whose lease it is made; of a read, the highest known.
    pub term: Term,
    /// What it does.
    pub operation: Operation,
    /// It must not be sent after this point on this node's clock; a read has no such point.
    pub not_after: Option<Timestamp>,
    /// How long to wait for its answer.
    pub timeout: Duration,
}

/// What a cloud call does.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum Operation {
    /// Read who holds these addresses of the group. Changes nothing.
    Observe {
        /// What they all are.
        kind: AddressKind,
        /// Which.
        addresses: Vec<AddressId>,
    },
    /// Let this node hold an address.
    Claim {
        /// What it is.
        kind: AddressKind,
        /// Which.
        address: AddressId,
        /// What has to be so when the call takes effect.
        only: Condition,
    },
    /// End the hold of an address that was observed, and no other.
    Release {
        /// What it is.
        kind: AddressKind,
        /// Which.
        address: AddressId,
        /// What was observed.
        held: AssociationId,
    },
}

/// Under which condition a cloud carries a claim out.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum Condition {
    /// Whoever holds the address.
    Always,
    /// Only while nobody holds it.
    Free,
    /// Only while this hold lasts, which was observed.
    Unchanged(AssociationId),
}

impl Operation {
    /// The address that the call changes; `None` for a read.
    #[must_use]
    pub fn mutates(&self) -> Option<AddressId> {
        match self {
            Self::Observe { .. } => None,
            Self::Claim { address, .. } | Self::Release { address, .. } => Some(*address),
        }
    }

    /// The cloud API's name of the operation.
    #[must_use]
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Observe { kind, .. } => kind.read_by(),
            Self::Claim { kind, .. } => kind.claimed_by(),
            Self::Release { kind, .. } => kind.released_by(),
        }
    }
}
