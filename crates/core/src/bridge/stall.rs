//! Decides whether a load balancer has stopped accepting connections on a port (rule: stalled queue).
//!
//! The length of an accept queue is cheap to read, but a busy load balancer's queue can stay full while it accepts
//! thousands of connections. A queue that does not shrink is therefore only a reason to list the connections in it. Two
//! listings show whether the queue moves.
//!
//! The queues have moved between two listings if one of the longest-waiting connections has left, and more connections
//! have arrived than the queues have grown by. Neither condition is enough alone: a reset connection leaves the listing
//! too, and a working `reuseport` worker causes turnover beside a hung one.
//!
//! A suspected stall diverts new connections, but the node still reports itself as healthy. If the standby refuses such
//! a connection, the refusal is dropped, so that the client tries again. A queue that has not moved since the check
//! started fails the first run, because the stall may be old.
//!
//! A stall is partial if each occupied queue shares its address with an empty one (rule: hung worker). The node then
//! keeps its idle connections, and a master without a healthy standby bridges to it rather than refuse connections.

use std::collections::BTreeSet;
use std::time::Duration;

use vipward_faults::fault;

use super::queues::Queues;
use crate::protocol::input::Suspicion;
use crate::protocol::types::Timestamp;

/// The time between two readings of the queues' lengths.
pub const QUEUE_SAMPLE_INTERVAL: Duration = Duration::from_millis(50);

/// How long a queue must not shrink before its connections are listed: two intervals, less a margin for timer jitter.
const LISTING_PERIOD: Duration = Duration::from_millis(80);
/// How long a queue must not move before new connections are bridged: three intervals, less the same margin.
const SUSPICION_PERIOD: Duration = Duration::from_millis(130);
/// How long a queue must not move before a run of the check fails. With the default `interval` and `fall`, the check then
/// tolerates every stall that an HTTP check might tolerate.
const STUCK_PERIOD: Duration = Duration::from_millis(1500);
/// The same period if other workers still accept. An HTTP check would keep passing, and one expensive request can occupy a
/// worker for seconds (rule: hung worker).
const STUCK_WORKER_PERIOD: Duration = Duration::from_secs(10);

/// The state of a port's accept queues, from best to worst.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum QueueState {
    /// There is no evidence of a stall.
    Moving,
    /// A queue was already occupied at the first sample, and has not been observed for long enough.
    Unknown,
    /// A queue has stalled, but may still recover.
    Suspected,
    /// The queues of some workers have stalled for seconds, but those workers may merely be busy.
    Tolerated,
    /// A queue has stalled for a long or unknown time.
    Stuck,
}

/// The results of the listings since some queue stopped shrinking.
#[derive(Clone, Debug, Default)]
struct Listings {
    /// The connections of the last listing, and the total length of the queues just before it.
    waiting: BTreeSet<u64>,
    length: usize,
    /// The connections that have been waiting longest. A listing does not show which queue a connection is in, but those
    /// of working queues soon leave this set.
    oldest: BTreeSet<u64>,
    /// When the listings last showed that a connection was accepted.
    accepted_at: Option<Timestamp>,
    /// When two listings were last compared.
    compared_at: Option<Timestamp>,
}

/// Compares successive samples of the accept queues of one port.
#[derive(Clone, Debug, Default)]
pub struct StallDetector {
    first_sample_at: Option<Timestamp>,
    queues: Queues,
    /// The total length of the queues at the last reading but one.
    earlier_length: usize,
    listings: Option<Listings>,
}

impl StallDetector {
    /// Records the ID and the queue length of each listener.
    pub fn on_lengths(&mut self, now: Timestamp, lengths: impl IntoIterator<Item = (u64, u32)>) {
        self.first_sample_at.get_or_insert(now);
        self.earlier_length = self.queues.total_length();
        self.queues.record(now, lengths);

        if !self.needs_listing(now) {
            self.listings = None;
        }
    }

    /// Whether only a listing can show that the queues move.
    #[must_use]
    pub fn needs_listing(&self, now: Timestamp) -> bool {
        self.queues.unshrunk_since().is_some_and(|since| now.since(since) >= LISTING_PERIOD)
    }

    /// Records the IDs of the connections that were waiting between the last two readings of the lengths. A listing
    /// takes time, so only both readings together bound the growth of the queues.
    #[fault(BusyQueueIsStalled: has_turned_over = false)]
    #[fault(StuckWorkerHidden: has_oldest_left = true)]
    pub fn on_listing(&mut self, now: Timestamp, waiting: BTreeSet<u64>) {
        let compared_at = self.listings.is_some().then_some(now);
        let length = self.queues.total_length();
        let last = self.listings.get_or_insert_default();

        // A reset connection disappears from the listing too, but keeps its place in the queue.
        let has_oldest_left = !last.oldest.is_subset(&waiting);
        let arrivals = waiting.difference(&last.waiting).count();
        let has_turned_over = arrivals > length.saturating_sub(last.length);
        if has_oldest_left && has_turned_over {
            last.accepted_at = Some(now);
        }

        last.oldest.retain(|id| waiting.contains(id));
        if last.oldest.is_empty() {
            last.oldest.clone_from(&waiting);
        }
        (last.waiting, last.length, last.compared_at) = (waiting, self.earlier_length, compared_at);
    }

    /// The state of the worst queue. `extent` tells which workers have an occupied queue. A stall counts only as far as
    /// listings have confirmed it.
    #[must_use]
    pub fn state(&self, extent: Suspicion) -> QueueState {
        let Some(unshrunk_since) = self.queues.unshrunk_since() else {
            return QueueState::Moving;
        };

        let listings = self.listings.as_ref();
        let since = unshrunk_since.max(listings.and_then(|it| it.accepted_at).unwrap_or_default());
        let stalled_for = listings.and_then(|it| it.compared_at).unwrap_or(since).since(since);
        let is_start_unknown = self.first_sample_at == Some(since);

        if stalled_for < SUSPICION_PERIOD {
            if is_start_unknown { QueueState::Unknown } else { QueueState::Moving }
        } else if is_start_unknown {
            QueueState::Stuck
        } else if stalled_for < STUCK_PERIOD {
            QueueState::Suspected
        } else if stalled_for < STUCK_WORKER_PERIOD && extent == Suspicion::SomeWorkers {
            QueueState::Tolerated
        } else {
            QueueState::Stuck
        }
    }
}
