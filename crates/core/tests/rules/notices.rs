//! What the cloud announces for a machine (rule: notices).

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
    let alarms = net.whole(node).alarms;
    let found = alarms.iter().find(|(name, ..)| matches!(name, AlarmName::InstanceEvent(_)));
    found.map(|(_, _, told)| told.to_string())
}

fn causes(net: &Net) -> Vec<Cause> {
    let elected = net.journal.iter().filter(|(_, _, event)| {
        matches!(event.kind, EventKind::RoleChanged { to: RoleName::Master, .. })
    });
    elected.filter_map(|(_, _, event)| event.cause).collect()
}

#[test]
fn a_machine_that_ends_gives_its_groups_away_at_once_and_does_not_get_them_back() {
    let preempt = |me| with(config(me), |config| config.groups[0].preempt = true);
    let mut net = Net::new([preempt(A), preempt(B), preempt(W)]);
    net.run(H * 20);
    assert_eq!(net.masters(), [A]);
    net.forget();
    net.give(A, announced(&net, NoticeKind::Ends, MINUTE * 2));
    net.run(H * 5);
    assert_eq!((net.masters(), causes(&net)), (vec![B], vec![Cause::Preventive]));
    assert_eq!(
        alarm(&net, A).as_deref(),
        Some("EC2 stops this instance; this node is not master of any group")
    );
    net.run(MINUTE * 10);
    assert_eq!((net.masters(), net.moves.clone()), (vec![B], vec![B]));
    // When it was called off, the preferred node leads again.
    net.give(A, Input::Notices(Vec::new()));
    net.run(MINUTE * 2);
    assert_eq!((net.masters(), alarm(&net, A)), (vec![A], None));
}

#[test]
fn before_a_restart_the_group_moves_a_quarter_of_an_hour_ahead() {
    let mut net = Net::settled();
    net.give(A, announced(&net, NoticeKind::Restarts, MINUTE * 60));
    net.run(MINUTE * 44);
    assert_eq!(net.masters(), [A]);
    net.run(MINUTE * 2);
    assert_eq!(net.masters(), [B]);
}

#[test]
fn a_mere_risk_moves_nothing_and_puts_the_node_last() {
    let mut net = Net::settled();
    net.give(A, announced(&net, NoticeKind::Doubtful, Duration::ZERO));
    net.run(MINUTE * 60);
    assert_eq!((net.masters(), net.moves.clone()), (vec![A], vec![]));
    assert!(alarm(&net, A).unwrap().contains("lowest rank"));
}

#[test]
fn of_two_machines_that_go_the_one_that_stays_an_hour_longer_leads() {
    for (later, expected) in [(MINUTE * 50, A), (MINUTE * 70, B)] {
        let mut net = Net::settled();
        net.give(B, announced(&net, NoticeKind::Ends, MINUTE * 10 + later));
        net.run(H * 5);
        net.give(A, announced(&net, NoticeKind::Ends, MINUTE * 10));
        net.run(MINUTE);
        assert_eq!(net.masters(), [expected]);
    }
}

#[test]
fn where_nobody_can_take_over_it_says_so_and_serves_on() {
    let mut net = Net::settled();
    net.kill(B);
    net.run(H * 5);
    net.give(A, announced(&net, NoticeKind::Ends, MINUTE * 2));
    net.run(MINUTE);
    assert_eq!(net.masters(), [A]);
    assert!(alarm(&net, A).unwrap().contains("no standby"));
    // As soon as one is back and fit, it gets the group.
    net.start(B);
    net.run(MINUTE);
    assert_eq!(net.masters(), [B]);
}

#[test]
fn an_operator_may_bring_a_group_to_a_machine_that_goes_next_week() {
    let mut net = Net::settled();
    net.give(B, announced(&net, NoticeKind::Ends, MINUTE * 60 * 24 * 7));
    net.run(H * 5);
    net.give(A, switchover(Some(B), false));
    net.run(MINUTE * 30);
    assert_eq!(net.masters(), [B]);
    // Shortly before the end it leaves all the same.
    net.give(B, announced(&net, NoticeKind::Ends, MINUTE * 10));
    net.run(MINUTE);
    assert_eq!(net.masters(), [A]);
}

#[test]
fn a_far_end_is_no_reason_to_move_to_and_fro() {
    let few = |me| with(config(me), |config| config.moves_per_hour = 1);
    let mut net = Net::new([few(A), few(B), few(W)]);
    net.run(MINUTE * 70);
    // Given a group that comes back to a machine that goes next week, since the other one died,
    net.give(A, announced(&net, NoticeKind::Ends, MINUTE * 60 * 24 * 7));
    net.run(H * 5);
    assert_eq!(net.masters(), [B]);
    net.kill(B);
    net.run(LEASE * 12);
    assert_eq!(net.masters(), [A]);
    net.start(B);
    // then the budget of moves holds here as well.
    net.run(MINUTE * 40);
    assert_eq!(net.masters(), [A]);
}
