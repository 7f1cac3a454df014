//! How candidates for master are ranked, and how long each waits before it starts an election
//! (rule: order of candidates).

use vipward_core::*;

use crate::fixture::*;
use crate::outputs::*;
use crate::starting_states::*;

/// The time from the end of the master's lease to this standby's election.
fn skew_of(mut rig: Rig) -> std::time::Duration {
    let heard_at = rig.now;
    rig.pass(millis(2_900));
    rig.beat(W, Beat::idle());
    let out = rig.run_to(heard_at + LEASE - TICK);
    assert_eq!(requests(&out), []);
    loop {
        let next = rig.node.next_deadline();
        if !requests(&rig.run_to(next)).is_empty() {
            return rig.now.since(heard_at + LEASE);
        }
    }
}

#[test]
fn election_delay_differs_for_every_priority() {
    let timing = timing(H, 3);
    let nanos =
        |priority: u8, rank| timing.skew(Priority::try_from(priority).unwrap(), rank).as_nanos();
    assert_eq!(nanos(100, 0), 609_375_000);
    assert_eq!(nanos(254, 0), 7_812_500);
    assert_eq!(nanos(1, 0), 996_093_750);
    assert_eq!(nanos(100, 2), 609_375_000 + 125_000_000);
    assert_eq!(timing.master_down_interval(priority(100), 0).as_nanos(), 3_609_375_000);
    // Each priority has a different election delay, even at the shortest heartbeat interval.
    let shortest = self::timing(millis(10), 2);
    for priority in 1..254 {
        let skew = |value| shortest.skew(self::priority(value), 0);
        assert!(skew(priority) > skew(priority + 1), "{priority}");
    }
    assert_eq!(shortest.skew(self::priority(254), 0).as_nanos(), 78_125);
}

#[test]
fn master_relies_on_only_ninety_percent_of_lease() {
    assert_eq!(own_lease(LEASE), OWN_LEASE);
    assert_eq!(own_lease(millis(20)), millis(18));
}

#[test]
fn timings_outside_their_bounds_are_refused() {
    let new = |heartbeat, misses| Timing::new(heartbeat, misses, millis(30_000), true);
    assert!(matches!(new(millis(9), 3), Err(TimingError::HeartbeatInterval(_))));
    assert!(matches!(new(millis(10_001), 3), Err(TimingError::HeartbeatInterval(_))));
    assert!(matches!(new(H, 1), Err(TimingError::Misses(1))));
    assert!(matches!(new(H, 11), Err(TimingError::Misses(11))));
    assert!(new(millis(10), 2).is_ok() && new(millis(10_000), 10).is_ok());
}

#[test]
fn higher_priority_starts_election_first() {
    let of = |value| {
        skew_of(standby_of(with(config(B), |config| {
            config.groups[0].priorities = vec![Some(priority(254)), Some(priority(value)), None];
        })))
    };
    assert_eq!(of(100), SKEW_B);
    assert_eq!(of(200), SKEW_A);
    assert!(of(101) < of(100));
}

#[test]
fn standbys_of_equal_priority_start_elections_at_different_times() {
    // Measures the election delay of one of two standbys of equal priority, after the master has stopped responding.
    let equal = |me| {
        let config = with(three_balancers(me), |config| {
            config.groups[0].priorities = vec![Some(priority(200)); 3];
        });
        let mut rig = Rig::new(config);
        let other = if me == B { W } else { B };
        for second in 1..=10 {
            rig.run_to(at(second * 1_000));
            rig.beat(other, Beat::idle());
            rig.beat(A, Beat::master(TERM));
        }
        rig.pass(millis(2_900));
        rig.beat(other, Beat::idle());
        let mut out = Vec::new();
        while requests(&out).is_empty() {
            let next = rig.node.next_deadline();
            out = rig.run_to(next);
        }
        rig.now.since(at(10_000) + LEASE)
    };
    // The standby whose name sorts first starts its election `H/16` earlier.
    assert_eq!(equal(B), SKEW_A);
    assert_eq!(equal(W), SKEW_A + H / 16);
}

#[test]
fn node_with_failing_preflight_delays_election_as_if_it_had_lowest_priority() {
    let mut rig = standby_node();
    rig.input(Input::Preflight { problems: vec!["no permission for AssociateAddress".into()] });
    assert_eq!(skew_of(rig), millis(1_000) * 255 / 256);
}

#[test]
fn rank_compares_eligibility_preflight_ownership_priority_and_name() {
    let rank = |standing, preflight_ok, holds, value, name: NodeId| Rank {
        reference: true,
        standing,
        preflight_ok,
        holds,
        priority: priority(value),
        name: std::cmp::Reverse(NameRank(name.0)),
    };
    let best_first = [
        rank(Standing::Ready, true, true, 1, B),
        rank(Standing::Ready, true, false, 200, A),
        rank(Standing::Ready, true, false, 100, A),
        rank(Standing::Ready, true, false, 100, B),
        rank(Standing::Ready, false, false, 254, A),
        rank(Standing::Probation, true, true, 254, A),
        rank(Standing::Joining, true, true, 254, A),
        Rank { reference: false, ..rank(Standing::Ready, true, true, 254, A) },
    ];
    assert!(best_first.is_sorted_by(|a, b| a > b));
}

/// `lb-b` or `lb-c` in a cluster of three load balancers at 10 s. `lb-a` is master, and all are reachable.
pub(crate) fn standby_of_three(me: NodeId) -> Rig {
    let mut rig = Rig::new(three_balancers(me));
    let other = if me == B { W } else { B };
    for second in 1..=10 {
        rig.run_to(at(second * 1_000));
        rig.beat(other, Beat::idle());
        rig.beat(A, Beat::master(TERM));
    }
    rig
}

/// The time until the node requests votes, which is zero if `out` contains the request.
fn election_delay(rig: &mut Rig, out: &[Output]) -> std::time::Duration {
    let from = rig.now;
    let mut out = out.to_vec();
    while requests(&out).is_empty() {
        let next = rig.node.next_deadline();
        out = rig.run_to(next);
        assert!(rig.now.since(from) < H * 30, "no election started");
    }
    rig.now.since(from)
}

#[test]
fn standbys_start_elections_quarter_heartbeat_interval_apart_after_master_resigns() {
    let mut rig = standby_of_three(B);
    let out = rig.withdrawing(A, resignation(TERM, None));
    let request = candidacy(&out);
    assert_eq!(request.cause, Cause::Resigned);
    let mut rig = standby_of_three(W);
    let out = rig.withdrawing(A, resignation(TERM, None));
    assert_eq!(election_delay(&mut rig, &out), H / 4, "lb-c is second: lb-a does not count");
}

#[test]
fn election_after_resignation_reports_why_master_resigned() {
    for cause in [Cause::CheckFailed, Cause::Switchover, Cause::Preempt, Cause::Preventive] {
        let mut rig = standby_of_three(B);
        let kind = WithdrawalKind::Resign { successor: None, cause };
        let out = rig.withdrawing(A, Withdrawal { group: WEB, term: Term(TERM), kind });
        assert_eq!(candidacy(&out).cause, cause);
    }
}

#[test]
fn standby_does_not_delay_election_for_unhealthy_or_unreachable_peer() {
    // The node under test is lb-c. lb-b has a higher priority, but its fatal health check is failing.
    let mut rig = standby_of_three(W);
    rig.beat(B, Beat { healthy: false, ..Beat::idle() });
    // When the master resigns, lb-c ranks first and starts an election immediately.
    let out = rig.withdrawing(A, resignation(TERM, None));
    assert_eq!(election_delay(&mut rig, &out), millis(0));
    // lb-c also starts its election immediately if lb-b is unreachable.
    let mut rig = standby_of_three(W);
    rig.pass(LEASE + millis(100));
    rig.beat(A, Beat::master(TERM));
    let out = rig.withdrawing(A, resignation(TERM, None));
    assert_eq!(election_delay(&mut rig, &out), millis(0));
    // lb-c also starts its election immediately if lb-b fails its preflight.
    let mut rig = standby_of_three(W);
    rig.beat(B, Beat { preflight_ok: false, ..Beat::idle() });
    let out = rig.withdrawing(A, resignation(TERM, None));
    assert_eq!(election_delay(&mut rig, &out), millis(0));
}

#[test]
fn successor_named_by_resigning_master_starts_election_first_despite_low_priority() {
    let mut rig = standby_of_three(W);
    let out = rig.withdrawing(A, resignation(TERM, Some(W)));
    assert_eq!(election_delay(&mut rig, &out), millis(0));
}

#[test]
fn vote_is_reserved_for_successor_for_one_lease() {
    // The master resigns, and names lb-b as its successor.
    let mut rig = standby_of_three(W);
    rig.withdrawing(A, resignation(TERM, Some(B)));
    let reserved_at = rig.now;
    // The voter denies a different candidate, because its vote is reserved for the successor lb-b.
    let denied = denial(&rig.ask(A, TERM + 1));
    assert_eq!(denied.reason, DenialReason::Reserved(B));
    assert_eq!(denied.left, LEASE);
    // The named successor gets the vote immediately.
    let mut granted = standby_of_three(W);
    granted.withdrawing(A, resignation(TERM, Some(B)));
    assert_eq!(votes(&granted.ask(B, TERM + 1)), [Vote::Granted]);
    // The vote stays reserved for the successor for one lease, after which any candidate can get it.
    let out = rig.run_to(reserved_at + LEASE - TICK);
    assert_eq!(requests(&out), []);
    rig.pass(TICK);
    assert_eq!(votes(&rig.ask(A, TERM + 2)), [Vote::Granted]);
}

#[test]
fn voter_may_vote_for_others_once_designated_successor_crashes() {
    let mut rig = standby_of_three(W);
    rig.withdrawing(A, resignation(TERM, Some(B)));
    assert_eq!(denial(&rig.ask(A, TERM + 1)).reason, DenialReason::Reserved(B));
    rig.connection_refused(B, LINK);
    assert_eq!(votes(&rig.ask(A, TERM + 2)), [Vote::Granted]);
}

#[test]
fn second_resignation_replaces_previously_designated_successor() {
    // The master resigns in favour of lb-b, which is then elected without lb-c's vote.
    let mut rig = standby_of_three(W);
    rig.withdrawing(A, resignation(TERM, Some(B)));
    rig.pass(millis(100));
    rig.beat(B, Beat::master(TERM + 1));
    // When lb-b in turn resigns in favour of lb-c, lb-c starts its election without delay.
    let out = rig.withdrawing(B, resignation(TERM + 1, Some(W)));
    assert_eq!(election_delay(&mut rig, &out), millis(0));
}

#[test]
fn vip_owner_starts_first_election_without_priority_based_delay() {
    // All nodes have just started, and the cloud shows the VIP on lb-b.
    let mut rig = Rig::new(config(B));
    rig.held = held_by("assoc-b", B);
    rig.beat(A, Beat::idle());
    rig.beat(W, Beat::idle());
    rig.run_to(at(2_900));
    rig.beat(W, Beat::idle());
    let out = rig.run_to(at(3_000) - TICK);
    assert_eq!(requests(&out), []);
    // lb-b owns the VIP, so it starts an election as soon as its voting delay after startup is over.
    let out = rig.pass(TICK);
    let request = candidacy(&out);
    assert!(request.rank.holds);
    assert_eq!(request.cause, Cause::Startup);
}

#[test]
fn preferred_node_waits_briefly_for_vip_owner_at_startup() {
    let mut rig = Rig::new(config(A));
    rig.held = held_by("assoc-b", B);
    rig.beat(B, Beat::idle());
    rig.beat(W, Beat::idle());
    rig.run_to(at(2_900));
    rig.beat(B, Beat { holds: true, ..Beat::idle() });
    let out = rig.run_to(at(3_000) + H);
    assert_eq!(requests(&out), []);
    run_until_election(&mut rig);
    assert!(rig.now <= at(3_000) + H * 2);
    // If the VIP's owner is unreachable, this node delays its election slightly longer, but not indefinitely.
    let mut rig = Rig::new(config(A));
    rig.held = held_by("assoc-b", B);
    rig.beat(W, Beat::idle());
    run_until_election(&mut rig);
    assert!(rig.now <= at(3_000) + H * 2 + SKEW_A + H / 4);
}

#[test]
fn first_election_waits_for_peer_to_learn_from_cloud_that_it_owns_vip() {
    // Only lb-a has learned from the cloud that lb-b owns the VIP. lb-b has two heartbeat intervals and `call_timeout`
    // for its own cloud API read.
    let mut rig = Rig::new(config(A));
    rig.held = held_by("assoc-b", B);
    while rig.now < at(3_000) + config(A).call_timeout + H * 3 {
        rig.beat(B, Beat::idle());
        rig.beat(W, Beat::idle());
        assert_eq!(requests(&rig.pass(H / 2)), []);
    }
    run_until_election(&mut rig);
    assert!(rig.now <= at(3_000) + config(A).call_timeout + H * 4);
}

#[test]
fn preferred_node_delays_first_election_for_vip_owner_that_starts_later() {
    // The preferred node lb-a starts first. The VIP is on lb-b, but lb-a does not recognize lb-b's interface.
    let mut rig = Rig::new(config(A));
    rig.held = Some(Association {
        id: AssociationId("assoc-b".into()),
        holder: Holder::Outside("eni-b".into()),
    });
    rig.beat(W, Beat::idle());
    // The daemon of lb-b, which owns the VIP, starts two heartbeat intervals after lb-a's.
    let mut out = rig.run_to(at(2_000));
    let beat = |rig: &mut Rig| rig.beat(B, Beat { holds: true, ..Beat::idle() });
    for _ in 0..7 {
        out.extend(beat(&mut rig));
        rig.beat(W, Beat::idle());
        out.extend(rig.pass(H / 2));
    }
    // lb-a gives the VIP's owner one lease and one heartbeat interval to start an election.
    out.extend(rig.run_to(at(2_000) + LEASE + H));
    assert_eq!(requests(&out), []);
    beat(&mut rig);
    rig.beat(W, Beat::idle());
    run_until_election(&mut rig);
    assert!(rig.now <= at(2_000) + LEASE + H + SKEW_A + H / 4);
}
