//! Finds the connections whose clients are waiting for a hung load balancer (rule: hung load balancer).
//!
//! A failed check does not prove a hang: a load balancer that is stopping gracefully, or has reached its connection limit,
//! still serves its established connections. The evidence therefore comes from the sockets.
//!
//! The last elected master counts as serving even while its daemon is down, because its kernel keeps forwarding the old
//! connections.
//!
//! The sockets are destroyed one by one. Ending the drain instead would break working connections, and would not
//! release a client whose request has been acknowledged.

use std::collections::BTreeMap;
use std::time::Duration;

use super::ConnectionSample;
use super::queues::Queues;
use crate::protocol::types::Timestamp;

/// How long an accept queue must stay occupied without shrinking, and how long a request must stay unread.
const STUCK_PERIOD: Duration = Duration::from_secs(1);
/// How long a connection may wait in a stuck accept queue.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(2);
/// A load balancer that has ignored a request is hung entirely if it uses no connection for this long.
const CONFIRMED_HANG_PERIOD: Duration = Duration::from_secs(2);
/// The same period without an ignored request. It is longer, because all connections may be waiting for a slow backend.
const SUSPECTED_HANG_PERIOD: Duration = Duration::from_secs(10);
/// How long a client may wait if only some workers hang. Its worker may merely be busy (rule: hung worker).
const HUNG_WORKER_PERIOD: Duration = Duration::from_secs(30);
/// This much unread data indicates an upload, which a working load balancer may throttle.
const UPLOAD_BYTES: u32 = 16 << 10;

#[derive(Clone, Copy, Debug)]
struct History {
    transferred: u64,
    /// Since when the client has been waiting for the load balancer to accept the connection or read its data.
    waiting_since: Option<Timestamp>,
    is_upload: bool,
}

/// Compares successive samples of a load balancer's sockets.
#[derive(Clone, Debug, Default)]
pub struct HangDetector {
    queues: Queues,
    connections: BTreeMap<u64, History>,
    /// When the load balancer last used any connection.
    active_at: Option<Timestamp>,
    /// Whether a request has been ignored since `active_at`.
    has_ignored_request: bool,
}

impl HangDetector {
    /// Records a sample, and returns the IDs of the connections to reset. `queues` has the ID and the accept queue length of
    /// each listener, and `is_partial` tells whether some workers still run.
    pub fn observe(
        &mut self,
        now: Timestamp,
        queues: &[(u64, u32)],
        connections: &[ConnectionSample],
        is_partial: bool,
    ) -> Vec<u64> {
        self.queues.record(now, queues.iter().copied());
        let Some(stuck_since) = self.queues.unshrunk_since() else {
            *self = Self::default();
            return Vec::new();
        };

        self.track_connections(now, connections);
        if is_partial {
            // Idle connections may belong to a worker that still runs.
            self.on_sign_of_life(now);
        }

        let patience = if is_partial { HUNG_WORKER_PERIOD } else { STUCK_PERIOD };
        if now.since(stuck_since) < patience {
            return Vec::new();
        }

        self.has_ignored_request |=
            connections.iter().any(|it| it.is_accepted && self.is_ignored(now, it));
        let period =
            if self.has_ignored_request { CONFIRMED_HANG_PERIOD } else { SUSPECTED_HANG_PERIOD };
        let is_hung = self.active_at.is_some_and(|at| now.since(at) >= period);

        // A client that still has data to receive is not waiting yet.
        let is_waiting =
            |it: &&ConnectionSample| it.undelivered == 0 && (is_hung || self.is_ignored(now, it));
        connections.iter().filter(is_waiting).map(|it| it.id).collect()
    }

    fn on_sign_of_life(&mut self, now: Timestamp) {
        self.active_at = Some(now);
        self.has_ignored_request = false;
    }

    fn track_connections(&mut self, now: Timestamp, connections: &[ConnectionSample]) {
        let previous = std::mem::take(&mut self.connections);
        for sample in connections {
            let before = previous.get(&sample.id);
            let unchanged = before.filter(|it| it.transferred == sample.transferred());
            if sample.is_accepted && unchanged.is_none() {
                self.on_sign_of_life(now);
            }

            let is_waiting = !sample.is_accepted || (sample.unread > 0 && sample.undelivered == 0);
            let since = unchanged.and_then(|it| it.waiting_since).unwrap_or(now);
            let history = History {
                transferred: sample.transferred(),
                waiting_since: is_waiting.then_some(since),
                is_upload: sample.unread >= UPLOAD_BYTES || before.is_some_and(|it| it.is_upload),
            };
            self.connections.insert(sample.id, history);
        }
    }

    fn is_ignored(&self, now: Timestamp, sample: &ConnectionSample) -> bool {
        let Some(history) = self.connections.get(&sample.id) else { return false };
        let waited = history.waiting_since.map_or(Duration::ZERO, |since| now.since(since));

        if sample.is_accepted {
            !history.is_upload && waited >= STUCK_PERIOD
        } else {
            waited >= ACCEPT_TIMEOUT
        }
    }
}
