//! The candidate: starting, winning, abandoning and retrying an election.

use vipward_core::*;

use crate::fixture::*;
use crate::outputs::*;
use crate::starting_states::*;

fn denied(reason: DenialReason, seen: u64, left: std::time::Duration) -> Vote {
    Vote::Denied(Denial { reason, seen: Term(seen), left })
}

#[test]
fn election_starts_exactly_at_heartbeat_timeout() {
    // The standby received the master's last heartbeat at 10 s.
    let mut rig = standby_node();
    // The standby requests no votes until one lease plus its priority-based election delay has passed since the
    // master's last heartbeat.
    rig.run_to(at(12_500));
    rig.beat(W, Beat::idle());
    let out = rig.run_to(at(10_000) + LEASE + SKEW_B - TICK);
    assert_eq!(requests(&out), []);
    assert_eq!(rig.role(), RoleName::Backup);
    // At the heartbeat timeout, the standby requests the votes of all voters simultaneously.
    let out = rig.pass(TICK);
    let asked: Vec<NodeId> = requests(&out).into_iter().map(|(to, _)| to).collect();
    assert_eq!(asked, [A, W]);
    assert_eq!(rig.role(), RoleName::Candidate);
    assert_eq!(
        role_changes(&out),
        [(RoleName::Backup, RoleName::Candidate, Some(Cause::MasterSilent))]
    );
}

#[test]
fn vote_request_carries_term_lease_duration_config_digest_and_candidate_rank() {
    let (_, request) = candidate();
    assert!(request.term > Term(TERM));
    assert_eq!(request.lease, LEASE);
    assert_eq!(request.digest, Digest([7; 32]));
    assert_eq!(request.cause, Cause::MasterSilent);
    assert_eq!(request.evidence, None);
    assert_eq!(request.rank.priority, priority(100));
    assert_eq!(request.rank.standing, Standing::Ready);
    assert!(request.rank.preflight_ok);
}

#[test]
fn standby_extends_heartbeat_timeout_if_master_uses_longer_lease() {
    let mut rig = standby_node();
    rig.beat(A, Beat::master(TERM).lease(millis(5_000)));
    let heard_at = rig.now;
    rig.pass(millis(2_500));
    rig.beat(W, Beat::idle());
    let out = rig.run_to(heard_at + millis(5_000) + SKEW_B - TICK);
    assert_eq!(requests(&out), []);
    let out = rig.pass(TICK);
    assert_eq!(requests(&out).len(), 2);
}

#[test]
fn only_heartbeats_that_request_master_lease_reset_election_timer() {
    // The former master still has the VIPs and sends heartbeats, but no longer requests a lease.
    let mut rig = standby_node();
    let mut out = Vec::new();
    while rig.now < at(10_000) + LEASE + SKEW_B {
        out.extend(rig.run_to((rig.now + millis(500)).min(at(10_000) + LEASE + SKEW_B)));
        rig.beat(A, Beat { holds: true, ..Beat::idle() });
        rig.beat(W, Beat::idle());
    }
    // The standby starts an election despite the former master's heartbeats.
    assert!(!requests(&out).is_empty());
}

#[test]
fn master_heartbeat_ends_candidacy() {
    let (mut rig, request) = candidate();
    let out = rig.beat(A, Beat::master(TERM));
    assert_eq!(rig.role(), RoleName::Backup);
    assert_eq!(
        withdrawals(&out),
        [(A, vec![release(request.term.0)]), (W, vec![release(request.term.0)])]
    );
    // By withdrawing its candidacy, the node frees its own vote, so it can renew the master's lease.
    assert!(renewed(&out));
}

#[test]
fn node_starts_no_election_while_its_vote_is_promised_to_peer() {
    // The standby votes for a peer just before its own heartbeat timeout.
    let mut rig = standby_node();
    rig.pass(LEASE);
    rig.beat(W, Beat::idle());
    assert_eq!(votes(&rig.ask(A, 6)), [Vote::Granted]);
    // The standby starts no election for one lease, because its vote is promised to the peer.
    let out = rig.pass(LEASE - TICK);
    assert_eq!(requests(&out), []);
}

#[test]
fn lease_starts_when_votes_are_requested_not_when_they_arrive() {
    let (mut rig, request) = candidate();
    let stood_at = rig.now;
    rig.pass(millis(300));
    let out = rig.vote(W, &request, Vote::Granted);
    assert_eq!(rig.role(), RoleName::Master);
    assert_eq!(rig.group().term, request.term);
    assert!(rig.group().lease_left <= OWN_LEASE - millis(300));
    assert!(rig.now + rig.group().lease_left <= stood_at + OWN_LEASE);
    assert_eq!(
        role_changes(&out),
        [(RoleName::Candidate, RoleName::Master, Some(Cause::MasterSilent))]
    );
    // The new master immediately sends heartbeats that announce its lease.
    let beat = &beats(&out, W)[0];
    let mastered = MasterLease { term: request.term, lease: LEASE };
    assert_eq!(beat.groups[0].mastered, Some(mastered));
    assert_eq!(beats(&out, A).len(), 1);
}

#[test]
fn vote_for_different_term_or_request_is_ignored() {
    let (mut rig, request) = candidate();
    let other_term = VoteRequest { term: Term(request.term.0 - 1), ..request.clone() };
    let other_send = VoteRequest { send: SendNumber(request.send.0 - 1), ..request.clone() };
    rig.vote(W, &other_term, Vote::Granted);
    rig.vote(W, &other_send, Vote::Granted);
    assert_eq!(rig.role(), RoleName::Candidate);
}

#[test]
fn gives_up_when_quorum_has_become_impossible() {
    let (mut rig, request) = candidate();
    let vote = denied(DenialReason::PromisedToMaster(A), request.term.0, millis(2_000));
    rig.vote(W, &request, vote);
    assert_eq!(rig.role(), RoleName::Candidate, "lb-a may still grant");
    let out = rig.vote(A, &request, vote);
    assert_eq!(rig.role(), RoleName::Backup);
    assert_eq!(withdrawals(&out).len(), 2, "the candidate must withdraw immediately");
}

#[test]
fn candidate_withdraws_after_two_heartbeat_intervals_without_replies() {
    let (mut rig, _) = candidate();
    let out = rig.pass(H * 2 - TICK);
    assert_eq!(withdrawals(&out), []);
    assert_eq!(rig.role(), RoleName::Candidate);
    let out = rig.pass(TICK);
    assert_eq!(withdrawals(&out).len(), 2);
}

#[test]
fn denied_candidate_retries_when_enough_voters_are_free_to_vote_again() {
    // Both voters deny their votes, which are promised to the master for another 2 s and 2.5 s.
    let (mut rig, request) = candidate();
    let denied_at = rig.now;
    let master = DenialReason::PromisedToMaster(A);
    rig.vote(W, &request, denied(master, request.term.0, millis(2_000)));
    rig.vote(A, &request, denied(master, request.term.0, millis(2_500)));
    // The candidate needs only one vote besides its own, so it retries at most `H/8` after the first voter is free.
    rig.pass(millis(1_000));
    rig.beat(W, Beat::idle());
    let out = rig.run_to(denied_at + millis(2_000) - TICK);
    assert_eq!(requests(&out), []);
    let out = rig.run_to(denied_at + millis(2_000) + H / 8);
    assert_eq!(requests(&out).len(), 2);
}

#[test]
fn retries_immediately_if_term_was_too_low() {
    let (mut rig, request) = candidate();
    let out = rig.vote(W, &request, denied(DenialReason::TermTooLow, 900, millis(0)));
    assert_eq!(candidacy(&out).term, Term(901), "must exceed the term in the denial");
    assert_eq!(rig.role(), RoleName::Candidate);
}

#[test]
fn candidate_that_retries_in_higher_term_tells_voters_its_last_election_is_over() {
    let (mut rig, request) = candidate();
    let out = rig.vote(W, &request, denied(DenialReason::TermTooLow, 900, millis(0)));
    assert_eq!(candidacy(&out).term, Term(901));
    let reported = withdrawals(&out);
    assert_eq!(reported.len(), 2, "every voter must get the withdrawal");
    assert!(reported.iter().all(|(_, list)| list.contains(&release(request.term.0))));
}

#[test]
fn colliding_candidate_backs_off_randomly_up_to_one_lease() {
    // In every round, both voters have already promised their votes to a rival candidate.
    let (mut rig, mut request) = candidate();
    for _ in 0..8 {
        let rival = DenialReason::PromisedToCandidate(A);
        let seen = request.term.0;
        rig.vote(W, &request, denied(rival, seen, millis(100)));
        rig.vote(A, &request, denied(rival, seen, millis(100)));
        let failed_at = rig.now;
        request = run_until_election(&mut rig);
        // The candidate starts a new election within one lease after the votes granted to its rival have expired.
        let waited = rig.now.since(failed_at);
        assert!(waited >= millis(100), "{waited:?}");
        assert!(waited <= millis(200) + LEASE, "{waited:?}");
    }
}

#[test]
fn random_backoff_is_determined_by_seed() {
    let wait = |seed: u64| {
        let mut rig = standby_node();
        rig.held = None;
        // Restart the node with the given seed.
        let config = std::sync::Arc::clone(&rig.config);
        rig.node = Node::new(config, rig.me(), seed, rig.disk.clone(), rig.now);
        rig.beat(W, Beat::idle());
        let request = run_until_election(&mut rig);
        let rival = DenialReason::PromisedToCandidate(A);
        rig.vote(W, &request, denied(rival, request.term.0, millis(0)));
        rig.vote(A, &request, denied(rival, request.term.0, millis(0)));
        let failed_at = rig.now;
        loop {
            let next = rig.node.next_deadline();
            let out = rig.run_to(next);
            if !requests(&out).is_empty() {
                return rig.now.since(failed_at);
            }
        }
    };
    assert_eq!(wait(1), wait(1));
    let waits: Vec<_> = (1..6).map(wait).collect();
    assert!(waits.iter().any(|other| *other != waits[0]), "{waits:?}");
}

#[test]
fn candidate_withdraws_for_higher_ranked_rival_and_votes_for_it_in_next_term() {
    let (mut rig, request) = candidate();
    // A higher-ranked rival asks for a vote in the term of this node's candidacy. This node denies the vote, but
    // withdraws.
    let out = rig.ask(A, request.term.0);
    assert_eq!(rig.role(), RoleName::Backup, "the lower-ranked candidate must withdraw");
    assert_eq!(denial(&out).reason, DenialReason::TermTooLow);
    // The higher-ranked candidate gets the vote when it requests the next term.
    assert_eq!(votes(&rig.ask(A, request.term.0 + 1)), [Vote::Granted]);
}

#[test]
fn candidate_does_not_withdraw_for_lower_ranked_rival() {
    let mut rig = Rig::new(config(A));
    rig.beat(W, Beat::idle());
    let request = run_until_election(&mut rig);
    let out = rig.ask(B, request.term.0 + 1);
    assert_eq!(rig.role(), RoleName::Candidate);
    assert_eq!(votes(&out), [], "the vote is deferred, because this candidacy may fail");
}

#[test]
fn master_that_lost_quorum_needs_new_election_when_quorum_returns() {
    // A former master that lost its quorum, but still has the VIPs, gets replies from its peers again.
    let mut rig = holding();
    rig.answering = vec![B, W];
    let out = rig.pass(H * 2);
    let request = candidacy(&out);
    assert_eq!(rig.role(), RoleName::Holding, "the node keeps serving during the election");
    assert_eq!(request.cause, Cause::MajorityRegained);
    rig.vote(W, &request, Vote::Granted);
    assert_eq!(rig.role(), RoleName::Master);
}

#[test]
fn first_election_waits_for_reachable_quorum() {
    // The node starts while no peer is reachable.
    let mut rig = Rig::new(config(A));
    let out = rig.run_to(at(20_000));
    assert_eq!(requests(&out), []);
    assert_eq!(rig.node.status(rig.now).standing, Standing::Joining);
    // Once one peer responds, the node becomes ready, logs the change and starts an election.
    let out = rig.beat(W, Beat::idle());
    let (from, to) = (Standing::Joining, Standing::Ready);
    let reason = "the cluster is new and has no reference configuration yet".into();
    let changed = EventKind::StandingChanged { from, to, reason };
    assert!(events(&out).iter().any(|event| event.kind == changed));
    assert_eq!(run_until_election(&mut rig).cause, Cause::Startup);
}

#[test]
fn witness_never_starts_election() {
    let mut rig = witness();
    let mut out = Vec::new();
    for _ in 0..20 {
        out.extend(rig.pass(H));
        rig.beat(B, Beat::idle());
    }
    assert_eq!(requests(&out), []);
    assert_eq!(calls(&out), [], "a witness makes no cloud calls");
}

#[test]
fn just_restarted_candidate_cannot_vote_for_itself() {
    // The standby restarts, and detects 100 ms later that the master has crashed.
    let mut rig = standby_node();
    rig.restart();
    rig.beat(W, Beat::idle());
    rig.beat(A, Beat::master(TERM));
    rig.pass(millis(100));
    let out = rig.connection_refused(A, LINK);
    // The restarted candidate cannot vote for itself yet, so the witness's vote does not make a quorum.
    let request = candidacy(&out);
    rig.vote(W, &request, Vote::Granted);
    assert_eq!(rig.role(), RoleName::Candidate);
    // The vote of lb-a, added to the witness's, completes the quorum.
    rig.vote(A, &request, Vote::Granted);
    assert_eq!(rig.role(), RoleName::Master);
}
