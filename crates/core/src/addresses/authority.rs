//! The current election state that authorizes a node to act on a group's addresses.

use crate::protocol::types::{Cause, GroupId, SendNumber, Term, Timestamp};

/// A group's election, as its addresses see it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Authority {
    pub(crate) group: GroupId,
    /// The highest term known to have been elected.
    pub(crate) elected: Term,
    /// While this node leads.
    pub(crate) lead: Option<LeaseState>,
}

/// A master's term and lease.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaseState {
    pub(crate) term: Term,
    pub(crate) cause: Cause,
    pub(crate) lease_until: Timestamp,
    /// The newest send that a majority has answered.
    pub(crate) confirmed: SendNumber,
    /// It is about to resign: no call begins any more.
    pub(crate) is_ending: bool,
}
