//! The outputs of the state machine: actions for the I/O adapters to perform.

use std::sync::Arc;
use std::time::Duration;

use crate::protocol::address_kind::AddressKind;
use crate::protocol::alarm::{AlarmName, AlarmNotification};
use crate::protocol::arbiter::ArbiterCall;
use crate::protocol::command::OperatorResult;
use crate::protocol::drill::Drill;
use crate::protocol::event::{Event, RoleName};
use crate::protocol::input::PersistentState;
use crate::protocol::message::{Answer, Request};
use crate::protocol::types::{
    AddressId, AssociationId, CallId, Cause, Digest, GroupId, NodeId, OperatorId, RequestId, Term,
    Timestamp,
};

/// An action that the core requests. Actions are started in order, without waiting for completion.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
#[must_use]
pub enum Output {
    /// Send a request to a peer over every link; it may be lost. Each copy of the answer comes back as
    /// `Input::Answer`.
    Send {
        /// The receiver.
        to: NodeId,
        /// The request to send.
        request: Request,
    },
    /// Answer a peer's request.
    Answer {
        /// The ID of the request.
        id: RequestId,
        /// The answer to send to the peer.
        answer: Answer,
    },
    /// Immediately open a new connection to a peer on every link. Each attempt results in `ConnectRefused`,
    /// `BootAnswered` or no input.
    Probe {
        /// The peer to connect to.
        peer: NodeId,
    },
    /// Run every health check now, ahead of its interval.
    RunChecks,
    /// A diversion has begun or changed, so the bridge should read the status now.
    UpdateBridge,
    /// Prepare the tunnel of a `seamless` group for an imminent switchover, and report with `Input::Prepared`. The
    /// switchover waits only briefly for that input.
    Prepare {
        /// The group being switched over.
        group: GroupId,
    },
    /// Make a cloud call. The result comes back as `Input::CallFinished`.
    Call(CloudCall),
    /// Postpone the deadline of a cloud call, because the lease that authorizes it was renewed. Has no effect on a
    /// call that was sent, revoked or refused.
    Extend {
        /// The cloud call whose deadline is postponed.
        call: CallId,
        /// The new latest time at which the call may be sent.
        not_after: Timestamp,
    },
    /// Cancel a cloud call that is no longer authorized, unless it has already been sent. A cancelled call has the same
    /// result as a call that missed its deadline.
    Revoke {
        /// The call to cancel.
        call: CallId,
    },
    /// Make a request to the arbiter's storage. The result comes back as `Input::ArbiterFinished`.
    Arbiter(ArbiterCall),
    /// Run the self-test of the arbiter's storage now, and repeat it until it passes. Each result comes back as
    /// `Input::ArbiterChecked`.
    TestArbiter,
    /// Keep an address present in, or absent from, the kernel. Every change of its state comes back as
    /// `Input::Kernel`.
    Kernel {
        /// The group that the address belongs to.
        group: GroupId,
        /// The address to add to or remove from the kernel.
        address: AddressId,
        /// Whether to keep the address in the kernel or out of it, until the next `Output::Kernel` for this address.
        wanted: Presence,
    },
    /// Control whether the kernel answers for a group's layer 2 VIPs. Later actions must wait until a `Permit::Close`
    /// has completed. [`crate::HeldOutputs`] enforces that, and defines the exceptions.
    Permit {
        /// The group whose layer 2 VIPs are allowed or blocked.
        group: GroupId,
        /// The change to the nftables rule that allows traffic to the VIPs.
        permit: Permit,
    },
    /// Fetch a peer's manifest (its list of configuration entries), and report with `Input::Compared` how
    /// this node's differs.
    Compare {
        /// The peer to compare with.
        with: NodeId,
    },
    /// If a peer's configuration has the hash `digest`, fetch the configuration entries that differ on this node, then
    /// test, apply and load them; on failure, change nothing. The result comes back as `Input::PullFinished`.
    Pull {
        /// The peer to fetch from.
        from: NodeId,
        /// The digest that this node's configuration must have once the fetched entries are applied.
        digest: Digest,
    },
    /// Run the operator's hooks, after any hooks that were requested earlier.
    Hook(Hook),
    /// Tell the webhooks about an alarm.
    Notify(AlarmNotification),
    /// Write this state to disk in the background. Only the newest state matters.
    Persist(Box<PersistentState>),
    /// The outcome of a local operator's command.
    OperatorDone {
        /// The command's ID.
        id: OperatorId,
        /// The command's result, or why it was refused.
        result: OperatorResult,
    },
    /// Log, count and display an event.
    Event(Event),
    /// The node has finished stopping. The daemon should close its listener and exit.
    Stopped,
}

/// Whether an address is configured in the kernel.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum Presence {
    /// The address is configured.
    Present,
    /// The address is not configured.
    Absent,
}

impl Presence {
    /// The name used in the event log and in the status.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// A change to the expiring firewall rule that lets the kernel answer for layer 2 VIPs (rule: allow rule).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Permit {
    /// Install the nftables allow rule. A failure is reported with `Input::PermitRanOut`.
    Open {
        /// When the kernel expires the rule, on this node's clock.
        until: Timestamp,
    },
    /// Extend the nftables allow rule. If the rule has already expired, either install it again or report
    /// `Input::PermitRanOut`.
    Renew {
        /// The new expiry time, on this node's clock.
        until: Timestamp,
    },
    /// Remove the nftables allow rule.
    Close,
}

/// An invocation of the operator's hooks.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Hook {
    /// The hooks to run.
    pub point: HookPoint,
    /// The affected group, if any.
    pub group: Option<GroupId>,
    /// This node's role in the group, where relevant.
    pub role: Option<RoleName>,
    /// The term, where relevant.
    pub term: Option<Term>,
    /// The cause of the election, where relevant.
    pub cause: Option<Cause>,
    /// The drill in progress, if any.
    pub drill: Option<Drill>,
}

/// The event that triggers a hook (`[hooks]`).
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum HookPoint {
    /// This node became master.
    Master,
    /// A different node is master. A former master also runs this hook as a fallback, if the `Fault` or `Stop` hook is
    /// due but not configured.
    Backup,
    /// This node lost quorum or resigned as master, and continues to serve.
    Holding,
    /// A fatal check fails on a standby, or a former master released its VIPs without a known successor.
    Fault,
    /// The daemon is stopping.
    Stop,
    /// An alarm was raised.
    Alarm {
        /// The alarm that triggered the hook.
        name: AlarmName,
        /// A one-sentence description, with the remedy.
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
            Self::Fault => "on_fault",
            Self::Stop => "on_stop",
            Self::Alarm { .. } => "on_alarm",
        }
    }
}

/// A cloud API call. A node never claims an address on behalf of a peer.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct CloudCall {
    /// The call's ID.
    pub id: CallId,
    /// The group that the call is made for.
    pub group: GroupId,
    /// The term whose lease authorizes the call; for a read, the highest known term.
    pub term: Term,
    /// The operation to perform.
    pub operation: Operation,
    /// Whether the address is new, meaning that no node has served it yet. A new address must not be claimed if it
    /// would displace this node's own public IP (rule: harmless first claim).
    pub is_first_claim: bool,
    /// The latest time at which the call may be sent, on this node's clock; `None` for a read.
    pub not_after: Option<Timestamp>,
    /// How long to wait for the response.
    pub timeout: Duration,
}

/// The operation of a cloud call.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum Operation {
    /// Read the owners of some of the group's addresses. Changes nothing.
    Observe {
        /// The kind that all of `addresses` share.
        kind: AddressKind,
        /// The addresses to read.
        addresses: Vec<AddressId>,
    },
    /// Assign an address to this node.
    Claim {
        /// The kind of the address.
        kind: AddressKind,
        /// The address to claim.
        address: AddressId,
        /// The condition that must hold when the call takes effect.
        only: Condition,
    },
    /// Unassign an address, but only from the owner that `held` identifies.
    Release {
        /// The kind of the address.
        kind: AddressKind,
        /// The address to release.
        address: AddressId,
        /// The association to remove: the ID that the cloud last reported, or [`AssociationId::on_node`].
        held: AssociationId,
    },
}

/// The condition under which the cloud performs a claim.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum Condition {
    /// Claim the address regardless of its current owner.
    Always,
    /// Claim the address only if it is unassigned.
    Free,
    /// Claim the address only if it still has the association with this ID.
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
