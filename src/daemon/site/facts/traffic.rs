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

/// For each remote address that has recently sent data, the time since then.
type Silences = BTreeMap<SocketAddr, Duration>;

/// The last listing of this host's connections, with its time.
#[derive(Default)]
pub(super) struct Traffic(Mutex<Option<(Timestamp, Silences)>>);

impl Traffic {
    /// Whether any of the servers keeps sending. Data that arrived just before a loss does not count.
    pub(super) async fn is_sending(&self, servers: &[SocketAddr]) -> bool {
        let Some(silence) = self.shortest_silence(servers).await else { return false };

        sleep(SILENCE.saturating_sub(silence).max(LISTING_PERIOD)).await;
        self.shortest_silence(servers).await.is_some()
    }

    async fn shortest_silence(&self, servers: &[SocketAddr]) -> Option<Duration> {
        let mut listing = self.0.lock().await;
        if listing.as_ref().is_none_or(|(at, _)| clock::now().since(*at) >= LISTING_PERIOD) {
            let at = clock::now();
            // Without the listing, the handshake alone decides.
            let silences = spawn_blocking(list).await.ok().and_then(Result::ok).unwrap_or_default();
            *listing = Some((at, silences));
        }

        let (_, silences) = listing.as_ref()?;
        servers.iter().filter_map(|server| silences.get(server)).min().copied()
    }
}

fn list() -> std::io::Result<Silences> {
    // The kernel counts in ticks of up to 10 ms.
    let is_recent = |ago: Duration| ago + Duration::from_millis(20) < SILENCE;
    let connections =
        SockDiag::open()?.connections(|it| it.packets_in > 0 && is_recent(it.received_ago))?;

    let mut silences = Silences::new();
    for connection in connections {
        let silence = silences.entry(connection.remote).or_insert(SILENCE);
        *silence = connection.received_ago.min(*silence);
    }
    Ok(silences)
}
