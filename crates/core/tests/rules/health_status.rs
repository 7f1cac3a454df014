//! The health status and message that each node reports for each failure.

use vipward_core::*;

use crate::fixture::*;
use crate::network::Net;
use crate::rejoin_fixture::OTHER;

const NGINX: CheckId = CheckId(0);

/// The default configuration, with a fatal check on each load balancer.
pub(crate) fn checked(me: NodeId) -> Config {
    with(config(me), |config| {
        if me != W {
            config.checks = vec![CheckConfig {
                name: "nginx".into(),
                rise: 1,
                fall: 1,
                effect: CheckEffect::Fatal,
                groups: Vec::new(),
            }];
        }
    })
}

pub(crate) fn settled(configs: [Config; 3]) -> Net {
    let mut net = Net::new(configs);
    check(&mut net, &[A, B], true);
    net.run(H * 20);
    assert_eq!((net.masters(), net.holder()), (vec![A], Some(A)));
    net
}

pub(crate) fn check(net: &mut Net, nodes: &[NodeId], passed: bool) {
    for node in nodes {
        net.input(*node, Input::CheckResult { check: NGINX, passed });
    }
}

pub(crate) fn verdict(net: &Net, node: NodeId) -> Verdict {
    net.node_status(node).verdict.remove(0)
}

fn status_line(net: &Net, node: NodeId) -> String {
    let verdict = verdict(net, node);
    format!("{}: {}", verdict.finding.level().title(), verdict.sentence)
}

#[test]
fn master_reports_an_outage_while_every_peer_that_can_probe_fails() {
    let mut net = settled([A, B, W].map(checked));
    let (probe, path) =
        (AlarmName::VipUnreachable(GroupId(0)), AlarmName::ProbeUnanswered(GroupId(0)));

    for (node, with, is_raised, expected) in [
        (B, probe, true, Level::Ok),
        (W, probe, true, Level::Down),
        (W, probe, false, Level::Ok),
        (W, path, true, Level::Down),
        (B, probe, false, Level::Ok),
    ] {
        let problems = is_raised.then(|| "status 502".into()).into_iter().collect();
        net.input(node, Input::Problems { with, problems });
        net.run(H * 3);
        assert_eq!(verdict(&net, A).finding.level(), expected, "{}", status_line(&net, A));
    }
}

#[test]
fn master_reports_an_outage_only_for_the_group_whose_probes_fail() {
    let mut net = settled([A, B, W].map(|node| {
        with(checked(node), |config| {
            let (addresses, address_names) = Default::default();
            config.groups.push(GroupConfig {
                name: "mail".into(),
                addresses,
                address_names,
                ..config.groups[0].clone()
            });
        })
    }));

    for (failing, expected) in [(1, vec![GroupId(1)]), (0, vec![GroupId(0), GroupId(1)])] {
        for node in [B, W] {
            let with = AlarmName::VipUnreachable(GroupId(failing));
            net.input(node, Input::Problems { with, problems: vec!["status 502".into()] });
        }
        net.run(H * 3);

        let down =
            net.node_status(A).verdict.into_iter().filter(|it| it.finding.level() == Level::Down);
        assert_eq!(down.map(|it| it.group).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn failing_end_to_end_probe_of_vip_reports_outage_but_causes_no_failover() {
    let mut net = settled([A, B, W].map(checked));
    let with = AlarmName::VipUnreachable(GroupId(0));
    for node in [B, W] {
        net.input(node, Input::Problems { with, problems: vec!["status 503".into()] });
    }
    net.run(H * 200);
    assert_eq!((net.masters(), net.holder()), (vec![A], Some(A)));
    assert_eq!(verdict(&net, B).finding, Finding::Down(Outage::ProbeFails { holder: A }));
    net.input(B, Input::Problems { with, problems: Vec::new() });
    assert_eq!(verdict(&net, B).finding.level(), Level::Ok);
}

#[test]
fn too_few_real_servers_are_reported_as_risk_on_every_node() {
    let mut net = settled([A, B, W].map(checked));
    let with = AlarmName::LvsTooFew;
    for (node, level) in [(B, Level::Ok), (A, Level::AtRisk)] {
        net.input(node, Input::Problems { with, problems: vec!["no server is up".into()] });
        net.run(H * 20);
        assert_eq!([A, B, W].map(|it| verdict(&net, it).finding.level()), [level; 3]);
    }
    assert_eq!((net.masters(), net.holder()), (vec![A], Some(A)));
}

pub(crate) fn fail_preflight(net: &mut Net, node: NodeId) {
    let problems = vec!["ec2:AssociateAddress is not permitted".into()];
    net.input(node, Input::Preflight { problems });
}

/// A failure's name, its injection into a settled cluster, and each node's expected message some seconds later.
type FailureCase = (&'static str, fn(&mut Net), &'static [(NodeId, &'static str)]);

const A_ALONE: &str = "AT RISK: lb-a serves 198.51.100.10; no standby can take over";
const B_ALONE: &str = "AT RISK: lb-b serves 198.51.100.10; no standby can take over";
/// A witness's status names the group instead of the VIP, because a witness does not query the cloud. It learns from the
/// master's heartbeats that the checks pass.
const A_ALONE_W: &str = "AT RISK: lb-a serves web; no standby can take over";
const B_ALONE_W: &str = "AT RISK: lb-b serves web; no standby can take over";
const B_MAY_FAIL: &str = "AT RISK: lb-a serves 198.51.100.10; lb-b would be elected, but may be unable to claim the VIPs";
const OK: &str = "OK: lb-a serves 198.51.100.10; lb-b can take over";
const OK_W: &str = "OK: lb-a serves web; lb-b can take over";

const FAILURE_CASES: &[FailureCase] = &[
    ("none", |_| {}, &[(A, OK), (B, OK), (W, OK_W)]),
    ("the master is killed", |net| net.kill(A), &[(B, B_ALONE), (W, B_ALONE_W)]),
    ("the witness is killed", |net| net.kill(W), &[(A, A_ALONE), (B, A_ALONE)]),
    (
        "the master is cut off",
        |net| net.isolate(A),
        &[
            (
                A,
                "CUT OFF: lb-a cannot reach any peer; the cloud reports 198.51.100.10 on lb-b, which has taken over",
            ),
            (B, B_ALONE),
            (W, B_ALONE_W),
        ],
    ),
    (
        "the standby is cut off",
        |net| net.isolate(B),
        &[
            (A, A_ALONE),
            (B, "CUT OFF: lb-b cannot reach any peer; the cloud reports 198.51.100.10 on lb-a"),
            (W, A_ALONE_W),
        ],
    ),
    (
        "the cloud refuses the standby",
        |net| fail_preflight(net, B),
        &[(A, B_MAY_FAIL), (B, B_MAY_FAIL)],
    ),
    (
        "the cloud refuses all, and the master dies",
        |net| {
            net.denies = true;
            fail_preflight(net, B);
            net.kill(A);
        },
        &[
            (
                B,
                "DOWN: 198.51.100.10 is still on lb-a, whose daemon is not running; the new master lb-b cannot claim it",
            ),
            (
                W,
                "DOWN: web is still on lb-a, whose daemon is not running; the new master lb-b cannot claim it",
            ),
        ],
    ),
    ("the standby differs", |net| net.reload(B, OTHER), &[(A, OK), (B, OK), (W, OK_W)]),
    (
        "the standby restarts with another configuration",
        |net| net.restart_with(B, OTHER),
        &[(A, A_ALONE), (B, A_ALONE), (W, A_ALONE_W)],
    ),
    (
        "the standby is in maintenance",
        |net| net.input(B, Input::Maintenance { id: OperatorId(1), node: B, on: true }),
        &[(A, A_ALONE), (B, A_ALONE), (W, A_ALONE_W)],
    ),
    (
        "the check fails at both",
        |net| {
            check(net, &[B], false);
            net.run(H);
            check(net, &[A], false);
        },
        &[
            (
                A,
                "DOWN: lb-a holds 198.51.100.10 but is failing check nginx; no standby can take over",
            ),
            (
                B,
                "DOWN: lb-a holds 198.51.100.10 but is failing check nginx; no standby can take over",
            ),
            (W, "DOWN: lb-a holds web but is failing check nginx; no standby can take over"),
        ],
    ),
    (
        "the check fails at both, first at the master, which resigns in vain",
        |net| check(net, &[A, B], false),
        &[
            (
                A,
                "DOWN: lb-a holds 198.51.100.10 but is failing check nginx; no standby can take over",
            ),
            (W, "DOWN: lb-a holds web but is failing check nginx; no standby can take over"),
        ],
    ),
    (
        "the check fails at the standby",
        |net| check(net, &[B], false),
        &[(A, A_ALONE), (B, A_ALONE), (W, A_ALONE_W)],
    ),
    (
        "the check fails at the standby, and the master dies",
        |net| {
            check(net, &[B], false);
            net.run(H);
            net.kill(A);
        },
        &[
            (
                B,
                "DOWN: 198.51.100.10 is still on lb-a, whose daemon is not running; no standby can take over",
            ),
            (W, "DOWN: web has no master; no standby can take over"),
        ],
    ),
    (
        "all others are killed",
        |net| {
            net.kill(B);
            net.kill(W);
        },
        &[(A, A_ALONE)],
    ),
];

#[test]
fn each_failure_has_expected_message_on_each_node() {
    let mut wrong = Vec::new();
    for (failure, inject, seen) in FAILURE_CASES {
        let mut net = settled([A, B, W].map(checked));
        inject(&mut net);
        net.run(H * 12);
        for (node, wanted) in *seen {
            let status_line = status_line(&net, *node);
            if status_line != *wanted {
                wrong.push(format!("{failure}, at {node:?}: {status_line}\n  wanted: {wanted}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// A fault to inject on the standby, the master's expected reason why the standby cannot take over, and text that the
/// master's suggested fix must contain.
type Standby = (fn(&mut Net), Obstacle, &'static str);

const STANDBYS: &[Standby] = &[
    (|net| net.kill(B), Obstacle::Dead, "systemctl start vipward"),
    (|net| net.isolate(B), Obstacle::Silent, "lb-b:7400"),
    (|net| check(net, &[B], false), Obstacle::Check, "vipward status"),
    (|net| fail_preflight(net, B), Obstacle::Preflight, "vipward check --cloud"),
    (
        |net| net.restart_with(B, OTHER),
        Obstacle::Standing(Standing::Quarantined),
        "vipward diff lb-b",
    ),
    (
        |net| net.input(B, Input::Maintenance { id: OperatorId(1), node: B, on: true }),
        Obstacle::Standing(Standing::Maintenance),
        "vipward maintenance off --node lb-b",
    ),
];

#[test]
fn master_reports_why_standby_cannot_take_over_and_how_to_fix_it() {
    for (inject, obstacle, command) in STANDBYS {
        let mut net = settled([A, B, W].map(checked));
        inject(&mut net);
        net.run(H * 12);
        let verdict = verdict(&net, A);
        let [able] = &verdict.able[..] else { panic!("{:?}", verdict.able) };
        assert_eq!((able.node, able.obstacle.as_ref()), (B, Some(obstacle)));
        let (why, remedy) = (able.why.clone().unwrap(), able.remedy.clone().unwrap());
        assert!(remedy.contains(command), "{remedy}");
        assert_eq!(verdict.why, [format!("lb-b {why}").into()]);
        assert_eq!(verdict.remedy, [remedy]);
        assert!(verdict.safe.unwrap().ends_with("lb-a"));
    }
}

#[test]
fn status_reports_that_standby_would_lack_quorum_to_take_over_while_witness_is_down() {
    let mut net = settled([A, B, W].map(checked));
    net.kill(W);
    net.run(H * 12);
    for node in [A, B] {
        let verdict = verdict(&net, node);
        let missing = Obstacle::NoMajority { missing: vec![W] };
        assert_eq!(verdict.able[0].obstacle, Some(missing));
        assert!(verdict.remedy[0].starts_with("on witness: `sudo systemctl start vipward`"));
    }
}

#[test]
fn pair_with_arbiter_is_ok() {
    let net = Net::settled_pair();
    let unchecked = "198.51.100.10 (no health check); lb-b can take over";
    for node in [A, B] {
        assert_eq!(status_line(&net, node), format!("OK: lb-a holds {unchecked}"));
    }
}

#[test]
fn partitioned_standby_without_arbiter_vote_reports_that_it_is_isolated() {
    let mut net = Net::settled_pair();
    net.cut(A, B);
    net.run(H * 30);
    let holds = "lb-a holds 198.51.100.10 (no health check)";
    assert_eq!(status_line(&net, A), format!("AT RISK: {holds}; no standby can take over"));
    let cut = "CUT OFF: lb-b cannot reach any peer; the cloud reports 198.51.100.10 on lb-a";
    assert_eq!(status_line(&net, B), cut);
}

#[test]
fn drifted_standby_is_reported_with_diff_command() {
    let mut net = settled([A, B, W].map(checked));
    net.reload(B, OTHER);
    net.run(H * 2);
    // The witness has no files to compare, so its status advises running the comparison on lb-a.
    for (node, on, with) in [(A, "", "lb-b"), (B, "", "lb-a"), (W, "on lb-a: ", "lb-b")] {
        let verdict = verdict(&net, node);
        assert!(verdict.why[0].starts_with("lb-b "), "{verdict:?}");
        let diff = format!("{on}run `sudo vipward diff {with}`");
        assert!(verdict.remedy[0].starts_with(&diff), "{verdict:?}");
    }
}

#[test]
fn status_does_not_report_master_as_serving_if_it_has_no_health_check() {
    let mut net = Net::settled();
    let holds = "lb-a holds 198.51.100.10 (no health check)";
    for node in [A, B] {
        assert_eq!(status_line(&net, node), format!("OK: {holds}; lb-b can take over"));
        assert!(verdict(&net, node).remedy[0].contains("[[checks]]"));
    }
    net.kill(B);
    net.run(H * 12);
    assert_eq!(status_line(&net, A), format!("AT RISK: {holds}; no standby can take over"));
}

#[test]
fn status_does_not_report_master_as_serving_if_weighted_check_fails() {
    let weighed = |me| {
        with(checked(me), |config| {
            config.checks.iter_mut().for_each(|check| check.effect = CheckEffect::Weight(10));
        })
    };
    let mut net = settled([A, B, W].map(weighed));
    check(&mut net, &[A], false);
    net.run(H * 2);
    for node in [A, B] {
        assert_eq!(status_line(&net, node), "OK: lb-a holds 198.51.100.10; lb-b can take over");
    }
}

#[test]
fn status_follows_each_failover_stage() {
    let mut net = settled([A, B, W].map(checked));
    net.isolate(A);
    let mut reported = vec![status_line(&net, B)];
    for _ in 0..1_000 {
        net.run(millis(10));
        let now = status_line(&net, B);
        if reported.last() != Some(&now) {
            reported.push(now);
        }
    }
    let gone = "DOWN: 198.51.100.10 is still on lb-a, which is unreachable";
    let takes = format!("{gone}; lb-b is about to take over");
    assert_eq!(
        reported,
        [OK, &takes, &format!("{gone}; the new master lb-b is claiming it"), B_ALONE]
    );
}

#[test]
fn restarted_node_that_loses_its_peers_does_not_report_startup() {
    let mut net = settled([A, B, W].map(checked));
    net.kill(B);
    net.start(B);
    net.run(H * 2);

    net.isolate(B);
    net.run(LEASE * 2);
    let status = status_line(&net, B);
    assert!(status.starts_with("CUT OFF: lb-b cannot reach any peer"), "{status}");
}

#[test]
fn node_without_reachable_peers_first_reports_startup_then_isolation() {
    let mut rig = Rig::new(checked(B));
    let verdict = |rig: &Rig| rig.node.status(rig.now).verdict.remove(0);
    assert_eq!(&*verdict(&rig).sentence, "lb-b has just started, and has not reached any peer yet");
    rig.held = held_by("assoc-x", A);
    rig.pass(LEASE * 3);
    let cut = verdict(&rig);
    assert_eq!(cut.finding, Finding::CutOff { holder: Some(Holder::Node(A)) });
    assert_eq!(cut.safe.as_deref(), Some("do not move the VIPs by hand"));
}

#[test]
fn node_reports_that_peers_reject_it_as_non_member() {
    let mut rig = Rig::new(checked(B));
    rig.pass(LEASE * 3);
    for peer in [A, W] {
        rig.input(Input::Refused { peer, differs: Mismatch::List });
    }
    let verdict = rig.node.status(rig.now).verdict.remove(0);
    assert_eq!(verdict.finding, Finding::Refused { by: vec![A, W], differs: Mismatch::List });
}

#[test]
fn node_with_outdated_peers_advises_upgrading_to_0_6_0_first() {
    let mut rig = Rig::new(checked(B));
    for _ in 0..30 {
        for peer in [A, W] {
            rig.input(Input::Refused { peer, differs: Mismatch::Outdated });
        }
        rig.pass(H);
    }

    let status = rig.node.status(rig.now);
    let verdict = &status.verdict[0];
    assert_eq!(verdict.finding, Finding::Refused { by: vec![A, W], differs: Mismatch::Outdated });
    assert!(verdict.remedy[0].starts_with("upgrade to 0.6.0 first"), "{verdict:?}");

    let alarm = status.alarms.iter().find(|alarm| alarm.0 == AlarmName::Refused(A)).unwrap();
    assert!(alarm.2.starts_with("lb-a runs a release older than 0.6.0"), "{alarm:?}");
}

#[test]
fn status_mentions_dead_witness_even_if_standby_is_down_too() {
    let mut net = settled([checked(A), checked(B), checked(W)]);
    net.kill(B);
    net.run(H * 20);
    let before = verdict(&net, A);
    assert!(!before.why.iter().any(|why| why.contains("witness")), "{:?}", before.why);
    // With both the standby and the witness down, lb-a has no quorum, and starting either peer would restore it.
    net.kill(W);
    net.run(H * 20);
    let whole = format!("{:?}", verdict(&net, A));
    assert!(whole.contains("witness"), "{whole}");
}

#[test]
fn peer_with_wrong_key_is_not_reported_as_dead() {
    // The standby dies, and later returns with a different cluster key.
    let mut net = settled([checked(A), checked(B), checked(W)]);
    net.kill(B);
    net.run(H * 20);
    assert_eq!(verdict(&net, A).able[0].obstacle, Some(Obstacle::Dead));
    net.input(A, Input::Refused { peer: B, differs: Mismatch::Key });
    // The status reports the key mismatch, not a stopped daemon.
    assert_eq!(verdict(&net, A).able[0].obstacle, Some(Obstacle::Refuses(Mismatch::Key)));
}

#[test]
fn status_is_at_risk_while_master_role_is_reserved_for_restarting_daemon() {
    let hold = |me| with(checked(me), |config| config.on_stop = OnStop::Hold);
    let mut net = settled([A, B, W].map(hold));
    net.input(A, Input::Stop);
    net.run(H * 5);
    assert_eq!(net.stopped, [A]);
    let verdict = verdict(&net, B);
    assert!(matches!(verdict.finding, Finding::AtRisk { holder: A, risk: Risk::Restarts, .. }));
    assert!(matches!(&verdict.remedy[..], [only] if only.starts_with("wait")), "{verdict:?}");
    let standby = verdict.able.iter().find(|able| able.node == B).unwrap();
    assert_eq!(standby.obstacle, Some(Obstacle::Keeps(A)));
}

#[test]
fn status_marks_alarms_that_health_message_already_explains() {
    let mut net = settled([A, B, W].map(checked));
    net.kill(W);
    check(&mut net, &[B], false);
    net.run(LEASE * 6);
    let status = net.node_status(A);
    let names: Vec<AlarmName> = status.alarms.iter().map(|(name, _, _)| *name).collect();
    assert!(names.contains(&AlarmName::NoStandby(WEB, Severity::Page)), "{names:?}");
    assert!(names.contains(&AlarmName::RedundancyLost), "{names:?}");
    assert_eq!(status.explained, names);
}

#[test]
fn status_lists_least_healthy_group_first() {
    let two = |me| {
        with(checked(me), |config| {
            let second = GroupConfig { name: "api".into(), ..config.groups[0].clone() };
            config.groups.push(second);
            config.checks.iter_mut().for_each(|check| check.groups = vec![GroupId(1)]);
        })
    };
    let mut net = settled([A, B, W].map(two));
    let groups = |net: &Net| -> Vec<(GroupId, Level)> {
        let verdicts = net.node_status(A).verdict;
        verdicts.iter().map(|it| (it.group, it.finding.level())).collect()
    };
    assert_eq!(groups(&net), [(WEB, Level::Ok), (GroupId(1), Level::Ok)]);
    check(&mut net, &[B], false);
    net.run(H * 2);
    assert_eq!(groups(&net), [(GroupId(1), Level::AtRisk), (WEB, Level::Ok)]);
}

#[test]
fn status_warns_against_stopping_node_that_serves_other_group() {
    let two = |me| {
        with(checked(me), |config| {
            let second = GroupConfig { name: "mail".into(), ..config.groups[0].clone() };
            config.groups.push(second);
            config.checks.iter_mut().for_each(|check| check.groups = vec![GroupId(1)]);
        })
    };
    let mut net = settled([A, B, W].map(two));
    check(&mut net, &[B, A], false);
    net.run(H * 10);
    let mail = verdict(&net, A);
    assert_eq!((mail.group, mail.finding.level()), (GroupId(1), Level::Down));
    assert_eq!(mail.safe.as_deref(), Some("do not stop the load balancer on lb-a: it serves web"));
}

#[test]
fn status_is_down_if_master_is_dead_and_witness_rejects_cluster_key() {
    let mut net = settled([A, B, W].map(checked));
    net.cut(B, W);
    net.kill(A);
    for _ in 0..20 {
        net.input(B, Input::Refused { peer: W, differs: Mismatch::Key });
        net.run(H);
    }
    let verdict = verdict(&net, B);
    assert_eq!(verdict.finding.level(), Level::Down);
    let remedies = verdict.remedy.join("; ");
    assert!(remedies.contains("on lb-a: `sudo systemctl start vipward`"), "{remedies}");
    assert!(remedies.contains("sha256sum"), "{remedies}");
}

#[test]
fn reaching_hourly_move_limit_is_reported_and_does_not_block_failover() {
    let seldom = |me| with(checked(me), |config| config.moves_per_hour = 1);
    let mut net = settled([A, B, W].map(seldom));
    let switchover = Switchover { group: WEB, to: Some(B), waiver: Waiver::All };
    net.input(A, Input::Switchover { id: OperatorId(1), switchover });
    net.run(H * 10);
    let why = verdict(&net, A).why;
    assert!(why[0].starts_with("web has reached `moves_per_hour`"), "{why:?}");
    check(&mut net, &[B], false);
    net.run(H * 10);
    assert_eq!(net.holder(), Some(A));
}

#[test]
fn partitioned_master_reports_ownership_only_after_cloud_read() {
    // The standby cannot take over, but the partitioned master cannot know that.
    let mut net = settled([A, B, W].map(checked));
    check(&mut net, &[B], false);
    net.run(H);
    net.isolate(A);
    net.run(LEASE + H / 4);
    let first = status_line(&net, A);
    assert!(first.ends_with("may have failed over since"), "{first}");
    net.run(H * 80);
    assert!(
        status_line(&net, A)
            .ends_with("the cloud reports that 198.51.100.10 is still on this node")
    );
}

#[test]
fn alarm_about_failing_vip_takeover_clears_when_different_node_becomes_master() {
    let mut net = settled([A, B, W].map(checked));
    net.denies = true;
    net.kill(A);
    net.run(H * 40);
    let fails =
        |net: &Net| net.alarms(B).iter().any(|name| matches!(name, AlarmName::ClaimFailing(..)));
    assert!(fails(&net), "{:?}", net.alarms(B));
    net.start(A);
    check(&mut net, &[A], true);
    net.run(H * 40);
    net.input(
        B,
        Input::Switchover {
            id: OperatorId(1),
            switchover: Switchover { group: WEB, to: Some(A), waiver: Waiver::All },
        },
    );
    net.run(H * 20);
    assert_eq!(net.masters(), [A]);
    assert!(!fails(&net), "{:?}", net.alarms(B));
}

#[test]
fn bootstrap_command_is_refused_after_cluster_key_mismatch() {
    let mut rig = Rig::new(checked(B));
    rig.pass(H);
    rig.input(Input::Refused { peer: A, differs: Mismatch::Key });
    let out = rig.input(Input::Bootstrap { id: OperatorId(1) });
    let refusal = Refusal::Refuses(A, Mismatch::Key);
    let refused = |it: &Output| matches!(it, Output::OperatorDone { result: Err(why), .. } if *why == refusal);
    assert!(out.iter().any(refused), "{out:?}");
}

#[test]
fn clients_are_not_reported_as_unaffected_while_a_check_of_the_master_is_excused() {
    let mut net = settled([A, B, W].map(checked));
    let claims = |net: &Net| {
        [A, B, W]
            .map(|node| format!("{:?}", verdict(net, node)).contains("clients are not affected"))
    };

    check(&mut net, &[B], false);
    net.run(H * 3);
    assert_eq!(claims(&net), [true; 3]);

    let problems = vec!["some workers hang".into()];
    net.input(A, Input::Problems { with: AlarmName::CheckBlind, problems });
    net.run(H * 3);
    assert_eq!(claims(&net), [false; 3]);
}

#[test]
fn master_is_at_risk_while_it_waits_for_a_stalled_worker() {
    let mut net = settled([A, B, W].map(checked));
    let is_at_risk = |net: &mut Net, suspicion| {
        net.input(A, Input::CheckSuspicion { check: CheckId(0), suspicion });
        net.run(H);
        matches!(verdict(net, A).finding, Finding::AtRisk { risk: Risk::StalledWorkers, .. })
    };
    assert!(!is_at_risk(&mut net, Some(Suspicion::SomeWorkers)), "the stall is still brief");

    is_at_risk(&mut net, Some(Suspicion::SomeWorkers));
    assert!(is_at_risk(&mut net, Some(Suspicion::SomeWorkers)));
    assert!(!is_at_risk(&mut net, None));
}
