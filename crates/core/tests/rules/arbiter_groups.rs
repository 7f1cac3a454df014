//! The arbiter with several groups, a stopping standby and a slow store (rule: arbiter membership).

use std::time::Duration;

use vipward_core::*;

use crate::arbiter_membership::replaced;
use crate::fixture::*;
use crate::network::Net;
use crate::storage::pair;
use crate::takeover::{announced, running};

const API: GroupId = GroupId(1);

fn with_api(config: Config) -> Config {
    with(config, |it| {
        it.groups[0].addresses.clear();
        it.groups.push(GroupConfig { name: "api".into(), ..it.groups[0].clone() });
    })
}

/// A stopped two-node cluster whose standby `B` was replaced by `W`. The second group's arbiter record is obsolete: it
/// still lists `B` as a voter.
fn with_obsolete_record() -> Net {
    let configs = [replaced(A, false), replaced(B, false), replaced(W, true)].map(with_api);
    let old_voters = configs[0].voters();
    let mut net = Net::new(configs);
    net.kill(W);
    net.run(H * 200);
    net.kill(B);
    net.start(W);
    assert_eq!(net.try_reload(A, with_api(replaced(A, true))), Vec::<String>::new());
    net.run(H * 200);
    [A, W].into_iter().for_each(|node| net.kill(node));
    net.storage.put(API, free_record(old_voters));
    net
}

fn free_record(voters: Voters) -> ArbiterRecord {
    ArbiterRecord {
        vote: ArbiterVote::Free,
        term: Term(1),
        lease: Duration::from_secs(5),
        reference: None,
        voters: Some(voters),
        yields: false,
        nonce: 1,
    }
}

fn is_master_of_api(net: &Net, node: NodeId) -> bool {
    net.node_status(node).groups[API.index()].role == RoleName::Master
}

#[test]
fn removed_node_does_not_use_obsolete_arbiter_record_that_still_lists_it() {
    let mut net = with_obsolete_record();
    net.start(B);
    net.run(H * 200);
    assert!(!is_master_of_api(&net, B));
    assert_eq!(net.storage.holder_of(API), None);
}

#[test]
fn members_rewrite_arbiter_record_that_has_obsolete_voter_list() {
    let mut net = with_obsolete_record();
    [A, W].into_iter().for_each(|node| net.start(node));
    net.run(H * 60);
    assert!(is_master_of_api(&net, A));
    net.kill(A);
    net.run(H * 10);
    assert!(is_master_of_api(&net, W));
}

#[test]
fn node_joins_cluster_despite_outdated_voter_list_in_arbiter_record() {
    let mut net = with_obsolete_record();
    net.lose_disk(W);
    [A, W].into_iter().for_each(|node| net.start(node));
    net.run(H * 60);
    assert!(is_master_of_api(&net, A));
    assert_eq!(net.standing(W), Standing::Ready);
}

#[test]
fn replacement_joins_while_a_record_has_missed_an_earlier_membership_change() {
    let mut net =
        Net::new([replaced(A, false), replaced(B, false), replaced(W, true)].map(with_api));
    net.kill(W);
    net.run(H * 200);
    [A, B].into_iter().for_each(|node| net.kill(node));

    let earlier = with(replaced(A, false), |it| it.nodes[B.index()].at = "earlier:7400".into());
    net.storage.put(API, free_record(earlier.voters()));
    [A, W].into_iter().for_each(|node| net.start(node));
    assert_eq!(net.try_reload(A, with_api(replaced(A, true))), Vec::<String>::new());
    net.run(H * 200);

    assert_eq!(net.standing(W), Standing::Ready);
    assert_eq!(net.membership(A), Some(Membership::settled(replaced(A, true).voters())));
}

#[test]
fn election_waits_until_arbiter_lease_of_removed_node_expires() {
    let mut net = with_obsolete_record();
    let vote = ArbiterVote::Held { node: "lb-b".into(), boot: BootId(7) };
    let (lease, voters) = (H * 30, Some(replaced(A, false).voters()));
    net.storage.put(
        API,
        ArbiterRecord {
            vote,
            term: Term(1),
            lease,
            reference: None,
            voters,
            yields: false,
            nonce: 2,
        },
    );
    [A, W].into_iter().for_each(|node| net.start(node));
    net.run(lease);
    assert!(![A, W].into_iter().any(|node| is_master_of_api(&net, node)));
    net.run(H * 10);
    assert!(is_master_of_api(&net, A));
}

#[test]
fn stopping_standby_waits_until_master_holds_arbiter_record() {
    let mut net = Net::settled_pair();
    net.input(B, Input::Stop);
    for _ in 0..1_000 {
        if net.stopped.is_empty() {
            net.run(millis(1));
        }
    }
    assert_eq!(net.stopped, [B]);
    assert_eq!(net.storage.holder().as_deref(), Some("lb-a"));
}

#[test]
fn slow_arbiter_storage_raises_alarm_only_for_layer_2_vips() {
    let budget = OWN_LEASE - H * 3 / 2;
    for (is_announced, write_time, expected) in
        [(true, budget, true), (true, budget - TICK, false), (false, LEASE, false)]
    {
        let mut net =
            running([A, B].map(pair).map(|it| if is_announced { announced(it) } else { it }));
        net.input(A, Input::ArbiterChecked { problem: None, write_time: Some(write_time) });
        net.run(H);
        assert_eq!(net.alarms(A).contains(&AlarmName::ArbiterSlow), expected);
    }
}
