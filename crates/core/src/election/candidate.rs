//! Candidates and voters of one group.
//!
//! A voter that denies its vote reports when it will be free to vote, and the candidate retries as soon as enough
//! voters are free. If the only problem was too low a term, the candidate retries immediately. A long random delay is
//! used only when simultaneous candidates have split the vote.

use std::time::Duration;

use vipward_faults::fault;

use crate::cluster::shared::{Cx, Shared};
use crate::election::candidate_order::{CandidateDelay, ElectionWait};
use crate::election::eligibility::ConsistencyRejection;
use crate::election::group::{Candidacy, Group, KnownMaster, Mastership, RenewedPromise, Role};
use crate::election::voter::{CachedDenial, DeferredVote, Promise, Reservation};
use crate::protocol::event::{Event, EventKind};
use crate::protocol::message::{
    Answer, Denial, DenialReason, Rank, Request, Vote, VoteAnswer, VoteRequest, Withdrawal,
    WithdrawalKind,
};
use crate::protocol::output::Output;
use crate::protocol::reference::Exception;
use crate::protocol::status::Failover;
use crate::protocol::timing::{Timing, own_lease};
use crate::protocol::types::{BootId, Cause, Elected, NodeId, RequestId, Term, Timestamp};

/// Maximum number of copies of one deferred vote request that are answered. A candidate sends a copy on each link.
const MAX_REQUEST_COPIES: usize = 8;

/// A voter's current decision on a vote request.
enum Decision {
    Grant(Option<Exception>),
    Deny(DenialReason, Duration),
    /// Defer the answer, because the reason to deny the vote ends by the given time.
    Wait(DenialReason, Timestamp),
}

impl Group {
    /// Starts an election if one is due.
    pub(crate) fn start_election_if_due(&mut self, cx: &mut Cx<'_>) {
        if self.election_starts_at(cx.shared).is_some_and(|at| at <= cx.now) {
            self.start_election(cx);
        }
    }

    /// Starts an election: votes for this node, and requests the votes of all peers in parallel.
    fn start_election(&mut self, cx: &mut Cx<'_>) {
        let Some(rank) = self.own_rank(cx.shared) else { return };
        let (me, boot) = (cx.shared.config.me, cx.shared.boot);
        let term = self.next_term();
        let arbiter = self.arbiter_vote(cx.shared);
        let sent = cx.shared.new_send(cx.now);
        let nodes = cx.shared.config.nodes.len();
        let cause = match self.role {
            Role::Holding(_) => Cause::MajorityRegained,
            Role::None | Role::Backup | Role::Master(_) => self.wait.cause,
        };
        let evidence = self.wait.evidence;
        let detect = self.master.map(|master| cx.now.since(master.last_seen_at));

        let mut granted = vec![false; nodes];
        if !cx.shared.is_in_voting_delay(cx.now) {
            self.voter.grant(cx.now, me, boot, (term, sent.lease, sent.number));
            if let Some(own) = granted.get_mut(me.index()) {
                *own = true;
            }
        }
        self.voter.seen = self.voter.seen.max(term);

        let denied = vec![None; nodes];
        let candidacy = Candidacy { term, sent, rank, cause, granted, arbiter, denied, detect };
        self.change_role(cx, cause, "started an election", |group, _| {
            group.candidacy = Some(candidacy);
        });

        let request = VoteRequest {
            send: sent.number,
            group: self.id,
            term,
            lease: sent.lease,
            rank,
            digest: cx.shared.digest(),
            reference: cx.shared.consistency.reference(),
            exception: self.eligible_from(cx.shared).and_then(|(_, exception)| exception),
            cause,
            evidence,
        };
        for to in cx.shared.config.clone().peers() {
            cx.out.push(Output::Send { to, request: Request::Vote(request.clone()) });
        }
        self.count_votes(cx);
    }

    /// Handles the answer to a vote request.
    pub(crate) fn on_vote_answer(&mut self, cx: &mut Cx<'_>, from: NodeId, answer: &VoteAnswer) {
        let current = self
            .candidacy
            .as_mut()
            .filter(|c| (c.term, c.sent.number) == (answer.term, answer.send));
        let Some(candidacy) = current else {
            return; // The candidacy has already ended.
        };

        match answer.vote {
            Vote::Granted => {
                if let Some(granted) = candidacy.granted.get_mut(from.index()) {
                    *granted = true;
                }
            }
            Vote::Denied(denial) => {
                if let Some(denied) = candidacy.denied.get_mut(from.index()) {
                    *denied = Some((cx.now, denial));
                }
                self.voter.seen = self.voter.seen.max(denial.seen);
                let won = candidacy.has_majority(cx.shared);
                if denial.reason == DenialReason::TermTooLow && !won {
                    // Retry immediately in a higher term, without waiting for the remaining voters.
                    self.fail_candidacy(cx);
                    return;
                }
            }
        }

        self.count_votes(cx);
    }

    /// Completes the candidacy if it has won, can no longer win, or has timed out.
    #[fault(LateGrantCounts: in_time = true)]
    pub(crate) fn count_votes(&mut self, cx: &mut Cx<'_>) {
        let Some(candidacy) = &self.candidacy else { return };
        let granted = candidacy.has_majority(cx.shared);
        // Votes count only until the lease that they grant would expire.
        let lease_until = candidacy.sent.at + own_lease(candidacy.sent.lease);
        let in_time = cx.now < lease_until;
        if granted && in_time {
            self.win(cx);
            return;
        }

        let muted = cx.shared.is_in_voting_delay(candidacy.sent.at);
        // Do not wait for unresponsive voters if the arbiter could vote instead.
        let silent = |voter| cx.shared.config.arbiter.is_some() && !cx.shared.may_answer(voter);
        let possible = cx.shared.electorate.is_majority(
            |voter| {
                let own = voter == cx.shared.config.me;
                let is_lost = if own { muted } else { silent(voter) };
                candidacy.has_grant_of(voter) || !is_lost && !candidacy.is_denied_by(voter)
            },
            candidacy.arbiter.is_some(),
        );
        if !possible || cx.now >= self.candidacy_ends_at(cx.shared).unwrap_or(cx.now) {
            self.fail_candidacy(cx);
        }
    }

    /// When this node's election times out: after two heartbeat intervals, or earlier if the requested lease would end.
    pub(crate) fn candidacy_ends_at(&self, shared: &Shared) -> Option<Timestamp> {
        let candidacy = self.candidacy.as_ref()?;
        let longest = (shared.interval() * 2).min(own_lease(candidacy.sent.lease));
        Some(candidacy.sent.at + longest)
    }

    /// Withdraws a candidacy that has no quorum, and schedules the next attempt (rule: failed candidacy).
    fn fail_candidacy(&mut self, cx: &mut Cx<'_>) {
        let Some(candidacy) = self.candidacy.clone() else { return };
        self.withdraw_candidacy(cx, "no majority of votes");

        let interval = cx.shared.interval();
        let muted = cx.shared.voting_delay_until.left(cx.now);
        let outdated = candidacy
            .denied
            .iter()
            .flatten()
            .any(|(_, denial)| denial.reason == DenialReason::TermTooLow);
        let answered = |voter: NodeId| {
            let denial = candidacy.denied.get(voter.index()).and_then(Option::as_ref);
            voter == cx.shared.config.me
                || candidacy.has_grant_of(voter)
                || denial.is_some_and(|(_, it)| it.reason != DenialReason::NotAMember)
        };
        let reached =
            outdated || cx.shared.electorate.is_majority(answered, cx.shared.has_arbiter());
        self.unanswered_at = (!reached).then_some(candidacy.sent.at);

        let free_in = |voter: NodeId| {
            Some(match candidacy.denied.get(voter.index())? {
                _ if voter == cx.shared.config.me => muted,
                _ if candidacy.has_grant_of(voter) => Duration::ZERO,
                Some((at, denial)) => match denial.reason {
                    DenialReason::TermTooLow | DenialReason::Withdrawn => Duration::ZERO,
                    DenialReason::Muted
                    | DenialReason::PromisedToMaster(_)
                    | DenialReason::PromisedToCandidate(_)
                    | DenialReason::Reserved(_)
                    | DenialReason::BetterCandidate
                    | DenialReason::Standing(_)
                    | DenialReason::Digest
                    | DenialReason::ReferenceHeard(_)
                    | DenialReason::NotAMember
                    | DenialReason::LeaseNotDurable => {
                        denial.left.saturating_sub(cx.now.since(*at))
                    }
                },
                // This voter did not answer. Wait one heartbeat interval for it, but not if a different voter rejected
                // the term as too low.
                None if outdated => Duration::ZERO,
                None => interval,
            })
        };

        let muted = |voter: NodeId| match candidacy.denied.get(voter.index()) {
            Some(Some((_, denial))) => denial.reason == DenialReason::Muted,
            Some(None) | None => true,
        };
        self.record.is_needed = cx.shared.config.arbiter.is_some()
            && !outdated
            && cx.shared.config.peers().all(|voter| !candidacy.has_grant_of(voter) && muted(voter));
        let arbiter = (self.record.is_needed && cx.shared.has_arbiter()).then_some(Duration::ZERO);
        let quorum_free = cx.shared.electorate.within(free_in, arbiter).unwrap_or(interval);

        let denials = || candidacy.denied.iter().flatten().map(|(_, denial)| denial.reason);
        let collided =
            denials().any(|reason| matches!(reason, DenialReason::PromisedToCandidate(_)));
        let pause = if collided {
            self.collisions = self.collisions.saturating_add(1).min(8);
            let most = (interval * (1 << self.collisions) / 2).min(cx.shared.lease());
            cx.shared.random.up_to(most)
        } else if outdated && quorum_free.is_zero() {
            Duration::ZERO
        } else {
            cx.shared.random.up_to(interval / 8)
        };
        self.retry_at = cx.now + quorum_free + pause;
    }

    /// Withdraws the candidacy, if any. Granted votes are released, and later ones are ignored.
    pub(crate) fn withdraw_candidacy(&mut self, cx: &mut Cx<'_>, reason: &'static str) {
        let Some(candidacy) = &self.candidacy else { return };
        let (term, cause) = (candidacy.term, candidacy.cause);
        self.change_role(cx, cause, reason, |group, _| group.candidacy = None);
        self.voter.release(cx.shared.config.me, cx.shared.boot, term);
        self.queue_withdrawal(
            cx,
            Withdrawal { group: self.id, term, kind: WithdrawalKind::Release },
        );
    }

    /// Becomes master after a quorum has voted. The lease counts from before the vote request was sent.
    #[fault(ReturnClaimsAgain: returned = false)]
    fn win(&mut self, cx: &mut Cx<'_>) {
        let Some(candidacy) = self.candidacy.take() else { return };
        let Candidacy { term, sent, cause, granted, arbiter, detect, .. } = candidacy.clone();
        self.candidacy = Some(candidacy); // `change_role` derives the previous role from it.

        let me = cx.shared.config.me;
        let returned = self.is_reserved_for(cx.now, me);
        let renewed = RenewedPromise {
            send: sent.number,
            sent_at: sent.at,
            last_seen_at: cx.now,
            until: sent.at + own_lease(sent.lease),
        };
        let renewals = granted.iter().map(|granted| granted.then_some(renewed)).collect();
        let last_known = self.elected;
        let previous_term = Some(self.term()).filter(|it| *it != Term::default());
        let from = self.last_winner();

        self.change_role(cx, cause, "elected by a majority", |group, _| {
            group.candidacy = None;
            let since = sent.number;
            group.role = Role::Master(Mastership { term, cause, since, renewals, arbiter });
        });
        self.learn_elected(cx, Elected { term, node: me });

        self.evacuation.note_election(cause);
        self.collisions = 0;
        self.denied_for_better = false;
        self.record.is_needed = false;
        self.master = None;
        self.wait = ElectionWait::for_heartbeat_timeout(cx);

        self.ownership.begin_failover(Failover {
            group: self.id,
            term,
            previous_term,
            // If every node that knew the previous master has restarted, use the VIPs' owner in the cloud instead.
            from: from.or_else(|| previous_term.and(self.ownership.previous_owner(me))),
            to: me,
            cause: Some(cause),
            detect,
            elect: Some(cx.now.since(sent.at)),
            claim: None,
            verify: None,
            at: cx.now,
        });
        cx.shared.beat_now = true;

        // If this node was the last master, or knows of none, it only verifies the addresses that it appears to own.
        // Otherwise it claims them all (rule: reads only verify).
        let verify_only = last_known.is_none_or(|it| it.node == me);
        self.ownership.mastership_won(cx.shared, cx.now, verify_only);
        if returned {
            self.ownership.cancel_failover(); // Resuming after a planned restart is not a failover.
            self.ownership.resume_reserved_role(cx.now);
        }
        self.begin_attempt(cx);
    }

    /// The winner of the latest known election. If this node missed that election, the arbiter record may have shown it.
    fn last_winner(&self) -> Option<NodeId> {
        let evidence = self.record.last_peer_vote.into_iter().chain(self.elected);
        let latest = evidence.max_by_key(|it| it.term)?;
        (latest.term >= self.term()).then_some(latest.node)
    }

    /// Handles a candidate's vote request.
    pub(crate) fn on_vote_request(
        &mut self,
        cx: &mut Cx<'_>,
        from: (NodeId, BootId),
        id: RequestId,
        request: VoteRequest,
    ) {
        let (node, boot) = from;
        cx.shared.record_lease(cx.now, request.lease);

        if self.voter.has_granted(cx.now, node, boot, (request.term, request.lease)) {
            answer(cx, id, &request, Vote::Granted); // A duplicate of a granted request.
            return;
        }

        if let Some(waiting) = self.voter.waiting.iter_mut().find(|waiting| {
            (waiting.from, waiting.boot, waiting.request.send) == (node, boot, request.send)
        }) {
            if waiting.ids.len() < MAX_REQUEST_COPIES {
                waiting.ids.push(id);
            }
            return;
        }

        let repeated = self
            .voter
            .denied
            .iter()
            .find(|it| (it.node, it.boot, it.send) == (node, boot, request.send));
        if let Some(CachedDenial { reason, until, .. }) = repeated {
            // Every copy of a request gets the same answer, so that the candidate sees a single reason.
            let left = until.left(cx.now);
            let denial = Denial { reason: *reason, seen: self.voter.seen, left };
            answer(cx, id, &request, Vote::Denied(denial));
            return;
        }

        let overtaken = self.voter.waiting.iter().any(|waiting| {
            (waiting.from, waiting.boot) == (node, boot) && waiting.request.send > request.send
        });
        if overtaken {
            let (reason, left) = (DenialReason::Withdrawn, Duration::ZERO);
            let denial = Denial { reason, seen: self.voter.seen, left };
            answer(cx, id, &request, Vote::Denied(denial));
            return;
        }

        if self.candidacy.as_ref().is_some_and(|own| request.rank > own.rank) {
            self.withdraw_candidacy(cx, "a higher-ranked candidate started an election");
            self.retry_at = cx.now + cx.shared.interval() * 2; // Let the better candidate finish.
        }

        if let Some(evidence) = request.evidence
            && cx.shared.config.timing.crash_detection
            && evidence.node != cx.shared.config.me
            && !cx.shared.is_dead(evidence.node, evidence.boot)
        {
            cx.out.push(Output::Probe { peer: evidence.node });
        }

        let until = cx.now + cx.shared.interval();
        // A candidate's newer vote request replaces its earlier one, whose answer this node had deferred.
        self.deny_deferred(cx, node, None);
        self.voter.waiting.push(DeferredVote { from: node, boot, request, ids: vec![id], until });
        self.answer_deferred(cx);
    }

    /// Answers every deferred vote request that has timed out or can now be decided.
    pub(crate) fn answer_deferred(&mut self, cx: &mut Cx<'_>) {
        let mut index = 0;
        while let Some(waiting) = self.voter.waiting.get(index) {
            let late = waiting.until <= cx.now;
            let vote = match self.decide(cx.shared, waiting) {
                Decision::Wait(_, _) if !late => {
                    index += 1;
                    continue;
                }
                Decision::Grant(exception) => Ok(exception),
                Decision::Deny(reason, left) => Err((reason, left)),
                Decision::Wait(reason, until) => Err((reason, until.left(cx.now))),
            };

            let waiting = self.voter.waiting.remove(index);
            match vote {
                Ok(exception) => self.grant(cx, &waiting, exception),
                Err((reason, left)) => self.deny(cx, &waiting, reason, left),
            }
        }
    }

    /// When a deferred vote request must next be evaluated.
    pub(crate) fn deferred_deadline(&self, shared: &Shared) -> Timestamp {
        let next = self.voter.waiting.iter().map(|waiting| match self.decide(shared, waiting) {
            Decision::Wait(_, until) => until.min(waiting.until),
            Decision::Grant(_) | Decision::Deny(..) => shared.now,
        });
        next.min().unwrap_or(Timestamp::NEVER)
    }

    #[fault(AnyoneLeads: member = true)]
    #[fault(VotesWithoutList: listed = true)]
    #[fault(PlaceOverridesPromise: own = true)]
    #[fault(GrantIgnoresPromise: other = None)]
    #[fault(GrantAnyTerm: late = false)]
    fn decide(&self, shared: &Shared, waiting: &DeferredVote) -> Decision {
        let DeferredVote { from, boot, request, .. } = waiting;
        let (now, interval) = (shared.now, shared.interval());
        let wait = |reason, until: Timestamp| {
            if until.left(now) <= interval {
                Decision::Wait(reason, until)
            } else {
                Decision::Deny(reason, until.left(now))
            }
        };

        let member = shared.config.priority(self.id, *from).is_some();
        if !member {
            return Decision::Deny(DenialReason::NotAMember, Duration::ZERO);
        }
        if !shared.electorate.has(*from) {
            return Decision::Deny(DenialReason::NotAMember, interval);
        }
        let listed = shared.members.agreed;
        if !listed {
            return Decision::Wait(DenialReason::NotAMember, waiting.until);
        }
        if shared.is_in_voting_delay(now) {
            return wait(DenialReason::Muted, shared.voting_delay_until);
        }

        // When a master returns from a planned restart, the lease granted to its old process does not block this vote.
        let returns = |promise: &Promise| {
            let own = promise.node == *from;
            own && self.is_reserved_for(now, *from)
        };
        let other = self.voter.promised_to_other(now, *from, *boot);
        if let Some(promise) = other.filter(|promise| !returns(promise)) {
            let elected = self.elected.is_some_and(|elected| elected.term >= promise.term);
            let reason = if elected {
                DenialReason::PromisedToMaster(promise.node)
            } else {
                DenialReason::PromisedToCandidate(promise.node)
            };
            let evident = request.evidence.is_some_and(|evidence| {
                (evidence.node, evidence.boot) == (promise.node, promise.boot)
                    && evidence.node != shared.config.me
                    && shared.config.timing.crash_detection
            });
            // This node's vote is promised to a different node. Defer the answer, because that node may soon withdraw,
            // resign or be proven dead (rule: deferred vote).
            if evident || !elected || request.cause.is_resignation() {
                return Decision::Wait(reason, promise.until);
            }
            return wait(reason, promise.until);
        }

        if let Some(reserved) = self.voter.reserved_for_other(now, *from) {
            return wait(DenialReason::Reserved(reserved.successor), reserved.until);
        }
        if let Some(reserved_role) =
            self.active_reservation(now).filter(|reserved_role| reserved_role.node != *from)
        {
            let reason = DenialReason::Reserved(reserved_role.node);
            // The restarting master may have given up its reserved role in a message that has not arrived yet.
            if request.cause.is_resignation() {
                return Decision::Wait(reason, reserved_role.until);
            }
            return wait(reason, reserved_role.until);
        }

        let late = request.term <= self.voter.seen;
        if late {
            return Decision::Deny(DenialReason::TermTooLow, Duration::ZERO);
        }

        let exception = match self.check_candidate(shared, *from, request) {
            Ok(exception) => exception,
            // Defer the vote, because the consistency check's reason to reject the candidate may be about to expire.
            Err(ConsistencyRejection { reason, until: Some(until) }) => {
                return Decision::Wait(reason, until);
            }
            Err(ConsistencyRejection { reason, until: None }) => {
                return Decision::Deny(reason, interval);
            }
        };

        if let Some(better) = self.better_candidacy_at(shared, *from, request.rank) {
            return Decision::Deny(DenialReason::BetterCandidate, better.left(now) + interval / 4);
        }

        if request.lease > Timing::longest_lease() {
            return Decision::Deny(DenialReason::LeaseNotDurable, interval);
        }
        if request.lease > shared.durable_lease() {
            return Decision::Wait(DenialReason::LeaseNotDurable, waiting.until);
        }

        Decision::Grant(exception)
    }

    /// When a better node is expected to start its election, if that is a reason to deny the vote
    /// (rule: better candidate).
    ///
    /// A voter denies a vote this way only once after each loss of a master, so that it cannot block other candidates
    /// forever.
    fn better_candidacy_at(&self, shared: &Shared, from: NodeId, rank: Rank) -> Option<Timestamp> {
        let soon = shared.now + shared.interval();
        if self.denied_for_better {
            return None;
        }
        if self.overlooks_better_standby(shared, from, rank) {
            return Some(soon);
        }

        self.own_rank(shared).filter(|own| *own > rank)?;
        self.election_starts_at(shared).filter(|at| *at <= soon)
    }

    fn grant(&mut self, cx: &mut Cx<'_>, waiting: &DeferredVote, exception: Option<Exception>) {
        let DeferredVote { from, boot, request, ids, .. } = waiting;
        self.voter.grant(cx.now, *from, *boot, (request.term, request.lease, request.send));
        self.voted = Some((request.term, request.cause));
        let interval = request.lease.max(cx.shared.lease());
        self.wait =
            ElectionWait { from: cx.now, interval, order: CandidateDelay::Skew, ..self.wait };
        if self.wait.cause != Cause::Startup {
            self.wait.cause = Cause::MasterSilent;
        }
        self.wait.evidence = None;
        let kind = EventKind::VoteGranted { candidate: *from, exception };
        let mut event = Event::group(self.id, request.term, kind);
        event.cause = Some(request.cause);
        cx.event(event);
        for id in ids {
            answer(cx, *id, request, Vote::Granted);
        }
    }

    fn deny(
        &mut self,
        cx: &mut Cx<'_>,
        waiting: &DeferredVote,
        reason: DenialReason,
        left: Duration,
    ) {
        let DeferredVote { from, boot, request, ids, .. } = waiting;
        if reason == DenialReason::BetterCandidate {
            self.denied_for_better = true;
        }

        self.voter.seen = self.voter.seen.max(request.term);
        self.voter.denied.retain(|denied| denied.node != *from);
        let (node, boot, send) = (*from, *boot, request.send);
        self.voter.denied.push(CachedDenial { node, boot, send, reason, until: cx.now + left });

        let kind = EventKind::VoteDenied { candidate: *from, reason };
        let mut event = Event::group(self.id, request.term, kind);
        event.cause = Some(request.cause);
        cx.event(event);

        let denial = Denial { reason, seen: self.voter.seen, left };
        for id in ids {
            answer(cx, *id, request, Vote::Denied(denial));
        }
    }

    /// Denies the deferred vote requests of `node`, limited to terms up to `up_to` if that is given.
    fn deny_deferred(&mut self, cx: &mut Cx<'_>, node: NodeId, up_to: Option<Term>) {
        let withdrawn = |waiting: &DeferredVote| {
            waiting.from == node && up_to.is_none_or(|term| waiting.request.term <= term)
        };
        while let Some(index) = self.voter.waiting.iter().position(withdrawn) {
            let waiting = self.voter.waiting.remove(index);
            self.deny(cx, &waiting, DenialReason::Withdrawn, Duration::ZERO);
        }
    }

    /// Handles a peer's message that it has withdrawn its candidacy or resigned as master.
    pub(crate) fn on_withdrawal(
        &mut self,
        cx: &mut Cx<'_>,
        from: (NodeId, BootId),
        withdrawal: Withdrawal,
    ) {
        let (node, boot) = from;
        let term = withdrawal.term;
        // The message that withdraws a candidacy may arrive before that candidacy's vote request. Recording the term
        // ensures that the request is then denied.
        self.deny_deferred(cx, node, Some(term));
        self.voter.seen = self.voter.seen.max(term);

        match withdrawal.kind {
            WithdrawalKind::Release => self.voter.release(node, boot, term),
            WithdrawalKind::Resign { successor, cause } => {
                if self.candidacy.as_ref().is_some_and(|own| own.term <= term) {
                    self.withdraw_candidacy(cx, "the master of a higher term resigned");
                }
                // A master can resign before its first heartbeat has announced its election. A node that names itself
                // as the successor speaks for a restarting master instead.
                if successor != Some(node) {
                    self.learn_elected(cx, Elected { term, node });
                }

                let news = self.voter.resign(node, boot, term);
                if news {
                    self.note_cause(cx.shared, term, cause, successor);
                }
                if news && term >= self.term() {
                    self.on_resignation(cx, node, successor, cause);
                }
            }
        }
    }

    pub(crate) fn on_resignation(
        &mut self,
        cx: &mut Cx<'_>,
        from: NodeId,
        successor: Option<NodeId>,
        cause: Cause,
    ) {
        let me = cx.shared.config.me;
        let lease = cx.shared.lease();

        self.denied_for_better = false;
        self.retry_at = cx.now;
        self.voter.reserved = None;

        let (interval, order) = match successor {
            Some(successor) if successor == me => (Duration::ZERO, CandidateDelay::First),
            Some(successor) => {
                let until = cx.now + lease;
                self.voter.reserved = Some(Reservation { successor, until });
                (lease, CandidateDelay::AfterSuccessor { former: from })
            }
            None => (Duration::ZERO, CandidateDelay::Position { without: from }),
        };
        if matches!(self.role, Role::Backup) {
            self.wait = ElectionWait { from: cx.now, interval, order, cause, evidence: None };
        }
    }

    /// Handles a peer's proven crash by freeing any vote promised to it. If it was master, the best candidate starts an
    /// election immediately.
    #[fault(CrashIgnored = ())]
    #[fault(CrashEndsHold: restarts = {
        self.voter.reserved_role.take_if(|_| restarts);
        false
    })]
    pub(crate) fn on_crash(&mut self, cx: &mut Cx<'_>, node: NodeId, boot: BootId) {
        self.record.crashed_at = Some(cx.now);
        let holder = self.voter.promise.filter(|p| (p.node, p.boot) == (node, boot));
        let closes = self.allow_rule.crash_grace(cx.shared.interval());
        self.voter.forget(node, boot, closes.map(|after| cx.now + after));

        let restarts = self.is_reserved_for(cx.now, node);
        if restarts {
            return; // The master announced this restart.
        }

        let was_master = self.master.is_some_and(|m: KnownMaster| (m.node, m.boot) == (node, boot));
        if !matches!(self.role, Role::Backup) || !(was_master || holder.is_some()) {
            return;
        }
        let resigned = self.master.is_some_and(|m| m.term <= self.voter.resigned);

        if was_master && !resigned {
            self.retry_at = cx.now;
            self.wait = ElectionWait {
                from: cx.now,
                interval: Duration::ZERO,
                order: CandidateDelay::Position { without: node },
                cause: Cause::MasterCrashed,
                evidence: Some(crate::protocol::message::CrashEvidence { node, boot }),
            };
        }
    }
}

fn answer(cx: &mut Cx<'_>, id: RequestId, request: &VoteRequest, vote: Vote) {
    let answer = VoteAnswer { send: request.send, group: request.group, term: request.term, vote };
    cx.out.push(Output::Answer { id, answer: Answer::Vote(answer) });
}
