//! The voter: granted, deferred and denied votes, and renewals.

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::outputs::*;
use crate::starting_states::*;

/// Asserts that the voter refuses to vote for `other` until exactly `lease` after `from`.
fn assert_promise_lasts(rig: &Rig, other: NodeId, term: u64, from: Timestamp, lease: Duration) {
    let until = from + lease;
    let ask = |at: Timestamp| {
        let mut copy = Rig::start(config(W), 1, None, rig.now);
        copy.node = rig.node.clone();
        copy.sleep(at.since(rig.now));
        let asked = copy.ask(other, term);
        votes(&asked)
    };
    assert_eq!(ask(until), [Vote::Granted], "the promise must end at {until:?}");
    assert_eq!(ask(until - TICK), [], "the vote must be deferred just before the promise ends");
    let early = ask(until - H - TICK);
    assert!(!early.contains(&Vote::Granted), "the vote was granted during the promise");
}

#[test]
fn voter_votes_for_no_other_node_until_lease_requested_by_its_candidate_ends() {
    // The voter is free to vote, and the request names a shorter lease than the voter's own configuration.
    let mut rig = free_witness();
    let mut request = rig.vote_request(B, 6);
    request.lease = millis(2_000);
    let out = rig.request(B, Request::Vote(request));
    // The voter grants the vote, and votes for no other node for exactly the requested lease, counted from receipt.
    assert_eq!(votes(&out), [Vote::Granted]);
    assert_promise_lasts(&rig, A, 7, rig.now, millis(2_000));
}

#[test]
fn granted_vote_is_logged_with_cause_of_election() {
    let mut rig = free_witness();
    let out = rig.ask(B, 6);
    let granted = events(&out);
    assert_eq!(granted.len(), 1);
    assert_eq!(granted[0].kind, EventKind::VoteGranted { candidate: B, exception: None });
    assert_eq!(granted[0].term, Some(Term(6)));
    assert_eq!(granted[0].cause, Some(Cause::MasterSilent));
}

#[test]
fn renewed_lease_lasts_requested_time_from_receipt_of_heartbeat() {
    let mut rig = witness();
    rig.pass(millis(700));
    let out = rig.beat(A, Beat::master(TERM).lease(millis(4_000)));
    // The first heartbeat does not renew the lease, because the voter must first store the longer lease length.
    assert!(!renewed(&out));
    let out = rig.beat(A, Beat::master(TERM).lease(millis(4_000)));
    assert!(renewed(&out), "the longer lease is now on disk");
    assert_promise_lasts(&rig, B, 9, rig.now, millis(4_000));
}

#[test]
fn second_vote_for_same_process_never_shortens_its_lease() {
    // The voter grants lb-a a vote with a lease of 3 s.
    let mut rig = free_witness();
    let from = rig.now;
    rig.ask(A, 900);
    rig.pass(millis(500));
    // The same lb-a process starts a new election, and requests a shorter lease.
    let mut request = rig.vote_request(A, 901);
    request.lease = millis(1_000);
    assert_eq!(votes(&rig.request(A, Request::Vote(request))), [Vote::Granted]);
    // Other candidates must still wait for the first, longer lease to end, because lb-a may be relying on it.
    assert_promise_lasts(&rig, B, 902, from, LEASE);
}

#[test]
fn renewal_never_shortens_granted_lease() {
    // The voter grants the master a lease of 3 s.
    let mut rig = witness();
    rig.beat(A, Beat::master(TERM));
    let promised_at = rig.now;
    // A moment later, the master's next heartbeat requests a lease of only 2 s.
    rig.pass(millis(100));
    let out = rig.beat(A, Beat::master(TERM).lease(millis(2_000)));
    // The voter confirms the renewal, but stays bound until the original 3 s lease ends.
    assert!(renewed(&out));
    assert_promise_lasts(&rig, B, 9, promised_at, LEASE);
}

#[test]
fn renewal_reports_whether_previous_lease_had_expired() {
    let mut rig = witness();
    rig.pass(millis(500));
    let out = rig.beat(A, Beat::master(TERM));
    assert_eq!(beat_answer(&out).renewal, Renewal::Renewed { had_run_out: false });
    rig.pass(LEASE - TICK);
    let out = rig.beat(A, Beat::master(TERM));
    assert_eq!(beat_answer(&out).renewal, Renewal::Renewed { had_run_out: false });
    rig.pass(LEASE);
    let out = rig.beat(A, Beat::master(TERM));
    assert_eq!(beat_answer(&out).renewal, Renewal::Renewed { had_run_out: true });
}

#[test]
fn denied_vote_reports_time_left_on_lease_of_master() {
    // The voter renewed the master's lease 500 ms ago.
    let mut rig = witness();
    rig.pass(millis(500));
    // lb-b requests a vote more than one heartbeat interval before the master's lease ends.
    let out = rig.ask(B, 6);
    // The denial names its reason, the highest term seen, and the time left on the master's lease.
    let expected =
        Denial { reason: DenialReason::PromisedToMaster(A), seen: Term(6), left: millis(2_500) };
    assert_eq!(denial(&out), expected);
    assert_eq!(
        events(&out)[0].kind,
        EventKind::VoteDenied { candidate: B, reason: DenialReason::PromisedToMaster(A) }
    );
}

#[test]
fn vote_is_denied_while_promised_to_other_candidate() {
    let mut rig = free_witness();
    rig.ask(B, 6);
    // The first candidate may withdraw at any moment, so the answer to the second waits up to one heartbeat interval.
    let out = rig.ask(A, 7);
    assert_eq!(votes(&out), []);
    let denied = denial(&rig.pass(H));
    assert_eq!(denied.reason, DenialReason::PromisedToCandidate(B));
    assert_eq!(denied.left, LEASE - H);
}

#[test]
fn vote_is_deferred_if_lease_of_master_ends_within_one_interval() {
    // The lease that the voter granted to the master has 900 ms left.
    let mut rig = witness();
    rig.pass(millis(2_100));
    let out = rig.ask(B, 6);
    // The voter does not answer until the master's lease ends, and then grants the vote.
    assert_eq!(votes(&out), []);
    let out = rig.pass(millis(900) - TICK);
    assert_eq!(votes(&out), []);
    let out = rig.pass(TICK);
    assert_eq!(votes(&out), [Vote::Granted]);
}

#[test]
fn voter_delays_its_answer_to_vote_request_by_at_most_one_heartbeat_interval() {
    let mut rig = witness();
    rig.pass(millis(2_000));
    assert_eq!(votes(&rig.ask(B, 6)), [], "one interval left: the vote is deferred");
    let mut rig = witness();
    rig.pass(millis(2_000) - TICK);
    assert_eq!(votes(&rig.ask(B, 6)).len(), 1, "more than one interval left: the vote is denied");
}

#[test]
fn deferred_vote_is_denied_when_master_renews_its_lease() {
    let mut rig = witness();
    rig.pass(millis(2_100));
    rig.ask(B, 6);
    // The master's heartbeat arrives while lb-b's vote request is waiting for an answer.
    let out = rig.beat(A, Beat::master(TERM));
    // The voter renews the master's lease, and denies the waiting vote request.
    assert!(renewed(&out));
    assert_eq!(denial(&out).reason, DenialReason::PromisedToMaster(A));
    assert_eq!(denial(&out).left, LEASE);
}

#[test]
fn deferred_vote_is_granted_when_other_candidate_withdraws() {
    // The vote is promised to lb-b for another 500 ms, so lb-a's vote request has to wait.
    let mut rig = free_witness();
    rig.ask(B, 6);
    rig.pass(millis(2_500));
    assert_eq!(votes(&rig.ask(A, 7)), []);
    // When lb-b withdraws its candidacy, lb-a gets the vote immediately.
    let out = rig.withdrawing(B, release(6));
    assert_eq!(votes(&out), [Vote::Granted]);
}

#[test]
fn voter_that_delays_its_answer_replies_to_every_copy_of_vote_request() {
    let mut rig = witness();
    rig.pass(millis(2_100));
    let request = rig.vote_request(B, 6);
    rig.request(B, Request::Vote(request.clone()));
    rig.request(B, Request::Vote(request));
    let out = rig.pass(millis(900));
    assert_eq!(votes(&out), [Vote::Granted, Vote::Granted]);
}

#[test]
fn duplicate_of_granted_vote_request_does_not_extend_lease() {
    let mut rig = free_witness();
    let request = rig.vote_request(B, 6);
    rig.request(B, Request::Vote(request.clone()));
    let granted_at = rig.now;
    rig.pass(millis(400));
    let out = rig.request(B, Request::Vote(request));
    assert_eq!(votes(&out), [Vote::Granted], "the copy must get the same answer");
    assert_promise_lasts(&rig, A, 9, granted_at, LEASE);
}

#[test]
fn late_copy_of_older_vote_request_does_not_cancel_pending_newer_one() {
    // A candidate sends two vote requests, and the newer one is waiting for the master's lease to end.
    let mut rig = witness();
    rig.pass(millis(2_100));
    let older = rig.vote_request(B, 6);
    rig.request(B, Request::Vote(older.clone()));
    let newer = rig.vote_request(B, 7);
    rig.request(B, Request::Vote(newer));
    // A slow link delivers another copy of the older vote request.
    let out = rig.request(B, Request::Vote(older));
    // The copy of the older request is denied. The newer request is granted when the master's lease ends.
    assert_eq!(votes(&out).len(), 1);
    assert!(matches!(votes(&out)[0], Vote::Denied(_)));
    assert!(
        !events(&out).iter().any(|event| event.term == Some(Term(7))),
        "term 7 must stay deferred"
    );
    let out = rig.pass(millis(900));
    assert_eq!(votes(&out), [Vote::Granted]);
}

#[test]
fn duplicate_of_denied_vote_request_is_denied_for_same_reason() {
    // The voter has the highest priority, and will start its own election within one heartbeat interval.
    let mut rig = Rig::new(config(A));
    rig.beat(W, Beat::idle());
    rig.run_to(at(3_100));
    rig.beat(W, Beat::idle());
    let request = rig.vote_request(B, 6);
    // A lower-priority candidate sends the same vote request over two links.
    let first = rig.request(B, Request::Vote(request.clone()));
    let second = rig.request(B, Request::Vote(request));
    // Both denials give the same reason. `TermTooLow` for the second would make the candidate retry immediately.
    assert_eq!(denial(&first).reason, DenialReason::BetterCandidate);
    assert_eq!(denial(&second).reason, DenialReason::BetterCandidate);
}

#[test]
fn higher_term_without_winner_does_not_prevent_lease_renewal() {
    // The voter denies a vote request for term 9.
    let mut rig = witness();
    rig.ask(B, 9);
    // The voter still renews the lease of the master of term 5, because a failed candidacy deposes no master.
    assert!(renewed(&rig.beat(A, Beat::master(TERM))));
}

#[test]
fn election_won_in_higher_term_prevents_lease_renewal() {
    let mut rig = free_witness();
    rig.beat(B, Beat { elected: Some(Elected { term: Term(8), node: B }), ..Beat::idle() });
    let out = rig.beat(A, Beat::master(TERM));
    assert!(!renewed(&out));
    let elected = Some(Elected { term: Term(8), node: B });
    assert_eq!(beat_answer(&out).elected, elected, "the reply must name the newer election");
}

#[test]
fn vote_for_other_node_prevents_lease_renewal_and_is_reported_to_master() {
    let mut rig = free_witness();
    rig.ask(B, 6);
    let out = rig.beat(A, Beat::master(TERM));
    assert!(!renewed(&out));
    let promised = Promised { node: B, term: Term(6), left: LEASE };
    assert_eq!(beat_answer(&out).promised, Some(promised));
}

#[test]
fn restarted_candidate_does_not_inherit_vote_of_its_previous_process() {
    // The voter promises its vote to lb-b's first process.
    let mut rig = free_witness();
    rig.ask(B, 6);
    // After lb-b restarts, its new process is denied the vote like any other candidate.
    rig.incarnations[B.index()] = 2;
    let denied = rig.expect_denial(B, 7);
    assert_eq!(denied.reason, DenialReason::PromisedToCandidate(B));
}

#[test]
fn voter_votes_again_for_same_candidate_in_higher_term() {
    let mut rig = free_witness();
    rig.ask(B, 6);
    assert_eq!(votes(&rig.ask(B, 7)), [Vote::Granted]);
}

#[test]
fn candidate_without_priority_in_group_gets_no_vote() {
    let mut rig = standby_node();
    rig.pass(LEASE);
    assert_eq!(denial(&rig.ask(W, 6)).reason, DenialReason::NotAMember);
}

#[test]
fn ineligible_candidate_is_denied() {
    for standing in [Standing::Joining, Standing::Quarantined, Standing::Maintenance] {
        let mut rig = free_witness();
        let mut request = rig.vote_request(B, 6);
        request.rank.standing = standing;
        let out = rig.request(B, Request::Vote(request));
        assert_eq!(denial(&out).reason, DenialReason::Standing(standing));
    }
    let mut rig = free_witness();
    let mut request = rig.vote_request(B, 6);
    request.rank.standing = Standing::Probation;
    assert_eq!(votes(&rig.request(B, Request::Vote(request))), [Vote::Granted]);
}

#[test]
fn higher_ranked_node_denies_vote_to_lower_ranked_candidate_only_once() {
    // The voter is the preferred load balancer, and will start its own election within one heartbeat interval.
    let mut rig = Rig::new(config(A));
    rig.beat(W, Beat::idle());
    rig.run_to(at(3_100));
    rig.beat(W, Beat::idle());
    // The lower-priority lb-b requests the vote first, and is denied, but only once.
    assert_eq!(denial(&rig.ask(B, 6)).reason, DenialReason::BetterCandidate);
    assert_eq!(votes(&rig.ask(B, 7)), [Vote::Granted], "at most once per lost master");
}

#[test]
fn granting_vote_restarts_election_timer() {
    // The standby is about to start an election.
    let mut rig = standby_node();
    rig.pass(LEASE + millis(500));
    rig.beat(W, Beat::idle());
    // The standby votes for a peer before its own election timer fires.
    assert_eq!(votes(&rig.ask(A, 6)), [Vote::Granted]);
    let granted_at = rig.now;
    // After voting for a peer, the standby delays its own election by another full heartbeat timeout.
    let out = rig.run_to(granted_at + LEASE + SKEW_B - TICK);
    assert_eq!(requests(&out), []);
    let out = rig.pass(millis(100));
    assert_eq!(requests(&out).len(), 2);
}

#[test]
fn voter_can_vote_for_different_nodes_in_different_groups() {
    // The witness votes in two groups, and has not voted in either yet.
    let two = with(config(W), |config| {
        let mut second = config.groups[0].clone();
        second.name = "mail".into();
        config.groups.push(second);
    });
    let mut rig = Rig::new(two);
    rig.run_to(at(4_000));
    // The witness votes for lb-a in the first group.
    assert_eq!(votes(&rig.ask(A, 6)), [Vote::Granted]);
    // The witness can still vote for lb-b in the second group.
    let mut request = rig.vote_request(B, 6);
    request.group = GroupId(1);
    assert_eq!(votes(&rig.request(B, Request::Vote(request))), [Vote::Granted]);
}
