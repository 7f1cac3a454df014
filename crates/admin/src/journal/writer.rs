//! The thread that appends to the journal file, and rotates and syncs it. It follows external rotation too.
//!
//! If the disk is slow, up to 4,096 events are queued. A `journal-gap` event counts any events that could not be
//! written. The unwritten events still reach journald and the clients of `/v1/events`.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender};
use std::time::Duration;

use super::read::{CURRENT_FILE, PREVIOUS_FILE};
use super::record::Stamp;
use super::{JournalSettings, LostRecords, Record};

/// After this much idle time, the writer syncs the file and tries to report lost records.
const IDLE_SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// A request to the writer thread.
pub(super) enum Item {
    /// Write a line, preceded by a gap record if records were dropped because the queue was full.
    Line { after: Option<LostRecords>, seq: u64, line: Arc<str> },
    /// Reply when all earlier lines are on disk.
    Flush(SyncSender<()>),
}

pub(super) struct Writer {
    directory: PathBuf,
    node: String,
    boot: String,
    /// The size limit of one file, which is half of the journal's.
    limit: u64,
    file: Option<OpenFile>,
    /// Records that could not be written, since the last that could.
    lost: Option<LostRecords>,
    failing: bool,
    unsynced: bool,
}

/// The current file, and the length of its complete lines.
struct OpenFile {
    file: File,
    length: u64,
}

impl Writer {
    pub(super) fn new(settings: &JournalSettings, boot: &str) -> Self {
        Self {
            directory: settings.directory.clone(),
            node: settings.node.clone(),
            boot: boot.to_owned(),
            limit: settings.size / 2,
            file: None,
            lost: None,
            failing: false,
            unsynced: false,
        }
    }

    pub(super) fn run(mut self, items: &Receiver<Item>) {
        loop {
            let item = if self.unsynced || self.lost.is_some() {
                items.recv_timeout(IDLE_SYNC_INTERVAL)
            } else {
                items.recv().map_err(RecvTimeoutError::from)
            };

            match item {
                Ok(Item::Line { after, seq, line }) => {
                    if let Some(LostRecords { count, last_seq }) = after {
                        let before = self.lost.map_or(0, |lost| lost.count);
                        self.lost = Some(LostRecords { count: before + count, last_seq });
                    }
                    self.write(seq, &line);
                }
                Ok(Item::Flush(done)) => {
                    self.sync();
                    // The requester may have timed out.
                    let _ = done.try_send(());
                }
                Err(RecvTimeoutError::Timeout) => {
                    if self.lost.is_some() && self.write_gap().is_ok() {
                        self.recovered();
                    }
                    self.sync();
                }
                Err(RecvTimeoutError::Disconnected) => return self.sync(),
            }
        }
    }

    fn write(&mut self, seq: u64, line: &str) {
        match self.write_gap().and_then(|()| self.append(line)) {
            Ok(()) => self.recovered(),
            Err(error) => {
                self.lost = LostRecords::add(self.lost, seq);
                if !self.failing {
                    self.failing = true;
                    let directory = self.directory.display();
                    tracing::error!(%error, "the journal in {directory} cannot be written; \
                         events are not saved until you free disk space or fix its permissions");
                }
            }
        }
    }

    fn recovered(&mut self) {
        if self.failing {
            self.failing = false;
            tracing::info!("the journal can be written again");
        }
    }

    /// Writes a gap record for the lost records, with the sequence number of the last one.
    fn write_gap(&mut self) -> io::Result<()> {
        let Some(LostRecords { count, last_seq }) = self.lost else { return Ok(()) };
        let stamp = Stamp { seq: last_seq, node: &self.node, boot: &self.boot };
        let line = Record::gap(count).line(&stamp);
        self.append(&line)?;
        self.lost = None;
        Ok(())
    }

    /// Appends a whole line or, on failure, nothing.
    fn append(&mut self, line: &str) -> io::Result<()> {
        let mut open = match self.file.take().and_then(|open| self.if_current(open)) {
            Some(open) => open,
            None => self.open()?,
        };
        let added = line.len() as u64 + 1;
        if open.length > 0 && open.length + added > self.limit {
            fs::rename(self.directory.join(CURRENT_FILE), self.directory.join(PREVIOUS_FILE))?;
            open = self.open()?;
        }

        let mut bytes = Vec::with_capacity(line.len() + 1);
        bytes.extend_from_slice(line.as_bytes());
        bytes.push(b'\n');
        if let Err(error) = open.file.write_all(&bytes) {
            // Remove the partial line. If that also fails, reopening the file terminates the line.
            let _ = open.file.set_len(open.length);
            return Err(error);
        }

        open.length += added;
        self.file = Some(open);
        self.unsynced = true;
        Ok(())
    }

    /// Returns `open` with its present length, unless a different program has renamed or deleted the file.
    fn if_current(&self, open: OpenFile) -> Option<OpenFile> {
        let ours = open.file.metadata().ok()?;
        let is_current = match fs::metadata(self.directory.join(CURRENT_FILE)) {
            Ok(named) => (named.dev(), named.ino()) == (ours.dev(), ours.ino()),
            // After any other error, reopening would fail, while the open file may still work.
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        };
        if is_current {
            return Some(OpenFile { length: ours.len(), ..open });
        }
        // This is the last chance to sync the renamed file.
        let _ = open.file.sync_data();
        None
    }

    fn open(&self) -> io::Result<OpenFile> {
        let path = self.directory.join(CURRENT_FILE);
        let mut file =
            OpenOptions::new().read(true).append(true).create(true).mode(0o640).open(path)?;
        let mut length = file.seek(SeekFrom::End(0))?;
        if length > 0 {
            // A process that died while writing may have left an unterminated line.
            let mut last = [0];
            file.seek(SeekFrom::End(-1))?;
            file.read_exact(&mut last)?;
            if last != *b"\n" {
                file.write_all(b"\n")?;
                length += 1;
            }
        }
        Ok(OpenFile { file, length })
    }

    fn sync(&mut self) {
        if let Some(open) = self.file.as_ref().filter(|_| self.unsynced) {
            // What cannot be synced now may still reach the disk; there is nothing to repeat.
            let _ = open.file.sync_data();
            self.unsynced = false;
        }
    }
}
