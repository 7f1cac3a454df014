//! Fetches a peer's configuration manifest, file contents and other query results. Runs on the main runtime.
//!
//! Fetches use separate connections, so a heartbeat never waits behind a large response. All the work (connecting,
//! verifying MACs, parsing JSON) runs in the caller's runtime. These connections are not reported to the core, so
//! detecting a peer's crash depends only on the heartbeat thread, however busy the main runtime is.
//!
//! Responses are untrusted: `reassembly.rs` limits their size and structure, and this module limits their duration.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http_body_util::Full;
use hyper::client::conn::http1::SendRequest;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::either::Either;
use tokio_util::sync::{CancellationToken, DropGuard};
use vipward_core::NodeId;
use vipward_manifest::{EntryName, Hash};

use super::endpoint::Endpoint;
use super::exchange::{self, DialError, ExchangeError, Reply, Target};
use super::link::Link;
use super::links::Links;
use super::queries::QUERY_TIMEOUT;
use super::reassembly::{ContentAssembler, FetchedManifest, ManifestAssembler, Progress};
use super::stats::Rejection;
use super::tls::{Encryption, Tls};
use super::wire::{self, Chunk, Page, PeerQuery, QueryRefusal};

/// Limit on concurrent fetches across all peers. Further fetches wait.
const MAX_CONCURRENT_FETCHES: usize = 2;

/// Number of times each link is tried for one request.
const MAX_ATTEMPTS_PER_LINK: usize = 2;

/// Number of times a fetch is attempted if the peer's data keeps changing during the transfer.
const MAX_READ_ATTEMPTS: usize = 4;

/// Timeouts and pacing of a fetch.
#[derive(Clone, Copy, Debug)]
pub(super) struct FetchLimits {
    /// Timeout for connecting over one link.
    pub(super) dial: Duration,
    /// Timeout for one request and its whole response: the peer's processing time plus network delay.
    pub(super) request: Duration,
    /// Timeout for the whole fetch of one item, such as a peer's configuration manifest or the content of a file in it.
    pub(super) total: Duration,
    /// Minimum interval between requests. Fetches share sequence numbers with heartbeats, so a faster fetch could push
    /// a delayed heartbeat out of the receiver's replay window. Pacing also leaves the peer time for other nodes.
    pub(super) min_interval: Duration,
    /// Delay before retrying a request to a busy peer.
    pub(super) retry_delay: Duration,
}

impl Default for FetchLimits {
    fn default() -> Self {
        Self {
            dial: Duration::from_secs(1),
            request: QUERY_TIMEOUT + Duration::from_secs(2),
            total: Duration::from_secs(30),
            min_interval: Duration::from_millis(1),
            retry_delay: Duration::from_millis(100),
        }
    }
}

/// A failed fetch: the peer, the requested item and the cause.
#[derive(Debug, thiserror::Error)]
#[error("cannot fetch {what} of {peer}: {problem}")]
pub struct FetchError {
    /// The peer's name.
    pub peer: String,
    /// A description of the requested item, such as "the manifest".
    pub what: String,
    /// The cause of the failure.
    pub problem: FetchErrorKind,
}

/// The cause of a [`FetchError`]. Each message suggests a remedy where there is one.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum FetchErrorKind {
    /// No link returned an authenticated response. Contains the last link's error.
    #[error(
        "the node is unreachable ({0}); try again when `sudo vipward status` shows a link up; if one is up, the path drops \
         large packets: raise its MTU to at least 1,280 bytes"
    )]
    Unreachable(String),
    /// The fetch exceeded its total timeout.
    #[error("timed out after {0:?}; check that node's load and links")]
    TimedOut(Duration),
    /// The peer does not serve the item: it lacks the route, or has not scanned its configuration yet.
    #[error(
        "that node does not have it yet, or its version does not support it; try again, or upgrade that node"
    )]
    Unserved,
    /// The item changed on the peer while it was being fetched.
    #[error("it keeps changing; try again when the change is complete")]
    Changed,
    /// The requested entry, such as a file, is not or no longer in the peer's configuration manifest.
    #[error("the entry no longer exists; compare again")]
    Gone,
    /// The configuration entry is `digest_only`: the peer shares its hash, but never its content.
    #[error("its content never leaves that node (digest_only)")]
    DigestOnly,
    /// The item exceeds the named size limit.
    #[error("it exceeds {0}; list fewer or smaller files in [consistency]")]
    TooLarge(&'static str),
    /// The peer sent an authenticated response that violates the protocol.
    #[error("invalid response: {0}; check that node's version and health")]
    InvalidResponse(String),
    /// This node is shutting down.
    #[error("this node is stopping")]
    Stopping,
}

/// A client for queries to peers. Cheap to clone; all clones share one concurrency limit.
#[derive(Clone, Debug)]
pub struct Fetcher {
    endpoint: Arc<Endpoint>,
    links: Arc<Links>,
    permits: Arc<Semaphore>,
    limits: FetchLimits,
}

impl Fetcher {
    pub(super) fn new(endpoint: &Arc<Endpoint>, links: &Arc<Links>) -> Self {
        Self {
            endpoint: Arc::clone(endpoint),
            links: Arc::clone(links),
            permits: Arc::new(Semaphore::new(MAX_CONCURRENT_FETCHES)),
            limits: FetchLimits::default(),
        }
    }

    #[cfg(test)]
    pub(super) fn with_limits(self, limits: FetchLimits) -> Self {
        Self { limits, ..self }
    }

    /// Fetches a peer's complete manifest, the list of its configuration items and their hashes: at most 20,100 entries
    /// and 8 MiB, within 30 s.
    ///
    /// # Errors
    ///
    /// [`FetchError`] if the fetch fails. No response can make it hang or exceed these limits.
    pub async fn fetch_manifest(&self, peer: NodeId) -> Result<FetchedManifest, FetchError> {
        self.session(peer).manifest().await
    }

    /// Fetches the content of the entry whose hash is `digest` in the peer's configuration manifest: at most 16 MiB,
    /// within 30 s. The digest covers normalised content, so the caller must normalise the result to verify it.
    ///
    /// # Errors
    ///
    /// [`FetchError`] if the fetch fails, with [`FetchErrorKind::Changed`] if the entry's digest has changed.
    pub async fn fetch_entry(
        &self,
        peer: NodeId,
        name: &EntryName,
        digest: Hash,
    ) -> Result<Vec<u8>, FetchError> {
        self.session(peer).entry(name, digest).await
    }

    /// Runs `read` under the concurrency limit, and cancels it after the total timeout or on shutdown.
    async fn run_with_limits<T>(
        &self,
        read: impl Future<Output = Result<T, FetchErrorKind>>,
    ) -> Result<T, FetchErrorKind> {
        let limit = self.limits.total;
        let fetched = timeout(limit, async {
            let _permit = self.permits.acquire().await.map_err(|_| FetchErrorKind::Stopping)?;
            read.await
        });
        tokio::select! {
            fetched = fetched => fetched.unwrap_or(Err(FetchErrorKind::TimedOut(limit))),
            () = self.endpoint.closing.cancelled() => Err(FetchErrorKind::Stopping),
        }
    }

    /// Starts a session for several fetches from `peer` over one connection, which is opened on first use.
    #[must_use]
    pub fn session(&self, peer: NodeId) -> FetchSession {
        FetchSession {
            fetcher: self.clone(),
            peer,
            conn: None,
            link: 0,
            next_request_at: Instant::now(),
        }
    }
}

/// A series of fetches from one peer. Dropping the session closes its connection.
#[derive(Debug)]
pub struct FetchSession {
    fetcher: Fetcher,
    peer: NodeId,
    conn: Option<FetchConnection>,
    /// The index of the next link to try, modulo the number of links.
    link: usize,
    /// When the next request may be sent.
    next_request_at: Instant,
}

#[derive(Debug)]
struct FetchConnection {
    sender: SendRequest<Full<Bytes>>,
    link: Arc<Link>,
    encryption: Encryption,
    /// The TLS settings, of which those at the time of connecting are marked as seen.
    tls: watch::Receiver<Tls>,
    _close_guard: DropGuard,
}

/// Why a request over one link got no response.
#[derive(Debug, thiserror::Error)]
enum AttemptError {
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error(transparent)]
    Exchange(#[from] ExchangeError),
    #[error("no response within {0:?}")]
    TimedOut(Duration),
    #[error("no link is configured")]
    NoLink,
    #[error("its boot ID keeps changing")]
    BootIdChanged,
}

impl FetchSession {
    /// Like [`Fetcher::fetch_manifest`], over this session's connection.
    ///
    /// # Errors
    ///
    /// [`FetchError`] if the fetch fails.
    pub async fn manifest(&mut self) -> Result<FetchedManifest, FetchError> {
        let fetcher = self.fetcher.clone();
        let outcome = fetcher.run_with_limits(self.read_manifest()).await;
        outcome.map_err(|problem| self.error("the manifest".into(), problem))
    }

    /// Like [`Fetcher::fetch_entry`], over this session's connection.
    ///
    /// # Errors
    ///
    /// [`FetchError`] if the fetch fails, or the entry's digest has changed.
    pub async fn entry(&mut self, name: &EntryName, digest: Hash) -> Result<Vec<u8>, FetchError> {
        let fetcher = self.fetcher.clone();
        let outcome = fetcher.run_with_limits(self.read_entry(name, digest)).await;
        outcome.map_err(|problem| self.error(describe_entry(name), problem))
    }

    /// Fetches the peer's event log lines from `since` on, or only those about VIP moves if `moves_only` is set. At
    /// most 16 MiB, within 30 s.
    ///
    /// # Errors
    ///
    /// [`FetchError`] if the fetch fails.
    pub async fn journal(
        &mut self,
        since: SystemTime,
        moves_only: bool,
    ) -> Result<Vec<u8>, FetchError> {
        let fetcher = self.fetcher.clone();
        let outcome = fetcher.run_with_limits(self.read_journal(since, moves_only)).await;
        outcome.map_err(|problem| self.error("the journal".into(), problem))
    }

    /// Fetches the peer's host metrics, as the peer encoded them.
    ///
    /// # Errors
    ///
    /// [`FetchError`] if the fetch fails.
    pub async fn host_metrics(&mut self) -> Result<Vec<u8>, FetchError> {
        let fetcher = self.fetcher.clone();
        let outcome = fetcher.run_with_limits(self.read_chunks(|_| PeerQuery::HostMetrics)).await;
        outcome.map_err(|problem| self.error("the signals".into(), problem))
    }

    /// Fetches the peer's statistics on the heartbeats that it receives, as the peer encoded them.
    ///
    /// # Errors
    ///
    /// [`FetchError`] if the fetch fails.
    pub async fn heartbeat_stats(&mut self) -> Result<Vec<u8>, FetchError> {
        let fetcher = self.fetcher.clone();
        let outcome =
            fetcher.run_with_limits(self.read_chunks(|_| PeerQuery::HeartbeatStats)).await;
        outcome.map_err(|problem| self.error("the heartbeat statistics".into(), problem))
    }

    /// Fetches an LVS director's summary of its real servers. A non-empty `marks` tells the director which servers are
    /// being drained. Bypasses the concurrency limit, to avoid waiting for a file transfer. The caller applies a
    /// timeout.
    ///
    /// # Errors
    ///
    /// [`FetchError`] if the peer is unreachable or does not serve the query.
    pub async fn lvs(&mut self, marks: &str) -> Result<Vec<u8>, FetchError> {
        let response =
            self.read_chunks(|offset| PeerQuery::Lvs { marks: marks.to_owned(), offset }).await;
        response.map_err(|problem| self.error("the LVS state".into(), problem))
    }

    /// Fetches the state of the peer's tunnel for forwarding client connections; see [`PeerQuery::Bridge`]. Bypasses
    /// the concurrency limit, to avoid waiting for a file transfer. The caller applies a timeout.
    ///
    /// # Errors
    ///
    /// [`FetchError`] if the peer is unreachable or does not serve the query.
    pub async fn bridge(&mut self, tunnel: Ipv4Addr, counts: bool) -> Result<Vec<u8>, FetchError> {
        let response = self.read_chunks(|_| PeerQuery::Bridge { tunnel, counts }).await;
        response.map_err(|problem| self.error("the state of the bridge".into(), problem))
    }

    fn error(&self, what: String, problem: FetchErrorKind) -> FetchError {
        let peer = self.fetcher.endpoint.names().node(self.peer);
        FetchError { peer: peer.unwrap_or_else(|_| self.peer.0.to_string()), what, problem }
    }

    async fn read_manifest(&mut self) -> Result<FetchedManifest, FetchErrorKind> {
        for _ in 0..MAX_READ_ATTEMPTS {
            match self.read_pages().await {
                Err(FetchErrorKind::Changed) => {
                    self.next_request_at = Instant::now() + self.fetcher.limits.retry_delay
                }
                outcome => return outcome,
            }
        }
        Err(FetchErrorKind::Changed)
    }

    async fn read_pages(&mut self) -> Result<FetchedManifest, FetchErrorKind> {
        let mut pages = ManifestAssembler::default();
        loop {
            let body = self.send_query(&pages.next_query()).await?;
            let page = Page::decode(&body).map_err(|error| self.invalid_response(&error))?;
            match pages.add(page, body.len())? {
                Progress::More(so_far) => pages = so_far,
                Progress::Done(fetched) => return Ok(fetched),
            }
        }
    }

    async fn read_entry(
        &mut self,
        name: &EntryName,
        digest: Hash,
    ) -> Result<Vec<u8>, FetchErrorKind> {
        self.read_chunks(|offset| PeerQuery::Chunk { name: name.clone(), digest, offset }).await
    }

    async fn read_journal(
        &mut self,
        since: SystemTime,
        moves_only: bool,
    ) -> Result<Vec<u8>, FetchErrorKind> {
        let since = since.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let since_ms = u64::try_from(since.as_millis()).unwrap_or(u64::MAX);

        for _ in 0..MAX_READ_ATTEMPTS {
            // The peer may discard its event log excerpt before all chunks are fetched, in which case the read starts
            // again.
            match self
                .read_chunks(|offset| PeerQuery::Journal { since_ms, offset, moves_only })
                .await
            {
                Err(FetchErrorKind::Changed) => {}
                outcome => return outcome,
            }
        }
        Err(FetchErrorKind::Changed)
    }

    async fn read_chunks(
        &mut self,
        query: impl Fn(u64) -> PeerQuery,
    ) -> Result<Vec<u8>, FetchErrorKind> {
        let mut contents = ContentAssembler::default();
        loop {
            let body = self.send_query(&query(contents.offset())).await?;
            let chunk = Chunk::decode(&body).map_err(|error| self.invalid_response(&error))?;
            match contents.add(chunk)? {
                Progress::More(so_far) => contents = so_far,
                Progress::Done(bytes) => return Ok(bytes),
            }
        }
    }

    fn invalid_response(&self, error: &wire::WireError) -> FetchErrorKind {
        self.fetcher.endpoint.stats.rejected(Rejection::Malformed);
        FetchErrorKind::InvalidResponse(error.to_string())
    }

    /// Sends one query and returns the response body. Retries while the peer is busy, until the total timeout.
    async fn send_query(&mut self, query: &PeerQuery) -> Result<Bytes, FetchErrorKind> {
        const NAME_TOO_LONG: FetchErrorKind = FetchErrorKind::TooLarge("the maximum name length");
        let target = query.target().and_then(Target::get).ok_or(NAME_TOO_LONG)?;

        loop {
            let reply = self.send(&target, query.is_private()).await?;
            if reply.status == 200 {
                return Ok(reply.body);
            }
            match QueryRefusal::read(reply.status, &reply.body) {
                Some(QueryRefusal::Busy) => sleep(self.fetcher.limits.retry_delay).await,
                Some(QueryRefusal::Gone) => return Err(FetchErrorKind::Gone),
                Some(QueryRefusal::Changed) => return Err(FetchErrorKind::Changed),
                Some(QueryRefusal::DigestOnly) => return Err(FetchErrorKind::DigestOnly),
                Some(QueryRefusal::TooLarge) => {
                    return Err(FetchErrorKind::TooLarge("the maximum response size"));
                }
                Some(QueryRefusal::Unserved) => return Err(FetchErrorKind::Unserved),
                // The peer's version does not support the query (404), or the peer is shutting down (503).
                None if matches!(reply.status, 404 | 503) => return Err(FetchErrorKind::Unserved),
                None => {
                    return Err(FetchErrorKind::InvalidResponse(format!(
                        "status {}",
                        reply.status
                    )));
                }
            }
        }
    }

    /// Sends one request, trying the links in rotation until one returns an authenticated response.
    async fn send(&mut self, target: &Target, is_private: bool) -> Result<Reply, FetchErrorKind> {
        let links = self.fetcher.links.to(self.peer).len();
        let mut failure = AttemptError::NoLink;
        for _ in 0..links * MAX_ATTEMPTS_PER_LINK {
            match self.try_link(target, is_private).await {
                Ok(reply) => return Ok(reply),
                Err(error) => {
                    tracing::debug!(peer = self.peer.0, %error, "fetch failed; trying another link");
                    failure = error;
                    sleep(self.fetcher.limits.min_interval).await;
                }
            }
        }
        Err(FetchErrorKind::Unreachable(failure.to_string()))
    }

    /// Sends one request over the session's open connection, or over a new one.
    async fn try_link(&mut self, target: &Target, is_private: bool) -> Result<Reply, AttemptError> {
        // Only for 0.6.0 peers: the exception for a peer without `key_tls.rs`.
        let must_encrypt = is_private && !self.fetcher.endpoint.lacks_key_tls(self.peer);
        let is_usable = |conn: &FetchConnection| {
            let links = self.fetcher.links.to(self.peer);
            let is_current = links.iter().any(|link| Arc::ptr_eq(link, &conn.link))
                && !conn.tls.has_changed().unwrap_or_default();
            is_current
                && !conn.sender.is_closed()
                && (conn.encryption != Encryption::None || !must_encrypt)
        };
        let mut conn = match self.conn.take().filter(is_usable) {
            Some(conn) => conn,
            None => self.connect(must_encrypt).await?,
        };

        let limits = self.fetcher.limits;
        // Retry once if the peer reports a different boot ID.
        for _ in 0..2 {
            // A timer that has already expired would still wait for the end of the current millisecond.
            if Instant::now() < self.next_request_at {
                sleep_until(self.next_request_at).await;
            }
            self.next_request_at = Instant::now() + limits.min_interval;

            let to_boot = self.fetcher.endpoint.peer_boot(self.peer);
            let envelope = conn.link.envelope(to_boot).ok_or(ExchangeError::Name)?;
            let keys = self.fetcher.endpoint.keys();
            let body = Bytes::new();
            let exchange = exchange::exchange(&mut conn.sender, &keys, &envelope, target, body);
            let outcome = timeout(limits.request, exchange).await;
            let reply = outcome.map_err(|_| AttemptError::TimedOut(limits.request))?;
            let reply = reply.inspect_err(|error| {
                self.fetcher.endpoint.count_bad_response(error);
                // A mismatch of cluster keys is no fault of a certificate.
                if conn.encryption != Encryption::ClusterKey {
                    conn.link.note_tls_fault(conn.encryption == Encryption::Certificate, error);
                }
            })?;

            match wire::BootResponse::decode(&reply.body) {
                Ok(boot) if reply.status == 409 => conn.link.learn_boot(boot),
                Ok(_) | Err(_) => {
                    self.conn = Some(conn);
                    return Ok(reply);
                }
            }
        }

        Err(AttemptError::BootIdChanged)
    }

    /// Opens a connection over the next link in rotation.
    async fn connect(&mut self, must_encrypt: bool) -> Result<FetchConnection, AttemptError> {
        let links = self.fetcher.links.to(self.peer);
        let index = self.link.checked_rem(links.len()).ok_or(AttemptError::NoLink)?;
        let link = Arc::clone(links.get(index).ok_or(AttemptError::NoLink)?);
        self.link += 1;

        let mut tls = self.fetcher.endpoint.tls.clone();
        tls.mark_unchanged();

        let limit = self.fetcher.limits.dial;
        let opened = async {
            let (stream, encryption) = match link.open().await?.0 {
                Either::Left(stream) if must_encrypt => {
                    let keys = self.fetcher.endpoint.keys();
                    let stream = keys.tls.connect(stream).await.map_err(DialError::KeyTls)?;
                    (stream, Encryption::ClusterKey)
                }
                stream @ Either::Left(_) => (stream, Encryption::None),
                stream @ Either::Right(_) => (stream, Encryption::Certificate),
            };
            Ok::<_, DialError>((exchange::handshake(stream).await?, encryption))
        };
        let opened = timeout(limit, opened).await.map_err(|_| AttemptError::TimedOut(limit))?;
        let ((sender, connection), encryption) = opened?;

        let close_token = CancellationToken::new();
        let (dropped, closed) = (close_token.clone(), self.fetcher.endpoint.closed.clone());
        drop(tokio::spawn(async move {
            tokio::select! {
                _ = connection => {}
                () = dropped.cancelled() => {}
                () = closed.cancelled() => {}
            }
        }));
        Ok(FetchConnection {
            sender,
            link,
            encryption,
            tls,
            _close_guard: close_token.drop_guard(),
        })
    }
}

/// Describes an entry for an error message. The name comes from a peer, so unprintable characters are escaped.
fn describe_entry(name: &EntryName) -> String {
    match name {
        EntryName::Shared => "vipward's configuration file".into(),
        EntryName::File(path) => format!("the file {}", path.escape_debug()),
        EntryName::Command(command) => format!("the output of `{}`", command.escape_debug()),
        EntryName::Package(package) => format!("the package {}", package.escape_debug()),
        EntryName::Unmounted(_) => name.describe(),
    }
}
