//! What a node without state needs before it joins a cluster (rule: joining).

use vipward_core::*;

use crate::fixture::*;
use crate::network::Net;
use crate::split_brain::*;
use crate::starting_states::{next_beat, standby_node};

const ALL: &[NodeId] = &[A, B, W];

/// A configuration in which `W2` is a second witness, not the replacement of the first.
fn four(me: NodeId, listed: &[NodeId]) -> Config {
    with(file(me, listed), |it| it.nodes[W2.index()].name = "witness-2".into())
}

fn bootstrap(net: &mut Net, node: NodeId) -> OperatorResult {
    net.input(node, Input::Bootstrap { id: OperatorId(1) });
    net.run(H * 20);
    net.command_results.pop().unwrap()
}

#[test]
fn one_or_two_rebuilt_nodes_join_automatically() {
    for wiped in [&[A][..], &[W], &[A, W], &[A, B]] {
        let mut net = serving(ALL);
        wiped.iter().for_each(|node| start_empty(&mut net, file(*node, ALL)));
        net.run(H * 20);
        assert!(ALL.iter().all(|node| net.membership(*node).is_some()), "{wiped:?}");
        assert_eq!(net.masters().len(), 1, "{wiped:?}");
    }
}

#[test]
fn wiped_node_needs_bootstrap_command_to_join_while_witness_is_down() {
    for asked in [A, B] {
        let mut net = serving(ALL);
        net.kill(W);
        start_empty(&mut net, file(B, ALL));
        net.run(H * 60);
        assert_eq!(net.membership(B), None);
        let reason = net.node_status(B).standing_reason.unwrap();
        assert!(
            reason.contains("start vipward on witness") && reason.contains("vipward bootstrap"),
            "{reason}"
        );
        assert_eq!(bootstrap(&mut net, asked), Ok(Done::Bootstrapped));
        assert_eq!(net.masters(), [A]);
    }
}

#[test]
fn bootstrap_command_on_working_cluster_does_not_let_wiped_node_join_later() {
    let mut net = serving(ALL);
    net.kill(B);
    assert_eq!(bootstrap(&mut net, A), Ok(Done::Bootstrapped));
    net.kill(W);
    start_empty(&mut net, file(B, ALL));
    net.run(H * 60);
    assert_eq!(net.membership(B), None);
}

#[test]
fn partitioned_node_does_not_adopt_outdated_membership_from_removed_peer() {
    let mut net = serving(ALL);
    replace(&mut net, B2, &[A, B2, W]);
    replace(&mut net, W2, &[A, B2, W2]);
    net.kill(W);
    [B2, W2].into_iter().for_each(|node| net.cut(A, node));
    start_empty(&mut net, file(A, ALL));
    net.run(H * 100);
    assert_eq!((net.masters(), net.membership(A)), (vec![B2], None));
}

#[test]
fn two_nodes_with_outdated_config_do_not_join_until_reload_corrects_it() {
    let mut net = serving(ALL);
    replace(&mut net, B2, &[A, B2, W]);
    replace(&mut net, W2, &[A, B2, W2]);
    [W, A].into_iter().for_each(|node| start_empty(&mut net, file(node, ALL)));
    net.run(H * 100);
    assert_eq!((net.membership(A), net.membership(W)), (None, None));
    assert_eq!(net.try_reload(A, file(A, &[A, B2, W2])), Vec::<String>::new());
    net.run(H * 10);
    assert_eq!(net.membership(A), net.membership(B2));
}

#[test]
fn wiped_node_does_not_adopt_membership_from_arbiter_that_cluster_no_longer_uses() {
    let mut net = serving(&[A, B]);
    start_empty(&mut net, file(W, ALL));
    for node in [B, A] {
        net.kill(node);
        net.set_config(node, file(node, ALL));
        net.start(node);
        net.run(H * 60);
    }
    net.cut(A, B);
    start_empty(&mut net, file(A, &[A, B]));
    net.run(H * 100);
    assert_eq!((net.masters(), net.membership(A)), (vec![B], None));
}

#[test]
fn joining_node_rewrites_arbiter_record_to_invalidate_delayed_writes() {
    let mut net = serving(&[A, B]);
    net.storage.unreachable.insert(B);
    net.clear_history();
    start_empty(&mut net, file(A, &[A, B]));
    let began = net.now;
    while net.membership(A).is_none() {
        assert!(net.now.since(began) < LEASE);
        net.run(millis(1));
    }
    assert!(
        net.storage.requests.iter().any(|it| matches!(it, (_, A, ArbiterOperation::Put { .. })))
    );
}

#[test]
fn standby_health_status_is_ok_once_arbiter_storage_is_reachable_again() {
    let mut net = serving(&[A, B]);
    net.storage.unreachable.insert(B);
    net.cut(A, B);
    net.run(H * 10);
    net.heal();
    net.run(H * 20);
    net.storage.unreachable.clear();
    net.run(H * 10);
    assert_eq!(net.node_status(B).verdict[0].finding.level(), Level::Ok);
}

#[test]
fn wiped_node_needs_bootstrap_command_to_join_while_arbiter_is_down() {
    for asked in [A, B] {
        let mut net = serving(&[A, B]);
        net.storage.unreachable.extend([A, B]);
        start_empty(&mut net, file(B, &[A, B]));
        net.run(H * 10);
        let stored = [A, B].map(|node| net.disk(node));
        net.run(H * 60);
        assert_eq!([A, B].map(|node| net.disk(node)), stored, "waiting writes nothing");
        assert_eq!(net.membership(B), None);
        assert_eq!(bootstrap(&mut net, asked), Ok(Done::Bootstrapped));
        assert_eq!(net.masters(), [A]);
        assert!(net.standing(B).is_eligible(), "{:?}", net.node_status(B).standing_reason);
    }
}

#[test]
fn wiped_node_does_not_adopt_outdated_membership_from_two_removed_nodes() {
    let mut net = serving(ALL);
    replace(&mut net, B2, &[A, B2, W]);
    replace(&mut net, W2, &[A, B2, W2]);
    net.kill(W);
    net.set_config(W, file(W, ALL));
    net.start(W);
    start_empty(&mut net, file(A, ALL));
    net.run(H * 100);
    assert_eq!((net.masters(), net.membership(A)), (vec![B2], None));
}

#[test]
fn three_retired_machines_do_not_form_second_cluster_when_two_are_rebuilt() {
    // The three old machines must detect that they have been replaced. With `saw_removal`, the old lb-b has recorded
    // its own removal. Without it, the cloud API shows the VIP on a machine that is not in their node list.
    for saw_removal in [true, false] {
        let mut net = serving(ALL);
        if !saw_removal {
            net.kill(B);
        }
        replace(&mut net, B2, &[A, B2, W]);
        replace(&mut net, W2, &[A, B2, W2]);
        [A, B].into_iter().for_each(|node| net.kill(node));
        net.run(H * 10);
        replace(&mut net, A2, &[A2, B2, W2]);
        if saw_removal {
            (net.held, net.denies) = (None, true);
        }
        [A, W].into_iter().for_each(|node| start_empty(&mut net, file(node, ALL)));
        net.start(B);
        net.run(H * 100);
        assert_eq!((net.membership(A), net.membership(W)), (None, None), "{saw_removal}");
    }
}

#[test]
fn node_uses_arbiter_vote_while_its_peer_is_unable_to_join() {
    let mut net = serving(&[A, B]);
    net.storage.unreachable.insert(B);
    start_empty(&mut net, file(B, &[A, B]));
    net.kill(A);
    net.start(A);
    net.run(H * 20);
    assert_eq!((net.masters(), net.membership(B)), (vec![A], None));
}

#[test]
fn membership_change_does_not_complete_on_outdated_read_of_arbiter_record() {
    let mut net = serving(&[A, B]);
    for list in [[A, B2], [A, B]] {
        assert_eq!(net.try_reload(A, file(A, &list)), Vec::<String>::new());
        net.run(H * 10);
        net.storage.unreachable.insert(A);
        net.run(H * 30);
    }
    assert!(!net.membership(A).unwrap().is_settled());
    net.storage.unreachable.clear();
    net.run(H * 30);
    assert_eq!(net.membership(A), net.membership(B));
}

#[test]
fn two_nodes_can_be_replaced_while_their_old_machines_keep_running() {
    const FINAL: &[NodeId] = &[A, B2, W2];
    for (between, kept) in [([A, B2, W], W), ([A, B, W2], B)] {
        let mut net = serving(ALL);
        net.clear_history();
        [B2, W2].into_iter().for_each(|node| start_empty(&mut net, file(node, FINAL)));
        for node in [A, kept] {
            assert_eq!(net.try_reload(node, file(node, &between)), Vec::<String>::new());
        }
        net.run(H * 20);
        assert_eq!(net.try_reload(A, file(A, FINAL)), Vec::<String>::new());
        net.run(LEASE);
        assert_eq!(net.masters(), [A]);
        net.run(H * 20);
        for node in FINAL {
            assert_eq!(net.membership(*node), Some(Membership::settled(file(A, FINAL).voters())));
        }
        assert!(net.moves.iter().all(|node| *node == A), "{:?}", net.moves);
    }
}

#[test]
fn membership_change_begun_by_removed_node_is_not_adopted() {
    let mut net = serving(ALL);
    net.kill(A);
    net.run(H * 10);
    replace(&mut net, A2, &[A2, B, W]);
    assert_eq!(net.masters(), [B]);
    // Two wiped nodes start with an outdated node list. That list includes the VIP's owner, lb-b, so only heartbeats
    // from lb-a's replacement (`A2`), and not the cloud API, reveal that the membership has changed.
    let outdated = [A, B, W2];
    [B, W2].into_iter().for_each(|node| start_empty(&mut net, file(node, &outdated)));
    net.failing.insert(A2, CallOutcome::Timeout);
    net.run(H * 3);
    net.set_config(A, file(A, &outdated));
    net.start(A);
    net.run(H * 100);
    assert_eq!((net.membership(B), net.membership(W2)), (None, None));
}

#[test]
fn node_is_elected_with_arbiter_vote_if_its_only_reachable_peer_is_not_yet_voter() {
    let mut net = serving(&[A, B]);
    [A, B].into_iter().for_each(|node| net.kill(node));
    // `A` cannot save the membership change to disk, so `B2` never becomes a voter.
    net.unwritable.insert(A);
    net.set_config(A, with(file(A, &[A, B2]), |it| it.shared = file(A, &[A, B]).shared));
    net.start(A);
    start_empty(&mut net, file(B2, &[A, B2]));
    net.run(H * 30);
    assert_eq!(net.masters(), [A], "{:?}", net.node_status(A).standing_reason);
}

#[test]
fn explain_warns_that_arbiter_outage_would_lose_quorum_during_membership_change() {
    let mut net = serving(&[A, B]);
    net.kill(B);
    start_empty(&mut net, file(B2, &[A, B2]));
    assert_eq!(net.try_reload(A, file(A, &[A, B2])), Vec::<String>::new());
    while net.membership(A).unwrap().is_settled() {
        net.run(millis(1));
    }
    // The master cannot save the completed membership change, so it still needs a majority of the former voter list.
    net.unwritable.insert(A);
    net.run(H * 30);
    assert!(net.membership(B2).unwrap().is_settled() && !net.membership(A).unwrap().is_settled());
    let cases = net.explain(B2, WEB).unwrap().cases;
    let case = cases.iter().find(|it| it.failure == Failure::Arbiter).unwrap();
    assert!(case.then.starts_with("quorum is lost"), "{}", case.then);
}

#[test]
fn heartbeat_omits_joining_peer_from_reachable_voters() {
    for agreed in [false, true] {
        let mut rig = standby_node();
        rig.answering.clear();
        let beat = next_beat(&mut rig, W);
        let mut input = rig.renewing(W, &beat);
        if let Input::Answer { answer: Answer::Heartbeat(answer), .. } = &mut input {
            answer.agreed = agreed;
        }
        rig.input(input);
        assert_eq!(next_beat(&mut rig, A).hears.contains(&W), agreed);
    }
}

#[test]
fn heartbeats_from_current_cluster_stop_wiped_nodes_from_joining_old_cluster() {
    // lb-b never learns that it was removed, and the VIP is unassigned. The wiped nodes could therefore join lb-b's
    // outdated cluster, or bootstrap a new one if lb-b is wiped too.
    for wiped in [&[A, W][..], ALL] {
        let mut net = serving(ALL);
        net.kill(B);
        replace(&mut net, B2, &[A, B2, W]);
        replace(&mut net, W2, &[A, B2, W2]);
        (net.held, net.denies) = (None, true);
        let partition = |net: &mut Net| [B2, W2].into_iter().for_each(|node| net.cut(A, node));
        partition(&mut net);
        net.start(B);
        wiped.iter().for_each(|node| start_empty(&mut net, file(*node, ALL)));
        net.run(H * 3 / 4);
        net.heal();
        net.run(H * 10);
        // Heartbeats from the current cluster keep the wiped nodes from joining for ten leases, even after a new
        // partition.
        partition(&mut net);
        net.run(LEASE * 8);
        assert!(wiped.iter().all(|node| net.membership(*node).is_none()), "{wiped:?}");
    }
}

#[test]
fn with_two_of_four_voters_available_new_node_can_join_but_wiped_member_cannot() {
    // Of four voters, one is joining and one witness is down, so only half of the voters can confirm the membership.
    for (joiner, list, joins) in [(B2, [A, B2, W, W2], true), (B, [A, B, W, W2], false)] {
        let mut net = stopped_cluster();
        let first = [A, B, W, W2];
        first.into_iter().for_each(|node| start_empty(&mut net, four(node, &first)));
        net.run(H * 30);
        [B, W].into_iter().for_each(|node| net.kill(node));
        net.run(H * 10);
        for node in [A, W2] {
            assert_eq!(net.try_reload(node, four(node, &list)), Vec::<String>::new());
        }
        start_empty(&mut net, four(joiner, &list));
        net.run(H * 30);
        assert_eq!(net.membership(joiner).is_some(), joins, "{joiner:?}");
    }
}

#[test]
fn bootstrap_command_does_not_end_membership_change_early() {
    let mut net = serving(ALL);
    net.kill(B);
    let new = [A, B2, W];
    assert_eq!(net.try_reload(A, file(A, &new)), Vec::<String>::new());
    net.run(H * 10);
    net.kill(W);
    net.kill(A);
    net.start(A);
    // An unknown machine contacts the new lb-b. That suggests a second cluster, so lb-b does not join automatically.
    start_empty(&mut net, file(B2, &new));
    net.input(B2, Input::Stranger { name: "other".into() });
    net.run(H * 12);
    assert_eq!(net.membership(B2), None);
    assert_eq!(bootstrap(&mut net, B2), Ok(Done::Bootstrapped));
    assert!(!net.membership(B2).unwrap().is_settled());
}

#[test]
fn new_cluster_bootstraps_if_its_only_running_load_balancer_has_vip() {
    let mut net = stopped_cluster();
    net.held = held_by("before", A);
    [A, W].into_iter().for_each(|node| start_empty(&mut net, file(node, ALL)));
    net.run(H * 30);
    assert_eq!(net.masters(), [A]);
}

#[test]
fn wiped_node_explains_why_it_cannot_join() {
    let mut net = serving(ALL);
    [A, W].into_iter().for_each(|node| net.kill(node));
    net.served_outside = Some(WEB);
    net.run(H * 90);
    [A, W].into_iter().for_each(|node| start_empty(&mut net, file(node, ALL)));
    net.run(H * 20);
    let reason = net.node_status(A).standing_reason.unwrap();
    assert!(reason.contains("eni-9") && reason.contains("vipward bootstrap"), "{reason}");
}

#[test]
fn failing_master_hands_over_to_new_node_during_membership_change() {
    let mut net = serving(ALL);
    let new = [A, B2, W];
    net.kill(B);
    start_empty(&mut net, file(B2, &new));
    [A, W].into_iter().for_each(|node| assert!(net.try_reload(node, file(node, &new)).is_empty()));
    net.run(millis(100));
    // The master's disk fails, so it is the only node that cannot complete the membership change.
    net.unwritable.insert(A);
    net.run(H * 60);
    assert!(net.membership(W).unwrap().is_settled() && !net.membership(A).unwrap().is_settled());
    (net.held, net.denies) = (None, true);
    net.run(H * 30);
    assert!(net.role_changes().iter().any(|it| (it.0, it.2) == (B2, RoleName::Master)));
}

#[test]
fn reload_may_replace_joining_node_while_witness_is_down() {
    let mut net = serving(ALL);
    net.kill(W);
    start_empty(&mut net, file(B, ALL));
    net.run(H * 20);
    assert_eq!(net.try_reload(A, file(A, &[A, B2, W])), Vec::<String>::new());
}

#[test]
fn removed_candidate_does_not_block_election() {
    let old = [A, B, W, W2];
    let mut net = stopped_cluster();
    old.into_iter().for_each(|node| start_empty(&mut net, four(node, &old)));
    net.run(H * 30);
    [A, B].into_iter().for_each(|node| net.kill(node));
    net.run(H * 10);
    // One witness restarts with a configuration in which `A2` replaces lb-a, and the other witness loses its state.
    // Only lb-b can get three votes.
    net.kill(W);
    net.set_config(W, four(W, &[A2, B, W, W2]));
    net.start(W);
    start_empty(&mut net, four(W2, &old));
    net.start(A);
    net.run(H * 10);
    net.start(B);
    net.run(H * 40);
    assert_eq!(net.masters(), [B]);
}

#[test]
fn added_node_is_elected_by_arbiter_if_peer_is_stuck_in_membership_change() {
    let mut net = serving(&[A, B]);
    net.kill(B);
    start_empty(&mut net, file(B2, &[A, B2]));
    assert_eq!(net.try_reload(A, file(A, &[A, B2])), Vec::<String>::new());
    while net.membership(A).unwrap().is_settled() {
        net.run(millis(1));
    }
    net.unwritable.insert(A);
    net.run(H * 30);
    net.clear_history();
    (net.held, net.denies) = (None, true);
    net.run(H * 90);
    assert!(net.role_changes().iter().any(|it| (it.0, it.2) == (B2, RoleName::Master)));
}

#[test]
fn failing_master_hands_over_to_standby_with_outdated_voter_list() {
    let four = |me, listed: &[NodeId]| {
        with(four(me, listed), |it| {
            it.nodes[A2.index()].name = "lb-c".into();
            it.shared = Digest([1; 32]);
        })
    };
    let (old, new) = ([A, B, W, A2], [A, B, W2, A2]);
    let mut net = stopped_cluster();
    old.into_iter().for_each(|node| start_empty(&mut net, four(node, &old)));
    net.run(H * 30);
    // lb-b still treats the removed witness as a voter, and cannot reach lb-c, which is in maintenance.
    net.input(A2, Input::Maintenance { id: OperatorId(1), node: A2, on: true });
    for node in [A, A2] {
        assert_eq!(net.try_reload(node, four(node, &new)), Vec::<String>::new());
    }
    net.cut(B, A2);
    net.run(H * 10);
    assert_eq!(net.masters(), [A]);
    net.clear_history();
    (net.held, net.denies) = (None, true);
    net.run(H * 90);
    assert!(net.role_changes().iter().any(|it| (it.0, it.2) == (B, RoleName::Master)));
}

#[test]
fn explain_does_not_rule_out_failover_while_standby_uses_previous_membership() {
    // Five voters are required, so that the standby can be elected without the lost voter.
    let five = |me, listed: &[NodeId]| {
        with(four(me, listed), |it| it.nodes[A2.index()].name = "lb-c".into())
    };
    let (old, new) = ([A, B, W, W2, A2], [A, B2, W, W2, A2]);
    let mut net = stopped_cluster();
    old.iter().for_each(|node| start_empty(&mut net, five(*node, &old)));
    net.run(H * 60);

    // The replacement of lb-b reaches only the master and one witness, and the other witness dies.
    for node in [A, W] {
        assert_eq!(net.try_reload(node, five(node, &new)), Vec::<String>::new());
    }
    net.run(H * 10);
    net.kill(W2);
    start_empty(&mut net, five(B2, &new));
    net.run(H * 10);
    assert_eq!((net.masters(), net.standing(B2)), (vec![A], Standing::Joining));

    for node in [A, B2] {
        let cases = net.explain(node, WEB).unwrap().cases;
        let loss = cases.iter().find(|it| it.failure == Failure::Node(W)).unwrap();
        assert_eq!(loss.outcome, Prediction::Unknown, "{}", loss.then);
    }

    net.kill(W);
    net.run(H * 30);
    assert_eq!(net.masters(), [A2]);
}
