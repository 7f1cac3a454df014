//! A director that cannot forward an LVS service yields to one that can (rule: forwarding).

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::network::Net;
use crate::takeover::verdict;

const ROUND: Duration = Duration::from_secs(4);

fn forwards(working: u16, failing: usize) -> Input {
    let failures = vec!["tcp 10.0.1.50:80 has no usable real server".into(); failing];
    let forwarding = Forwarding {
        group: GroupId(0),
        working,
        failures,
        is_down: failing > 0,
        check_round: ROUND,
    };
    Input::Director(Some(Director { forwarding: Some(forwarding), ..Director::default() }))
}

/// `A` is the preferred master, and both directors forward two services.
fn directors() -> Net {
    let preempt = |me| with(config(me), |config| config.groups[0].preempt = true);
    let mut net = Net::new([preempt(A), preempt(B), preempt(W)]);
    net.run(Duration::from_secs(120));
    net.input(A, forwards(2, 0));
    net.input(B, forwards(2, 0));
    net.run(H * 2);
    assert_eq!(net.masters(), [A]);
    net
}

fn finding(net: &Net, node: NodeId) -> Finding {
    verdict(net, node).finding
}

#[test]
fn director_with_more_working_services_stays_master_until_peer_recovers() {
    let mut net = directors();
    net.input(A, forwards(1, 1));
    net.run(ROUND + H * 5);
    assert_eq!(net.masters(), [B]);
    net.run(Duration::from_secs(900));
    assert_eq!(net.masters(), [B]);
    assert!(matches!(finding(&net, W), Finding::AtRisk { risk: Risk::NoStandby, .. }));

    net.input(A, forwards(2, 0));
    net.run(Duration::from_secs(120));
    assert_eq!(net.masters(), [A]);
}

#[test]
fn forwarding_failure_on_all_lvs_directors_reports_outage_but_causes_no_failover() {
    let mut net = directors();
    let term = net.node_status(A).groups[0].term;
    // The real servers fail for both directors. The master notices the failure first, and the recovery last.
    net.input(A, forwards(0, 2));
    net.run(ROUND - H);
    net.input(B, forwards(0, 2));
    net.run(Duration::from_secs(60));
    for node in [A, B, W] {
        assert_eq!(finding(&net, node), Finding::Down(Outage::NotForwarding { holder: A }));
    }
    net.input(B, forwards(2, 0));
    net.run(ROUND - H);
    net.input(A, forwards(2, 0));
    net.run(Duration::from_secs(60));
    assert_eq!((net.masters(), net.node_status(A).groups[0].term), (vec![A], term));
    assert!(matches!(finding(&net, W), Finding::Ok { .. }));
}

#[test]
fn standby_takes_over_only_with_more_working_and_fewer_failing_services() {
    // The standby lacks the failing service, has an extra one, has no results yet, or cannot query LVS.
    for standby in [forwards(1, 0), forwards(2, 1), forwards(0, 0), Input::Director(None)] {
        let mut net = directors();
        net.input(A, forwards(1, 1));
        net.input(B, standby);
        net.run(Duration::from_secs(60));
        assert_eq!(net.masters(), [A]);
    }
}

#[test]
fn director_preempts_only_after_it_has_shown_that_it_forwards() {
    let mut net = directors();
    net.kill(A);
    net.run(H * 5);
    net.start(A);
    net.input(A, forwards(0, 0));
    net.run(Duration::from_secs(900));
    assert_eq!(net.masters(), [B]);
}

#[test]
fn director_with_failing_service_still_replaces_dead_master() {
    let mut net = directors();
    net.input(A, forwards(1, 1));
    net.run(Duration::from_secs(60));
    net.kill(B);
    net.run(H * 10);
    assert_eq!(net.masters(), [A]);
}

#[test]
fn no_failback_while_neither_director_can_forward() {
    for master in [forwards(0, 0), forwards(0, 2)] {
        let mut net = directors();
        net.input(A, forwards(0, 2));
        net.run(Duration::from_secs(60));
        net.input(B, master);
        net.run(Duration::from_secs(900));
        assert_eq!(net.masters(), [B]);
    }
}
