//! Rejection of unknown senders, forged MACs, replays and malformed input.

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::super::admission::AUTHENTICATION_TIMEOUT;
use super::super::auth::SignedFields;
use super::super::header::Envelope;
use super::*;

/// A raw request with any envelope, signed with the cluster's key.
fn forge(envelope: &Envelope, path: &str, body: &[u8]) -> Vec<u8> {
    forge_as("POST", envelope, path, body)
}

/// The same with any method.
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

/// What a request of `b` to `a` is wrapped in.
pub(super) fn from_b(sequence: u64) -> Envelope {
    Envelope {
        version: (1, 0),
        cluster: "test".into(),
        from: "b".into(),
        to: "a".into(),
        link: LinkId(0),
        boot: BootId(0xb),
        to_boot: Some(BootId(0xa)),
        sequence,
    }
}

fn beat_body() -> Vec<u8> {
    // Of a node that does not say where it listens, as an older neighbour.
    let names = super::super::wire::Names { at: vec![None, None], ..pair(1).names() };
    super::super::wire::encode_request(&heartbeat(1), &names).unwrap()
}

#[tokio::test]
async fn what_is_not_of_this_cluster_is_refused_counted_and_changes_nothing() {
    let settings = pair(1);
    let to = settings.listen[0];
    let mut a = Node::start(settings).await;
    let body = beat_body();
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
        (other(|e| e.version = (1, 2)), Rejection::Version, "400"),
        (other(|e| e.link = LinkId(1)), Rejection::Malformed, "400"),
        (forge(&from_b(1), path, &huge), Rejection::Oversized, "413"),
        (forge(&from_b(1), "/v1/nothing", &body), Rejection::Malformed, "404"),
        (b"POST /v1/vote HTTP/1.1\r\nhost: x\r\n\r\n".to_vec(), Rejection::Malformed, "400"),
        (b"\x16\x03\x01\x02\x00 TLS hello\r\n\r\n".to_vec(), Rejection::Malformed, "400"),
    ];
    for (index, (raw, reason, status)) in cases.into_iter().enumerate() {
        let before = a.stats.rejections(reason);
        let heard = say(to, &raw).await;
        a.wait_rejections(reason, before + 1).await;
        assert!(heard.contains(status) || heard.is_empty(), "case {index}: {heard}");
        assert!(!heard.contains("x-vipward-mac"), "case {index}: {heard}");
    }
    // A chunked body of any length is cut as well.
    let mut chunked = String::from_utf8(forge(&from_b(1), path, b"")).unwrap();
    chunked = chunked.replace("content-length: 0", "transfer-encoding: chunked");
    chunked += &format!("11170\r\n{}\r\n0\r\n\r\n", " ".repeat(70_000));
    say(to, chunked.as_bytes()).await;
    a.wait_rejections(Rejection::Oversized, 2).await;
    // Who has the cluster's key and is not in the list may be of another cluster of that name.
    assert_eq!(a.told(), [Input::Stranger { name: "c".into() }]);

    // None of it used up the sequence number.
    let _ = say_open(to, &forge(&from_b(1), path, &body)).await;
    a.wait(|input| matches!(input, Input::Request { .. }).then_some(())).await;
}

/// Says something and keeps the connection open.
async fn say_open(to: SocketAddr, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(to).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    stream
}

#[tokio::test]
async fn wrong_keys_keep_two_nodes_apart() {
    let settings = pair(1);
    let mut a = Node::start(settings.clone()).await;
    let mut wrong = seen_from(&settings, B, 0xb);
    wrong.keys = Keys::parse(&Keys::generate().unwrap()).unwrap();
    let mut b = Node::start(wrong).await;
    a.transport.send(B, &heartbeat(1));
    b.wait_rejections(Rejection::BadMac, 1).await;
    // The answer to that cannot be authenticated either.
    a.wait_rejections(Rejection::BadMac, 1).await;
    // That is told to people, and to nobody else.
    let refused = Input::Refused { peer: B, differs: Mismatch::Key };
    assert_eq!((a.told(), b.told()), (vec![refused], Vec::new()));
}

#[tokio::test]
async fn a_recording_is_refused_and_worthless_after_a_restart() {
    let settings = pair(1);
    let front = reserve_port();
    let mut seen_by_a = settings.clone();
    seen_by_a.nodes[1].links[0] = front;
    let back = settings.nodes[1].links[0];
    let mut records = recorder(front, back).await;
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
    // The first request asked for the boot; the second is the one that was applied.
    let _asked = records.recv().await.unwrap();
    let applied = records.recv().await.unwrap();
    b.told();

    let heard = say(back, &applied).await;
    assert!(heard.contains("403") && heard.contains("replay"), "{heard}");
    assert_eq!(b.stats.rejections(Rejection::Replay), 1);
    assert_eq!(b.told(), []);

    b.transport.shutdown().await;
    drop(b);
    let mut b = Node::start(seen_from(&settings, B, 0xbb)).await;
    let heard = say(back, &applied).await;
    assert!(heard.contains("409") && heard.contains("x-vipward-mac"), "{heard}");
    assert!(heard.contains(&BootId(0xbb).to_string()), "{heard}");
    // Not even the connection counts as the peer's.
    assert_eq!(b.told(), []);
}

#[tokio::test]
async fn json_that_cannot_be_read_is_refused_even_with_a_good_mac() {
    let settings = pair(1);
    let to = settings.listen[0];
    let mut a = Node::start(settings).await;
    // A term that elections do not reach would be kept for ever.
    let absurd = String::from_utf8(beat_body()).unwrap();
    let absurd = absurd.replace("\"ceiling\":100", "\"ceiling\":9007199254740992");
    let bodies: [&[u8]; 5] = [b"", b"{", b"[1]", br#"{"send":"seven"}"#, absurd.as_bytes()];
    for (sequence, body) in (1..).zip(bodies) {
        let heard = say(to, &forge(&from_b(sequence), "/v1/heartbeat", body)).await;
        assert!(heard.contains("400") && heard.contains("x-vipward-mac"), "{heard}");
        a.wait_rejections(Rejection::Malformed, sequence).await;
    }
    let requests = a.told().into_iter().filter(|input| matches!(input, Input::Request { .. }));
    assert_eq!(requests.count(), 0);
}

#[tokio::test]
async fn a_second_machine_of_a_name_is_refused_and_told_to_the_core() {
    // Given a node that says that it is `b`, and listens where the list does not have `b`,
    let settings = pair(1);
    let to = settings.listen[0];
    let mut a = Node::start(settings.clone()).await;
    let elsewhere = vec![None, Some("10.9.8.7:7400".to_owned())];
    let names = super::super::wire::Names { at: elsewhere, me: B, ..settings.names() };
    let body = super::super::wire::encode_request(&heartbeat(1), &names).unwrap();
    // when it speaks,
    let heard = say(to, &forge(&from_b(1), "/v1/heartbeat", &body)).await;
    // then it is refused as a stranger, and the core hears where it is, and nothing that it says.
    assert!(heard.contains("403") && heard.contains("stranger"), "{heard}");
    a.wait_rejections(Rejection::Stranger, 1).await;
    let told = a.told();
    assert!(told.contains(&Input::Twin { peer: B, at: "10.9.8.7:7400".into() }), "{told:?}");
    assert!(!told.iter().any(|input| matches!(input, Input::Request { .. })), "{told:?}");
}

#[tokio::test]
async fn an_answer_that_says_more_than_any_vipward_is_none() {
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
    // Only the second is heard.
    let (_, answer) = a.wait_answer().await;
    let Answer::Heartbeat(answer) = answer else { panic!("{answer:?}") };
    assert_eq!(answer.ceiling, Term((1 << 53) - 1));
}

#[tokio::test]
async fn garbage_does_not_bring_it_down() {
    let settings = pair(1);
    let to = settings.listen[0];
    let mut a = Node::start(settings).await;
    let mut random = Random::new(42);
    let good = forge(&from_b(1), "/v1/heartbeat", &beat_body());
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
        drop(say_open(to, &bytes).await);
    }
    drop(a.told());
    let _peer = say_open(to, &forge(&from_b(10_000), "/v1/heartbeat", &beat_body())).await;
    a.wait(|input| matches!(input, Input::Request { .. }).then_some(())).await;
}

#[tokio::test]
async fn a_slow_stranger_is_hung_up() {
    let settings = pair(1);
    let to = settings.listen[0];
    let _a = Node::start(settings).await;
    let mut slow = say_open(to, b"POST /v1/vote HTTP/1.1\r\n").await;
    // A byte now and then does not help.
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

/// Memory of this process, in bytes.
fn resident() -> usize {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap();
    let pages: usize = statm.split(' ').nth(1).unwrap().parse().unwrap();
    pages * 4096
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_get_through_a_crowd_of_strangers_that_costs_little() {
    let settings = Settings { timeouts: NO_TIMEOUTS, ..pair(1) };
    let to = settings.listen[0];
    let kill = process_of(settings.clone());
    let b = Node::start(seen_from(&settings, B, 0xb)).await;
    b.transport.send(A, &heartbeat(1));
    let mut b = b;
    b.wait_answer().await;
    let before = resident();

    // Each sends the longest head, the longest body but its end, and stays.
    let mut crowd = Vec::new();
    let path = "/v1/heartbeat?".to_owned() + &"x".repeat(14_000);
    let raw = forge(&from_b(1), &path, &vec![b' '; 65_536]);
    for index in 0..1_000u64 {
        let Ok(mut stream) = TcpStream::connect(to).await else { continue };
        let _ = timeout(Duration::from_millis(50), stream.write_all(&raw[..raw.len() - 1])).await;
        crowd.push(stream);
        if index % 100 == 0 {
            b.transport.send(A, &heartbeat(index + 2));
            b.wait_answer().await;
        }
    }
    let cost = resident().saturating_sub(before);
    println!("1,000 connections with 64 KiB each cost {} KiB", cost / 1024);
    assert!(cost < 16 << 20, "{cost}");

    // The listen queue is served in order, at a speed that depends on the machine. Wait until the server has closed
    // all but the newest strangers, so that the next step tests the quota and not that speed.
    for mut stream in crowd.drain(..crowd.len().saturating_sub(100)) {
        let end = timeout(TEST_TIMEOUT, stream.read(&mut [0])).await.expect("it is closed");
        assert!(matches!(end, Ok(0) | Err(_)), "{end:?}");
    }

    // A peer that reconnects gets in with its first heartbeat, although new strangers have just filled the quota.
    b.transport.shutdown().await;
    let mut b = Node::start(seen_from(&settings, B, 0xbb)).await;
    for _ in 0..100 {
        crowd.push(TcpStream::connect(to).await.unwrap());
    }
    b.transport.send(A, &heartbeat(1));
    b.wait_answer().await;
    assert_eq!(b.stats.lost_heartbeats(A, LinkId(0)), 0);
    kill();
}

fn process_of(settings: Settings) -> impl FnOnce() {
    super::links::process(settings)
}

#[tokio::test]
async fn a_peers_connection_stays_while_it_speaks_and_is_closed_when_it_is_quiet() {
    let settings = pair(1);
    let (to, idle) = (settings.listen[0], settings.timeouts.idle());
    let _a = Node::start(settings).await; // Its core answers nothing, which is said in time.
    let mut stream = TcpStream::connect(to).await.unwrap();
    let mut heard = [0; 4096];
    let mut spoke = tokio::time::Instant::now();
    for (sequence, pause) in [(1, Duration::ZERO), (2, idle / 2)] {
        tokio::time::sleep(pause).await;
        spoke = tokio::time::Instant::now();
        stream.write_all(&forge(&from_b(sequence), "/v1/heartbeat", &beat_body())).await.unwrap();
        let read = timeout(TEST_TIMEOUT, stream.read(&mut heard)).await.unwrap().unwrap();
        assert!(heard[..read].starts_with(b"HTTP/1.1 503"));
    }
    let end = timeout(idle + TEST_TIMEOUT, stream.read(&mut heard)).await.expect("it is closed");
    assert_eq!(end.unwrap(), 0);
    assert!(spoke.elapsed() >= idle, "closed after {:?}", spoke.elapsed());
}
