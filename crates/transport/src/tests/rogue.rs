//! Fetches from a peer that has the cluster key but violates the protocol. Each must fail within bounded time and
//! memory.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use vipward_manifest::{EntryName, Hash};

use super::super::auth::Mac;
use super::super::fetch::FetchLimits;
use super::manifests::{entry, file, limits};
use super::*;

/// Chooses the rogue peer's response, given the request's path and the number of earlier requests.
type Behaviour = fn(&str, usize) -> RogueResponse;

enum RogueResponse {
    /// A response with this status and body, and a valid MAC.
    Signed(u16, Vec<u8>),
    /// A manifest page with a valid MAC.
    Page { digest: u8, start: usize, names: Vec<EntryName>, more: bool },
    /// Raw bytes, which need not be valid HTTP.
    Raw(Vec<u8>),
    /// A signed response that is sent slowly, one byte at a time.
    Dribble,
    /// No response; the connection stays open.
    Nothing,
}

fn page(digest: u8, start: usize, names: &[&str], more: bool) -> RogueResponse {
    RogueResponse::Page {
        digest,
        start,
        names: names.iter().map(|name| file(name)).collect(),
        more,
    }
}

/// Builds a raw HTTP response with a valid MAC.
fn signed(status: u16, body: &[u8], request: &Mac) -> Vec<u8> {
    let mac = Keys::parse(KEY).unwrap().sign_response(status, body, request).encode();
    let length = body.len();
    let head =
        format!("HTTP/1.1 {status} x\r\nx-vipward-mac: {mac}\r\ncontent-length: {length}\r\n\r\n");
    [head.as_bytes(), body].concat()
}

/// Starts a mock of node `b` that responds according to `behaviour`. Returns its request counter.
async fn rogue(at: SocketAddr, behaviour: Behaviour) -> Arc<AtomicUsize> {
    let listener = TcpListener::bind(at).await.unwrap();
    let request_count = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&request_count);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(misbehave(stream, behaviour, Arc::clone(&counter)));
        }
    });
    request_count
}

async fn misbehave(stream: TcpStream, behaviour: Behaviour, request_count: Arc<AtomicUsize>) {
    let mut stream = Keys::parse(KEY).unwrap().tls.accept(stream).await.unwrap();
    loop {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            let Ok(byte) = stream.read_u8().await else { return };
            head.push(byte);
        }
        let head = String::from_utf8(head).unwrap();
        let path = head.split(' ').nth(1).unwrap();
        let mac = head.lines().find_map(|line| line.strip_prefix("x-vipward-mac: ")).unwrap();
        let mac = Mac::decode(mac.as_bytes()).unwrap();
        let number = request_count.fetch_add(1, Ordering::Relaxed);
        let bytes = match behaviour(path, number) {
            RogueResponse::Signed(status, body) => signed(status, &body, &mac),
            RogueResponse::Page { digest, start, names, more } => {
                let entries: Vec<_> = names.into_iter().map(|name| (name, entry(1, 0))).collect();
                let body = serde_json::json!(
                    {"digest": Hash([digest; 32]), "start": start, "entries": entries, "more": more}
                );
                signed(200, body.to_string().as_bytes(), &mac)
            }
            RogueResponse::Raw(bytes) => bytes,
            RogueResponse::Dribble => {
                let whole = signed(200, &vec![b' '; 60_000], &mac);
                for byte in whole {
                    if stream.write_u8(byte).await.is_err() {
                        return;
                    }
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
                return;
            }
            RogueResponse::Nothing => return std::future::pending().await,
        };
        if stream.write_all(&bytes).await.is_err() || stream.flush().await.is_err() {
            return;
        }
    }
}

/// The `start` parameter of a page request.
fn start_of(path: &str) -> usize {
    path.rsplit_once("start=").map_or(0, |(_, start)| start.parse().unwrap())
}

/// Fetches the manifest from a rogue peer. Returns the error, the number of requests and the elapsed time.
async fn fetch(behaviour: Behaviour) -> (FetchErrorKind, usize, Duration) {
    fetch_within(limits(), behaviour).await
}

async fn fetch_within(
    limits: FetchLimits,
    behaviour: Behaviour,
) -> (FetchErrorKind, usize, Duration) {
    let test_timeout = limits.total + TEST_TIMEOUT;
    let settings = pair(1);
    let request_count = rogue(settings.nodes[1].links[0], behaviour).await;
    let a = Node::start(settings).await;
    let fetcher = a.transport.fetcher().with_limits(limits);
    let began = tokio::time::Instant::now();
    let error = timeout(test_timeout, fetcher.fetch_manifest(B)).await.unwrap().unwrap_err();
    let message = error.to_string();
    assert!(message.starts_with("cannot fetch the manifest of b: "), "{message}");
    assert!(!message.contains('\n') && message.len() < 300, "{message}");
    (error.problem, request_count.load(Ordering::Relaxed), began.elapsed())
}

#[tokio::test]
async fn malformed_page_of_peers_file_list_gives_specific_error() {
    let cases: [(Behaviour, &str); 13] = [
        (|_, _| page(1, 0, &["/b", "/a"], false), "out of order"),
        (|_, _| page(1, 0, &["/a", "/a"], false), "out of order"),
        (|_, _| page(1, 0, &["/a", "/b"], false), "does not match the entries"),
        (|path, _| page(1, start_of(path), &["/a"], true), "out of order"),
        (|_, _| page(1, 0, &["/a"], true), "starts at the wrong offset"),
        (|path, _| page(1, start_of(path), &[], true), "other than the last is empty"),
        (|path, n| page(n as u8, start_of(path), &["/a"], true), "different manifests"),
        (
            |_, _| RogueResponse::Signed(200, b"\x00\xff garbage".to_vec()),
            "invalid body for this path",
        ),
        (
            |_, _| RogueResponse::Signed(200, br#"{"digest":"x"}"#.to_vec()),
            "invalid body for this path",
        ),
        (
            |_, _| {
                let body = r#"{"digest":"zz","start":0,"entries":[],"more":false}"#;
                RogueResponse::Signed(200, body.into())
            },
            "64 hexadecimal digits",
        ),
        (
            |_, _| RogueResponse::Signed(200, "[".repeat(60_000).into_bytes()),
            "invalid body for this path",
        ),
        (|_, _| RogueResponse::Signed(204, Vec::new()), "status 204"),
        (|_, _| RogueResponse::Signed(409, br#"{"boot":"1"}"#.to_vec()), "status 409"),
    ];

    for (index, (behaviour, expected)) in cases.into_iter().enumerate() {
        let (problem, request_count, _) = fetch(behaviour).await;
        let FetchErrorKind::InvalidResponse(what) = &problem else {
            panic!("case {index}: {problem:?}")
        };
        assert!(what.contains(expected), "case {index}: {what}");
        assert!(request_count <= 2, "case {index}: asked {request_count} times");
    }
}

#[tokio::test]
async fn peer_is_reported_unreachable_if_its_responses_cannot_be_verified() {
    let cases: [Behaviour; 5] = [
        |_, _| RogueResponse::Raw(b"\x16\x03\x01 no HTTP\r\n\r\n".to_vec()),
        |_, _| RogueResponse::Raw(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}".to_vec()),
        // A valid MAC, but for a different request.
        |_, _| RogueResponse::Raw(signed(200, b"{}", &Mac::decode(UNRELATED_MAC).unwrap())),
        |_, _| {
            RogueResponse::Raw(b"HTTP/1.1 200 OK\r\ncontent-length: 99999999999\r\n\r\n".to_vec())
        },
        // The peer reports a different boot ID in every response, as if it kept restarting.
        |_, n| RogueResponse::Signed(409, format!(r#"{{"boot":"{n:032x}"}}"#).into_bytes()),
    ];
    for (index, behaviour) in cases.into_iter().enumerate() {
        let (problem, request_count, _) = fetch(behaviour).await;
        assert!(matches!(problem, FetchErrorKind::Unreachable(_)), "case {index}: {problem:?}");
        assert!(request_count <= 4, "case {index}: asked {request_count} times");
    }
}

/// The MAC of a request that was never made.
const UNRELATED_MAC: &[u8] = b"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=";

#[tokio::test]
async fn fetches_from_slow_or_unresponsive_peers_time_out() {
    let request = Duration::from_millis(400);
    for behaviour in [(|_, _| RogueResponse::Dribble) as Behaviour, |_, _| RogueResponse::Nothing] {
        let (problem, request_count, took) =
            fetch_within(FetchLimits { request, ..limits() }, behaviour).await;
        assert_eq!(problem, FetchErrorKind::Unreachable("no response within 400ms".into()));
        assert_eq!(request_count, 2);
        assert!(took >= request * 2, "{took:?}");
    }
    // If the peer always responds that it is busy, the fetch retries until its total timeout.
    let settings = pair(1);
    let busy: Behaviour = |_, _| RogueResponse::Signed(429, QueryRefusal::Busy.body());
    rogue(settings.nodes[1].links[0], busy).await;
    let a = Node::start(settings).await;
    let total = Duration::from_millis(200);
    let fetcher = a.transport.fetcher().with_limits(FetchLimits { total, ..limits() });
    let error = fetcher.fetch_manifest(B).await.unwrap_err();
    assert_eq!(error.problem, FetchErrorKind::TimedOut(total));
}

#[tokio::test]
async fn fetch_stops_at_the_size_limits_if_a_peer_sends_an_endless_file_list() {
    // An endless series of valid pages, with 200 entries each.
    let (problem, request_count, _) = fetch(|path, _| {
        let start = start_of(path);
        let names: Vec<String> = (start..start + 200).map(|it| format!("/{it:09}")).collect();
        page(1, start, &names.iter().map(String::as_str).collect::<Vec<_>>(), true)
    })
    .await;
    assert_eq!(problem, FetchErrorKind::TooLarge("20,100 entries"));
    assert_eq!(request_count, 101);
    let (problem, request_count, _) = fetch(|path, _| {
        let start = start_of(path);
        page(1, start, &[&format!("/{start:060000}")], true)
    })
    .await;
    assert_eq!(problem, FetchErrorKind::TooLarge("8 MiB"));
    assert!(request_count <= 140, "{request_count}");
}

#[tokio::test]
async fn malformed_chunk_of_fetched_file_gives_specific_error() {
    fn part(offset: u64, total: u64, content: &str) -> RogueResponse {
        let body = serde_json::json!({"offset": offset, "total": total, "content": content});
        RogueResponse::Signed(200, body.to_string().into_bytes())
    }
    fn offset_of(path: &str) -> u64 {
        path.rsplit_once("offset=").unwrap().1.parse().unwrap()
    }
    let wrong = |text: &str| FetchErrorKind::InvalidResponse(text.into());
    let cases: [(Behaviour, FetchErrorKind); 7] = [
        (|path, _| part(offset_of(path), 9, ""), wrong("a part other than the last is empty")),
        (|_, _| part(0, 9, "YWJj"), wrong("a part starts at the wrong offset")),
        (|_, _| part(0, 2, "YWJj"), wrong("the content is longer than its declared length")),
        (
            |path, n| part(offset_of(path), 9 + n as u64, "YWJj"),
            wrong("two parts declare different total lengths"),
        ),
        (|_, _| part(0, u64::MAX, "YWJj"), FetchErrorKind::TooLarge("16 MiB")),
        (|_, _| part(0, 3, "not base64!"), wrong("the content is not valid base64")),
        (|_, _| RogueResponse::Signed(404, b"{}".to_vec()), FetchErrorKind::Unserved),
    ];
    for (index, (behaviour, problem)) in cases.into_iter().enumerate() {
        let settings = pair(1);
        rogue(settings.nodes[1].links[0], behaviour).await;
        let a = Node::start(settings).await;
        let fetcher = a.transport.fetcher().with_limits(limits());
        let name = file("/etc/\u{1b}[31m");
        let error = fetcher.fetch_entry(B, &name, Hash([1; 32])).await.unwrap_err();
        assert_eq!(error.problem, problem, "case {index}");
        // File names come from peers, so terminal control characters in them are escaped.
        assert!(error.to_string().contains(r"the file /etc/\u{1b}[31m"), "{error}");
    }
}
