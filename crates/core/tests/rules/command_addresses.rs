//! Addresses moved by an operator's program: configurable fencing, and one read per address.

use vipward_core::*;

use crate::fixture::*;
use crate::outputs::*;
use crate::ownership::until_call;
use crate::starting_states::*;

const FIRST: AddressId = AddressId(0);

fn command(fencing: Fencing, marked: bool) -> AddressKind {
    AddressKind::Command { fencing, marked, reassigns: true, queue: None }
}

fn of(kinds: &[AddressKind], claim: ClaimMode) -> Config {
    with(secondary(A), |config| {
        config.groups[0].addresses = kinds.to_vec();
        config.claim = claim;
    })
}

/// Completes a takeover from `lb-b`, and returns the releases and claims that the new master made.
fn takeover(fencing: Fencing, claim: ClaimMode) -> Vec<Operation> {
    let kind = command(fencing, false);
    let (mut rig, out) = elected_of(of(&[kind], claim));
    let mut call = mutating(&out).pop().unwrap_or_else(|| until_call(&mut rig, H * 3).0);
    let mut made = vec![call.operation.clone()];
    while matches!(call.operation, Operation::Release { .. }) {
        let ended = CallOutcome::Ok(CallReply::Disassociated);
        let out = rig.finish(&call, ended);
        call = mutating(&out).pop().unwrap_or_else(|| until_call(&mut rig, H * 3).0);
        made.push(call.operation.clone());
    }
    rig.finish(&call, associated("eni-a"));
    assert_eq!(rig.group().addresses[0].ownership, OwnershipName::Owned);
    made
}

#[test]
fn fencing_setting_makes_vip_claim_unconditional_conditional_or_release_first() {
    let claim =
        |fencing, only| Operation::Claim { kind: command(fencing, false), address: FIRST, only };
    let theirs = || AssociationId("eni-b".into());
    let release = Operation::Release {
        kind: command(Fencing::TwoCalls, false),
        address: FIRST,
        held: theirs(),
    };
    for (fencing, fenced) in [
        (Fencing::None, vec![claim(Fencing::None, Condition::Always)]),
        (Fencing::TwoCalls, vec![release, claim(Fencing::TwoCalls, Condition::Free)]),
        (Fencing::OneCall, vec![claim(Fencing::OneCall, Condition::Unchanged(theirs()))]),
    ] {
        assert_eq!(takeover(fencing, ClaimMode::Fenced), fenced);
        assert_eq!(takeover(fencing, ClaimMode::Fast), [claim(fencing, Condition::Always)]);
    }
}

#[test]
fn owner_of_each_address_is_queried_in_separate_call() {
    let kinds = [command(Fencing::None, false), command(Fencing::OneCall, true)];
    let mut rig = Rig::new(of(&kinds, ClaimMode::Fast));
    let out = rig.beat(B, Beat::idle());
    let read = reads(&out).into_iter().map(|call| match call.operation {
        Operation::Observe { addresses, .. } => addresses,
        other @ (Operation::Claim { .. } | Operation::Release { .. }) => panic!("{other:?}"),
    });
    assert_eq!(read.collect::<Vec<_>>(), [[AddressId(0)], [AddressId(1)]]);
}
