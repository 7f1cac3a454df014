//! Only for 0.6.0 peers: older releases announce the same protocol version, but are rejected.

use serde_json::Value;

use super::super::header::Envelope;
use super::super::wire::encode_request;
use super::hostile::{forge_as, from_b};
use super::*;

const REJECTED: Input = Input::Refused { peer: B, differs: Mismatch::Outdated };

/// A request of `b` as releases up to 0.5.0 encode it.
fn outdated(settings: &Settings, request: &Request, envelope: &Envelope) -> Vec<u8> {
    let body = encode_request(request, &seen_from(settings, B, 0xb).names()).unwrap();
    let mut body: Value = serde_json::from_slice(&body).unwrap();
    body.as_object_mut().unwrap().remove("drift_waiver");

    let path = super::super::wire::RequestKind::of(request).path();
    forge_as("POST", envelope, path, body.to_string().as_bytes())
}

fn previous_protocol(sequence: u64) -> Envelope {
    Envelope { version: (1, 1), ..from_b(sequence) }
}

async fn start_b(settings: &Settings, boot: u128) -> Node {
    Node::start(Settings { version: (1, 1), ..seen_from(settings, B, boot) }).await
}

fn is_message(input: &Input) -> bool {
    matches!(input, Input::Request { .. } | Input::Answer { .. } | Input::BootAnswered { .. })
}

#[tokio::test]
async fn an_outdated_peers_heartbeat_and_later_requests_are_rejected() {
    let settings = pair(1);
    let mut a = Node::start(settings.clone()).await;
    let resignation = Request::Withdrawal(Withdrawals { send: SendNumber(2), list: Vec::new() });

    for (sequence, request) in (1..).zip([heartbeat(1), resignation]) {
        let request = outdated(&settings, &request, &previous_protocol(sequence));
        let response = send_raw(settings.listen[0], &request).await;

        assert!(response.contains(r#"{"refused":"version"}"#), "{response}");
        assert_eq!(a.drain_inputs(), [REJECTED]);
    }
}

#[tokio::test]
async fn an_outdated_peers_answers_are_ignored_until_it_restarts_with_0_6_0() {
    let settings = pair(1);
    let mut a = Node::start(settings.clone()).await;
    send_raw(settings.listen[0], &outdated(&settings, &heartbeat(1), &previous_protocol(1))).await;

    let b = start_b(&settings, 0xb).await;
    let transport = Arc::clone(&b.transport);
    let answering = b.answer_all();
    a.transport.send(B, &heartbeat(1));
    let answered = async {
        while a.stats.last_round_trip(B, LinkId(0)).is_none() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(TEST_TIMEOUT, answered).await.unwrap();
    let inputs = a.drain_inputs();
    assert!(!inputs.iter().any(is_message), "{inputs:?}");

    answering.abort();
    transport.shutdown().await;
    let upgraded = start_b(&settings, 0xc).await;
    upgraded.transport.send(A, &heartbeat(1));
    a.wait(|input| matches!(input, Input::Request { .. }).then_some(())).await;

    let _answering = upgraded.answer_all();
    a.transport.send(B, &heartbeat(2));
    a.wait_answer().await;
}

#[tokio::test]
async fn a_peer_with_a_later_protocol_needs_no_drift_waiver() {
    let settings = pair(1);
    let mut a = Node::start(settings.clone()).await;
    send_raw(settings.listen[0], &outdated(&settings, &heartbeat(1), &from_b(1))).await;

    a.wait(|input| matches!(input, Input::Request { .. }).then_some(())).await;
}
