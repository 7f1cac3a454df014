//! Secondary private IPs as VIPs. They have no association ID, so a fenced claim (unassign, then assign if free) names
//! the owner's network interface, and one cloud API read does not prove that the VIP has moved.

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::outputs::*;
use crate::ownership::{code, until_call};
use crate::starting_states::*;

const BOTH: [AddressId; 2] = [AddressId(0), AddressId(1)];

fn assign(address: AddressId, only: Condition) -> Operation {
    Operation::Claim { kind: AddressKind::SecondaryIp, address, only }
}

fn unassign(held: AssociationId) -> Operation {
    Operation::Release { kind: AddressKind::SecondaryIp, address: SIP, held }
}

fn eni(name: &str) -> AssociationId {
    AssociationId(name.into())
}

fn ours() -> Option<Association> {
    held_by("eni-a", A)
}

fn theirs() -> Option<Association> {
    held_by("eni-b", B)
}

fn fenced() -> Config {
    with(secondary(A), |config| config.claim = ClaimMode::Fenced)
}

fn ownership(rig: &Rig) -> OwnershipName {
    rig.group().addresses[0].ownership
}

/// A master whose claim has just succeeded; `lb-b` had the address before.
fn claimed() -> Rig {
    let (mut rig, out) = elected_of(secondary(A));
    claim(&mut rig, &out);
    rig
}

/// Triggers a cloud API read that shows `seen` as the VIP's owner, and returns the outputs.
fn read_showing(rig: &mut Rig, seen: Option<Association>) -> Vec<Output> {
    rig.held = seen;
    rig.input(Input::OwnershipHint { group: WEB })
}

/// The last mutating cloud call in `out`, or else the next one within three heartbeat intervals.
fn next_call(rig: &mut Rig, out: &[Output]) -> CloudCall {
    mutating(out).pop().unwrap_or_else(|| until_call(rig, H * 3).0)
}

/// Runs until the node starts cloud API reads, and returns them. Asserts that no mutating call comes first.
fn until_reads(rig: &mut Rig, mut out: Vec<Output>) -> Vec<CloudCall> {
    let from = rig.now;
    while reads(&out).is_empty() {
        assert_eq!(mutating(&out), []);
        out = rig.run_to(rig.node.next_deadline());
        assert!(rig.now.since(from) < H * 5, "the node started no read");
    }
    assert_eq!(mutating(&out), []);
    reads(&out)
}

#[test]
fn fast_claim_mode_moves_vip_with_one_assign_call_whichever_node_owns_it() {
    let (mut rig, out) = elected_of(secondary(A));
    let call = mutation(&out);
    assert_eq!(call.operation, assign(SIP, Condition::Always));
    assert_eq!(call.operation.as_str(), "AssignPrivateIpAddresses");
    claim(&mut rig, &out);
    assert_eq!(ownership(&rig), OwnershipName::Owned);
    assert_eq!(mutating(&rig.pass(H * 600)), []);
}

#[test]
fn fenced_claim_unassigns_then_assigns_if_free() {
    let (mut rig, out) = elected_of(fenced());
    let call = next_call(&mut rig, &out);
    assert_eq!(call.operation, unassign(eni("eni-b")));
    assert_eq!(call.operation.as_str(), "UnassignPrivateIpAddresses");
    rig.answering.clear();
    rig.held = None;
    let out = rig.finish(&call, CallOutcome::Ok(CallReply::Disassociated));
    // The assign call waits until a quorum has confirmed the lease again.
    assert_eq!(mutating(&out), []);
    let beat = beats(&out, W).pop().expect("an immediate heartbeat");
    let input = rig.renewing(W, &beat);
    let call = mutation(&rig.input(input));
    assert_eq!(call.operation, assign(SIP, Condition::Free));
    rig.held = ours();
    rig.finish(&call, associated("eni-a"));
    assert_eq!(ownership(&rig), OwnershipName::Owned);
}

#[test]
fn fenced_claim_mode_skips_unassign_call_if_vip_has_no_owner() {
    let (_, out) = elected_over(fenced(), None);
    assert_eq!(mutation(&out).operation, assign(SIP, Condition::Free));
}

#[test]
fn fenced_claim_unassigns_vip_from_machine_outside_cluster() {
    let holder = Holder::Outside("i-0stranger".into());
    let held = Some(Association { id: eni("eni-x"), holder });
    let (mut rig, out) = elected_over(fenced(), held);
    assert_eq!(next_call(&mut rig, &out).operation, unassign(eni("eni-x")));
}

#[test]
fn fenced_claim_keeps_an_elastic_ip_that_was_associated_before_or_after_the_standbys_last_read() {
    for was_read in [true, false] {
        let mut rig = Rig::new(fenced());
        (rig.held, rig.has_elastic_ip) = (theirs(), was_read);
        let request = until_first_candidacy(&mut rig);

        rig.has_elastic_ip = true;
        let out = rig.vote(W, &request, Vote::Granted);
        assert_eq!(next_call(&mut rig, &out).operation, assign(SIP, Condition::Always));
    }
}

#[test]
fn retry_after_an_unknown_outcome_keeps_an_elastic_ip() {
    let (mut rig, out) = elected_of(secondary(A));
    rig.answering = vec![W];
    rig.pass(LEASE * 2);

    rig.has_elastic_ip = true;
    let out = rig.finish(&mutation(&out), CallOutcome::Timeout);
    assert_eq!(next_call(&mut rig, &out).operation, assign(SIP, Condition::Always));
}

#[test]
fn fenced_claim_never_unassigns_from_own_interface() {
    // The node succeeds a different master, but every cloud API read shows that it still owns the VIP.
    let config = with(fenced(), |config| config.nodes[2].witness = true);
    let mut rig = Rig::new(config);
    rig.held = ours();
    let led_by_b = Beat { elected: Some(Elected { term: Term(4), node: B }), ..Beat::idle() };
    rig.beat(B, led_by_b);
    rig.beat(W, Beat::idle());
    for _ in 0..40 {
        rig.pass(H);
        rig.beat(W, Beat::idle());
        if rig.role() == RoleName::Candidate {
            break;
        }
    }
    let request = run_until_election(&mut rig);
    rig.answering = vec![B, W];
    let mut out = rig.vote(W, &request, Vote::Granted);
    assert_eq!(rig.role(), RoleName::Master);
    // The new master only verifies that it owns the VIP, and makes no mutating call.
    out.extend(rig.pass(H * 30));
    assert_eq!(mutating(&out), []);
    assert_eq!(ownership(&rig), OwnershipName::Owned);
}

#[test]
fn claim_with_unknown_outcome_is_retried_as_read_unassign_and_assign() {
    for outcome in [CallOutcome::Timeout, CallOutcome::Error { what: "connection reset".into() }] {
        // The master takes the VIP over from an unreachable node, and the outcome of its assign call is unknown.
        let (mut rig, out) = elected_of(secondary(A));
        rig.answering = vec![W];
        rig.pass(LEASE * 2);
        rig.reads = false;
        let out = rig.finish(&mutation(&out), outcome);
        assert_eq!(ownership(&rig), OwnershipName::Unknown);
        // The master reads the VIP's owner, and unassigns the VIP from that owner's interface.
        let read = until_reads(&mut rig, out).remove(0);
        let shown = rig.read_of(&read);
        let out = rig.finish(&read, shown);
        let call = next_call(&mut rig, &out);
        let expected = unassign(eni("eni-b"));
        assert_eq!(call.operation, expected);
        // The master then assigns the VIP to itself, on condition that the VIP is still unassigned.
        let out = rig.finish(&call, CallOutcome::Ok(CallReply::Disassociated));
        let call = next_call(&mut rig, &out);
        assert_eq!(call.operation, assign(SIP, Condition::Free));
        rig.finish(&call, associated("eni-a"));
        assert_eq!(ownership(&rig), OwnershipName::Owned);
    }
}

#[test]
fn owner_is_read_again_after_unassign_or_assign_times_out() {
    let (mut rig, out) = elected_of(fenced());
    let first = next_call(&mut rig, &out);
    rig.reads = false;
    // After the unassign call times out, the master reads the VIP's owner to choose its next call.
    let out = rig.finish(&first, CallOutcome::Timeout);
    let read = until_reads(&mut rig, out).remove(0);
    rig.held = None;
    let shown = rig.read_of(&read);
    let out = rig.finish(&read, shown);
    let call = next_call(&mut rig, &out);
    assert_eq!(call.operation, assign(SIP, Condition::Free));
    // After the assign call times out, the master reads the VIP's owner again, and finds that the call succeeded.
    let out = rig.finish(&call, CallOutcome::Timeout);
    let read = until_reads(&mut rig, out).remove(0);
    rig.held = ours();
    let shown = rig.read_of(&read);
    let mut out = rig.finish(&read, shown);
    assert_eq!(ownership(&rig), OwnershipName::Owned);
    rig.reads = true;
    out.extend(rig.pass(H * 30));
    assert_eq!(mutating(&out), []);
}

#[test]
fn master_reads_owner_again_if_peer_assigns_vip_first() {
    let (mut rig, out) = elected_over(fenced(), None);
    let first = mutation(&out);
    // A peer took the address meanwhile, so the retry releases it from that peer.
    rig.held = theirs();
    let out = rig.finish(&first, code("InvalidParameterValue"));
    assert_eq!(mutating(&out), []);
    let (call, _) = until_call(&mut rig, H * 5);
    let expected = unassign(eni("eni-b"));
    assert_eq!(call.operation, expected);
}

#[test]
fn one_cloud_read_does_not_prove_that_vip_moved() {
    for held in [theirs(), held_by("eni-w", W)] {
        let mut rig = claimed();
        rig.pass(millis(500));
        // One cloud API read shows the VIP elsewhere, but the next shows it on this node, so the first was stale.
        let mut out = read_showing(&mut rig, held.clone());
        assert_eq!(ownership(&rig), OwnershipName::Owned);
        out.extend(rig.pass(H));
        out.extend(read_showing(&mut rig, ours()));
        out.extend(rig.pass(H * 2));
        // A later read that shows the VIP elsewhere again needs a second read to confirm it.
        out.extend(read_showing(&mut rig, held));
        assert_eq!(mutating(&out), []);
        out.extend(read_showing(&mut rig, ours()));
        out.extend(rig.pass(H * 30));
        assert_eq!(mutating(&out), []);
        assert_eq!(ownership(&rig), OwnershipName::Owned);
    }
}

#[test]
fn moved_vip_is_reclaimed_after_two_cloud_reads_two_seconds_apart() {
    let outside = Some(Association { id: eni("eni-x"), holder: Holder::Outside("i-0x".into()) });
    for held in [theirs(), outside] {
        // A cloud API read shows the master's VIP on a different machine.
        let mut rig = claimed();
        rig.pass(millis(500));
        let mut out = read_showing(&mut rig, held.clone());
        let seen_at = rig.now;
        // Further reads within two seconds may be stale too, so the master does not reclaim the VIP yet.
        while rig.now.since(seen_at) < millis(1_900) {
            assert_eq!(mutating(&out), []);
            out = rig.pass(millis(100));
            out.extend(read_showing(&mut rig, held.clone()));
        }
        assert_eq!(mutating(&out), []);
        // After two seconds, the master reads the VIP's owner again without an external trigger, and reclaims the VIP.
        let (call, _) = until_call(&mut rig, H);
        assert_eq!(call.operation, assign(SIP, Condition::Always));
        assert!(rig.now.since(seen_at) >= Duration::from_secs(2));
    }
}

#[test]
fn unassigned_address_is_reclaimed_immediately() {
    let mut rig = claimed();
    rig.pass(millis(500));
    let out = read_showing(&mut rig, None);
    // The master reclaims the VIP as soon as a quorum confirms its lease, without a second cloud API read.
    assert_eq!(mutation(&out).operation, assign(SIP, Condition::Always));
}

#[test]
fn reclaiming_vip_in_fenced_mode_unassigns_it_first() {
    let (mut rig, out) = elected_of(fenced());
    claim(&mut rig, &out);
    rig.pass(H * 20);
    read_showing(&mut rig, theirs());
    let (call, _) = until_call(&mut rig, H * 4);
    let expected = unassign(eni("eni-b"));
    assert_eq!(call.operation, expected);
}

#[test]
fn vip_is_reclaimed_at_most_three_times_per_minute() {
    let mut rig = claimed();
    let from = rig.now;
    let mut repaired = 0;
    while rig.now.since(from) < Duration::from_secs(55) {
        let mut out = read_showing(&mut rig, theirs());
        out.extend(rig.pass(millis(2_500)));
        if !mutating(&out).is_empty() {
            repaired += 1;
            claim(&mut rig, &out);
        }
    }
    assert_eq!(repaired, 3);
    assert!(rig.alarms().contains(&AlarmName::AddressFight(WEB, SIP)));
}

#[test]
fn group_makes_one_cloud_read_per_address_kind() {
    let config = with(mixed(A), |config| {
        let kinds = [AddressKind::SecondaryIp, AddressKind::ElasticIp, AddressKind::SecondaryIp];
        config.groups[0].addresses = kinds.to_vec();
    });
    let mut rig = Rig::new(config);
    let out = rig.beat(B, Beat::idle());
    let read: Vec<_> = reads(&out).into_iter().map(|call| call.operation).collect();
    let elastic =
        Operation::Observe { kind: AddressKind::ElasticIp, addresses: vec![AddressId(1)] };
    let secondary = Operation::Observe {
        kind: AddressKind::SecondaryIp,
        addresses: vec![AddressId(0), AddressId(2)],
    };
    assert_eq!(read, [elastic.clone(), secondary]);
    assert_eq!(elastic.as_str(), "DescribeAddresses");
    // A group without an Elastic IP makes no `DescribeAddresses` call.
    let mut rig = Rig::new(secondary_only());
    let out = rig.beat(B, Beat::idle());
    assert_eq!(reads(&out).len(), 1);
    assert_eq!(reads(&out)[0].operation.as_str(), "DescribeNetworkInterfaces");
}

fn secondary_only() -> Config {
    secondary(A)
}

#[test]
fn elastic_ip_and_secondary_ip_are_claimed_concurrently() {
    let (mut rig, out) = elected_of(mixed(A));
    let claimed: Vec<_> = mutating(&out).into_iter().map(|call| call.operation).collect();
    let elastic = associate(BOTH[0], Condition::Always);
    let secondary = assign(BOTH[1], Condition::Always);
    assert_eq!(claimed, [elastic, secondary]);
    // The failover is reported once cloud API reads have verified both the Elastic IP and the secondary IP.
    rig.reads = false;
    let mut read = Vec::new();
    rig.held = held_by("assoc-mine", A);
    rig.held_overrides.insert(BOTH[1], ours());
    for (call, id) in mutating(&out).iter().zip(["assoc-mine", "eni-a"]) {
        read.extend(reads(&rig.finish(call, associated(id))));
    }
    let finished = |out: &[Output]| {
        events(out).iter().any(|event| matches!(event.kind, EventKind::FailoverFinished(_)))
    };
    let mut accounts = 0;
    for _ in 0..8 {
        let Some(call) = read.pop() else { break };
        let shown = rig.read_of(&call);
        let out = rig.finish(&call, shown);
        accounts += usize::from(finished(&out));
        let verified = rig.group().addresses.iter().all(|it| it.verified_ago.is_some());
        assert!(!finished(&out) || verified);
        read.extend(reads(&out));
    }
    assert_eq!(accounts, 1);
}

/// A standby and its two pending cloud API reads: first the Elastic IP's, then the secondary IP's.
fn reading_both(me: NodeId) -> (Rig, CloudCall, CloudCall) {
    let mut rig = Rig::new(mixed(me));
    rig.reads = false;
    rig.held = held_by("assoc-b", B);
    let mut both = reads(&rig.input(Input::DeadlineReached));
    let secondary = both.pop().expect("one read per address kind");
    (rig, both.pop().expect("one read per address kind"), secondary)
}

#[test]
fn failed_cloud_read_of_one_address_kind_does_not_affect_other_kind() {
    for elastic_fails in [false, true] {
        for failed_first in [false, true] {
            // Of the cloud API reads for the Elastic IP and the secondary IP, one fails and one succeeds.
            let (mut rig, elastic, secondary) = reading_both(A);
            let (bad, good) =
                if elastic_fails { (elastic, secondary) } else { (secondary, elastic) };
            let shown = rig.read_of(&good);
            let mut ends = vec![(good, shown), (bad.clone(), CallOutcome::THROTTLED)];
            if failed_first {
                ends.reverse();
            }
            let mut out = Vec::new();
            for (call, outcome) in ends {
                assert_eq!(reads(&out), [], "no retry while the other read is pending");
                out = rig.finish(&call, outcome);
            }
            // Only the address whose read succeeded has a known owner.
            let known: Vec<_> = rig.group().addresses.iter().map(|it| it.ownership).collect();
            let (is, is_not) = (OwnershipName::NotOwned, OwnershipName::Unknown);
            let expected = if elastic_fails { [is_not, is] } else { [is, is_not] };
            assert_eq!(known, expected);
            // Only the failed cloud API read is repeated, after a short delay.
            assert_eq!(reads(&out), []);
            let failed_at = rig.now;
            let again = until_reads(&mut rig, out);
            let repeated: Vec<_> = again.iter().map(|call| &call.operation).collect();
            assert_eq!(repeated, [&bad.operation]);
            assert!(rig.now.since(failed_at) >= millis(100));
            assert!(rig.now.since(failed_at) <= Duration::from_secs(2));
        }
    }
}

#[test]
fn failed_cloud_read_is_logged_with_its_operation_name() {
    let (mut rig, _, secondary) = reading_both(A);
    let out = rig.finish(&secondary, CallOutcome::THROTTLED);
    let named = events(&out).into_iter().find_map(|event| {
        let EventKind::CallFinished { operation, .. } = event.kind else { return None };
        Some(operation)
    });
    assert_eq!(named, Some("DescribeNetworkInterfaces"));
}

#[test]
fn failing_secondary_ip_reads_back_off_although_elastic_ip_reads_succeed() {
    // The claim of the secondary IP times out, so its retry must read the owner first. The cloud API throttles reads of
    // the secondary IP, while reads of the Elastic IP succeed.
    for failed_first in [false, true] {
        let (mut rig, out) = elected_of(mixed(A));
        rig.reads = false;
        rig.held_overrides.insert(BOTH[1], theirs());
        let calls = mutating(&out);
        rig.held = held_by("assoc-mine", A);
        let mut out = rig.finish(&calls[0], associated("assoc-mine"));
        out.extend(rig.finish(&calls[1], CallOutcome::Timeout));

        let from = rig.now;
        let mut began = Vec::new();
        while rig.now.since(from) < H * 10 {
            let mut both = reads(&out);
            out.clear();
            if both.iter().any(|read| read.operation.as_str() == "DescribeNetworkInterfaces") {
                began.push(rig.now);
                if failed_first {
                    both.reverse();
                }
                rig.sleep(millis(10));
            }
            for read in both {
                let secondary = read.operation.as_str() == "DescribeNetworkInterfaces";
                let shown = if secondary { CallOutcome::THROTTLED } else { rig.read_of(&read) };
                out.extend(rig.finish(&read, shown));
            }
            if reads(&out).is_empty() {
                out.extend(rig.run_to(rig.node.next_deadline()));
            }
        }

        // The delay between the throttled cloud API reads grows.
        let times = began.len();
        assert!((4..30).contains(&times), "{times} reads in ten seconds");
        let later: Vec<_> = began.windows(2).skip(1).map(|pair| pair[1].since(pair[0])).collect();
        let least = later.iter().min().unwrap();
        assert!(*least >= millis(100), "{least:?} apart");
        let longest = later.iter().max().unwrap();
        assert!(*longest >= millis(500), "never more than {longest:?} apart");
    }
}
