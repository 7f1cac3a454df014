//! What a node without state needs before it joins a cluster (rule: joining).

use vipward_core::*;

use crate::fixture::*;
use crate::network::Net;
use crate::open_lists::*;

const ALL: &[NodeId] = &[A, B, W];

fn bootstrap(net: &mut Net, node: NodeId) -> OperatorResult {
    net.give(node, Input::Bootstrap { id: OperatorId(1) });
    net.run(H * 20);
    net.told.pop().unwrap()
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
fn with_a_second_voter_down_a_rebuilt_node_waits_for_bootstrap_on_either_node() {
    for asked in [A, B] {
        let mut net = serving(ALL);
        net.kill(W);
        start_empty(&mut net, file(B, ALL));
        net.run(H * 60);
        assert_eq!(net.membership(B), None);
        let reason = net.whole(B).standing_reason.unwrap();
        assert!(
            reason.contains("start vipward on witness") && reason.contains("vipward bootstrap"),
            "{reason}"
        );
        assert_eq!(bootstrap(&mut net, asked), Ok(Done::Bootstrapped));
        assert_eq!(net.masters(), [A]);
    }
}

#[test]
fn bootstrap_on_a_working_cluster_invites_nobody() {
    let mut net = serving(ALL);
    net.kill(B);
    assert_eq!(bootstrap(&mut net, A), Ok(Done::Bootstrapped));
    net.kill(W);
    start_empty(&mut net, file(B, ALL));
    net.run(H * 60);
    assert_eq!(net.membership(B), None);
}

#[test]
fn a_retired_node_is_not_joined_during_a_partition() {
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
fn two_nodes_with_an_outdated_file_wait_and_a_reload_corrects_it() {
    let mut net = serving(ALL);
    replace(&mut net, B2, &[A, B2, W]);
    replace(&mut net, W2, &[A, B2, W2]);
    [W, A].into_iter().for_each(|node| start_empty(&mut net, file(node, ALL)));
    net.run(H * 100);
    assert_eq!((net.membership(A), net.membership(W)), (None, None));
    assert_eq!(net.tell(A, file(A, &[A, B2, W2])), Vec::<String>::new());
    net.run(H * 10);
    assert_eq!(net.membership(A), net.membership(B2));
}

#[test]
fn a_record_left_from_before_the_witness_is_not_joined() {
    let mut net = serving(&[A, B]);
    start_empty(&mut net, file(W, ALL));
    for node in [B, A] {
        net.kill(node);
        net.refile(node, file(node, ALL));
        net.start(node);
        net.run(H * 60);
    }
    net.cut(A, B);
    start_empty(&mut net, file(A, &[A, B]));
    net.run(H * 100);
    assert_eq!((net.masters(), net.membership(A)), (vec![B], None));
}

#[test]
fn a_joining_node_rewrites_the_record_so_that_a_delayed_write_is_refused() {
    let mut net = serving(&[A, B]);
    net.storage.unreachable.insert(B);
    net.forget();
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
fn a_storage_problem_clears_after_the_storage_has_recovered() {
    let mut net = serving(&[A, B]);
    net.storage.unreachable.insert(B);
    net.cut(A, B);
    net.run(H * 10);
    net.heal();
    net.run(H * 20);
    net.storage.unreachable.clear();
    net.run(H * 10);
    assert_eq!(net.whole(B).verdict[0].finding.level(), Level::Ok);
}
