//! Starting without a master while nodes differ from the reference configuration (rule: cold start).

use vipward_core::*;

use crate::fixture::*;
use crate::network::Net;
use crate::rejoin_fixture::*;

const THIRD: Digest = Digest([9; 32]);

fn reference_of(net: &Net, id: NodeId) -> Digest {
    net.node_status(id).reference.expect("a reference").digest
}

/// The nodes that asked to compare their configuration with a peer's. Panics if a node tried to fetch a peer's files.
fn compared(net: &Net) -> Vec<NodeId> {
    net.repair_outputs
        .iter()
        .map(|(node, output)| {
            assert!(matches!(output, Output::Compare { .. }), "{output:?}");
            *node
        })
        .collect()
}

#[test]
fn identical_new_config_on_all_nodes_becomes_reference_config() {
    for witness_too in [true, false] {
        let mut net = Net::settled();
        let all = if witness_too { vec![A, B, W] } else { vec![A, B] };
        for id in &all {
            net.kill(*id);
            net.reconfigure(*id, OTHER);
        }
        all.iter().for_each(|id| net.start(*id));
        net.run(LEASE * 3);
        // The nodes' new configuration becomes the reference configuration, without a VIP move or an alarm.
        assert_eq!(net.masters(), [A]);
        assert_eq!(net.moves, []);
        assert_eq!((net.standing(A), net.standing(B)), (Standing::Ready, Standing::Ready));
        assert_eq!(reference_of(&net, B), OTHER);
        assert!(net.exceptions().iter().all(|it| *it == Exception::ColdStart));
        assert!(!net.exceptions().is_empty());
        net.reload(W, OTHER);
        net.run(H);
        assert_eq!((net.alarms(A), net.alarms(B)), (vec![], vec![]));
    }
}

#[test]
fn restarted_node_avoids_quarantine_if_peer_soon_starts_with_same_changed_config() {
    let mut net = Net::settled();
    for id in [A, B] {
        net.kill(id);
        net.reconfigure(id, OTHER);
    }
    net.run(H * 30);
    net.start(A);
    net.run(H * 3);
    assert_eq!(net.standing(A), Standing::Joining);
    net.start(B);
    net.run(LEASE * 3);
    assert_eq!(net.masters(), [A]);
    let quarantined = |event: &vipward_core::Event| {
        matches!(event.kind, EventKind::StandingChanged { to: Standing::Quarantined, .. })
    };
    assert!(!net.journal.iter().any(|(_, _, event)| quarantined(event)));
}

#[test]
fn operator_must_choose_master_if_all_nodes_restart_with_different_new_configs() {
    // The load balancers reboot with configurations that differ from each other and from the reference configuration.
    let mut net = Net::settled();
    for (id, digest) in [(A, OTHER), (B, THIRD)] {
        net.kill(id);
        net.reconfigure(id, digest);
    }
    net.run(H);
    net.reboot(A);
    net.reboot(B);
    net.clear_history();
    net.run(H * 30);
    // No master is elected, the VIP does not move, and every node raises an alarm.
    assert_eq!(net.masters(), []);
    assert_eq!((net.standing(A), net.standing(B)), (Standing::Quarantined, Standing::Quarantined));
    assert_eq!((net.holder(), net.moves.len()), (Some(A), 0));
    for id in [A, B, W] {
        assert!(net.alarms(id).contains(&AlarmName::NoCandidate(WEB)), "{id:?}");
    }
    // The load balancers compare their configurations, so that the alarm can name the differing files.
    assert!(compared(&net).contains(&A) && compared(&net).contains(&B));
    // An operator admits the quarantined `B`, by running the command on the witness.
    net.input(W, Input::Admit { id: OperatorId(1), node: B });
    net.run(LEASE * 3);
    // The admitted node becomes master, and its configuration becomes the reference configuration.
    assert_eq!(net.command_results, [Ok(Done::Admitted(B))]);
    assert_eq!(net.masters(), [B]);
    assert!(net.exceptions().iter().all(|it| *it == Exception::Admitted));
    assert_eq!(reference_of(&net, A), THIRD);
    assert_eq!(net.standing(A), Standing::Quarantined);
    assert!(!net.alarms(W).contains(&AlarmName::NoCandidate(WEB)));
}

#[test]
fn node_with_changed_config_stays_quarantined_and_unchanged_peer_is_elected() {
    let mut net = Net::settled();
    net.kill(A);
    net.kill(B);
    net.reconfigure(B, OTHER);
    net.start(B);
    net.run(H * 30);
    assert_eq!((net.masters(), net.standing(B)), (vec![], Standing::Quarantined));
    // The peer returns with the reference configuration and becomes master.
    let mut equal = net;
    equal.start(A);
    equal.run(LEASE * 3);
    assert_eq!((equal.masters(), equal.standing(B)), (vec![A], Standing::Quarantined));
}

#[test]
fn quarantine_ends_when_peer_returns_with_same_config() {
    let mut net = Net::settled();
    net.kill(A);
    net.kill(B);
    net.reconfigure(A, OTHER);
    net.reconfigure(B, OTHER);
    net.start(B);
    net.run(H * 30);
    assert_eq!(net.standing(B), Standing::Quarantined);
    net.start(A);
    net.run(LEASE * 4);
    assert_eq!(net.masters().len(), 1);
    assert_eq!(net.standing(B), Standing::Probation);
    assert_eq!(reference_of(&net, W), OTHER);
}

#[test]
fn node_with_reference_config_wins_election_when_both_nodes_restart() {
    let mut net = Net::settled();
    net.reconfigure(A, OTHER);
    net.reboot(A);
    net.restart_with(B, OURS);
    net.run(LEASE * 4);
    assert_eq!(net.masters(), [B]);
    assert_eq!((net.standing(A), net.standing(B)), (Standing::Quarantined, Standing::Ready));
    assert_eq!(net.exceptions(), []);
}

#[test]
fn cold_start_election_succeeds_although_another_group_has_a_master() {
    // Only `A` can be master of the first group, whose master sets the reference configuration. lb-c is master of a
    // second group.
    let of = |me| {
        with(three_balancers(me), |config| {
            config.groups[0].priorities = vec![Some(priority(200)), None, None];
            let mut api = config.groups[0].clone();
            api.name = "api".into();
            api.addresses.clear();
            api.priorities = vec![None, Some(priority(100)), Some(priority(200))];
            config.groups.push(api);
        })
    };
    let mut net = Net::new([of(A), of(B), of(W)]);
    net.run(H * 20);
    assert_eq!(net.masters(), [A]);
    // All nodes get the same new configuration while `A` is down, and then `A` starts again.
    net.kill(A);
    net.reload(B, OTHER);
    net.reload(W, OTHER);
    net.reconfigure(A, OTHER);
    net.run(H * 40);
    net.start(A);
    net.run(H * 60);
    // `A` becomes master, and the new configuration becomes the reference configuration.
    assert_eq!(net.masters(), [A]);
    assert_eq!(reference_of(&net, B), OTHER);
    assert_eq!(net.standing(A), Standing::Ready);
}

#[test]
fn late_heartbeat_from_peers_previous_process_does_not_end_quarantine() {
    let own = Digest([8; 32]);
    let mut rig = Rig::new(with(config(A), |config| config.shared = own));
    let version = ReferenceVersion { term: Term(5), count: 0 };
    rig.reference = Some(Reference { version, digest: Digest([7; 32]) });
    rig.answering = vec![W];
    // The restarted lb-b sends heartbeats but no replies. Its configuration matches neither this node's nor the
    // reference configuration.
    rig.incarnations[B.index()] = 2;
    for second in 1..=12 {
        rig.run_to(at(second * 1_000));
        rig.beat_without_reply(W, Beat::idle());
        rig.beat_without_reply(B, Beat { digest: THIRD, ..Beat::idle() });
    }
    assert_eq!(rig.node.status(rig.now).standing, Standing::Quarantined);
    // lb-b stops sending, and then a delayed heartbeat from before its restart arrives with this node's digest.
    rig.pass(H * 2);
    rig.beat_without_reply(W, Beat::idle());
    rig.incarnations[B.index()] = 1;
    rig.beat_without_reply(B, Beat { digest: own, ..Beat::idle() });
    rig.pass(millis(2_500));
    // The delayed heartbeat does not prove that the configurations match now, so this node stays quarantined.
    assert_eq!(rig.node.status(rig.now).standing, Standing::Quarantined);
}

#[test]
fn config_hash_received_before_peer_restarted_does_not_end_quarantine() {
    let own = Digest([8; 32]);
    // lb-b first has a different configuration than this node, and then restarts twice. In one case, it reports this
    // node's configuration between the restarts.
    for second_incarnation_speaks in [false, true] {
        let mut rig = Rig::new(with(config(A), |config| config.shared = own));
        let version = ReferenceVersion { term: Term(5), count: 0 };
        rig.reference = Some(Reference { version, digest: Digest([7; 32]) });
        rig.answering = vec![B, W];
        let mut digest = THIRD;
        for second in 1..=12 {
            rig.run_to(at(second * 1_000));
            rig.beat_without_reply(W, Beat::idle());
            rig.beat_without_reply(B, Beat { digest, ..Beat::idle() });
        }
        assert_eq!(rig.node.status(rig.now).standing, Standing::Quarantined);
        digest = own;
        rig.answering = vec![W];
        if second_incarnation_speaks {
            rig.incarnations[B.index()] = 2;
            rig.beat_without_reply(B, Beat { digest, ..Beat::idle() });
        }
        // After its second restart, lb-b replies, but has not reported its configuration digest yet.
        rig.new_incarnation_answers(B, 3, LINK);
        rig.pass(H / 2);
        // This node ignores the configuration digests that lb-b sent before its latest restart, and so stays
        // quarantined.
        assert_eq!(rig.node.status(rig.now).standing, Standing::Quarantined);
        // The quarantine ends once lb-b's current process reports the same configuration as this node's.
        rig.beat_without_reply(B, Beat { digest, ..Beat::idle() });
        assert_eq!(rig.node.status(rig.now).standing, Standing::Probation);
    }
}

#[test]
fn interrupted_cold_start_does_not_quarantine_last_master() {
    let mut net = Net::settled();
    net.kill(B);
    net.kill(A);
    net.reconfigure(B, OTHER);
    net.start(B);
    net.run(H * 30);

    net.restart_with(A, OTHER);
    while net.standing(A) == Standing::Joining {
        net.run(millis(1));
    }
    assert_eq!((net.masters(), net.standing(A)), (vec![], Standing::Probation));

    net.kill(B);
    net.restart_with(A, OTHER);
    net.run(H * 10);
    assert_eq!(net.masters(), [A]);
}
