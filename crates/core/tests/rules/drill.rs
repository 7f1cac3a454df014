//! Drills, which are deliberate failures that test failover (rule: drill).

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::handover::switchover;
use crate::network::Net;

const HOUR: Duration = Duration::from_secs(3_600);

fn drill(asked_at: u64) -> Drill {
    let lasts = Duration::from_secs(300);
    Drill { asked_at, kind: DrillKind::Crash, node: A, observer: Some(W), lasts }
}

fn drill_step(
    net: &mut Net,
    by: NodeId,
    to: NodeId,
    step: DrillStep,
    drill: Drill,
) -> OperatorResult {
    let order = DrillCommand { drill, step };
    net.command_results.clear();
    net.input(by, Input::Drill { id: OperatorId(9), to, order });
    net.run(H);
    net.command_results.pop().expect("a command result")
}

fn refusal(result: OperatorResult) -> String {
    let Err(Refusal::Drill(said)) = result else { panic!("{result:?}") };
    said.to_string()
}

#[track_caller]
fn assert_names(refusal: &str, names: &[&str]) {
    assert!(names.iter().all(|name| refusal.contains(name)), "{refusal}");
}

/// A cluster that has run for two hours without a failure or a VIP move.
fn idle_cluster() -> Net {
    let mut net = Net::settled();
    net.run(HOUR * 2);
    net.clear_history();
    net
}

#[test]
fn observer_learns_which_groups_the_target_of_a_drill_is_master_of() {
    for (node, expected) in [(A, vec![WEB]), (B, vec![])] {
        let (mut net, drill) = (idle_cluster(), Drill { node, ..drill(1) });
        assert_eq!(drill_step(&mut net, node, W, DrillStep::Open, drill), Ok(Done::Accepted));

        let started = EventKind::DrillStarted { drill, led: expected };
        assert!(net.journal.iter().any(|(_, by, it)| *by == W && it.kind == started), "{node:?}");
    }
}

#[test]
fn running_drill_blocks_other_drills() {
    let mut net = idle_cluster();
    for to in [A, B, W] {
        assert_eq!(drill_step(&mut net, A, to, DrillStep::Ask, drill(1)), Ok(Done::Accepted));
    }
    assert!(net.journal.is_empty(), "`Ask` must log no event: {:?}", net.journal);
    for to in [A, B, W] {
        assert_eq!(drill_step(&mut net, A, to, DrillStep::Open, drill(1)), Ok(Done::Accepted));
        assert_eq!(net.node_status(to).drill, Some(drill(1)));
    }
    let other = Drill { node: B, ..drill(2) };
    let reported = refusal(drill_step(&mut net, B, W, DrillStep::Open, other));
    assert!(reported.contains("crash") && reported.contains("lb-a"), "{reported}");
    let end = DrillEnd { verdict: DrillVerdict::Passed, report: Digest([1; 32]), outage: None };
    for to in [A, B, W] {
        assert_eq!(
            drill_step(&mut net, A, to, DrillStep::Close(end), drill(1)),
            Ok(Done::Accepted)
        );
    }
    assert_eq!(drill_step(&mut net, B, W, DrillStep::Open, other), Ok(Done::Accepted));
    // A node may replace its own open drill. Its new request implies that the earlier drill process was killed.
    let again = Drill { node: B, ..drill(3) };
    assert_eq!(drill_step(&mut net, B, W, DrillStep::Open, again), Ok(Done::Accepted));
    // A drill whose result is never reported expires after its time limit.
    net.run(Duration::from_secs(300));
    assert_eq!(net.node_status(W).drill, None);
    let last = net.journal.last().unwrap();
    assert!(matches!(last.2.kind, EventKind::DrillFinished { end: None, .. }), "{last:?}");
}

#[test]
fn drill_is_refused_if_cluster_has_any_problem() {
    let said = |mut net: Net| refusal(drill_step(&mut net, A, A, DrillStep::Ask, drill(1)));

    let mut net = idle_cluster();
    net.kill(W);
    net.run(H * 10);
    assert_names(&said(net), &["witness", "redundancy-lost"]);

    let mut net = idle_cluster();
    net.input(A, Input::Preflight { problems: vec!["no permission".into()] });
    assert_names(&said(net), &["preflight"]);

    let mut net = idle_cluster();
    net.input(
        A,
        Input::Problems { with: AlarmName::ReloadRefused, problems: vec!["misses is 1".into()] },
    );
    assert_names(&said(net), &["reload-refused"]);

    let mut net = idle_cluster();
    net.input(A, switchover(Some(B), false));
    net.run(H * 20);
    assert_names(&said(net), &["web", "drills.settle_time", "60"]);

    let mut net = idle_cluster();
    for _ in 0..7 {
        let to = if net.masters() == [A] { B } else { A };
        net.input(net.masters()[0], switchover(Some(to), true));
        net.run(H * 20);
    }
    net.run(Duration::from_secs(40));
    assert_names(&said(net), &["web", "7", "limits.moves_per_hour"]);

    let none = |me| with(config(me), |config| config.drills = None);
    let mut net = Net::new([none(A), none(B), none(W)]);
    net.run(HOUR);
    assert_names(&said(net), &["[drills]"]);

    // The other load balancer is in maintenance.
    let mut net = idle_cluster();
    net.input(B, Input::Maintenance { id: OperatorId(1), node: B, on: true });
    net.run(H * 3);
    assert_names(&refusal(drill_step(&mut net, A, B, DrillStep::Ask, drill(1))), &["maintenance"]);

    // A drill needs every node's consent, which an unreachable node cannot give.
    let mut net = idle_cluster();
    net.kill(B);
    net.run(H * 10);
    assert_eq!(drill_step(&mut net, A, B, DrillStep::Ask, drill(1)), Err(Refusal::Silent(B)));
}

#[test]
fn real_failure_after_drill_has_started_prevents_fault_injection() {
    let mut net = idle_cluster();
    for to in [A, B, W] {
        assert_eq!(drill_step(&mut net, A, to, DrillStep::Open, drill(1)), Ok(Done::Accepted));
    }
    assert_eq!(drill_step(&mut net, A, A, DrillStep::Strike, drill(1)), Ok(Done::Accepted));
    net.kill(B);
    net.run(H * 10);
    let reported = refusal(drill_step(&mut net, A, W, DrillStep::Strike, drill(1)));
    assert_names(&reported, &["lb-b"]);
    assert_eq!(drill_step(&mut net, A, B, DrillStep::Strike, drill(1)), Err(Refusal::Silent(B)));
}

#[test]
fn running_drill_suspends_preemption() {
    let preempt = |me| with(config(me), |config| config.groups[0].preempt = true);
    let mut net = Net::new([preempt(A), preempt(B), preempt(W)]);
    net.run(HOUR * 2);
    for to in [A, B, W] {
        assert_eq!(drill_step(&mut net, B, to, DrillStep::Open, drill(1)), Ok(Done::Accepted));
    }
    net.kill(A);
    net.run(H * 10);
    net.start(A);
    net.run(Duration::from_secs(200));
    assert_eq!(net.masters(), [B]);
    net.run(Duration::from_secs(200));
    assert_eq!(net.masters(), [A]);
}

#[test]
fn forced_switchover_overrides_probation_only_for_target_of_drill() {
    for (target, force, master) in [(A, true, A), (A, false, B), (B, true, B)] {
        let mut net = idle_cluster();
        let drill = Drill { kind: DrillKind::Silence, node: target, ..drill(1) };
        for to in [A, B, W] {
            assert_eq!(drill_step(&mut net, A, to, DrillStep::Open, drill), Ok(Done::Accepted));
        }
        [B, W].into_iter().for_each(|peer| net.cut(A, peer));
        net.run(Duration::from_secs(30));
        net.heal();
        net.run(H * 10);
        assert_eq!((net.standing(A), net.masters()), (Standing::Probation, vec![B]));
        net.input(A, switchover(Some(A), force));
        net.run(H * 20);
        assert_eq!((net.masters(), net.holder()), (vec![master], Some(master)));
    }
}

#[test]
fn repeated_start_request_does_not_extend_drill() {
    let mut net = Net::settled();
    for _ in 0..2 {
        assert_eq!(drill_step(&mut net, A, W, DrillStep::Open, drill(1)), Ok(Done::Accepted));
        net.run(Duration::from_secs(200));
    }
    assert_eq!(net.node_status(W).drill, None);
}

#[test]
fn restarted_daemon_accepts_end_of_drill_while_refusing_new_ones() {
    let mut net = Net::settled();
    [A, W].into_iter().for_each(|node| net.kill(node));
    net.start(A);
    refusal(drill_step(&mut net, A, A, DrillStep::Ask, drill(1)));
    let end = DrillEnd { verdict: DrillVerdict::Passed, report: Digest([1; 32]), outage: None };
    for step in [DrillStep::End, DrillStep::Close(end)] {
        assert_eq!(drill_step(&mut net, A, A, step, drill(1)), Ok(Done::Accepted));
    }
}

#[test]
fn drill_is_refused_during_switchover() {
    let mut net = Net::settled();
    net.input(A, switchover(Some(B), false));
    let order = DrillCommand { drill: drill(1), step: DrillStep::Open };
    net.input(A, Input::Drill { id: OperatorId(9), to: A, order });
    assert!(refusal(net.command_results.pop().unwrap()).contains("switchover"));
}

/// Opens a `silence` drill, and cuts the master off for a minute.
fn silenced(alerting_drills: &[DrillKind]) -> Net {
    let mut net = Net::new([A, B, W].map(|node| {
        with(config(node), |config| config.alerting_drills = alerting_drills.to_vec())
    }));
    net.run(HOUR * 2);
    net.clear_history();

    for to in [A, B, W] {
        let drill = Drill { kind: DrillKind::Silence, ..drill(1) };
        assert_eq!(drill_step(&mut net, A, to, DrillStep::Open, drill), Ok(Done::Accepted));
    }
    net.isolate(A);
    net.input(A, Input::Problems { with: AlarmName::LvsTooFew, problems: vec!["none".into()] });
    net.run(Duration::from_secs(60));
    net
}

fn pages(net: &Net) -> String {
    let raised = net.journal.iter().filter_map(|(_, _, event)| {
        let EventKind::AlarmRaised { name, .. } = event.kind else { return None };
        (name.severity() == Severity::Page).then(|| name.as_str())
    });
    raised.collect::<Vec<_>>().join(" ")
}

#[test]
fn drill_from_which_the_cluster_recovers_pages_nobody() {
    let mut net = silenced(&[DrillKind::Crash]);
    net.heal();
    net.input(A, Input::Problems { with: AlarmName::LvsTooFew, problems: Vec::new() });
    net.run(HOUR);
    assert_eq!(pages(&net), "");
}

#[test]
fn drill_pages_if_it_tests_the_alerts_or_its_fault_outlasts_it() {
    let mut expired = silenced(&[]);
    expired.run(Duration::from_secs(300));

    for net in [silenced(&[DrillKind::Silence]), expired] {
        assert_names(&pages(&net), &["no-standby", "no-majority", "lvs-too-few"]);
    }
}

#[test]
fn lasting_outage_pages_during_a_drill() {
    let mut net = silenced(&[]);
    net.input(
        W,
        Input::Problems {
            with: AlarmName::VipUnreachable(WEB),
            problems: vec!["status 502".into()],
        },
    );
    assert_eq!(pages(&net), "vip-unreachable");
}
