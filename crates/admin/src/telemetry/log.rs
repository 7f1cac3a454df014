//! A bounded queue and a writer thread for log lines, because a log sink can block for minutes.
//!
//! `tracing-appender` is unsuitable: if its queue is full at exit, it prints to stdout, which is usually the same blocked
//! sink. It also panics if its thread cannot start, and its flush timeout is fixed.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::time::Duration;

use tracing_subscriber::fmt::MakeWriter;

/// The number of lines that can wait for the sink.
const QUEUE_CAPACITY: usize = 4096;

/// How often a flush retries while the queue is full.
const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(5);

enum Item {
    Line(Vec<u8>),
    Flush(SyncSender<()>),
}

/// The queue's sending end. Never blocks.
#[derive(Clone)]
pub(super) struct LogQueue {
    sender: SyncSender<Item>,
    dropped: Arc<AtomicU64>,
}

impl LogQueue {
    /// Starts the thread that writes to `sink`.
    pub(super) fn start(sink: impl Write + Send + 'static) -> io::Result<Self> {
        let (sender, items) = mpsc::sync_channel(QUEUE_CAPACITY);
        let dropped = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&dropped);
        let thread = std::thread::Builder::new().name("log".to_owned());
        thread.spawn(move || write_all(sink, &items, &count))?;
        Ok(Self { sender, dropped })
    }

    pub(super) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Waits for at most `timeout` until all queued lines are written.
    pub(super) fn flush(&self, timeout: Duration) {
        let (done, flushed) = mpsc::sync_channel(1);
        let mut left = timeout;
        // Waiting for space in the queue counts towards the same timeout.
        while self.sender.try_send(Item::Flush(done.clone())).is_err() {
            if left.is_zero() {
                return;
            }
            std::thread::sleep(FLUSH_POLL_INTERVAL);
            left = left.saturating_sub(FLUSH_POLL_INTERVAL);
        }
        // If the sink hangs, give up after the timeout.
        let _ = flushed.recv_timeout(left);
    }
}

fn write_all(mut sink: impl Write, items: &Receiver<Item>, dropped: &AtomicU64) {
    let mut reported = 0;
    while let Ok(item) = items.recv() {
        // If the sink fails, for example with a closed pipe, there is nowhere to report the error.
        match item {
            Item::Line(line) => {
                let _ = sink.write_all(&with_event_fields(&line).unwrap_or(line));
            }
            Item::Flush(done) => {
                let _ = sink.flush();
                let _ = done.try_send(());
            }
        }

        let lost = dropped.load(Ordering::Relaxed);
        if lost > reported {
            let _ =
                writeln!(sink, "{{\"level\":\"WARN\",\"log_lines_dropped\":{}}}", lost - reported);
            reported = lost;
        }
    }
}

/// Adds an event's fields to its JSON log line as the object `data`. `tracing` cannot log dynamic fields, so the line
/// has them only as the escaped string `detail`. Returns `None` for any other line.
fn with_event_fields(line: &[u8]) -> Option<Vec<u8>> {
    let open = line.strip_suffix(b"}\n")?;
    let fields: serde_json::Value = serde_json::from_slice(line).ok()?;
    let detail = fields.get("detail")?.as_str()?;
    let is_event = fields.get("target")? == "vipward::journal";
    is_event.then(|| [open, b",\"data\":", detail.as_bytes(), b"}\n"].concat())
}

impl<'a> MakeWriter<'a> for LogQueue {
    type Writer = LogLine<'a>;

    fn make_writer(&'a self) -> LogLine<'a> {
        LogLine(self)
    }
}

/// Takes one line: the formatter writes each event in one call.
pub(super) struct LogLine<'a>(&'a LogQueue);

impl Write for LogLine<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.0.sender.try_send(Item::Line(line.to_vec())).is_err() {
            self.0.dropped.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
