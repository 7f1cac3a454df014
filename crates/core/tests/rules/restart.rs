//! Restarts and partitions in a whole cluster.

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::network::Net;

#[test]
fn restart_of_all_nodes_reelects_vip_owner_after_one_lease() {
    let mut net = Net::settled();
    // Every daemon is killed and starts again immediately.
    for id in [A, B, W] {
        net.kill(id);
    }
    for id in [A, B, W] {
        net.start(id);
    }
    let started = net.now;
    net.run(LEASE * 4);
    // Restarted nodes do not vote for one lease. The VIP's owner is then elected without further delay.
    let (node, elected_at) = net.elected_at().expect("a master");
    assert_eq!(node, A);
    let waited = elected_at.since(started);
    assert!(waited >= LEASE, "{waited:?}");
    assert!(waited <= LEASE + H / 4, "{waited:?}");
    // The re-elected master already owns the VIP, so it does not claim it again.
    assert_eq!(net.moves, []);
    assert_eq!(net.holder(), Some(A));
}

#[test]
fn new_cluster_elects_preferred_node_within_expected_time() {
    let mut net = Net::new([config(A), config(B), config(W)]);
    let started = net.now;
    net.run(LEASE * 4);
    let (node, elected_at) = net.elected_at().expect("a master");
    assert_eq!(node, A);
    // Before it creates a cluster, a node listens for an existing one for two heartbeat intervals.
    assert!(elected_at.since(started) <= H * 2 + LEASE + SKEW_A + H / 4);
    assert_eq!(net.moves, [A], "one call");
}

#[test]
fn partition_between_load_balancers_moves_nothing() {
    // Only the link between the load balancers is cut. The time of the cut varies within a heartbeat interval, so that
    // either side may notice it first.
    for phase in 0..4 {
        let mut net = Net::settled();
        net.run(millis(phase * 250));
        net.clear_history();
        net.cut(A, B);
        net.run(H * 60);
        // The master keeps its role during the partition, and the VIP does not move.
        assert_eq!(net.masters(), [A]);
        assert_eq!(net.moves, []);
        let of_a = net.role_changes().into_iter().filter(|change| change.0 == A);
        assert_eq!(of_a.count(), 0);
        // The end of the partition does not move the VIP either.
        net.heal();
        net.run(H * 20);
        assert_eq!(net.masters(), [A]);
        assert_eq!(net.moves, []);
    }
}

#[test]
fn one_way_partition_between_load_balancers_moves_nothing() {
    for (from, to) in [(A, B), (B, A)] {
        let mut net = Net::settled();
        net.cut_one_way(from, to);
        net.run(H * 60);
        assert_eq!(net.masters(), [A]);
        assert_eq!(net.moves, []);
    }
}

#[test]
fn standby_restart_moves_nothing() {
    restarts_and_nothing_moves(B);
}

#[test]
fn witness_restart_moves_nothing() {
    restarts_and_nothing_moves(W);
}

fn restarts_and_nothing_moves(id: NodeId) {
    let mut net = Net::settled();
    for _ in 0..3 {
        net.kill(id);
        net.run(millis(700));
        net.start(id);
        net.run(H * 5);
    }
    net.run(H * 10);
    assert_eq!(net.masters(), [A]);
    assert_eq!(net.moves, []);
    assert_eq!(net.role_changes(), [], "no node may start an election");
}

#[test]
fn permanent_standby_loss_moves_nothing() {
    let mut net = Net::settled();
    net.kill(B);
    net.run(H * 60);
    assert_eq!(net.masters(), [A]);
    assert_eq!(net.moves, []);
    assert_eq!(net.role_changes(), []);
}

#[test]
fn master_crash_fails_over_within_milliseconds() {
    let mut net = Net::settled();
    let killed = net.now;
    net.kill(A);
    net.run(H * 2);
    let (node, elected_at) = net.elected_at().expect("a master");
    assert_eq!(node, B);
    assert!(elected_at.since(killed) <= millis(20), "{:?}", elected_at.since(killed));
    assert_eq!(net.moves, [B], "one call");
    assert_eq!(net.holder(), Some(B));
    // The old master returns and moves nothing: no preemption is configured.
    net.start(A);
    net.run(H * 20);
    assert_eq!(net.masters(), [B]);
    assert_eq!(net.moves, [B]);
}

#[test]
fn immediate_master_restart_moves_vip_at_most_once() {
    let mut net = Net::settled();
    net.kill(A);
    net.start(A);
    net.run(H * 20);
    assert_eq!(net.masters().len(), 1);
    assert!(net.moves.len() <= 1, "{:?}", net.moves);
    assert_eq!(net.holder(), Some(net.masters()[0]));
}

#[test]
fn unreachable_master_is_replaced_after_heartbeat_timeout() {
    let mut net = Net::settled();
    let gone = net.now;
    net.isolate(A);
    net.run(LEASE + H * 3);
    let (node, elected_at) = net.elected_at().expect("a master");
    assert_eq!(node, B);
    let waited = elected_at.since(gone);
    // The timeout counts from the last heartbeat, which was at most one interval before the partition.
    assert!(waited >= LEASE + SKEW_B - H, "{waited:?}");
    assert!(waited <= LEASE + SKEW_B + H / 8 + millis(20), "{waited:?}");
    assert_eq!(net.moves, [B]);
}

#[test]
fn partitioned_master_loses_lease_then_returns_as_standby() {
    let mut net = Net::settled();
    net.isolate(A);
    net.run(LEASE - millis(1));
    assert_eq!(net.status(A).unwrap().role, RoleName::Holding);
    net.run(H * 20);
    assert_eq!(net.masters(), [B]);
    net.heal();
    net.run(H * 20);
    assert_eq!(net.masters(), [B]);
    assert_eq!(net.status(A).unwrap().role, RoleName::Backup);
    assert_eq!(net.moves, [B]);
}

#[test]
fn master_is_reelected_after_full_partition_heals() {
    let mut net = Net::settled();
    for (a, b) in [(A, B), (A, W), (B, W)] {
        net.cut(a, b);
    }
    net.run(H * 20);
    assert_eq!(net.masters(), []);
    assert_eq!(net.status(A).unwrap().role, RoleName::Holding);
    assert_eq!(net.moves, [], "a working address is not dropped");
    let healed = net.now;
    net.heal();
    net.run(H * 20);
    assert_eq!(net.masters(), [A]);
    assert_eq!(net.moves, []);
    let (_, elected_at) = net.elected_at().expect("a master");
    assert!(elected_at.since(healed) <= H * 3, "{:?}", elected_at.since(healed));
}

#[test]
fn terms_keep_increasing_across_restarts() {
    let mut net = Net::settled();
    let mut last = net.term(A).unwrap();
    for _ in 0..4 {
        for id in [A, B, W] {
            net.kill(id);
            net.start(id);
        }
        net.run(H * 10);
        let term = net.term(W).unwrap();
        assert!(term > last, "{term:?} after {last:?}");
        last = term;
    }
}

#[test]
fn first_election_after_start_waits_briefly_for_cloud_api_to_report_vip_owner() {
    // All nodes have restarted, and the preferred node's first cloud API read does not complete.
    let mut rig = Rig::new(config(A));
    rig.reads = false;
    rig.beat(B, Beat::idle());
    rig.beat(W, Beat::idle());
    // The node delays its election for longer than usual, because a peer may own the VIP.
    let quiet = |rig: &mut Rig, until: Timestamp| {
        while rig.now < until {
            rig.pass(H / 2);
            rig.beat(B, Beat::idle());
            rig.beat(W, Beat::idle());
        }
    };
    quiet(&mut rig, at(0) + config(A).call_timeout + LEASE + H);
    assert_eq!(rig.role(), RoleName::Backup);
    // The node eventually starts an election even if the cloud API read never completes.
    quiet(&mut rig, at(0) + config(A).call_timeout + LEASE + H * 3);
    assert_eq!(rig.role(), RoleName::Candidate);
}

#[test]
fn voter_lowers_longest_granted_lease_on_disk_after_day_of_shorter_leases() {
    // The voter's disk records a long lease from the past, but the master now requests a short one.
    let long = Duration::from_secs(100);
    let disk = PersistentState { longest_promise: long, ..PersistentState::default() };
    let mut rig = Rig::start(config(W), 1, Some(disk), at(0));
    rig.answering = vec![A, B];
    let minutes = |rig: &mut Rig, count| {
        for _ in 0..count {
            rig.pass(Duration::from_secs(60));
            rig.beat(A, Beat::master(5));
            rig.beat(B, Beat::idle());
        }
        rig.disk.as_ref().unwrap().longest_promise
    };
    assert_eq!(minutes(&mut rig, 1), long, "the long lease may still be valid");
    // After a day, the longest lease recorded on disk has dropped to the current lease. This shortens the voting delay
    // after a restart.
    assert_eq!(minutes(&mut rig, 24 * 60), LEASE);
}
