//! Voters, and the candidate itself, compare the candidate's configuration digest with that of the reference
//! configuration (rule: digest check).

use vipward_core::*;

use crate::fixture::*;
use crate::outputs::*;
use crate::rejoin_fixture::*;
use crate::starting_states::*;

/// A voter that is free to vote and knows the reference configuration. Only `lb-b` is reachable.
fn voter(config: Config) -> Rig {
    let mut rig = Rig::new(config);
    rig.reference = Some(reference(REFERENCE_TERM, 0, OURS));
    rig.run_to(at(3_000) + LEASE);
    rig.beat(B, Beat { digest: OTHER, ..Beat::idle() });
    rig
}

/// A vote request from `lb-b` with this eligibility state, configuration digest and consistency-check exception.
fn request(
    rig: &mut Rig,
    standing: Standing,
    digest: Digest,
    exception: Option<Exception>,
) -> VoteRequest {
    let mut request = rig.vote_request(B, 0);
    request.term = Term(100 + request.send.0); // Higher than all earlier terms.
    request.rank.standing = standing;
    request.rank.reference = digest == OURS;
    (request.digest, request.exception) = (digest, exception);
    request
}

/// Delivers the request and returns the vote, waiting for it if it is deferred.
fn vote(rig: &mut Rig, request: VoteRequest) -> (Vote, Vec<Output>) {
    let mut out = rig.request(B, Request::Vote(request));
    if votes(&out).is_empty() {
        out.extend(rig.pass(H));
    }
    (votes(&out)[0], out)
}

fn denied(rig: &mut Rig, request: VoteRequest) -> DenialReason {
    match vote(rig, request).0 {
        Vote::Denied(denial) => denial.reason,
        Vote::Granted => panic!("granted"),
    }
}

fn granted(out: &[Output]) -> Option<Exception> {
    let mut granted = events(out).into_iter().filter_map(|event| {
        if let EventKind::VoteGranted { exception, .. } = event.kind {
            return Some(exception);
        }
        None
    });
    granted.next().expect("granted")
}

#[test]
fn candidate_with_reference_config_gets_vote() {
    for standing in [Standing::Ready, Standing::Probation] {
        let mut rig = voter(config(W));
        let request = request(&mut rig, standing, OURS, None);
        let out = rig.request(B, Request::Vote(request));
        assert_eq!(votes(&out), [Vote::Granted], "the vote must not be deferred");
        assert_eq!(granted(&out), None);
    }
}

#[test]
fn candidate_that_is_ineligible_or_has_different_config_gets_no_vote() {
    let mut rig = voter(config(W));
    let of_ready = request(&mut rig, Standing::Ready, OTHER, None);
    assert_eq!(denied(&mut rig, of_ready), DenialReason::Digest);
    for standing in [Standing::Joining, Standing::Maintenance, Standing::Quarantined] {
        for exception in [None, Some(Exception::Drift), Some(Exception::LastResort)] {
            for digest in [OURS, OTHER] {
                let mut rig = voter(config(W));
                let request = request(&mut rig, standing, digest, exception);
                assert_eq!(denied(&mut rig, request), DenialReason::Standing(standing));
            }
        }
    }
}

#[test]
fn any_config_gets_vote_while_cluster_has_no_reference_config() {
    let mut rig = free_witness();
    let request = request(&mut rig, Standing::Ready, OTHER, None);
    assert_eq!(vote(&mut rig, request).0, Vote::Granted);
}

#[test]
fn voter_uses_newest_reference_config_known_to_it_or_to_candidate() {
    // The candidate knows a newer reference configuration than the voter, and does not match it.
    let mut rig = voter(config(W));
    let mut newer = request(&mut rig, Standing::Ready, OURS, None);
    newer.reference = Some(reference(REFERENCE_TERM + 1, 0, OTHER));
    assert_eq!(denied(&mut rig, newer), DenialReason::Digest);
    // The candidate knows a newer reference configuration than the voter, and matches it.
    let mut rig = voter(config(W));
    let mut newer = request(&mut rig, Standing::Ready, OTHER, None);
    newer.reference = Some(reference(REFERENCE_TERM + 1, 0, OTHER));
    assert_eq!(vote(&mut rig, newer).0, Vote::Granted);
    // A candidate that matches only an older reference configuration gets no vote.
    let mut rig = voter(config(W));
    let mut older = request(&mut rig, Standing::Ready, OTHER, None);
    older.reference = Some(reference(REFERENCE_TERM - 1, 9, OTHER));
    assert_eq!(denied(&mut rig, older), DenialReason::Digest);
}

#[test]
fn drifted_candidate_gets_vote_if_no_load_balancer_has_reference_config() {
    let mut rig = voter(config(W));
    let request = request(&mut rig, Standing::Ready, OTHER, Some(Exception::Drift));
    let (vote, out) = vote(&mut rig, request);
    assert_eq!((vote, granted(&out)), (Vote::Granted, Some(Exception::Drift)));
}

#[test]
fn drifted_candidate_is_denied_while_node_in_sync_is_reachable() {
    for standing in [Standing::Ready, Standing::Probation] {
        let mut rig = voter(config(W));
        rig.beat(A, Beat { standing, ..Beat::idle() });
        let heard_at = rig.now;
        let drift = request(&mut rig, Standing::Ready, OTHER, Some(Exception::Drift));
        assert_eq!(denied(&mut rig, drift), DenialReason::ReferenceHeard(A));
        // The drifted candidate gets the vote once lb-a, which is in sync, has been unreachable for one lease.
        rig.run_to(heard_at + LEASE);
        rig.beat(B, Beat { digest: OTHER, ..Beat::idle() });
        let drift = request(&mut rig, Standing::Ready, OTHER, Some(Exception::Drift));
        let (vote, out) = vote(&mut rig, drift);
        assert_eq!((vote, granted(&out)), (Vote::Granted, Some(Exception::Drift)));
    }
}

#[test]
fn candidate_with_config_drift_gets_vote_if_no_peer_is_both_in_sync_and_electable() {
    let cannot: [(&str, Beat); 5] = [
        ("a fatal check", Beat { healthy: false, ..Beat::idle() }),
        ("quarantined", Beat { standing: Standing::Quarantined, ..Beat::idle() }),
        ("joining", Beat { standing: Standing::Joining, ..Beat::idle() }),
        ("in maintenance", Beat { standing: Standing::Maintenance, ..Beat::idle() }),
        ("drifted too", Beat { digest: OTHER, ..Beat::idle() }),
    ];
    for (name, beat) in cannot {
        let mut rig = voter(config(W));
        rig.beat(A, beat);
        let drift = request(&mut rig, Standing::Ready, OTHER, Some(Exception::Drift));
        assert_eq!(vote(&mut rig, drift).0, Vote::Granted, "{name}");
    }
    // A peer that is proven dead does not block the drifted candidate either.
    let mut rig = voter(config(W));
    rig.input(Input::Connections { peer: A, open: 1 });
    rig.beat(A, Beat::idle());
    rig.input(Input::Connections { peer: A, open: 0 });
    rig.connection_refused(A, LINK);
    let drift = request(&mut rig, Standing::Ready, OTHER, Some(Exception::Drift));
    assert_eq!(vote(&mut rig, drift).0, Vote::Granted, "dead");
}

#[test]
fn voter_with_current_config_denies_candidate_whose_config_differs() {
    // The voter is itself a load balancer that has the reference configuration.
    let mut rig = Rig::new(three_balancers(W));
    rig.reference = Some(reference(REFERENCE_TERM, 0, OURS));
    rig.away = Some(H);
    rig.run_to(at(3_000));
    rig.beat(B, Beat { digest: OTHER, ..Beat::idle() });
    assert_eq!(standing(&rig), Standing::Ready);
    let drift = request(&mut rig, Standing::Ready, OTHER, Some(Exception::Drift));
    assert_eq!(denied(&mut rig, drift), DenialReason::ReferenceHeard(W));
}

#[test]
fn last_resort_option_allows_vote_for_quarantined_node_if_no_node_is_in_sync() {
    let allowed = with(config(W), |config| config.last_resort = true);
    let mut rig = voter(allowed.clone());
    let last = request(&mut rig, Standing::Quarantined, OTHER, Some(Exception::LastResort));
    let (vote, out) = vote(&mut rig, last);
    assert_eq!((vote, granted(&out)), (Vote::Granted, Some(Exception::LastResort)));
    // Despite `last_resort`, the vote is denied while a node with the reference configuration is reachable.
    let mut rig = voter(allowed);
    rig.beat(A, Beat::idle());
    let last = request(&mut rig, Standing::Quarantined, OTHER, Some(Exception::LastResort));
    assert_eq!(denied(&mut rig, last), DenialReason::ReferenceHeard(A));
}

#[test]
fn operator_override_of_config_check_applies_only_to_config_that_was_approved() {
    let admitted = |digest| Admission {
        version: ReferenceVersion { term: Term(REFERENCE_TERM), count: 1 },
        node: B,
        digest,
        over: OURS,
    };
    let knows = |rig: &mut Rig, admission| {
        rig.beat(A, Beat { admissions: vec![admission], ..Beat::idle() });
    };
    // An admitted candidate gets the vote even while a node with the reference configuration is reachable.
    let mut rig = voter(config(W));
    knows(&mut rig, admitted(OTHER));
    let of_b = request(&mut rig, Standing::Probation, OTHER, Some(Exception::Admitted));
    let (vote, out) = vote(&mut rig, of_b);
    assert_eq!((vote, granted(&out)), (Vote::Granted, Some(Exception::Admitted)));
    // The vote is denied if the candidate's configuration has changed since an operator approved it with
    // `vipward admit`.
    let mut rig = voter(config(W));
    knows(&mut rig, admitted(OTHER));
    let changed = Digest([9; 32]);
    let of_b = request(&mut rig, Standing::Probation, changed, Some(Exception::Admitted));
    assert_eq!(denied(&mut rig, of_b), DenialReason::ReferenceHeard(A));
    // The vote is denied if the candidate claims an operator's override (`vipward admit`) that the voter has not
    // received.
    let mut rig = voter(config(W));
    rig.beat(A, Beat::idle());
    let of_b = request(&mut rig, Standing::Probation, OTHER, Some(Exception::Admitted));
    assert_eq!(denied(&mut rig, of_b), DenialReason::ReferenceHeard(A));
    // The reference configuration has changed since the operator admitted the candidate.
    let mut rig = voter(config(W));
    knows(&mut rig, admitted(OTHER));
    rig.reference = Some(reference(REFERENCE_TERM, 2, Digest([9; 32])));
    rig.beat(A, Beat { digest: Digest([9; 32]), ..Beat::idle() });
    let of_b = request(&mut rig, Standing::Probation, OTHER, Some(Exception::Admitted));
    assert_eq!(denied(&mut rig, of_b), DenialReason::ReferenceHeard(A));
}

#[test]
fn candidate_gets_vote_at_cold_start_if_all_configs_are_identical() {
    let ask = |rig: &mut Rig| {
        let cold = request(rig, Standing::Ready, OTHER, Some(Exception::ColdStart));
        vote(rig, cold)
    };
    let mut rig = voter(config(W));
    rig.beat(A, Beat { standing: Standing::Joining, digest: OTHER, ..Beat::idle() });
    let (vote, out) = ask(&mut rig);
    assert_eq!((vote, granted(&out)), (Vote::Granted, Some(Exception::ColdStart)));
    // The vote is denied while a different load balancer has the reference configuration.
    let mut rig = voter(config(W));
    rig.beat(A, Beat::idle());
    let Vote::Denied(denial) = ask(&mut rig).0 else { panic!("granted") };
    assert_eq!(denial.reason, DenialReason::ReferenceHeard(A));
}

#[test]
fn voter_ignores_config_digest_from_peer_process_that_may_be_dead() {
    // The running process of lb-a has the reference configuration.
    let mut rig = voter(config(W));
    rig.new_incarnation_answers(A, 2, LINK);
    rig.beat(A, Beat::idle());
    // A heartbeat with the candidate's digest arrives from a different process of lb-a, which may be dead.
    rig.incarnations[A.index()] = 3;
    rig.beat_without_reply(A, Beat { digest: OTHER, ..Beat::idle() });
    for exception in [Exception::ColdStart, Exception::Drift] {
        let of_b = request(&mut rig, Standing::Ready, OTHER, Some(exception));
        // The vote is denied, because the voter still treats lb-a as having the reference configuration.
        assert_eq!(denied(&mut rig, of_b), DenialReason::ReferenceHeard(A), "{exception:?}");
    }
    // A heartbeat reply proves that lb-a's newest process is the running one, so the voter uses only that process's
    // configuration digest.
    rig.new_incarnation_answers(A, 3, LINK);
    let cold = request(&mut rig, Standing::Ready, OTHER, Some(Exception::ColdStart));
    let (vote, out) = vote(&mut rig, cold);
    assert_eq!((vote, granted(&out)), (Vote::Granted, Some(Exception::ColdStart)));
}

#[test]
fn drifted_node_starts_no_election_it_would_lose() {
    // The master is dead. This standby has drifted, and a third load balancer has the reference configuration.
    let mut rig = drifted(three_balancers(B));
    let mut out = Vec::new();
    for _ in 0..20 {
        out.extend(rig.pass(H));
        out.extend(rig.beat(W, Beat::idle()));
    }
    // The drifted standby leaves the election to the load balancer that is in sync.
    assert_eq!(requests(&out), []);
    // The drifted standby starts an election once the load balancer that is in sync also stops responding.
    let silent_since = rig.now;
    let request = loop {
        let next = rig.node.next_deadline();
        let out = rig.run_to(next);
        if !requests(&out).is_empty() {
            break candidacy(&out);
        }
    };
    assert_eq!(request.exception, Some(Exception::Drift));
    assert!(!request.rank.reference);
    assert!(rig.now.since(silent_since) > LEASE);
    assert!(rig.now.since(silent_since) <= LEASE + millis(1), "{:?}", rig.now.since(silent_since));
}

#[test]
fn config_comparison_does_not_delay_candidate_whose_config_matches() {
    // Returns the time at which a standby starts its election, in a cluster with or without a reference configuration.
    let election_delay = |reference: Option<Reference>| {
        let mut rig = Rig::new(config(B));
        rig.reference = reference;
        rig.away = Some(H);
        rig.held = held_by("assoc-a", A);
        follow_master_until(&mut rig, at(10_000));
        let request = run_until_election(&mut rig);
        assert_eq!(request.exception, None);
        rig.now
    };
    assert_eq!(election_delay(None), election_delay(Some(reference(REFERENCE_TERM, 0, OURS))));
}

#[test]
fn candidate_with_reference_config_outranks_drifted_node_of_higher_priority() {
    // The node under test has a higher priority than lb-c, but its configuration has drifted.
    let mut rig = drifted(with(three_balancers(B), |config| {
        config.groups[0].priorities =
            vec![Some(priority(250)), Some(priority(200)), Some(priority(9))];
    }));
    rig.pass(LEASE * 2);
    let out = rig.pass(H);
    let _ = out;
    // The drifted node votes for lb-c, which has the reference configuration.
    let mut request = rig.vote_request(W, 50);
    request.reference = rig.reference;
    let out = rig.request(W, Request::Vote(request));
    assert_eq!(votes(&out), [Vote::Granted]);
}
