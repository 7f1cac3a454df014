//! Silent connections, whose FIN only an exit causes.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::sleep;

use super::super::admission::AUTHENTICATION_TIMEOUT;
use super::super::header::Envelope;
use super::certificates::Authority;
use super::hostile::{forge_as, from_b};
use super::*;

/// Starts `b`, and waits until `a` has a silent connection with it.
async fn start_b(settings: Settings) -> Node {
    let b = Node::start(settings).await;
    b.transport.send(A, &heartbeat(1));

    let opened = async {
        while b.transport.server.silent_connections.count() == 0 {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(TEST_TIMEOUT, opened).await.expect("the silent connection is opened");
    b
}

async fn wait_fin(node: &mut Node) -> BootId {
    node.wait(|input| match input {
        Input::SilentConnectionClosed { peer: B, boot } => Some(*boot),
        _ => None,
    })
    .await
}

/// Opens a silent connection to `to` as `b`.
async fn open_raw(to: SocketAddr, sequence: u64) -> TcpStream {
    let request =
        String::from_utf8(forge_as("POST", &from_b(sequence), "/v1/silent", b"")).unwrap();
    let request = request.replace("host: x", "host: x\r\nupgrade: vipward");

    let mut stream = TcpStream::connect(to).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    assert!(head.starts_with(b"HTTP/1.1 101"), "{}", String::from_utf8_lossy(&head));
    stream
}

#[tokio::test]
async fn exit_of_each_process_is_reported_with_and_without_tls() {
    let authority = Authority::new();
    for has_tls in [false, true] {
        let tls = |name| {
            let tls = if has_tls { Tls::Required(authority.identity(name)) } else { Tls::Off };
            tokio::sync::watch::Sender::new(tls).subscribe()
        };
        let settings = Settings { tls: tls("a"), timeouts: NO_TIMEOUTS, ..pair(1) };
        let mut a = Node::start(settings.clone()).await;

        for boot in [0xb, 0xbb] {
            let b = start_b(Settings { tls: tls("b"), ..seen_from(&settings, B, boot) }).await;
            b.transport.shutdown().await;
            assert_eq!(wait_fin(&mut a).await, BootId(boot));
        }
    }
}

#[tokio::test]
async fn running_daemon_never_sends_a_fin() {
    let settings = pair(1);
    let to = settings.listen[0];
    let mut a = Node::start(settings).await;
    let mut first = open_raw(to, 1).await;

    // Neither the deadline nor the limit of other connections applies.
    let mut flood = Vec::new();
    for _ in 0..200 {
        flood.push(TcpStream::connect(to).await.unwrap());
    }
    assert!(timeout(AUTHENTICATION_TIMEOUT * 2, first.read_u8()).await.is_err());

    // A connection that is replaced, or is not silent, gets a reset.
    let mut second = open_raw(to, 2).await;
    assert_eq!(first.read_u8().await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
    second.write_all(b"x").await.unwrap();
    assert_eq!(second.read_u8().await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);

    assert_eq!(a.drain_inputs(), [], "a silent connection does not count as open");
}

#[tokio::test]
async fn reset_is_not_reported_and_the_connection_is_replaced() {
    let settings = Settings { timeouts: NO_TIMEOUTS, ..pair(1) };
    let mut a = Node::start(settings.clone()).await;
    let b = start_b(seen_from(&settings, B, 0xb)).await;

    b.transport.server.silent_connections.reset_all();
    let replaced = async {
        for send in (2..).take_while(|_| b.transport.server.silent_connections.count() == 0) {
            b.transport.send(A, &heartbeat(send));
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TEST_TIMEOUT, replaced).await.unwrap();

    let inputs = a.drain_inputs();
    assert!(!inputs.iter().any(|input| matches!(input, Input::SilentConnectionClosed { .. })));
}

#[tokio::test]
async fn process_with_protocol_1_1_is_reported_once_and_gets_no_silent_connection() {
    let settings = pair(1);
    let (to, b) =
        (settings.listen[0], TcpListener::bind(settings.nodes[1].links[0]).await.unwrap());
    let mut a = Node::start(settings).await;

    for sequence in 1..=2 {
        let envelope = Envelope { version: (1, 1), ..from_b(sequence) };
        send_raw(to, &forge_as("GET", &envelope, "/v1/signals", b"")).await;
    }

    let mut inputs = a.drain_inputs();
    inputs.retain(|input| !matches!(input, Input::Connections { .. }));
    assert_eq!(inputs, [Input::NoSilentConnection { peer: B, boot: BootId(0xb) }]);
    assert!(timeout(Duration::from_millis(100), b.accept()).await.is_err());
}
