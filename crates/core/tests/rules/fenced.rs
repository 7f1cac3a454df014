//! Fenced claims, which release a VIP and then claim it only if it is unassigned (rule: fenced claim). They are used if
//! configured, and after a cloud call with an unknown outcome.

use vipward_core::*;

use crate::fixture::*;
use crate::outputs::*;
use crate::ownership::{code, until_call};
use crate::starting_states::*;

#[test]
fn master_releases_vip_before_retrying_claim_with_unknown_outcome() {
    for outcome in [CallOutcome::Timeout, CallOutcome::Error { what: "connection reset".into() }] {
        // The new master claims the VIP from an unreachable node, and the outcome of that cloud call is unknown.
        let (mut rig, out) = elected();
        rig.answering = vec![W];
        rig.pass(LEASE * 2);
        rig.reads = false;
        let first = mutation(&out);
        let mut out = rig.finish(&first, outcome);
        assert_eq!(rig.group().addresses[0].ownership, OwnershipName::Unknown);
        // The master reads the VIP's owner from the cloud before it makes any further mutating call.
        let limit = rig.now + LEASE * 2;
        while reads(&out).is_empty() {
            assert_eq!(mutating(&out), []);
            let next = rig.node.next_deadline();
            out = rig.run_to(next);
            assert!(rig.now < limit, "no cloud read started");
        }
        let read = reads(&out).remove(0);
        // The master releases exactly the association that the cloud API read showed.
        let seen = Observation::new(EIP, None, held_by("assoc-b", B));
        let mut out = rig.finish(&read, CallOutcome::Ok(CallReply::Described(vec![seen])));
        let call = mutating(&out).pop().unwrap_or_else(|| until_call(&mut rig, H * 3).0);
        let association = AssociationId("assoc-b".into());
        assert_eq!(call.operation, disassociate(association));
        // After the release, the master claims the VIP on condition that it is still unassigned.
        out = rig.finish(&call, CallOutcome::Ok(CallReply::Disassociated));
        let call = mutating(&out).pop().unwrap_or_else(|| until_call(&mut rig, H * 3).0);
        assert_eq!(call.operation, associate(EIP, Condition::Free));
        rig.finish(&call, associated("assoc-mine"));
        assert_eq!(rig.group().addresses[0].ownership, OwnershipName::Owned);
    }
}

#[test]
fn retry_does_not_release_vip_from_running_peer() {
    let (mut rig, out) = elected();
    let out = rig.finish(&mutation(&out), CallOutcome::Timeout);
    assert_eq!(mutating(&out), []);
    let (call, _) = until_call(&mut rig, H * 30);
    assert_eq!(call.operation, associate(EIP, Condition::Always));
}

#[test]
fn timed_out_claim_that_succeeded_is_not_repeated() {
    let (mut rig, out) = elected();
    let first = mutation(&out);
    rig.held = held_by("assoc-mine", A);
    let mut out = rig.finish(&first, CallOutcome::Timeout);
    out.extend(rig.pass(H * 30));
    assert_eq!(mutating(&out), []);
    assert_eq!(rig.group().addresses[0].ownership, OwnershipName::Owned);
}

#[test]
fn reelected_master_claims_vip_without_fencing_despite_timeout_in_previous_term() {
    // A claim times out, and the master loses its lease before it can retry.
    let (mut rig, out) = elected();
    rig.reads = false;
    rig.finish(&mutation(&out), CallOutcome::Timeout);
    rig.answering.clear();
    rig.sleep(LEASE);
    rig.input(Input::DeadlineReached);
    assert_eq!(rig.role(), RoleName::Holding);
    // After the node is re-elected, its first claim is unconditional, despite the timeout in the previous term.
    rig.answering = vec![B, W];
    let request = candidacy(&rig.pass(H * 2));
    let out = rig.vote(W, &request, Vote::Granted);
    let expected = associate(EIP, Condition::Always);
    assert_eq!(mutation(&out).operation, expected);
}

#[test]
fn fenced_claim_releases_observed_association_then_claims_if_free() {
    let fenced = with(config(A), |config| config.claim = ClaimMode::Fenced);
    let (mut rig, out) = elected_of(fenced);
    // The node already knows the VIP's association, so it releases the VIP as soon as it is elected.
    let call = mutation(&out);
    let association = AssociationId("assoc-b".into());
    assert_eq!(call.operation, disassociate(association));
    rig.answering.clear();
    rig.held = None;
    let out = rig.finish(&call, CallOutcome::Ok(CallReply::Disassociated));
    // The claim that follows the release waits until a quorum has confirmed the master's lease again.
    assert_eq!(mutating(&out), []);
    let beat = beats(&out, W).pop().expect("an immediate heartbeat");
    let input = rig.renewing(W, &beat);
    let call = mutation(&rig.input(input));
    assert_eq!(call.operation, associate(EIP, Condition::Free));
    rig.finish(&call, associated("assoc-mine"));
    assert_eq!(rig.group().addresses[0].ownership, OwnershipName::Owned);
}

#[test]
fn fenced_claim_does_not_release_vip_that_new_master_already_owns() {
    // The previous master failed before it took the VIP from this node.
    let mut rig = Rig::new(with(config(B), |config| config.claim = ClaimMode::Fenced));
    rig.held = held_by("assoc-mine", B);
    follow_master_until(&mut rig, at(10_000));
    let request = run_until_election(&mut rig);

    rig.answering = vec![W];
    let mut out = rig.vote(W, &request, Vote::Granted);
    out.extend(rig.pass(H * 30));

    assert_eq!(rig.role(), RoleName::Master);
    assert_eq!(mutating(&out), []);
    assert_eq!(rig.group().addresses[0].ownership, OwnershipName::Owned);
}

#[test]
fn master_queries_vip_owner_again_if_release_fails_because_owner_changed() {
    let fenced = with(config(A), |config| config.claim = ClaimMode::Fenced);
    let (mut rig, out) = elected_of(fenced);
    // A different node has taken the VIP since the master's last cloud API read, so the release fails.
    rig.held = held_by("assoc-x", W);
    let first = mutation(&out);
    let out = rig.finish(&first, code("InvalidAssociationID.NotFound"));
    assert_eq!(mutating(&out), []);
    // The master reads the VIP's owner again, and releases the new association.
    let (call, _) = until_call(&mut rig, H * 5);
    let association = AssociationId("assoc-x".into());
    assert_eq!(call.operation, disassociate(association));
}

#[test]
fn fenced_claim_waits_for_cloud_read_if_vip_owner_is_unknown() {
    let fenced = with(config(B), |config| config.claim = ClaimMode::Fenced);
    let mut rig = Rig::new(fenced);
    rig.reads = false;
    let mut out = rig.beat(W, Beat::idle());
    let read = reads(&out).remove(0);
    let request = run_until_election(&mut rig);
    rig.answering = vec![A, W];
    out = rig.vote(W, &request, Vote::Granted);
    assert_eq!(mutating(&out), []);
    // The cloud API read from before the election is still in flight. Its result determines which association is
    // released.
    let seen = Observation::new(EIP, None, held_by("assoc-a", A));
    out = rig.finish(&read, CallOutcome::Ok(CallReply::Described(vec![seen])));
    let call = mutating(&out).pop().unwrap_or_else(|| until_call(&mut rig, H * 3).0);
    let association = AssociationId("assoc-a".into());
    assert_eq!(call.operation, disassociate(association));
}

#[test]
fn retry_after_cloud_read_waits_until_quorum_confirms_lease_again() {
    // A claim times out, so the master reads the VIP's owner. Its machine could freeze during that read, which makes
    // any earlier confirmation of its lease outdated.
    let (mut rig, out) = elected();
    rig.reads = false;
    let mut out = rig.finish(&mutation(&out), CallOutcome::Timeout);
    while reads(&out).is_empty() {
        let next = rig.node.next_deadline();
        out = rig.run_to(next);
    }
    let read = reads(&out).remove(0);
    rig.answering.clear();
    // After the cloud API read, the next mutating call waits for a voter's reply to a new heartbeat.
    let seen = Observation::new(EIP, None, held_by("assoc-b", B));
    let out = rig.finish(&read, CallOutcome::Ok(CallReply::Described(vec![seen])));
    assert_eq!(mutating(&out), []);
    let beat = beats(&out, W).pop().expect("an immediate heartbeat");
    let input = rig.renewing(W, &beat);
    assert_eq!(mutating(&rig.input(input)).len(), 1);
}

#[test]
fn failed_cloud_reads_are_retried_with_backoff() {
    // A claim times out, and the cloud throttles every following read of the VIP's owner.
    let (mut rig, out) = elected();
    rig.reads = false;
    let mut out = rig.finish(&mutation(&out), CallOutcome::Timeout);
    let mut began = Vec::new();
    let from = rig.now;
    while rig.now.since(from) < H * 10 {
        for read in reads(&out.clone()) {
            began.push(rig.now);
            out = rig.finish(&read, CallOutcome::THROTTLED);
            assert_eq!(reads(&out), [], "not again in the same step");
        }
        let next = rig.node.next_deadline();
        out = rig.run_to(next);
    }
    let apart = began.windows(2).map(|pair| pair[1].since(pair[0])).min().unwrap();
    assert!(apart >= millis(100), "{apart:?} apart, {} reads in ten seconds", began.len());
}

#[test]
fn master_forcibly_reassigns_vip_after_cloud_twice_refuses_to_disassociate_it() {
    // The master is configured to release the VIP before claiming it, but EC2 refuses every release.
    let fenced = with(config(A), |config| config.claim = ClaimMode::Fenced);
    let (mut rig, mut out) = elected_of(fenced);
    rig.held = held_by("assoc-b", B);
    let mut operations = Vec::new();
    for _ in 0..3 {
        let call = mutating(&out).pop().unwrap_or_else(|| until_call(&mut rig, H * 30).0);
        operations.push(call.operation.clone());
        out = rig.finish(&call, CallOutcome::Refused { code: "OperationNotPermitted".into() });
    }
    // The master tries the release twice, and then claims the VIP unconditionally.
    let held = AssociationId("assoc-b".into());
    let expected =
        [disassociate(held.clone()), disassociate(held), associate(EIP, Condition::Always)];
    assert_eq!(operations, expected);
}
