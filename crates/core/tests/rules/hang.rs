//! Which connections of a load balancer with a failed check are reset (rule: hung load balancer).

use std::collections::BTreeMap;
use std::time::Duration;

use vipward_core::bridge::{ConnectionSample, HangDetector};

use crate::fixture::at;

const IDLE: ConnectionSample = ConnectionSample {
    id: 1,
    is_accepted: true,
    unread: 0,
    undelivered: 0,
    read: 100,
    written: 400,
    received_ago: Duration::ZERO,
    sent_ago: Duration::ZERO,
};
const REQUEST: ConnectionSample = ConnectionSample { id: 2, unread: 80, ..IDLE };
const QUEUED: ConnectionSample = ConnectionSample { id: 3, is_accepted: false, ..REQUEST };
const UPLOAD: ConnectionSample = ConnectionSample { id: 4, unread: 100_000, ..IDLE };
const SLOW_DOWNLOAD: ConnectionSample = ConnectionSample { id: 5, undelivered: 100_000, ..REQUEST };
/// The only connection that the load balancer keeps using.
const ACTIVE: ConnectionSample = ConnectionSample { id: 6, ..REQUEST };

/// Samples once per second, and returns the second in which each connection is reset. The accept queue's length cycles
/// through `lengths`.
fn resets<const N: usize>(lengths: &[u32], connections: [ConnectionSample; N]) -> [Option<u64>; N] {
    let (mut detector, mut open) = (HangDetector::default(), connections.to_vec());
    let mut times = BTreeMap::new();

    for (second, length) in (0..60).zip(lengths.iter().cycle()) {
        open.iter_mut().filter(|it| it.id == ACTIVE.id).for_each(|it| it.written += 1);
        let reset = detector.observe(at(second * 1000), &[(100, *length)], &open, false);
        open.retain(|it| !reset.contains(&it.id));
        times.extend(reset.into_iter().map(|id| (id, second)));
    }
    connections.map(|it| times.get(&it.id).copied())
}

#[test]
fn hung_load_balancer_loses_all_connections_that_have_nothing_left_to_deliver() {
    let times = resets(&[3], [REQUEST, QUEUED, IDLE, UPLOAD, SLOW_DOWNLOAD]);
    assert_eq!(times, [Some(1), Some(2), Some(2), Some(2), None]);
}

#[test]
fn load_balancer_that_ignores_no_request_gets_time_for_a_slow_backend() {
    assert_eq!(resets(&[3], [QUEUED, IDLE, UPLOAD]), [Some(2), Some(10), Some(10)]);
}

#[test]
fn partly_working_load_balancer_loses_only_the_ignored_connections() {
    let times = resets(&[3], [REQUEST, QUEUED, IDLE, UPLOAD, SLOW_DOWNLOAD, ACTIVE]);
    assert_eq!(times, [Some(1), Some(2), None, None, None, None]);
}

#[test]
fn nothing_is_reset_without_a_stuck_accept_queue() {
    for lengths in [&[0][..], &[3, 2, 1, 0]] {
        assert_eq!(resets(lengths, [REQUEST, QUEUED, IDLE, UPLOAD]), [None; 4]);
    }
}

#[test]
fn busy_worker_gets_time_to_recover_and_idle_connections_are_kept() {
    let mut detector = HangDetector::default();

    for second in 0..60 {
        let reset = detector.observe(at(second * 1000), &[(100, 1)], &[IDLE, REQUEST], true);
        assert_eq!(reset, Vec::from_iter((second >= 30).then_some(REQUEST.id)));
    }
}
