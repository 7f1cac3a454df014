//! Bootstrap and joining scenarios that could cause split brain. `Net::run` fails as soon as two nodes are master.

use vipward_core::*;

use crate::fixture::*;
use crate::network::Net;

pub(crate) const B2: NodeId = NodeId(3);
pub(crate) const W2: NodeId = NodeId(4);
pub(crate) const A2: NodeId = NodeId(5);

/// The configuration of `me` with the members `listed`, out of six machines (two per node name). Two members get a
/// storage arbiter. As in production, the member list is part of the digest that the consistency check compares.
pub(crate) fn file(me: NodeId, listed: &[NodeId]) -> Config {
    with(config(me), |config| {
        for twin in [B, W, A].map(NodeId::index) {
            let node = config.nodes[twin].clone();
            config.nodes.push(NodeConfig { at: format!("new-{}", node.at), ..node });
            let priority = config.groups[0].priorities[twin];
            config.groups[0].priorities.push(priority);
        }
        for (id, node) in (0..).map(NodeId).zip(&mut config.nodes) {
            node.gone = !listed.contains(&id);
        }
        config.arbiter = (listed.len() == 2)
            .then_some(ArbiterConfig { lease: H * 5, location: crate::storage::LOCATION });
        config.shared = Digest([listed.iter().map(|id| 1 << id.0).sum(); 32]);
    })
}

fn announced(me: NodeId, listed: &[NodeId]) -> Config {
    with(file(me, listed), |config| {
        config.groups[0].addresses = vec![AddressKind::Announced];
        config.groups[0].on_isolation = OnIsolation::Release;
    })
}

pub(crate) fn stopped_cluster() -> Net {
    let mut net = Net::new((0..6).map(|id| file(NodeId(id), &[A, B, W])));
    (0..6).for_each(|id| net.kill(NodeId(id)));
    net
}

/// Restarts the machine `config.me` with `config` and an empty state directory.
pub(crate) fn start_empty(net: &mut Net, config: Config) {
    let id = config.me;
    net.kill(id);
    net.lose_disk(id);
    net.set_config(id, config);
    net.start(id);
}

pub(crate) fn serving(listed: &[NodeId]) -> Net {
    let mut net = stopped_cluster();
    listed.iter().for_each(|id| start_empty(&mut net, file(*id, listed)));
    net.run(H * 60);
    assert_eq!(net.masters(), [A]);
    net
}

/// Completes the replacement of one voter. The replaced machine keeps running.
pub(crate) fn replace(net: &mut Net, new: NodeId, listed: &[NodeId]) {
    start_empty(net, file(new, listed));
    for id in listed.iter().filter(|id| **id != new) {
        assert_eq!(net.try_reload(*id, file(*id, listed)), Vec::<String>::new());
    }
    net.run(H * 100);
    for id in listed {
        assert_eq!(net.membership(*id), Some(Membership::settled(file(*id, listed).voters())));
        assert!(!net.alarms(*id).contains(&AlarmName::VotersChanging));
    }
}

#[test]
fn wiped_node_does_not_adopt_obsolete_voter_list_while_arbiter_is_unreachable() {
    let mut net = serving(&[A, B]);
    replace(&mut net, B2, &[A, B2]);
    net.storage.unreachable.insert(A);
    start_empty(&mut net, file(A, &[A, B]));
    net.run(H * 3);
    net.storage.unreachable.clear();
    net.run(H * 200);
    assert_eq!(net.masters(), [B2]);
}

#[test]
fn wiped_node_does_not_adopt_obsolete_voter_list_in_cluster_with_witness() {
    let mut net = serving(&[A, B, W]);
    replace(&mut net, B2, &[A, B2, W]);
    replace(&mut net, W2, &[A, B2, W2]);
    net.kill(W);
    // lb-a is rebuilt from an outdated template. No link fails.
    start_empty(&mut net, file(A, &[A, B, W]));
    net.run(H * 200);
    assert_eq!(net.masters(), [B2]);
}

#[test]
fn partly_reverted_voter_change_causes_no_split_brain() {
    // The voter change {A, B} -> {A, B2} begins, but the arbiter's record still names {A, B}.
    let mut net = serving(&[A, B]);
    net.kill(B);
    net.run(H * 10);
    assert_eq!(net.try_reload(A, file(A, &[A, B2])), Vec::<String>::new());
    net.run(H * 10);
    // The operator begins to revert to {A, B}: B starts with an empty disk, and adopts the arbiter's voter list.
    net.cut(A, B);
    start_empty(&mut net, file(B, &[A, B]));
    net.run(H * 10);
    // B2 starts after all, which completes the voter change to {A, B2}.
    start_empty(&mut net, file(B2, &[A, B2]));
    net.run(H * 100);
    assert_eq!(net.membership(B2), Some(Membership::settled(file(A, &[A, B2]).voters())));
    // A restarts with the node list {A, B} and an empty disk, and cannot reach the arbiter for three seconds.
    net.heal();
    net.storage.unreachable.insert(A);
    start_empty(&mut net, file(A, &[A, B]));
    net.run(H * 3);
    net.storage.unreachable.clear();
    net.run(H * 200);
    assert_eq!(net.masters(), [B2]);
}

#[test]
fn new_cluster_with_arbiter_does_not_take_vip_from_outside_machine() {
    // The cluster with a witness is the control case for the two-node cluster with an arbiter.
    for listed in [&[A, B, W][..], &[A, B]] {
        let mut net = stopped_cluster();
        let holder = Holder::Outside("eni-9".into());
        net.held = Some(Association { id: AssociationId("outside".into()), holder });
        listed.iter().for_each(|id| start_empty(&mut net, file(*id, listed)));
        net.run(H * 60);
        assert_eq!(net.moves, [], "{listed:?} took the address without `bootstrap`");
    }
}

#[test]
fn new_nodes_with_arbiter_form_no_cluster_while_other_cluster_serves_vip() {
    let mut net = serving(&[A, B, W]);
    [A2, B2].into_iter().for_each(|id| start_empty(&mut net, file(id, &[A2, B2])));
    net.run(H * 60);
    assert_eq!(net.masters(), [A]);
}

#[test]
fn new_cluster_with_layer_2_vip_does_not_form_until_all_nodes_respond() {
    // The cluster with a witness is the control case for the two-node cluster with an arbiter.
    for (listed, running) in [(&[A, B, W][..], &[A, W][..]), (&[A, B], &[A])] {
        let mut net = stopped_cluster();
        running.iter().for_each(|id| start_empty(&mut net, announced(*id, listed)));
        net.run(H * 60);
        assert_eq!(net.masters(), [], "{listed:?} bootstrapped although lb-b never responded");
    }
}

#[test]
fn new_cluster_forms_only_after_last_node_has_listened_for_existing_one() {
    let mut net = stopped_cluster();
    [B, W].into_iter().for_each(|id| start_empty(&mut net, announced(id, &[A, B, W])));
    net.run(H * 10);
    start_empty(&mut net, announced(A, &[A, B, W]));
    net.run(H * 3 / 2);
    assert_eq!([A, B, W].map(|id| net.membership(id)), [None, None, None]);
    net.run(H * 20);
    assert_eq!(net.masters(), [A]);
}

#[test]
fn new_cluster_does_not_mistake_briefly_unassigned_vip_for_unused_one() {
    let mut net = stopped_cluster();
    [A, W].into_iter().for_each(|id| start_empty(&mut net, file(id, &[A, B, W])));
    net.run(H * 3);
    net.served_outside = Some(WEB);
    net.run(H * 30);
    assert_eq!([A, W].map(|id| net.membership(id)), [None, None]);
}
