//! Changing the location of the arbiter's records (rule: same arbiter). `Net::run` fails if there are two masters.

use vipward_core::*;

use crate::fixture::*;
use crate::network::Net;
use crate::storage::*;

const NEW: Digest = Digest([2; 32]);

/// Leaves the configuration digest unchanged, so that no quarantine hides a fault.
fn located(config: Config, location: Digest) -> Config {
    with(config, |it| it.arbiter = Some(ArbiterConfig { lease: RECORD_LEASE, location }))
}

fn restart(net: &mut Net, id: NodeId, location: Digest) {
    net.kill(id);
    net.set_config(id, located(pair(id), location));
    net.start(id);
}

fn assert_fails_over(mut net: Net) {
    net.run(H * 30);
    let [master] = net.masters()[..] else { panic!("no master") };

    net.kill(master);
    net.run(H);
    assert_eq!(net.masters().len(), 1);
}

#[test]
fn changed_arbiter_is_unused_and_reported_while_peer_has_old_one() {
    let mut net = Net::settled_pair();
    restart(&mut net, B, NEW);
    net.run(H * 60);

    assert!(net.alarms(B).contains(&AlarmName::RedundancyLost));
    for id in [A, B] {
        let verdict = net.node_status(id).verdict.remove(0);
        assert_eq!(verdict.finding.level(), Level::AtRisk);
        assert!(verdict.why.join(" ").contains("docs/arbiter.md"), "{verdict:?}");
    }

    net.cut(A, B);
    net.run(H * 60);
    assert_eq!((net.masters(), net.moves.len()), (vec![A], 0));
}

#[test]
fn no_order_of_changes_reverts_and_partitions_gives_two_masters() {
    fn explore(net: &Net, depth: u32) {
        let mut partitioned = net.clone();
        partitioned.cut(A, B);
        partitioned.run(H * 15);
        if depth == 0 {
            return;
        }

        for (id, location) in [(A, NEW), (B, NEW), (A, LOCATION), (B, LOCATION)] {
            // The pauses end before, during and after the nodes' agreement.
            for pause in [millis(0), millis(6), H * 5] {
                let mut net = net.clone();
                restart(&mut net, id, location);
                net.run(pause);
                explore(&net, depth - 1);
            }
        }
    }

    let mut net = Net::settled_pair();
    explore(&net, 3);

    net.cut(A, B);
    net.run(H * 10);
    explore(&net, 2);
}

#[test]
fn documented_procedure_changes_arbiter() {
    let mut net = Net::settled_pair();
    net.input(B, Input::Stop);
    net.run(H * 10);
    restart(&mut net, A, NEW);
    net.run(H * 10);
    restart(&mut net, B, NEW);
    assert_fails_over(net);
}

#[test]
fn restoring_old_file_needs_no_peer() {
    let mut net = Net::settled_pair();
    restart(&mut net, B, NEW);
    net.run(H * 10);

    net.kill(A);
    restart(&mut net, B, LOCATION);
    net.run(H * 20);
    assert_eq!(net.masters(), [B]);
}

#[test]
fn new_arbiter_is_unused_while_peer_could_return_to_old_one() {
    let mut net = Net::settled_pair();
    net.unwritable.insert(B);
    restart(&mut net, A, NEW);
    restart(&mut net, B, NEW);
    net.run(H * 20);

    net.cut(A, B);
    restart(&mut net, B, LOCATION);
    net.run(H * 30);
    assert_eq!(net.masters(), [B]);
}

#[test]
fn node_without_state_does_not_use_arbiter_that_differs_from_peers() {
    let mut net = Net::settled_pair();
    net.lose_disk(B);
    restart(&mut net, B, NEW);
    net.run(H * 30);

    net.cut(A, B);
    net.run(H * 30);
    assert_eq!((net.masters(), net.moves.len()), (vec![A], 0));
}

#[test]
fn replacement_cannot_confirm_arbiter_for_machine_that_it_replaces() {
    let without = |me, gone: NodeId, location| {
        located(
            with(three_balancers(me), |it| {
                it.nodes[gone.index()].gone = true;
                it.groups[0].priorities[gone.index()] = None;
            }),
            location,
        )
    };
    let mut net = Net::new([without(A, W, LOCATION), without(B, W, LOCATION), without(W, A, NEW)]);
    net.kill(W);
    net.run(H * 30);

    net.isolate(A);
    net.kill(B);
    net.set_config(B, without(B, A, NEW));
    net.start(B);
    net.start(W);
    net.run(H * 60);
    assert_eq!(net.masters(), [A]);
}

#[test]
fn bootstrap_confirms_arbiter_only_without_peer() {
    let mut net = Net::settled_pair();
    restart(&mut net, B, NEW);
    net.run(H * 10);
    net.input(B, Input::Bootstrap { id: OperatorId(1) });
    assert_eq!(net.command_results, [Err(Refusal::ClusterLives)]);

    net.kill(A);
    net.run(H * 30);
    let verdict = net.node_status(B).verdict.remove(0);
    assert!(verdict.remedy.join(" ").contains("the same [arbiter]"), "{verdict:?}");

    net.input(B, Input::Bootstrap { id: OperatorId(2) });
    net.run(H * 20);
    assert_eq!(net.masters(), [B]);

    // If the peer returns with the old arbiter after all, the nodes do not keep using both.
    net.start(A);
    net.run(H * 30);
    net.cut(A, B);
    net.run(H * 30);
}
