//! LVS directors: what a standby must know before it takes a living master's place, and who hears of it.

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::network::Net;

fn knows(connections: u32) -> Input {
    Input::Director(Some(Director { connections: Some(connections), ..Director::default() }))
}

fn lacks(what: &str) -> Input {
    Input::Director(Some(Director { missing: vec![what.into()], ..Director::default() }))
}

/// `lb-b` leads, with 200 connections; lb-a, which is preferred, has just come back.
fn returned() -> Net {
    let preempt = |me| with(config(me), |config| config.groups[0].preempt = true);
    let mut net = Net::new([preempt(A), preempt(B), preempt(W)]);
    net.run(H * 20);
    net.kill(A);
    net.run(H * 5);
    assert_eq!(net.masters(), [B]);
    net.give(B, knows(200));
    net.start(A);
    net
}

fn alarm(net: &Net, node: NodeId) -> Option<String> {
    let alarms = net.whole(node).alarms;
    alarms.iter().find(|(name, ..)| *name == AlarmName::Lvs).map(|(_, _, told)| told.to_string())
}

#[test]
fn a_returned_director_preempts_when_it_knows_the_connections() {
    let mut net = returned();
    net.give(A, knows(10));
    net.run(Duration::from_secs(300));
    assert_eq!(net.masters(), [B]);
    assert_eq!(alarm(&net, B), None);
    assert_eq!(net.whole(A).followed, Some(LvsSyncProgress { known: 10, of: 200, master: B }));
    // Some come and go between two looks.
    net.give(A, knows(170));
    net.run(Duration::from_secs(1));
    assert_eq!(net.masters(), [A]);
}

#[test]
fn one_that_never_learns_them_is_waited_for_ten_minutes_and_no_longer() {
    let mut net = returned();
    net.give(A, lacks("net.ipv4.vs.sloppy_tcp is 0"));
    net.run(Duration::from_secs(655));
    assert_eq!(net.masters(), [B]);
    assert_eq!(alarm(&net, A).as_deref(), Some("net.ipv4.vs.sloppy_tcp is 0"));
    net.run(Duration::from_secs(15));
    assert_eq!(net.masters(), [A]);
}

#[test]
fn a_takeover_waits_for_no_connections() {
    let mut net = returned();
    net.give(A, knows(0));
    net.run(Duration::from_secs(40));
    net.kill(B);
    net.run(H * 5);
    assert_eq!(net.masters(), [A]);
}

#[test]
fn few_connections_and_directors_without_sync_are_compared_with_nothing() {
    for (of_master, own) in
        [(knows(19), knows(0)), (lacks("x"), knows(0)), (Input::Director(None), knows(0))]
    {
        let mut net = returned();
        net.give(B, of_master);
        net.give(A, own);
        net.run(Duration::from_secs(70));
        assert_eq!(net.masters(), [A]);
    }
}

#[test]
fn a_standby_that_never_learns_says_so_and_not_right_after_its_start() {
    let mut net = Net::settled();
    net.give(A, knows(200));
    net.give(B, knows(10));
    net.run(Duration::from_secs(550));
    assert_eq!(alarm(&net, B), None);
    net.run(Duration::from_secs(60));
    let told = alarm(&net, B).unwrap();
    assert!(["200", "lb-a", "10 "].iter().all(|it| told.contains(it)), "{told}");
    // It does not end and begin again where the count is near the limit.
    net.give(B, knows(165));
    net.run(Duration::from_secs(20));
    assert!(alarm(&net, B).is_some());
    net.give(B, knows(185));
    net.run(Duration::from_secs(1));
    assert_eq!(alarm(&net, B), None);
    net.give(B, knows(165));
    net.run(Duration::from_secs(20));
    assert_eq!(alarm(&net, B), None);
}
