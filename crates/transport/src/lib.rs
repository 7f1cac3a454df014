//! Communication between nodes: authenticated HTTP over keep-alive connections, in both directions.
//!
//! ```text
//!             Transport::send ──> link.rs: per peer and link, connections used in rotation (pool.rs)
//!   core                             │ exchange.rs: one request, one authenticated response
//!    ▲  ▲                            ▼
//!    │  └── Input::Answer ──── HTTP between nodes ────┐
//!    │                                               ▼
//!    └── Input::Request <── receive.rs: MAC, boot, sequence <── server.rs, admission.rs
//!         (Transport::answer returns by the same route)
//!
//!   main runtime: Fetcher (fetch.rs, reassembly.rs) ── HTTP ──> receive.rs ──> queries.rs
//!                                                                                │ bounded queue
//!                                                                                ▼
//!                                                   main runtime: answers the IncomingQuery
//! ```
//!
//! * Vote requests of many groups are batched (`vote_queue.rs`) and answered individually (`vote_stream.rs`,
//!   `streaming.rs`), so no group waits for another group or for a connection.
//! * `tls.rs` encrypts all connections if TLS is configured. Otherwise, `key_tls.rs` encrypts those that carry files
//!   or event logs. The protocol inside is the same.
//! * `silent.rs` keeps one idle connection on each link, which the peer closes only by exiting.
//! * `auth.rs` signs and verifies messages, `header.rs` and `wire/` encode them, and `replay_window.rs` rejects
//!   replays.
//! * Everything runs as small tasks on the runtime in which [`bind`] was called, which should be a dedicated
//!   current-thread runtime (the heartbeat thread). No task blocks, each has a deadline, and every queue is bounded:
//!   a message that does not fit is dropped, as if lost on the network.
//! * Configuration manifests and file contents bypass the core and cost the heartbeat thread no more than heartbeats
//!   do. The main runtimes at both ends read, encode and sign them.
//! * This crate makes no election decisions. It reports observations to the core: responses, refused connections,
//!   peers' boot IDs and the number of open connections.

mod admission;
mod auth;
mod endpoint;
mod exchange;
mod fetch;
mod header;
mod key_tls;
mod link;
mod link_check;
mod links;
mod pool;
mod queries;
mod reassembly;
mod receive;
mod replay_window;
mod server;
mod settings;
mod silent;
mod stats;
mod streaming;
#[cfg(test)]
mod tests;
mod tls;
pub mod tuning;
mod vote_queue;
mod vote_stream;
mod wire;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

pub use auth::{KeyError, Keys};
use endpoint::Endpoint;
pub use fetch::{FetchError, FetchErrorKind, FetchSession, Fetcher};
pub use link_check::{LinkError, LinkReport, check_links};
use links::Links;
pub use queries::IncomingQuery;
pub use reassembly::FetchedManifest;
use server::Server;
pub use settings::{MAX_NODE_IDS, NodeLinks, Settings, Timeouts};
pub use stats::{Observer, Rejection, Stats};
pub use tls::{Identity, IdentityError, Pem, Tls};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::task::TaskTracker;
use vipward_core::{Answer, Input, NodeId, Request, RequestId};
use vipward_sys::socket;
pub use wire::{MAX_CHUNK_BYTES, PeerQuery, QueryRefusal};

/// How long each stage of shutdown waits for requests and responses in flight.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(250);

/// This node's listeners and links to its peers. Dropping it closes everything immediately.
#[derive(Debug)]
pub struct Transport {
    endpoint: Arc<Endpoint>,
    server: Arc<Server>,
    links: Arc<Links>,
    /// The listener tasks and the task that reports connection counts. Shutdown ends them last.
    listeners: TaskTracker,
}

/// Why the transport could not start listening.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// Listening on an address failed.
    #[error("cannot listen on {address}: {source}; {}", remedy(.source))]
    Listen {
        /// The address that could not be bound.
        address: SocketAddr,
        /// The operating system's error.
        source: io::Error,
    },
    /// The settings contain no listen address.
    #[error("this node has no link to listen on; add one in [[nodes]]")]
    NoLinks,
}

fn remedy(error: &io::Error) -> &'static str {
    if error.kind() == io::ErrorKind::AddrInUse {
        "stop the process that uses it (another vipward?), or change this node's links"
    } else if error.kind() == io::ErrorKind::AddrNotAvailable {
        "this machine does not have that address; correct this node's links"
    } else {
        "correct this node's links"
    }
}

/// Starts listening on this node's links. Received messages are sent to `inputs`, and dropped if it is full.
///
/// # Errors
///
/// [`BindError`] if there is no listen address or one cannot be bound.
#[allow(clippy::unused_async, reason = "it requires a Tokio runtime, and may need to await later")]
pub async fn bind(
    settings: Settings,
    inputs: mpsc::Sender<Input>,
    stats: Arc<Stats>,
) -> Result<Transport, BindError> {
    if settings.listen.is_empty() {
        return Err(BindError::NoLinks);
    }

    let mut listening = Vec::new();
    for address in &settings.listen {
        let listener = socket::listen(*address, server::BACKLOG)
            .map_err(|source| BindError::Listen { address: *address, source })?;
        listening.push(listener);
    }

    let endpoint = Arc::new(Endpoint::new(&settings, inputs, stats));
    let server = Server::new(&endpoint);
    let listeners = TaskTracker::new();
    for listener in listening {
        drop(listeners.spawn(Arc::clone(&server).accept(listener)));
    }
    drop(listeners.spawn(Arc::clone(&endpoint).report_pending_counts()));

    let links = Arc::new(Links::new(&endpoint, &settings));
    Ok(Transport { endpoint, server, links, listeners })
}

impl Transport {
    /// Sends a request to a peer without waiting; delivery is not guaranteed. Votes and heartbeats are sent when the
    /// caller yields: the votes of all groups in one batch, and only the newest heartbeat, which supersedes earlier
    /// ones. A heartbeat tries one link first; other requests use every link.
    pub fn send(&self, to: NodeId, request: &Request) {
        if self.endpoint.closing.is_cancelled() {
            return;
        }
        match request {
            Request::Heartbeat(beat) => {
                if self.links.queue_heartbeat(to, beat) {
                    let (links, endpoint) = (Arc::clone(&self.links), Arc::clone(&self.endpoint));
                    let send = async move { links.send_heartbeats(&endpoint) };
                    drop(self.endpoint.exchanges.spawn_on(send, &self.endpoint.runtime));
                }
            }
            Request::Vote(_) | Request::Withdrawal(_) | Request::Operator(_) => {
                self.links.send(&self.endpoint, to, request);
            }
        }
    }

    /// Sends the core's response to the incoming request `id`.
    pub fn answer(&self, id: RequestId, answer: Answer) {
        self.server.answer(id, answer);
    }

    /// Immediately opens a new connection on every link to find out whether the peer's process is running, and its
    /// boot ID.
    pub fn probe(&self, peer: NodeId) {
        if self.endpoint.closing.is_cancelled() {
            return;
        }
        for link in self.links.to(peer).iter() {
            link.probe();
        }
    }

    /// Creates a client with which the main runtime queries peers over separate connections.
    #[must_use]
    pub fn fetcher(&self) -> Fetcher {
        Fetcher::new(&self.endpoint, &self.links)
    }

    /// Returns the queue of peers' queries, for the main runtime to answer. Before this call, and after the receiver
    /// is dropped, queries are refused with [`QueryRefusal::Unserved`].
    #[must_use]
    pub fn serve_queries(&self) -> mpsc::Receiver<IncomingQuery> {
        self.server.queries.serve()
    }

    /// Replaces the cluster keys after the key file was reloaded.
    pub fn set_keys(&self, keys: Keys) {
        self.endpoint.set_keys(keys);
    }

    /// Updates the cluster membership after a configuration reload. Node IDs do not change.
    pub fn set_nodes(&self, settings: &Settings) {
        self.endpoint.set_nodes(settings);
        self.links.set_nodes(&self.endpoint, settings);
    }

    /// Replaces the timeouts after a configuration reload.
    pub fn set_timeouts(&self, timeouts: Timeouts) {
        self.endpoint.set_timeouts(timeouts);
    }

    /// Gives requests and responses in flight up to 250 ms to finish, then closes everything. The listeners close last,
    /// because peers treat a refused connection as evidence that this node has crashed.
    pub async fn shutdown(&self) {
        self.links.send_heartbeats(&self.endpoint);
        self.endpoint.closing.cancel();
        self.links.close();
        self.server.cancel_pending();
        self.endpoint.exchanges.close();
        self.endpoint.connections.close();
        self.listeners.close();
        if timeout(SHUTDOWN_TIMEOUT, self.endpoint.exchanges.wait()).await.is_err() {
            tracing::debug!("some requests were interrupted by shutdown");
        }
        // All responses have been passed to hyper. Each connection closes after writing its last one.
        let flushed = timeout(SHUTDOWN_TIMEOUT, self.endpoint.connections.wait()).await.is_ok();
        self.endpoint.closed.cancel();
        let closed = timeout(SHUTDOWN_TIMEOUT, self.listeners.wait()).await.is_ok();
        tracing::debug!(flushed, closed, "the links are closed");
    }
}

impl Drop for Transport {
    fn drop(&mut self) {
        self.endpoint.closing.cancel();
        self.endpoint.closed.cancel();
    }
}
