use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use vipward_core::{RoleName, Status};

use super::document::tests::{document, status};
use super::*;

const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// A mock daemon that replies with `status`, or never replies to status requests.
fn handle(status: Option<Status>) -> DaemonHandle {
    let (requests, mut asked) = mpsc::channel(8);
    tokio::spawn(async move {
        let mut unanswered = Vec::new();
        while let Some(ask) = asked.recv().await {
            match (ask, &status) {
                (AdminRequest::Status { reply, .. }, Some(status)) => {
                    let _ = reply.send(document(status));
                }
                (AdminRequest::Command { order, by, reply }, _) => {
                    assert!(!by.is_empty());
                    let outcome = match order {
                        OperatorCommand::Switchover(order) => match order.to.as_deref() {
                            Some("lb-b") => Ok("lb-b leads web".to_owned()),
                            Some(_) | None => Err("no eligible successor".to_owned()),
                        },
                        OperatorCommand::Maintenance(order) => Ok(format!("{order:?}")),
                        OperatorCommand::Admit(order) => Ok(format!("{order:?}")),
                        OperatorCommand::Bootstrap(order) => Ok(format!("{order:?}")),
                        OperatorCommand::LvsDrain(order) => Ok(format!("{order:?}")),
                        OperatorCommand::Drill(order) => Ok(format!("{order:?}")),
                    };
                    let _ = reply.send(outcome);
                }
                // tests/binary and tests/sync use the real daemon.
                (
                    AdminRequest::Reload(_)
                    | AdminRequest::Sync { .. }
                    | AdminRequest::LocalProbes { .. }
                    | AdminRequest::Unloaded { .. },
                    _,
                ) => {}
                (AdminRequest::Diff { node, reply, .. }, _) => {
                    let _ = reply.send(Err(format!("{node} is not heard")));
                }
                (AdminRequest::Explain { group, reply }, _) => {
                    let group = group.unwrap_or_default();
                    let _ = reply.send(Err(format!("no group is named {group:?}")));
                }
                (AdminRequest::Journals { since, reply }, _) => {
                    let _ = reply.send(Ok(vec![format!("{since:?}")]));
                }
                (AdminRequest::Moves { reply }, _) => {
                    let _ = reply.send(Arc::default());
                }
                (AdminRequest::Drills { reply }, _) => {
                    let _ = reply.send(serde_json::value::to_raw_value(&[(); 0]).unwrap());
                }
                (AdminRequest::Signals { reply }, _) => {
                    let (node, mode) = ("lb-a".to_owned(), "watch".to_owned());
                    let _ = reply.send(SignalsDocument {
                        node,
                        mode,
                        signals: Vec::new(),
                        warnings: Vec::new(),
                    });
                }
                (AdminRequest::Tuning { .. }, _) => {} // Never answered, as if the event loop hung.
                (AdminRequest::Check { reply }, _) => {
                    let _ = reply.send(CheckReport::default());
                }
                (ask @ AdminRequest::Divert { .. }, _) => unanswered.push(ask),
                (ask @ AdminRequest::Status { .. }, None) => unanswered.push(ask),
            }
        }
    });

    let events: EventSource = Arc::new(|query| {
        if query.since.as_deref() == Some("yesterday") {
            return Err(EventQueryError("yesterday is no time".to_owned()));
        }
        let (lines, reader) = mpsc::channel(8);
        let after = query.after.as_deref().and_then(|id| id.strip_prefix('n')?.parse().ok());
        let (follow, after) = (query.follow, after.unwrap_or(0));
        tokio::spawn(async move {
            for seq in after + 1..=2_u64 {
                let line = format!("{{\"seq\":{seq}}}");
                let _ = lines.send((format!("n{seq}"), Arc::from(line))).await;
            }
            if follow {
                lines.closed().await;
            }
        });
        Ok(reader)
    });

    let live = tokio::sync::watch::Sender::new(Arc::from(""));
    let documents = live.clone();
    tokio::spawn(async move {
        loop {
            documents.send_replace("{}".into());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });

    let metrics: MetricsSource = Arc::new(|| Box::pin(async { "vipward_term 1\n".to_owned() }));
    DaemonHandle { requests, events, metrics, live, subscriber_added: Arc::default() }
}

fn hosts() -> AllowedHosts {
    AllowedHosts::new(&["lb-a"], &[])
}

/// Starts a read-only server, sends one request and returns the whole response.
async fn ask(status: Option<Status>, request: &str) -> String {
    ask_as("localhost", status, request).await
}

/// Like `ask`, with a different host name.
async fn ask_as(host: &str, status: Option<Status>, request: &str) -> String {
    let listener = bind_tcp("127.0.0.1:0".parse().unwrap()).await.unwrap();
    let address = listener.local_addr().unwrap();
    let stop = CancellationToken::new();
    let server = tokio::spawn(serve_tcp(
        listener,
        public_routes(handle(status), hosts()),
        stop.clone(),
        || {},
    ));

    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("{request}\r\nHost: {host}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    let all = stream.read_to_end(&mut answer);
    tokio::time::timeout(TEST_TIMEOUT, all).await.unwrap().unwrap();

    stop.cancel();
    server.await.unwrap();
    String::from_utf8(answer).unwrap()
}

async fn get(status: Option<Status>, path: &str) -> String {
    ask(status, &format!("GET {path} HTTP/1.1")).await
}

#[tokio::test]
async fn health_and_readiness() {
    assert!(get(Some(status()), "/healthz").await.starts_with("HTTP/1.1 200"));
    let unready = get(Some(status()), "/readyz").await;
    assert!(unready.starts_with("HTTP/1.1 503") && unready.contains("no credentials"), "{unready}");
    let good = Status { preflight_problems: Vec::new(), ..status() };
    assert!(get(Some(good), "/readyz").await.starts_with("HTTP/1.1 200"));
    // The event loop hangs.
    assert!(get(None, "/healthz").await.starts_with("HTTP/1.1 503"));
    assert!(get(None, "/v1/status").await.starts_with("HTTP/1.1 503"));
}

#[tokio::test]
async fn an_unknown_host_name_can_access_only_the_health_routes() {
    for path in ["/", "/v1/status", "/v1/moves", "/v1/events", "/v1/live", "/metrics"] {
        let request = format!("GET {path} HTTP/1.1");
        let answer = ask_as("evil.example:7401", Some(status()), &request).await;
        assert!(answer.starts_with("HTTP/1.1 403"), "{path}: {answer}");
        assert!(answer.contains(r#""evil.example:7401" is not allowed"#), "{answer}");
    }
    for (path, code) in [("/healthz", 200), ("/readyz", 503), ("/v1/groups/web/master", 200)] {
        let answer = ask_as("evil.example", Some(status()), &format!("GET {path} HTTP/1.1")).await;
        assert!(answer.starts_with(&format!("HTTP/1.1 {code}")), "{path}: {answer}");
    }
    assert!(ask_as("lb-a:7401", Some(status()), "GET /v1/status HTTP/1.1").await.contains(" 200 "));
}

#[tokio::test]
async fn the_master_answers_for_its_group() {
    let role = |role, lease| {
        let mut status = status();
        status.groups[0].role = role;
        status.groups[0].lease_left = Duration::from_millis(lease);
        Some(status)
    };

    for (status, code, shown) in [
        (role(RoleName::Master, 5_000), 200, "master"),
        (role(RoleName::Master, 0), 200, "holding"),
        (role(RoleName::Holding, 0), 200, "holding"),
        (role(RoleName::Backup, 0), 503, "backup"),
        (role(RoleName::Candidate, 0), 503, "candidate"),
        (role(RoleName::None, 0), 503, "none"),
    ] {
        let answer = get(status, "/v1/groups/web/master").await;
        assert!(answer.starts_with(&format!("HTTP/1.1 {code}")), "{answer}");
        assert!(answer.contains(&format!("x-vipward-role: {shown}\r\n")), "{answer}");
    }

    // With "release", a different node may own the addresses, so a master without a lease stops serving.
    let mut released = role(RoleName::Holding, 0).unwrap();
    released.groups[0].on_isolation = vipward_core::OnIsolation::Release;
    let answer = get(Some(released), "/v1/groups/web/master").await;
    assert!(answer.starts_with("HTTP/1.1 503"), "{answer}");

    let unknown = get(Some(status()), "/v1/groups/mail/master").await;
    assert!(unknown.starts_with("HTTP/1.1 404"), "{unknown}");
}

#[tokio::test]
async fn status_metrics_and_page() {
    let answer = get(Some(status()), "/v1/status").await;
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    assert!(head.contains("application/json"), "{head}");
    assert_eq!(serde_json::from_str::<StatusDocument>(body).unwrap(), document(&status()));
    let answer = get(Some(status()), "/metrics").await;
    assert!(answer.contains("text/plain; version=0.0.4") && answer.ends_with("vipward_term 1\n"));
    let page = get(Some(status()), "/").await;
    assert!(page.contains("content-security-policy: default-src 'none'"));
    let (_, page) = page.split_once("\r\n\r\n").unwrap();
    assert!(page.contains("<meta charset=\"utf-8\">"));
    assert!(!page.contains("innerHTML") && !page.contains("http://") && !page.contains("https://"));
}

#[tokio::test]
async fn the_public_port_is_read_only() {
    for request in [
        "POST /v1/switchover HTTP/1.1",
        "POST /v1/bootstrap HTTP/1.1",
        "POST /v1/reload HTTP/1.1",
        "POST /v1/status HTTP/1.1",
        "DELETE /v1/events HTTP/1.1",
        "GET /v1/check HTTP/1.1",
        "GET /nothing HTTP/1.1",
        "nonsense",
    ] {
        let answer = ask(Some(status()), request).await;
        assert!(answer.starts_with("HTTP/1.1 4"), "{request}: {answer}");
    }
}

#[tokio::test]
async fn idle_connections_do_not_block_requests() {
    let listener = bind_tcp("127.0.0.1:0".parse().unwrap()).await.unwrap();
    let address = listener.local_addr().unwrap();
    let stop = CancellationToken::new();
    let closed = Arc::new(std::sync::atomic::AtomicU32::new(0));
    let count = Arc::clone(&closed);
    let count = move || {
        count.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    };
    tokio::spawn(serve_tcp(
        listener,
        public_routes(handle(Some(status())), hosts()),
        stop.clone(),
        count,
    ));

    let mut silent = Vec::new();
    for _ in 0..300 {
        silent.push(TcpStream::connect(address).await.unwrap());
    }

    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n").await.unwrap();
    let mut answer = [0; 15];
    tokio::time::timeout(TEST_TIMEOUT, stream.read_exact(&mut answer)).await.unwrap().unwrap();
    assert_eq!(&answer, b"HTTP/1.1 200 OK");
    assert!(closed.load(std::sync::atomic::Ordering::Relaxed) >= 230);

    // A connection that has sent a request may stay idle longer than one that has not.
    let mut last = silent.pop().unwrap();
    let end = tokio::time::timeout(TEST_TIMEOUT, last.read(&mut answer)).await.unwrap();
    assert!(matches!(end, Ok(0) | Err(_)), "{end:?}");

    let second = b"GET /healthz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    stream.write_all(second).await.unwrap();
    let mut rest = String::new();
    tokio::time::timeout(TEST_TIMEOUT, stream.read_to_string(&mut rest)).await.unwrap().unwrap();
    assert!(rest.contains("HTTP/1.1 200 OK"), "no second response: {rest}");
    stop.cancel();
}

#[tokio::test]
async fn events_are_server_sent() {
    let listener = bind_tcp("127.0.0.1:0".parse().unwrap()).await.unwrap();
    let address = listener.local_addr().unwrap();
    let stop = CancellationToken::new();
    tokio::spawn(serve_tcp(listener, public_routes(handle(None), hosts()), stop.clone(), || {}));

    let text = until(address, "", "id: n2\ndata: {\"seq\":2}\n\n").await;
    assert!(text.contains("content-type: text/event-stream"), "{text}");
    assert!(text.contains("id: n1\ndata: {\"seq\":1}\n\n"), "{text}");

    // A reconnecting client sends its last event ID, and receives the later events.
    let text = until(address, "Last-Event-ID: n1\r\n", "id: n2\ndata: {\"seq\":2}\n\n").await;
    assert!(!text.contains("id: n1\n"), "{text}");

    // A client that is up to date receives only keep-alives.
    let text = until(address, "Last-Event-ID: n2\r\n", ":\n\n").await;
    assert!(!text.contains("data:"), "{text}");

    let text = until(address, "Last-Event-ID: x\r\n", "id: n2\n").await;
    assert!(text.contains("id: n1\n"), "{text}");

    let wrong = get(None, "/v1/events?since=yesterday").await;
    assert!(wrong.starts_with("HTTP/1.1 400") && wrong.contains("no time"), "{wrong}");
    stop.cancel();
}

/// Reads server-sent events until `wanted` appears, and returns all received text.
async fn until(address: SocketAddr, header: &str, wanted: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("GET /v1/events HTTP/1.1\r\nHost: localhost\r\n{header}\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut text = String::new();
    while !text.contains(wanted) {
        let mut bytes = [0; 1024];
        let read =
            tokio::time::timeout(TEST_TIMEOUT, stream.read(&mut bytes)).await.unwrap().unwrap();
        assert!(read > 0, "{text}");
        text.push_str(std::str::from_utf8(&bytes[..read]).unwrap());
    }
    text
}

#[tokio::test]
async fn stalled_event_readers_use_little_memory_and_block_no_other_client() {
    // Given an endless journal that counts the lines sent to each reader,
    let taken: Arc<Mutex<Vec<u64>>> = Arc::default();
    let events: EventSource = Arc::new({
        let taken = Arc::clone(&taken);
        move |_| {
            let (lines, reader) = mpsc::channel(8);
            let taken = Arc::clone(&taken);
            let place = taken.lock().unwrap().len();
            taken.lock().unwrap().push(0);
            tokio::spawn(async move {
                let line: Arc<str> = "x".repeat(1000).into();
                for seq in 1.. {
                    if lines.send((String::new(), Arc::clone(&line))).await.is_err() {
                        taken.lock().unwrap()[place] = 0; // The reader is gone.
                        return;
                    }
                    taken.lock().unwrap()[place] = seq;
                }
            });
            Ok(reader)
        }
    });

    // Not over TCP, where the kernel disconnects such readers after 10 s, possibly before the test has ended.
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("admin.sock");
    let socket = bind_unix(&path).await.unwrap();
    let stop = CancellationToken::new();
    let handle = DaemonHandle { events, ..handle(Some(status())) };
    tokio::spawn(serve_unix(socket, public_routes(handle, hosts()), stop.clone()));
    let ask = || async {
        let mut stream = tokio::net::UnixStream::connect(&path).await.unwrap();
        stream.write_all(b"GET /v1/events HTTP/1.1\r\nHost: localhost\r\n\r\n").await.unwrap();
        stream
    };

    // when some do not read,
    let mut lazy = Vec::new();
    for _ in 0..31 {
        lazy.push(ask().await);
    }
    let all = |taken: &[u64]| taken.len() == 31 && taken.iter().all(|lines| *lines > 0);
    let mut before = Vec::new();
    let quiet = async {
        // until their socket buffers are full,
        loop {
            let now = taken.lock().unwrap().clone();
            if all(&now) && now == before {
                return;
            }
            before = now;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, quiet).await.unwrap();

    // then the daemon buffers little: most of the data is in the kernel.
    assert!(taken.lock().unwrap().iter().all(|lines| *lines < 2_000), "{taken:?}");

    // An active reader is served as usual, and a reader beyond the limit is refused.
    let mut busy = ask().await;
    let mut bytes = vec![0; 1 << 20];
    let mut read = 0;
    while read < 4 << 20 {
        read += tokio::time::timeout(TEST_TIMEOUT, busy.read(&mut bytes)).await.unwrap().unwrap();
    }
    let mut refused = ask().await;
    let length = refused.read(&mut bytes).await.unwrap();
    let text = String::from_utf8_lossy(&bytes[..length]).into_owned();
    assert!(text.starts_with("HTTP/1.1 503") && text.contains("too many streams"), "{text}");

    // Readers that disconnect free their slots.
    drop(lazy);
    let room = async {
        while taken.lock().unwrap().iter().filter(|lines| **lines > 0).count() > 1 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, room).await.unwrap();
    stop.cancel();
}

/// Starts an operators' server and returns a client of it.
async fn operators(path: &Path, status: Option<Status>, stop: &CancellationToken) -> Client {
    let socket = bind_unix(path).await.unwrap();
    tokio::spawn(serve_unix(socket, operator_routes(handle(status)), stop.clone()));
    Client::new(path)
}

#[tokio::test]
async fn operators_send_queries_and_commands() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("run/admin.sock");
    let stop = CancellationToken::new();
    let client = operators(&path, Some(status()), &stop).await;
    let mode = std::fs::metadata(&path).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o660);

    assert_eq!(client.status().await.unwrap(), document(&status()));
    assert_eq!(client.check().await.unwrap(), CheckReport::default());
    assert_eq!(client.metrics().await.unwrap(), "vipward_term 1\n");
    let switchover = |to: &str| {
        let (group, to) = ("web".to_owned(), Some(to.to_owned()));
        OperatorCommand::Switchover(SwitchoverCommand {
            group,
            to,
            accept_drift: false,
            force: false,
        })
    };
    assert_eq!(client.order(&switchover("lb-b")).await.unwrap(), "lb-b leads web");
    let refused = client.order(&switchover("lb-c")).await.unwrap_err();
    assert_eq!((refused.to_string().as_str(), refused.exit_code()), ("no eligible successor", 1));
    for order in [
        OperatorCommand::Maintenance(MaintenanceCommand {
            node: Some("lb-b".to_owned()),
            on: true,
        }),
        OperatorCommand::Admit(AdmitCommand { node: "lb-b".to_owned() }),
        OperatorCommand::Bootstrap(BootstrapCommand {}),
        OperatorCommand::LvsDrain(super::LvsDrainCommand {
            server: "10.0.2.11".to_owned(),
            drain: true,
            force: true,
        }),
    ] {
        let told = client.order(&order).await.unwrap();
        assert!(format!("{order:?}").contains(&told), "{told}");
    }
    let refused = client.diff("lb b?").await.unwrap_err();
    assert_eq!((refused.to_string().as_str(), refused.exit_code()), ("lb b? is not heard", 1));

    let mut lines = client.events(&EventQuery::default()).await.unwrap();
    assert_eq!(lines.next().await.unwrap().as_deref(), Some(r#"{"seq":1}"#));
    assert_eq!(lines.next().await.unwrap().as_deref(), Some(r#"{"seq":2}"#));
    assert_eq!(lines.next().await.unwrap(), None);
    let since = Some("yesterday".to_owned());
    let wrong = client
        .events(&EventQuery { since, follow: true, ..EventQuery::default() })
        .await
        .err()
        .unwrap();
    assert_eq!((wrong.to_string().as_str(), wrong.exit_code()), ("yesterday is no time", 1));

    // A daemon that goes away ends a stream with an error.
    let mut lines =
        client.events(&EventQuery { follow: true, ..EventQuery::default() }).await.unwrap();
    let _ = lines.next().await.unwrap();
    let _ = lines.next().await.unwrap();
    stop.cancel();
    let gone = tokio::time::timeout(TEST_TIMEOUT, lines.next()).await.unwrap().unwrap_err();
    assert_eq!(gone.exit_code(), 3);
}

#[tokio::test]
async fn an_unreachable_daemon_has_its_own_exit_code() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("admin.sock");
    let missing = Client::new(&path).status().await.unwrap_err();
    assert_eq!(missing.exit_code(), 3);
    assert!(missing.to_string().contains("admin.sock"), "{missing}");
    // A stale socket.
    drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
    assert_eq!(Client::new(&path).status().await.unwrap_err().exit_code(), 3);
    // The next start replaces the socket. That daemon's event loop hangs.
    let stop = CancellationToken::new();
    let client = operators(&path, None, &stop).await;
    assert_eq!(client.status().await.unwrap_err().exit_code(), 3);
    // A second daemon is refused.
    assert!(matches!(bind_unix(&path).await, Err(AdminError::InUse(_))));
    stop.cancel();
}

#[tokio::test]
async fn a_socket_replaces_no_file_and_is_removed_with_its_daemon() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("admin.sock");
    std::fs::write(&path, "precious").unwrap();
    assert!(matches!(bind_unix(&path).await, Err(AdminError::NotASocket(_))));
    std::fs::remove_file(&path).unwrap();
    let socket = bind_unix(&path).await.unwrap();
    drop(socket);
    assert!(!path.exists());
    let long = dir.path().join("x".repeat(120));
    let refused = bind_unix(&long).await.unwrap_err().to_string();
    assert!(refused.contains("admin.socket"), "{refused}");
}

#[tokio::test]
async fn oversized_requests_and_excess_streams_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("admin.sock");
    let stop = CancellationToken::new();
    let client = operators(&path, Some(status()), &stop).await;
    let order = SwitchoverCommand {
        group: "x".repeat(100_000),
        to: None,
        accept_drift: false,
        force: false,
    };
    let order = OperatorCommand::Switchover(order);
    assert_eq!(client.order(&order).await.unwrap_err().exit_code(), 1);

    // Streams beyond the limit are refused, but other requests still work.
    let query = EventQuery { follow: true, ..EventQuery::default() };
    let mut streams = Vec::new();
    for _ in 0..32 {
        streams.push(client.events(&query).await.unwrap());
    }
    assert!(client.events(&query).await.is_err());
    assert!(client.status().await.is_ok());
    stop.cancel();
}

#[tokio::test]
async fn a_port_in_use_is_named() {
    let taken = bind_tcp("127.0.0.1:0".parse().unwrap()).await.unwrap();
    let address = taken.local_addr().unwrap();
    let refused = bind_tcp(address).await.unwrap_err().to_string();
    assert!(
        refused.contains(&address.to_string()) && refused.contains("admin.listen"),
        "{refused}"
    );
}

#[tokio::test]
async fn the_socket_path_may_have_the_maximum_length() {
    let dir = tempfile::tempdir().unwrap();
    let padding = "a".repeat(107 - dir.path().as_os_str().len() - "/s/".len());
    let stop = CancellationToken::new();

    for name in [format!("s/{padding}"), format!("{padding}/s")] {
        let client = operators(&dir.path().join(name), Some(status()), &stop).await;
        client.status().await.unwrap();
    }
    stop.cancel();
}
