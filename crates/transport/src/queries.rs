//! Passes peers' queries, such as for the configuration manifest or event log, from the heartbeat thread to the main
//! runtime.
//!
//! The heartbeat thread must never read a disk, hash a tree or encode a page of JSON. Queries therefore go through a
//! bounded queue to the main runtime, which builds the whole response, including its MAC. The remaining work costs
//! about as much as a heartbeat.
//!
//! A manifest reveals file paths, owners and sizes, so only authenticated cluster members receive it. The content of
//! `digest_only` entries never leaves this node. The code that reads the files enforces that, by refusing the
//! [`IncomingQuery`] with [`QueryRefusal::DigestOnly`].

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use vipward_core::NodeId;
use vipward_manifest::{Hash, Manifest};

use super::auth::Mac;
use super::endpoint::{Endpoint, lock};
use super::exchange::MAX_BODY_BYTES;
use super::wire::{Chunk, MAX_CHUNK_BYTES, Page, PeerQuery, QueryRefusal};

/// Time allowed for producing one response to a peer's query, such as a chunk of a file. Files may be on a slow disk.
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Limit on pending queries per peer: 256 KiB at 64 KiB each.
const MAX_PENDING_PER_PEER: usize = 4;

/// Capacity of the queue to the main runtime, shared by all peers.
const QUEUE_CAPACITY: usize = 32;

/// A peer's query, to be answered outside the heartbeat thread. Dropping it unanswered refuses it with
/// [`QueryRefusal::Unserved`].
#[derive(Debug)]
pub struct IncomingQuery {
    /// The authenticated sender.
    pub from: NodeId,
    /// The data or action requested.
    pub query: PeerQuery,
    endpoint: Arc<Endpoint>,
    mac: Mac,
    reply: oneshot::Sender<SignedResponse>,
}

/// A response with its MAC.
#[derive(Debug)]
pub(super) struct SignedResponse {
    pub(super) status: u16,
    pub(super) body: Bytes,
    pub(super) mac: Mac,
}

impl IncomingQuery {
    /// Answers a [`PeerQuery::Page`] from this node's configuration `manifest`, whose hash is `digest`. If the peer
    /// started reading a different manifest, the query is refused so that the peer starts again. Other kinds of query
    /// are refused.
    pub fn page(self, manifest: &Manifest, digest: Hash) {
        let PeerQuery::Page { of, start } = self.query else {
            return self.refuse(QueryRefusal::Gone);
        };
        if of.is_some_and(|of| of != digest) {
            return self.refuse(QueryRefusal::Changed);
        }
        match Page::encode(manifest, digest, start, MAX_BODY_BYTES) {
            Ok(Some(body)) => self.reply(200, body),
            Ok(None) => self.refuse(QueryRefusal::TooLarge),
            Err(error) => {
                tracing::error!(%error, "cannot encode a page of the manifest");
                self.refuse(QueryRefusal::Unserved);
            }
        }
    }

    /// Answers with one chunk of data that is `total` bytes long. `from_offset` is the data from the requested offset
    /// on, of which at most [`MAX_CHUNK_BYTES`] are sent. A [`PeerQuery::Page`] is refused.
    pub fn chunk(self, total: u64, from_offset: &[u8]) {
        let offset = match self.query {
            PeerQuery::Chunk { offset, .. }
            | PeerQuery::Journal { offset, .. }
            | PeerQuery::Lvs { offset, .. } => offset,
            PeerQuery::HostMetrics | PeerQuery::HeartbeatStats | PeerQuery::Bridge { .. } => 0,
            PeerQuery::Page { .. } => return self.refuse(QueryRefusal::Gone),
        };
        let part = from_offset.get(..MAX_CHUNK_BYTES).unwrap_or(from_offset);
        match Chunk::encode(offset, total, part) {
            Ok(body) => self.reply(200, body),
            Err(error) => {
                tracing::error!(%error, "cannot encode part of an entry");
                self.refuse(QueryRefusal::Unserved);
            }
        }
    }

    /// Refuses the query for the given reason.
    pub fn refuse(self, refusal: QueryRefusal) {
        self.reply(refusal.status(), refusal.body());
    }

    fn reply(self, status: u16, body: Vec<u8>) {
        let signed = SignedResponse::new(&self.endpoint, status, body, &self.mac);
        if self.reply.send(signed).is_err() {
            tracing::debug!("part of the manifest was ready only after the peer stopped waiting");
        }
    }
}

impl SignedResponse {
    pub(super) fn refusal(endpoint: &Endpoint, refusal: QueryRefusal, request: &Mac) -> Self {
        Self::new(endpoint, refusal.status(), refusal.body(), request)
    }

    fn new(endpoint: &Endpoint, status: u16, body: Vec<u8>, request: &Mac) -> Self {
        let mac = endpoint.keys().sign_response(status, &body, request);
        Self { status, body: Bytes::from(body), mac }
    }
}

/// The queue of queries to the main runtime.
#[derive(Debug)]
pub(super) struct QueryQueue {
    queue: Mutex<Option<mpsc::Sender<IncomingQuery>>>,
    /// The number of pending queries from each peer, indexed by node ID.
    waiting: Vec<AtomicUsize>,
}

/// Counts a query as pending until dropped.
struct PendingGuard<'a>(&'a AtomicUsize);

impl Drop for PendingGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl QueryQueue {
    /// Creates a queue without a receiver, which refuses queries until [`Self::serve`] is called.
    pub(super) fn new(nodes: usize) -> Self {
        Self { queue: Mutex::default(), waiting: (0..nodes).map(|_| 0.into()).collect() }
    }

    /// Returns the receiver for all future queries, replacing any earlier receiver.
    pub(super) fn serve(&self) -> mpsc::Receiver<IncomingQuery> {
        let (sender, requests) = mpsc::channel(QUEUE_CAPACITY);
        *lock(&self.queue) = Some(sender);
        requests
    }

    /// Passes a query to the main runtime and waits for the signed response. `mac` is the request's MAC.
    pub(super) async fn submit(
        &self,
        endpoint: &Arc<Endpoint>,
        from: NodeId,
        mac: &Mac,
        query: PeerQuery,
    ) -> SignedResponse {
        let answered = self.try_submit(endpoint, from, mac, query).await;
        answered.unwrap_or_else(|refusal| SignedResponse::refusal(endpoint, refusal, mac))
    }

    async fn try_submit(
        &self,
        endpoint: &Arc<Endpoint>,
        from: NodeId,
        mac: &Mac,
        query: PeerQuery,
    ) -> Result<SignedResponse, QueryRefusal> {
        let waiting = self.waiting.get(from.index()).ok_or(QueryRefusal::Unserved)?;
        let before = waiting.fetch_add(1, Ordering::Relaxed);
        let _guard = PendingGuard(waiting);
        if before >= MAX_PENDING_PER_PEER {
            return Err(QueryRefusal::Busy);
        }

        let queue = lock(&self.queue).clone().ok_or(QueryRefusal::Unserved)?;
        let (reply, answer) = oneshot::channel();
        let request =
            IncomingQuery { from, query, endpoint: Arc::clone(endpoint), mac: *mac, reply };
        queue.try_send(request).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => QueryRefusal::Busy,
            mpsc::error::TrySendError::Closed(_) => QueryRefusal::Unserved,
        })?;

        tokio::select! {
            answered = timeout(QUERY_TIMEOUT, answer) => match answered {
                Ok(Ok(signed)) => Ok(signed),
                Ok(Err(_)) => Err(QueryRefusal::Unserved),
                Err(_) => Err(QueryRefusal::Busy),
            },
            () = endpoint.closing.cancelled() => Err(QueryRefusal::Unserved),
        }
    }
}
