//! Silent connections, whose FIN tells a peer's exit from a firewall's resets (rule: crash evidence).
//!
//! A node keeps one on each link to each peer. It opens the connection with one authenticated request, which names the
//! peer's process, and then sends only TCP keepalives. **The accepting daemon never closes the connection while its
//! core is running**, so a FIN comes only from its exit. If it must get rid of the connection, it sends a reset.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_util::either::Either;
use tokio_util::sync::{CancellationToken, DropGuard};
use vipward_core::{BootId, Input, LinkId, NodeId};

use super::endpoint::{Endpoint, lock};
use super::exchange::{self, Target};
use super::link::Link;
use super::tls::Stream;

/// The path of the request that turns its connection into a silent one.
pub(super) const PATH: &str = "/v1/silent";

/// The HTTP status of the response, "Switching Protocols", after which hyper leaves the connection open.
pub(super) const STATUS: u16 = 101;

/// The time allowed for connecting and for the request.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);

/// The least time between two attempts. An attempt is a request, so it can cause one in the opposite direction.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// The interval between keepalives. They keep the connection in the firewalls' tables, and reveal that the other end
/// has lost it. Until it is replaced, a crash is detected only by the heartbeat timeout.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps a silent connection on `link`, and reports each FIN to the core. Runs until it is dropped.
pub(super) async fn keep_open(endpoint: &Endpoint, link: &Link) {
    let Some(contact) = endpoint.contact(link.peer) else { return };
    loop {
        // Only a request of the peer causes a further attempt, so a peer that is down gets none.
        let requested = contact.requested.notified();

        if let Some(boot) = endpoint.boot_for_silent_connection(link.peer) {
            tokio::select! {
                biased;
                () = watch(endpoint, link, boot) => {}
                // The peer's host may have restarted without closing the connection.
                () = contact.replaced(boot) => {}
            }
            sleep(RETRY_DELAY).await;
        }

        requested.await;
    }
}

/// Opens a silent connection with the peer's process `boot`, and waits for its end.
async fn watch(endpoint: &Endpoint, link: &Link, boot: BootId) {
    let Ok(Some(mut stream)) = timeout(OPEN_TIMEOUT, Box::pin(open(endpoint, link, boot))).await
    else {
        return;
    };

    if stream.read_u8().await.is_err_and(|error| error.kind() == io::ErrorKind::UnexpectedEof) {
        endpoint.send_input(Input::SilentConnectionClosed { peer: link.peer, boot });
    }
}

async fn open(endpoint: &Endpoint, link: &Link, boot: BootId) -> Option<TcpStream> {
    let (stream, _) = link.open().await.ok()?;
    let (mut sender, connection) = exchange::handshake(stream).await.ok()?;
    let (envelope, keys) = (link.envelope(Some(boot))?, endpoint.keys());

    let request = async move {
        let target = Target::upgrade(PATH);
        let reply = exchange::exchange(&mut sender, &keys, &envelope, &target, Bytes::new()).await;
        reply.is_ok_and(|reply| reply.status == STATUS)
    };
    let (true, Ok(parts)) = tokio::join!(request, connection.without_shutdown()) else {
        return None;
    };

    let stream = without_tls(parts.io.into_inner());
    let keepalive =
        TcpKeepalive::new().with_time(KEEPALIVE_INTERVAL).with_interval(KEEPALIVE_INTERVAL);
    SockRef::from(&stream).set_tcp_keepalive(&keepalive).ok()?;
    Some(stream)
}

/// The silent connections that peers have opened: the latest for each peer and link. Dropping an entry ends it.
#[derive(Debug, Default)]
pub(super) struct AcceptedConnections(Mutex<HashMap<(NodeId, LinkId), DropGuard>>);

impl AcceptedConnections {
    /// Holds `stream` until the peer ends or replaces it, or until the last stage of shutdown.
    pub(super) fn hold(&self, endpoint: &Arc<Endpoint>, of: (NodeId, LinkId), stream: Stream) {
        let replaced = CancellationToken::new();
        lock(&self.0).insert(of, replaced.clone().drop_guard());

        let (mut stream, closed) = (without_tls(stream), endpoint.closed.clone());
        drop(endpoint.runtime.spawn(async move {
            tokio::select! {
                biased;
                () = closed.cancelled() => return,
                () = replaced.cancelled() => {}
                _ = stream.read_u8() => {}
            }
            // This daemon is still running, so the peer must get a reset instead of a FIN.
            if let Err(error) = SockRef::from(&stream).set_linger(Some(Duration::ZERO)) {
                tracing::debug!(%error, "cannot reset a silent connection");
            }
        }));
    }
}

#[cfg(test)]
impl AcceptedConnections {
    pub(super) fn count(&self) -> usize {
        lock(&self.0).len()
    }

    pub(super) fn reset_all(&self) {
        lock(&self.0).clear();
    }
}

fn without_tls(stream: Stream) -> TcpStream {
    match stream {
        Either::Left(stream) => stream,
        Either::Right(stream) => match *stream {
            tokio_rustls::TlsStream::Client(stream) => stream.into_inner().0,
            tokio_rustls::TlsStream::Server(stream) => stream.into_inner().0,
        },
    }
}
