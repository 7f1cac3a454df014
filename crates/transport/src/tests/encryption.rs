//! The encryption of private queries with the cluster key.

use vipward_manifest::Hash;

use super::super::header::Envelope;
use super::certificates::Authority;
use super::hostile::{forge_as, from_b};
use super::manifests::{SharedStore, file, limits, serve};
use super::*;

const NAME: &str = "/etc/nginx/htpasswd";
const CONTENT: &[u8] = b"alice:secret";

/// Lets `a` fetch a file from `b`, after a heartbeat of `b`. Returns the result, and the bytes that `a` has sent.
async fn fetch(mut a: Settings, b: Settings) -> (Result<Vec<u8>, FetchError>, String) {
    let front = reserve_port();
    let mut records = recording_proxy(front, b.listen[0]).await;
    a.nodes[1].links[0] = front;
    let b = Settings { nodes: a.nodes.clone(), ..b };
    let (mut a, b) = (Node::start(a).await, Node::start(b).await);

    let store = SharedStore::default();
    store.lock().unwrap().put(&file(NAME), 1, CONTENT);
    drop(serve(b.transport.serve_queries(), &store, |_| {}));

    b.transport.send(A, &heartbeat(1));
    let stats = Arc::clone(&a.stats);
    let request = a.wait(|input| matches!(input, Input::Request { .. }).then_some(()));
    let rejection = async {
        while Rejection::ALL.iter().all(|reason| stats.rejections(*reason) == 0) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::select! { () = request => {}, () = rejection => {} }

    let fetcher = a.transport.fetcher().with_limits(limits());
    let result = fetcher.fetch_entry(B, &file(NAME), Hash([1; 32])).await;
    let sent: Vec<u8> = std::iter::from_fn(|| records.try_recv().ok()).flatten().collect();
    (result, String::from_utf8_lossy(&sent).into_owned())
}

/// The settings of `a` and `b`.
fn both() -> (Settings, Settings) {
    let settings = pair(1);
    (settings.clone(), seen_from(&settings, B, 0xb))
}

fn with_keys(settings: Settings, keys: &[&str]) -> Settings {
    Settings { keys: Keys::parse(&keys.join("\n")).unwrap(), ..settings }
}

#[tokio::test]
async fn file_is_fetched_in_clear_text_only_with_protocol_1_1() {
    for (of_a, of_b) in [(2, 2), (2, 3), (3, 2), (2, 1), (1, 2)] {
        let (a, b) = both();
        let (a, b) = (Settings { version: (1, of_a), ..a }, Settings { version: (1, of_b), ..b });
        let (result, sent) = fetch(a, b).await;

        assert_eq!(result.unwrap(), CONTENT);
        assert_eq!(sent.contains("htpasswd"), of_a.min(of_b) == 1, "1.{of_a} and 1.{of_b}");
    }
}

#[tokio::test]
async fn file_is_fetched_between_any_adjacent_steps_of_a_key_rotation() {
    let new = Keys::generate().unwrap();
    let steps: [&[&str]; 4] = [&[KEY], &[KEY, &new], &[&new, KEY], &[&new]];

    for adjacent in steps.windows(2) {
        for (of_a, of_b) in [(adjacent[0], adjacent[1]), (adjacent[1], adjacent[0])] {
            let (a, b) = both();
            let (result, sent) = fetch(with_keys(a, of_a), with_keys(b, of_b)).await;

            assert_eq!(result.unwrap(), CONTENT);
            assert!(!sent.contains("htpasswd"));
        }
    }
}

#[tokio::test]
async fn each_end_rejects_a_handshake_with_a_different_key() {
    let (own, other) = (KEY, Keys::generate().unwrap());
    let trusting = Keys::parse(&format!("{other}\n{own}")).unwrap().tls;
    let strict = Keys::parse(own).unwrap().tls;

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let connection = || async {
        let (client, server) =
            tokio::join!(TcpStream::connect(listener.local_addr().unwrap()), listener.accept());
        (client.unwrap(), server.unwrap().0)
    };

    let (client, server) = connection().await;
    let (connected, _) = tokio::join!(strict.connect(client), trusting.accept(server));
    assert!(connected.is_err());

    let (client, server) = connection().await;
    let (_, accepted) = tokio::join!(trusting.connect(client), strict.accept(server));
    assert!(accepted.is_err());
}

#[tokio::test]
async fn failed_handshake_never_falls_back_to_clear_text() {
    let (a, b) = both();
    let (result, sent) = fetch(a, with_keys(b, &[&Keys::generate().unwrap()])).await;

    assert!(result.unwrap_err().to_string().contains("compare the nodes' cluster keys"));
    assert!(!sent.contains("htpasswd"));
}

#[tokio::test]
async fn private_query_in_clear_text_is_refused_unless_it_is_signed_as_1_1() {
    let settings = pair(1);
    let to = settings.listen[0];
    let a = Node::start(settings).await;
    let mut queries = a.transport.serve_queries();
    tokio::spawn(async move {
        while let Some(query) = queries.recv().await {
            query.refuse(QueryRefusal::TooLarge);
        }
    });

    let chunk = format!("/v1/manifest/entry?kind=shared&name=&digest={}&offset=0", Hash([1; 32]));
    let mut sequences = 1..;
    for path in ["/v1/manifest", &chunk, "/v1/journal?since_ms=0&offset=0"] {
        for (minor, refusal) in [(2, QueryRefusal::Unserved), (1, QueryRefusal::TooLarge)] {
            let envelope = Envelope { version: (1, minor), ..from_b(sequences.next().unwrap()) };
            let response = send_raw(to, &forge_as("GET", &envelope, path, b"")).await;
            assert!(response.as_bytes().ends_with(&refusal.body()), "{path}: {response}");
        }
    }
}

#[tokio::test]
async fn cluster_key_replaces_a_certificate_only_where_that_is_optional() {
    let identity = Authority::new().identity("b");
    for (tls, is_served) in
        [(Tls::Preferred(Arc::clone(&identity)), true), (Tls::Required(identity), false)]
    {
        let (a, b) = both();
        let tls = tokio::sync::watch::Sender::new(tls);
        let (result, sent) = fetch(a, Settings { tls: tls.subscribe(), ..b }).await;

        assert_eq!(result.is_ok(), is_served, "{result:?}");
        assert!(!sent.contains("htpasswd"));
    }
}
