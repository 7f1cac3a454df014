//! Serves this node's journal to peers, and merges the journals of all nodes in time order.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use tokio::sync::{Mutex as Turns, watch};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use vipward_admin::journal::{self, Entry, FailoverSummary, Journal, Record};
use vipward_admin::names::Names;
use vipward_core::{self as core, NodeId};
use vipward_sys::clock;
use vipward_transport::{Fetcher, IncomingQuery, PeerQuery, QueryRefusal};

/// The maximum amount of a journal that is returned. The newest lines are kept.
const MAX_JOURNAL_BYTES: usize = 4 << 20;
/// How long a peer may take to send its journal.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a snapshot is kept for a peer that reads it in chunks.
const SNAPSHOT_RETENTION_PERIOD: Duration = Duration::from_secs(10);
/// How long the failover list is cached, unless this node records a new failover. Building the list takes work on every
/// node, and anyone may request it.
const FAILOVER_CACHE_PERIOD: Duration = Duration::from_secs(10);
/// How far back the failover list goes.
const FAILOVER_HISTORY_PERIOD: jiff::SignedDuration = jiff::SignedDuration::from_hours(24);

/// Access to the journals of this node and its peers.
pub(crate) struct Journals {
    own: Journal,
    fetcher: Fetcher,
    names: watch::Receiver<Arc<Names>>,
    /// The snapshots that peers are reading.
    snapshots: Arc<Mutex<Vec<Snapshot>>>,
    /// Allows one fetch at a time, because a peer keeps only one snapshot for each node.
    reading: Turns<()>,
    /// The failovers of the last 24 hours. The lock allows one reader at a time.
    moves: Turns<Option<CachedFailovers>>,
}

/// A cached list of failovers.
struct CachedFailovers {
    at: core::Timestamp,
    /// The number of failover records in this node's journal when the list was built.
    known: u64,
    moves: Arc<Vec<FailoverSummary>>,
}

/// A copy of the journal that a peer reads in chunks.
struct Snapshot {
    to: NodeId,
    since_ms: u64,
    text: Arc<Vec<u8>>,
    at: core::Timestamp,
}

impl Journals {
    pub(crate) fn new(
        own: Journal,
        fetcher: Fetcher,
        names: watch::Receiver<Arc<Names>>,
    ) -> Arc<Self> {
        let (snapshots, reading, moves) = (Arc::default(), Turns::default(), Turns::default());
        Arc::new(Self { own, fetcher, names, snapshots, reading, moves })
    }

    /// Writes a record to this node's journal.
    pub(crate) fn record(&self, record: Record) {
        self.own.write(record);
    }

    /// Responds to a peer's query for this node's journal.
    pub(crate) async fn answer(&self, request: IncomingQuery) {
        let PeerQuery::Journal { since_ms, offset, moves_only: of_moves } = request.query else {
            return request.refuse(QueryRefusal::Gone);
        };

        let text = match offset {
            0 => {
                let since = i64::try_from(since_ms)
                    .ok()
                    .and_then(|ms| Timestamp::from_millisecond(ms).ok());
                let text = Arc::new(self.newest(since.unwrap_or(Timestamp::MIN), of_moves).await);
                self.store_snapshot(Snapshot {
                    to: request.from,
                    since_ms,
                    text: Arc::clone(&text),
                    at: clock::now(),
                });
                text
            }
            _ => match self.find_snapshot(request.from, since_ms) {
                Some(text) => text,
                None => return request.refuse(QueryRefusal::Changed),
            },
        };

        let offset = usize::try_from(offset).unwrap_or(usize::MAX);
        let total = u64::try_from(text.len()).unwrap_or(u64::MAX);
        request.chunk(total, text.get(offset..).unwrap_or_default());
    }

    fn store_snapshot(&self, new: Snapshot) {
        let mut snapshots = self.snapshots.lock().unwrap_or_else(PoisonError::into_inner);
        snapshots.retain(|old| old.to != new.to);
        snapshots.push(new);

        let snapshots = Arc::clone(&self.snapshots);
        tokio::spawn(async move {
            tokio::time::sleep(SNAPSHOT_RETENTION_PERIOD).await;
            let mut snapshots = snapshots.lock().unwrap_or_else(PoisonError::into_inner);
            snapshots.retain(|old| clock::now().since(old.at) < SNAPSHOT_RETENTION_PERIOD);
        });
    }

    fn find_snapshot(&self, to: NodeId, since_ms: u64) -> Option<Arc<Vec<u8>>> {
        let snapshots = self.snapshots.lock().unwrap_or_else(PoisonError::into_inner);
        let found = snapshots.iter().find(|old| (old.to, old.since_ms) == (to, since_ms))?;
        Some(Arc::clone(&found.text))
    }

    async fn newest(&self, since: Timestamp, of_moves: bool) -> Vec<u8> {
        let own = self.own.clone();
        spawn_blocking(move || own.tail(since, of_moves, MAX_JOURNAL_BYTES))
            .await
            .unwrap_or_default()
    }

    /// Returns the records of all nodes from `since` on, in time order. A node whose journal cannot be fetched is
    /// represented by a record that reports this.
    pub(crate) async fn all(&self, since: Timestamp) -> Vec<Entry> {
        self.read(since, false).await
    }

    async fn read(&self, since: Timestamp, of_moves: bool) -> Vec<Entry> {
        let _turn = self.reading.lock().await;

        let names = Arc::clone(&self.names.borrow());
        let peers = (0..=u8::MAX).map(NodeId).zip(&names.nodes);
        let peers = peers.filter(|(id, node)| *id != names.me && !node.links.is_empty());
        let since_1970 = Duration::from_millis(u64::try_from(since.as_millisecond()).unwrap_or(0));
        let after = SystemTime::UNIX_EPOCH + since_1970;

        let reading = peers.map(|(peer, node)| async move {
            let mut session = self.fetcher.session(peer);
            let fetched = timeout(FETCH_TIMEOUT, session.journal(after, of_moves)).await;
            fetched
                .map_err(|_| format!("timed out after {FETCH_TIMEOUT:?}"))
                .and_then(|text| text.map_err(|error| error.to_string()))
                .unwrap_or_else(|why| Record::unavailable_line(&node.name, &why).into_bytes())
        });

        let (own, mut journals) =
            tokio::join!(self.newest(since, of_moves), futures_util::future::join_all(reading));
        journals.push(own);

        // Merging parses megabytes of text, so it must not block the runtime.
        spawn_blocking(move || journal::merge_by_time(&journals)).await.unwrap_or_default()
    }

    /// Returns the failovers and switchovers of the last 24 hours.
    pub(crate) async fn moves(&self) -> Arc<Vec<FailoverSummary>> {
        let mut known = self.moves.lock().await;
        let records = self.own.failover_records();
        let fresh = |read: &&CachedFailovers| {
            read.known == records && clock::now().since(read.at) < FAILOVER_CACHE_PERIOD
        };
        if let Some(read) = known.as_ref().filter(fresh) {
            return Arc::clone(&read.moves);
        }

        let since = Timestamp::now().checked_sub(FAILOVER_HISTORY_PERIOD).unwrap_or(Timestamp::MIN);
        let entries = self.read(since, true).await;
        let moves = spawn_blocking(move || journal::summarize_failovers(&entries))
            .await
            .unwrap_or_default();

        let moves = Arc::new(moves);
        *known =
            Some(CachedFailovers { at: clock::now(), known: records, moves: Arc::clone(&moves) });
        moves
    }
}
