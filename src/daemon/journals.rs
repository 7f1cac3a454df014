//! The journals of all nodes: this one's for the others, and theirs with it in one order.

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

/// So much of a journal is told: its newest lines.
const MOST: usize = 4 << 20;
/// How long a peer may take to tell its own.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long what a peer reads part by part is kept.
const KEPT: Duration = Duration::from_secs(10);
/// For so long moves are shown as they were read last, unless this node hears of another one: reading them takes all
/// nodes some work, and anybody may ask.
const FRESH: Duration = Duration::from_secs(10);
/// So far back moves are told.
const DAY: jiff::SignedDuration = jiff::SignedDuration::from_hours(24);

/// This node's journal, and the way to the others'.
pub(crate) struct Journals {
    own: Journal,
    fetcher: Fetcher,
    names: watch::Receiver<Arc<Names>>,
    /// What peers are reading.
    told: Arc<Mutex<Vec<Told>>>,
    /// One reading at a time: peers keep one text for each node.
    reading: Turns<()>,
    /// The moves of the last day. One reader at a time.
    moves: Turns<Option<Read>>,
}

/// The moves as they were read.
struct Read {
    at: core::Timestamp,
    /// How many this node's journal had told of.
    known: u64,
    moves: Arc<Vec<FailoverSummary>>,
}

/// A text that a peer reads part by part.
struct Told {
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
        let (told, reading, moves) = (Arc::default(), Turns::default(), Turns::default());
        Arc::new(Self { own, fetcher, names, told, reading, moves })
    }

    /// Writes into this node's.
    pub(crate) fn record(&self, record: Record) {
        self.own.write(record);
    }

    /// Answers a peer that asks for this node's.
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
                self.keep(Told {
                    to: request.from,
                    since_ms,
                    text: Arc::clone(&text),
                    at: clock::now(),
                });
                text
            }
            _ => match self.kept(request.from, since_ms) {
                Some(text) => text,
                None => return request.refuse(QueryRefusal::Changed),
            },
        };
        let offset = usize::try_from(offset).unwrap_or(usize::MAX);
        let total = u64::try_from(text.len()).unwrap_or(u64::MAX);
        request.chunk(total, text.get(offset..).unwrap_or_default());
    }

    fn keep(&self, new: Told) {
        let mut told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
        told.retain(|old| old.to != new.to);
        told.push(new);
        let told = Arc::clone(&self.told);
        tokio::spawn(async move {
            tokio::time::sleep(KEPT).await;
            let mut told = told.lock().unwrap_or_else(PoisonError::into_inner);
            told.retain(|old| clock::now().since(old.at) < KEPT);
        });
    }

    fn kept(&self, to: NodeId, since_ms: u64) -> Option<Arc<Vec<u8>>> {
        let told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
        let found = told.iter().find(|old| (old.to, old.since_ms) == (to, since_ms))?;
        Some(Arc::clone(&found.text))
    }

    async fn newest(&self, since: Timestamp, of_moves: bool) -> Vec<u8> {
        let own = self.own.clone();
        spawn_blocking(move || own.tail(since, of_moves, MOST)).await.unwrap_or_default()
    }

    /// The records of all nodes since then, in order. For a node that does not tell its own there is a record that
    /// says so.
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
            let told = timeout(PATIENCE, session.journal(after, of_moves)).await;
            told.map_err(|_| format!("it took longer than {PATIENCE:?}"))
                .and_then(|told| told.map_err(|error| error.to_string()))
                .unwrap_or_else(|why| Record::unavailable_line(&node.name, &why).into_bytes())
        });
        let (own, mut journals) =
            tokio::join!(self.newest(since, of_moves), futures_util::future::join_all(reading));
        journals.push(own);
        // Megabytes are taken apart here.
        spawn_blocking(move || journal::merge_by_time(&journals)).await.unwrap_or_default()
    }

    /// The moves of the last day.
    pub(crate) async fn moves(&self) -> Arc<Vec<FailoverSummary>> {
        let mut known = self.moves.lock().await;
        let told = self.own.failover_records();
        let fresh = |read: &&Read| read.known == told && clock::now().since(read.at) < FRESH;
        if let Some(read) = known.as_ref().filter(fresh) {
            return Arc::clone(&read.moves);
        }
        let since = Timestamp::now().checked_sub(DAY).unwrap_or(Timestamp::MIN);
        let entries = self.read(since, true).await;
        let moves = spawn_blocking(move || journal::summarize_failovers(&entries))
            .await
            .unwrap_or_default();
        let moves = Arc::new(moves);
        *known = Some(Read { at: clock::now(), known: told, moves: Arc::clone(&moves) });
        moves
    }
}
