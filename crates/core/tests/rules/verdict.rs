//! What a node makes of what it knows: each trouble, seen from each node, gives the sentence that a
//! person would want.

use vipward_core::*;

use crate::fixture::*;
use crate::network::Net;
use crate::rejoin::OTHER;

const NGINX: CheckId = CheckId(0);

/// The same, with a fatal check of each balancer.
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

fn settled(configs: [Config; 3]) -> Net {
    let mut net = Net::new(configs);
    check(&mut net, &[A, B], true);
    net.run(H * 20);
    assert_eq!((net.masters(), net.holder()), (vec![A], Some(A)));
    net
}

fn check(net: &mut Net, nodes: &[NodeId], passed: bool) {
    for node in nodes {
        net.give(*node, Input::CheckResult { check: NGINX, passed });
    }
}

fn verdict(net: &Net, node: NodeId) -> Verdict {
    net.whole(node).verdict.remove(0)
}

fn said(net: &Net, node: NodeId) -> String {
    let verdict = verdict(net, node);
    format!("{}: {}", verdict.finding.level().title(), verdict.sentence)
}

#[test]
fn a_failing_probe_is_an_outage_but_moves_nothing() {
    let mut net = settled([A, B, W].map(checked));
    let with = ProblemSource::Probe(GroupId(0));
    for node in [B, W] {
        net.give(node, Input::Problems { with, problems: vec!["status 503".into()] });
    }
    net.run(H * 200);
    assert_eq!((net.masters(), net.holder()), (vec![A], Some(A)));
    assert_eq!(verdict(&net, B).finding, Finding::Down(Outage::ProbeFails { holder: A }));
    net.give(B, Input::Problems { with, problems: Vec::new() });
    assert_eq!(verdict(&net, B).finding.level(), Level::Ok);
}

#[test]
fn too_few_real_servers_on_the_master_are_a_risk_on_every_node() {
    let mut net = settled([A, B, W].map(checked));
    let with = ProblemSource::LvsTooFew;
    for (node, level) in [(B, Level::Ok), (A, Level::AtRisk)] {
        net.give(node, Input::Problems { with, problems: vec!["no server is up".into()] });
        net.run(H * 20);
        assert_eq!([A, B, W].map(|it| verdict(&net, it).finding.level()), [level; 3]);
    }
    assert_eq!((net.masters(), net.holder()), (vec![A], Some(A)));
}

fn fail_preflight(net: &mut Net, node: NodeId) {
    let problems = vec!["ec2:AssociateAddress is not permitted".into()];
    net.give(node, Input::Preflight { problems });
}

/// What befalls a settled cluster, and what each node says of it some seconds later.
type Trouble = (&'static str, fn(&mut Net), &'static [(NodeId, &'static str)]);

const A_ALONE: &str = "AT RISK: lb-a serves 198.51.100.10; no standby can take over";
const B_ALONE: &str = "AT RISK: lb-b serves 198.51.100.10; no standby can take over";
/// A witness reads no address, and is not told of checks.
const A_ALONE_W: &str = "AT RISK: lb-a holds web; no standby can take over";
const B_ALONE_W: &str = "AT RISK: lb-b holds web; no standby can take over";
const B_MAY_FAIL: &str = "AT RISK: lb-a serves 198.51.100.10; lb-b would be elected, but may be unable to claim the VIPs";
const OK: &str = "OK: lb-a serves 198.51.100.10; lb-b can take over";
const OK_W: &str = "OK: lb-a holds web; lb-b can take over";

const TROUBLES: &[Trouble] = &[
    ("none", |_| {}, &[(A, OK), (B, OK), (W, OK_W)]),
    ("the master is killed", |net| net.kill(A), &[(B, B_ALONE), (W, B_ALONE_W)]),
    ("the witness is killed", |net| net.kill(W), &[(A, A_ALONE), (B, A_ALONE)]),
    (
        "the master is cut off",
        |net| net.vanish(A),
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
        |net| net.vanish(B),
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
        |net| net.give(B, Input::Maintenance { id: OperatorId(1), node: B, on: true }),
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
fn each_trouble_has_its_sentence_at_each_node() {
    let mut wrong = Vec::new();
    for (trouble, befall, seen) in TROUBLES {
        let mut net = settled([A, B, W].map(checked));
        befall(&mut net);
        net.run(H * 12);
        for (node, wanted) in *seen {
            let said = said(&net, *node);
            if said != *wanted {
                wrong.push(format!("{trouble}, at {node:?}: {said}\n  wanted: {wanted}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// A fault of the standby, the obstacle that the master reports, and the command in its advice.
type Standby = (fn(&mut Net), Obstacle, &'static str);

const STANDBYS: &[Standby] = &[
    (|net| net.kill(B), Obstacle::Dead, "systemctl start vipward"),
    (|net| net.vanish(B), Obstacle::Silent, "lb-b:7400"),
    (|net| check(net, &[B], false), Obstacle::Check, "vipward status"),
    (|net| fail_preflight(net, B), Obstacle::Preflight, "vipward check --cloud"),
    (
        |net| net.restart_with(B, OTHER),
        Obstacle::Standing(Standing::Quarantined),
        "vipward diff lb-b",
    ),
    (
        |net| net.give(B, Input::Maintenance { id: OperatorId(1), node: B, on: true }),
        Obstacle::Standing(Standing::Maintenance),
        "vipward maintenance off --node lb-b",
    ),
];

#[test]
fn the_master_reports_why_the_standby_cannot_take_over_and_what_to_do() {
    for (befall, obstacle, command) in STANDBYS {
        let mut net = settled([A, B, W].map(checked));
        befall(&mut net);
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
fn without_a_third_vote_the_standby_is_well_and_could_not_be_elected() {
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
fn with_a_storage_arbiter_two_are_enough() {
    let net = Net::settled_pair();
    let unchecked = "198.51.100.10 (no health check); lb-b can take over";
    for node in [A, B] {
        assert_eq!(said(&net, node), format!("OK: lb-a holds {unchecked}"));
    }
}

#[test]
fn one_that_hears_only_the_arbiter_which_votes_for_another_is_cut_off() {
    let mut net = Net::settled_pair();
    net.cut(A, B);
    net.run(H * 30);
    let holds = "lb-a holds 198.51.100.10 (no health check)";
    assert_eq!(said(&net, A), format!("AT RISK: {holds}; no standby can take over"));
    let cut = "CUT OFF: lb-b cannot reach any peer; the cloud reports 198.51.100.10 on lb-a";
    assert_eq!(said(&net, B), cut);
}

#[test]
fn of_a_standby_that_differs_the_next_failure_is_no_outage_and_it_is_told() {
    let mut net = settled([A, B, W].map(checked));
    net.reload(B, OTHER);
    net.run(H * 2);
    // A witness has no files to compare.
    for (node, on, with) in [(A, "", "lb-b"), (B, "", "lb-a"), (W, "on lb-a: ", "lb-b")] {
        let verdict = verdict(&net, node);
        assert!(verdict.why[0].starts_with("lb-b "), "{verdict:?}");
        let diff = format!("{on}run `sudo vipward diff {with}`");
        assert!(verdict.remedy[0].starts_with(&diff), "{verdict:?}");
    }
}

#[test]
fn what_no_check_looks_at_is_never_said_to_serve() {
    let mut net = Net::settled();
    let holds = "lb-a holds 198.51.100.10 (no health check)";
    for node in [A, B] {
        assert_eq!(said(&net, node), format!("OK: {holds}; lb-b can take over"));
        assert!(verdict(&net, node).remedy[0].contains("[[checks]]"));
    }
    net.kill(B);
    net.run(H * 12);
    assert_eq!(said(&net, A), format!("AT RISK: {holds}; no standby can take over"));
}

#[test]
fn one_that_fails_a_check_of_less_weight_is_not_said_to_serve_either() {
    let weighed = |me| {
        with(checked(me), |config| {
            config.checks.iter_mut().for_each(|check| check.effect = CheckEffect::Weight(10));
        })
    };
    let mut net = settled([A, B, W].map(weighed));
    check(&mut net, &[A], false);
    net.run(H * 2);
    for node in [A, B] {
        assert_eq!(said(&net, node), "OK: lb-a holds 198.51.100.10; lb-b can take over");
    }
}

#[test]
fn a_failover_is_told_step_by_step() {
    let mut net = settled([A, B, W].map(checked));
    net.vanish(A);
    let mut told = vec![said(&net, B)];
    for _ in 0..1_000 {
        net.run(millis(10));
        let now = said(&net, B);
        if told.last() != Some(&now) {
            told.push(now);
        }
    }
    let gone = "DOWN: 198.51.100.10 is still on lb-a, which is unreachable";
    let takes = format!("{gone}; lb-b is about to take over");
    assert_eq!(told, [OK, &takes, &format!("{gone}; the new master lb-b is claiming it"), B_ALONE]);
}

#[test]
fn a_node_that_just_started_is_not_cut_off_for_long() {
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
fn one_that_others_do_not_have_in_their_lists_is_refused() {
    let mut rig = Rig::new(checked(B));
    rig.pass(LEASE * 3);
    for peer in [A, W] {
        rig.give(Input::Refused { peer, differs: Mismatch::List });
    }
    let verdict = rig.node.status(rig.now).verdict.remove(0);
    assert_eq!(verdict.finding, Finding::Refused { by: vec![A, W], differs: Mismatch::List });
}

#[test]
fn a_witness_that_is_gone_is_named_beside_the_standby() {
    let mut net = settled([checked(A), checked(B), checked(W)]);
    net.kill(B);
    net.run(H * 20);
    let before = verdict(&net, A);
    assert!(!before.why.iter().any(|why| why.contains("witness")), "{:?}", before.why);
    // With the witness gone as well this node holds on, and the first to come back is enough.
    net.kill(W);
    net.run(H * 20);
    let whole = format!("{:?}", verdict(&net, A));
    assert!(whole.contains("witness"), "{whole}");
}

#[test]
fn one_that_is_back_with_another_key_runs() {
    // Given a standby that died, when it is back and refuses this node,
    let mut net = settled([checked(A), checked(B), checked(W)]);
    net.kill(B);
    net.run(H * 20);
    assert_eq!(verdict(&net, A).able[0].obstacle, Some(Obstacle::Dead));
    net.give(A, Input::Refused { peer: B, differs: Mismatch::Key });
    // then nobody is sent to start it.
    assert_eq!(verdict(&net, A).able[0].obstacle, Some(Obstacle::Refuses(Mismatch::Key)));
}

#[test]
fn while_the_masters_daemon_restarts_in_its_place_nobody_would_follow() {
    let hold = |me| with(checked(me), |config| config.on_stop = OnStop::Hold);
    let mut net = settled([A, B, W].map(hold));
    net.give(A, Input::Stop);
    net.run(H * 5);
    assert_eq!(net.stopped, [A]);
    let verdict = verdict(&net, B);
    assert!(matches!(verdict.finding, Finding::AtRisk { holder: A, risk: Risk::Restarts, .. }));
    assert!(matches!(&verdict.remedy[..], [only] if only.starts_with("wait")), "{verdict:?}");
    let standby = verdict.able.iter().find(|able| able.node == B).unwrap();
    assert_eq!(standby.obstacle, Some(Obstacle::Keeps(A)));
}

#[test]
fn it_is_known_which_alarms_say_no_more() {
    let mut net = settled([A, B, W].map(checked));
    net.kill(W);
    check(&mut net, &[B], false);
    net.run(LEASE * 4);
    let status = net.whole(A);
    let names: Vec<AlarmName> = status.alarms.iter().map(|(name, _, _)| *name).collect();
    assert!(names.contains(&AlarmName::NoStandby(WEB, Severity::Page)), "{names:?}");
    assert!(names.contains(&AlarmName::RedundancyLost), "{names:?}");
    assert_eq!(status.explained, names);
}

#[test]
fn the_worst_group_comes_first() {
    let two = |me| {
        with(checked(me), |config| {
            let second = GroupConfig { name: "api".into(), ..config.groups[0].clone() };
            config.groups.push(second);
            config.checks.iter_mut().for_each(|check| check.groups = vec![GroupId(1)]);
        })
    };
    let mut net = settled([A, B, W].map(two));
    let groups = |net: &Net| -> Vec<(GroupId, Level)> {
        let verdicts = net.whole(A).verdict;
        verdicts.iter().map(|it| (it.group, it.finding.level())).collect()
    };
    assert_eq!(groups(&net), [(WEB, Level::Ok), (GroupId(1), Level::Ok)]);
    check(&mut net, &[B], false);
    net.run(H * 2);
    assert_eq!(groups(&net), [(GroupId(1), Level::AtRisk), (WEB, Level::Ok)]);
}

#[test]
fn a_balancer_that_serves_another_group_is_not_to_be_stopped() {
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
fn who_is_refused_by_the_last_that_lives_is_told_that_nobody_serves() {
    let mut net = settled([A, B, W].map(checked));
    net.cut(B, W);
    net.kill(A);
    for _ in 0..20 {
        net.give(B, Input::Refused { peer: W, differs: Mismatch::Key });
        net.run(H);
    }
    let verdict = verdict(&net, B);
    assert_eq!(verdict.finding.level(), Level::Down);
    let remedies = verdict.remedy.join("; ");
    assert!(remedies.contains("on lb-a: `sudo systemctl start vipward`"), "{remedies}");
    assert!(remedies.contains("sha256sum"), "{remedies}");
}

#[test]
fn a_spent_move_budget_is_reported_and_does_not_block_a_failover() {
    let seldom = |me| with(checked(me), |config| config.moves_per_hour = 1);
    let mut net = settled([A, B, W].map(seldom));
    let switchover = Switchover { group: WEB, to: Some(B), force: true };
    net.give(A, Input::Switchover { id: OperatorId(1), switchover });
    net.run(H * 10);
    let why = verdict(&net, A).why;
    assert!(why[0].starts_with("web has reached `moves_per_hour`"), "{why:?}");
    check(&mut net, &[B], false);
    net.run(H * 10);
    assert_eq!(net.holder(), Some(A));
}

#[test]
fn a_master_that_is_cut_off_does_not_claim_to_serve_before_the_cloud_says_so() {
    // Nobody can take over here, which it does not know.
    let mut net = settled([A, B, W].map(checked));
    check(&mut net, &[B], false);
    net.run(H);
    net.vanish(A);
    net.run(LEASE + H / 4);
    let first = said(&net, A);
    assert!(first.ends_with("may have failed over since"), "{first}");
    net.run(H * 80);
    assert!(said(&net, A).ends_with("the cloud reports that 198.51.100.10 is still on this node"));
}

#[test]
fn calls_that_failed_are_no_alarm_where_another_leads() {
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
    net.give(
        B,
        Input::Switchover {
            id: OperatorId(1),
            switchover: Switchover { group: WEB, to: Some(A), force: true },
        },
    );
    net.run(H * 20);
    assert_eq!(net.masters(), [A]);
    assert!(!fails(&net), "{:?}", net.alarms(B));
}

#[test]
fn nobody_founds_a_cluster_that_all_others_refuse() {
    let mut rig = Rig::new(checked(B));
    rig.pass(H);
    rig.give(Input::Refused { peer: A, differs: Mismatch::Key });
    let out = rig.give(Input::Bootstrap { id: OperatorId(1) });
    let refusal = Refusal::Refuses(A, Mismatch::Key);
    let refused = |it: &Output| matches!(it, Output::OperatorDone { result: Err(why), .. } if *why == refusal);
    assert!(out.iter().any(refused), "{out:?}");
}
