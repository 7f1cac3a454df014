//! Finds out whether a server that completes no handshake still sends data to this host.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use vipward_core::Timestamp;
use vipward_sys::clock;
use vipward_sys::sock_diag::SockDiag;

/// A server counts as silent after this time without data.
const SILENCE: Duration = Duration::from_millis(500);
/// Tests share a listing for this long, because it visits every socket of the host.
const LISTING_PERIOD: Duration = Duration::from_millis(200);
/// The kernel counts in ticks of up to 10 ms.
const TOLERANCE: Duration = Duration::from_millis(20);

/// For each remote address that has recently sent data, the time of its last data.
type Arrivals = BTreeMap<SocketAddr, Timestamp>;

/// The last listing of this host's connections, with its time.
#[derive(Default)]
pub(super) struct Traffic(Mutex<Option<(Timestamp, Arrivals)>>);

impl Traffic {
    /// Whether any of the servers keeps sending. Data that arrived before this call may precede a loss, and does not count.
    pub(super) async fn is_sending(&self, servers: &[SocketAddr]) -> bool {
        let began = clock::now();
        let Some(last) = self.last_arrival(servers).await else { return false };

        sleep((last + SILENCE).left(clock::now()).max(LISTING_PERIOD)).await;
        self.last_arrival(servers).await.is_some_and(|last| last > began + TOLERANCE)
    }

    async fn last_arrival(&self, servers: &[SocketAddr]) -> Option<Timestamp> {
        let mut listing = self.0.lock().await;
        if listing.as_ref().is_none_or(|(at, _)| clock::now().since(*at) >= LISTING_PERIOD) {
            let at = clock::now();
            // Without the listing, the handshake alone decides.
            let arrivals = spawn_blocking(list).await.ok().and_then(Result::ok).unwrap_or_default();
            *listing = Some((at, arrivals));
        }

        let (_, arrivals) = listing.as_ref()?;
        servers.iter().filter_map(|server| arrivals.get(server)).max().copied()
    }
}

fn list() -> std::io::Result<Arrivals> {
    let now = clock::now();
    let connections =
        SockDiag::open()?.connections(|it| it.packets_in > 0 && it.received_ago < SILENCE)?;

    let mut arrivals = Arrivals::new();
    for connection in connections {
        let last = arrivals.entry(connection.remote).or_default();
        *last = (now - connection.received_ago).max(*last);
    }
    Ok(arrivals)
}
