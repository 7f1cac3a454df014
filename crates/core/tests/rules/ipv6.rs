//! IPv6 addresses on EC2, which must be unassigned before they can be assigned.

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::outputs::*;
use crate::ownership::{code, until_call};
use crate::slow_cloud::answer_calls;
use crate::starting_states::*;

const KIND: AddressKind = AddressKind::SecondaryIpv6;
const ASSIGN: Operation = Operation::Claim { kind: KIND, address: SIP, only: Condition::Free };
const RELEASED: CallOutcome = CallOutcome::Ok(CallReply::Disassociated);

fn ipv6(config: Config) -> Config {
    with(config, |config| config.groups[0].addresses = vec![KIND])
}

fn unassign(interface: &str) -> Operation {
    Operation::Release { kind: KIND, address: SIP, held: AssociationId(interface.into()) }
}

fn unassign_from(node: NodeId) -> Operation {
    Operation::Release { kind: KIND, address: SIP, held: AssociationId::on_node(node) }
}

fn refused() -> CallOutcome {
    code("InvalidParameterValue")
}

fn is_owned(rig: &Rig, address: usize) -> bool {
    rig.group().addresses[address].ownership == OwnershipName::Owned
}

/// Finishes `call`, and returns the next mutating call, which must follow within a second.
fn next(rig: &mut Rig, call: &CloudCall, outcome: CallOutcome) -> CloudCall {
    let out = rig.finish(call, outcome);
    mutating(&out).pop().unwrap_or_else(|| until_call(rig, H + TICK).0)
}

/// Fails every cloud API read for `duration`, and lets only the calls in `accepted` succeed. Returns the mutating
/// calls.
fn without_reads(
    rig: &mut Rig,
    out: &[Output],
    duration: Duration,
    accepted: &[Operation],
) -> Vec<Operation> {
    rig.reads = false;
    let first: Vec<_> = mutating(out).into_iter().map(Output::Call).collect();
    let made = answer_calls(rig, &first, duration, |_, call| match &call.operation {
        Operation::Observe { .. } => CallOutcome::THROTTLED,
        other if !accepted.contains(other) => refused(),
        Operation::Release { .. } => RELEASED,
        Operation::Claim { .. } => associated("eni-a"),
    });
    made.into_iter().map(|(_, it)| it).filter(|it| it.mutates().is_some()).collect()
}

#[test]
fn new_master_adds_vip_to_kernel_then_unassigns_it_from_peer_then_assigns_it() {
    for mode in [ClaimMode::Fast, ClaimMode::Fenced] {
        let (mut rig, out) = elected_of(with(ipv6(config(A)), |it| it.claim = mode));
        let kernel = out.iter().position(|it| matches!(it, Output::Kernel { .. }));
        let call = out.iter().position(|it| matches!(it, Output::Call(_)));
        assert!(kernel.unwrap() < call.unwrap());
        assert_eq!(kernel_requests(&out), [(SIP, Presence::Present)]);
        let release = mutation(&out);
        assert_eq!(release.operation, unassign("eni-b"));
        assert_eq!(release.operation.as_str(), "UnassignIpv6Addresses");
        let assign = next(&mut rig, &release, RELEASED);
        assert_eq!(assign.operation, ASSIGN);
        assert_eq!(assign.operation.as_str(), "AssignIpv6Addresses");
        assert_eq!(rig.config.max_claim_time(WEB), rig.config.call_timeout * 2);
    }
}

#[test]
fn new_master_queries_vip_owner_immediately_if_vip_was_last_seen_unassigned() {
    let mut rig = Rig::new(ipv6(config(A)));
    rig.beat(B, Beat::idle());
    rig.beat(W, Beat::idle());
    let request = run_until_election(&mut rig);
    rig.answering = vec![B, W];
    // The last cloud API read showed the VIP unassigned, and the previous master has claimed it since.
    rig.held = held_by("eni-b", B);
    let out = rig.vote(W, &request, Vote::Granted);
    let call = mutating(&out).pop().unwrap_or_else(|| until_call(&mut rig, millis(100)).0);
    assert_eq!(call.operation, unassign("eni-b"));
}

#[test]
fn claim_never_forces_reassignment_even_if_cloud_refuses_to_unassign_vip() {
    let (mut rig, out) = elected_of(ipv6(config(A)));
    let mut call = mutation(&out);
    for expected in [ASSIGN, unassign("eni-b"), ASSIGN, unassign("eni-b"), ASSIGN] {
        let out = rig.finish(&call, refused());
        call = mutating(&out).pop().unwrap_or_else(|| until_call(&mut rig, H * 3).0);
        assert_eq!(call.operation, expected);
    }
}

#[test]
fn assign_failures_just_after_unassign_are_retried_without_alarm() {
    let (mut rig, out) = elected_of(ipv6(config(A)));
    let failing = AlarmName::ClaimFailing(WEB, SIP);
    // Cloud API reads keep showing the VIP on its former owner after the release.
    let mut call = next(&mut rig, &mutation(&out), RELEASED);
    let released_at = rig.now;
    call = next(&mut rig, &call, refused());
    assert_eq!(rig.now.since(released_at), millis(200));
    while rig.now.since(released_at) < H * 5 {
        assert_eq!(call.operation, ASSIGN);
        assert!(!rig.alarms().contains(&failing));
        call = next(&mut rig, &call, refused());
    }
    rig.held = None;
    rig.reads = false;
    answer_calls(&mut rig, &[Output::Call(call)], H * 6, |rig, call| {
        if call.operation.mutates().is_some() { refused() } else { rig.read_of(call) }
    });
    assert!(rig.alarms().contains(&failing));
}

#[test]
fn master_unassigns_vip_again_if_peer_takes_it_between_unassign_and_assign() {
    let (mut rig, out) = elected_of(ipv6(three_balancers(A)));
    let assign = next(&mut rig, &mutation(&out), RELEASED);
    rig.held = held_by("eni-c", W);
    let release = next(&mut rig, &assign, refused());
    assert_eq!(release.operation, unassign("eni-c"));
    assert_eq!(next(&mut rig, &release, RELEASED).operation, ASSIGN);
}

#[test]
fn new_master_assigns_already_unassigned_vip_even_if_cloud_reads_are_stale() {
    for shown in [None, held_by("eni-b", B)] {
        let (mut rig, out) = elected_of(ipv6(config(A)));
        let elected_at = rig.now;
        rig.held = shown;
        let assign = next(&mut rig, &mutation(&out), refused());
        assert_eq!((&assign.operation, rig.now), (&ASSIGN, elected_at));
        rig.finish(&assign, associated("eni-a"));
        assert!(is_owned(&rig, 0));
    }
}

#[test]
fn new_master_tries_unassigning_vip_from_each_peer_while_cloud_reads_fail() {
    let (mut rig, out) = elected_of(ipv6(three_balancers(A)));
    let made = without_reads(&mut rig, &out, H, &[unassign_from(W), ASSIGN]);
    assert_eq!(made, [unassign("eni-b"), unassign_from(W), ASSIGN]);
    assert!(is_owned(&rig, 0));
    assert_eq!(AssociationId::on_node(W).node(), Some(W));
    assert_eq!(AssociationId("eni-b".into()).node(), None);
}

#[test]
fn master_tries_moving_vip_once_before_waiting_for_slow_lookup_of_its_owner() {
    let (mut rig, out) = elected_of(ipv6(three_balancers(A)));
    rig.reads = false;
    rig.pass(millis(300)); // Keeps the cloud read's timeout from coinciding with a heartbeat.
    let read_at = rig.now;
    let read = reads(&rig.finish(&mutation(&out), refused())).pop().unwrap();
    let (release, _) = until_call(&mut rig, H * 2);
    assert_eq!((&release.operation, rig.now.since(read_at)), (&unassign_from(W), H));
    let assign = next(&mut rig, &release, refused());
    assert_eq!(assign.operation, ASSIGN);

    // The master now waits for its slow lookup of the VIP's owner. Further assign or unassign calls would invalidate
    // the lookup's result, so the master would not learn that a machine outside the cluster has the VIP.
    let mut out = rig.finish(&assign, refused());
    out.extend(rig.pass(H * 2));
    assert!(mutating(&out).is_empty());
    let (id, holder) = (AssociationId("eni-x".into()), Holder::Outside("i-x".into()));
    rig.held = Some(Association { id, holder });
    rig.reads = true;
    let shown = rig.read_of(&read);
    assert_eq!(next(&mut rig, &read, shown).operation, unassign("eni-x"));
}

#[test]
fn master_does_not_try_to_unassign_vip_from_witness_when_cloud_reads_fail() {
    let (mut rig, out) = elected_of(ipv6(config(A)));
    assert_eq!(without_reads(&mut rig, &out, H, &[ASSIGN]), [unassign("eni-b"), ASSIGN]);
    assert!(is_owned(&rig, 0));
}

#[test]
fn vip_is_unassigned_from_last_known_owner_first_while_cloud_reads_fail() {
    let (mut rig, out) = elected_of(ipv6(three_balancers(A)));
    rig.held = held_by("eni-c", W);
    let release = next(&mut rig, &mutation(&out), CallOutcome::Timeout);
    assert_eq!(release.operation, unassign("eni-c"));
    rig.reads = false;
    let out = rig.finish(&release, CallOutcome::Timeout);
    let made = answer_calls(&mut rig, &out, H * 3, |_, call| match call.operation {
        Operation::Observe { .. } => CallOutcome::Timeout,
        Operation::Release { .. } => RELEASED,
        Operation::Claim { .. } => associated("eni-a"),
    });
    let made: Vec<_> =
        made.into_iter().map(|it| it.1).filter(|it| it.mutates().is_some()).collect();
    assert_eq!(made, [unassign_from(W), ASSIGN]);
}

#[test]
fn master_retries_whole_claim_with_backoff_while_all_cloud_calls_fail() {
    let (mut rig, out) = elected_of(ipv6(three_balancers(A)));
    let made = without_reads(&mut rig, &out, H * 30, &[]);
    assert!((9..60).contains(&made.len()), "{made:?}");
    assert_eq!(made[3..6], [unassign_from(B), unassign_from(W), ASSIGN]);
}

#[test]
fn master_reclaims_vip_that_was_unassigned_or_moved_to_peer() {
    for (shown, first) in [(None, ASSIGN), (held_by("eni-b", B), unassign("eni-b"))] {
        let mut rig = master_of(ipv6(config(A)));
        rig.held = shown;
        // The master reclaims the VIP only after its next periodic cloud API read, and a second read that agrees.
        let (_, out) = until_call(&mut rig, H * 13);
        assert_eq!(mutation(&out).operation, first);
        claim(&mut rig, &out);
        assert!(is_owned(&rig, 0));
    }
}

#[test]
fn ipv4_and_ipv6_addresses_are_read_and_moved_independently() {
    let kinds = vec![KIND, AddressKind::SecondaryIp];
    let (mut rig, out) = elected_of(with(config(A), |it| it.groups[0].addresses = kinds));
    let [ipv4, release] = &mutating(&out)[..] else { panic!("{out:?}") };
    assert!(matches!(ipv4.operation, Operation::Claim { only: Condition::Always, .. }));
    assert_eq!(release.operation, unassign("eni-b"));
    rig.held_overrides.insert(AddressId(1), held_by("eni-a", A));
    let out = rig.finish(ipv4, associated("eni-a"));
    let read = Operation::Observe { kind: AddressKind::SecondaryIp, addresses: vec![AddressId(1)] };
    assert_eq!(reads(&out).into_iter().map(|it| it.operation).collect::<Vec<_>>(), [read]);
    assert!(is_owned(&rig, 1) && !is_owned(&rig, 0));
}
