//! Exponential backoff between failovers from masters that cannot serve (rule: flap damping).

use std::collections::VecDeque;
use std::time::Duration;

use crate::election::group::HOUR;
use crate::protocol::types::Timestamp;

const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// After this many doublings the backoff has reached [`MAX_BACKOFF`].
const MAX_DOUBLINGS: usize = 6;

/// The recent failovers of one group.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct Damping {
    /// The times of the failovers, newest first.
    failovers: VecDeque<Timestamp>,
    until: Timestamp,
}

impl Damping {
    /// Records a failover. Once the last hour's failovers reach a quarter of `moves_per_hour`, the next one is delayed.
    pub(crate) fn record(&mut self, now: Timestamp, moves_per_hour: u32) {
        let threshold = usize::try_from(moves_per_hour.div_ceil(4)).unwrap_or(usize::MAX);
        self.failovers.retain(|at| now.since(*at) < HOUR);
        self.failovers.push_front(now);
        self.failovers.truncate(threshold.saturating_add(MAX_DOUBLINGS));
        if let Some(doublings) = self.failovers.len().checked_sub(threshold) {
            self.until = now + (INITIAL_BACKOFF * (1 << doublings)).min(MAX_BACKOFF);
        }
    }

    /// The earliest time of the next failover.
    pub(crate) fn until(&self) -> Timestamp {
        self.until
    }
}
