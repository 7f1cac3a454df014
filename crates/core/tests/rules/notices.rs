//! Cloud notices of scheduled instance events (rule: notices).

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::handover::switchover;
use crate::network::Net;

const MINUTE: Duration = Duration::from_secs(60);

pub(crate) fn announced(net: &Net, kind: NoticeKind, within: Duration) -> Input {
    Input::Notices(vec![Notice {
        kind,
        at: net.now + within,
        what: "EC2 stops this instance".into(),
    }])
}

fn alarm(net: &Net, node: NodeId) -> Option<String> {
    let alarms = net.node_status(node).alarms;
    let found = alarms.iter().find(|(name, ..)| matches!(name, AlarmName::InstanceEvent(_)));
    found.map(|(_, _, reported)| reported.to_string())
}

fn causes(net: &Net) -> Vec<Cause> {
    let elected = net.journal.iter().filter(|(_, _, event)| {
        matches!(event.kind, EventKind::RoleChanged { to: RoleName::Master, .. })
    });
    elected.filter_map(|(_, _, event)| event.cause).collect()
}

#[test]
fn termination_notice_causes_switchover_without_failback() {
    let preempt = |me| with(config(me), |config| config.groups[0].preempt = true);
    let mut net = Net::new([preempt(A), preempt(B), preempt(W)]);
    net.run(H * 20);
    assert_eq!(net.masters(), [A]);
    net.clear_history();
    net.input(A, announced(&net, NoticeKind::Ends, MINUTE * 2));
    net.run(H * 5);
    assert_eq!((net.masters(), causes(&net)), (vec![B], vec![Cause::Preventive]));
    assert_eq!(
        alarm(&net, A).as_deref(),
        Some("EC2 stops this instance; this node is not master of any group")
    );
    net.run(MINUTE * 10);
    assert_eq!((net.masters(), net.moves.clone()), (vec![B], vec![B]));
    // Once the notice is cancelled, the preferred node becomes master again.
    net.input(A, Input::Notices(Vec::new()));
    net.run(MINUTE * 2);
    assert_eq!((net.masters(), alarm(&net, A)), (vec![A], None));
}

#[test]
fn reboot_notice_moves_group_fifteen_minutes_before_reboot() {
    let mut net = Net::settled();
    net.input(A, announced(&net, NoticeKind::Restarts, MINUTE * 60));
    net.run(MINUTE * 44);
    assert_eq!(net.masters(), [A]);
    net.run(MINUTE * 2);
    assert_eq!(net.masters(), [B]);
}

#[test]
fn instance_at_risk_notice_lowers_election_rank_but_moves_nothing() {
    let mut net = Net::settled();
    net.input(A, announced(&net, NoticeKind::Doubtful, Duration::ZERO));
    net.run(MINUTE * 60);
    assert_eq!((net.masters(), net.moves.clone()), (vec![A], vec![]));
    assert!(alarm(&net, A).unwrap().contains("lowest rank"));
}

#[test]
fn terminating_master_hands_over_only_if_standby_instance_outlives_it_by_fifteen_minutes() {
    for (later, expected) in [(MINUTE * 10, A), (MINUTE * 20, B), (MINUTE * 70, B)] {
        let mut net = Net::settled();
        net.input(B, announced(&net, NoticeKind::Ends, MINUTE * 10 + later));
        net.run(H * 5);
        net.input(A, announced(&net, NoticeKind::Ends, MINUTE * 10));
        net.run(MINUTE);
        assert_eq!(net.masters(), [expected]);
    }
}

#[test]
fn termination_notice_without_standby_raises_alarm_and_keeps_master() {
    let mut net = Net::settled();
    net.kill(B);
    net.run(H * 5);
    net.input(A, announced(&net, NoticeKind::Ends, MINUTE * 2));
    net.run(MINUTE);
    assert_eq!(net.masters(), [A]);
    assert!(alarm(&net, A).unwrap().contains("no standby"));
    // The group moves as soon as a standby is available.
    net.start(B);
    net.run(MINUTE);
    assert_eq!(net.masters(), [B]);
}

#[test]
fn switchover_to_node_that_terminates_next_week_is_allowed() {
    let mut net = Net::settled();
    net.input(B, announced(&net, NoticeKind::Ends, MINUTE * 60 * 24 * 7));
    net.run(H * 5);
    net.input(A, switchover(Some(B), false));
    net.run(MINUTE * 30);
    assert_eq!(net.masters(), [B]);
    assert!(alarm(&net, B).unwrap().contains("after the notice"));
    // Despite the manual switchover, the group leaves lb-b shortly before its instance terminates.
    net.input(B, announced(&net, NoticeKind::Ends, MINUTE * 10));
    net.run(MINUTE);
    assert_eq!(net.masters(), [A]);
}

#[test]
fn hourly_move_limit_delays_switchover_from_instance_that_ec2_retires_next_week() {
    let few = |me| with(config(me), |config| config.moves_per_hour = 1);
    let mut net = Net::new([few(A), few(B), few(W)]);
    net.run(MINUTE * 70);
    // lb-a will be retired next week, so the group moves to lb-b. It fails over to lb-a again when lb-b dies.
    net.input(A, announced(&net, NoticeKind::Ends, MINUTE * 60 * 24 * 7));
    net.run(H * 5);
    assert_eq!(net.masters(), [B]);
    net.kill(B);
    net.run(LEASE * 12);
    assert_eq!(net.masters(), [A]);
    net.start(B);
    // The group stays on lb-a, because `moves_per_hour` allows no further switchover.
    net.run(MINUTE * 40);
    assert_eq!(net.masters(), [A]);
}

#[test]
fn switchover_before_a_retirement_notice_does_not_keep_the_group() {
    let mut net = Net::settled();
    net.input(A, switchover(Some(B), false));
    net.run(MINUTE);
    net.input(B, announced(&net, NoticeKind::Ends, MINUTE * 60 * 24 * 14));
    net.run(MINUTE);
    assert_eq!(net.masters(), [A]);
}

#[test]
fn standby_is_a_risk_from_an_hour_before_its_termination_but_not_before_its_reboot() {
    for (kind, level) in [(NoticeKind::Ends, Level::AtRisk), (NoticeKind::Restarts, Level::Ok)] {
        let mut net = Net::settled();
        let levels = |net: &Net| [A, B, W].map(|it| net.node_status(it).verdict[0].finding.level());
        net.input(B, announced(&net, kind, MINUTE * 62));
        net.run(MINUTE);
        assert_eq!(levels(&net), [Level::Ok; 3]);

        net.run(MINUTE * 2);
        assert_eq!(levels(&net), [level; 3]);
        let ticket = AlarmName::NoStandby(WEB, Severity::Ticket);
        assert_eq!(net.alarms(A).contains(&ticket), level == Level::AtRisk);

        net.kill(A);
        net.run(LEASE * 4);
        assert_eq!(net.masters(), [B]);
    }
}
