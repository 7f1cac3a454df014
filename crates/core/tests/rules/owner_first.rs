//! A restart of all daemons while the cloud's API is slow (rule: owner first).

use vipward_core::*;

use crate::fixture::*;
use crate::handover::switchover;
use crate::network::Net;

/// Kills all daemons while the lower-priority node has the VIP, and starts `nodes` again.
fn restarted(nodes: &[NodeId], read_millis: [u64; 2]) -> Net {
    let mut net = Net::new(
        [A, B, W].map(|node| with(config(node), |config| config.timing = timing(millis(200), 3))),
    );
    net.run(millis(60_000));
    net.input(A, switchover(Some(B), false));
    net.run(millis(20_000));
    assert_eq!(net.holder(), Some(B));

    net.clear_history();
    net.read_times = [A, B].into_iter().zip(read_millis.map(millis)).collect();
    [A, B, W].into_iter().for_each(|node| net.kill(node));
    nodes.iter().for_each(|node| net.start(*node));
    net
}

#[test]
fn slow_first_read_moves_no_working_vip() {
    for read_millis in [[3_000, 3_000], [3_000, 4_500], [20, 3_000], [3_000, 20]] {
        for has_identities in [true, false] {
            let mut net = restarted(&[A, B, W], read_millis);
            net.has_identities = has_identities;
            net.run(millis(20_000));
            assert_eq!((net.masters(), net.moves), (vec![B], vec![]), "{read_millis:?}");
        }
    }
}

#[test]
fn slower_read_does_not_outweigh_priority() {
    let mut net = restarted(&[A, B, W], [700, 300]);
    net.held.as_mut().unwrap().holder = Holder::Outside("eni-9".into());
    net.run(millis(20_000));
    assert_eq!((net.masters(), net.moves), (vec![A], vec![A]));
}

#[test]
fn slow_first_read_does_not_delay_a_failover() {
    let mut net = restarted(&[A, W], [4_500, 4_500]);
    net.run(millis(2_500));
    assert_eq!(net.moves, [A]);
}

#[test]
fn first_read_that_never_ends_has_a_deadline() {
    let mut net = restarted(&[A, B, W], [600_000, 600_000]);
    net.run(millis(8_000));
    assert_eq!(net.masters().len(), 1);
}
