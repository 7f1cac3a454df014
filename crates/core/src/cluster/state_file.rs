//! What a node writes to its state file, and which terms and leases the finished writes permit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use vipward_faults::fault;

use crate::cluster::shared::Shared;
use crate::protocol::alarm::AlarmName;
use crate::protocol::input::PersistentState;
use crate::protocol::types::{GroupId, NodeId, Standing, Term, Timestamp};

/// How long to wait for a write to disk.
const PERSIST_TIMEOUT: Duration = Duration::from_secs(10);
/// How many election terms a node allocates on disk in advance, so that an election need not wait for a disk write.
pub(crate) const RESERVED_TERMS: u64 = 1_000;

impl Shared {
    /// Whether `term` is within the limit saved on disk, so that it cannot be reused after a restart. Also true if the
    /// disk fails or hangs, so that elections continue.
    pub(crate) fn is_reserved(&self, term: Term) -> bool {
        term <= self.disk.ceiling && self.write_ended || self.is_disk_failing()
    }

    /// Whether all requested writes of the state file have completed.
    pub(crate) fn is_written(&self) -> bool {
        self.disk == self.requested
    }

    /// Whether all requested writes have completed, or the disk is failing and is no longer awaited.
    pub(crate) fn is_write_settled(&self) -> bool {
        self.is_written() || self.is_disk_failing()
    }

    /// When the state file write in progress times out.
    pub(crate) fn write_deadline(&self) -> Timestamp {
        self.writing_since.map_or(Timestamp::NEVER, |since| since + PERSIST_TIMEOUT)
    }

    /// How long this node would at least wait before voting, if it restarted now. It may grant no longer lease.
    ///
    /// The wait is normally the lease length stored on disk. Until the first write has finished, the lease configured
    /// at startup is allowed too. While the disk is failing, so is the currently configured lease (rule: failing disk).
    pub(crate) fn durable_lease(&self) -> Duration {
        // An unfinished write of the state file may replace the stored lease length with a shorter one.
        let in_flight = if self.is_written() { Duration::MAX } else { self.least_promise };
        let stored = self.disk.longest_promise.min(in_flight);
        let configured = match self.is_disk_failing() {
            true => self.lease(),
            false if self.write_ended => Duration::ZERO,
            false => self.started_lease.min(self.lease()),
        };
        stored.max(configured)
    }

    /// The longest lease that this node can grant; `None` if it can store a longer one on request.
    pub(crate) fn lease_limit(&self) -> Option<Duration> {
        self.is_disk_failing().then(|| self.durable_lease())
    }

    /// Whether the failing disk of `voter` keeps it from granting the lease that `candidate` would request.
    #[fault(FullDiskBlocksSilently = false)]
    pub(crate) fn exceeds_lease_limit(&self, candidate: NodeId, voter: NodeId) -> bool {
        let limit = match voter == self.config.me {
            true => self.lease_limit(),
            false => self.live_beat(voter).and_then(|beat| beat.lease_limit),
        };
        limit.is_some_and(|limit| match candidate == self.config.me {
            true => self.lease() > limit,
            false => self.live_beat(candidate).is_some_and(|beat| beat.lease > Some(limit)),
        })
    }

    /// Whether writes to disk fail or hang.
    fn is_disk_failing(&self) -> bool {
        self.alarms.contains_key(&AlarmName::StateNotWritable) || self.now >= self.write_deadline()
    }

    /// Returns the state to write to disk, if it has changed since the last request. The saved term limit is raised in
    /// advance, so that a failover needs no write (rule: reserved terms).
    #[fault(SameIsWritten: order = wanted.order)]
    pub(crate) fn next_write(
        &mut self,
        seen: Term,
        elected: &[Term],
        won: BTreeMap<GroupId, Term>,
    ) -> Option<PersistentState> {
        let reserved = self.disk.ceiling.max(self.requested.ceiling).max(self.peer_ceiling);
        let short = seen.0.saturating_add(RESERVED_TERMS / 2) > reserved.0;
        let ceiling = if short { Term(seen.0.saturating_add(RESERVED_TERMS)) } else { reserved };
        let ceiling = ceiling.min(Term::LAST.max(self.disk.ceiling));

        // Write one membership at a time, because the next depends on whether the previous one is active.
        let membership = match self.requested.membership == self.disk.membership {
            true => self.next_membership(),
            false => self.requested.membership.clone(),
        };

        let stores_addresses = membership.is_some() && !self.is_witness();
        let wanted = PersistentState {
            ceiling,
            elected: elected.to_vec(),
            won,
            longest_promise: self.leases.longest(),
            reference: self.consistency.reference(),
            master_contents: self.consistency.master_contents(),
            in_service: self.consistency.in_service(),
            loads: self.consistency.loads(),
            history: self.history_to_store(),
            admissions: self.consistency.admissions().to_vec(),
            maintenance: self.standing == Standing::Maintenance,
            membership,
            elsewhere: self.other_cluster().nodes_to_store(),
            addresses: stores_addresses.then(|| Arc::clone(&self.assignments.active)),
            never_served: match stores_addresses {
                true => self.assignments.never_served.clone(),
                false => Vec::new(),
            },
            additions: match stores_addresses {
                true => self.assignments.additions.clone(),
                false => Vec::new(),
            },
            arbiter: self.arbiter_binding,
            order: self.requested.order,
        };

        if self.requested == wanted {
            return None;
        }

        self.writing_since = self.writing_since.or(Some(self.now));
        let first = self.is_written() || self.least_promise.is_zero();
        let longest = wanted.longest_promise;
        self.least_promise = if first { longest } else { self.least_promise.min(longest) };

        let order = wanted.order + 1;
        self.requested = PersistentState { order, ..wanted };
        Some(self.requested.clone())
    }
}
