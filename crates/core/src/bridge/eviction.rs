//! Finds the connections that are between requests, so that their clients can leave a failing node (rule: eviction).
//!
//! The traffic may be encrypted, so the only evidence is its direction, timing and volume.
//!
//! For a reset, the load balancer must have read everything and sent the last data, and one of these conditions must
//! hold:
//!
//! - The connection has been idle for 2 s, and no outgoing connection has waited for a response since the client's last
//!   data. That exception spares a request that was followed only by a TLS session ticket or an HTTP/2 control frame.
//! - Two samples have each found a new request and its response. Traffic that is 256 times larger in one direction is a
//!   download or an upload instead.
//!
//! A port without a listener is exempt, because its load balancer is stopping gracefully.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use vipward_faults::fault;

use super::ConnectionSample;

/// A response is over after this time without data. nginx's `limit_rate` pauses a download for about one second.
const IDLE_PERIOD: Duration = Duration::from_secs(2);
/// A request to a backend may belong to any client whose last data arrived within this time of it.
const PROXY_DELAY: Duration = Duration::from_millis(100);
/// A client that is never idle is reset after this many exchanges. One alone may be flow control in a slow download.
const MAX_EXCHANGES: u8 = 2;
/// Traffic that is more one-sided than this is a download or an upload, with HTTP/2's flow control in the other direction.
const MAX_EXCHANGE_RATIO: u64 = 256;
/// A busy client acknowledges a response only with its next request. This much data is sent ahead of the reset.
const MAX_IN_FLIGHT_BYTES: u32 = 8 << 10;

/// A connection's totals at its last response, and its number of consecutive exchanges of requests and responses.
#[derive(Clone, Copy, Debug)]
struct History {
    read: u64,
    written: u64,
    exchanges: u8,
}

/// Compares successive samples of a failing node's connections.
#[derive(Clone, Debug, Default)]
pub struct Eviction {
    clients: BTreeMap<u64, History>,
}

impl Eviction {
    /// Records a sample, and returns the IDs of the `clients` to reset. `outgoing` are the connections that this host has
    /// opened, which include those to backends.
    pub fn observe(
        &mut self,
        clients: &[ConnectionSample],
        outgoing: &[ConnectionSample],
    ) -> Vec<u64> {
        let unanswered = outgoing.iter().filter(|it| it.has_sent_last());
        let backend_requests: BTreeSet<Duration> = unanswered.map(|it| it.sent_ago).collect();

        let previous = std::mem::take(&mut self.clients);
        let mut evicted = Vec::new();
        for client in clients {
            let mut history =
                previous.get(&client.id).copied().unwrap_or_else(|| History::new(client));

            if is_answered(client) {
                history.on_response(client);
                let is_unused = is_idle(client) && !awaits_backend(client, &backend_requests);
                if is_unused || history.is_busy() {
                    evicted.push(client.id);
                }
            }
            self.clients.insert(client.id, history);
        }
        evicted
    }
}

impl History {
    fn new(client: &ConnectionSample) -> Self {
        Self { read: client.read, written: client.written, exchanges: 0 }
    }

    fn on_response(&mut self, client: &ConnectionSample) {
        let read = client.read.saturating_sub(self.read);
        let written = client.written.saturating_sub(self.written);
        if read == 0 {
            return;
        }

        let exchanges =
            if is_transfer(read, written) { 0 } else { self.exchanges.saturating_add(1) };
        *self = Self { exchanges, ..Self::new(client) };
    }

    #[fault(BusyClientsStay = false)]
    fn is_busy(&self) -> bool {
        self.exchanges >= MAX_EXCHANGES
    }
}

#[fault(PendingRequestsEvicted = true)]
fn is_answered(client: &ConnectionSample) -> bool {
    client.is_accepted
        && client.unread == 0
        && client.undelivered <= MAX_IN_FLIGHT_BYTES
        && client.has_sent_last()
}

#[fault(IdleClientsStay = false)]
fn is_idle(client: &ConnectionSample) -> bool {
    client.undelivered == 0 && client.sent_ago >= IDLE_PERIOD
}

/// A pending request looks answered if a TLS session ticket or an HTTP/2 control frame has followed it.
#[fault(BackendRequestsIgnored = false)]
fn awaits_backend(client: &ConnectionSample, backend_requests: &BTreeSet<Duration>) -> bool {
    let age = client.received_ago;
    let similar_ages = age.saturating_sub(PROXY_DELAY)..=age.saturating_add(PROXY_DELAY);
    backend_requests.range(similar_ages).next().is_some()
}

#[fault(TransfersEvicted = false)]
fn is_transfer(read: u64, written: u64) -> bool {
    read.max(written) > read.min(written).saturating_mul(MAX_EXCHANGE_RATIO)
}
