//! Remembers failed attempts to move a group, so that the next attempt waits or uses a different standby
//! (rule: move backoff).
//!
//! A failed failback is retried after one lease period, or after `preempt_delay` if that is longer. The pause doubles
//! with each further failure, up to 60 s. Among the standbys that serve a move's purpose, the master prefers one that
//! answers its heartbeats, and then the one with the fewest failed moves. It forgets a standby's failures an hour after
//! the last one. An automatic move that fails again for the same reason is not logged again; `vipward status` on the
//! master shows the reason and the number of attempts.

use std::collections::BTreeMap;
use std::time::Duration;

use vipward_faults::fault;

use crate::election::group::HOUR;
use crate::protocol::command::Refusal;
use crate::protocol::types::{Cause, NodeId, Timestamp};

const MAX_BACKOFF: Duration = Duration::from_secs(60);

/// The latest failed move to each standby.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct FailedMoves(BTreeMap<NodeId, FailedMove>);

/// The latest of a series of failed moves to one standby.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct FailedMove {
    pub(crate) at: Timestamp,
    /// Why the move was attempted.
    pub(crate) cause: Cause,
    /// Why the move failed.
    pub(crate) refusal: Refusal,
    /// The length of the series.
    pub(crate) count: u32,
}

impl FailedMoves {
    /// Records a failed move. Returns whether it repeats the previous failure of a move to this standby.
    pub(crate) fn record(
        &mut self,
        at: Timestamp,
        to: NodeId,
        cause: Cause,
        refusal: &Refusal,
    ) -> bool {
        let count = self.count(to).saturating_add(1);
        let previous = self.0.insert(to, FailedMove { at, cause, refusal: refusal.clone(), count });
        previous.is_some_and(|it| it.cause == cause && it.refusal == *refusal)
    }

    pub(crate) fn latest(&self, to: NodeId) -> Option<&FailedMove> {
        self.0.get(&to)
    }

    pub(crate) fn count(&self, to: NodeId) -> u32 {
        self.latest(to).map_or(0, |it| it.count)
    }

    /// The earliest time of the next failback to a standby. The pause starts at one lease, and doubles with each failure.
    #[fault(FailedMoveRepeatsAtOnce = Timestamp::default())]
    pub(crate) fn retry_at(&self, to: NodeId, lease: Duration) -> Timestamp {
        self.latest(to).map_or_else(Timestamp::default, |failed| {
            let factor = 2_u32.saturating_pow(failed.count.saturating_sub(1));
            failed.at + lease.saturating_mul(factor).min(MAX_BACKOFF)
        })
    }

    /// Forgets the failures that are more than an hour old.
    pub(crate) fn expire(&mut self, now: Timestamp) {
        self.0.retain(|_, failed| now.since(failed.at) < HOUR);
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}
