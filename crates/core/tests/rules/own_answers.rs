//! Which clients of a node that has lost a pool get errors, and are therefore reset (rule: lost pool).

use vipward_core::bridge::{ConnectionSample, OwnAnswers};

const CLIENT: u64 = 1;

/// A connection after `count` exchanges, in each of which it has read and written these bytes.
fn after(id: u64, count: u32, (read, written): (u64, u64)) -> ConnectionSample {
    ConnectionSample {
        id,
        is_accepted: true,
        read: 500 + u64::from(count) * read,
        written: 500 + u64::from(count) * written,
        packets_in: count,
        packets_out: count,
        ..ConnectionSample::default()
    }
}

/// The first of ten samples after which the client is reset.
fn reset_at(
    client: impl Fn(u32) -> ConnectionSample,
    outgoing: impl Fn(u32) -> Vec<ConnectionSample>,
) -> Option<u32> {
    let mut answers = OwnAnswers::default();
    (0..10).find(|count| {
        let clients = [client(*count)];
        answers.observe(&clients, &outgoing(*count), &clients) == [CLIENT]
    })
}

#[test]
fn only_a_short_response_that_no_backend_has_sent_is_an_error() {
    for (kind, client, backend, expected) in [
        ("an error page", (80, 310), (0, 0), Some(1)),
        ("an error page beside a different stream", (80, 310), (1_000, 1_000), Some(1)),
        ("a WebSocket", (306, 302), (302, 306), None),
        ("a WebSocket with TLS", (335, 331), (302, 306), None),
        ("an HTTP/2 ping", (39, 39), (0, 0), None),
        ("an event stream", (0, 310), (0, 0), None),
        ("a download", (80, 60_000), (0, 0), None),
        ("an idle client", (0, 0), (0, 0), None),
    ] {
        let reset =
            reset_at(|count| after(CLIENT, count, client), |count| vec![after(2, count, backend)]);
        assert_eq!(reset, expected, "{kind}");
    }
}

#[test]
fn an_error_counts_although_its_request_has_waited_for_several_samples() {
    let pending = ConnectionSample {
        read: 580,
        packets_in: 1,
        sent_ago: std::time::Duration::from_secs(1),
        ..after(CLIENT, 0, (0, 0))
    };
    let client = |count| match count {
        0 => after(CLIENT, 0, (0, 0)),
        1..4 => pending,
        _ => after(CLIENT, 1, (80, 310)),
    };
    assert_eq!(reset_at(client, |_| Vec::new()), Some(4));

    let first_seen_waiting = |count| client(count + 1);
    assert_eq!(reset_at(first_seen_waiting, |_| Vec::new()), Some(3));
}

#[test]
fn a_client_that_always_has_a_request_pending_is_reset_unless_a_backend_may_have_it() {
    let sent_ago = std::time::Duration::from_millis(50);
    let busy = |count| ConnectionSample { sent_ago, ..after(CLIENT, count, (80, 310)) };
    assert_eq!(reset_at(busy, |_| Vec::new()), Some(1));

    let request = |count| ConnectionSample { read: 0, ..after(2 + u64::from(count), 1, (0, 80)) };
    assert_eq!(reset_at(busy, |count| vec![request(count)]), None);
    assert_eq!(
        reset_at(busy, |_| vec![request(0)]),
        Some(1),
        "an earlier request is not the client's"
    );
}

#[test]
fn a_stream_survives_its_start_and_a_message_inside_the_load_balancer() {
    let stream = |count| after(CLIENT, count, (306, 302));
    let new_connection = |count| Vec::from_iter((count > 0).then(|| after(2, count, (302, 306))));
    assert_eq!(reset_at(stream, new_connection), None);

    // From the fifth sample on, the backend's connection is one message ahead.
    let ahead = |count| vec![after(2, count + u32::from(count > 3), (302, 306))];
    assert_eq!(reset_at(stream, ahead), None);
}

#[test]
fn a_client_that_has_changed_during_the_listing_is_not_judged() {
    let mut answers = OwnAnswers::default();
    let [first, second] = [0, 1].map(|count| [after(CLIENT, count, (306, 302))]);

    answers.observe(&first, &[], &first);
    assert_eq!(answers.observe(&first, &[], &second), [0; 0]);
}
