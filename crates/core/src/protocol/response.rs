//! What the requests for the site have shown.

use std::sync::Arc;
use std::time::Duration;

/// An HTTP status that a comparative check or a probe accepts.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct AcceptedStatus {
    /// The status code.
    pub code: u16,
    /// Whether the configuration lists the code singly, so that the operator expects it.
    pub is_listed: bool,
}

impl AcceptedStatus {
    /// Whether the status is 2xx or 3xx.
    #[must_use]
    pub fn is_success(self) -> bool {
        (200..400).contains(&self.code)
    }

    /// Whether the status is 4xx, and is accepted only as part of a range.
    pub(crate) fn is_unexpected_error(self) -> bool {
        !self.is_listed && (400..500).contains(&self.code)
    }
}

/// The result of a probe's request, if it shows what clients get.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum ProbeOutcome {
    /// The VIP has responded with this status.
    Passed(AcceptedStatus),
    /// The request has failed for this reason.
    Failed(Arc<str>),
}

/// The last result of one node's probe.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct ProbeReport {
    /// The result.
    pub outcome: ProbeOutcome,
    /// The time since the request ended.
    pub age: Duration,
}

impl ProbeReport {
    /// The response's status, if the request has passed.
    #[must_use]
    pub fn status(&self) -> Option<AcceptedStatus> {
        match self.outcome {
            ProbeOutcome::Passed(status) => Some(status),
            ProbeOutcome::Failed(_) => None,
        }
    }
}

/// How often a node requests the site.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub enum Pace {
    /// A request has failed, or a group is moving.
    #[default]
    Quick,
    /// All is well, and the node has clients.
    Master,
    /// All is well, and the node has no clients.
    Idle,
}

impl Pace {
    /// The shortest time between two requests of one check or probe.
    #[must_use]
    pub fn min_interval(self) -> Duration {
        match self {
            Self::Quick => Duration::ZERO,
            Self::Master => Duration::from_secs(2),
            Self::Idle => Duration::from_secs(5),
        }
    }
}
