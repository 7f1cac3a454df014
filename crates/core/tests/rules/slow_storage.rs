//! Slow arbiter storage delays a failover, but does not prevent it (rule: arbiter lease).

use vipward_core::*;

use crate::fixture::*;
use crate::network::Net;
use crate::storage::{RECORD_LEASE, pair};
use crate::takeover::{announced, running};

/// A pair with the shipped timing, whose heartbeat lease is shorter than one slow request.
pub(crate) fn default_pair(me: NodeId) -> Config {
    with(pair(me), |it| it.timing = timing(millis(200), 3))
}

pub(crate) fn slow_down(net: &mut Net, request_millis: u64) {
    net.storage.request_times = [A, B].map(|node| (node, millis(request_millis))).into();
}

pub(crate) fn power_off(net: &mut Net, node: NodeId) {
    net.isolate(node);
    net.kill(node);
}

#[test]
fn standby_takes_over_and_stays_master_with_slow_storage() {
    let failures: [fn(&mut Net); 3] = [
        |net| net.kill(A),
        |net| power_off(net, A),
        |net| {
            net.isolate(A);
            net.run(H * 20);
            net.masters().into_iter().for_each(|master| net.kill(master));
        },
    ];

    for request_millis in [600, 1_100, 1_500, 1_950] {
        for (index, fail) in failures.iter().enumerate() {
            let mut net = running([A, B].map(default_pair));
            slow_down(&mut net, request_millis);
            fail(&mut net);

            net.run(RECORD_LEASE + H + millis(request_millis) * 5);
            assert_eq!(net.holder(), Some(B), "{request_millis} ms, failure {index}");

            net.clear_history();
            net.run(H * 120);
            assert_eq!(net.role_changes(), [], "{request_millis} ms, failure {index}");
        }
    }
}

#[test]
fn lone_master_keeps_its_lease_when_storage_becomes_slow() {
    let mut net = running([A, B].map(default_pair).map(announced));
    power_off(&mut net, B);
    net.run(H * 10);

    slow_down(&mut net, 1_950);
    net.run(H * 120);
    assert_eq!(net.role_changes(), []);
}
