//! Streams the journal: first the records on disk, then new records as they are written.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{Semaphore, broadcast, mpsc};

use super::cursor::{CursorFilter, JournalCursor};
use super::read::{Entry, ReadError, Since, SinceError, last_seq, parse_since, read, read_last};
use super::record::Stamp;
use super::{Journal, LiveLine, Record};

/// Selects the records that [`Journal::stream`] returns.
#[derive(Clone, Debug, Default)]
pub struct JournalQuery {
    /// The start: a time, or a duration before now. Without it or `after`, the stream has all records on disk, or none
    /// of them if `follow` is set.
    pub since: Option<String>,
    /// The last record received, for resuming after a disconnect.
    pub after: Option<JournalCursor>,
    /// The limit on the records from disk, of which the newest are kept. It is ignored with `after`.
    pub last: Option<u16>,
    /// Whether to keep streaming new records.
    pub follow: bool,
}

/// The text of a record's [`JournalCursor`], and the record's line.
pub type StreamedLine = (String, Arc<str>);

/// Limits concurrent readers of the files, each of which uses a thread.
static READER_PERMITS: Semaphore = Semaphore::const_new(16);
/// The number of lines buffered for a slow reader.
const READER_CAPACITY: usize = 64;
/// How long a reader's buffer may stay full before the reader is dropped.
const SLOW_READER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for pending writes before reading the files.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

impl Journal {
    /// Streams the lines that match `query`, each once and in order. The channel closes at the end, or if the reader is
    /// too slow. Requires a Tokio runtime.
    ///
    /// # Errors
    ///
    /// [`SinceError`] if `since` is not understood.
    pub fn stream(&self, query: &JournalQuery) -> Result<mpsc::Receiver<StreamedLine>, SinceError> {
        let since = query.since.as_deref().map(parse_since).transpose()?;
        // Subscribe first, so that records written while the files are read are delivered afterwards.
        let (live, written) = self.subscribe();
        let history = since.is_some() || query.after.is_some() || !query.follow;
        let (after, last, follow) = (query.after.clone(), query.last, query.follow);

        let (lines, reader) = mpsc::channel(READER_CAPACITY);
        let journal = self.clone();
        tokio::spawn(async move {
            let newest = match history {
                true => journal.send_history(since, after, last, &lines).await,
                false => Some(written),
            };
            if let Some(newest) = newest.filter(|_| follow) {
                journal.send_live(live, newest, &lines).await;
            }
        });
        Ok(reader)
    }

    /// Sends the matching records on disk. Returns the last sequence number found there, or `None` if the reader has
    /// disconnected or is too slow.
    async fn send_history(
        &self,
        since: Option<Since>,
        after: Option<JournalCursor>,
        last: Option<u16>,
        lines: &mpsc::Sender<StreamedLine>,
    ) -> Option<u64> {
        let permit = tokio::select! {
            permit = READER_PERMITS.acquire() => permit.ok()?,
            () = lines.closed() => return None,
        };

        let (entries, mut found) = mpsc::channel::<Entry>(READER_CAPACITY);
        // The reader may have received records of this process that are not on disk.
        let has = after.as_ref().filter(|cursor| cursor.boot == self.inner.boot);
        let newest = Arc::new(AtomicU64::new(has.map_or(0, |cursor| cursor.seq)));
        let (journal, last_found) = (self.clone(), Arc::clone(&newest));

        // Use a separate thread, so that a hung disk blocks only this reader.
        let reading =
            std::thread::Builder::new().name("journal-read".to_owned()).spawn(move || {
                let _permit = permit;
                let _ = journal.flush(FLUSH_TIMEOUT);
                let directory = &journal.inner.settings.directory;
                // The records that are not selected are no gap.
                last_found.fetch_max(last_seq(directory).unwrap_or(0), Ordering::Relaxed);

                // A cursor is found only among all records.
                let (from, last) = if after.is_some() { (None, None) } else { (since, last) };
                match select(directory, from, last) {
                    Ok(records) => {
                        let mut after = CursorFilter::new(directory, after);
                        let wanted = |entry: &Entry| {
                            last_found.fetch_max(entry.seq, Ordering::Relaxed);
                            after.is_new(entry) && since.is_none_or(|since| entry.at >= since)
                        };
                        let mut new = records.take_while(|_| !entries.is_closed()).filter(wanted);
                        let _ = new.try_for_each(|entry| entries.blocking_send(entry));
                    }
                    Err(error @ ReadError { .. }) => tracing::warn!("{error}"),
                }
            });
        if let Err(error) = reading {
            tracing::warn!(%error, "cannot start a thread to read the event log");
        }

        loop {
            let next = tokio::select! {
                next = found.recv() => next,
                () = lines.closed() => None,
            };
            let Some(entry) = next else { break };
            if !send(lines, (entry.cursor().to_string(), entry.line.into())).await {
                return None;
            }
        }

        Some(newest.load(Ordering::Relaxed))
    }

    async fn send_live(
        &self,
        mut live: broadcast::Receiver<LiveLine>,
        mut last: u64,
        lines: &mpsc::Sender<StreamedLine>,
    ) {
        loop {
            let next = tokio::select! {
                next = live.recv() => next,
                () = lines.closed() => return,
            };
            match next {
                Ok(LiveLine { seq, .. }) if seq <= last => {}
                Ok(LiveLine { seq, line }) => {
                    // Records that were neither on disk nor received live, because the reader or the disk lagged.
                    let missed = seq - last - 1;
                    if missed > 0 && !send(lines, self.gap(missed, seq - 1)).await {
                        return;
                    }
                    last = seq;
                    if !send(lines, (self.cursor(seq), line)).await {
                        return;
                    }
                }
                Err(RecvError::Lagged(_)) => {} // The next sequence number reveals the gap.
                Err(RecvError::Closed) => return,
            }
        }
    }

    fn gap(&self, lost: u64, seq: u64) -> StreamedLine {
        let stamp = Stamp { seq, node: &self.inner.settings.node, boot: &self.inner.boot };
        (self.cursor(seq), Record::gap(lost).line(&stamp).into())
    }

    fn cursor(&self, seq: u64) -> String {
        JournalCursor { seq, boot: self.inner.boot.clone() }.to_string()
    }
}

fn select(
    directory: &Path,
    since: Option<Since>,
    last: Option<u16>,
) -> Result<Box<dyn Iterator<Item = Entry>>, ReadError> {
    Ok(match last {
        Some(count) => Box::new(read_last(directory, since, count.into())?.into_iter()),
        None => Box::new(read(directory, since)?),
    })
}

/// Returns whether the reader accepted the line in time.
async fn send(lines: &mpsc::Sender<StreamedLine>, line: StreamedLine) -> bool {
    lines.send_timeout(line, SLOW_READER_TIMEOUT).await.is_ok()
}
