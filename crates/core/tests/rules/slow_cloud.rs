//! Providers that are slow, rate-limited, or move an address in two steps.

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::outputs::*;
use crate::ownership::until_call;
use crate::starting_states::*;

pub(crate) const MOVE_TIMEOUT: Duration = Duration::from_secs(120);
pub(crate) const ONE_STEP: AddressKind =
    AddressKind::Command { fencing: Fencing::None, marked: false, reassigns: true, queue: None };
const TWO_STEPS: AddressKind = AddressKind::Command {
    fencing: Fencing::TwoCalls,
    marked: false,
    reassigns: false,
    queue: None,
};

pub(crate) fn slow(kinds: &[AddressKind]) -> Config {
    with(secondary(A), |config| {
        config.groups[0].addresses = kinds.to_vec();
        config.move_timeout = MOVE_TIMEOUT;
    })
}

/// Answers each cloud call immediately for `duration`, starting with those in `out`. Returns the calls and their times.
pub(crate) fn answer_calls(
    rig: &mut Rig,
    out: &[Output],
    duration: Duration,
    answer: impl Fn(&Rig, &CloudCall) -> CallOutcome,
) -> Vec<(Timestamp, Operation)> {
    let (until, mut made) = (rig.now + duration, Vec::new());
    let mut open = calls(out);
    loop {
        while let Some(call) = open.pop() {
            made.push((rig.now, call.operation.clone()));
            let outcome = answer(rig, &call);
            open.extend(calls(&rig.finish(&call, outcome)));
        }
        if rig.now >= until {
            return made;
        }
        open = calls(&rig.run_to(rig.node.next_deadline().min(until)));
    }
}

fn reads_of(made: &[(Timestamp, Operation)], address: u8) -> Vec<Timestamp> {
    let is_read = |operation: &Operation| matches!(operation, Operation::Observe { addresses, .. } if *addresses == [AddressId(address)]);
    made.iter().filter(|(_, operation)| is_read(operation)).map(|(at, _)| *at).collect()
}

/// A master that has claimed `count` VIPs, each movable in one call. The test must answer its cloud API reads.
fn master_with(count: usize, throttle: Throttle) -> Rig {
    let (mut rig, out) =
        elected_of(with(slow(&vec![ONE_STEP; count]), |it| it.throttle = throttle));
    rig.held = held_by("eni-a", A);
    rig.reads = false;
    let claims: Vec<_> = mutating(&out).into_iter().map(Output::Call).collect();
    answer_calls(&mut rig, &claims, H * 310, |rig, call| match call.operation.mutates() {
        Some(_) => associated("eni-a"),
        None => rig.read_of(call),
    });
    rig
}

#[test]
fn renewed_lease_extends_deadline_for_sending_cloud_call() {
    let extensions = |out: &[Output]| -> Vec<(CallId, Timestamp)> {
        let extended = out.iter().filter_map(|output| {
            let Output::Extend { call, not_after } = output else { return None };
            Some((*call, *not_after))
        });
        extended.collect()
    };
    let (mut rig, out) = elected();
    let call = mutation(&out);
    let last = extensions(&rig.pass(H * 3)).pop();
    assert_eq!(last, Some((call.id, rig.now + rig.group().lease_left - H)));
    // Without a quorum the lease is not renewed, so the cloud call's deadline is not extended.
    rig.answering.clear();
    let out = rig.pass(LEASE);
    assert_eq!(extensions(&out), []);
    assert!(out.contains(&Output::Revoke { call: call.id }));
}

#[test]
fn vip_is_released_before_claim_if_cloud_cannot_reassign_it() {
    let (mut rig, out) = elected_of(slow(&[TWO_STEPS]));
    let release = mutation(&out);
    assert!(matches!(release.operation, Operation::Release { .. }));
    assert_eq!(release.timeout, MOVE_TIMEOUT);
    assert_eq!(reads(&rig.pass(H * 90)), [], "a read would only wait for the program");
    rig.held = None;
    let out = rig.finish(&release, CallOutcome::Ok(CallReply::Disassociated));
    let claim = mutating(&out).pop().unwrap_or_else(|| until_call(&mut rig, H).0);
    assert!(matches!(claim.operation, Operation::Claim { only: Condition::Free, .. }));
    assert_eq!(rig.config.max_claim_time(GroupId(0)), MOVE_TIMEOUT * 2);
}

#[test]
fn vip_is_not_claimed_while_command_that_releases_it_keeps_failing() {
    let (mut rig, out) = elected_of(slow(&[TWO_STEPS]));
    rig.reads = false;
    let made = answer_calls(&mut rig, &out, H * 30, |rig, call| match call.operation.mutates() {
        Some(_) => CallOutcome::Refused { code: "exit status: 10".into() },
        None => rig.read_of(call),
    });
    assert!(made.iter().filter(|(_, it)| matches!(it, Operation::Release { .. })).count() > 3);
    assert!(!made.iter().any(|(_, it)| matches!(it, Operation::Claim { .. })), "{made:?}");
}

#[test]
fn claim_of_busy_vip_is_retried_and_raises_alarm_only_after_move_timeout() {
    let (mut rig, out) = elected_of(slow(&[ONE_STEP]));
    rig.reads = false;
    let answer = |rig: &Rig, call: &CloudCall| match call.operation.mutates() {
        Some(_) => CallOutcome::Busy,
        None => rig.read_of(call),
    };
    let failing = AlarmName::ClaimFailing(GroupId(0), AddressId(0));
    let made = answer_calls(&mut rig, &out, MOVE_TIMEOUT - H, answer);
    let claims: Vec<_> = made.iter().filter(|(_, it)| it.mutates().is_some()).collect();
    let gaps: Vec<_> = claims.windows(2).map(|pair| pair[1].0.since(pair[0].0)).collect();
    assert_eq!((gaps[0], gaps[gaps.len() - 1]), (millis(500), H * 2));
    assert!(!rig.alarms().contains(&failing));
    answer_calls(&mut rig, &[], H * 8, answer);
    assert!(rig.alarms().contains(&failing));
}

#[test]
fn address_with_cloud_operation_in_progress_is_not_reported_as_owned() {
    let mut rig = master_of(slow(&[TWO_STEPS]));
    rig.reads = false;
    let made = answer_calls(&mut rig, &[], H * 10, |_, _| CallOutcome::Busy);
    assert_eq!(rig.group().addresses[0].ownership, OwnershipName::Unknown);
    assert!(made.iter().all(|(_, operation)| operation.mutates().is_none()));
    answer_calls(&mut rig, &[], H * 5, Rig::read_of);
    assert_eq!(rig.group().addresses[0].ownership, OwnershipName::Owned);
}

#[test]
fn master_soon_reclaims_vip_that_becomes_unassigned() {
    let mut rig = master_of(slow(&[TWO_STEPS]));
    rig.pass(H * 60);
    rig.held = None;
    let (call, _) = until_call(&mut rig, H * 4 + TICK);
    assert!(matches!(call.operation, Operation::Claim { only: Condition::Free, .. }));
}

#[test]
fn failed_cloud_read_is_retried_without_repeating_successful_reads() {
    let mut rig = master_with(2, Throttle::EC2);
    let answer = |rig: &Rig, call: &CloudCall| match &call.operation {
        Operation::Observe { addresses, .. } if *addresses == [AddressId(0)] => rig.read_of(call),
        Operation::Observe { .. } | Operation::Claim { .. } | Operation::Release { .. } => {
            CallOutcome::THROTTLED
        }
    };
    let early = answer_calls(&mut rig, &[], H * 120, answer);
    assert_eq!(reads_of(&early, 0).len(), 4);
    assert!(reads_of(&early, 1).len() > 4);
    let late = answer_calls(&mut rig, &[], H * 120, answer);
    assert_eq!(reads_of(&late, 1).len(), 4, "once per reconcile_interval");
}

#[test]
fn throttled_call_honours_retry_after() {
    let (mut rig, out) = elected_of(slow(&[ONE_STEP]));
    rig.reads = false;
    let throttled = |_: &Rig, _: &CloudCall| CallOutcome::Throttled { retry_after: Some(H * 7) };
    let made = answer_calls(&mut rig, &out, H * 20, throttled);
    let claims = made.iter().filter(|(_, it)| it.mutates().is_some()).map(|(at, _)| *at).collect();
    for times in [claims, reads_of(&made, 0)] {
        assert_eq!(times.len(), 3);
        assert!(times.windows(2).all(|pair| pair[1].since(pair[0]) >= H * 7));
    }
}

#[test]
fn owner_polling_covers_all_vips_and_leaves_enough_api_rate_limit_to_move_one() {
    // Five addresses would normally take ten cloud API reads a minute, but the rate limit allows only six calls.
    let mut rig = master_with(5, Throttle { burst: 10, per_minute: 6, counts_reads: true });
    let made = answer_calls(&mut rig, &[], H * 600, Rig::read_of);
    assert!(made.len() <= 63, "{} reads", made.len());
    assert!((0..5).all(|address| reads_of(&made, address).len() >= 5), "{made:?}");
    rig.reads = true;
    rig.held_overrides.insert(AddressId(4), None);
    let (_, out) = until_call(&mut rig, H * 240);
    assert_eq!(mutation(&out).operation.mutates(), Some(AddressId(4)));
}

#[test]
fn failing_claims_and_routine_cloud_reads_do_not_starve_each_other() {
    let mut rig = master_with(5, Throttle { burst: 10, per_minute: 6, counts_reads: true });
    rig.held_overrides.insert(AddressId(0), None);
    let answer = |rig: &Rig, call: &CloudCall| match call.operation.mutates() {
        Some(_) => CallOutcome::Refused { code: "exit status: 10".into() },
        None => rig.read_of(call),
    };
    answer_calls(&mut rig, &[], H * 600, answer);
    let made = answer_calls(&mut rig, &[], H * 600, answer);
    assert!((0..5).all(|address| reads_of(&made, address).len() >= 4), "{made:?}");
    assert!(made.iter().filter(|(_, it)| it.mutates().is_some()).count() >= 20, "{made:?}");
}

#[test]
fn vips_that_share_api_call_queue_are_claimed_one_at_a_time() {
    let queued = AddressKind::Command {
        fencing: Fencing::None,
        marked: false,
        reassigns: true,
        queue: Some(0),
    };
    let (mut rig, out) = elected_of(slow(&[queued, queued, ONE_STEP]));
    let first = mutating(&out);
    let addresses: Vec<_> = first.iter().filter_map(|call| call.operation.mutates()).collect();
    assert_eq!(addresses, [AddressId(0), AddressId(2)]);
    assert_eq!(mutating(&rig.pass(H * 20)), []);
    rig.answering.clear();
    let out = rig.finish(&first[0], associated("eni-a"));
    assert_eq!(mutating(&out), []);
    let renewal = rig.renewing(W, &beats(&out, W).pop().expect("a heartbeat"));
    assert_eq!(mutation(&rig.input(renewal)).operation.mutates(), Some(AddressId(1)));
    assert_eq!(rig.config.max_claim_time(GroupId(0)), MOVE_TIMEOUT * 2);
}
