//! The storage arbiter's state that all groups share.
//!
//! A node that has lost its state learns the highest term from a quorum (rule: lost disk). If the cluster has an
//! arbiter, the node must also read the term from the arbiter's record, unless an operator has run `vipward bootstrap`.

use std::time::Duration;

use vipward_faults::fault;

use crate::cluster::shared::Shared;
use crate::protocol::arbiter::arbiter_delay;
use crate::protocol::types::{GroupId, NodeId, Timestamp};
use crate::protocol::voters::Voters;

/// For how long a slow request to the storage lengthens the leases that a node writes.
const SLOW_REQUEST_MEMORY: Duration = Duration::from_secs(600);

/// The slowest recent request for a group's record.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) struct SlowRequest {
    took: Duration,
    ended_at: Timestamp,
}

impl Shared {
    pub(crate) fn my_name(&self) -> &str {
        self.config.name(self.config.me)
    }

    /// The length to which a lease in the arbiter's record grows. At least the normal lease, because a master could not
    /// act on a shorter one.
    pub(crate) fn arbiter_lease(&self) -> Duration {
        self.config.arbiter.map_or(Duration::ZERO, |arbiter| arbiter.lease.max(self.lease()))
    }

    /// Whether an arbiter is configured and has no known problem.
    pub(crate) fn has_arbiter(&self) -> bool {
        self.config.arbiter.is_some()
            && self.arbiter_problems.first().is_none()
            && !self.is_arbiter_unconfirmed()
    }

    /// The time as of which every group's arbiter record is known: the earliest send time among the groups' last
    /// successful requests.
    pub(crate) fn records_read_at(&self) -> Option<Timestamp> {
        self.record_read_times.values().copied().min().flatten()
    }

    /// The voters that the first group's arbiter record lists. That group cannot be removed, so its record misses no
    /// membership change (rule: arbiter membership).
    pub(crate) fn first_record_voters(&self) -> Option<&Voters> {
        self.record_voters.get(&GroupId(0))?.as_ref()
    }

    /// The send time of the last successful request for the first group's arbiter record.
    pub(crate) fn first_record_read_at(&self) -> Option<Timestamp> {
        *self.record_read_times.get(&GroupId(0))?
    }

    /// Whether the first group's arbiter record has been read, and its voter list does not exclude this node.
    #[fault(RecordsDecideAlone = true)]
    #[fault(ArbiterVotesForAll = true)]
    pub(crate) fn may_use_records(&self) -> bool {
        self.first_record_read_at().is_some()
            && self.first_record_voters().is_none_or(|it| self.config.is_in(self.config.me, it))
    }

    /// The time after which a machine removed from the cluster can no longer hold the arbiter's vote in any group. The
    /// wait starts at the last membership change. It also starts again when this node restarts, because the time of
    /// that change is then unknown.
    pub(crate) fn removed_votes_expire_at(&self) -> Timestamp {
        // A removed machine learns of its removal within one arbiter lease: two storage reads and the pause between
        // them. The last vote that it acquired stays valid for another 0.9 arbiter leases.
        self.members.since_time + self.arbiter_lease() * 2
    }

    /// Whether a removed machine may still be master of some group with the arbiter's vote.
    #[fault(RemovedMasterIgnored = false)]
    pub(crate) fn may_have_removed_master(&self) -> bool {
        self.config.arbiter.is_some()
            && (self.members.settled_voters().is_none()
                || self.now < self.removed_votes_expire_at())
    }

    /// Whether a voter has answered no heartbeat for three leases. It may still be sending, but does not receive from
    /// this node.
    pub(crate) fn is_not_answering(&self, voter: NodeId) -> bool {
        self.peer(voter).is_some_and(|peer| {
            let answered = peer.answered_to.unwrap_or_default().max(peer.boot_since);
            self.now.since(answered) > self.lease() * 3
        })
    }

    /// Whether this node relies on the arbiter because too few nodes answer to form a quorum. Only then do the
    /// arbiter's records count as a voter's answer. While the nodes have a quorum, they do not keep the records up to
    /// date.
    pub(crate) fn relies_on_arbiter(&self, now: Timestamp) -> bool {
        let answers =
            |it| it == self.config.me || self.is_reachable(now, it) && !self.is_not_answering(it);
        self.has_arbiter() && !self.electorate.is_majority(answers, false)
    }

    /// Whether the arbiter substitutes for unresponsive peers, and every group's arbiter record has been read or
    /// written after `since`.
    pub(crate) fn has_arbiter_answered_since(&self, since: Timestamp) -> bool {
        self.now >= since + self.arbiter_delay()
            && self.relies_on_arbiter(self.now)
            && self.records_read_at().is_some_and(|read_at| read_at >= since)
    }

    /// Whether a peer reports that its daemon is stopping.
    pub(crate) fn is_peer_stopping(&self, node: NodeId) -> bool {
        self.live_beat(node).is_some_and(|beat| beat.groups.iter().any(|it| it.stopping))
    }

    /// How long a voter may be unresponsive before this node uses the arbiter instead.
    pub(crate) fn arbiter_delay(&self) -> Duration {
        arbiter_delay(&self.config)
    }

    /// The time from which this node and `peer` can elect one of them without the arbiter. Until their voting delays have
    /// ended, an election waits for the storage.
    pub(crate) fn arbiter_dispensable_at(&self, peer: NodeId) -> Timestamp {
        let peer = self.peer(peer).filter(|_| self.config.arbiter.is_some());
        peer.map_or(Timestamp::default(), |it| it.voting_delay_until.max(self.voting_delay_until))
    }

    /// Whether a voter was reachable so recently that it can be expected to answer.
    pub(crate) fn may_answer(&self, voter: NodeId) -> bool {
        self.is_reachable_within(voter, self.arbiter_delay())
    }

    /// Records the duration of a request for a group's record. An unanswered request counts with its whole timeout.
    pub(crate) fn note_arbiter_request(&mut self, took: Duration) {
        if self.slow_request_time().is_none_or(|slowest| took >= slowest) {
            self.slow_arbiter_request = Some(SlowRequest { took, ended_at: self.now });
        }
    }

    /// How long a write to the storage may take, judging by the self-test and by recent requests. `None` until a
    /// self-test has measured a write.
    pub(crate) fn slowest_arbiter_request(&self) -> Option<Duration> {
        Some(self.arbiter_write_time?.max(self.slow_request_time().unwrap_or_default()))
    }

    fn slow_request_time(&self) -> Option<Duration> {
        let request = self.slow_arbiter_request?;
        (self.now.since(request.ended_at) < SLOW_REQUEST_MEMORY).then_some(request.took)
    }

    /// The timeout of one request to the arbiter's storage. The write that acquires the vote and the write that renews it
    /// must both complete in the 90 % of the lease for which the vote counts, so slower storage is of no use.
    #[fault(SlowStorageTimesOut = self.arbiter_lease() / 5)]
    pub(crate) fn arbiter_timeout(&self) -> Duration {
        self.arbiter_lease() * 2 / 5
    }
}
