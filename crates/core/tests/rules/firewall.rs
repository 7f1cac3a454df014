//! Firewalls and proxies that refuse connections to a running daemon (rule: crash evidence) (rule: refuted crash).

use vipward_core::*;

use crate::fixture::*;
use crate::network::Net;
use crate::outputs::*;
use crate::starting_states::*;
use crate::storage::*;

fn elections(net: &Net) -> usize {
    net.role_changes().iter().filter(|(_, _, to)| *to == RoleName::Master).count()
}

/// A pair in which `lb-a` still holds the arbiter's vote, and has just reported that in a heartbeat.
fn pair_after_partition() -> Net {
    let mut net = Net::settled_pair();
    net.cut(A, B);
    net.run(H * 10);
    net.heal();
    net.run(H * 3 / 2);
    assert_eq!(net.storage.holder().as_deref(), Some("lb-a"));

    net.clear_history();
    net
}

/// Only for 0.6.0 peers: makes each load balancer's process one that accepts no silent connection.
fn without_silent_connections(mut net: Net) -> Net {
    for (node, peer) in [(A, B), (B, A)] {
        net.input(node, Input::NoSilentConnection { peer, boot: boot(peer, 1) });
    }
    net
}

/// A witness that has just concluded from a refused connection that the master has crashed.
fn witness_after_refusal() -> Rig {
    let mut rig = witness();
    rig.answering.clear();
    rig.beat(A, Beat::master(TERM));
    rig.connection_refused(A, LINK);
    rig
}

#[test]
fn resets_on_both_nodes_cause_no_overlap() {
    for start in [Net::settled_pair(), pair_after_partition()] {
        for phase in 0..10 {
            let mut net = start.clone();
            net.run(H * phase / 10);

            net.reset_port(A);
            net.reset_port(B);
            net.run(H * 60);

            assert_eq!((net.masters(), elections(&net), net.moves.len()), (vec![A], 0, 0));
        }
    }
}

#[test]
fn refusals_prove_crash_only_with_fin_of_same_process() {
    for (incarnation, is_proof) in [(None, false), (Some(2), false), (Some(1), true)] {
        let mut rig = standby_of(config(B));
        let tried_at = rig.now;
        let mut out = rig.input(Input::ConnectRefused { peer: A, link: LINK, tried_at });
        if let Some(boot) = incarnation.map(|incarnation| boot(A, incarnation)) {
            out.extend(rig.input(Input::SilentConnectionClosed { peer: A, boot }));
        }

        assert_eq!(!requests(&out).is_empty(), is_proof, "{incarnation:?}");
    }
}

#[test]
fn crash_is_detected_immediately_after_firewall_has_been_removed() {
    let mut rig = standby_of(config(B));
    let tried_at = rig.now;
    rig.input(Input::ConnectRefused { peer: A, link: LINK, tried_at });
    for _ in 0..100 {
        rig.pass(H);
        rig.beat(A, Beat::master(TERM));
    }

    rig.input(Input::SilentConnectionClosed { peer: A, boot: boot(A, 1) });
    let tried_at = rig.now;
    let out = rig.input(Input::ConnectRefused { peer: A, link: LINK, tried_at });
    assert_eq!(candidacy(&out).cause, Cause::MasterCrashed);
}

#[test]
fn fin_without_refusals_proves_no_crash() {
    let mut rig = standby_of(config(B));
    let out = rig.input(Input::SilentConnectionClosed { peer: A, boot: boot(A, 1) });
    assert_eq!(requests(&out), []);
}

#[test]
fn refusals_alone_prove_crash_of_process_without_silent_connections() {
    let mut rig = standby_of(config(B));
    rig.input(Input::NoSilentConnection { peer: A, boot: boot(A, 1) });

    let tried_at = rig.now;
    let out = rig.input(Input::ConnectRefused { peer: A, link: LINK, tried_at });
    assert_eq!(candidacy(&out).cause, Cause::MasterCrashed);
}

#[test]
fn resets_without_silent_connections_cause_at_most_one_overlap_which_ends_with_lease() {
    for (start, lease) in [(Net::settled_pair(), LEASE), (pair_after_partition(), RECORD_LEASE)] {
        for phase in 0..10 {
            let mut net = without_silent_connections(start.clone());
            net.run(H * phase / 10);

            net.overlap_allowed_until = net.now + H + lease;
            net.reset_port(A);
            net.reset_port(B);
            net.run(H * 60);

            assert_eq!(net.masters().len(), 1);
            assert!(elections(&net) <= 1 && net.moves.len() <= 1, "{:?}", net.role_changes());
        }
    }
}

#[test]
fn resets_do_not_free_record_that_master_acquired_during_partition() {
    let mut net = without_silent_connections(Net::settled_pair());
    net.reset_port(B);
    net.run(H * 2);
    assert_eq!(net.storage.holder().as_deref(), Some("lb-a"));

    net.reset_port(A);
    net.run(H * 60);
    assert_eq!((net.masters(), elections(&net)), (vec![A], 0));

    // A real crash behind the firewall causes a failover when the record expires.
    net.kill(A);
    net.run(RECORD_LEASE + H * 2);
    assert_eq!(net.masters(), [B]);
}

#[test]
fn write_to_arbiter_refutes_crash() {
    let mut net = Net::settled_pair();
    net.kill(A);
    net.run(H * 10);

    // lb-a restarts behind the firewall, so the record is its only source of information about lb-b.
    net.reset_port(A);
    net.reset_port(B);
    net.start(A);
    net.run(H * 20);

    let verdict = format!("{:?}", net.node_status(A).verdict);
    assert!(verdict.contains("Silent") && !verdict.contains("Dead"), "{verdict}");
}

#[test]
fn record_of_master_that_crashes_while_reachable_is_acquired_immediately() {
    let mut net = pair_after_partition();
    net.kill(A);
    net.run(H / 4);
    assert_eq!(net.masters(), [B]);
}

#[test]
fn refusals_never_count_again_against_process_that_outlived_its_apparent_crash() {
    let mut rig = witness_after_refusal();
    for _ in 0..100 {
        rig.pass(H);
        rig.beat(A, Beat::master(TERM));
    }

    rig.connection_refused(A, LINK);
    assert_eq!(denial(&rig.ask(B, TERM + 1)).reason, DenialReason::PromisedToMaster(A));
}

#[test]
fn refusals_count_again_after_peer_has_restarted() {
    let mut rig = witness_after_refusal();
    rig.pass(H);
    rig.beat(A, Beat::master(TERM));

    rig.new_incarnation_answers(A, 2, LINK);
    rig.beat(A, Beat::master(TERM + 1));
    rig.connection_refused(A, LINK);
    assert_eq!(votes(&rig.ask(B, TERM + 2)), [Vote::Granted]);
}

#[test]
fn last_heartbeat_of_crashed_master_does_not_refute_crash() {
    let mut rig = witness_after_refusal();
    rig.pass(millis(5));
    rig.beat(A, Beat::master(TERM));

    rig.connection_refused(A, LINK);
    assert_eq!(votes(&rig.ask(B, TERM + 1)), [Vote::Granted]);
}
