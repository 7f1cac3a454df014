//! LVS connection synchronization: its effect on preemption, and its alarm.

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::network::Net;

fn reports_connections(connections: u32) -> Input {
    Input::Director(Some(Director { connections: Some(connections), ..Director::default() }))
}

fn reports_missing(what: &str) -> Input {
    Input::Director(Some(Director { missing: vec![what.into()], ..Director::default() }))
}

/// `lb-b` is master, with 200 connections. The preferred `lb-a` has just returned.
fn returned() -> Net {
    let preempt = |me| with(config(me), |config| config.groups[0].preempt = true);
    let mut net = Net::new([preempt(A), preempt(B), preempt(W)]);
    net.run(H * 20);
    net.kill(A);
    net.run(H * 5);
    assert_eq!(net.masters(), [B]);
    net.input(B, reports_connections(200));
    net.start(A);
    net
}

fn alarm(net: &Net, node: NodeId) -> Option<String> {
    let alarms = net.node_status(node).alarms;
    alarms
        .iter()
        .find(|(name, ..)| *name == AlarmName::Lvs)
        .map(|(_, _, reported)| reported.to_string())
}

#[test]
fn director_preempts_once_connections_are_synchronized() {
    let mut net = returned();
    net.input(A, reports_connections(10));
    net.run(Duration::from_secs(300));
    assert_eq!(net.masters(), [B]);
    assert_eq!(alarm(&net, B), None);
    let followed = net.node_status(A).followed.unwrap();
    assert_eq!((followed.known, followed.of, followed.master, followed.standby), (10, 200, B, A));
    assert!(!followed.is_received() && followed.standby_uptime > Duration::from_secs(290));
    // Failback requires only most of the master's 200 LVS connections to be synchronized to the standby, because
    // connections change between samples.
    net.input(A, reports_connections(170));
    net.run(Duration::from_secs(1));
    assert_eq!(net.masters(), [A]);
}

#[test]
fn broken_lvs_connection_sync_delays_failback_to_preferred_node_by_ten_minutes() {
    let mut net = returned();
    net.input(A, reports_missing("net.ipv4.vs.sloppy_tcp is 0"));
    net.run(Duration::from_secs(655));
    assert_eq!(net.masters(), [B]);
    assert_eq!(alarm(&net, A).as_deref(), Some("net.ipv4.vs.sloppy_tcp is 0"));
    net.run(Duration::from_secs(15));
    assert_eq!(net.masters(), [A]);
}

#[test]
fn failover_does_not_wait_for_synchronization() {
    let mut net = returned();
    net.input(A, reports_connections(0));
    net.run(Duration::from_secs(40));
    net.kill(B);
    net.run(H * 5);
    assert_eq!(net.masters(), [A]);
}

#[test]
fn preemption_does_not_wait_if_master_has_few_connections_or_no_sync() {
    for (of_master, own) in [
        (reports_connections(19), reports_connections(0)),
        (reports_missing("x"), reports_connections(0)),
        (Input::Director(None), reports_connections(0)),
    ] {
        let mut net = returned();
        net.input(B, of_master);
        net.input(A, own);
        net.run(Duration::from_secs(70));
        assert_eq!(net.masters(), [A]);
    }
}

#[test]
fn unsynchronized_standby_raises_alarm_after_grace_period() {
    let mut net = Net::settled();
    net.input(A, reports_connections(200));
    net.input(B, reports_connections(10));
    net.run(Duration::from_secs(550));
    assert_eq!(alarm(&net, B), None);
    net.run(Duration::from_secs(60));
    let reported = alarm(&net, B).unwrap();
    assert!(["200", "lb-a", "10 "].iter().all(|it| reported.contains(it)), "{reported}");
    // The alarm does not flap while the standby's connection count is near the threshold.
    net.input(B, reports_connections(165));
    net.run(Duration::from_secs(20));
    assert!(alarm(&net, B).is_some());
    net.input(B, reports_connections(185));
    net.run(Duration::from_secs(1));
    assert_eq!(alarm(&net, B), None);
    net.input(B, reports_connections(165));
    net.run(Duration::from_secs(20));
    assert_eq!(alarm(&net, B), None);
}
