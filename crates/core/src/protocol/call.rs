//! The results of calls to the cloud's API.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::protocol::types::{AddressId, AssociationId, Holder};

/// The result of a cloud call, classified by what is known about its effect (rule: unknown outcome).
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum CallOutcome {
    /// The call took effect.
    Ok(CallReply),
    /// The call was not sent, because its deadline (`not_after`) had passed. It had no effect.
    NotStarted,
    /// The cloud rejected the call's content. It had no effect.
    Refused {
        /// The cloud's error code, such as `Resource.AlreadyAssociated`.
        code: Arc<str>,
    },
    /// The cloud rejected the call for lack of a permission. It had no effect.
    Denied {
        /// The cloud's error code.
        code: Arc<str>,
    },
    /// The cloud throttled the call. It had no effect.
    Throttled {
        /// How long the cloud asked the caller to wait, if it did.
        retry_after: Option<Duration>,
    },
    /// A different operation on the address is in progress. A mutating call had no effect, and a read cannot name
    /// the owner yet (rule: busy address).
    Busy,
    /// The call timed out. It may still take effect, even minutes later.
    Timeout,
    /// The connection broke or the server failed. The call may have taken effect.
    Error {
        /// The client's error, in one line.
        what: Arc<str>,
    },
}

/// The class of a failed cloud call, which determines the advice for the operator.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) enum CallFailure {
    Denied,
    Throttled,
    Unreachable,
}

impl CallOutcome {
    /// A throttled call for which the cloud named no waiting time.
    pub const THROTTLED: Self = Self::Throttled { retry_after: None };

    /// The name used in the event log and in metrics.
    #[must_use]
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Ok(_) => "ok",
            Self::NotStarted | Self::Refused { .. } => "refused",
            Self::Denied { .. } => "denied",
            Self::Throttled { .. } => "throttled",
            Self::Busy => "busy",
            Self::Timeout => "timeout",
            Self::Error { .. } => "error",
        }
    }

    /// Whether the effect is unknown: the call may have taken effect, or may still do so.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        match self {
            Self::Timeout | Self::Error { .. } => true,
            Self::Ok(_)
            | Self::NotStarted
            | Self::Refused { .. }
            | Self::Denied { .. }
            | Self::Throttled { .. }
            | Self::Busy => false,
        }
    }
}

/// The cloud's reply to a successful call.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum CallReply {
    /// The reply to a describe call: one observation per requested address.
    Described(Vec<Observation>),
    /// The address is associated with, or assigned to, this node.
    Associated(AssociationId),
    /// The address was unassigned from its owner.
    Disassociated,
}

/// The state of one address, as returned by a describe call.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Observation {
    /// The address that the cloud described.
    pub address: AddressId,
    /// The public IP address.
    pub ip: Option<IpAddr>,
    /// The address's association; `None` if it is unassociated.
    pub association: Option<Association>,
    /// Whether an Elastic IP is associated with this private address. It follows a reassignment, but a release drops it.
    pub has_elastic_ip: bool,
}

impl Observation {
    /// The observation of an address on which no Elastic IP depends.
    #[must_use]
    pub fn new(address: AddressId, ip: Option<IpAddr>, association: Option<Association>) -> Self {
        Self { address, ip, association, has_elastic_ip: false }
    }
}

/// The attachment of an address to its owner, as reported by the cloud.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Association {
    /// The association's ID.
    pub id: AssociationId,
    /// The owner of the address.
    pub holder: Holder,
}
