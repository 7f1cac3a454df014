//! The journal: vipward's event log (distinct from journald), with one JSON object per line.
//!
//! ```text
//!  write(record) ──> seq, time ──┬──> bounded queue ──> writer thread ──> journal.jsonl, .1
//!                                └──> live followers (one that lags receives a gap record)
//! ```
//!
//! Writing never waits for the disk. If the queue or the disk is full, records are dropped and counted, and a
//! `journal-gap` record reports them as soon as writing works again.

mod cursor;
mod failovers;
mod follow;
mod lines;
mod merge;
mod outages;
mod read;
mod record;
#[cfg(test)]
mod tests;
mod writer;

use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver, SyncSender, TrySendError};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

pub use cursor::{JournalCursor, JournalCursorError};
pub use failovers::{FailoverStages, FailoverSummary, summarize_failovers};
pub use follow::{JournalQuery, StreamedLine};
pub use merge::merge_by_time;
pub use outages::MeasuredOutage;
pub use read::{
    Entry, ReadError, Since, SinceError, ends_in_maintenance, master_of_term, parse_since, read,
    read_last,
};
pub use record::Record;
use record::Stamp;
use tokio::sync::broadcast;
use vipward_core::BootId;
use writer::{Item, Writer};

/// The number of lines that can wait for the disk: one minute of the busiest failover.
const QUEUE_CAPACITY: usize = 4096;

/// The number of lines by which a follower may lag.
const FOLLOWER_CAPACITY: usize = 1024;

/// How often a flush retries while the queue is full.
const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The journal's location and size, and the identity of its writer.
#[derive(Clone, Debug)]
pub struct JournalSettings {
    /// The state directory.
    pub directory: PathBuf,
    /// The size limit of both journal files together, in bytes.
    pub size: u64,
    /// This node's name.
    pub node: String,
    /// The boot ID of this process.
    pub boot: BootId,
}

/// A handle to the journal. Cheap to clone; writing never blocks.
#[derive(Clone)]
pub struct Journal {
    inner: Arc<Inner>,
}

struct Inner {
    settings: JournalSettings,
    boot: String,
    queue: Mutex<Queue>,
    live: broadcast::Sender<LiveLine>,
}

/// A new line and its sequence number, as broadcast to followers.
#[derive(Clone)]
struct LiveLine {
    seq: u64,
    line: Arc<str>,
}

/// Numbering and queueing happen under one lock, so that the file is in order.
struct Queue {
    next_seq: u64,
    /// `None` once closed, or if the thread could not be started.
    sender: Option<SyncSender<Item>>,
    /// The records dropped because the queue was full, since the last one that was queued.
    overflow: Option<LostRecords>,
    lost: u64,
    /// The number of records of elections, ends of failovers and measured outages.
    moves: u64,
    /// The ID of the active drill, which is added to each record.
    drill: Option<Arc<str>>,
}

/// Records that were not written: their count, and the sequence number of the last one.
#[derive(Clone, Copy)]
struct LostRecords {
    count: u64,
    last_seq: u64,
}

impl LostRecords {
    fn add(so_far: Option<Self>, seq: u64) -> Option<Self> {
        Some(Self { count: so_far.map_or(0, |lost| lost.count) + 1, last_seq: seq })
    }
}

impl Journal {
    /// Opens the journal and continues its sequence numbers. Never fails: records that cannot be written are counted,
    /// and the reason is logged.
    #[must_use]
    pub fn open(settings: JournalSettings) -> Self {
        Self::start(settings, |writer, items| writer.run(items))
    }

    fn start(
        settings: JournalSettings,
        run: impl FnOnce(Writer, &Receiver<Item>) + Send + 'static,
    ) -> Self {
        let next_seq = read::last_seq(&settings.directory).map_or(1, |seq| seq + 1);
        let boot = settings.boot.to_string();

        let (sender, items) = mpsc::sync_channel(QUEUE_CAPACITY);
        let writer = Writer::new(&settings, &boot);
        let thread = std::thread::Builder::new().name("journal".to_owned());
        let sender = match thread.spawn(move || run(writer, &items)) {
            Ok(_) => Some(sender),
            Err(error) => {
                tracing::error!(%error, "cannot start the event log's thread; events will not be saved");
                None
            }
        };

        let queue =
            Mutex::new(Queue { next_seq, sender, overflow: None, lost: 0, moves: 0, drill: None });
        let live = broadcast::Sender::new(FOLLOWER_CAPACITY);
        Self { inner: Arc::new(Inner { settings, boot, queue, live }) }
    }

    /// Adds a sequence number and timestamp to a record, and queues it. Never blocks on the disk.
    pub fn write(&self, record: Record) {
        let JournalSettings { node, .. } = &self.inner.settings;
        let mut queue = self.inner.queue.lock().unwrap_or_else(PoisonError::into_inner);
        let seq = queue.next_seq;
        queue.next_seq += 1;
        queue.moves += u64::from(failovers::is_failover_event(record.event()));

        let stamp = Stamp { seq, node, boot: &self.inner.boot };
        let record = match &queue.drill {
            Some(drill) => record.with_default("drill", &**drill),
            None => record,
        };
        let line: Arc<str> = record.line(&stamp).into();
        record.log(seq);

        let item = Item::Line { after: queue.overflow, seq, line: Arc::clone(&line) };
        match queue.sender.as_ref().map(|sender| sender.try_send(item)) {
            Some(Ok(())) => queue.overflow = None,
            Some(Err(TrySendError::Full(_) | TrySendError::Disconnected(_))) | None => {
                queue.overflow = LostRecords::add(queue.overflow, seq);
                queue.lost += 1;
            }
        }

        // Send under the lock, so that followers receive the records in order. Having no followers is not an error.
        let _ = self.inner.live.send(LiveLine { seq, line });
    }

    /// Tags all later records with this drill ID. `None` stops the tagging.
    pub fn set_drill(&self, drill: Option<String>) {
        let mut queue = self.inner.queue.lock().unwrap_or_else(PoisonError::into_inner);
        queue.drill = drill.map(Into::into);
    }

    /// Subscribes to new records. Also returns the sequence number of the last earlier record.
    fn subscribe(&self) -> (broadcast::Receiver<LiveLine>, u64) {
        // Hold the lock, so that no record is written in between.
        let queue = self.inner.queue.lock().unwrap_or_else(PoisonError::into_inner);
        (self.inner.live.subscribe(), queue.next_seq - 1)
    }

    /// Returns the newest lines on disk from `since` on that fit in `max_bytes`, optionally only those about failovers.
    /// Blocks.
    #[must_use]
    pub fn tail(&self, since: Since, failovers_only: bool, max_bytes: usize) -> Vec<u8> {
        let _ = self.flush(Duration::from_secs(1)); // On a timeout, use what is already on disk.
        let is_wanted = |line: &String| !failovers_only || failovers::is_failover_line(line);
        match read::read_backwards(&self.inner.settings.directory, Some(since), is_wanted) {
            Ok(entries) => merge::tail_lines(entries.map(|entry| entry.line), max_bytes),
            Err(error) => {
                tracing::warn!("{error}");
                Vec::new()
            }
        }
    }

    /// The number of `master-elected` and `failover-finished` records since the journal was opened.
    #[must_use]
    pub fn failover_records(&self) -> u64 {
        self.inner.queue.lock().unwrap_or_else(PoisonError::into_inner).moves
    }

    /// The number of records that could not be queued since the journal was opened.
    #[must_use]
    pub fn lost_records(&self) -> u64 {
        self.inner.queue.lock().unwrap_or_else(PoisonError::into_inner).lost
    }

    /// Blocks for at most `timeout` until all queued records are on disk. Returns whether the flush finished.
    pub fn flush(&self, timeout: Duration) -> bool {
        let (done, flushed) = mpsc::sync_channel(1);
        let sender = {
            let queue = self.inner.queue.lock().unwrap_or_else(PoisonError::into_inner);
            queue.sender.clone()
        };
        let Some(sender) = sender else { return false };

        let mut left = timeout;
        // Waiting for space in the queue counts towards the same timeout.
        while sender.try_send(Item::Flush(done.clone())).is_err() {
            if left.is_zero() {
                return false;
            }
            std::thread::sleep(FLUSH_POLL_INTERVAL);
            left = left.saturating_sub(FLUSH_POLL_INTERVAL);
        }
        flushed.recv_timeout(left).is_ok()
    }
}
