//! The current election state that authorizes a node to act on a group's addresses.

use crate::protocol::types::{Cause, GroupId, SendNumber, Term, Timestamp};

/// The part of a group's election state that address ownership depends on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Authority {
    pub(crate) group: GroupId,
    /// The highest term in which a master is known to have been elected.
    pub(crate) elected: Term,
    /// This node's lease, if it is master.
    pub(crate) lease: Option<LeaseState>,
}

/// A master's term and lease.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaseState {
    pub(crate) term: Term,
    pub(crate) cause: Cause,
    pub(crate) lease_until: Timestamp,
    /// The sequence number of this master's latest message that a quorum has answered.
    pub(crate) confirmed: SendNumber,
    /// Whether no new cloud API call may start, because the master is about to resign or stop, or cannot serve.
    pub(crate) is_ending: bool,
}
