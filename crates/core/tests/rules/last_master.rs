//! If no node is healthy, the last master keeps or regains its VIPs (rule: last master). It resigns only once for a
//! standby that it cannot observe (rule: failed resignation).

use std::time::Duration;

use vipward_core::*;

use crate::ability::default_route;
use crate::fixture::*;
use crate::network::Net;
use crate::slow_storage::{default_pair, power_off, slow_down};
use crate::takeover::{announced, kernel, running, set_health};

fn with_arbiter() -> Net {
    running([A, B].map(default_pair).map(announced))
}

fn with_witness() -> Net {
    running([A, B, W].map(config).map(announced))
}

/// The length of each period after a master stepped down, until the next election.
fn interruptions(net: &Net) -> Vec<Duration> {
    let changes = net.journal.iter().filter(|(.., event)| {
        matches!(event.kind, EventKind::RoleChanged { from, to, .. } if [from, to].contains(&RoleName::Master))
    });
    let times: Vec<Timestamp> = changes.map(|(at, ..)| *at).chain([net.now]).collect();
    times.chunks_exact(2).map(|pair| pair[1].since(pair[0])).collect()
}

#[test]
fn last_master_resumes_after_restart_while_check_fails_on_every_node() {
    let clusters = [(with_witness(), &[A, B, W][..]), (with_arbiter(), &[A, B])];
    for (mut failing, all) in clusters {
        // lb-b is the last master, although lb-a has the higher priority.
        for node in [A, B] {
            set_health(&mut failing, node, false);
            failing.run(H * 5);
        }

        for restarted in [&[B][..], all] {
            let mut net = failing.clone();
            restarted.iter().for_each(|node| net.kill(*node));
            net.run(H * 5);
            assert_eq!(net.masters(), []);

            restarted.iter().for_each(|node| net.start(*node));
            [A, B].into_iter().for_each(|node| set_health(&mut net, node, false));
            net.run(LEASE * 3);
            assert_eq!(net.masters(), [B], "after a restart of {restarted:?}");

            set_health(&mut net, A, true);
            net.run(LEASE);
            assert_eq!(net.masters(), [A], "a healthy node replaces the last master");
        }
    }
}

#[test]
fn master_resigns_only_once_for_powered_off_standby() {
    for request_millis in [40, 600, 1_200, 1_950] {
        let mut net = with_arbiter();
        power_off(&mut net, B);
        net.run(H * 20);
        slow_down(&mut net, request_millis);

        set_health(&mut net, A, false);
        net.run(H * 600);
        let (gaps, limit) = (interruptions(&net), H * 2 + millis(request_millis) * 7);
        assert!(gaps.len() == 1 && gaps[0] <= limit, "{request_millis} ms: {gaps:?}");

        net.heal();
        net.start(B);
        net.run(H * 20);
        assert_eq!(net.masters(), [B]);
    }
}

#[test]
fn partitioned_standby_takes_record_before_unhealthy_master_resumes() {
    for request_millis in [40, 600, 1_200, 1_950] {
        for phase in 0..10 {
            let mut net = with_arbiter();
            net.cut(A, B);
            net.run(H * 5);
            slow_down(&mut net, request_millis);
            net.run(H * 10 + millis(370) * phase);

            set_health(&mut net, A, false);
            net.run(H * 30);
            assert_eq!(
                net.elected_at().map(|it| it.0),
                Some(B),
                "{request_millis} ms, phase {phase}"
            );
        }
    }
}

#[test]
fn master_that_can_serve_no_vip_yields_to_partitioned_standby() {
    let no_carrier = || kernel(KernelState::Interface { problem: Some("no carrier".into()) });
    let in_cloud = || running([A, B, W].map(secondary));
    for (mut net, problem) in [
        (with_witness(), default_route(DefaultRoute::Lost)),
        (with_arbiter(), default_route(DefaultRoute::Lost)),
        (in_cloud(), default_route(DefaultRoute::Lost)),
        (in_cloud(), no_carrier()),
    ] {
        net.cut(A, B);
        net.run(H * 20);

        net.input(A, problem);
        net.run(LEASE * 3);
        assert_eq!(net.masters(), [B]);

        net.run(H * 300);
        assert_eq!((net.masters(), interruptions(&net).len()), (vec![B], 1));
    }
}

#[test]
fn partitioned_nodes_that_both_lack_a_default_route_do_not_alternate() {
    for mut net in [with_witness(), with_arbiter()] {
        net.cut(A, B);
        net.run(H * 20);

        [A, B].into_iter().for_each(|node| net.input(node, default_route(DefaultRoute::Lost)));
        net.run(H * 600);

        assert_eq!((net.masters().len(), interruptions(&net).len()), (1, 1));
    }
}

#[test]
fn master_without_default_route_resumes_if_partitioned_standby_cannot_take_over() {
    for (mut net, limit) in [(with_witness(), LEASE * 12), (with_arbiter(), LEASE * 3)] {
        net.cut(A, B);
        net.run(H * 20);
        set_health(&mut net, B, false);

        // Clients on the local network still reach the VIP.
        net.input(A, default_route(DefaultRoute::Lost));
        net.run(H * 600);

        let gaps = interruptions(&net);
        assert_eq!((net.masters(), gaps.len()), (vec![A], 1));
        assert!(gaps[0] <= limit, "{gaps:?}");
    }
}

#[test]
fn master_without_default_route_keeps_its_role_if_the_witness_has_lost_the_standby_too() {
    let mut net = with_witness();
    power_off(&mut net, B);
    net.run(H * 20);

    net.input(A, default_route(DefaultRoute::Lost));
    net.run(H * 100);

    assert_eq!(interruptions(&net), []);
}

#[test]
fn resumed_master_yields_when_partitioned_standby_recovers() {
    let slow = [40, 600, 1_200, 1_950].map(|request_millis| (with_arbiter(), request_millis));
    for (mut net, request_millis) in slow.into_iter().chain([(with_witness(), 0)]) {
        net.cut(A, B);
        net.run(H * 20);
        slow_down(&mut net, request_millis);
        [B, A].into_iter().for_each(|node| set_health(&mut net, node, false));
        net.run(H * 300);
        assert_eq!((net.masters(), interruptions(&net).len()), (vec![A], 1), "{request_millis} ms");

        set_health(&mut net, B, true);
        net.run(H * 10 + millis(request_millis) * 30);
        assert_eq!(net.masters(), [B], "{request_millis} ms");
    }
}
