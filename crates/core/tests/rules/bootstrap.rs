//! Automatic and manual bootstrap: when a node without a stored membership may create a cluster.

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::network::Net;
use crate::outputs::*;

/// The machines that replace lb-b and the witness.
const B2: NodeId = NodeId(3);
const W2: NodeId = NodeId(4);

const OLD: [bool; 5] = [true, true, true, false, false];
const NEW: [bool; 5] = [true, false, false, true, true];
const ALL_NEW: [bool; 5] = [false, false, false, true, true];

/// A configuration for five machines, in which only those marked in `listed` are cluster members.
fn five(me: NodeId, listed: [bool; 5]) -> Config {
    with(config(me), |config| {
        for (at, node) in ["a:1", "b:1", "w:1"].into_iter().zip(&mut config.nodes) {
            node.at = at.into();
        }
        let node = |name: &str, at: &str, witness| NodeConfig {
            name: name.into(),
            at: at.into(),
            witness,
            links: 1,
            gone: false,
        };
        config.nodes.push(node("lb-b", "b:2", false));
        config.nodes.push(node("witness", "w:2", true));
        config.groups[0].priorities.extend([Some(priority(100)), None]);
        for (node, listed) in config.nodes.iter_mut().zip(listed) {
            node.gone = !listed;
        }
    })
}

/// The old cluster is serving, and the new machines have not started.
fn old_cluster(new: [bool; 5]) -> Net {
    let file = |id: NodeId| five(id, if id < B2 { OLD } else { new });
    let mut net = Net::new((0..5).map(NodeId).map(file));
    net.kill(B2);
    net.kill(W2);
    net.run(Duration::from_secs(20));
    assert_eq!(net.masters(), [A]);
    net.clear_history();
    net
}

fn joining_reason(net: &Net, id: NodeId) -> String {
    net.node_status(id).standing_reason.expect("a reason for not joining").to_string()
}

#[test]
fn new_nodes_do_not_bootstrap_while_configured_peer_belongs_to_different_cluster() {
    // Two new machines have lb-a in their configuration, but lb-a belongs to a cluster with different members.
    for order in ["while it runs", "while it restarts", "before it stops", "after it stopped"] {
        let mut net = old_cluster(NEW);
        if order == "after it stopped" {
            net.kill(A);
            net.run(Duration::from_secs(5));
        }
        net.start(B2);
        net.start(W2);
        net.run(Duration::from_secs(10));
        // Depending on the case, lb-a now restarts, stops, or stays as it is.
        if order == "while it restarts" {
            net.kill(A);
            net.run(millis(500));
            net.start(A);
        } else if order == "before it stops" {
            net.kill(A);
        }
        net.run(Duration::from_secs(60));
        // The new machines do not bootstrap, and the only master is in the old cluster.
        assert!([[A], [B]].contains(&net.masters()[..].try_into().unwrap()), "{order}");
        assert_eq!(net.standing(B2), Standing::Joining, "{order}");
        assert!(!net.moves.contains(&B2), "{order}");
        let reason = joining_reason(&net, B2);
        assert!(reason.contains("vipward bootstrap"), "{order}: {reason}");
    }
}

#[test]
fn no_automatic_bootstrap_once_any_node_has_seen_another_cluster() {
    for reported in [&[B2, W2][..], &[W2], &[B2]] {
        // The new machines in `reported` learn that lb-a belongs to a cluster with different members.
        let mut net = old_cluster(NEW);
        reported.iter().for_each(|id| net.start(*id));
        net.run(Duration::from_secs(10));
        // All machines stop, the VIP becomes unassigned, and only the new machines start again.
        (0..5).map(NodeId).for_each(|id| net.kill(id));
        net.held = None;
        net.start(B2);
        net.start(W2);
        net.run(Duration::from_secs(60));
        // The new machines do not bootstrap, because the old machines may return.
        assert_eq!(net.masters(), [], "{reported:?}");
        let reason = joining_reason(&net, B2);
        assert!(reason.contains("lb-a") && reason.contains("vipward bootstrap"), "{reason}");
        // A manual bootstrap on one node creates the new cluster, and stays in effect after a restart.
        net.input(B2, Input::Bootstrap { id: OperatorId(1) });
        net.run(Duration::from_secs(10));
        net.kill(B2);
        net.start(B2);
        net.run(Duration::from_secs(30));
        assert_eq!(
            (net.command_results.clone(), net.masters()),
            (vec![Ok(Done::Bootstrapped)], vec![B2])
        );
    }
}

#[test]
fn bootstrap_stays_blocked_after_other_clusters_node_is_removed_from_config() {
    for (reported, restarts) in [(B2, false), (B2, true), (W2, false), (W2, true)] {
        // One new machine learns that lb-a belongs to a cluster with different members.
        let mut net = old_cluster(NEW);
        net.start(reported);
        net.run(Duration::from_secs(10));
        // The old machines stop, and lb-a is removed from the new machines' configuration.
        (0..3).map(NodeId).for_each(|id| net.kill(id));
        net.held = None;
        if restarts {
            net.kill(reported);
            net.set_config(reported, five(reported, ALL_NEW));
            net.start(reported);
        } else {
            assert_eq!(net.try_reload(reported, five(reported, ALL_NEW)), Vec::<String>::new());
        }
        let other = if reported == B2 { W2 } else { B2 };
        net.set_config(other, five(other, ALL_NEW));
        net.start(other);
        net.run(Duration::from_secs(60));
        // The new machines still do not bootstrap, and their status names lb-a as the reason.
        assert_eq!(net.masters(), [], "{reported:?} {restarts}");
        let reason = joining_reason(&net, B2);
        assert!(reason.contains("lb-a, which is no longer in this file"), "{reason}");
        // A manual bootstrap succeeds although the automatic bootstrap is blocked.
        net.input(B2, Input::Bootstrap { id: OperatorId(1) });
        net.run(Duration::from_secs(30));
        assert_eq!(
            (net.command_results.clone(), net.masters()),
            (vec![Ok(Done::Bootstrapped)], vec![B2])
        );
    }
}

#[test]
fn new_nodes_do_not_bootstrap_while_machine_missing_from_their_config_owns_vip() {
    // New machines start next to a serving cluster. They are configured with its VIP, but with none of its nodes.
    let mut net = old_cluster(ALL_NEW);
    net.start(B2);
    net.start(W2);
    net.run(Duration::from_secs(60));
    assert_eq!((net.masters(), net.moves.clone()), (vec![A], vec![]));
    let reason = joining_reason(&net, B2);
    assert!(reason.contains("vipward bootstrap"), "{reason}");
    // The new machines need a manual bootstrap even after the old machines have stopped.
    [A, B, W].into_iter().for_each(|id| net.kill(id));
    net.run(Duration::from_secs(60));
    assert_eq!(net.masters(), []);
    net.input(B2, Input::Bootstrap { id: OperatorId(1) });
    net.run(Duration::from_secs(10));
    assert_eq!(net.command_results, [Ok(Done::Bootstrapped)]);
    // A manual bootstrap on only one of the new machines is enough to elect a master.
    assert_eq!((net.masters(), net.holder()), (vec![B2], Some(B2)));
}

#[test]
fn manual_bootstrap_forms_cluster_from_surviving_node_and_new_machines() {
    let mut net = old_cluster(NEW);
    net.start(B2);
    net.start(W2);
    net.run(Duration::from_secs(10));
    // `vipward bootstrap` is refused while the old cluster works. The operator should replace its voters one at a time
    // instead.
    net.input(B2, Input::Bootstrap { id: OperatorId(1) });
    assert_eq!(net.command_results, [Err(Refusal::BelongsElsewhere(A))]);
    net.kill(B);
    net.kill(W);
    net.run(Duration::from_secs(10));
    assert_eq!((net.masters(), net.holder()), (vec![], Some(A)));
    // lb-a restarts with the new configuration, which replaces two voters at once.
    net.kill(A);
    net.set_config(A, five(A, NEW));
    net.start(A);
    net.run(Duration::from_secs(10));
    assert_eq!(net.masters(), []);
    net.input(A, Input::Bootstrap { id: OperatorId(2) });
    net.run(Duration::from_secs(30));
    assert_eq!(net.command_results[1..], [Ok(Done::Bootstrapped)]);
    assert_eq!((net.masters(), net.moves.clone()), (vec![A], vec![]));
    let lists = [A, B2, W2].map(|id| net.membership(id));
    assert!(lists.iter().all(|it| *it == Some(Membership::settled(five(A, NEW).voters()))));
}

#[test]
fn manual_bootstrap_is_refused_while_node_of_previous_cluster_sends_heartbeats() {
    let mut net = old_cluster(NEW);
    net.start(B2);
    net.start(W2);
    net.run(Duration::from_secs(10));
    // lb-a restarts with the new machines' configuration, and lb-b becomes master of the old cluster.
    net.kill(A);
    net.set_config(A, five(A, NEW));
    net.start(A);
    net.run(Duration::from_secs(10));
    assert_eq!(net.masters(), [B]);
    // A manual bootstrap is refused, and each refusal names the old machine that prevents it.
    for node in [A, B2] {
        net.input(node, Input::Bootstrap { id: OperatorId(1) });
    }
    let refusals = [Err(Refusal::OtherSpeaks("lb-b".into())), Err(Refusal::BelongsElsewhere(A))];
    assert_eq!(net.command_results, refusals);
    net.run(Duration::from_secs(10));
    assert_eq!(net.masters(), [B]);
    // A manual bootstrap succeeds once the old machines have stopped.
    net.kill(B);
    net.kill(W);
    net.run(LEASE * 4);
    net.input(A, Input::Bootstrap { id: OperatorId(2) });
    net.run(Duration::from_secs(30));
    assert_eq!(net.command_results[2..], [Ok(Done::Bootstrapped)]);
    assert_eq!(net.masters(), [A]);
}

#[test]
fn manual_bootstrap_works_after_most_nodes_lost_state() {
    // All nodes will restart with a configuration that adds two nodes, and only lb-a will keep its stored state.
    let of = |me: NodeId, listed: [bool; 5]| {
        with(five(me, listed), |config| {
            config.nodes[B2.index()].name = "lb-c".into();
            config.nodes[W2.index()].name = "witness-2".into();
        })
    };
    let mut net = Net::new((0..5).map(|id| of(NodeId(id), OLD)));
    net.kill(B2);
    net.kill(W2);
    net.run(Duration::from_secs(20));
    assert_eq!(net.masters(), [A]);
    for id in (0..5).map(NodeId) {
        net.kill(id);
        net.set_config(id, of(id, [true; 5]));
        if id != A {
            net.lose_disk(id);
        }
        net.start(id);
    }
    net.run(Duration::from_secs(60));
    assert_eq!(net.masters(), []);
    // A manual bootstrap sets the membership to the node list in the configuration file.
    net.input(A, Input::Bootstrap { id: OperatorId(1) });
    net.run(Duration::from_secs(30));
    assert_eq!(
        (net.command_results.clone(), net.masters()),
        (vec![Ok(Done::Bootstrapped)], vec![A])
    );
}

#[test]
fn manual_bootstrap_is_refused_while_cluster_has_quorum() {
    let mut net = Net::settled();
    net.input(A, Input::Bootstrap { id: OperatorId(1) });
    assert_eq!(net.command_results, [Ok(Done::Bootstrapped)], "the membership already matches");
    let added = with(config(B), |config| {
        config.nodes.push(NodeConfig { name: "lb-0".into(), links: 1, ..NodeConfig::default() });
        config.groups[0].priorities.push(None);
    });
    assert_eq!(net.try_reload(B, added), Vec::<String>::new());
    net.input(B, Input::Bootstrap { id: OperatorId(2) });
    assert_eq!(net.command_results[1..], [Err(Refusal::ClusterLives)]);
}

#[test]
fn new_cluster_bootstraps_in_any_boot_order() {
    for order in [[A, B, W], [B, W, A], [W, A, B]] {
        let mut net = Net::new([config(A), config(B), config(W)]);
        order.into_iter().for_each(|id| net.kill(id));
        for id in order {
            net.run(Duration::from_secs(300));
            net.start(id);
        }
        net.run(Duration::from_secs(30));
        assert_eq!((net.masters().len(), net.moves.len()), (1, 1), "{order:?}");
    }
}

#[test]
fn new_cluster_forms_without_stopped_node_if_vip_is_unassigned() {
    let mut net = Net::new([config(A), config(B), config(W)]);
    net.kill(B);
    net.run(Duration::from_secs(30));
    assert_eq!((net.masters(), net.holder()), (vec![A], Some(A)));
    // The automatic bootstrap waits for an unreachable node, which may be running in a different cluster.
    let mut net = Net::new([config(A), config(B), config(W)]);
    net.isolate(B);
    net.run(Duration::from_secs(300));
    assert_eq!(net.masters(), []);
    let reason = joining_reason(&net, A);
    assert!(reason.contains("lb-b") && reason.contains("vipward bootstrap"), "{reason}");
    // The automatic bootstrap also waits for a stopped node if that node owns the VIP.
    let mut net = Net::new([config(A), config(B), config(W)]);
    net.held = held_by("assoc-b", B);
    net.kill(B);
    net.run(Duration::from_secs(300));
    assert_eq!(net.masters(), []);
}

#[test]
fn new_cluster_without_vips_forms_only_when_every_node_is_running() {
    let none = |id| with(config(id), |config| config.groups[0].addresses.clear());
    let mut net = Net::new([none(A), none(B), none(W)]);
    net.kill(B);
    net.run(Duration::from_secs(60));
    assert_eq!(net.masters(), []);
    net.start(B);
    net.run(Duration::from_secs(30));
    assert_eq!(net.masters(), [A]);
}

#[test]
fn node_without_state_votes_only_after_majority_has_confirmed_membership() {
    let mut rig = Rig::start(config(W), 1, None, at(0));
    rig.pass(LEASE * 2);
    // No peer has reported a membership yet.
    let denial = rig.expect_denial(B, 9);
    assert_eq!(denial.reason, DenialReason::NotAMember);
    // One peer's report of the membership is not enough for this node to start voting.
    rig.lists = [A, B].map(|id| (id, Membership::settled(config(W).voters()))).into();
    rig.answering = vec![B];
    rig.pass(H * 2);
    assert_eq!(rig.expect_denial(B, 9).reason, DenialReason::NotAMember);
    rig.answering = vec![A, B];
    rig.pass(H * 2);
    let mut out = rig.ask(B, 10);
    out.extend(rig.pass(H));
    assert_eq!(votes(&out), [Vote::Granted]);
}

#[test]
fn stored_membership_with_different_node_addresses_is_ignored() {
    // The stored membership has different node addresses than the configuration, as after cloning a machine image.
    let moved = |id| {
        with(config(id), |config| {
            config.nodes.iter_mut().for_each(|node| node.at = format!("{}:9", node.name));
        })
    };
    let disk = PersistentState {
        membership: Some(Membership::settled(config(A).voters())),
        ..PersistentState::default()
    };
    let mut net = Net::new([moved(A), moved(B), moved(W)]);
    for id in [A, B, W] {
        net.kill(id);
        net.set_disk(id, disk.clone());
        net.start(id);
    }
    // The nodes ignore their stored membership, and bootstrap like new nodes.
    net.run(Duration::from_secs(30));
    assert_eq!(net.masters(), [A]);
}

#[test]
fn duplicate_name_raises_alarm_until_one_machine_stops() {
    let mut rig = crate::starting_states::master();
    let twin = || Input::Twin { peer: B, at: "10.0.2.77:7400".into() };
    rig.input(twin());
    assert!(
        !rig.alarms().contains(&AlarmName::DuplicateNode(B)),
        "the second machine may be a replacement that is about to join"
    );
    for _ in 0..8 {
        rig.pass(H);
        rig.beat(B, Beat::idle());
        rig.input(twin());
    }
    let alarms = rig.node.status(rig.now).alarms;
    let reported = alarms.iter().find(|(name, _, _)| *name == AlarmName::DuplicateNode(B));
    let (_, _, sentence) = reported.expect("an alarm");
    assert!(sentence.contains("name lb-b"), "{sentence}");
    assert!(sentence.contains("10.0.2.77:7400"), "{sentence}");
    rig.pass(LEASE * 4);
    assert!(!rig.alarms().contains(&AlarmName::DuplicateNode(B)));
}

/// Two tiers of two load balancers, each tier with its own group. No node queries the cloud about both groups' VIPs.
fn tiers(me: NodeId) -> Config {
    with(config(me), |config| {
        let mut names = ["lvs-a", "lvs-b", "web-a", "web-b"].into_iter();
        let node = NodeConfig { witness: false, ..config.nodes[0].clone() };
        config.nodes = vec![node; 4];
        for (node, name) in config.nodes.iter_mut().zip(&mut names) {
            (node.name, node.at) = (name.into(), format!("{name}:7400"));
        }
        let (first, second) = (Some(priority(200)), Some(priority(100)));
        config.groups[0].priorities = vec![first, second, None, None];
        let web =
            GroupConfig { priorities: vec![None, None, first, second], ..config.groups[0].clone() };
        config.groups.push(GroupConfig { name: "inner".into(), ..web });
    })
}

#[test]
fn cluster_bootstraps_even_if_its_vip_groups_have_no_node_in_common() {
    let mut net = Net::new((0..4).map(NodeId).map(tiers));
    net.run(Duration::from_secs(10));
    for id in (0..4).map(NodeId) {
        assert_ne!(
            net.node_status(id).standing,
            Standing::Joining,
            "{:?}",
            net.node_status(id).standing_reason
        );
    }
}

#[test]
fn no_bootstrap_while_machine_outside_cluster_owns_vip_of_any_group() {
    // A machine outside the cluster owns one group's VIP, which the nodes of the other group do not monitor.
    for group in [GroupId(0), GroupId(1)] {
        let mut net = Net::new((0..4).map(NodeId).map(tiers));
        net.served_outside = Some(group);
        net.run(Duration::from_secs(10));
        assert!((0..4).map(NodeId).all(|id| net.node_status(id).standing == Standing::Joining));
        assert_eq!(net.moves, []);
    }
    // A stopped node also prevents the bootstrap, because it may belong to a different cluster.
    let mut net = Net::new((0..4).map(NodeId).map(tiers));
    net.kill(NodeId(3));
    net.run(Duration::from_secs(10));
    assert!(
        joining_reason(&net, NodeId(0)).contains("web-b"),
        "{}",
        joining_reason(&net, NodeId(0))
    );
}
