//! Health checks: the `rise` and `fall` thresholds, and how weighted and fatal checks affect a master.

use vipward_core::*;

use crate::fixture::*;
use crate::outputs::*;
use crate::starting_states::*;

const CHECK: CheckId = CheckId(0);

fn checked(me: NodeId, effect: CheckEffect, rise: u32, fall: u32) -> Config {
    with(config(me), |config| {
        let name = "nginx".into();
        config.checks.push(CheckConfig { name, rise, fall, effect, groups: Vec::new() });
    })
}

fn result(passed: bool) -> Input {
    Input::CheckResult { check: CHECK, passed }
}

fn state(rig: &Rig) -> CheckState {
    rig.node.status(rig.now).checks[0].0
}

fn effective(rig: &Rig) -> u8 {
    rig.group().effective_priority.unwrap().into()
}

#[test]
fn check_changes_state_only_after_enough_consecutive_failures_or_successes() {
    let mut rig = Rig::new(checked(A, CheckEffect::Weight(50), 2, 3));
    assert_eq!(state(&rig), CheckState::Unknown);
    rig.input(result(true));
    assert_eq!(state(&rig), CheckState::Passing, "the first success must not wait for `rise`");
    // Two failures, a pass, two failures: never three in a row.
    for passed in [false, false, true, false, false] {
        rig.input(result(passed));
        assert_eq!(state(&rig), CheckState::Passing);
    }
    let out = rig.input(result(false));
    assert_eq!(state(&rig), CheckState::Failing);
    let kind = EventKind::CheckChanged { check: CHECK, state: CheckState::Failing };
    assert!(events(&out).iter().any(|event| event.kind == kind));
    for passed in [true, false, true] {
        rig.input(result(passed));
        assert_eq!(state(&rig), CheckState::Failing);
    }
    rig.input(result(true));
    assert_eq!(state(&rig), CheckState::Passing);
}

#[test]
fn new_check_stays_unknown_until_failures_reach_fall_threshold() {
    let mut rig = Rig::new(checked(A, CheckEffect::Weight(50), 2, 3));
    for _ in 0..2 {
        rig.input(result(false));
        assert_eq!(state(&rig), CheckState::Unknown);
        assert_eq!(effective(&rig), 200);
    }
    rig.input(result(false));
    assert_eq!(state(&rig), CheckState::Failing);
    assert_eq!(effective(&rig), 150);
}

#[test]
fn weight_lowers_effective_priority_never_below_one() {
    for (weight, expected) in [(50, 150), (199, 1), (200, 1), (100_000, 1)] {
        let mut rig = Rig::new(checked(A, CheckEffect::Weight(weight), 1, 1));
        let out = rig.input(result(false));
        assert_eq!(effective(&rig), expected);
        // A heartbeat reports the lowered priority to the peers immediately.
        let beat = beats(&out, W).pop().expect("an immediate heartbeat");
        assert_eq!(beat.groups[0].priority, Some(priority(expected)));
        assert!(beat.groups[0].healthy);
        rig.input(result(true));
        assert_eq!(effective(&rig), 200);
    }
}

#[test]
fn weights_of_failing_checks_add_up() {
    let config = with(checked(A, CheckEffect::Weight(50), 1, 1), |config| {
        let second = CheckConfig { name: "disk".into(), ..config.checks[0].clone() };
        config.checks.push(second);
    });
    let mut rig = Rig::new(config);
    rig.input(result(false));
    rig.input(Input::CheckResult { check: CheckId(1), passed: false });
    assert_eq!(effective(&rig), 100);
}

#[test]
fn check_affects_only_its_groups() {
    let config = with(checked(A, CheckEffect::Weight(50), 1, 1), |config| {
        let mut second = config.groups[0].clone();
        second.name = "mail".into();
        config.groups.push(second);
        config.checks[0].groups = vec![GroupId(1)];
    });
    let mut rig = Rig::new(config);
    rig.input(result(false));
    let groups = rig.node.status(rig.now).groups;
    assert_eq!(groups[0].effective_priority, Some(priority(200)));
    assert_eq!(groups[1].effective_priority, Some(priority(150)));
}

#[test]
fn failing_weighted_check_causes_no_failover_without_preempt() {
    let mut rig = master_of(checked(A, CheckEffect::Weight(150), 1, 1));
    let mut out = rig.input(result(false));
    assert_eq!(effective(&rig), 50, "less than lb-b's 100");
    for _ in 0..200 {
        out.extend(rig.pass(H));
        beat_all(&mut rig);
    }
    assert_eq!(rig.role(), RoleName::Master);
    assert_eq!(withdrawals(&out), []);
}

#[test]
fn with_preempt_failing_weighted_check_starts_switchover_immediately() {
    let config = with(checked(A, CheckEffect::Weight(150), 1, 1), |config| {
        config.groups[0].preempt = true;
    });
    let mut rig = master_of(config);
    let vips = VipReport {
        has_lost_link: false,
        last_owner: None,
        able: 1,
        total: 1,
        claimed: VipSet::default(),
        configured: true,
        routed: false,
        disputes: false,
        route_target: None,
        lvs: None,
    };
    rig.beat(B, Beat { vips: Some(vips), ..Beat::idle() });
    let out = rig.input(result(false));
    assert_eq!(crate::handover::offer(&out).0, B);
}

#[test]
fn fatal_check_makes_master_resign_if_better_node_is_ready() {
    let mut rig = master_of(checked(A, CheckEffect::Fatal, 1, 1));
    let term = rig.group().term;
    let out = rig.input(result(false));
    assert_eq!(rig.role(), RoleName::Holding);
    let kind = WithdrawalKind::Resign { successor: None, cause: Cause::CheckFailed };
    assert_eq!(withdrawals(&out)[0].1, [Withdrawal { group: WEB, term, kind }]);
    assert_eq!(role_changes(&out).len(), 1, "expected one role change: {:?}", role_changes(&out));
    // The node starts no election while the check fails.
    let out = rig.pass(H * 20);
    assert_eq!(requests(&out), []);
}

#[test]
fn unhealthy_master_stays_while_no_peer_is_electable() {
    type Change = fn(&mut Rig);
    let cases: [(&str, Change); 4] = [
        ("the peer's fatal check fails", |rig| {
            rig.beat(B, Beat { healthy: false, ..Beat::idle() });
        }),
        ("the peer is quarantined", |rig| {
            rig.beat(B, Beat { standing: Standing::Quarantined, ..Beat::idle() });
        }),
        ("the peer is in maintenance", |rig| {
            rig.beat(B, Beat { standing: Standing::Maintenance, ..Beat::idle() });
        }),
        ("the peer is unreachable", |rig| {
            rig.answering = vec![W];
            rig.pass(LEASE + TICK);
        }),
    ];
    for (name, change) in cases {
        let mut rig = master_of(checked(A, CheckEffect::Fatal, 1, 1));
        change(&mut rig);
        let out = rig.input(result(false));
        assert_eq!(rig.role(), RoleName::Master, "{name}");
        assert_eq!(withdrawals(&out), [], "{name}");
        // The master resigns once the peer becomes electable.
        rig.answering = vec![B, W];
        rig.beat(B, Beat::idle());
        rig.pass(H);
        assert_eq!(rig.role(), RoleName::Holding, "{name}");
    }
}

#[test]
fn unhealthy_node_starts_no_election() {
    let mut rig = standby_of(checked(B, CheckEffect::Fatal, 1, 1));
    rig.input(result(false));
    let mut out = Vec::new();
    for _ in 0..20 {
        out.extend(rig.pass(H));
        out.extend(rig.beat(W, Beat::idle()));
    }
    assert_eq!(requests(&out), []);
    // The node starts an election once the check recovers.
    rig.input(result(true));
    run_until_election(&mut rig);
}

#[test]
fn preflight_check_result_is_sent_to_peers_and_raises_or_clears_alarm() {
    let mut rig = standby_node();
    let problems = vec!["AssociateAddress is not permitted; add it to the role".into()];
    let out = rig.input(Input::Preflight { problems });
    assert_eq!(rig.alarms(), [AlarmName::Preflight]);
    assert!(!beats(&out, A)[0].preflight_ok, "peers must be notified immediately");
    assert_eq!(rig.node.status(rig.now).standing, Standing::Ready, "the node must stay eligible");
    let out = rig.input(Input::Preflight { problems: Vec::new() });
    assert_eq!(rig.alarms(), []);
    assert!(beats(&out, A)[0].preflight_ok);
}

#[test]
fn certificate_problem_only_raises_alarm() {
    // A certificate that is about to expire raises an alarm, but does not fail the preflight.
    let mut rig = standby_node();
    let ends = |at: &str| Input::Problems {
        with: AlarmName::Certificate,
        problems: vec![format!("ends {at}").into()],
    };
    let out = rig.input(ends("tomorrow"));
    assert_eq!(rig.alarms(), [AlarmName::Certificate]);
    assert!(rig.node.status(rig.now).preflight_problems.is_empty());
    assert!(
        !out.iter().any(|out| matches!(out, Output::Send { .. })),
        "peers need no notification"
    );
    // Reporting the same certificate problem again does not raise a second alarm.
    assert_eq!(rig.input(ends("tomorrow")), []);
    // The certificate alarm shows the latest message, and stays raised until the problem is gone.
    assert_eq!(rig.input(ends("today")), []);
    assert_eq!(&*rig.node.status(rig.now).alarms[0].2, "ends today");
    rig.input(Input::Problems { with: AlarmName::Certificate, problems: Vec::new() });
    assert_eq!(rig.alarms(), []);
}

#[test]
fn unknown_check_is_ignored() {
    let mut rig = standby_node();
    let out = rig.input(Input::CheckResult { check: CheckId(200), passed: false });
    assert_eq!(out, []);
}

/// The master may forward connections until it learns of the failure (rule: bridge).
#[test]
fn standby_with_failing_check_still_accepts_bridged_connections() {
    let mut rig = Rig::new(checked(B, CheckEffect::Fatal, 1, 1));
    rig.pass(LEASE * 2);
    rig.beat(A, Beat::master(1));
    rig.input(result(true));
    assert!(rig.group().bridge.is_willing);

    rig.input(result(false));
    let bridge = rig.group().bridge;
    assert_eq!(bridge.diversion.unwrap().reason, DiversionReason::FailingCheck);
    assert!(bridge.is_willing);
}

#[test]
fn hang_is_partial_only_while_no_other_fatal_check_fails() {
    let config = with(checked(B, CheckEffect::Fatal, 1, 1), |it| it.checks.extend_from_within(..));
    let mut rig = Rig::new(config);

    rig.input(Input::CheckSuspicion { check: CHECK, suspicion: Some(Suspicion::SomeWorkers) });
    rig.input(result(false));
    assert!(rig.group().bridge.is_partly_hung);

    rig.input(Input::CheckResult { check: CheckId(1), passed: false });
    assert!(!rig.group().bridge.is_partly_hung);
}
