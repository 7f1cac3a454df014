//! The master periodically reads its VIPs' owners from the cloud, and reclaims VIPs that moved (rule: reconciliation).

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::handover::switchover;
use crate::network::Net;
use crate::outputs::*;
use crate::ownership::until_call;
use crate::starting_states::*;

/// A master whose claim has just succeeded; `lb-b` held the address before, as `assoc-b`.
fn claimed() -> Rig {
    let (mut rig, out) = elected();
    claim(&mut rig, &out);
    rig
}

/// Runs for `duration`, and returns the start time of each cloud API read, counted from now.
fn read_times(rig: &mut Rig, duration: Duration) -> Vec<Duration> {
    let from = rig.now;
    let mut times = Vec::new();
    while rig.now < from + duration {
        let next = rig.node.next_deadline().min(from + duration);
        if !reads(&rig.run_to(next)).is_empty() {
            times.push(rig.now.since(from));
        }
    }
    times
}

/// Triggers a cloud API read that shows `seen` as the VIP's owner, and returns the outputs.
fn read_showing(rig: &mut Rig, seen: Option<Association>) -> Vec<Output> {
    rig.held = seen;
    rig.input(Input::OwnershipHint { group: WEB })
}

#[test]
fn master_verifies_vip_owner_with_cloud_api_immediately_after_moving_vip() {
    let (mut rig, out) = elected();
    let call = mutation(&out);
    rig.held = held_by("assoc-mine", A);
    let out = rig.finish(&call, associated("assoc-mine"));
    assert_eq!(reads(&out).len(), 1);
    assert_eq!(rig.group().addresses[0].verified_ago, Some(millis(0)));
    // Once the claim is verified, the failover report includes the election, the claim and the verification.
    let finished = events(&out).into_iter().find_map(|event| {
        let EventKind::FailoverFinished(failover) = event.kind else { return None };
        Some(failover)
    });
    let failover = finished.expect("a failover report");
    assert_eq!((failover.to, failover.cause), (A, Some(Cause::Startup)));
    assert!(failover.elect.is_some() && failover.claim.is_some() && failover.verify.is_some());
    assert_eq!(rig.node.status(rig.now).last_failover, Some(failover));
}

#[test]
fn cloud_reads_after_claim_slow_down_to_reconcile_interval() {
    let mut rig = claimed();
    let times = read_times(&mut rig, Duration::from_secs(600));
    let seconds: Vec<u64> = times.iter().map(Duration::as_secs).collect();
    assert_eq!(seconds[..8], [1, 2, 5, 10, 20, 30, 40, 50]);
    let watched: Vec<u64> = seconds.iter().copied().filter(|second| *second <= 300).collect();
    assert!(watched.windows(2).skip(3).all(|pair| pair[1] - pair[0] == 10), "{watched:?}");
    let later: Vec<u64> = seconds.iter().copied().filter(|second| *second > 310).collect();
    assert!(later.windows(2).all(|pair| pair[1] - pair[0] == 30), "{later:?}");
}

#[test]
fn standby_reads_vip_owner_every_reconcile_interval() {
    let mut rig = standby_node();
    let from = rig.now;
    let mut times = Vec::new();
    while rig.now.since(from) < H * 300 {
        if !reads(&rig.pass(H)).is_empty() {
            times.push(rig.now);
        }
        rig.beat(A, Beat::master(TERM));
        rig.beat(W, Beat::idle());
    }
    assert!((9..=11).contains(&times.len()), "{times:?}");
}

#[test]
fn instance_metadata_change_triggers_immediate_cloud_read() {
    let mut rig = claimed();
    rig.pass(millis(100));
    assert_eq!(reads(&rig.input(Input::OwnershipHint { group: WEB })).len(), 1);
    // A notification that the VIP's owner may have changed starts no second cloud API read while one is in flight.
    rig.reads = false;
    assert_eq!(reads(&rig.input(Input::OwnershipHint { group: WEB })).len(), 1);
    assert_eq!(reads(&rig.input(Input::OwnershipHint { group: WEB })).len(), 0);
    // A notification that a VIP's owner may have changed is ignored if it names an unknown group.
    assert_eq!(rig.input(Input::OwnershipHint { group: GroupId(9) }).len(), 0);
}

#[test]
fn cloud_read_showing_previous_owner_just_after_claim_is_ignored() {
    let mut rig = claimed();
    rig.pass(millis(500));
    let mut out = read_showing(&mut rig, held_by("assoc-b", B));
    out.extend(rig.pass(H * 9));
    rig.held = held_by("assoc-mine", A);
    out.extend(rig.pass(H * 60));
    assert_eq!(mutating(&out), []);
    assert_eq!(rig.group().addresses[0].ownership, OwnershipName::Owned);
}

/// A new master whose cloud API reads, during and after its move of the Elastic IP, show the address on `lb-b` under an
/// association ID that the master has not seen before.
fn saw_another_association_during_and_after_its_claim() -> (Rig, Vec<Output>) {
    let (mut rig, out) = elected();
    let call = mutation(&out);
    read_showing(&mut rig, held_by("assoc-unseen", B));
    let out = rig.finish(&call, associated("assoc-mine"));
    rig.answering = vec![B, W];
    (rig, out)
}

#[test]
fn master_does_not_reclaim_vip_if_cloud_briefly_shows_other_owner_during_move() {
    let (mut rig, mut out) = saw_another_association_during_and_after_its_claim();
    assert_eq!(rig.group().addresses[0].ownership, OwnershipName::Owned);
    out.extend(rig.pass(millis(1_500)));
    rig.held = held_by("assoc-mine", A);
    out.extend(rig.pass(H * 60));
    assert_eq!(mutating(&out), []);
}

#[test]
fn master_reclaims_vip_on_lasting_ownership_conflict_that_starts_during_claim() {
    let (mut rig, _) = saw_another_association_during_and_after_its_claim();
    let (call, _) = until_call(&mut rig, Duration::from_secs(3));
    assert_eq!(call.operation, associate(EIP, Condition::Always));
}

/// A master whose first cloud API read after its claim shows an Elastic IP association that it has never seen.
fn saw_another_association_before_its_own() -> Rig {
    let (mut rig, out) = elected();
    rig.pass(millis(300));
    rig.held = held_by("assoc-unseen", B);
    rig.finish(&mutation(&out), associated("assoc-mine"));
    rig
}

#[test]
fn master_does_not_reclaim_vip_if_cloud_briefly_shows_other_owner_after_move() {
    let mut rig = saw_another_association_before_its_own();
    assert_eq!(rig.group().addresses[0].ownership, OwnershipName::Owned);
    let mut out = rig.pass(millis(1_500));
    rig.held = held_by("assoc-mine", A);
    out.extend(rig.pass(H * 60));
    assert_eq!(mutating(&out), []);
}

#[test]
fn master_reclaims_vip_on_lasting_ownership_conflict_that_starts_after_claim() {
    let mut rig = saw_another_association_before_its_own();
    let (call, _) = until_call(&mut rig, Duration::from_secs(3));
    assert_eq!(call.operation, associate(EIP, Condition::Always));
}

#[test]
fn instance_metadata_change_triggers_second_cloud_read_in_case_first_is_stale() {
    let mut rig = claimed();
    rig.pass(H * 11);
    read_showing(&mut rig, held_by("assoc-mine", A));
    assert_eq!(read_times(&mut rig, H * 8), [Duration::from_secs(2)]);
}

#[test]
fn vip_is_reclaimed_if_cloud_shows_previous_owner_long_after_claim() {
    // After 16 s, a stale cloud API read can no longer show the state from before the claim.
    let mut rig = claimed();
    rig.pass(H * 16);
    // A read that now shows the previous owner makes the master claim the VIP again.
    let out = read_showing(&mut rig, held_by("assoc-b", B));
    assert_eq!(rig.group().addresses[0].ownership, OwnershipName::NotOwned);
    let call = mutation(&out);
    assert_eq!(call.operation, associate(EIP, Condition::Always));
}

#[test]
fn reelected_master_does_not_trust_cloud_read_showing_its_old_eip_association() {
    // The master is replaced and then re-elected, and its new claim of the VIP times out.
    let mut rig = claimed();
    let elected = Some(Elected { term: Term(900), node: B });
    rig.held = held_by("assoc-b-again", B);
    rig.beat(B, Beat { elected, ..Beat::idle() });
    let request = run_until_election(&mut rig);
    rig.reads = false;
    let out = rig.vote(W, &request, Vote::Granted);
    let mut out = rig.finish(&mutation(&out), CallOutcome::Timeout);
    while reads(&out).is_empty() {
        out = rig.run_to(rig.node.next_deadline());
    }
    // A cloud API read that shows this node's old association may be stale, so the VIP does not count as `Owned`.
    rig.held = held_by("assoc-mine", A);
    let shown = rig.read();
    let seen_at = rig.now;
    let mut out = rig.finish(&reads(&out)[0], shown);
    assert_ne!(rig.group().addresses[0].ownership, OwnershipName::Owned);
    // When a second read shows that lb-b is the real owner, the master claims the VIP.
    while reads(&out).is_empty() {
        assert_eq!(mutating(&out), []);
        out = rig.run_to(rig.node.next_deadline());
    }
    assert!(rig.now.since(seen_at) <= Duration::from_secs(2));
    rig.held = held_by("assoc-b-again", B);
    let shown = rig.read();
    let out = rig.finish(&reads(&out)[0], shown);
    let call = mutating(&out).pop().unwrap_or_else(|| until_call(&mut rig, H).0);
    assert_eq!(call.operation, associate(EIP, Condition::Always));
}

#[test]
fn vip_newly_associated_with_other_node_is_reclaimed() {
    let mut rig = claimed();
    rig.pass(millis(500));
    rig.answering.clear();
    let out = read_showing(&mut rig, held_by("assoc-late", B));
    assert_eq!(rig.group().addresses[0].ownership, OwnershipName::NotOwned);
    assert_eq!(rig.group().addresses[0].holder, Some(Holder::Node(B)));
    // Before it moves the VIP back, the master waits for a quorum to answer a new heartbeat. Only the first VIP move
    // after an election skips this check.
    assert_eq!(mutating(&out), []);
    let beat = beats(&out, W).pop().expect("an immediate heartbeat");
    let input = rig.renewing(W, &beat);
    let call = mutation(&rig.input(input));
    assert_eq!(call.operation, associate(EIP, Condition::Always));
}

#[test]
fn unassigned_address_is_reclaimed_immediately() {
    // A stale cloud API read would show the previous owner, lb-b. A read that shows the VIP unassigned is therefore
    // current, so the master reclaims the VIP without waiting two seconds for a second read.
    let mut rig = claimed();
    rig.pass(millis(500));
    let from = rig.now;
    let mut out = read_showing(&mut rig, None);
    if mutating(&out).is_empty() {
        out = until_call(&mut rig, millis(100)).1;
    }
    assert_eq!(mutating(&out).len(), 1);
    assert!(rig.now.since(from) <= millis(100));
}

#[test]
fn master_rereads_before_reclaiming_if_cloud_still_shows_vip_unassigned() {
    // The master claims a VIP that had no owner.
    let mut rig = Rig::new(config(A));
    rig.beat(B, Beat::idle());
    rig.beat(W, Beat::idle());
    let request = run_until_election(&mut rig);
    rig.answering = vec![B, W];
    let out = rig.vote(W, &request, Vote::Granted);
    claim(&mut rig, &out);
    rig.pass(millis(500));
    // A cloud API read that still shows the VIP unassigned may be stale, so the master does not reclaim it yet.
    let mut out = read_showing(&mut rig, None);
    let seen_at = rig.now;
    assert_eq!(mutating(&out), []);
    // The master reclaims the VIP when a second read, two seconds later, also shows it unassigned.
    while mutating(&out).is_empty() {
        let next = rig.node.next_deadline();
        out = rig.run_to(next);
        assert!(rig.now.since(seen_at) < H * 10, "the VIP was not reclaimed");
    }
    let waited = rig.now.since(seen_at);
    assert!(waited >= Duration::from_secs(2), "{waited:?}");
    assert!(waited <= Duration::from_secs(4), "{waited:?}");
}

#[test]
fn read_showing_vip_unassigned_is_discarded_if_next_read_shows_it_owned() {
    let mut rig = Rig::new(config(A));
    rig.beat(B, Beat::idle());
    rig.beat(W, Beat::idle());
    let request = run_until_election(&mut rig);
    rig.answering = vec![B, W];
    let out = rig.vote(W, &request, Vote::Granted);
    claim(&mut rig, &out);
    rig.pass(millis(500));
    read_showing(&mut rig, None);
    rig.pass(H);
    read_showing(&mut rig, held_by("assoc-mine", A));
    rig.pass(H * 2);
    let out = read_showing(&mut rig, None);
    assert_eq!(mutating(&out), [], "a second read must confirm the loss");
    let mut out = read_showing(&mut rig, held_by("assoc-mine", A));
    out.extend(rig.pass(H * 30));
    assert_eq!(mutating(&out), []);
}

#[test]
fn vip_owner_lookup_is_ignored_if_it_started_while_master_was_moving_vip() {
    // A cloud API read starts while the master is reclaiming the VIP.
    let mut rig = claimed();
    rig.pass(millis(500));
    let out = read_showing(&mut rig, held_by("assoc-late", B));
    let call = mutating(&out).pop().unwrap_or_else(|| until_call(&mut rig, H).0);
    rig.reads = false;
    let read = reads(&rig.input(Input::OwnershipHint { group: WEB })).pop().unwrap();
    rig.pass(millis(10));
    rig.finish(&call, associated("assoc-again"));
    // The read shows a third owner, but is ignored because it started before the claim completed.
    rig.held = held_by("assoc-other", W);
    let shown = rig.read();
    rig.finish(&read, shown);
    assert_eq!(rig.group().addresses[0].ownership, OwnershipName::Owned);
}

/// A master from which some other system has taken the VIP each time that the master reclaimed it.
fn in_ownership_conflict() -> Rig {
    let mut rig = claimed();
    let from = rig.now;
    let mut repaired = Vec::new();
    let mut fight = 0;
    while rig.now.since(from) < Duration::from_secs(55) {
        fight += 1;
        let mut out = read_showing(&mut rig, held_by(&format!("assoc-thief-{fight}"), B));
        out.extend(rig.pass(millis(500)));
        if let Some(call) = mutating(&out).pop() {
            repaired.push(rig.now);
            let mine = format!("assoc-mine-{fight}");
            rig.held = held_by(&mine, A);
            rig.finish(&call, associated(&mine));
        }
    }
    // The master reclaims the VIP three times within a minute, and then raises an alarm instead.
    assert_eq!(repaired.len(), 3);
    assert!(rig.alarms().contains(&AlarmName::AddressFight(WEB, EIP)));
    assert_eq!(rig.role(), RoleName::Master);
    rig
}

#[test]
fn ownership_conflict_alarm_ends_when_node_loses_master_role() {
    let mut rig = in_ownership_conflict();
    rig.beat(B, Beat::master(rig.group().term.0 + 1));
    assert_eq!(rig.role(), RoleName::Backup);
    assert!(!rig.alarms().contains(&AlarmName::AddressFight(WEB, EIP)));
}

#[test]
fn reclaiming_vip_too_often_raises_alarm() {
    let mut rig = in_ownership_conflict();
    // After a pause, the master reclaims the VIP once more and keeps it, which ends the alarm.
    rig.held = held_by("assoc-thief-last", B);
    let (call, _) = until_call(&mut rig, Duration::from_secs(70));
    rig.held = held_by("assoc-mine-last", A);
    rig.finish(&call, associated("assoc-mine-last"));
    rig.pass(Duration::from_secs(60));
    assert_eq!(rig.group().addresses[0].ownership, OwnershipName::Owned);
    assert!(!rig.alarms().contains(&AlarmName::AddressFight(WEB, EIP)));
}

#[test]
fn vip_taken_from_master_every_ten_minutes_raises_alarm_until_one_quiet_hour() {
    // Some other system takes the VIP every ten minutes, too rarely to reach the limit on reclaims per minute.
    let mut rig = claimed();
    let reported = |rig: &Rig| {
        let alarms = rig.node.status(rig.now).alarms;
        let found = alarms.into_iter().find(|it| it.0 == AlarmName::AddressTaken(WEB, EIP));
        found.map(|(_, _, message)| message.to_string())
    };
    for theft in 1..=3 {
        let mut out = read_showing(&mut rig, held_by(&format!("assoc-thief-{theft}"), B));
        out.extend(rig.pass(millis(500)));
        let call = mutating(&out).pop().unwrap_or_else(|| until_call(&mut rig, H * 10).0);
        let mine = format!("assoc-mine-{theft}");
        rig.held = held_by(&mine, A);
        rig.finish(&call, associated(&mine));
        rig.pass(Duration::from_secs(600));
        // From the second loss of the VIP on, an alarm names the other owner.
        let message = reported(&rig);
        assert_eq!(message.is_some(), theft > 1);
        if let Some(message) = message {
            let times = format!("{theft} times");
            assert!(
                [&*times, "lb-b", "ignore_changes"].iter().all(|it| message.contains(it)),
                "{message}"
            );
        }
    }
    assert!(!rig.alarms().contains(&AlarmName::AddressFight(WEB, EIP)));
    // The alarm ends after an hour in which the VIP was not taken.
    rig.pass(Duration::from_secs(3_600));
    assert_eq!(reported(&rig), None);
}

#[test]
fn alarm_for_a_taken_vip_does_not_return_with_the_master_role() {
    let mut net = Net::settled();
    for association in ["assoc-first", "assoc-second"] {
        net.held = held_by(association, B);
        net.run(Duration::from_secs(300));
    }
    assert_eq!(net.alarms(A), [AlarmName::AddressTaken(WEB, EIP)]);

    for to in [B, A] {
        net.input(A, switchover(Some(to), false));
        net.run(Duration::from_secs(300));
        assert_eq!((net.masters(), net.alarms(A)), (vec![to], vec![]));
    }
}

#[test]
fn cloud_read_never_triggers_election() {
    // A standby's cloud API reads show the VIP unassigned, or on a node other than the master.
    for seen in [None, held_by("assoc-x", W)] {
        let mut rig = standby_node();
        rig.held = seen;
        let mut out = rig.input(Input::OwnershipHint { group: WEB });
        out.extend(rig.run_to(at(10_000) + LEASE - TICK));
        // The standby neither starts an election nor claims the VIP.
        assert_eq!(requests(&out), []);
        assert_eq!(mutating(&out), []);
        assert_eq!(rig.role(), RoleName::Backup);
    }
}

#[test]
fn status_names_vip_owner_outside_cluster() {
    let mut rig = standby_node();
    let holder = Holder::Outside("i-0stranger".into());
    rig.held = Some(Association { id: AssociationId("assoc-x".into()), holder: holder.clone() });
    rig.input(Input::OwnershipHint { group: WEB });
    let address = rig.group().addresses.remove(0);
    assert_eq!(address.ownership, OwnershipName::NotOwned);
    assert_eq!(address.holder, Some(holder));
}

#[test]
fn group_without_addresses_makes_no_cloud_calls() {
    let bare = with(config(A), |config| config.groups[0].addresses.clear());
    let mut rig = master_of(bare);
    let out = rig.pass(H * 60);
    assert_eq!(calls(&out), []);
    assert!(next_beat(&mut rig, B).groups[0].holds, "no VIP remains to be claimed");
}

#[test]
fn unsent_cloud_call_is_cancelled_when_node_stops_being_master() {
    let checked = with(config(A), |config| {
        config.checks.push(CheckConfig {
            name: "nginx".into(),
            rise: 1,
            fall: 1,
            effect: CheckEffect::Fatal,
            groups: Vec::new(),
        });
    });
    type End = fn(&mut Rig) -> Vec<Output>;
    let ends: [(&str, End); 3] = [
        // A fatal health check fails while the master is still connecting to the cloud API, so the master resigns.
        ("resigned", |rig| rig.input(Input::CheckResult { check: CheckId(0), passed: false })),
        ("deposed", |rig| rig.beat(B, Beat::master(99))),
        ("lapsed", |rig| {
            rig.answering.clear();
            rig.pass(LEASE)
        }),
    ];
    for (how, end) in ends {
        let (mut rig, out) = elected_of(checked.clone());
        let call = mutation(&out);
        let mut out = rig.pass(millis(50));
        assert!(!revoked(&out).contains(&call.id), "{how}: the call was revoked too early");
        out = end(&mut rig);
        assert_ne!(rig.role(), RoleName::Master, "{how}");
        assert_eq!(revoked(&out), [call.id], "{how}: the call must be revoked once");
    }
}

fn revoked(out: &[Output]) -> Vec<CallId> {
    let revoked = out.iter().filter_map(|output| {
        let Output::Revoke { call } = output else { return None };
        Some(*call)
    });
    revoked.collect()
}
