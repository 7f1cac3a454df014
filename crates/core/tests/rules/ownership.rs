//! The cloud API calls with which a master claims a VIP: quorum confirmation, recorded outcomes and retries.

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::outputs::*;
use crate::starting_states::*;

pub(crate) fn code(name: &str) -> CallOutcome {
    CallOutcome::Refused { code: name.into() }
}

/// A master that owns its VIP, and whose cloud API reads the test must answer itself.
fn claiming_later() -> Rig {
    let mut rig = master();
    rig.reads = false;
    rig
}

/// Runs until the next mutating cloud call, which must start within `most`. Returns that call and all outputs.
pub(crate) fn until_call(rig: &mut Rig, most: Duration) -> (CloudCall, Vec<Output>) {
    let until = rig.now + most;
    let mut all = Vec::new();
    while rig.now < until {
        let next = rig.node.next_deadline().min(until);
        let out = rig.run_to(next);
        all.extend(out.clone());
        if let Some(call) = mutating(&out).pop() {
            return (call, all);
        }
    }
    panic!("no mutating call within {most:?}");
}

#[test]
fn first_claim_after_election_needs_no_further_quorum_confirmation() {
    // `out` is the output of the step in which the candidate receives the deciding vote.
    let (rig, out) = elected();
    // The new master starts one unconditional claim of the VIP, before any heartbeat is answered.
    let call = mutation(&out);
    assert_eq!(call.operation, associate(EIP, Condition::Always));
    assert_eq!(call.term, rig.group().term);
    assert_eq!(call.timeout, Duration::from_secs(5));
    // The cloud call is logged with its cause and its reason.
    let started = events(&out)
        .into_iter()
        .find(|event| matches!(event.kind, EventKind::CallStarted { .. }))
        .unwrap();
    assert_eq!(started.term, Some(call.term));
    assert_eq!(started.cause, Some(Cause::Startup));
    let kind = EventKind::CallStarted {
        call: call.id,
        operation: "AssociateAddress",
        address: Some(EIP),
        reason: "takeover",
    };
    assert_eq!(started.kind, kind);
}

#[test]
fn cloud_call_must_be_sent_one_heartbeat_interval_before_lease_ends() {
    let mut rig = Rig::new(config(B));
    rig.held = held_by("assoc-a", A);
    rig.beat(W, Beat::idle());
    let request = run_until_election(&mut rig);
    let stood_at = rig.now;
    rig.pass(millis(200));
    let out = rig.vote(W, &request, Vote::Granted);
    // The lease starts when the vote request was sent, and the cloud call must be sent at least one heartbeat interval
    // before the lease ends. Heartbeats answered meanwhile do not change this initial deadline.
    assert_eq!(mutation(&out).not_after, Some(stood_at + OWN_LEASE - H));
}

#[test]
fn master_elected_with_nearly_expired_lease_renews_it_before_claiming() {
    // The deciding vote arrives so late that less than one heartbeat interval of the lease is left.
    let mut rig = Rig::new(config(B));
    rig.held = held_by("assoc-a", A);
    rig.beat(W, Beat::idle());
    let request = run_until_election(&mut rig);
    rig.pass(OWN_LEASE - H + millis(1));
    let out = rig.vote(W, &request, Vote::Granted);
    assert_eq!(rig.role(), RoleName::Master);
    // The master sends a heartbeat immediately, and claims the VIP only after the reply.
    assert_eq!(mutating(&out), []);
    let beat = beats(&out, W).pop().expect("an immediate heartbeat");
    let input = rig.renewing(W, &beat);
    assert_eq!(mutating(&rig.input(input)).len(), 1);
}

#[test]
fn all_addresses_are_claimed_concurrently() {
    let three = with(config(A), |config| {
        config.groups[0].addresses = vec![AddressKind::ElasticIp; 3];
    });
    let (_, out) = elected_of(three);
    let claimed: Vec<_> = mutating(&out).iter().map(|call| call.operation.mutates()).collect();
    assert_eq!(claimed, [Some(AddressId(0)), Some(AddressId(1)), Some(AddressId(2))]);
}

#[test]
fn successful_claim_is_recorded_and_not_repeated() {
    let (mut rig, out) = elected();
    claim(&mut rig, &out);
    let address = rig.group().addresses.remove(0);
    assert_eq!(address.ownership, OwnershipName::Owned);
    assert_eq!(address.holder, Some(Holder::Node(A)));
    let out = rig.pass(H * 600);
    assert_eq!(mutating(&out), []);
}

#[test]
fn claim_retry_waits_for_quorum_confirmation() {
    // The new master's claim of the VIP is throttled, so it is known to have had no effect.
    let (mut rig, out) = elected();
    let first = mutation(&out);
    rig.answering.clear();
    let mut out = rig.finish(&first, CallOutcome::THROTTLED);
    // When the retry delay is over, the master sends a heartbeat, but makes no cloud call yet.
    let mut decided = None;
    for _ in 0..100 {
        if let Some(beat) = beats(&out, W).pop() {
            decided = Some(beat);
        }
        assert_eq!(mutating(&out), []);
        if rig.now > at(8_000) {
            break;
        }
        out = rig.pass(millis(20));
    }
    let beat = decided.expect("heartbeats");
    // The claim is retried once a quorum answers a heartbeat that was sent after the retry became due.
    let input = rig.renewing(W, &beat);
    let call = mutation(&rig.input(input));
    assert_eq!(call.operation, associate(EIP, Condition::Always));
    assert_ne!(call.id, first.id);
}

#[test]
fn master_retries_failed_vip_move_only_after_quorum_answers_new_heartbeat() {
    // The heartbeat `older` is sent before the claim fails, and so before the master decides to retry.
    let (mut rig, out) = elected();
    let older = beats(&out, W).pop().unwrap();
    rig.answering.clear();
    let mut all = rig.finish(&mutation(&out), CallOutcome::THROTTLED);
    while rig.now < at(7_000) {
        all.extend(rig.pass(millis(50)));
    }
    assert!(beats(&all, W).len() > 1);
    // A reply to the heartbeat from before the failure does not permit a retry of the claim.
    let input = rig.renewing(W, &older);
    assert_eq!(mutating(&rig.input(input)), []);
}

#[test]
fn master_whose_clock_was_frozen_asks_quorum_before_reclaiming_vip() {
    // The master's machine and clock were frozen, so its lease still appears valid.
    let mut rig = claiming_later();
    let read = reads(&rig.input(Input::OwnershipHint { group: WEB })).pop().unwrap();
    rig.answering.clear();
    let moved = Observation::new(EIP, None, held_by("assoc-x", B));
    let out = rig.finish(&read, CallOutcome::Ok(CallReply::Described(vec![moved])));
    // When the cloud API shows the VIP elsewhere, the master sends a heartbeat before it tries to reclaim the VIP.
    assert_eq!(mutating(&out), []);
    let beat = beats(&out, W).pop().expect("an immediate heartbeat");
    // The witness replies that the lease had already expired, so the node stops being master.
    let late = Renewal::Renewed { had_run_out: true };
    let input = rig.answering_beat(W, &beat, late, None);
    let out = rig.input(input);
    assert_eq!(rig.role(), RoleName::Holding);
    assert_eq!(mutating(&out), []);
}

#[test]
fn rejected_or_unsent_elastic_ip_move_is_retried_with_reassociation_allowed() {
    for outcome in [
        CallOutcome::THROTTLED,
        CallOutcome::NotStarted,
        CallOutcome::Denied { code: "UnauthorizedOperation".into() },
        code("InvalidParameterValue"),
    ] {
        let (mut rig, out) = elected();
        rig.beat(B, Beat { healthy: false, ..Beat::idle() }); // Otherwise a denied claim causes a failover to lb-b.
        rig.reads = false;
        let mut out = rig.finish(&mutation(&out), outcome.clone());
        let again = mutating(&out).pop();
        let call = again.unwrap_or_else(|| {
            let (call, more) = until_call(&mut rig, H * 3);
            out.extend(more);
            call
        });
        let expected = associate(EIP, Condition::Always);
        assert_eq!(call.operation, expected, "{outcome:?}");
        assert_eq!(rig.role(), RoleName::Master);
    }
}

#[test]
fn claim_outcome_is_recorded_even_if_lease_expired_during_call() {
    // The master's lease ends while its claim of the VIP is in progress.
    let (mut rig, out) = elected();
    let call = mutation(&out);
    rig.answering.clear();
    rig.pass(LEASE);
    assert_eq!(rig.role(), RoleName::Holding);
    // The claim's success is still recorded and logged, but the node starts no further mutating call.
    let out = rig.finish(&call, associated("assoc-mine"));
    assert_eq!(rig.group().addresses[0].ownership, OwnershipName::Owned);
    assert!(events(&out).iter().any(|event| {
        matches!(&event.kind, EventKind::CallFinished { outcome: "ok", .. })
            && event.term == Some(call.term)
    }));
    assert_eq!(mutating(&out), []);
}

#[test]
fn address_has_at_most_one_mutating_call_in_flight() {
    let (mut rig, out) = elected();
    let call = mutation(&out);
    // While a claim is in progress, no second claim of the VIP starts, whichever owner the cloud API shows.
    let mut out = rig.input(Input::OwnershipHint { group: WEB });
    out.extend(rig.pass(H * 4));
    assert_eq!(mutating(&out), []);
    // If the same cloud API call is reported as finished twice, the master ignores the second result.
    rig.held = held_by("assoc-mine", A);
    rig.finish(&call, associated("assoc-mine"));
    let out = rig.finish(&call, CallOutcome::Timeout);
    assert_eq!(out.len(), 0);
    assert_eq!(rig.group().addresses[0].ownership, OwnershipName::Owned);
}

#[test]
fn failed_claim_is_retried_within_two_seconds_and_alarms_on_third_failure() {
    let (mut rig, out) = elected();
    let mut call = mutation(&out);
    for failure in 1..=8 {
        let failed_at = rig.now;
        rig.finish(&call, CallOutcome::THROTTLED);
        assert_eq!(
            rig.alarms().contains(&AlarmName::ClaimFailing(WEB, EIP)),
            failure >= 3,
            "after {failure} failures"
        );
        call = until_call(&mut rig, H * 3).0;
        assert!(rig.now.since(failed_at) <= Duration::from_secs(2), "retry {failure}");
    }
    rig.held = held_by("assoc-mine", A);
    rig.finish(&call, associated("assoc-mine"));
    assert!(!rig.alarms().contains(&AlarmName::ClaimFailing(WEB, EIP)));
}

#[test]
fn standby_reads_cloud_state_but_never_changes_it() {
    let mut rig = standby_node();
    rig.held = None;
    let mut out = rig.input(Input::OwnershipHint { group: WEB });
    for _ in 0..40 {
        out.extend(rig.pass(H));
        out.extend(rig.beat(A, Beat::master(TERM)));
        out.extend(rig.beat(W, Beat::idle()));
    }
    assert_eq!(mutating(&out), []);
    assert!(!reads(&out).is_empty(), "a standby must still read the VIP's owner");
}

#[test]
fn claim_that_fails_after_losing_master_role_raises_no_alarm() {
    let (mut rig, out) = elected();
    let mut call = mutation(&out);
    for _ in 0..3 {
        rig.finish(&call, CallOutcome::THROTTLED);
        call = until_call(&mut rig, H * 3).0;
    }
    rig.beat(B, Beat::master(rig.group().term.0 + 1));
    assert_eq!(rig.role(), RoleName::Backup);
    rig.finish(&call, CallOutcome::Timeout);
    assert!(!rig.alarms().contains(&AlarmName::ClaimFailing(WEB, EIP)));
}
