//! What lets a node act on a group's addresses: how its election stands at this moment.

use crate::protocol::types::{Cause, GroupId, SendNumber, Term, Timestamp};

/// A group's election, as its addresses see it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Authority {
    pub(crate) group: GroupId,
    /// The highest term known to have been elected.
    pub(crate) elected: Term,
    /// While this node leads.
    pub(crate) lead: Option<Lead>,
}

/// A mastership and its lease.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lead {
    pub(crate) term: Term,
    pub(crate) cause: Cause,
    pub(crate) lease_until: Timestamp,
    /// The newest send that a majority has answered.
    pub(crate) confirmed: SendNumber,
    /// It is about to resign: no call begins any more.
    pub(crate) is_ending: bool,
}
