//! The files outside `consistency.files` (rule: discovered input), and what the status says about files that have not been
//! compared (rule: unknown contents).

use vipward_core::*;

use crate::config_class::{cluster, fail_weighted_check, scan_of, switch_over};
use crate::fixture::*;
use crate::network::Net;
use crate::notices::announced;
use crate::oracle::Files;
use crate::takeover::verdict;

const USERS: &str = "/srv/users";
const LOCAL: &str = "/srv/local.conf";

fn report_with_key(net: &mut Net, node: NodeId, key_id: u64, hashes: &[(&str, Option<u64>)]) {
    let hashes = hashes.iter().map(|(name, hash)| ((*name).into(), *hash)).collect();
    net.input(node, Input::DiscoveredInputs(Some(DiscoveredInputs { key_id, hashes }.into())));
    net.run(H * 8);
}

fn report(net: &mut Net, node: NodeId, hashes: &[(&str, Option<u64>)]) {
    report_with_key(net, node, 1, hashes);
}

/// Both load balancers have the same password file.
fn equal() -> Net {
    let mut net = cluster(config);
    for node in [A, B] {
        report(&mut net, node, &[(USERS, Some(1))]);
    }
    net
}

/// The password file has changed only on the master.
fn drifted() -> Net {
    let mut net = equal();
    report(&mut net, A, &[(USERS, Some(2))]);
    net
}

/// Asserts what every node's status says about `lb-b`, which must remain able to take over.
#[track_caller]
fn assert_standby(net: &Net, consistent: Option<bool>) {
    assert_eq!((net.standing(B), net.node_status(B).consistent), (Standing::Ready, consistent));
    for node in [A, W] {
        let peers = net.node_status(node).peers;
        assert_eq!(
            peers.iter().find(|peer| peer.node == B).unwrap().consistent,
            consistent,
            "{node:?}"
        );
    }
    for node in [A, B, W] {
        let has_ticket = net.alarms(node).contains(&AlarmName::ConfigDrift(B));
        assert_eq!(has_ticket, consistent == Some(false), "{node:?}");
        assert_eq!(verdict(net, node).finding.level(), Level::Ok, "{node:?}");
    }
}

#[test]
fn input_that_begins_to_differ_blocks_a_switchover_until_it_is_equal_again() {
    assert_standby(&equal(), Some(true));

    let mut net = drifted();
    assert_standby(&net, Some(false));
    assert_eq!(switch_over(&mut net, B, false), Err(Refusal::Drift(B)));

    let advice = net.node_status(B).drift_advice.unwrap();
    assert!(advice.contains("make /srv/users equal") && !advice.contains("sync"), "{advice}");

    report(&mut net, B, &[(USERS, Some(2))]);
    assert_standby(&net, Some(true));
    assert_eq!(switch_over(&mut net, B, false), Ok(Done::Leads(B)));
}

#[test]
fn input_that_has_always_differed_is_only_a_ticket_and_hides_no_other_difference() {
    for (users, expected) in [(1, Ok(Done::Leads(B))), (2, Err(Refusal::Drift(B)))] {
        let mut net = cluster(config);
        report(&mut net, A, &[(LOCAL, Some(7)), (USERS, Some(1))]);
        report(&mut net, B, &[(LOCAL, Some(8)), (USERS, Some(1))]);
        report(&mut net, A, &[(LOCAL, Some(9)), (USERS, Some(users))]);

        assert_standby(&net, Some(false));
        assert_eq!(switch_over(&mut net, B, false), expected);
    }
}

#[test]
fn drifted_input_prevents_no_failover_and_no_forced_move() {
    let accept_drift = |net: &mut Net| {
        let switchover = Switchover { group: WEB, to: None, waiver: Waiver::Drift };
        net.input(A, Input::Switchover { id: OperatorId(1), switchover });
    };
    let events: [fn(&mut Net); 5] = [
        accept_drift,
        |net| net.input(A, announced(net, NoticeKind::Ends, H * 120)),
        |net| fail_weighted_check(net, A),
        |net| net.kill(A),
        |net| net.isolate(A),
    ];

    for (index, event) in events.into_iter().enumerate() {
        let mut net = drifted();
        event(&mut net);
        net.run(H * 20);
        assert_eq!(net.holder(), Some(B), "event {index}");
    }
}

#[test]
fn input_that_changed_while_the_standby_was_down_blocks_even_after_both_have_rebooted() {
    let mut net = equal();
    net.kill(B);
    for (node, hash) in [(A, 2), (B, 1)] {
        net.reboot(node);
        net.input(node, Input::Manifest(scan_of(Files::default())));
        net.run(H * 20);
        report(&mut net, node, &[(USERS, Some(hash))]);
    }

    assert_eq!((net.masters(), net.standing(B)), (vec![A], Standing::Ready));
    assert_eq!(switch_over(&mut net, B, false), Err(Refusal::Drift(B)));
}

#[test]
fn input_that_both_nodes_have_dropped_is_forgotten() {
    let mut net = drifted();
    for node in [A, B] {
        report(&mut net, node, &[]);
    }
    assert_standby(&net, Some(true));

    report(&mut net, A, &[(USERS, Some(2))]);
    report(&mut net, B, &[(USERS, Some(1))]);
    assert_eq!(switch_over(&mut net, B, false), Ok(Done::Leads(B)));
}

#[test]
fn input_without_a_comparable_hash_is_unknown_and_never_a_difference() {
    let changes: [fn(&mut Net); 4] = [
        |net| report(net, B, &[(USERS, None)]),
        |net| report(net, B, &[]),
        |net| report_with_key(net, B, 2, &[(USERS, Some(5))]),
        // Only for 0.6.0 peers: their heartbeats have no report.
        |net| net.input(B, Input::DiscoveredInputs(None)),
    ];

    for change in changes {
        let mut net = equal();
        change(&mut net);
        net.run(H * 8);

        assert_standby(&net, None);
        assert_eq!(switch_over(&mut net, B, false), Ok(Done::Leads(B)));
    }
}

#[test]
fn unreadable_file_makes_the_status_unknown_and_ends_an_earlier_ticket() {
    let mut net = drifted();
    for node in [A, B] {
        let (digest, problems) = (Digest([1 + node.0; 32]), vec!["permission denied".into()]);
        net.input(
            node,
            Input::Manifest(ConfigScan { digest, problems, ..scan_of(Files::default()) }),
        );
        report(&mut net, node, &[]);
    }

    assert_standby(&net, None);
    assert_eq!((net.node_status(A).consistent, net.node_status(W).consistent), (None, Some(true)));
}
