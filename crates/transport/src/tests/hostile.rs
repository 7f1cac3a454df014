//! Rejection of unknown senders, forged MACs, replays and malformed input.

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::super::admission::AUTHENTICATION_TIMEOUT;
use super::super::auth::SignedFields;
use super::super::header::Envelope;
use super::*;

/// Builds a raw `POST` request with the given envelope, signed with the cluster key.
fn forge(envelope: &Envelope, path: &str, body: &[u8]) -> Vec<u8> {
    forge_as("POST", envelope, path, body)
}

/// Like [`forge`], with the given HTTP method.
pub(super) fn forge_as(method: &str, envelope: &Envelope, path: &str, body: &[u8]) -> Vec<u8> {
    let keys = Keys::parse(KEY).unwrap();
    let mac = keys.sign(&SignedFields { method, path, envelope, body });
    let mut headers = hyper::HeaderMap::new();
    envelope.write(&mac, &mut headers).unwrap();
    let length = body.len();
    let mut raw = format!("{method} {path} HTTP/1.1\r\nhost: x\r\ncontent-length: {length}\r\n");
    for (name, value) in &headers {
        raw += &format!("{name}: {}\r\n", value.to_str().unwrap());
    }
    raw += "\r\n";
    [raw.as_bytes(), body].concat()
}

/// A valid envelope for a request from `b` to `a`.
pub(super) fn from_b(sequence: u64) -> Envelope {
    Envelope {
        version: (1, 2),
        cluster: "test".into(),
        from: "b".into(),
        to: "a".into(),
        link: LinkId(0),
        boot: BootId(0xb),
        to_boot: Some(BootId(0xa)),
        sequence,
    }
}

fn heartbeat_body() -> Vec<u8> {
    // Without the sender's link addresses, the body suits every test cluster.
    let names = super::super::wire::Names { addresses: vec![None, None], ..pair(1).names() };
    super::super::wire::encode_request(&heartbeat(1), &names).unwrap()
}

#[tokio::test]
async fn invalid_requests_are_rejected_and_counted() {
    let settings = pair(1);
    let to = settings.listen[0];
    let mut a = Node::start(settings).await;
    let body = heartbeat_body();
    let path = "/v1/heartbeat";

    let mut bad_mac = forge(&from_b(1), path, &body);
    let last = bad_mac.len() - 1;
    bad_mac[last] ^= 1;
    let other = |change: fn(&mut Envelope)| {
        let mut envelope = from_b(1);
        change(&mut envelope);
        forge(&envelope, path, &body)
    };
    let huge = vec![b' '; 70_000];
    let cases = [
        (bad_mac, Rejection::BadMac, "403"),
        (other(|e| e.cluster = "other".into()), Rejection::WrongCluster, "403"),
        (other(|e| e.from = "c".into()), Rejection::Stranger, "403"),
        (other(|e| e.from = "a".into()), Rejection::Stranger, "403"),
        (other(|e| e.to = "b".into()), Rejection::Stranger, "403"),
        (other(|e| e.version = (2, 0)), Rejection::Version, "400"),
        (other(|e| e.version = (1, 4)), Rejection::Version, "400"),
        (other(|e| e.link = LinkId(1)), Rejection::Malformed, "400"),
        (forge(&from_b(1), path, &huge), Rejection::Oversized, "413"),
        (forge(&from_b(1), "/v1/nothing", &body), Rejection::Malformed, "404"),
        (b"POST /v1/vote HTTP/1.1\r\nhost: x\r\n\r\n".to_vec(), Rejection::Malformed, "400"),
        (b"\x16\x03\x01\x02\x00 TLS hello\r\n\r\n".to_vec(), Rejection::Malformed, "400"),
    ];

    for (index, (raw, reason, status)) in cases.into_iter().enumerate() {
        let before = a.stats.rejections(reason);
        let response = send_raw(to, &raw).await;
        a.wait_rejections(reason, before + 1).await;
        assert!(response.contains(status) || response.is_empty(), "case {index}: {response}");
        assert!(!response.contains("x-vipward-mac"), "case {index}: {response}");
    }

    // The size limit also applies to a chunked body, which declares no length.
    let mut chunked = String::from_utf8(forge(&from_b(1), path, b"")).unwrap();
    chunked = chunked.replace("content-length: 0", "transfer-encoding: chunked");
    chunked += &format!("11170\r\n{}\r\n0\r\n\r\n", " ".repeat(70_000));
    send_raw(to, chunked.as_bytes()).await;
    a.wait_rejections(Rejection::Oversized, 2).await;
    // An unknown sender that has the cluster key is reported. It may belong to a second cluster with the same name.
    assert_eq!(a.drain_inputs(), [Input::Stranger { name: "c".into() }]);

    // None of the rejected requests consumed the sequence number.
    let _ = send_raw_keep_open(to, &forge(&from_b(1), path, &body)).await;
    a.wait(|input| matches!(input, Input::Request { .. }).then_some(())).await;
}

/// Sends raw bytes and returns the open connection.
async fn send_raw_keep_open(to: SocketAddr, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(to).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    stream
}

#[tokio::test]
async fn nodes_with_different_keys_reject_each_other() {
    let settings = pair(1);
    let mut a = Node::start(settings.clone()).await;
    let mut wrong = seen_from(&settings, B, 0xb);
    wrong.keys = Keys::parse(&Keys::generate().unwrap()).unwrap();
    let mut b = Node::start(wrong).await;
    a.transport.send(B, &heartbeat(1));
    b.wait_rejections(Rejection::BadMac, 1).await;
    // The rejection response cannot be authenticated either.
    a.wait_rejections(Rejection::BadMac, 1).await;
    // The election state machine of `a` receives only a report of the key mismatch, and that of `b` receives nothing.
    let refused = Input::Refused { peer: B, differs: Mismatch::Key };
    assert_eq!((a.drain_inputs(), b.drain_inputs()), (vec![refused], Vec::new()));
}

#[tokio::test]
async fn replayed_heartbeat_is_rejected_before_and_after_the_receiver_restarts() {
    let settings = pair(1);
    let front = reserve_port();
    let mut seen_by_a = settings.clone();
    seen_by_a.nodes[1].links[0] = front;
    let back = settings.nodes[1].links[0];
    let mut records = recording_proxy(front, back).await;
    let mut a = Node::start(seen_by_a).await;
    let mut b = Node::start(seen_from(&settings, B, 0xb)).await;

    a.transport.send(B, &heartbeat(1));
    let id = b
        .wait(|input| match input {
            Input::Request { id, .. } => Some(*id),
            _ => None,
        })
        .await;
    let Request::Heartbeat(beat) = heartbeat(1) else { panic!() };
    b.transport.answer(id, answer_to(&beat));
    a.wait_answer().await;
    // The first recorded request only obtained the boot ID of `b`. The second is the heartbeat that `b` processed.
    let _asked = records.recv().await.unwrap();
    let applied = records.recv().await.unwrap();
    b.drain_inputs();

    let response = send_raw(back, &applied).await;
    assert!(response.contains("403") && response.contains("replay"), "{response}");
    assert_eq!(b.stats.rejections(Rejection::Replay), 1);
    assert_eq!(b.drain_inputs(), []);

    b.transport.shutdown().await;
    drop(b);
    let mut b = Node::start(seen_from(&settings, B, 0xbb)).await;
    let response = send_raw(back, &applied).await;
    assert!(response.contains("409") && response.contains("x-vipward-mac"), "{response}");
    assert!(response.contains(&BootId(0xbb).to_string()), "{response}");
    // The replayed request sends no event to the election state machine, not even a count of open connections.
    assert_eq!(b.drain_inputs(), []);
}

#[tokio::test]
async fn invalid_json_is_rejected_despite_valid_mac() {
    let settings = pair(1);
    let to = settings.listen[0];
    let mut a = Node::start(settings).await;
    // An implausibly high term must be rejected, because no election could supersede it.
    let implausible = String::from_utf8(heartbeat_body()).unwrap();
    let implausible = implausible.replace("\"ceiling\":100", "\"ceiling\":9007199254740992");
    let bodies: [&[u8]; 5] = [b"", b"{", b"[1]", br#"{"send":"seven"}"#, implausible.as_bytes()];
    for (sequence, body) in (1..).zip(bodies) {
        let response = send_raw(to, &forge(&from_b(sequence), "/v1/heartbeat", body)).await;
        assert!(response.contains("400") && response.contains("x-vipward-mac"), "{response}");
        a.wait_rejections(Rejection::Malformed, sequence).await;
    }
    let requests =
        a.drain_inputs().into_iter().filter(|input| matches!(input, Input::Request { .. }));
    assert_eq!(requests.count(), 0);
}

#[tokio::test]
async fn sender_with_a_members_name_but_different_address_is_rejected_and_reported() {
    // The sender is named `b`, but its link address differs from the one configured for `b`.
    let settings = pair(1);
    let to = settings.listen[0];
    let mut a = Node::start(settings.clone()).await;
    let elsewhere = vec![None, Some("10.9.8.7:7400".to_owned())];
    let names = super::super::wire::Names { addresses: elsewhere, me: B, ..settings.names() };
    let body = super::super::wire::encode_request(&heartbeat(1), &names).unwrap();
    let response = send_raw(to, &forge(&from_b(1), "/v1/heartbeat", &body)).await;
    // The heartbeat is rejected as from an unknown sender. The core receives the sender's address, but not its request.
    assert!(response.contains("403") && response.contains("stranger"), "{response}");
    a.wait_rejections(Rejection::Stranger, 1).await;
    let inputs = a.drain_inputs();
    assert!(inputs.contains(&Input::Twin { peer: B, at: "10.9.8.7:7400".into() }), "{inputs:?}");
    assert!(!inputs.iter().any(|input| matches!(input, Input::Request { .. })), "{inputs:?}");
}

#[tokio::test]
async fn response_with_out_of_range_term_is_dropped() {
    let settings = pair(1);
    let mut a = Node::start(settings.clone()).await;
    let mut b = Node::start(seen_from(&settings, B, 0xb)).await;
    for (send, ceiling) in [(1, Term(1 << 53)), (2, Term((1 << 53) - 1))] {
        a.transport.send(B, &heartbeat(send));
        let id = b
            .wait(|input| match input {
                Input::Request { id, .. } => Some(*id),
                _ => None,
            })
            .await;
        let Request::Heartbeat(beat) = heartbeat(send) else { panic!() };
        let Answer::Heartbeat(answer) = answer_to(&beat) else { panic!() };
        b.transport.answer(id, Answer::Heartbeat(HeartbeatAnswer { ceiling, ..answer }));
        a.wait_rejections(Rejection::Malformed, 1).await;
    }
    // Only the second response, whose term is within range, reaches the core.
    let (_, answer) = a.wait_answer().await;
    let Answer::Heartbeat(answer) = answer else { panic!("{answer:?}") };
    assert_eq!(answer.ceiling, Term((1 << 53) - 1));
}

#[tokio::test]
async fn server_survives_random_input() {
    let settings = pair(1);
    let to = settings.listen[0];
    let mut a = Node::start(settings).await;
    let mut random = Random::new(42);
    let good = forge(&from_b(1), "/v1/heartbeat", &heartbeat_body());
    for round in 0..300u64 {
        let mut bytes = good.clone();
        match round % 3 {
            0 => {
                let length = usize::try_from(random.below(600)).unwrap();
                bytes = (0..length).map(|_| random.draw().to_le_bytes()[0]).collect();
            }
            1 => {
                for _ in 0..=random.below(4) {
                    let at = usize::try_from(random.below(bytes.len() as u64)).unwrap();
                    bytes[at] = random.draw().to_le_bytes()[0];
                }
            }
            _ => bytes.truncate(usize::try_from(random.below(bytes.len() as u64)).unwrap()),
        }
        drop(send_raw_keep_open(to, &bytes).await);
    }
    drop(a.drain_inputs());
    let _peer =
        send_raw_keep_open(to, &forge(&from_b(10_000), "/v1/heartbeat", &heartbeat_body())).await;
    a.wait(|input| matches!(input, Input::Request { .. }).then_some(())).await;
}

#[tokio::test]
async fn slow_unauthenticated_connection_is_closed() {
    let settings = pair(1);
    let to = settings.listen[0];
    let _a = Node::start(settings).await;
    let mut slow = send_raw_keep_open(to, b"POST /v1/vote HTTP/1.1\r\n").await;
    // Sending an occasional byte does not extend the timeout.
    let (mut byte, mut written) = ([0], 0);
    loop {
        match timeout(AUTHENTICATION_TIMEOUT / 10, slow.read(&mut byte)).await {
            Ok(Ok(0) | Err(_)) => break,
            Ok(Ok(_)) => {}
            Err(_) => {
                let _ = slow.write_all(b"x").await;
                written += 1;
            }
        }
        assert!(written < 20, "the bytes extend the authentication timeout");
    }
}

/// The resident memory of this process, in bytes.
fn resident() -> usize {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap();
    let pages: usize = statm.split(' ').nth(1).unwrap().parse().unwrap();
    pages * 4096
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connection_flood_uses_bounded_memory_and_does_not_block_peers() {
    let settings = Settings { timeouts: NO_TIMEOUTS, ..pair(1) };
    let to = settings.listen[0];
    let kill = spawn_peer_with(settings.clone());
    let b = Node::start(seen_from(&settings, B, 0xb)).await;
    b.transport.send(A, &heartbeat(1));
    let mut b = b;
    b.wait_answer().await;
    let before = resident();

    // Each connection sends the largest headers and all but the last byte of the largest body, and stays open.
    let mut flood = Vec::new();
    let path = "/v1/heartbeat?".to_owned() + &"x".repeat(14_000);
    let raw = forge(&from_b(1), &path, &vec![b' '; 65_536]);
    for index in 0..1_000u64 {
        let Ok(mut stream) = TcpStream::connect(to).await else { continue };
        let _ = timeout(Duration::from_millis(50), stream.write_all(&raw[..raw.len() - 1])).await;
        flood.push(stream);
        if index % 100 == 0 {
            b.transport.send(A, &heartbeat(index + 2));
            b.wait_answer().await;
        }
    }
    let cost = resident().saturating_sub(before);
    println!("1,000 connections with 64 KiB each cost {} KiB", cost / 1024);
    assert!(cost < 16 << 20, "{cost}");

    // Wait until the server has worked through its listen queue and closed the older connections. Otherwise, the next
    // step would depend on the machine's speed.
    for mut stream in flood.drain(..flood.len().saturating_sub(100)) {
        let end = timeout(TEST_TIMEOUT, stream.read(&mut [0]))
            .await
            .expect("the server closes the connection");
        assert!(matches!(end, Ok(0) | Err(_)), "{end:?}");
    }

    // A reconnecting peer's first heartbeat succeeds, although unauthenticated connections have just filled the quota.
    b.transport.shutdown().await;
    let mut b = Node::start(seen_from(&settings, B, 0xbb)).await;
    for _ in 0..100 {
        flood.push(TcpStream::connect(to).await.unwrap());
    }
    b.transport.send(A, &heartbeat(1));
    b.wait_answer().await;
    assert_eq!(b.stats.lost_heartbeats(A, LinkId(0)), 0);
    kill();
}

fn spawn_peer_with(settings: Settings) -> impl FnOnce() {
    super::links::spawn_peer(settings)
}

#[tokio::test]
async fn peer_connection_is_closed_only_after_idle_timeout() {
    let settings = pair(1);
    let (to, idle) = (settings.listen[0], settings.timeouts.idle());
    let _a = Node::start(settings).await; // No core responds, so each request times out with status 503.
    let mut stream = TcpStream::connect(to).await.unwrap();
    let mut response = [0; 4096];
    let mut last_request = tokio::time::Instant::now();
    for (sequence, pause) in [(1, Duration::ZERO), (2, idle / 2)] {
        tokio::time::sleep(pause).await;
        last_request = tokio::time::Instant::now();
        stream
            .write_all(&forge(&from_b(sequence), "/v1/heartbeat", &heartbeat_body()))
            .await
            .unwrap();
        let read = timeout(TEST_TIMEOUT, stream.read(&mut response)).await.unwrap().unwrap();
        assert!(response[..read].starts_with(b"HTTP/1.1 503"));
    }
    let end = timeout(idle + TEST_TIMEOUT, stream.read(&mut response))
        .await
        .expect("the server closes the connection");
    assert_eq!(end.unwrap(), 0);
    assert!(last_request.elapsed() >= idle, "closed after {:?}", last_request.elapsed());
}
