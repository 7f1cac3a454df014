//! How long the arbiter's vote lasts: the lease that a node writes to the record (rule: brief lease).

use std::time::Duration;

use vipward_faults::fault;

use super::record::Record;
use crate::cluster::shared::Shared;

/// The shortest lease that a node writes, unless `arbiter.lease` is shorter.
const BRIEF_LEASE: Duration = Duration::from_millis(1_500);
/// A lease covers this many of the slowest recent requests: the write, its renewal, and the same again as a margin.
const REQUESTS_PER_LEASE: u32 = 4;
/// How many times per lease a node reads a record that it is watching.
const READS_PER_LEASE: u32 = 5;

impl Record {
    /// The lease for this node's next write.
    ///
    /// It is never shorter than the lease in a record that names this node. This process, or an earlier one, may have
    /// given that lease to the kernel or to a cloud call, and a reader waits only for the newest lease.
    #[fault(RecordLeaseShortened: held = Duration::ZERO)]
    #[fault(BriefLeaseNeverGrows: is_peer_silent = false)]
    #[fault(AnsweredLeaseGrows: is_peer_silent = true)]
    pub(super) fn next_lease(&self, shared: &Shared) -> Duration {
        let own = self.content().filter(|_| self.is_mine(shared));
        let written = own.map_or(Duration::ZERO, |record| record.lease);

        let is_peer_silent = !self.has_peer_answered_since_write(shared);
        let grown = if is_peer_silent { written * 2 } else { written };
        let held = written;
        grown.max(first_lease(shared)).min(shared.arbiter_lease()).max(held)
    }

    fn has_peer_answered_since_write(&self, shared: &Shared) -> bool {
        let written_at = self.known.as_ref().map(|known| known.since);
        let has_answered = |node| shared.peer(node).is_some_and(|it| it.answered_to >= written_at);
        shared.config.peers().any(has_answered)
    }

    /// The lease from which renewals and reads are timed: the one in a held record, within the configured limits.
    #[fault(BriefLeaseTimedAsFull = shared.arbiter_lease())]
    pub(super) fn timing_lease(&self, shared: &Shared) -> Duration {
        let held = self.content().filter(|record| record.vote.holder().is_some());
        let written = held.map_or(Duration::MAX, |record| record.lease);
        written.max(shared.lease()).min(shared.arbiter_lease())
    }

    /// The pause between two reads of the record while this node is watching it.
    pub(crate) fn poll_interval(&self, shared: &Shared) -> Duration {
        self.timing_lease(shared) / READS_PER_LEASE
    }
}

/// The shortest lease that the storage is known to be fast enough for. It tolerates fewer storage faults than a full
/// one, so it is used only while a peer may be waiting for it to expire.
#[fault(FirstLeaseIsFull = shared.arbiter_lease())]
#[fault(SlowStorageGetsBriefLease: for_storage = Duration::ZERO)]
#[fault(LoneMasterGetsBriefLease: is_alone = false)]
fn first_lease(shared: &Shared) -> Duration {
    let is_alone =
        shared.config.peers().all(|node| shared.is_peer_stopping(node) || shared.is_down(node));
    if is_alone {
        return shared.arbiter_lease();
    }

    let slowest = shared.slowest_arbiter_request();
    let for_storage = slowest.map_or(Duration::MAX, |it| it.saturating_mul(REQUESTS_PER_LEASE));
    BRIEF_LEASE.max(shared.lease()).max(for_storage)
}
