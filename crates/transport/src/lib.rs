//! The links between the nodes: authenticated HTTP over kept-alive connections, both ways.
//!
//! ```text
//!             Transport::send ──> link.rs: per peer and link, connections used in turn (pool.rs)
//!   core                             │ exchange.rs: one request, one authenticated answer
//!    ▲  ▲                            ▼
//!    │  └── Input::Answer ──── HTTP between nodes ────┐
//!    │                                               ▼
//!    └── Input::Request <── receive.rs: MAC, boot, sequence <── server.rs, admission.rs
//!         (Transport::answer goes back the same way)
//!
//!   main runtime: Fetcher (fetch.rs, assemble.rs) ─── HTTP ──> receive.rs ──> serve.rs
//!                                                                                │ bounded queue
//!                                                                                ▼
//!                                                   main runtime: ManifestRequest, answered there
//! ```
//!
//! * The votes of many groups travel in one request (`ballots.rs`), and are answered one by one
//!   (`votes.rs`, `parts.rs`): no group waits for another, and none for a connection.
//! * `tls.rs` encrypts the connections, where that is configured; all else is the same inside.
//! * `auth.rs` has the keys and what they sign; `header.rs` and `wire/` how it is written;
//!   `window.rs` lets each sequence number through once.
//! * Everything runs as small tasks on the runtime that [`bind`] was called in, which is to be a
//!   current-thread one of its own (the heartbeat thread). None blocks, each has a deadline, and
//!   every queue is bounded: what finds no room is lost, as on the wire.
//! * Manifests and contents never pass through the core, and cost the heartbeat thread no more
//!   than heartbeats do: the main runtimes at both ends read, write and sign them.
//! * Nothing is decided here. What was seen is told to the core: answers, refused connections,
//!   a peer's boot id, and how many connections are open.

mod admission;
mod assemble;
mod auth;
mod ballots;
mod check;
mod exchange;
mod fetch;
mod header;
mod link;
mod links;
mod parts;
mod pool;
mod receive;
mod serve;
mod server;
mod settings;
mod shared;
mod stats;
#[cfg(test)]
mod tests;
mod tls;
pub mod tuning;
mod votes;
mod window;
mod wire;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

pub use assemble::Fetched;
pub use auth::{KeyError, Keys};
pub use check::{LinkError, LinkReport, check_links};
pub use fetch::{FetchError, FetchProblem, Fetcher, Session};
use links::Links;
pub use serve::ManifestRequest;
use server::Server;
pub use settings::{NodeLinks, PLACES, Settings, Timeouts};
use shared::Endpoint;
pub use stats::{Observer, Rejection, Stats};
pub use tls::{Identity, IdentityError, Pem, Tls};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::task::TaskTracker;
use vipward_core::{Answer, Input, NodeId, Request, RequestId};
use vipward_sys::socket;
pub use wire::{Asked, MAX_CHUNK, ManifestRefusal};

/// How long the end waits for answers and requests that are under way.
const GRACE: Duration = Duration::from_millis(250);

/// The links of this node. Dropping it ends everything at once.
#[derive(Debug)]
pub struct Transport {
    shared: Arc<Endpoint>,
    server: Arc<Server>,
    links: Arc<Links>,
    /// The listeners and the helpers: they end last.
    listeners: TaskTracker,
}

/// Why the links could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// An address cannot be listened on.
    #[error("cannot listen on {address}: {source}; {}", remedy(.source))]
    Listen {
        /// Which.
        address: SocketAddr,
        /// Why.
        source: io::Error,
    },
    /// Nothing to listen on.
    #[error("this node has no link to listen on; give it one in [[nodes]]")]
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

/// Listens on this node's links. What arrives is told to `inputs`, which is never waited for.
///
/// # Errors
///
/// [`BindError`] names the address that cannot be listened on.
#[allow(clippy::unused_async, reason = "it needs a runtime around it, and may come to wait")]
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
    let shared = Arc::new(Endpoint::new(&settings, inputs, stats));
    let server = Server::new(&shared);
    let listeners = TaskTracker::new();
    for listener in listening {
        drop(listeners.spawn(Arc::clone(&server).accept(listener)));
    }
    drop(listeners.spawn(Arc::clone(&shared).tell_counts()));
    let links = Arc::new(Links::new(&shared, &settings));
    Ok(Transport { shared, server, links, listeners })
}

impl Transport {
    /// Sends a request to a peer over every link. Returns at once; it may be lost. Votes and
    /// heartbeats leave when the caller lets go of the thread: the votes of all groups together,
    /// and of heartbeats the newest, which says all that those before it did.
    pub fn send(&self, to: NodeId, request: &Request) {
        if self.shared.closing.is_cancelled() {
            return;
        }
        match request {
            Request::Heartbeat(beat) => {
                if self.links.add_beat(to, beat) {
                    let (links, shared) = (Arc::clone(&self.links), Arc::clone(&self.shared));
                    let send = async move { links.send_beats(&shared) };
                    drop(self.shared.exchanges.spawn_on(send, &self.shared.runtime));
                }
            }
            Request::Vote(_) | Request::TakeBack(_) | Request::Operator(_) => {
                self.links.send(&self.shared, to, request);
            }
        }
    }

    /// Answers a peer's request.
    pub fn answer(&self, id: RequestId, answer: Answer) {
        self.server.answer(id, answer);
    }

    /// Tries at once, on a new connection over every link, whether the peer's process is there,
    /// and in which life.
    pub fn probe(&self, peer: NodeId) {
        if self.shared.closing.is_cancelled() {
            return;
        }
        for link in self.links.to(peer).iter() {
            link.probe();
        }
    }

    /// For the main runtime: fetches the peers' manifests, on connections of its own.
    #[must_use]
    pub fn fetcher(&self) -> Fetcher {
        Fetcher::new(&self.shared, &self.links)
    }

    /// For the main runtime: what peers ask of this node's manifest from now on. Until somebody
    /// listens, and after, they are told that nobody knows it.
    #[must_use]
    pub fn serve_manifests(&self) -> mpsc::Receiver<ManifestRequest> {
        self.server.manifests.serve()
    }

    /// Replaces the keys, when the key file was read again.
    pub fn set_keys(&self, keys: Keys) {
        self.shared.set_keys(keys);
    }

    /// Replaces the nodes, when the configuration was read again: ids stay what they are.
    pub fn set_nodes(&self, settings: &Settings) {
        self.shared.set_nodes(settings);
        self.links.set_nodes(&self.shared, settings);
    }

    /// Replaces the time-outs, when the configuration was read again.
    pub fn set_timeouts(&self, timeouts: Timeouts) {
        self.shared.set_timeouts(timeouts);
    }

    /// Lets requests and answers under way end, for at most a quarter of a second, and closes
    /// everything, the listeners last: while one listens, no peer takes this node for dead.
    pub async fn shutdown(&self) {
        self.links.send_beats(&self.shared);
        self.shared.closing.cancel();
        self.links.close();
        self.server.forget_pending();
        self.shared.exchanges.close();
        self.shared.connections.close();
        self.listeners.close();
        if timeout(GRACE, self.shared.exchanges.wait()).await.is_err() {
            tracing::debug!("some exchanges were cut off by the end");
        }
        // The answers are handed to hyper by now; a connection ends once its last is written.
        let flushed = timeout(GRACE, self.shared.connections.wait()).await.is_ok();
        self.shared.closed.cancel();
        let closed = timeout(GRACE, self.listeners.wait()).await.is_ok();
        tracing::debug!(flushed, closed, "the links are closed");
    }
}

impl Drop for Transport {
    fn drop(&mut self) {
        self.shared.closing.cancel();
        self.shared.closed.cancel();
    }
}
