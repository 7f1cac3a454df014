//! The rate limit on mutating cloud API calls. A takeover of many VIPs stays within the cloud's limit, claims the most
//! important VIPs first, and leaves part of the burst allowance unused. A small takeover is not delayed.

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::outputs::*;
use crate::starting_states::*;

/// 100 routes followed by 25 Elastic IPs, which is the reverse of their order of importance.
fn large(me: NodeId) -> Config {
    let mut kinds = vec![AddressKind::Route { in_kernel: false }; 100];
    kinds.extend([AddressKind::ElasticIp; 25]);
    with(config(me), |config| config.groups[0].addresses = kinds)
}

fn changed(out: &[Output]) -> Vec<usize> {
    let ids = mutating(out).into_iter().filter_map(|call| call.operation.mutates());
    ids.map(AddressId::index).collect()
}

/// Runs for `duration`, completing the calls in `out` and all later ones with `outcome` after 30 ms. Returns each
/// call's start time and address.
fn complete_calls(
    rig: &mut Rig,
    mut out: Vec<Output>,
    duration: Duration,
    outcome: impl Fn(&CloudCall) -> CallOutcome,
) -> Vec<(Duration, usize)> {
    let from = rig.now;
    let (mut made, mut under_way) = (Vec::new(), Vec::new());
    while rig.now.since(from) < duration {
        for call in mutating(&out) {
            let address = call.operation.mutates().expect("a mutating call").index();
            made.push((rig.now.since(from), address));
            under_way.push((rig.now + millis(30), call));
        }
        let ended = under_way.first().map_or(Timestamp::NEVER, |(at, _)| *at);
        let next = rig.node.next_deadline().min(ended).min(from + duration);
        out = rig.run_to(next);
        while under_way.first().is_some_and(|(at, _)| *at <= rig.now) {
            let (_, call) = under_way.remove(0);
            let ends = outcome(&call);
            out.extend(rig.finish(&call, ends));
        }
    }
    made
}

fn done(call: &CloudCall) -> CallOutcome {
    let address = call.operation.mutates().expect("a mutating call").index();
    associated(if address < 100 { "eni-a" } else { "assoc-mine" })
}

#[test]
fn large_takeover_makes_burst_of_api_calls_then_slows_to_rate_limit() {
    // The newly elected master has 125 addresses to claim.
    let (mut rig, out) = elected_of(large(A));
    rig.reads = false;
    let first = changed(&out);
    // The first 40 cloud calls start immediately: Elastic IPs before routes, and each kind in configuration order.
    let expected: Vec<usize> = (100..125).chain(0..15).collect();
    assert_eq!(first, expected);
    // The remaining claims follow in configuration order, at five per second.
    let made = complete_calls(&mut rig, out, Duration::from_secs(30), done);
    assert_eq!(made.len(), 125);
    let later: Vec<usize> = made[40..].iter().map(|(_, address)| *address).collect();
    assert_eq!(later, (15..100).collect::<Vec<_>>());
    let last = made[124].0;
    // The rate limiter needs 17 s to refill the tokens for the remaining 85 calls.
    assert!(last >= Duration::from_secs(17) && last < Duration::from_millis(17_500), "{last:?}");
    assert!(rig.group().addresses.iter().all(|it| it.ownership == OwnershipName::Owned));
}

#[test]
fn large_takeover_leaves_part_of_api_rate_limit_for_other_groups() {
    // The first group has so many addresses that its takeover hits the API rate limit. The limiter keeps ten calls in
    // reserve.
    let two = with(large(A), |config| {
        let mut second = config.groups[0].clone();
        second.name = "api".into();
        second.addresses = vec![AddressKind::ElasticIp; 12];
        config.groups.push(second);
    });
    let mut rig = Rig::new(two);
    rig.reads = false;
    let mut asked = Vec::new();
    while asked.is_empty() {
        rig.beat(B, Beat::idle());
        rig.beat(W, Beat::idle());
        asked = requests(&rig.pass(H));
        assert!(rig.now < at(60_000), "no election started");
    }
    rig.answering = vec![B, W];
    let mut win = |group: GroupId| {
        let request = asked.iter().find(|(_, request)| request.group == group);
        changed(&rig.vote(W, &request.expect("a vote request for each group").1, Vote::Granted))
    };
    assert_eq!(win(WEB).len(), 40);
    let second = win(GroupId(1));
    // The API calls left in reserve let the second group claim its first ten addresses immediately.
    assert_eq!(second, (0..10).collect::<Vec<_>>());
}

#[test]
fn takeover_of_up_to_40_vips_is_not_delayed_by_api_rate_limit() {
    for count in [1, 10, 40] {
        let few = with(config(A), |config| {
            config.groups[0].addresses = vec![AddressKind::ElasticIp; count];
        });
        let (_, out) = elected_of(few);
        assert_eq!(changed(&out).len(), count);
    }
}

#[test]
fn fenced_claim_starts_only_if_rate_limit_allows_both_release_and_claim() {
    // A fenced claim takes two API calls, to release and then assign the VIP, so 30 VIPs exceed the rate limiter's
    // burst allowance.
    let fenced = with(config(A), |config| {
        config.claim = ClaimMode::Fenced;
        config.groups[0].addresses = vec![AddressKind::ElasticIp; 30];
    });
    let (mut rig, out) = elected_of(fenced);
    rig.reads = false;
    // Only 20 claims start, because the rate limit must allow both API calls of each.
    assert_eq!(changed(&out), (0..20).collect::<Vec<_>>());
    // Each release is promptly followed by its claim, so no address waits unassigned for the rate limit.
    let ends = |call: &CloudCall| {
        let gives_up = matches!(call.operation, Operation::Release { .. });
        let gone = CallOutcome::Ok(CallReply::Disassociated);
        if gives_up { gone } else { associated("assoc-mine") }
    };
    let made = complete_calls(&mut rig, out, Duration::from_secs(10), ends);
    for address in 0..30 {
        let times: Vec<_> = made.iter().filter(|(_, it)| *it == address).collect();
        let [begun, ended] = times[..] else { panic!("{address}: {times:?}") };
        assert!(ended.0 - begun.0 <= millis(100), "{address}: {times:?}");
    }
}

#[test]
fn retries_for_throttled_vips_do_not_starve_takeover_of_other_vips() {
    // The cloud throttles every claim of the first ten Elastic IPs in a takeover of 125 addresses.
    let (mut rig, out) = elected_of(large(A));
    rig.reads = false;
    let fails = |address: usize| (100..110).contains(&address);
    let outcome = |call: &CloudCall| {
        let address = call.operation.mutates().expect("a mutating call").index();
        if fails(address) { CallOutcome::THROTTLED } else { done(call) }
    };
    let made = complete_calls(&mut rig, out, Duration::from_secs(40), outcome);
    // The 115 addresses that are not throttled are all claimed, with only a small delay.
    let addresses = rig.group().addresses;
    let owned = addresses.iter().filter(|it| it.ownership == OwnershipName::Owned).count();
    assert_eq!(owned, 115);
    let last = made.iter().filter(|(_, address)| !fails(*address)).map(|(at, _)| *at).max();
    assert!(last < Some(Duration::from_secs(22)), "{last:?}");
    // The claims of the throttled addresses are still being retried after 30 s.
    let tried =
        made.iter().filter(|(at, address)| fails(*address) && *at > Duration::from_secs(30));
    assert!(tried.count() > 10);
}
