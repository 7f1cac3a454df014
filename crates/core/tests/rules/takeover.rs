//! A master that cannot serve is replaced like a dead one (rule: takeover).

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::handover::switchover;
use crate::network::Net;
use crate::outputs::{candidacy, requests};
use crate::starting_states::{candidate, next_beat};
use crate::storage::pair;

const NEW: Digest = Digest([42; 32]);

pub(crate) fn checked(config: Config) -> Config {
    with(config, |config| {
        let (name, effect) = ("nginx".into(), CheckEffect::Fatal);
        config.checks = vec![CheckConfig { name, rise: 1, fall: 2, effect, groups: vec![] }];
    })
}

pub(crate) fn announced(config: Config) -> Config {
    with(config, |config| {
        config.groups[0].addresses = vec![AddressKind::Announced];
        config.groups[0].on_isolation = OnIsolation::Release;
    })
}

pub(crate) fn running(configs: impl IntoIterator<Item = Config>) -> Net {
    let mut net = Net::new(configs.into_iter().map(checked));
    net.run(H * 40);
    assert_eq!(net.masters(), [A]);
    net.clear_history();
    net
}

fn cluster() -> Net {
    running([A, B, W].map(config))
}

pub(crate) fn result(passed: bool) -> Input {
    Input::CheckResult { check: CheckId(0), passed }
}

pub(crate) fn set_health(net: &mut Net, node: NodeId, passed: bool) {
    (0..2).for_each(|_| net.input(node, result(passed)));
}

pub(crate) fn verdict(net: &Net, node: NodeId) -> Verdict {
    net.node_status(node).verdict.remove(0)
}

fn predicted(net: &Net, failure: Failure) -> Prediction {
    net.explain(A, WEB).unwrap().cases.iter().find(|it| it.failure == failure).unwrap().outcome
}

pub(crate) fn kernel(state: KernelState) -> Input {
    Input::Kernel { group: WEB, address: SIP, state }
}

fn denied() -> CallOutcome {
    CallOutcome::Denied { code: "UnauthorizedOperation".into() }
}

#[test]
fn vip_ends_up_on_same_node_whether_master_fails_health_check_or_crashes() {
    type Condition = fn(&mut Net);
    let conditions: [(&str, Condition, NodeId); 8] = [
        ("the master changed", |net| net.reload(A, NEW), B),
        ("the standby changed", |net| net.reload(B, NEW), B),
        (
            "probation",
            |net| {
                net.kill(B);
                net.run(H * 60);
                net.start(B);
            },
            B,
        ),
        (
            "a false preflight failure",
            |net| net.input(B, Input::Preflight { problems: vec!["x".into()] }),
            B,
        ),
        ("a partition between the two", |net| net.cut(A, B), B),
        ("quarantine", |net| net.restart_with(B, NEW), A),
        (
            "maintenance",
            |net| net.input(B, Input::Maintenance { id: OperatorId(1), node: B, on: true }),
            A,
        ),
        ("an unhealthy standby", |net| set_health(net, B, false), A),
    ];

    for (name, condition, holder) in conditions {
        let mut failed = cluster();
        condition(&mut failed);
        failed.run(H * 10);
        let mut dead = failed.clone();
        dead.kill(A);
        set_health(&mut failed, A, false);
        for net in [&mut dead, &mut failed] {
            net.run(LEASE * 3);
            assert_eq!(net.holder(), Some(holder), "{name}");
        }
    }
}

#[test]
fn unhealthy_master_releases_arbiter_vote_so_partitioned_standby_takes_over() {
    let mut net = running([A, B].map(pair));
    net.cut(A, B);
    net.run(H * 20);
    set_health(&mut net, A, false);
    net.run(LEASE * 2);
    assert_eq!(net.holder(), Some(B));
}

#[test]
fn failed_health_check_causes_failover_even_while_witness_is_down() {
    let mut net = cluster();
    net.kill(W);
    net.run(H * 10);
    assert_eq!(predicted(&net, Failure::Node(A)), Prediction::Outage);
    assert_eq!(predicted(&net, Failure::Check(CheckId(0))), Prediction::TakesOver(B));
    set_health(&mut net, A, false);
    net.run(H);
    assert_eq!(net.holder(), Some(B));
}

#[test]
fn restarted_standby_does_not_take_over_if_its_first_health_check_fails() {
    let mut net = cluster();
    net.kill(B);
    net.run(H);
    set_health(&mut net, A, false);
    net.start(B);
    net.input(B, result(false));
    net.run(H * 10);
    assert_eq!(net.masters(), [A], "{:?}", net.role_changes());
}

#[test]
fn standby_with_config_drift_takes_over_if_cloud_calls_of_new_master_keep_failing() {
    for outcome in [denied(), CallOutcome::Timeout, CallOutcome::THROTTLED] {
        let mut net = running([A, B, W].map(three_balancers));
        net.reload(W, NEW);
        net.run(H * 5);
        net.failing.insert(B, outcome.clone());
        set_health(&mut net, A, false);
        net.run(H * 15);
        assert_eq!((net.holder(), net.masters()), (Some(W), vec![W]), "{outcome:?}");
        let obstacle =
            |net: &Net| verdict(net, W).able.into_iter().find(|it| it.node == B).unwrap().obstacle;
        assert_eq!(obstacle(&net), Some(Obstacle::Check));
        net.run(H * 90);
        assert_eq!(obstacle(&net), None, "the failed attempt is forgotten");
    }
}

#[test]
fn standby_that_earlier_failed_to_claim_vip_takes_over_if_no_other_node_can() {
    let mut net = cluster();
    net.failing.insert(B, denied());
    net.input(A, switchover(Some(B), false));
    net.run(H * 5);
    assert_eq!(net.masters(), [A]);
    net.failing.clear();
    net.kill(A);
    net.run(H);
    assert_eq!(net.holder(), Some(B));
}

#[test]
fn master_role_returns_to_vip_owner_during_cloud_api_outage() {
    let mut net = cluster();
    // The standby restarts during the cloud API outage, so it never learns which node owns the VIP.
    net.kill(B);
    net.start(B);
    for node in [A, B] {
        net.failing.insert(node, CallOutcome::Timeout);
        net.input(node, Input::Preflight { problems: vec!["timeout".into()] });
    }
    net.run(H * 10);
    set_health(&mut net, A, false);
    net.run(H * 5);
    set_health(&mut net, A, true);
    net.run(H * 20);
    net.clear_history();
    net.run(H * 300);
    assert_eq!((net.masters(), net.role_changes()), (vec![A], vec![]));
}

#[test]
fn every_node_reports_at_risk_when_cloud_calls_of_master_fail() {
    let mut net = cluster();
    net.input(A, Input::Preflight { problems: vec!["timeout".into()] });
    net.run(H);
    for node in [A, B, W] {
        assert!(matches!(
            verdict(&net, node).finding,
            Finding::AtRisk { risk: Risk::Unverified, .. }
        ));
    }
}

#[test]
fn flap_damping_delay_doubles_up_to_one_minute_and_resets_after_one_hour() {
    let mut net = cluster();
    let fail_over = |net: &mut Net| {
        let (master, began) = (net.masters()[0], net.now);
        let damped = matches!(verdict(net, W).finding, Finding::AtRisk { risk: Risk::Damped, .. });
        set_health(net, master, false);
        while net.holder() == Some(master) && net.now.since(began) < H * 100 {
            net.run(millis(50));
        }
        set_health(net, master, true);
        net.run(millis(50));
        let seconds = (net.now.since(began) + millis(300)).as_secs();
        assert_eq!(damped, seconds > 0);
        seconds
    };
    let delays: Vec<u64> = (0..14).map(|_| fail_over(&mut net)).collect();
    assert_eq!(delays, [0, 0, 0, 1, 2, 4, 8, 16, 32, 60, 60, 60, 60, 60]);
    net.run(Duration::from_secs(3_600));
    assert_eq!([fail_over(&mut net), fail_over(&mut net)], [0, 0]);
}

#[test]
fn master_whose_link_is_down_fails_over_only_to_standby_whose_link_is_up() {
    let carrier =
        |up: bool| kernel(KernelState::Interface { problem: (!up).then(|| "no carrier".into()) });
    let mut net = running([A, B, W].map(config).map(announced));
    for node in [B, A] {
        net.input(node, carrier(false));
        net.run(H * 10);
        assert_eq!(net.masters(), [A]);
    }
    assert_eq!(verdict(&net, W).finding.level(), Level::Down);
    assert_eq!(net.node_status(A).failing.as_deref(), Some("vip-interface (no carrier)"));
    assert_eq!(predicted(&net, Failure::Interface), Prediction::AlreadyFailed);
    net.input(B, carrier(true));
    net.run(H);
    assert_eq!(net.masters(), [B]);
}

#[test]
fn occasional_nftables_error_causes_no_failover() {
    let mut net = running([A, B, W].map(config).map(announced));
    for _ in 0..5 {
        // The two inputs report that nftables refused first to renew, and then to restore, the VIP's allow rule.
        (0..2).for_each(|_| net.input(A, Input::PermitRanOut { group: WEB }));
        net.permits.clear();
        net.run(H - TICK);
        assert_eq!(net.permits, [], "a refused allow rule is retried after one interval");
        net.run(H * 5);
        assert!(matches!(net.permits[0], (_, A, Permit::Open { .. })));
    }
    assert_eq!(net.role_changes(), []);
}

#[test]
fn explain_predicts_layer_2_vip_outage_if_witness_and_standby_both_fail() {
    let mut net = running([A, B, W].map(config).map(announced));
    net.input(A, kernel(KernelState::Is(Presence::Present)));
    net.kill(W);
    net.run(H * 10);
    assert_eq!(predicted(&net, Failure::Node(B)), Prediction::Outage);
    assert!(verdict(&net, A).safe.unwrap().ends_with("stop lb-a or lb-b"));
}

fn scan(digest: Digest, stopped: bool) -> Input {
    Input::Manifest(ConfigScan {
        digest,
        contents: digest,
        loadable: digest,
        shared: Digest::UNKNOWN,
        stopped,
        reload_id: None,
        at_load: None,
        unapplied: vec![],
        problems: vec![],
    })
}

#[test]
fn master_sets_no_reference_while_its_bridge_hides_a_closed_listener() {
    let old = Digest([1; 32]);
    let mut net = Net::new([A, B, W].map(|me| with(checked(config(me)), |it| it.scanned = true)));
    [A, B].into_iter().for_each(|node| net.input(node, scan(old, false)));
    net.run(H * 40);

    let bridging = Bridging { to: Some(B), ports: [80].into(), ..Bridging::default() };
    let refusal = Input::ConnectionRefused { check: CheckId(0), port: 80 };
    for input in [Input::Bridging(WEB, bridging), scan(NEW, true), result(true), result(true)] {
        net.input(A, input);
    }
    net.input(A, refusal);
    net.input(A, scan(NEW, false));
    assert_eq!(net.node_status(A).reference.unwrap().digest, old);

    net.input(A, result(true));
    net.run(H * 10);
    assert_eq!(net.node_status(W).reference.unwrap().digest, NEW);
}

#[test]
fn master_config_becomes_cluster_reference_only_if_its_load_balancer_is_healthy() {
    let old = Digest([1; 32]);
    for (stopped, passes, expected) in [(true, true, old), (false, false, old), (false, true, NEW)]
    {
        let mut net =
            Net::new([A, B, W].map(|me| with(checked(config(me)), |it| it.scanned = true)));
        [A, B].into_iter().for_each(|node| net.input(node, scan(old, false)));
        net.run(H * 40);
        net.input(A, scan(NEW, stopped));
        net.input(A, result(true)); // This health check began before the configuration changed.
        net.input(A, result(passes));
        net.run(H * 10);
        assert_eq!(net.node_status(W).reference.unwrap().digest, expected);
        let references = net
            .journal
            .iter()
            .filter(|it| matches!(it.2.kind, EventKind::ReferenceSet { digest: NEW, .. }));
        assert_eq!(references.count() > 0, expected == NEW);
        assert_eq!(net.alarms(A).contains(&AlarmName::ConfigUnreadable), stopped);
    }
}

#[test]
fn restarted_standby_replaces_unhealthy_master_if_both_have_same_new_config() {
    let mut net = cluster();
    net.kill(B);
    net.run(H);
    set_health(&mut net, A, false);
    net.reload(A, NEW);
    net.run(H * 30);
    net.restart_with(B, NEW);
    net.run(H * 15);
    assert_eq!(net.holder(), Some(B));
}

#[test]
fn vip_that_no_node_can_add_to_its_interface_causes_only_one_failover() {
    let two =
        |me| with(announced(config(me)), |it| it.groups[0].addresses.push(AddressKind::Announced));
    let mut net = running([A, B, W].map(two));
    for _ in 0..600 {
        for node in net.masters() {
            net.input(node, kernel(KernelState::Is(Presence::Present)));
            let state = KernelState::Failed { what: "IPv6 is disabled".into() };
            net.input(node, Input::Kernel { group: WEB, address: AddressId(1), state });
        }
        net.run(H);
    }
    let elected = net.role_changes().into_iter().filter(|it| it.2 == RoleName::Master);
    assert_eq!(elected.map(|it| it.0).collect::<Vec<_>>(), [B]);
    assert!(net.alarms(B).contains(&AlarmName::NotServing(WEB)));
}

#[test]
fn standby_with_config_drift_takes_over_if_in_sync_standby_is_partitioned() {
    let mut net =
        running([A, B, W].map(|me| with(three_balancers(me), |it| it.restart_grace = H * 600)));
    net.reload(W, NEW);
    [A, W].into_iter().for_each(|node| net.cut_one_way(node, B));
    net.run(H * 20);
    set_health(&mut net, A, false);
    net.run(LEASE * 2);
    assert_eq!(net.holder(), Some(W));
}

#[test]
fn every_node_reports_down_after_vip_is_released_for_lack_of_quorum() {
    let secondary =
        |it| with(announced(it), |it| it.groups[0].addresses = vec![AddressKind::SecondaryIp]);
    for kind in [announced, secondary] {
        let mut net = running([A, B, W].map(config).map(kind));
        net.input(A, kernel(KernelState::Is(Presence::Present)));
        net.run(H * 3);
        [B, W].into_iter().for_each(|node| net.kill(node));
        net.lose_disk(B);
        net.start(B);
        net.input(B, kernel(KernelState::Is(Presence::Absent)));
        net.run(H * 20);
        for node in [A, B] {
            let verdict = verdict(&net, node);
            assert_eq!(verdict.finding.level(), Level::Down, "{verdict:?}");
            assert!(!verdict.remedy.iter().any(|it| it.contains("on lb-b and")), "{verdict:?}");
        }
    }
}

#[test]
fn standby_delays_its_election_after_regaining_quorum() {
    let (mut rig, _) = candidate();
    rig.answering.clear();
    assert_eq!(requests(&rig.pass(H * 10)), []);
    let beat = next_beat(&mut rig, W);
    let mut out = rig.input(rig.renewing(W, &beat));
    out.extend(rig.pass(H));
    assert_eq!(requests(&out), []);
    candidacy(&rig.pass(H));
}

#[test]
fn recovered_master_does_not_resign_because_of_outdated_health_check() {
    let mut net = cluster();
    set_health(&mut net, B, false);
    net.run(H);
    set_health(&mut net, A, false);
    net.run(H * 2);
    net.recover_unnoticed(A);
    set_health(&mut net, B, true);
    net.run(LEASE * 2);
    assert_eq!(net.role_changes(), []);
}

#[test]
fn unhealthy_master_does_not_resign_if_its_latest_health_check_passed() {
    let slow_rise = |me| with(checked(config(me)), |it| it.checks[0].rise = 3);
    let mut net = Net::new([A, B, W].map(slow_rise));
    net.run(H * 40);
    set_health(&mut net, B, false);
    net.run(H);
    set_health(&mut net, A, false);
    net.run(H);
    net.clear_history();
    net.input(A, result(true));
    (0..3).for_each(|_| net.input(B, result(true)));
    net.run(LEASE * 2);
    assert_eq!(net.role_changes(), []);
    net.input(A, result(false));
    net.run(H);
    assert_eq!(net.holder(), Some(B));
}

#[test]
fn unhealthy_master_does_not_reclaim_vip_until_it_recovers() {
    let mut net = cluster();
    net.kill(B);
    net.run(H * 20);
    set_health(&mut net, A, false);
    net.held = held_by("manual", B);
    net.input(A, Input::OwnershipHint { group: WEB });
    net.run(H * 20);
    assert_eq!((net.masters(), net.holder()), (vec![A], Some(B)));
    set_health(&mut net, A, true);
    net.run(H);
    assert_eq!(net.holder(), Some(A));
}

#[test]
fn status_advises_fixing_old_master_if_new_master_cannot_claim_vip() {
    let mut net = cluster();
    for node in [A, B] {
        net.failing.insert(node, CallOutcome::Timeout);
        net.input(node, Input::Preflight { problems: vec!["timeout".into()] });
    }
    set_health(&mut net, A, false);
    net.run(H * 10);
    for node in [A, B, W] {
        let verdict = verdict(&net, node);
        let holder = Some(Holder::Node(A));
        assert_eq!(verdict.finding, Finding::Down(Outage::NotMoved { master: B, holder }));
        assert_eq!(&*verdict.remedy[0], "on lb-a: fix or restart the load balancer");
    }
    set_health(&mut net, A, true);
    for _ in 0..20 {
        net.run(H);
        for node in [A, B, W] {
            let verdict = verdict(&net, node);
            assert!(matches!(verdict.finding, Finding::AtRisk { holder: A, .. }), "{verdict:?}");
        }
    }
}

#[test]
fn failover_prefers_standby_with_config_drift_to_one_that_lacks_cloud_permission() {
    let three = |me| {
        with(config(me), |config| {
            config.nodes[W.index()].witness = false;
            config.groups[0].priorities[W.index()] = Some(priority(50));
        })
    };
    let failing = || Input::Preflight { problems: vec!["no permission".into()] };
    for (failing_nodes, successor) in [(&[B][..], W), (&[B, W], B)] {
        let mut net = running([A, B, W].map(three));
        net.reload(W, NEW);
        failing_nodes.iter().for_each(|node| net.input(*node, failing()));
        net.run(H * 2);
        net.kill(A);
        net.run(LEASE);
        assert_eq!(net.moves, [successor]);
    }
}

/// Three load balancers whose standbys cannot reach each other. The preferred standby, `lb-b`, fails its preflight.
fn separated_standbys() -> Net {
    let mut net = running([A, B, W].map(three_balancers));
    net.input(B, Input::Preflight { problems: vec!["no permission".into()] });
    net.cut(B, W);
    net.run(LEASE * 2);
    net
}

#[test]
fn failover_prefers_standby_with_cloud_permission_although_standbys_are_partitioned() {
    let mut net = separated_standbys();

    set_health(&mut net, A, false);
    net.run(LEASE);

    assert_eq!(net.moves, [W]);
}

#[test]
fn voter_denies_its_vote_only_once_for_better_standby_that_starts_no_election() {
    let mut net = separated_standbys();

    // The master still receives the heartbeats of `lb-c`, which misses the resignation.
    net.cut_one_way(A, W);
    set_health(&mut net, A, false);
    net.run(H * 2 + H / 4);

    assert_eq!(net.moves, [B]);
    let is_denial = |kind: &EventKind| {
        matches!(kind, EventKind::VoteDenied { reason: DenialReason::BetterCandidate, .. })
    };
    assert_eq!(net.journal.iter().filter(|(_, _, event)| is_denial(&event.kind)).count(), 1);
}
