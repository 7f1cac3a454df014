//! Alarms: which node raises them, when, and with what message.

use vipward_core::*;

use crate::fixture::*;
use crate::handover::switchover;
use crate::health_status::checked;
use crate::network::Net;
use crate::starting_states::*;

const NGINX: CheckId = CheckId(0);
const RESTART_GRACE: std::time::Duration = std::time::Duration::from_secs(15);

/// A settled cluster in which each load balancer has a passing fatal check.
fn settled() -> Net {
    let mut net = Net::new([A, B, W].map(checked));
    [A, B].into_iter().for_each(|node| check(&mut net, node, true));
    net.run(H * 100);
    assert_eq!((net.masters(), net.holder()), (vec![A], Some(A)));
    net.clear_history();
    net
}

fn check(net: &mut Net, node: NodeId, passed: bool) {
    let reason = (!passed).then(|| "status 503".into());
    net.input(node, Input::CheckReason { check: NGINX, reason, is_runnable: true });
    net.input(node, Input::CheckResult { check: NGINX, passed });
}

fn message(net: &Net, node: NodeId, alarm: AlarmName) -> Option<String> {
    let alarms = net.node_status(node).alarms;
    let found = alarms.into_iter().find(|(name, _, _)| *name == alarm);
    found.map(|(_, _, message)| message.to_string())
}

#[test]
fn master_raises_alarm_once_standby_has_been_unhealthy_for_restart_grace() {
    let mut net = settled();
    let alarm = AlarmName::NoStandby(WEB, Severity::Page);
    // The standby's health check fails, which may be a restart of its load balancer.
    check(&mut net, B, false);
    net.run(RESTART_GRACE - LEASE);
    assert_eq!(message(&net, A, alarm), None);
    net.run(LEASE * 2);
    // Only the master raises `no-standby`, and the message names the standby's failing check.
    let reported = message(&net, A, alarm).unwrap();
    for part in ["lb-b", "nginx", "status 503"] {
        assert!(reported.contains(part), "{part:?} in {reported:?}");
    }
    assert!([B, W].iter().all(|node| message(&net, *node, alarm).is_none()));
    check(&mut net, B, true);
    net.run(H * 2);
    assert_eq!(message(&net, A, alarm), None);
}

#[test]
fn unhealthy_master_raises_outage_alarm_if_no_standby_can_take_over() {
    let mut net = settled();
    let alarm = AlarmName::NotServing(WEB);
    check(&mut net, B, false);
    net.run(H);
    check(&mut net, A, false);
    net.run(LEASE * 4);
    let reported = message(&net, A, alarm).unwrap();
    assert!(reported.contains("nginx (status 503)"), "{reported}");
    assert_eq!(message(&net, A, AlarmName::NoStandby(WEB, Severity::Page)), None);
    // The recovered standby takes over, which ends the alarm.
    check(&mut net, B, true);
    net.run(LEASE * 4);
    assert_eq!((net.holder(), message(&net, A, alarm)), (Some(B), None));
}

#[test]
fn group_with_one_load_balancer_raises_no_alarm() {
    let single = |me| with(checked(me), |config| config.groups[0].priorities[B.index()] = None);
    let mut net = Net::new([A, B, W].map(single));
    check(&mut net, A, true);
    net.run(H * 100);
    assert_eq!((net.masters(), net.alarms(A)), (vec![A], vec![]));
}

#[test]
fn master_returning_from_partition_does_not_page() {
    for pause in 0..12 {
        let mut net = settled();
        net.isolate(A);
        net.run(H * 20 + millis(pause * 17));
        assert_eq!(net.masters(), [B]);
        net.clear_history();
        net.heal();
        net.run(H * 20);
        let raised = net.journal.iter().filter_map(|(_, _, event)| {
            if let EventKind::AlarmRaised { name: AlarmName::NoCandidate(_), message } = &event.kind
            {
                return Some(message.clone());
            }
            None
        });
        assert_eq!(raised.collect::<Vec<_>>(), []);
    }
}

#[test]
fn redundancy_lost_alarm_lists_nodes_that_are_currently_down() {
    let mut net = settled();
    net.kill(W);
    net.run(LEASE * 3);
    let reported = |net: &Net| message(net, A, AlarmName::RedundancyLost).unwrap();
    assert!(reported(&net).ends_with(": witness"), "{}", reported(&net));
    net.kill(B);
    net.run(LEASE * 3);
    assert!(reported(&net).ends_with(": lb-b, witness"), "{}", reported(&net));
    net.start(W);
    net.run(LEASE * 3);
    assert!(reported(&net).ends_with(": lb-b"), "{}", reported(&net));
}

#[test]
fn isolated_node_warns_that_peers_may_have_master() {
    let mut net = settled();
    net.isolate(A);
    net.run(LEASE * 4);
    assert_eq!(net.masters(), [B]);
    let reported = message(&net, A, AlarmName::NoMajority(WEB)).unwrap();
    assert!(reported.contains("may have a master"), "{reported}");
    assert!(!reported.contains("no failover"), "{reported}");
}

#[test]
fn voter_that_sends_but_never_replies_raises_redundancy_lost() {
    let mut rig = master();
    rig.answering = vec![A, W];
    for _ in 0..16 {
        rig.pass(H);
        rig.beat_without_reply(B, Beat::idle());
        rig.beat_without_reply(W, Beat::idle());
    }
    let alarms = rig.node.status(rig.now).alarms;
    let reported = alarms.iter().find(|alarm| alarm.0 == AlarmName::RedundancyLost);
    let reported = reported.map(|alarm| alarm.2.to_string()).unwrap_or_default();
    assert!(reported.contains("lb-b:7400"), "{reported}");
    rig.answering = vec![A, B, W];
    rig.pass(H * 2);
    rig.beat_without_reply(B, Beat::idle());
    assert!(!rig.alarms().contains(&AlarmName::RedundancyLost), "{:?}", rig.alarms());
}

#[test]
fn key_mismatch_alarm_names_peer() {
    let mut rig = master();
    let refuses = |rig: &mut Rig| {
        rig.answering = vec![W];
        for _ in 0..12 {
            rig.input(Input::Refused { peer: B, differs: Mismatch::Key });
            rig.pass(H);
        }
    };
    refuses(&mut rig);
    let status = rig.node.status(rig.now);
    let of = |status: &Status, name| {
        let found = status.alarms.iter().find(|alarm| alarm.0 == name);
        found.map(|alarm| alarm.2.to_string())
    };
    let reported = of(&status, AlarmName::Refused(B)).unwrap();
    assert!(reported.contains("cluster.key"), "{reported}");
    assert_eq!(of(&status, AlarmName::Unlisted), None);
    let obstacle = &status.verdict[0].able[0].obstacle;
    assert_eq!(obstacle.as_ref(), Some(&Obstacle::Refuses(Mismatch::Key)));
    // The alarm ends when the rejections stop, or with the first successful reply.
    let mut silent = rig;
    silent.pass(H * 12);
    assert!(!silent.alarms().contains(&AlarmName::Refused(B)));
    refuses(&mut silent);
    assert!(silent.alarms().contains(&AlarmName::Refused(B)));
    silent.answering = vec![B, W];
    silent.pass(H * 2);
    assert!(!silent.alarms().contains(&AlarmName::Refused(B)));
}

#[test]
fn clock_skew_and_refused_reload_raise_alarms_until_cleared() {
    let mut rig = master();
    let skew = Some(ClockSkew::Ahead(std::time::Duration::from_secs(3600)));
    rig.input(Input::Clock { peer: B, skew });
    rig.input(Input::Problems {
        with: AlarmName::ReloadRefused,
        problems: vec!["[timing]: misses is 1".into()],
    });
    let alarms = rig.node.status(rig.now).alarms;
    let reported = |name| alarms.iter().find(|alarm| alarm.0 == name).map(|alarm| &*alarm.2);
    let clock = reported(AlarmName::Clock(B)).unwrap();
    assert!(clock.contains("lb-b is 3600 s ahead of this node's"), "{clock}");
    assert_eq!(reported(AlarmName::ReloadRefused), Some("[timing]: misses is 1"));
    rig.input(Input::Clock { peer: B, skew: None });
    rig.input(Input::Problems { with: AlarmName::ReloadRefused, problems: Vec::new() });
    assert_eq!(rig.alarms(), []);
}

#[test]
fn alarm_takes_its_group_and_a_variable_severity_from_its_subjects() {
    let facts = |name: AlarmName| (name.as_str(), name.group(), name.severity());
    let planned = AlarmName::NoStandby(WEB, Severity::Ticket);

    assert_eq!(facts(planned), ("no-standby", Some(WEB), Severity::Ticket));
    assert_eq!(facts(AlarmName::Clock(B)), ("clock", None, Severity::Note));
    assert!(AlarmName::all().any(|name| name == AlarmName::NoStandby(WEB, Severity::Page)));
}

#[test]
fn restarted_node_reports_no_false_failover() {
    let mut net = settled();
    net.kill(B);
    net.run(H * 2);
    net.start(B);
    net.run(H * 40);
    assert_eq!(net.node_status(B).last_failover, None);
    // A failover that the node observes is reported.
    net.kill(A);
    net.run(H * 40);
    assert_eq!(net.node_status(B).last_failover.map(|it| (it.from, it.to)), Some((Some(A), B)));
}

#[test]
fn status_shows_no_stale_owner_after_switchover() {
    let mut net = settled();
    net.input(
        A,
        Input::Switchover {
            id: OperatorId(1),
            switchover: Switchover { group: WEB, to: None, waiver: Waiver::Nothing },
        },
    );
    for _ in 0..200 {
        net.run(millis(10));
        for node in [A, B] {
            let address = &net.status(node).unwrap().addresses[0];
            if net.holder() == Some(B) && net.masters() == [B] {
                assert_ne!(address.holder, Some(Holder::Node(A)), "{node:?}");
            }
        }
    }
    assert_eq!(net.holder(), Some(B));
    let address = &net.status(A).unwrap().addresses[0];
    assert_eq!(address.holder, Some(Holder::Node(B)));
}

#[test]
fn status_shows_vip_as_unverified_after_claim_until_next_cloud_read() {
    // The new master's last cloud API read showed the VIP on the previous master.
    let (mut rig, out) = elected_over(config(B), held_by("assoc-a", A));
    rig.reads = false;
    assert!(rig.group().addresses[0].verified_ago.is_some());
    claim(&mut rig, &out);
    let address = &rig.group().addresses[0];
    // No cloud API read has followed the claim, so the VIP is owned but not verified.
    assert_eq!((address.ownership, address.verified_ago), (OwnershipName::Owned, None));
}

#[test]
fn link_down_alarm_is_raised_if_peer_replies_on_only_one_of_two_network_links() {
    // Each peer has two network links, but replies only on the first.
    let config = with(config(B), |config| {
        config.nodes.iter_mut().for_each(|node| node.links = 2);
    });
    let mut rig = Rig::new(config);
    rig.answering = vec![A, W];
    rig.pass(LEASE * 5);
    let alarm = AlarmName::LinkDown(A);
    assert!(!rig.alarms().contains(&alarm), "the peer may have just started");
    rig.pass(LEASE * 5);
    assert!(rig.alarms().contains(&alarm));
    // The `link-down` alarm ends when the peer also replies on the second link.
    for _ in 0..2 {
        let (peer, boot, link) = (A, rig.boot(A), LinkId(1));
        rig.input(Input::BootAnswered { peer, boot, link });
        rig.pass(H);
    }
    assert!(!rig.alarms().contains(&alarm));
    // A peer that is unreachable on both links raises `redundancy-lost` instead of `link-down`.
    rig.answering = vec![W];
    rig.pass(LEASE * 10);
    assert!(!rig.alarms().contains(&alarm) && rig.alarms().contains(&AlarmName::RedundancyLost));
}

#[test]
fn standby_in_maintenance_does_not_page_even_while_it_is_stopped() {
    let mut net = settled();
    let pages = |net: &Net| net.alarms(A).iter().any(|alarm| alarm.severity() == Severity::Page);
    let steps: [fn(&mut Net); 4] = [
        |net| net.input(B, Input::Maintenance { id: OperatorId(1), node: B, on: true }),
        |net| check(net, B, false),
        |net| net.kill(B),
        |net| net.start(B),
    ];
    for (number, step) in steps.into_iter().enumerate() {
        step(&mut net);
        net.run(LEASE * 10);
        let planned = net.alarms(A).contains(&AlarmName::NoStandby(WEB, Severity::Ticket));
        assert!(planned && !pages(&net), "step {number}: {:?}", net.alarms(A));
    }
    // Once maintenance mode is off, an unhealthy standby makes the master page the operator.
    net.input(B, Input::Maintenance { id: OperatorId(2), node: B, on: false });
    check(&mut net, B, false);
    net.run(RESTART_GRACE + LEASE);
    assert!(pages(&net), "{:?}", net.alarms(A));
}

/// Replaces the machine of `lb-b` with one that has a different configuration.
fn replace_standby(is_in_maintenance: bool) -> Net {
    let mut net = Net::settled();
    net.input(B, Input::Maintenance { id: OperatorId(1), node: B, on: is_in_maintenance });
    net.run(LEASE * 10);

    net.kill(B);
    net.lose_disk(B);
    net.restart_with(B, Digest([99; 32]));
    net.run(LEASE * 10);
    assert_eq!(net.standing(B), Standing::Quarantined);
    net
}

fn has_paged(net: &Net) -> bool {
    net.journal.iter().any(|(_, _, event)| {
        matches!(event.kind, EventKind::AlarmRaised { name, .. } if name.severity() == Severity::Page)
    })
}

#[test]
fn standby_that_is_replaced_in_maintenance_pages_only_after_ten_minutes() {
    assert!(has_paged(&replace_standby(false)));

    let mut net = replace_standby(true);
    net.run(std::time::Duration::from_secs(590) - LEASE * 10);
    assert!(net.alarms(A).contains(&AlarmName::NoStandby(WEB, Severity::Ticket)));
    assert!(!has_paged(&net));

    net.run(std::time::Duration::from_secs(20));
    assert!(has_paged(&net));
}

#[test]
fn replaced_standby_pages_if_it_fails_after_entering_service() {
    let mut net = replace_standby(true);
    net.input(B, Input::Admit { id: OperatorId(2), node: B });
    net.run(H * 60);
    assert_eq!((net.standing(B), has_paged(&net)), (Standing::Ready, false));

    net.kill(B);
    net.run(LEASE * 10);
    assert!(has_paged(&net));
}

#[test]
fn an_alarm_stays_raised_while_its_severity_changes() {
    let mut net = settled();
    net.clear_history();
    let steps: [fn(&mut Net); 6] = [
        |net| net.input(B, Input::Maintenance { id: OperatorId(1), node: B, on: true }),
        |net| check(net, B, false),
        |net| net.input(B, Input::Maintenance { id: OperatorId(2), node: B, on: false }),
        |net| net.input(B, Input::Maintenance { id: OperatorId(3), node: B, on: true }),
        |net| check(net, B, true),
        |net| net.input(B, Input::Maintenance { id: OperatorId(4), node: B, on: false }),
    ];

    for step in steps {
        step(&mut net);
        net.run(RESTART_GRACE + LEASE);
        assert!(net.alarms(A).iter().filter(|it| it.as_str() == "no-standby").count() <= 1);
    }

    let changes = net.journal.iter().filter_map(|(_, _, event)| {
        if let EventKind::AlarmRaised { name: AlarmName::NoStandby(_, severity), .. } = event.kind {
            return Some(severity.as_str());
        }
        matches!(event.kind, EventKind::AlarmCleared { name: AlarmName::NoStandby(..) })
            .then_some("cleared")
    });
    assert_eq!(changes.collect::<Vec<_>>(), ["ticket", "page", "ticket", "cleared"]);
}

#[test]
fn rebooting_one_of_three_load_balancers_in_maintenance_does_not_page() {
    let mut net = Net::new([A, B, W].map(three_balancers));
    net.run(H * 100);
    net.input(W, Input::Maintenance { id: OperatorId(1), node: W, on: true });
    net.run(LEASE);
    net.kill(W);
    net.run(LEASE * 10);
    let alarms = net.alarms(A);
    assert!(alarms.contains(&AlarmName::NoStandby(WEB, Severity::Ticket)), "{alarms:?}");
    net.kill(B);
    net.run(LEASE * 10);
    assert!(net.alarms(A).iter().any(|alarm| alarm.severity() == Severity::Page));
}

#[test]
fn slow_switchover_does_not_page_while_former_master_serves() {
    let slow = |me| with(config(me), |it| it.call_timeout = std::time::Duration::from_secs(60));
    let mut net = Net::new([A, B, W].map(slow));
    net.run(H * 100);
    net.write_time = std::time::Duration::from_secs(50);
    net.input(A, switchover(Some(B), false));
    net.run(std::time::Duration::from_secs(20));
    assert_eq!((net.masters(), net.holder()), (vec![B], Some(A)));
    assert!(!net.alarms(B).iter().any(|it| it.severity() == Severity::Page), "{:?}", net.alarms(B));

    // The outage, and with it the alarm's delay of 15 s, begins only now.
    net.kill(A);
    net.run(std::time::Duration::from_secs(15) + H * 2);
    assert!(net.alarms(B).contains(&AlarmName::NotServing(WEB)), "{:?}", net.alarms(B));
}

#[test]
fn sustained_outage_pages_with_advice_that_matches_cloud_error() {
    let denied = CallOutcome::Denied { code: "UnauthorizedOperation".into() };
    for (outcome, topic) in
        [(CallOutcome::Timeout, "DNS"), (CallOutcome::THROTTLED, "rate limit"), (denied, "IAM")]
    {
        let mut net = settled();
        net.failing.insert(B, outcome);
        net.kill(A);
        net.run(std::time::Duration::from_secs(20));
        let pages = |net: &Net, node| {
            net.alarms(node).iter().filter(|it| it.severity() == Severity::Page).count()
        };
        assert!(pages(&net, B) > 0, "{topic}: {:?}", net.alarms(B));
        assert_eq!(pages(&net, W), 0, "{topic}: {:?}", net.alarms(W));
        let verdict = net.node_status(B).verdict.remove(0);
        assert!(verdict.remedy[0].contains(topic) && !verdict.why.is_empty(), "{verdict:?}");
        assert_eq!(verdict.remedy.join(" ").contains("IAM"), topic == "IAM", "{verdict:?}");
        net.failing.clear();
        net.run(std::time::Duration::from_secs(120));
        assert!(!net.alarms(B).contains(&AlarmName::NotServing(WEB)), "{:?}", net.alarms(B));
    }
}

#[test]
fn every_node_shows_alarms_of_its_peers() {
    let mut net = settled();
    net.input(B, Input::Preflight { problems: vec!["no credentials".into()] });
    net.run(LEASE * 5);
    for node in [A, W] {
        let peers = net.node_status(node).peers;
        let alarms = &peers.iter().find(|peer| peer.node == B).unwrap().alarms;
        let [alarm] = &alarms[..] else { panic!("{alarms:?}") };
        assert_eq!((&*alarm.name, alarm.severity), ("preflight", Severity::Ticket));
        assert!((LEASE * 4..=LEASE * 5).contains(&alarm.age), "{alarm:?}");
    }
}

#[test]
fn removing_a_peer_clears_its_link_down_alarm() {
    let config = with(config(B), |it| it.nodes.iter_mut().for_each(|node| node.links = 2));
    let mut rig = Rig::new(config.clone());
    rig.answering = vec![A, W];
    rig.pass(LEASE * 10);
    assert!(rig.alarms().contains(&AlarmName::LinkDown(W)));
    rig.input(Input::Reload(with(config, |it| it.nodes[W.index()].gone = true).into()));
    assert!(!rig.alarms().contains(&AlarmName::LinkDown(W)));
}
