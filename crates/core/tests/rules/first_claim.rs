//! Before a master claims an Elastic IP that no node has served yet, it checks that the claim would not displace its
//! own public IP. These tests cover when a VIP counts as never served (rule: harmless first claim).

use crate::fixture::*;
use crate::network::Net;

fn new_cluster() -> Net {
    let named = |node| with(config(node), |it| it.groups[0].address_names = vec!["eip".into()]);
    Net::new([A, B, W].map(named))
}

/// A new cluster whose VIP has never been served, because the cloud has denied every API call to assign it.
fn unserved() -> Net {
    let mut net = new_cluster();
    net.denies = true;
    net.run(H * 40);
    assert_eq!(net.holder(), None);
    net
}

fn restart_all(net: &mut Net) {
    [A, B, W].into_iter().for_each(|node| net.kill(node));
    net.claims.clear();
    [A, B, W].into_iter().for_each(|node| net.start(node));
    net.run(H * 40);
}

fn assert_claims(net: &Net, are_first: bool) {
    assert!(!net.claims.is_empty());
    assert!(net.claims.iter().all(|it| it.is_first_claim == are_first), "{:?}", net.claims);
}

#[test]
fn vip_whose_claims_all_failed_still_counts_as_never_served_after_restart() {
    let mut net = unserved();
    assert_claims(&net, true);
    restart_all(&mut net);
    assert_claims(&net, true);
}

#[test]
fn previously_served_vip_is_not_treated_as_new_after_all_nodes_restart() {
    let mut net = new_cluster();
    net.run(H * 40);
    assert_eq!(net.holder(), Some(A));
    net.held = None;
    restart_all(&mut net);
    assert_claims(&net, false);
}

#[test]
fn standby_whose_cloud_reads_fail_learns_from_master_that_vip_is_in_use() {
    let mut net = new_cluster();
    while net.masters().is_empty() {
        net.run(H / 100);
    }
    net.reads_fail = true;
    net.run(H * 10);
    net.claims.clear();
    net.kill(A);
    net.run(H * 10);
    assert_claims(&net, false);
}
