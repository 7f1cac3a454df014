//! Which connections of a failing node are between requests, and are therefore reset (rule: eviction).

use std::time::Duration;

use vipward_core::bridge::{ConnectionSample, Eviction};

/// A connection with one request and its response, in the same tick of the kernel's clock, `millis` ago.
fn answered(millis: u64) -> ConnectionSample {
    let age = Duration::from_millis(millis);
    ConnectionSample {
        is_accepted: true,
        read: 100,
        written: 400,
        received_ago: age,
        sent_ago: age,
        ..ConnectionSample::default()
    }
}

/// A connection that reads and writes these numbers of bytes every `period` milliseconds.
fn periodic(millis: u64, period: u64, read: u64, written: u64) -> ConnectionSample {
    let count = 1 + millis / period;
    ConnectionSample { read: count * read, written: count * written, ..answered(millis % period) }
}

/// Samples a connection for a minute, and returns the millisecond of its reset.
fn reset_at(client: impl Fn(u64) -> ConnectionSample) -> Option<u64> {
    let mut eviction = Eviction::default();
    (0..60_000).step_by(250).find(|millis| !eviction.observe(&[client(*millis)], &[]).is_empty())
}

#[test]
fn idle_connection_is_reset_two_seconds_after_its_last_response() {
    assert_eq!(reset_at(answered), Some(2000));
    assert_eq!(reset_at(|now| answered(now + 5000)), Some(0));
    assert_eq!(
        reset_at(|now| ConnectionSample { read: 0, written: 0, ..answered(now) }),
        Some(2000)
    );
}

#[test]
fn busy_connection_is_reset_after_a_response() {
    assert_eq!(reset_at(|now| periodic(now, 1000, 100, 400)), Some(2000));

    let with_delayed_ack =
        |now| ConnectionSample { undelivered: 400, ..periodic(now, 10, 100, 400) };
    assert_eq!(reset_at(with_delayed_ack), Some(500));
}

#[test]
fn pending_request_is_spared_until_it_is_answered() {
    let slow_request = |now| match now {
        ..30_000 => ConnectionSample { sent_ago: Duration::from_millis(now + 10), ..answered(now) },
        _ => ConnectionSample { sent_ago: Duration::from_millis(now - 30_000), ..answered(now) },
    };
    assert_eq!(reset_at(slow_request), Some(32_000));

    assert_eq!(reset_at(|now| ConnectionSample { written: 0, ..answered(now) }), None);
    assert_eq!(reset_at(|now| ConnectionSample { unread: 80, ..answered(now) }), None);
    assert_eq!(reset_at(|now| ConnectionSample { is_accepted: false, ..answered(now) }), None);
}

#[test]
fn request_that_looks_answered_is_spared_while_a_backend_has_a_request_of_its_age() {
    let is_spared = |backend| Eviction::default().observe(&[answered(5000)], &[backend]).is_empty();

    assert!(is_spared(ConnectionSample { read: 0, ..answered(4990) }));
    assert!(!is_spared(ConnectionSample { read: 0, ..answered(3000) }));
    assert!(!is_spared(ConnectionSample { sent_ago: Duration::from_secs(5), ..answered(4990) }));
}

#[test]
fn downloads_and_uploads_are_spared() {
    let rate_limited = |now| ConnectionSample { read: 100, ..periodic(now, 1000, 0, 4096) };
    let slow_reader = |now| ConnectionSample { undelivered: 1000, ..answered(now) };
    assert_eq!([reset_at(rate_limited), reset_at(slow_reader)], [None; 2]);

    // HTTP/2 grants a larger window after every 32 KiB.
    let download = |now| ConnectionSample { read: (now + 7900) / 8000 * 35, ..rate_limited(now) };
    let upload = |now| periodic(now, 100, 32 << 10, 35);
    assert_eq!([reset_at(download), reset_at(upload)], [None; 2]);
}
