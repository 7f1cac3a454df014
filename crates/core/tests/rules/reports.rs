//! What operators are told: every change of owner, no page for a planned restart, and the direction of a blocked port.

use std::time::Duration;

use vipward_core::*;

use crate::ability::with_two_vips;
use crate::fixture::*;
use crate::network::Net;
use crate::storage::pair;
use crate::takeover::{running, set_health, verdict};

const MINUTE: Duration = Duration::from_secs(60);

/// The reported failovers as previous owner, new owner, and whether the failover was complete.
fn failovers(net: &Net) -> Vec<(Option<NodeId>, NodeId, bool)> {
    let reports = net.journal.iter().filter_map(|(_, _, event)| {
        let (EventKind::FailoverFinished(it) | EventKind::FailoverIncomplete(it)) = &event.kind
        else {
            return None;
        };
        it.previous_term.map(|_| (it.from, it.to, it.verify.is_some()))
    });
    reports.collect()
}

fn raised(net: &Net) -> Vec<AlarmName> {
    let names = net.journal.iter().filter_map(|(_, _, event)| {
        if let EventKind::AlarmRaised { name, .. } = event.kind { Some(name) } else { None }
    });
    names.collect()
}

#[test]
fn failover_is_reported_even_if_new_master_loses_quorum_during_claim() {
    let mut net = Net::settled();
    net.write_time = LEASE * 2;
    net.kill(A);
    net.run(H * 2);
    assert_eq!(net.masters(), [B]);
    net.cut(B, W);
    net.run(LEASE * 2);
    assert_eq!(net.masters(), []);
    net.heal();
    net.run(MINUTE);
    assert_eq!(failovers(&net), [(Some(A), B, true)]);
}

#[test]
fn failover_of_only_some_vips_is_reported_as_incomplete() {
    let mut net = Net::new([A, B, W].map(|me| with_two_vips(config(me))));
    net.run(MINUTE);
    net.clear_history();
    net.refused.insert((B, AddressId(1)));
    net.reads_fail = true;
    net.kill(A);
    net.run(MINUTE);
    assert_eq!(failovers(&net), [(Some(A), B, false)]);
}

#[test]
fn failover_is_reported_even_if_new_master_resigns_before_vip_move_completes() {
    let mut net = running([A, B, W].map(config));
    net.write_time = LEASE * 2;
    set_health(&mut net, A, false);
    net.run(H);
    assert_eq!(net.masters(), [B]);
    set_health(&mut net, A, true);
    set_health(&mut net, B, false);
    net.run(MINUTE);
    assert_eq!(failovers(&net), [(Some(A), B, false), (Some(B), A, true)]);
    assert_eq!(net.node_status(B).last_failover.map(|it| it.to), Some(A));
}

#[test]
fn failover_that_succeeds_after_api_outage_is_reported_as_complete() {
    let mut net = Net::settled();
    net.failing.insert(B, CallOutcome::Timeout);
    net.kill(A);
    net.run(MINUTE);
    net.failing.clear();
    net.run(MINUTE);
    assert_eq!(failovers(&net), [(Some(A), B, true)]);
}

#[test]
fn failover_that_moves_nothing_is_not_reported() {
    let mut net = Net::settled();
    net.denies = true;
    net.kill(A);
    net.run(MINUTE);
    assert_eq!((net.masters(), failovers(&net)), (vec![B], vec![]));
}

#[test]
fn failover_report_names_previous_owner_after_restart_of_all_nodes() {
    let mut net = Net::settled();
    [A, B, W].into_iter().for_each(|node| net.kill(node));
    [B, W].into_iter().for_each(|node| net.start(node));
    net.run(MINUTE);
    assert_eq!(failovers(&net), [(Some(A), B, true)]);
}

#[test]
fn operator_is_paged_about_stopped_node_only_after_restart_grace() {
    for node in [A, B, W] {
        let mut net = Net::settled();
        let grace = config(A).restart_grace;
        net.input(node, Input::Stop);
        net.run(grace - H);
        let pages = |net: &Net| raised(net).iter().any(|it| it.severity() == Severity::Page);
        assert!(!pages(&net), "{node:?}: {:?}", raised(&net));
        net.run(MINUTE);
        assert!(pages(&net), "{node:?}");
    }
}

#[test]
fn alarm_stays_raised_when_its_error_changes() {
    let mut net = Net::settled();
    for error in ["status 500", "status 503"] {
        net.input(B, Input::Preflight { problems: vec![error.into()] });
    }
    assert_eq!(raised(&net), [AlarmName::Preflight]);
    assert_eq!(&*net.node_status(B).alarms[0].2, "status 503");
}

#[test]
fn both_nodes_report_direction_and_address_of_blocked_connection() {
    let mut net = Net::settled();
    net.block_port(B);
    net.run(LEASE * 5);
    let at = &config(A).nodes[B.index()].at;
    for node in [A, B] {
        let Verdict { why, remedy, .. } = verdict(&net, node);
        assert!(why[0].contains(&format!("cannot connect to lb-b at {at}")), "{why:?}");
        assert!(remedy[0].starts_with("on lb-b: allow TCP connections"), "{remedy:?}");
    }
    net.heal();
    net.run(LEASE);
    assert!(
        [A, B, W].iter().flat_map(|it| net.node_status(*it).peers).all(|it| it.one_way.is_none())
    );
}

#[test]
fn returning_peer_is_not_reported_as_blocked_before_it_could_answer() {
    let mut net = Net::settled();
    net.isolate(B);
    net.run(MINUTE);
    net.kill(B);
    net.heal();

    // The restarted daemon's heartbeats arrive before its peers have reconnected.
    net.block_port(B);
    net.start(B);
    let blames_firewall =
        |net: &Net| net.node_status(A).peers.iter().any(|it| it.one_way.is_some());
    net.run(LEASE);
    assert!(!blames_firewall(&net));
    assert!(net.alarms(A).contains(&AlarmName::RedundancyLost));

    net.run(LEASE * 4);
    assert!(blames_firewall(&net));
}

#[test]
fn standby_reports_cluster_key_mismatch_although_arbiter_is_reachable() {
    let mut net = Net::settled_pair();
    net.cut(A, B);
    for _ in 0..30 {
        net.input(B, Input::Refused { peer: A, differs: Mismatch::Key });
        net.run(H);
    }
    let Verdict { remedy, .. } = verdict(&net, B);
    assert!(remedy[0].contains("copy the correct key"), "{remedy:?}");
}

fn pair_without_addresses(me: NodeId) -> Config {
    with(pair(me), |it| it.groups[0].addresses.clear())
}

/// `lb-b` has replaced `lb-a`, which can reach neither its peer nor the arbiter.
fn after_unnoticed_failover(config: fn(NodeId) -> Config) -> Net {
    let mut net = running([A, B].map(config));
    net.isolate(A);
    net.storage.unreachable.insert(A);
    net.run(MINUTE);
    assert_eq!(net.masters(), [B]);
    net
}

#[test]
fn arbiter_record_identifies_a_dead_master_whose_election_was_missed() {
    for restarts in [false, true] {
        let mut net = after_unnoticed_failover(pair_without_addresses);
        net.kill(B);
        if restarts {
            net.kill(A);
            net.start(A);
            set_health(&mut net, A, true);
        }
        net.storage.unreachable.clear();
        net.run(MINUTE);

        assert_eq!(failovers(&net), [(Some(A), B, true), (Some(B), A, true)], "{restarts}");
    }
}

#[test]
fn cloud_identifies_a_stopped_master_whose_election_was_missed() {
    for is_api_down in [false, true] {
        let mut net = running([A, B].map(pair));
        net.isolate(A);
        net.storage.unreachable.insert(A);
        net.reads_fail = is_api_down;
        net.run(MINUTE);

        // A stopping daemon releases the arbiter's vote, so the record does not identify it.
        net.input(B, Input::Stop);
        net.run(MINUTE);
        net.storage.unreachable.clear();
        net.run(MINUTE);
        net.reads_fail = false;
        net.run(MINUTE * 2);

        assert_eq!(failovers(&net).last(), Some(&(Some(B), A, true)), "{is_api_down}");
    }
}

#[test]
fn return_of_former_master_is_a_failover_although_it_never_learned_who_replaced_it() {
    // Without cloud addresses, the cloud cannot name the previous master either.
    let mut net = after_unnoticed_failover(pair_without_addresses);

    // A restarted node knows the last elected term, but not the winner.
    net.kill(B);
    net.start(B);
    set_health(&mut net, B, false);
    net.heal();
    net.storage.unreachable.clear();
    net.run(MINUTE);

    assert_eq!(failovers(&net), [(Some(A), B, true), (None, A, true)]);
}

#[test]
fn stale_read_does_not_make_served_vip_count_as_down_while_cloud_api_hangs() {
    let mut net = running([A, B, W].map(config));
    let before = net.held.clone();
    set_health(&mut net, A, false);
    net.run(H / 2);
    assert_eq!(net.holder(), Some(B));

    // The last read that `lb-a` completes shows the previous owner.
    net.held = before;
    net.kill(B);
    net.run(H * 2);
    net.failing.extend([A, B].map(|node| (node, CallOutcome::Timeout)));
    net.start(B);
    net.run(MINUTE);

    let finding = verdict(&net, A).finding;
    assert!(matches!(finding, Finding::AtRisk { holder: B, .. }), "{finding:?}");
}
