//! The results of comparative checks, which count against a node only while a peer passes them
//! (rule: comparative check).

use std::sync::Arc;
use std::time::Duration;

use crate::protocol::facts::Fact;
use crate::protocol::response::AcceptedStatus;
use crate::protocol::types::Term;

/// The result of one run of a comparative check.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum RunOutcome {
    /// The check has passed, and has no HTTP status.
    Passed,
    /// The load balancer has responded with a status that the check accepts.
    Accepted(AcceptedStatus),
    /// The load balancer returned an error, or did not respond.
    Failed,
    /// The response may be an error or deliberate. It moves a VIP only to a peer with the same configuration.
    Unavailable,
    /// The response is probably deliberate. The run fails only while a peer gets 2xx or 3xx, and never moves a VIP.
    Maintenance,
    /// There was no timely response from a load balancer that queues requests. The run fails, but never counts against
    /// the node, because a move would take the queue's cause along.
    Queued,
    /// The run shows neither a failure nor that the node serves, as with a rate limit or a slow page.
    Inconclusive,
}

impl RunOutcome {
    pub(crate) fn has_passed(self) -> bool {
        matches!(self, Self::Passed | Self::Accepted(_))
    }

    /// Whether the run is a failure only in comparison with a peer that gets 2xx or 3xx.
    pub(crate) fn needs_comparison(self) -> bool {
        self == Self::Maintenance
            || matches!(self, Self::Accepted(status) if status.is_unexpected_error())
    }
}

/// The latest runs of a check, all of which passed.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Passes {
    /// The time since the first of these runs began.
    pub first_age: Duration,
    /// The time since the last of these runs began.
    pub last_age: Duration,
    /// Whether no failure began shortly before these runs. A different node might notice such a failure only later.
    pub has_clean_start: bool,
}

/// The state of one comparative check on a node.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct CheckReport {
    /// The check's name, by which nodes match their checks.
    pub name: Arc<str>,
    /// Whether the check is passing, according to `rise` and `fall`.
    pub is_passing: bool,
    /// Whether it is failing. A check without enough results is neither passing nor failing.
    pub is_failing: bool,
    /// Whether its last failure may have been deliberate.
    pub is_unavailable: bool,
    /// `None` unless the last run passed.
    pub passes: Option<Passes>,
    /// The status with which the last run passed.
    pub status: Option<AcceptedStatus>,
    /// For how long every run has got 2xx or 3xx; `None` unless the last one has.
    pub success_age: Option<Duration>,
}

impl CheckReport {
    /// Whether the last run has not passed. A reload also voids a check's passes, but keeps its status.
    pub(crate) fn may_have_failed(&self) -> bool {
        self.passes.is_none() && !self.status.is_some_and(AcceptedStatus::is_success)
    }
}

/// The last move that a comparative check caused, while it rules out another.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct ComparativeMove {
    /// The term of the new master, which identifies the move.
    pub term: Term,
    /// The time until the next such move is allowed.
    pub pause_left: Duration,
}

/// The comparative checks of one group in a heartbeat.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct ComparisonReport {
    /// The sender's comparative checks for the group.
    pub checks: Vec<CheckReport>,
    /// The check that counts against the sender, with a short reason.
    pub failure: Option<Arc<str>>,
    /// The group's facts that fail in the sender's tests, and pass in a peer's.
    pub lost_facts: Vec<Fact>,
    /// The lost pool because of which the sender keeps the group, and a peer serves all of its new clients.
    pub diverted_pool: Option<Arc<str>>,
    /// Whether such a check made the sender give the group to the current master, and its files are still the same.
    pub has_yielded: bool,
    /// Every node repeats this, so that a restarted master learns it again.
    pub last_move: Option<ComparativeMove>,
}
