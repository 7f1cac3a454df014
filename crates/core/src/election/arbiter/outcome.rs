//! Handles the results of requests to the arbiter's storage.

use std::sync::Arc;

use super::record::{AcquiredVote, PendingRequest};
use vipward_faults::fault;

use crate::cluster::shared::{Cx, Shared};
use crate::election::group::{Group, RenewedPromise, Role};
use crate::protocol::arbiter::{ArbiterOutcome, ArbiterRecord, ArbiterVote, RecordVersion};
use crate::protocol::event::{Event, EventKind};
use crate::protocol::output::Output;
use crate::protocol::types::CallId;

/// Number of consecutive failed requests after which the arbiter counts as unavailable. One lost response is tolerated.
const FAILURE_THRESHOLD: u32 = 2;
/// The polling interval is divided by this to get the base of the exponential backoff.
const INITIAL_BACKOFF_DIVISOR: u32 = 8;

impl Group {
    /// Handles the result of this group's request to the arbiter's storage.
    #[fault(ArbiterFromAnswer: acquired = acquired.map(|it| {
        let until = cx.now + crate::protocol::timing::own_lease(cx.shared.arbiter_lease());
        AcquiredVote { promise: RenewedPromise { until, ..it.promise }, ..it }
    }))]
    #[fault(ArbiterRefusalCounts: acquired = {
        if let (ArbiterOutcome::Changed, Some(it)) = (&outcome, acquired) {
            self.count_arbiter(it);
        }
        acquired
    })]
    #[fault(ArbiterLostIsWon: acquired = {
        if let (ArbiterOutcome::Unknown { .. }, Some(it)) = (&outcome, acquired) {
            self.count_arbiter(it);
        }
        acquired
    })]
    pub(crate) fn on_arbiter_finished(
        &mut self,
        cx: &mut Cx<'_>,
        call: CallId,
        outcome: ArbiterOutcome,
    ) {
        let Some(calling) = self.record.calling.take_if(|calling| calling.call == call) else {
            return;
        };
        let PendingRequest { sent_at, until, write, .. } = calling;

        // A response after the deadline counts as an unknown outcome. Reading the arbiter record resolves that.
        let late = || ArbiterOutcome::Unknown { what: "the request timed out".into() };
        let outcome = if until <= cx.now { late() } else { outcome };

        let acquired = write.as_ref().and_then(|(record, promise)| {
            Some(AcquiredVote { nonce: record.nonce, term: record.term, promise: (*promise)? })
        });
        match (outcome, write) {
            (ArbiterOutcome::Read(Some((record, _))), _)
                if !self.is_record_plausible(cx.shared, &record) =>
            {
                let what = format!(
                    "its record contains the implausible term {}: stop both daemons, delete the record, and \
                     start them",
                    record.highest_term().0
                );
                self.read_failed(cx, what.into());
            }
            (ArbiterOutcome::Read(read), _) => {
                self.on_record_read(cx, read);
                cx.shared.arbiter_problems.note_read(self.id);
                self.record_success(cx, sent_at);
            }
            (ArbiterOutcome::Written(version), Some((record, _))) => {
                self.on_record_written(cx, (record, version), acquired);
                cx.shared.arbiter_problems.note_write(self.id);
                self.record_success(cx, sent_at);
            }
            (ArbiterOutcome::Changed, _) => {
                // This clears no problem, because a store may test the condition before it encrypts and writes.
                self.record.needs_read = true;
                self.record.failures = 0;
            }
            (ArbiterOutcome::NotStarted, _) => self.back_off(cx),
            (ArbiterOutcome::Refused { what }, None) => self.read_failed(cx, what),
            (ArbiterOutcome::Refused { what }, Some(_)) => self.write_failed(cx, what),
            (ArbiterOutcome::Written(_), None) => {
                self.read_failed(cx, "its response does not match the request".into());
            }
            (ArbiterOutcome::Unknown { what }, None) => {
                cx.shared.note_arbiter_request(cx.shared.arbiter_timeout());
                self.read_failed(cx, what);
            }
            (ArbiterOutcome::Unknown { what }, Some(_)) => {
                cx.shared.note_arbiter_request(cx.shared.arbiter_timeout());
                // The write may have been applied, or may still be. Only a read can show that.
                self.record.needs_read = true;
                if let Some(acquired) = acquired {
                    self.record.record_unanswered(acquired);
                }
                self.write_failed(cx, what);
                if self.record.failures == 1 {
                    self.record.retry_at = cx.now;
                }
            }
        }
    }

    /// Whether a record's terms are plausible. Other programs can write to the storage, and every node would persist a
    /// corrupt term (rule: input bounds).
    fn is_record_plausible(&self, shared: &Shared, record: &ArbiterRecord) -> bool {
        shared.is_plausible(record.highest_term(), self.voter.seen.max(self.term()))
    }

    fn on_record_written(
        &mut self,
        cx: &mut Cx<'_>,
        record: (ArbiterRecord, RecordVersion),
        acquired: Option<AcquiredVote>,
    ) {
        let before = self.record.vote();
        // Unanswered writes were conditional on an older version, so they can no longer be applied.
        self.record.unanswered_writes.clear();
        self.record.update_after_write(cx.now, record);

        let reason = match acquired {
            Some(acquired) => {
                self.count_arbiter(acquired);
                // A stopping standby delays its exit until a heartbeat shows that the master has the arbiter's vote.
                cx.shared.beat_now |=
                    cx.shared.config.peers().any(|node| cx.shared.is_peer_stopping(node));
                "too few other voters are reachable"
            }
            None => "the vote is no longer needed",
        };

        self.note_listed(cx);
        self.journal_vote(cx, before, reason);
    }

    /// Copies to the shared state the record's voter list, and whether the record is safe from delayed writes of this
    /// node's previous process.
    fn note_listed(&self, cx: &mut Cx<'_>) {
        let is_fenced = self.record.is_fenced || self.record.excludes(cx.shared);
        if let Some(fenced) = cx.shared.records_fenced.get_mut(&self.id) {
            *fenced = is_fenced;
        }
        if let Some(listed) = cx.shared.record_voters.get_mut(&self.id) {
            *listed = self.record.content().and_then(|record| record.voters.clone());
        }
    }

    fn on_record_read(&mut self, cx: &mut Cx<'_>, read: Option<(ArbiterRecord, RecordVersion)>) {
        let before = self.record.vote();
        let nonce = read.as_ref().map(|(record, _)| record.nonce);
        let own =
            read.as_ref().is_some_and(|(record, _)| record.is_held_by_this_incarnation(cx.shared));
        if let Some((record, _)) = &read {
            self.voter.seen = self.voter.seen.max(record.term);
        }

        let version = read.as_ref().map(|(_, version)| version);
        let is_rewritten = self.record.known.as_ref().is_some_and(|it| it.version() != version);
        self.record.update(cx.now, read);
        self.record.note_peer_vote(cx.shared);
        if is_rewritten {
            self.note_holder_alive(cx.shared);
        }

        if let Some(index) =
            self.record.unanswered_writes.iter().position(|it| Some(it.nonce) == nonce)
        {
            // The write succeeded, and only its response was lost.
            let acquired = self.record.unanswered_writes.remove(index);
            self.count_arbiter(acquired);
        }

        if !own {
            self.record.acquired = None;
            if let Some(candidacy) = &mut self.candidacy {
                candidacy.arbiter = None;
            }
            if let Role::Master(mastership) = &mut self.role
                && mastership.arbiter.take().is_some()
            {
                // This master no longer has the arbiter's vote, so check whether its lease has ended.
                self.expire(cx);
            }
        }

        self.note_listed(cx);
        self.journal_vote(cx, before, "read from storage");
    }

    /// Records that the holder of the arbiter's vote has written the record since this node's previous request
    /// (rule: refuted crash).
    #[fault(WriteRefutesNothing = ())]
    fn note_holder_alive(&self, shared: &mut Shared) {
        if let Some((node, boot)) = self.record.holding_peer(shared)
            && let Some(unchanged_at) = shared.record_read_times.get(&self.id).copied().flatten()
            && let Some(peer) = shared.member_mut(node)
        {
            peer.note_sign_of_life(boot, unchanged_at);
        }
    }

    /// Counts the arbiter's vote towards this master's lease if their terms match, or keeps it for the next candidacy.
    /// Its validity starts when the write was requested, not when the response arrived (rule: arbiter lease).
    fn count_arbiter(&mut self, acquired: AcquiredVote) {
        match &mut self.role {
            Role::Master(mastership) if mastership.term == acquired.term => {
                let before = mastership.arbiter.map_or_else(Default::default, |it| it.until);
                let until = acquired.promise.until.max(before);
                mastership.arbiter = Some(RenewedPromise { until, ..acquired.promise });
            }
            Role::None | Role::Backup | Role::Master(_) | Role::Holding(_) => {
                self.record.acquired = Some(acquired);
            }
        }
    }

    /// Records a successful read or write of the arbiter record, which counts like a voter's answer to a heartbeat.
    fn record_success(&mut self, cx: &mut Cx<'_>, sent_at: crate::protocol::types::Timestamp) {
        self.record.request_time = cx.now.since(sent_at);
        cx.shared.note_arbiter_request(self.record.request_time);
        self.record.failures = 0;
        if let Some(read_at) = cx.shared.record_read_times.get_mut(&self.id) {
            *read_at = (*read_at).max(Some(sent_at));
        }
    }

    fn read_failed(&mut self, cx: &mut Cx<'_>, what: Arc<str>) {
        self.back_off(cx);
        if self.record.failures >= FAILURE_THRESHOLD {
            cx.shared.arbiter_problems.note_failed_read(self.id, what);
        }
    }

    /// Also starts the self-test, because this node may have no reason to write the record again (rule: same evidence).
    #[fault(FailedWriteUntested = self.back_off(cx))]
    fn write_failed(&mut self, cx: &mut Cx<'_>, what: Arc<str>) {
        cx.out.push(Output::TestArbiter);
        self.back_off(cx);
        if self.record.failures >= FAILURE_THRESHOLD {
            cx.shared.arbiter_problems.note_failed_write(what);
        }
    }

    /// Counts a failure, and delays the next request by exponential backoff with full jitter.
    fn back_off(&mut self, cx: &mut Cx<'_>) {
        let longest = self.record.poll_interval(cx.shared);
        let most =
            (longest / INITIAL_BACKOFF_DIVISOR * (1 << self.record.failures.min(5))).min(longest);
        self.record.failures = self.record.failures.saturating_add(1);
        self.record.retry_at = cx.now + cx.shared.random.up_to(most);
    }

    fn journal_vote(&self, cx: &mut Cx<'_>, before: Option<ArbiterVote>, reason: &'static str) {
        let Some(vote) = self.record.vote() else { return };
        if before.unwrap_or(ArbiterVote::Free).holder() != vote.holder() {
            let kind = EventKind::ArbiterChanged { vote, reason };
            cx.event(Event::group(self.id, self.term(), kind));
        }
    }
}

impl ArbiterRecord {
    /// Whether this very process, identified by node name and boot ID, holds the arbiter's vote.
    fn is_held_by_this_incarnation(&self, shared: &Shared) -> bool {
        match &self.vote {
            ArbiterVote::Free => false,
            ArbiterVote::Held { node, boot } => **node == *shared.my_name() && *boot == shared.boot,
        }
    }
}
