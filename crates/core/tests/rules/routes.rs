//! VIPs that move by replacing routes in VPC route tables, with one unconditional API call per route. Routes have no
//! association ID that would reveal a stale API read, so two reads must agree that a route has moved.

use vipward_core::*;

use crate::fixture::*;
use crate::outputs::*;
use crate::ownership::until_call;
use crate::starting_states::*;

const BOTH: [AddressId; 2] = [AddressId(0), AddressId(1)];

fn replace(address: AddressId) -> Operation {
    let kind = routes(A).groups[0].addresses[address.index()];
    Operation::Claim { kind, address, only: Condition::Always }
}

fn one(me: NodeId) -> Config {
    with(routes(me), |config| config.groups[0].addresses.truncate(1))
}

fn claimed() -> Rig {
    let (mut rig, out) = elected_of(one(A));
    claim(&mut rig, &out);
    rig
}

fn read_showing(rig: &mut Rig, seen: Option<Association>) -> Vec<Output> {
    rig.held = seen;
    rig.input(Input::OwnershipHint { group: WEB })
}

#[test]
fn each_route_table_is_updated_by_one_independent_call() {
    for claim in [ClaimMode::Fast, ClaimMode::Fenced] {
        let (mut rig, out) = elected_of(with(routes(A), |config| config.claim = claim));
        rig.reads = false;
        let calls = mutating(&out);
        let made: Vec<_> = calls.iter().map(|call| call.operation.clone()).collect();
        assert_eq!(made, BOTH.map(replace));
        assert_eq!(made[0].as_str(), "ReplaceRoute");
        // EC2 rejects `ReplaceRoute` for a deleted route table, but the route in the second table still moves.
        let code = "InvalidRouteTableID.NotFound".into();
        rig.finish(&calls[0], CallOutcome::Refused { code });
        rig.finish(&calls[1], associated("eni-a"));
        let known: Vec<_> = rig.group().addresses.iter().map(|it| it.ownership).collect();
        assert_eq!(known[1], OwnershipName::Owned);
        assert_ne!(known[0], OwnershipName::Owned);
        let (again, _) = until_call(&mut rig, H * 5);
        assert_eq!(again.operation, replace(BOTH[0]));
    }
}

#[test]
fn all_route_tables_are_read_by_one_call() {
    let mut rig = Rig::new(routes(A));
    let out = rig.beat(B, Beat::idle());
    let read: Vec<_> = reads(&out).into_iter().map(|call| call.operation).collect();
    let [Operation::Observe { kind, addresses }] = &read[..] else { panic!("{read:?}") };
    assert!(kind.is_read_as(AddressKind::Route { in_kernel: true }));
    assert_eq!(addresses, &BOTH);
    assert_eq!(read[0].as_str(), "DescribeRouteTables");
}

#[test]
fn routed_vip_is_added_to_kernel_once_before_routes_are_replaced() {
    let (_, out) = elected_of(routes(A));
    assert_eq!(kernel_requests(&out), [(BOTH[0], Presence::Present)]);
    let place = |wanted: fn(&Output) -> bool| out.iter().position(wanted);
    let kernel = place(|it| matches!(it, Output::Kernel { .. }));
    assert!(kernel < place(|it| matches!(it, Output::Call(_))));
}

#[test]
fn timed_out_route_replacement_is_retried_with_same_call() {
    let (mut rig, out) = elected_of(one(A));
    rig.finish(&mutation(&out), CallOutcome::Timeout);
    let (again, _) = until_call(&mut rig, H * 5);
    assert_eq!(again.operation, replace(BOTH[0]));
}

#[test]
fn moved_route_is_reclaimed_after_two_cloud_reads_agree() {
    let mut rig = claimed();
    rig.pass(millis(500));
    let theirs = held_by("eni-b", B);
    let mut out = read_showing(&mut rig, theirs);
    let seen_at = rig.now;
    assert_eq!(mutating(&out), []);
    while mutating(&out).is_empty() {
        assert!(rig.now.since(seen_at) < H * 4, "the route was not reclaimed");
        out = rig.pass(millis(100));
    }
    assert!(rig.now.since(seen_at) >= millis(2_000));
    assert_eq!(mutation(&out).operation, replace(BOTH[0]));
}

#[test]
fn routed_vip_is_removed_from_kernel_only_after_every_route_has_moved() {
    // A newly started node keeps seeing the first route point to a peer, and the second route to itself.
    let mut rig = Rig::new(with(routes(B), |config| config.nodes[0].witness = false));
    rig.held = held_by("eni-a", A);
    rig.held_overrides.insert(BOTH[1], held_by("eni-b", B));
    let mut out = Vec::new();
    for _ in 0..8 {
        out.extend(rig.input(Input::OwnershipHint { group: WEB }));
        out.extend(rig.pass(millis(400)));
    }
    // Traffic may still arrive through the second route table, so the VIP is not removed from the kernel.
    assert_eq!(kernel_requests(&out), []);
    // Even after a peer is elected, the VIP stays in the kernel until that peer has claimed both routes.
    assert_eq!(kernel_requests(&rig.beat(A, Beat::master(TERM))), []);
    let out = rig.beat(A, Beat::owner(TERM));
    assert_eq!(kernel_requests(&out), [(BOTH[0], Presence::Absent)]);
}

#[test]
fn two_cloud_reads_that_disagree_do_not_prove_that_route_moved() {
    // The route pointed to this node before the claim, so a cloud API read that shows this node may be stale.
    let ours = held_by("eni-a", A);
    let mut rig = Rig::new(one(A));
    rig.held = ours.clone();
    for _ in 0..4 {
        rig.beat(B, Beat::master(TERM));
        rig.beat(W, Beat::idle());
        rig.pass(H);
    }
    let request = run_until_election(&mut rig);
    rig.answering = vec![W];
    let out = rig.vote(W, &request, Vote::Granted);
    claim(&mut rig, &out);
    rig.reads = false;
    let mut answer_next_read = |delay, outcome| {
        let call = (0..200).find_map(|_| reads(&rig.pass(millis(100))).pop()).unwrap();
        let mut out = rig.pass(delay);
        out.extend(rig.finish(&call, outcome));
        (mutating(&out), rig.group().addresses[0].ownership)
    };
    let showing = |association| {
        let seen = Observation::new(BOTH[0], None, association);
        CallOutcome::Ok(CallReply::Described(vec![seen]))
    };
    let undecided = (vec![], OwnershipName::Unknown);
    assert_eq!(answer_next_read(millis(0), CallOutcome::Busy), undecided);
    assert_eq!(answer_next_read(millis(0), showing(ours)), undecided);
    assert_eq!(answer_next_read(millis(2_000), showing(held_by("eni-b", B))), undecided);
}
