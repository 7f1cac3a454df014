//! Transfers of configuration manifests (file lists with hashes) and files between correctly behaving nodes.

use std::collections::BTreeMap;
use std::sync::Mutex;

use tokio::task::JoinHandle;
use vipward_manifest::{Entry, EntryName, Hash, Manifest};

use super::super::fetch::FetchLimits;
use super::super::header::Envelope;
use super::hostile::forge_as;
use super::*;

/// A mock of the configuration manifest (file list) and file contents that a node serves to its peers.
#[derive(Default)]
pub(super) struct Store {
    pub(super) manifest: Manifest,
    /// The manifest's digest, computed on first use.
    digest: Option<Hash>,
    contents: BTreeMap<EntryName, Vec<u8>>,
    /// The number of queries answered so far.
    pub(super) request_count: usize,
}

pub(super) type SharedStore = Arc<Mutex<Store>>;

impl Store {
    pub(super) fn put(&mut self, name: &EntryName, digest: u8, content: &[u8]) {
        self.digest = None;
        self.manifest.entries.insert(name.clone(), entry(digest, content.len()));
        self.contents.insert(name.clone(), content.to_vec());
    }

    /// Answers a query from the current data, as the daemon does.
    fn answer(&mut self, request: IncomingQuery) {
        self.request_count += 1;
        match request.query.clone() {
            PeerQuery::Page { .. } => {
                let digest = *self.digest.get_or_insert_with(|| self.manifest.digest());
                request.page(&self.manifest, digest);
            }
            PeerQuery::Chunk { name, digest, offset } => match self.manifest.entries.get(&name) {
                None => request.refuse(QueryRefusal::Gone),
                Some(entry) if entry.digest_only => request.refuse(QueryRefusal::DigestOnly),
                Some(entry) if entry.digest != digest => request.refuse(QueryRefusal::Changed),
                Some(_) => {
                    let content = &self.contents[&name];
                    let offset = usize::try_from(offset).unwrap();
                    request.chunk(content.len() as u64, content.get(offset..).unwrap_or(&[]));
                }
            },
            PeerQuery::Journal { .. }
            | PeerQuery::HostMetrics
            | PeerQuery::HeartbeatStats
            | PeerQuery::Lvs { .. }
            | PeerQuery::Bridge { .. } => request.refuse(QueryRefusal::Unserved),
        }
    }
}

pub(super) fn entry(digest: u8, size: usize) -> Entry {
    Entry {
        digest: Hash([digest; 32]),
        file: None,
        size: size as u64,
        digest_only: false,
        unapplied: false,
        problem: None,
        is_denied: false,
        metadata: None,
    }
}

pub(super) fn file(name: &str) -> EntryName {
    EntryName::File(name.into())
}

/// A manifest of `count` files, whose names are padded to `length` digits.
pub(super) fn files(count: usize, length: usize) -> Manifest {
    let name = |index| file(&format!("/etc/nginx/{index:0length$}"));
    Manifest { entries: (0..count).map(|index| (name(index), entry(7, index))).collect() }
}

/// Spawns a task that answers queries from the store. Calls `before` before each response.
pub(super) fn serve(
    mut requests: mpsc::Receiver<IncomingQuery>,
    shared_store: &SharedStore,
    mut before: impl FnMut(&mut Store) + Send + 'static,
) -> JoinHandle<()> {
    let shared_store = Arc::clone(shared_store);
    tokio::spawn(async move {
        while let Some(request) = requests.recv().await {
            let mut store = shared_store.lock().unwrap();
            before(&mut store);
            store.answer(request);
        }
    })
}

/// Starts two nodes, of which `b` serves the returned store.
async fn nodes(before: impl FnMut(&mut Store) + Send + 'static) -> (Node, Node, SharedStore) {
    let settings = pair(1);
    let a = Node::start(settings.clone()).await;
    let b = Node::start(seen_from(&settings, B, 0xb)).await;
    let shared_store = SharedStore::default();
    drop(serve(b.transport.serve_queries(), &shared_store, before));
    (a, b, shared_store)
}

/// An envelope of protocol 1.1, whose queries are answered without TLS.
fn from_b(sequence: u64) -> Envelope {
    Envelope { version: (1, 1), ..super::hostile::from_b(sequence) }
}

/// The daemon's timeouts, with quick retries.
pub(super) fn limits() -> FetchLimits {
    FetchLimits { retry_delay: Duration::from_millis(2), ..FetchLimits::default() }
}

#[tokio::test]
async fn peers_file_list_is_fetched_in_pages_that_bypass_the_election_state_machine() {
    let (mut a, mut b, shared_store) = nodes(|_| {}).await;
    shared_store.lock().unwrap().manifest = files(3_000, 5);
    let fetcher = a.transport.fetcher();
    let fetched = fetcher.fetch_manifest(B).await.unwrap();
    let store = shared_store.lock().unwrap();
    assert_eq!(fetched.manifest, store.manifest);
    assert_eq!(fetched.digest, store.manifest.digest());
    println!("3,000 entries came in {} pages", store.request_count);
    assert!(store.request_count > 3);
    // The election state machine receives no pages, only the peer's boot ID, which the first request obtained.
    let inputs = a.drain_inputs();
    assert!(
        matches!(inputs[..], [Input::BootAnswered { peer: B, boot: BootId(0xb), .. }]),
        "{inputs:?}"
    );
    let only_the_connection = |input: &Input| matches!(input, Input::Connections { open: 1, .. });
    assert!(b.drain_inputs().iter().all(only_the_connection));
    for reason in Rejection::ALL {
        assert_eq!(a.stats.rejections(reason) + b.stats.rejections(reason), 0, "{reason:?}");
    }
}

#[tokio::test]
async fn files_of_any_length_are_fetched_over_one_connection() {
    let (a, mut b, shared_store) = nodes(|_| {}).await;
    let mut session = a.transport.fetcher().session(B);
    let long = "/etc/nginx/".to_owned() + &"ä".repeat(2_000);
    let lengths =
        [0, 1, MAX_CHUNK_BYTES - 1, MAX_CHUNK_BYTES, MAX_CHUNK_BYTES + 1, 5 * MAX_CHUNK_BYTES];
    for (index, length) in lengths.into_iter().enumerate() {
        let name = if index == 0 { file(&long) } else { EntryName::Command(format!("c {index}")) };
        let content: Vec<u8> = (0..=u8::MAX).cycle().take(length).collect();
        shared_store.lock().unwrap().put(&name, 1, &content);
        assert_eq!(session.entry(&name, Hash([1; 32])).await.unwrap(), content, "{length}");
    }
    assert_eq!(session.manifest().await.unwrap().manifest, shared_store.lock().unwrap().manifest);
    // Every chunk except an entry's last has the maximum size.
    assert_eq!(shared_store.lock().unwrap().request_count, 1 + 1 + 1 + 1 + 2 + 5 + 1);
    let max_open = b.drain_inputs().iter().fold(0, |max_open, input| match input {
        Input::Connections { open, .. } => max_open.max(*open),
        _ => max_open,
    });
    assert_eq!(max_open, 1);
    drop(session);
    b.wait_connections(|open| open == 0).await;
}

#[tokio::test]
async fn fetch_of_peers_file_list_restarts_if_the_list_changes_between_pages() {
    let mut pages = 0;
    let change_once = move |store: &mut Store| {
        pages += 1;
        if pages == 3 {
            store.put(&file("/etc/nginx/added"), 9, b"");
        }
    };
    let (a, _b, shared_store) = nodes(change_once).await;
    shared_store.lock().unwrap().manifest = files(3_000, 5);
    let fetcher = a.transport.fetcher().with_limits(limits());
    let fetched = fetcher.fetch_manifest(B).await.unwrap();
    assert_eq!(fetched.manifest.entries.len(), 3_001);
    assert_eq!(fetched.manifest, shared_store.lock().unwrap().manifest);

    let always =
        |store: &mut Store| store.put(&file("/etc/nginx/added"), store.request_count as u8, b"");
    let (a, _b, shared_store) = nodes(always).await;
    shared_store.lock().unwrap().manifest = files(3_000, 5);
    let fetcher = a.transport.fetcher().with_limits(limits());
    let error = fetcher.fetch_manifest(B).await.unwrap_err();
    assert_eq!(error.problem, FetchErrorKind::Changed);
    assert!(error.to_string().starts_with("cannot fetch the manifest of b: it keeps changing"));
}

#[tokio::test]
async fn peer_refuses_to_send_a_file_that_changed_is_missing_or_is_shared_only_as_a_hash() {
    let changing = file("/etc/nginx/changing");
    let (name, mut chunks) = (changing.clone(), 0);
    let before = move |store: &mut Store| {
        chunks += 1;
        if chunks == 2 {
            store.put(&name, 2, &[1; 100]);
        }
    };
    let (a, _b, shared_store) = nodes(before).await;
    shared_store.lock().unwrap().put(&changing, 1, &[0; 2 * MAX_CHUNK_BYTES]);
    let mut secret = entry(1, 0);
    secret.digest_only = true;
    shared_store.lock().unwrap().manifest.entries.insert(file("/etc/nginx/key"), secret);
    let fetcher = a.transport.fetcher().with_limits(limits());
    for (name, problem) in [
        (changing, FetchErrorKind::Changed),
        (file("/etc/nginx/gone"), FetchErrorKind::Gone),
        (file("/etc/nginx/key"), FetchErrorKind::DigestOnly),
        (file(&"ä".repeat(5_000)), FetchErrorKind::TooLarge("the maximum name length")),
    ] {
        let error = fetcher.fetch_entry(B, &name, Hash([1; 32])).await.unwrap_err();
        assert_eq!(error.problem, problem, "{error}");
    }
    assert_eq!(shared_store.lock().unwrap().request_count, 4);
}

#[tokio::test]
async fn fetch_of_file_list_fails_if_no_task_on_the_peer_answers_the_request() {
    let settings = pair(1);
    let a = Node::start(settings.clone()).await;
    let b = Node::start(seen_from(&settings, B, 0xb)).await;
    let fetcher = a.transport.fetcher().with_limits(limits());
    let problem = async || fetcher.fetch_manifest(B).await.unwrap_err().problem;
    // The fetch fails if the peer has not opened its query channel, drops the query, or has closed the channel.
    assert_eq!(problem().await, FetchErrorKind::Unserved);
    let mut requests = b.transport.serve_queries();
    let dropped = async { drop(requests.recv().await.unwrap()) };
    assert_eq!(tokio::join!(problem(), dropped).0, FetchErrorKind::Unserved);
    drop(requests);
    assert_eq!(problem().await, FetchErrorKind::Unserved);
    // There is no link to an unknown node, or to this node itself.
    let error = fetcher.fetch_manifest(NodeId(9)).await.unwrap_err();
    assert!(matches!(error.problem, FetchErrorKind::Unreachable(_)), "{error}");
    let error = fetcher.fetch_manifest(A).await.unwrap_err();
    assert!(matches!(error.problem, FetchErrorKind::Unreachable(_)), "{error}");
}

#[tokio::test]
async fn fifth_concurrent_query_from_a_peer_is_refused_until_an_earlier_one_is_answered() {
    let settings = pair(1);
    let to = settings.listen[0];
    let a = Node::start(settings.clone()).await;
    let mut requests = a.transport.serve_queries();
    let mut held = Vec::new();
    for sequence in 1..=4 {
        let raw = forge_as("GET", &from_b(sequence), "/v1/manifest", b"");
        let asking = tokio::spawn(async move { send_raw(to, &raw).await });
        held.push((asking, requests.recv().await.unwrap()));
    }
    let response = send_raw(to, &forge_as("GET", &from_b(5), "/v1/manifest", b"")).await;
    assert!(response.contains("429") && response.contains("x-vipward-mac"), "{response}");
    assert!(requests.try_recv().is_err());

    // Answering one pending query frees a slot, so a normal fetch succeeds.
    let b = Node::start(seen_from(&settings, B, 0xbb)).await;
    let fetcher = b.transport.fetcher().with_limits(limits());
    let fetched = tokio::spawn(async move { fetcher.fetch_manifest(A).await });
    let (asking, request) = held.pop().unwrap();
    request.page(&files(1, 1), files(1, 1).digest());
    assert!(asking.await.unwrap().contains("200"));
    let request = timeout(TEST_TIMEOUT, requests.recv()).await.unwrap().unwrap();
    assert_eq!((request.from, &request.query), (B, &PeerQuery::Page { of: None, start: 0 }));
    request.page(&files(1, 1), files(1, 1).digest());
    assert_eq!(fetched.await.unwrap().unwrap().manifest, files(1, 1));
}

#[tokio::test]
async fn unauthenticated_stale_and_replayed_queries_are_not_served() {
    let settings = pair(1);
    let to = settings.listen[0];
    let mut a = Node::start(settings).await;
    let mut requests = a.transport.serve_queries();

    let page = "/v1/manifest";
    let hash = Hash([1; 32]);
    let chunk = format!("/v1/manifest/entry?kind=file&name=%2Fa&digest={hash}&offset=0");
    let get = |envelope: &Envelope, path: &str| forge_as("GET", envelope, path, b"");
    let altered = |path: &str, other: &str| {
        String::from_utf8(get(&from_b(1), path)).unwrap().replace(path, other).into_bytes()
    };
    let other = |change: fn(&mut Envelope)| {
        let mut envelope = from_b(1);
        change(&mut envelope);
        get(&envelope, page)
    };
    let plain = format!("GET {page} HTTP/1.1\r\nhost: x\r\n\r\n").into_bytes();
    let refused = [
        (plain, Rejection::Malformed, "400"),
        (altered(page, "/v1/manifest?start=1"), Rejection::BadMac, "403"),
        (altered(&chunk, &chunk.replace("%2Fa", "%2Fb")), Rejection::BadMac, "403"),
        (other(|e| e.from = "c".into()), Rejection::Stranger, "403"),
        (other(|e| e.cluster = "other".into()), Rejection::WrongCluster, "403"),
        (forge_as("POST", &from_b(1), page, b""), Rejection::Malformed, "404"),
        (get(&from_b(1), "/v1/manifest/"), Rejection::Malformed, "404"),
        (forge_as("GET", &from_b(1), page, &vec![b' '; 70_000]), Rejection::Oversized, "413"),
    ];

    for (index, (raw, reason, status)) in refused.into_iter().enumerate() {
        let before = a.stats.rejections(reason);
        let response = send_raw(to, &raw).await;
        a.wait_rejections(reason, before + 1).await;
        assert!(response.contains(status) || response.is_empty(), "case {index}: {response}");
        assert!(!response.contains("x-vipward-mac"), "case {index}: {response}");
    }

    // A request without the current boot ID, or from `vipward check`, is authenticated but receives only the boot ID.
    for change in
        [|e: &mut Envelope| e.to_boot = None, |e: &mut Envelope| e.from = "b#check".into()]
    {
        let response = send_raw(to, &other(change)).await;
        assert!(response.contains(&BootId(0xa).to_string()), "{response}");
    }
    // The core receives no query, only a report that the unknown node `c` has the cluster key.
    assert_eq!(a.drain_inputs(), [Input::Stranger { name: "c".into() }]);
    assert!(requests.try_recv().is_err());

    // A sequence number is accepted only once, regardless of the request's path.
    let raw = get(&from_b(1), &chunk);
    let asking = tokio::spawn(async move { send_raw(to, &raw).await });
    let request = timeout(TEST_TIMEOUT, requests.recv()).await.unwrap().unwrap();
    request.chunk(3, b"abc");
    assert!(asking.await.unwrap().contains(r#""content":"YWJj""#));
    let beat = super::super::wire::encode_request(&heartbeat(1), &pair(1).names()).unwrap();
    for again in [
        get(&from_b(1), &chunk),
        get(&from_b(1), page),
        forge_as("POST", &from_b(1), "/v1/heartbeat", &beat),
    ] {
        let response = send_raw(to, &again).await;
        assert!(response.contains("403") && response.contains("replay"), "{response}");
    }
    // A malformed query is rejected, even from an authenticated peer.
    let response = send_raw(to, &get(&from_b(2), "/v1/manifest?start=1")).await;
    assert!(response.contains("400") && response.contains("x-vipward-mac"), "{response}");
    assert!(requests.try_recv().is_err());
}

#[tokio::test]
async fn fetch_from_peer_skips_an_unresponsive_link_and_stops_on_local_shutdown() {
    let settings = pair(2);
    let mut seen_by_a = settings.clone();
    // Link 0 accepts connections but never responds.
    let black_hole = TcpListener::bind("127.0.0.1:0").await.unwrap();
    seen_by_a.nodes[1].links[0] = black_hole.local_addr().unwrap();
    let a = Node::start(seen_by_a).await;
    let b = Node::start(seen_from(&settings, B, 0xb)).await;
    let shared_store = SharedStore::default();
    shared_store.lock().unwrap().manifest = files(3_000, 5);
    let serving = serve(b.transport.serve_queries(), &shared_store, |_| {});
    let fetcher = a.transport.fetcher().with_limits(limits());
    let fetched = fetcher.fetch_manifest(B).await.unwrap();
    assert_eq!(fetched.manifest, shared_store.lock().unwrap().manifest);

    // The peer stops answering queries. The fetch must end as soon as its own node shuts down.
    serving.abort();
    let mut requests = b.transport.serve_queries();
    let slow = fetcher.clone().with_limits(FetchLimits { request: TEST_TIMEOUT, ..limits() });
    let waiting = tokio::spawn(async move {
        let mut session = slow.session(B);
        session.entry(&file("/a"), Hash([1; 32])).await
    });
    // Link 0 is tried first but never responds. Close its listener, so that the fetch moves on without a timeout.
    drop(black_hole);
    let _held = timeout(TEST_TIMEOUT, requests.recv()).await.unwrap().unwrap();
    a.transport.shutdown().await;
    let error = timeout(TEST_TIMEOUT, waiting).await.unwrap().unwrap().unwrap_err();
    assert_eq!(error.problem, FetchErrorKind::Stopping);
    let error = fetcher.fetch_manifest(B).await.unwrap_err();
    assert_eq!(error.problem, FetchErrorKind::Stopping);
}

/// The main runtime is multi-threaded, so fetch futures must be `Send`.
#[test]
fn futures_that_fetch_from_peers_can_be_sent_between_threads() {
    fn assert_send<T: Send>(_: &T) {}
    fn check(fetcher: &Fetcher, name: &EntryName) {
        assert_send(&fetcher.fetch_manifest(B));
        assert_send(&fetcher.fetch_entry(B, name, Hash([0; 32])));
    }
    let _ = check;
}
