//! Replacing one node of a pair that uses the arbiter (rule: arbiter membership).

use std::time::Duration;

use vipward_core::*;

use crate::arbiter::arbiter;
use crate::fixture::*;
use crate::network::Net;
use crate::starting_states::TERM;
use crate::storage::{Storage, pair};
use crate::takeover::{checked, set_health};

/// A pair's configuration before or after `lb-b` is replaced. The new machine has different links and the last ID.
pub(crate) fn replaced(me: NodeId, is_done: bool) -> Config {
    with(pair(me), |config| {
        let new = NodeConfig { at: "elsewhere:7400".into(), ..config.nodes[B.index()].clone() };
        config.nodes.push(new);
        config.groups[0].priorities.push(Some(priority(100)));
        config.nodes[if is_done { B } else { W }.index()].gone = true;
    })
}

#[test]
fn reload_is_accepted_while_peer_is_down() {
    // The standby is down, so the master relies on the arbiter's vote.
    let mut net = Net::settled_pair();
    net.kill(B);
    net.run(H * 20);
    // The master accepts both a reload that changes a setting and a reload that replaces the dead peer.
    let changed = with(pair(A), |config| config.restart_grace = Duration::from_secs(60));
    assert_eq!(net.try_reload(A, changed), Vec::<String>::new());
    assert_eq!(net.try_reload(A, replaced(A, true)), Vec::<String>::new());
    assert_eq!(net.masters(), [A]);
}

#[test]
fn second_cluster_does_not_take_arbiter_record_of_running_cluster() {
    // Nodes 0 and 1 form one cluster, and nodes 2 and 3 a second one with the same node names and arbiter.
    let other = |me: NodeId| {
        with(pair(me), |config| {
            for index in 0..2 {
                let twin = config.nodes[index].clone();
                config.nodes.push(NodeConfig { at: format!("new {index}"), ..twin });
                let priority = config.groups[0].priorities[index];
                config.groups[0].priorities.push(priority);
            }
            let old = if me.index() < 2 { 2..4 } else { 0..2 };
            config.nodes[old].iter_mut().for_each(|node| node.gone = true);
        })
    };
    let ids = [0, 1, 2, 3].map(NodeId);
    let mut net = Net::new(ids.map(other));
    ids[2..].iter().for_each(|id| net.kill(*id));
    net.run(H * 200);
    assert_eq!(net.masters(), [A]);
    // The second cluster starts while the first is serving, and both use the same arbiter.
    ids[2..].iter().for_each(|id| net.start(*id));
    net.run(H * 200);
    // No node of the second cluster becomes master, and the status gives the reason.
    assert_eq!(net.masters(), [A]);
    let reason = net.node_status(ids[2]).standing_reason.unwrap_or_default();
    assert!(reason.contains("docs/arbiter.md"), "{reason}");
}

#[test]
fn removed_machine_gets_no_arbiter_vote() {
    // In this test, `W` is not a witness, but the machine that will replace `lb-b`.
    let new = W;
    let mut net = Net::new([replaced(A, false), replaced(B, false), replaced(new, true)]);
    net.kill(new);
    net.run(H * 200);
    assert_eq!(net.masters(), [A]);
    // The new machine replaces `lb-b`, but the old machine keeps running with the old configuration.
    net.clear_history();
    net.start(new);
    assert_eq!(net.try_reload(A, replaced(A, true)), Vec::<String>::new());
    net.run(H * 200);
    assert_eq!(net.role_changes(), [], "nothing moves");
    assert_eq!(net.alarms(A), [AlarmName::DuplicateNode(new)]);
    // The removed machine never becomes master, even when it is the only one running.
    net.kill(A);
    net.kill(new);
    net.run(H * 200);
    assert_eq!(net.masters(), []);
    assert!(arbiter(&net, B).reason.contains("does not list this node"), "{:?}", arbiter(&net, B));
    // The replacement machine becomes master without `A`, because it gets the arbiter's vote.
    net.start(new);
    net.run(H * 200);
    assert_eq!(net.masters(), [new]);
}

#[test]
fn unhealthy_master_yields_to_standby_whose_removal_it_cannot_store() {
    let new = W;
    let configs = [replaced(A, false), replaced(B, false), replaced(new, true)];
    let mut net = Net::new(configs.map(checked));
    net.kill(new);
    net.run(H * 200);

    // The master rejects the old machine, but the new one cannot join until the change is stored.
    net.unwritable.extend([A]);
    net.start(new);
    assert_eq!(net.try_reload(A, checked(replaced(A, true))), Vec::<String>::new());
    net.run(H * 200);
    assert_eq!(net.masters(), [A]);

    set_health(&mut net, A, false);
    net.run(H * 200);
    assert_eq!(net.masters(), [B]);
}

#[test]
fn newly_joined_node_takes_over_immediately_when_master_dies() {
    let new = W;
    let slow_storage = |me, done| {
        with(replaced(me, done), |config| {
            config.timing = timing(millis(100), 3);
            config.arbiter.as_mut().unwrap().lease = Duration::from_secs(5);
        })
    };
    for joined in [410, 550].map(millis) {
        // The standby of a two-node cluster is replaced by a new machine.
        let mut net =
            Net::new([slow_storage(A, false), slow_storage(B, false), slow_storage(new, true)]);
        net.kill(new);
        net.run(H * 20);
        net.kill(B);
        net.run(millis(40));
        net.start(new);
        net.run(millis(40));
        assert_eq!(net.try_reload(A, slow_storage(A, true)), Vec::<String>::new());
        net.run(joined);
        net.clear_history();
        // The master dies just after the new node has joined.
        let died = net.now;
        net.kill(A);
        net.run(H * 30);
        // The new node knows that its copy of the arbiter record is outdated, so it does not wait for the next periodic
        // read.
        let (node, at) = net.elected_at().expect("a successor");
        assert_eq!(node, new);
        assert!(at.since(died) < millis(200), "{joined:?}: {:?}", at.since(died));
    }
}

#[test]
fn node_does_not_adopt_old_membership_if_arbiter_record_has_newer_one() {
    // The standby is replaced, but the old machine keeps running with the old configuration.
    let new = W;
    let mut net = Net::new([replaced(A, false), replaced(B, false), replaced(new, true)]);
    net.kill(new);
    net.run(H * 200);
    net.start(new);
    assert_eq!(net.try_reload(A, replaced(A, true)), Vec::<String>::new());
    net.run(H * 200);
    // `lb-a` loses its disk, and restarts with the old configuration, which lists the removed machine.
    net.kill(A);
    net.set_disk(A, PersistentState::default());
    assert_eq!(net.try_reload(A, replaced(A, false)), Vec::<String>::new());
    net.start(A);
    net.run(H * 200);
    // `lb-a` does not form a second cluster with the removed machine.
    assert_eq!(net.masters(), [new]);
    assert_eq!(net.membership(A), None);
}

/// Lets one heartbeat interval pass, and returns the voter lists that the node wrote to the arbiter record.
fn written_lists(rig: &mut Rig, storage: &mut Storage) -> Vec<Voters> {
    let (mut out, mut lists) = (rig.pass(H), Vec::new());
    while let Some(output) = out.pop() {
        let Output::Arbiter(call) = output else { continue };
        if let ArbiterOperation::Put { record, .. } = &call.operation {
            lists.extend(record.voters.clone());
        }
        let outcome = storage.apply(A, &call);
        out.extend(rig.input(Input::ArbiterFinished { call: call.id, outcome, took: H / 10 }));
    }
    lists
}

#[test]
fn arbiter_gets_new_voter_list_only_after_removed_masters_lease_expires() {
    // The node under test is a standby that keeps renewing a long lease for the master `lb-b`.
    let slow = |is_done| with(replaced(A, is_done), |config| config.timing = timing(H, 10));
    let (mut rig, mut storage) = (Rig::new(slow(false)), Storage::default());
    let (vote, voters) = (ArbiterVote::Free, Some(slow(false).voters()));
    let (term, lease) = (Term(0), H);
    storage.put(
        GroupId(0),
        ArbiterRecord { vote, term, lease, reference: None, voters, yields: false, nonce: 1 },
    );
    let heartbeat = || {
        let mut beat = Beat::master(TERM);
        beat.mastered.as_mut().unwrap().lease = H * 10;
        beat
    };
    for _ in 0..40 {
        written_lists(&mut rig, &mut storage);
        rig.beat(B, heartbeat());
    }
    // The master `lb-b` is replaced by a machine that already has the new voter list.
    let (promised_at, new_list) = (rig.now, slow(true).voters());
    rig.config = slow(true).into();
    rig.lists.insert(W, Membership::settled(new_list.clone()));
    rig.answering = vec![W];
    rig.input(Input::Reload(rig.config.clone()));
    // The standby writes the new voter list to the arbiter record only after the removed master's lease has expired.
    (0..100).find(|_| written_lists(&mut rig, &mut storage).contains(&new_list)).unwrap();
    assert!(rig.now.since(promised_at) >= H * 10, "{:?}", rig.now.since(promised_at));
}

#[test]
fn removed_node_detects_that_arbiter_record_lists_it_as_voter_again() {
    // The standby will read an arbiter record that omits it from the voters, while its master stays reachable.
    let mut net = Net::new([replaced(A, false), replaced(B, false)]);
    net.run(H * 200);
    let listing = |config: Config| ArbiterRecord {
        vote: ArbiterVote::Free,
        term: Term(0),
        lease: H,
        reference: None,
        voters: Some(config.voters()),
        yields: false,
        nonce: 1,
    };
    let is_excluded = |net: &Net| arbiter(net, B).reason.contains("does not list this node");
    net.storage.put(WEB, listing(replaced(A, true)));
    net.kill(B);
    net.start(B);
    net.run(H * 200);
    assert!(is_excluded(&net));
    // The membership change is reverted, so the arbiter record lists the standby again.
    net.storage.put(WEB, listing(replaced(A, false)));
    net.run(H * 200);
    // The standby has kept reading the arbiter record, and no longer reports that it is excluded.
    assert!(!is_excluded(&net));
}
