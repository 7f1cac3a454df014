//! A check that has no result yet moves no VIP in either direction (rule: unknown health).

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::handover::switchover;
use crate::network::Net;
use crate::takeover::{checked, result, running, set_health, verdict};

/// Restarts a daemon whose checks then produce no result.
fn restart_unchecked(net: &mut Net, node: NodeId) {
    net.kill(node);
    net.slow_checks.insert(node);
    net.start(node);
}

#[test]
fn preferred_node_preempts_only_after_its_fatal_check_has_passed() {
    let preempting = |me| {
        with(config(me), |it| {
            (it.groups[0].preempt, it.groups[0].preempt_delay) = (true, Duration::ZERO)
        })
    };
    let mut net = running([A, B, W].map(preempting));
    set_health(&mut net, A, false);
    net.run(H * 5);

    restart_unchecked(&mut net, A);
    net.run(H * 60);
    assert_eq!(net.moves, [B]);
    for node in [A, B, W] {
        let verdict = verdict(&net, node);
        assert_eq!(verdict.finding.level(), Level::AtRisk);
        assert!(
            verdict.why[0].starts_with("lb-a has not passed its fatal checks yet"),
            "{verdict:?}"
        );
    }

    net.input(A, result(true));
    net.run(H * 2);
    assert_eq!(net.moves, [B, A]);
}

#[test]
fn unchecked_standby_takes_no_vip_in_any_kind_of_move() {
    let moves: [fn(&mut Net); 4] = [
        |net| net.kill(A),
        |net| net.input(A, Input::Stop),
        |net| net.input(A, switchover(Some(B), true)),
        |net| set_health(net, A, false),
    ];

    for start in moves {
        let mut net = running([A, B, W].map(config));
        restart_unchecked(&mut net, B);
        net.run(H * 10);

        start(&mut net);
        net.run(H * 10);
        assert_eq!(net.elected_at(), None);
    }
}

#[test]
fn owner_with_slow_check_keeps_vip_when_cluster_restarts() {
    let mut net = running([A, B, W].map(config));
    [B, W].into_iter().for_each(|node| net.kill(node));
    restart_unchecked(&mut net, A);
    [B, W].into_iter().for_each(|node| net.start(node));

    net.run(H * 30);
    assert_eq!((net.masters(), net.moves), (vec![A], vec![]));
}

#[test]
fn reload_that_adds_check_keeps_results_of_other_checks() {
    let mut net = running([A, B, W].map(config));
    net.slow_checks.insert(B);
    let mut changed = checked(config(B));
    let added = CheckConfig {
        name: "disk".into(),
        effect: CheckEffect::Weight(1),
        ..changed.checks[0].clone()
    };
    changed.checks.insert(0, added);
    assert_eq!(net.try_reload(B, changed), Vec::<String>::new());

    net.kill(A);
    net.run(H);
    assert_eq!(net.holder(), Some(B));
}

#[test]
fn vip_stays_new_until_node_with_passing_checks_has_held_it() {
    for effect in [CheckEffect::Fatal, CheckEffect::Weight(150)] {
        let mut net = Net::new([A, B, W].map(|me| {
            with(checked(config(me)), |it| {
                it.checks[0].effect = effect;
                (it.groups[0].address_names, it.groups[0].preempt) = (vec!["eip".into()], true);
            })
        }));
        net.slow_checks.insert(A);
        net.run(H * 40);
        set_health(&mut net, A, false);
        net.run(H * 5);
        assert_eq!(net.holder(), Some(B));
        assert!(net.claims.iter().all(|it| it.is_first_claim), "{effect:?}");

        set_health(&mut net, A, true);
        net.kill(B);
        net.run(H * 5);
        assert_eq!(net.holder(), Some(A));
        assert!(!net.claims.last().unwrap().is_first_claim, "{effect:?}");
    }
}
