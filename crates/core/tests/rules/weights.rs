//! When a failing check lowers the master's priority below a standby's, the move counts as a failover, so the limits on
//! failback do not apply (rule: weighted failover).

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::network::Net;
use crate::takeover::{result, set_health};

/// A cluster in which a failing check ranks `lb-a` below `lb-b`, and failback is limited.
fn cluster() -> Net {
    let weighted = |me| {
        with(config(me), |it| {
            let (name, effect) = ("nginx".into(), CheckEffect::Weight(150));
            it.checks = vec![CheckConfig { name, rise: 2, fall: 2, effect, groups: vec![] }];
            (it.groups[0].preempt, it.groups[0].preempt_delay) = (true, H * 20);
            it.moves_per_hour = 2;
        })
    };
    let mut net = Net::new([A, B, W].map(weighted));
    [A, B].into_iter().for_each(|node| net.input(node, result(true)));
    net.run(H * 60);
    net.clear_history();
    net
}

#[test]
fn failover_after_check_lowers_master_priority_ignores_preempt_delay_and_move_limit() {
    let mut net = cluster();
    for holder in [A, B] {
        set_health(&mut net, A, false);
        net.run(H);
        assert_eq!(net.holder(), Some(B));
        set_health(&mut net, A, true);
        net.run(H * 30);
        assert_eq!(net.holder(), Some(holder), "only one failback is within the budget");
    }
    set_health(&mut net, B, false);
    net.run(H);
    assert_eq!(net.holder(), Some(A));
}

#[test]
fn standby_on_probation_takes_over_when_failed_check_lowers_master_priority() {
    let mut net = cluster();
    net.kill(B);
    net.run(Duration::from_secs(120));
    net.start(B);
    net.input(B, result(true));
    net.run(H * 5);
    assert_eq!(net.standing(B), Standing::Probation);
    set_health(&mut net, A, false);
    net.run(H);
    assert_eq!(net.holder(), Some(B));
}

#[test]
fn master_with_lowered_priority_keeps_role_if_standby_has_passed_no_health_check() {
    let mut net = cluster();
    net.kill(B);
    net.run(H);
    set_health(&mut net, A, false);
    net.slow_checks.insert(B);
    net.start(B);
    net.run(H * 5);
    net.input(B, result(false));
    net.run(H * 15);
    assert_eq!(net.masters(), [A]);
}

#[test]
fn master_with_lowered_priority_keeps_role_if_standby_has_cloud_termination_notice() {
    let mut net = cluster();
    net.input(B, crate::notices::announced(&net, NoticeKind::Ends, Duration::from_secs(600)));
    net.run(H);
    set_health(&mut net, A, false);
    net.run(H * 60);
    assert_eq!(net.role_changes(), []);
}

#[test]
fn explain_predicts_failover_by_weight() {
    let predicted = |net: &Net| net.explain(A, WEB).unwrap().cases.pop().unwrap().outcome;
    let mut net = cluster();
    assert_eq!(predicted(&net), Prediction::TakesOver(B));

    set_health(&mut net, B, false);
    net.run(H);
    assert_eq!(predicted(&net), Prediction::Outage);
}

#[test]
fn standby_with_failing_weighted_check_is_a_risk_and_gets_no_vip_by_maintenance_or_restart() {
    let mut net = cluster();
    set_health(&mut net, B, false);
    net.run(H);
    for node in [A, B, W] {
        let finding = crate::takeover::verdict(&net, node).finding;
        assert!(matches!(finding, Finding::AtRisk { risk: Risk::WeakerStandby { next: B }, .. }));
    }

    net.input(A, Input::Maintenance { id: OperatorId(1), node: A, on: true });
    assert_eq!(net.command_results, [Err(Refusal::NoSuccessor)]);

    net.input(A, Input::Stop);
    net.run(H * 2);
    net.start(A);
    net.run(H * 10);
    assert_eq!((net.masters(), net.moves), (vec![A], vec![]));
}

#[test]
fn check_that_only_reports_does_not_make_standby_a_risk() {
    let (name, effect) = ("certificate".into(), CheckEffect::Weight(1));
    let check = CheckConfig { name, rise: 2, fall: 2, effect, groups: vec![] };
    let mut net =
        Net::new([A, B, W].map(|me| with(config(me), |it| it.checks = vec![check.clone()])));
    set_health(&mut net, B, false);
    net.run(H * 20);

    assert_eq!(crate::takeover::verdict(&net, A).finding.level(), Level::Ok);
    assert!(net.node_status(A).peers[0].is_weakened);
}
