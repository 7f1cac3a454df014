//! Tests a pool with handshakes that its servers' programs never see, at a limited rate.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use vipward_discovery::Pool;
use vipward_host::site::is_local_error;
use vipward_sys::socket::knock;

use super::names::Names;
use super::traffic::Traffic;

/// The limit on a node's handshakes per second.
pub(super) const MAX_RATE: u32 = 20;
/// A handshake fails if its first SYN is lost.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the first server may take before the others are tried too.
const HEAD_START: Duration = Duration::from_millis(100);

/// The sender of a node's handshakes. Clones share the rate limit.
#[derive(Clone)]
pub(super) struct Handshakes {
    /// When the next handshake may begin.
    next: Arc<Mutex<Instant>>,
    traffic: Arc<Traffic>,
    names: Names,
}

/// The result of testing a pool.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Reachability {
    Reached(SocketAddr),
    /// Every handshake has ended with an error, such as a refusal.
    Rejected,
    /// No handshake has succeeded, and at least one has timed out.
    Silent,
    Unknown,
}

impl Reachability {
    pub(super) fn is_failure(self) -> bool {
        matches!(self, Self::Rejected | Self::Silent)
    }
}

impl Handshakes {
    pub(super) fn new() -> Self {
        Self {
            next: Arc::new(Mutex::new(Instant::now())),
            traffic: Arc::default(),
            names: Names::new(),
        }
    }

    /// Like [`Self::test`], but a silent server that is still sending data is not lost. Its accept queue may merely be full.
    /// A server that refuses connections is lost, even while it finishes its last responses.
    pub(super) async fn test_backends(&self, pool: &Pool) -> Reachability {
        let result = self.test(pool).await;
        let is_busy =
            result == Reachability::Silent && self.traffic.is_sending(&pool.servers).await;
        if is_busy { Reachability::Unknown } else { result }
    }

    /// Tries the known addresses. If none responds, a name may have new ones, so the names are looked up only then.
    pub(super) async fn test(&self, pool: &Pool) -> Reachability {
        let known = self.try_servers(&pool.servers).await;
        if let Reachability::Reached(_) = known {
            return known;
        }

        let (mut addresses, are_all_resolved) = self.names.resolve(&pool.named_servers).await;
        addresses.retain(|address| !pool.servers.contains(address));
        let is_complete = known.is_failure() && are_all_resolved && !pool.has_untestable_server;

        match self.try_servers(&addresses).await {
            Reachability::Rejected | Reachability::Silent if !is_complete => Reachability::Unknown,
            Reachability::Rejected => known,
            result @ (Reachability::Reached(_) | Reachability::Silent | Reachability::Unknown) => {
                result
            }
        }
    }

    /// Tries the servers until one responds, beginning with the first.
    async fn try_servers(&self, servers: &[SocketAddr]) -> Reachability {
        let Some((first, others)) = servers.split_first() else {
            return Reachability::Rejected;
        };
        self.await_turn().await;

        let attempt = |server: SocketAddr| async move {
            if server != *first {
                sleep(HEAD_START).await;
                self.await_turn().await;
            }
            (server, timeout(HANDSHAKE_TIMEOUT, knock(server)).await)
        };
        let mut attempts: FuturesUnordered<_> =
            [first].into_iter().chain(others).copied().map(attempt).collect();

        let (mut is_unknown, mut is_silent) = (false, false);
        while let Some((server, result)) = attempts.next().await {
            match result {
                Ok(Ok(())) => return Reachability::Reached(server),
                Ok(Err(error)) => is_unknown |= is_local_error(&error),
                Err(_) => is_silent = true,
            }
        }
        if is_unknown {
            Reachability::Unknown
        } else if is_silent {
            Reachability::Silent
        } else {
            Reachability::Rejected
        }
    }

    async fn await_turn(&self) {
        let mut next = self.next.lock().await;
        sleep_until(*next).await;
        *next = Instant::now() + Duration::from_secs(1) / MAX_RATE;
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::{TcpListener, TcpSocket, TcpStream};
    use vipward_test_support::reserve_port;

    use super::Reachability::{Reached, Rejected, Silent, Unknown};
    use super::*;

    #[tokio::test]
    async fn a_pool_is_unreachable_only_if_all_of_its_servers_are_known_to_be() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (open, closed) = (listener.local_addr().unwrap(), reserve_port());

        for (servers, has_untestable_server, expected) in [
            (vec![closed, open], false, Reached(open)),
            (vec![open], true, Reached(open)),
            (vec![closed], false, Rejected),
            (vec![closed], true, Unknown),
        ] {
            let pool = Pool { servers, has_untestable_server, ..Pool::default() };
            assert_eq!(Handshakes::new().test(&pool).await, expected, "{pool:?}");
        }
    }

    #[tokio::test]
    async fn a_named_server_is_tested_at_its_current_address() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (open, closed) = (listener.local_addr().unwrap(), reserve_port());

        // An address resolves to itself, and an empty name to nothing, without a DNS server.
        for (earlier, host, port, expected) in [
            (vec![], "127.0.0.1".to_owned(), open.port(), Reached(open)),
            (vec![closed], "127.0.0.1".to_owned(), open.port(), Reached(open)),
            (vec![], closed.ip().to_string(), closed.port(), Rejected),
            (vec![closed], String::new(), open.port(), Unknown),
        ] {
            let pool =
                Pool { servers: earlier, named_servers: vec![(host, port)], ..Pool::default() };
            assert_eq!(Handshakes::new().test(&pool).await, expected, "{pool:?}");
        }
    }

    #[tokio::test]
    async fn a_server_that_keeps_sending_is_lost_only_if_it_refuses_connections() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let listener = socket.listen(0).unwrap();
        let pool = Pool { servers: vec![listener.local_addr().unwrap()], ..Pool::default() };
        let _client = TcpStream::connect(pool.servers[0]).await.unwrap();
        let (mut stream, _) = listener.accept().await.unwrap();
        // Otherwise the last write could arrive late.
        stream.set_nodelay(true).unwrap();
        let _fills_the_queue = TcpStream::connect(pool.servers[0]).await.unwrap();

        let handshakes = Handshakes::new();
        let mut test_while_sending = async || {
            let sending = async {
                while stream.write_all(b"event").await.is_ok() {
                    sleep(Duration::from_millis(20)).await;
                }
            };
            tokio::select! {
                biased;
                () = sending => unreachable!(),
                result = handshakes.test_backends(&pool) => result,
            }
        };
        assert_eq!(test_while_sending().await, Unknown);
        assert_eq!(handshakes.test_backends(&pool).await, Silent);

        drop(listener);
        assert_eq!(test_while_sending().await, Rejected);
    }

    #[tokio::test]
    async fn concurrent_tests_share_the_rate_limit() {
        let (handshakes, started) = (Handshakes::new(), Instant::now());
        let pool = Pool { servers: vec![reserve_port()], ..Pool::default() };

        futures_util::future::join_all((0..=MAX_RATE).map(|_| handshakes.test(&pool))).await;
        assert!(started.elapsed() >= Duration::from_secs(1));
    }
}
