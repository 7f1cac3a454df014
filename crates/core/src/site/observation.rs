//! What a request to the load balancer has shown, and what is known about the listener that received it.

use crate::protocol::response::AcceptedStatus;

pub(super) const FORBIDDEN: u16 = 403;
pub(super) const TOO_MANY_REQUESTS: u16 = 429;
pub(super) const SERVICE_UNAVAILABLE: u16 = 503;
/// The default status of HAProxy's tarpit.
const INTERNAL_SERVER_ERROR: u16 = 500;

/// How a request has ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Reply {
    /// A test without an HTTP status has passed.
    Passed,
    /// The response is the expected one.
    Accepted(AcceptedStatus),
    /// The response has a status that the request does not accept.
    Status(u16),
    /// The connection was established, and then closed without a response.
    Closed,
    /// There was no response within the time limit.
    Silent,
    /// Any other failure, such as a refused connection, an invalid certificate or a redirect loop.
    Broken,
    /// This host could not send the request.
    NotSent,
}

impl Reply {
    /// The response's status.
    #[must_use]
    pub fn status(self) -> Option<u16> {
        match self {
            Self::Accepted(AcceptedStatus { code, .. }) | Self::Status(code) => Some(code),
            Self::Passed | Self::Closed | Self::Silent | Self::Broken | Self::NotSent => None,
        }
    }

    /// Whether the load balancer has turned the client away.
    pub(super) fn is_rejection(self) -> bool {
        self == Self::Closed || matches!(self.status(), Some(FORBIDDEN | TOO_MANY_REQUESTS))
    }

    /// Whether a limit for each client can cause this reply. 503 is the default of nginx's limits.
    #[must_use]
    pub fn may_be_limit(self) -> bool {
        self.is_rejection()
            || self == Self::Silent
            || matches!(self.status(), Some(INTERNAL_SERVER_ERROR | SERVICE_UNAVAILABLE))
    }
}

/// One request, and its repetition from a different address.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Observation {
    /// The reply to this node's usual address.
    pub reply: Reply,
    /// The reply to an address to which no limit applies yet; `None` if that was not tried.
    pub new_client: Option<Reply>,
    /// Whether the deciding reply arrived after the check's timeout.
    pub is_late: bool,
}

impl Observation {
    /// A request that was not repeated.
    #[must_use]
    pub fn of(reply: Reply) -> Self {
        Self { reply, new_client: None, is_late: false }
    }

    /// The reply that real clients would get. The checks connect so often that they can exceed a limit alone.
    #[must_use]
    pub fn deciding_reply(&self) -> Reply {
        self.new_client.unwrap_or(self.reply)
    }
}

/// What is known about the receiver of a request.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct ListenerFacts {
    /// Whether the listener has limits for each client, and the load balancer has itself taken the connection.
    pub is_limiting: bool,
    /// Whether the load balancer is HAProxy, which also sends 503 if it cannot reach a server.
    pub is_haproxy: bool,
    /// Whether the request may have waited in HAProxy's queue.
    pub may_queue: bool,
    /// Whether the load balancer's process is down, but still within its grace period.
    pub is_restarting: bool,
}
