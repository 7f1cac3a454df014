//! Reads the journal files. Works without a running daemon.

use std::fs::{self, File};
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use jiff::civil::{Date, DateTime, Time};
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;
use serde_json::{Map, Value};
use vipward_sys::duration;

use super::JournalCursor;
use super::lines::{self, Cutoff};

/// The file that is being appended to.
pub(super) const CURRENT_FILE: &str = "journal.jsonl";
/// The rotated file.
pub(super) const PREVIOUS_FILE: &str = "journal.jsonl.1";

/// How much of the end of a file is read to find the last sequence number.
const TAIL_BYTES: u64 = 256 << 10;

/// The time of the earliest record to read.
pub type Since = Timestamp;

/// A `--since` that is neither a time nor a duration.
#[derive(Debug, thiserror::Error)]
#[error(
    "{0:?} is not a valid time; use a UTC time (\"2026-12-18 21:30\", \"21:30\"), \
     a day (2026-12-18, today, yesterday) or a duration (10m, 2h)"
)]
pub struct SinceError(String);

/// A journal file cannot be opened, or none exists.
#[derive(Debug, thiserror::Error)]
#[error("the journal {path} cannot be read: {source}; check state.directory and its permissions")]
pub struct ReadError {
    path: PathBuf,
    source: io::Error,
}

/// Parses a `--since` value: a time, a day, or a duration before now. A time without a zone is in UTC.
///
/// # Errors
///
/// [`SinceError`] for anything else.
pub fn parse_since(text: &str) -> Result<Since, SinceError> {
    let wrong = || SinceError(text.to_owned());
    let now = Timestamp::now();
    if let Some(at) = text.parse().ok().or_else(|| time_of_day(text.trim(), now)) {
        return Ok(at);
    }
    let ago = duration::parse(text).map_err(|_| wrong())?;
    let ago = SignedDuration::try_from(ago).map_err(|_| wrong())?;
    now.checked_sub(ago).map_err(|_| wrong())
}

/// Parses a date, a time of day, or both, without a zone. They are in UTC, like all times that vipward prints.
fn time_of_day(text: &str, now: Timestamp) -> Option<Timestamp> {
    let today = Offset::UTC.to_datetime(now).date();
    let at = match text {
        "now" => return Some(now),
        "today" => today.to_datetime(Time::midnight()),
        "yesterday" => today.yesterday().ok()?.to_datetime(Time::midnight()),
        _ => match (text.parse::<DateTime>(), text.parse::<Time>()) {
            (_, Ok(time)) if !text.contains('-') => today.to_datetime(time),
            (Ok(at), _) => at,
            (Err(_), _) => text.parse::<Date>().ok()?.to_datetime(Time::midnight()),
        },
    };
    let at = Offset::UTC.to_timestamp(at).ok()?;

    // A time of day in the future refers to the previous day.
    let meant = if text.contains('-') || at <= now {
        at
    } else {
        at.checked_sub(SignedDuration::from_hours(24)).ok()?
    };
    Some(meant)
}

/// A record that was read from a journal.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    /// The sequence number.
    pub seq: u64,
    /// The time of the event.
    pub at: Timestamp,
    /// The boot ID of the process that wrote the record.
    pub boot: String,
    /// The JSON line, without the newline.
    pub line: String,
}

impl Entry {
    /// Parses a line. Returns `None` if it is not a record.
    #[must_use]
    pub fn parse(line: &str) -> Option<Self> {
        #[derive(Deserialize)]
        struct Head {
            seq: u64,
            at: String,
            #[serde(default)]
            boot: String,
        }
        let Head { seq, at, boot } = serde_json::from_str(line).ok()?;
        Some(Self { seq, at: at.parse().ok()?, boot, line: line.to_owned() })
    }

    /// The position of a reader that has received this record.
    #[must_use]
    pub fn cursor(&self) -> JournalCursor {
        JournalCursor { seq: self.seq, boot: self.boot.clone() }
    }

    /// Parses all fields of the record.
    #[must_use]
    pub fn fields(&self) -> Map<String, Value> {
        serde_json::from_str(&self.line).unwrap_or_default()
    }
}

/// Reads the records on disk, oldest first. Skips invalid lines, such as one truncated by a crash.
///
/// # Errors
///
/// [`ReadError`] if a file exists but cannot be opened, or if no file exists.
pub fn read(
    directory: &Path,
    since: Option<Since>,
) -> Result<impl Iterator<Item = Entry> + use<>, ReadError> {
    let cutoff = Cutoff::new(since);
    let files = open_files(directory)?;
    Ok(entries(files.flat_map(move |file| lines::oldest_first(file, cutoff.clone())), since))
}

/// Like [`read`], but newest first, and only the lines that `is_wanted`, which are selected before they are parsed.
pub(super) fn read_backwards<F: FnMut(&String) -> bool>(
    directory: &Path,
    since: Option<Since>,
    is_wanted: F,
) -> Result<impl Iterator<Item = Entry> + use<F>, ReadError> {
    let cutoff = Cutoff::new(since);
    let files = open_files(directory)?.rev();
    let lines = files.flat_map(move |file| lines::newest_first(file, cutoff.clone()));
    Ok(entries(lines.filter(is_wanted), since))
}

/// The last `count` records that [`read`] would return, oldest first.
///
/// # Errors
///
/// As for [`read`].
pub fn read_last(
    directory: &Path,
    since: Option<Since>,
    count: usize,
) -> Result<Vec<Entry>, ReadError> {
    let mut last: Vec<Entry> = read_backwards(directory, since, |_| true)?.take(count).collect();
    last.reverse();
    Ok(last)
}

fn entries(
    lines: impl Iterator<Item = String>,
    since: Option<Since>,
) -> impl Iterator<Item = Entry> {
    let entries = lines.filter_map(|line| Entry::parse(&line));
    entries.filter(move |entry| since.is_none_or(|since| entry.at >= since))
}

/// The journal's files, the older one first.
fn open_files(
    directory: &Path,
) -> Result<impl DoubleEndedIterator<Item = File> + use<>, ReadError> {
    // Open both files before reading either, so that a concurrent rotation loses no records.
    let current = open(&directory.join(CURRENT_FILE))?;
    let previous = open(&directory.join(PREVIOUS_FILE))?;
    if current.is_none() && previous.is_none() {
        let path = directory.join(CURRENT_FILE);
        return Err(ReadError { path, source: io::ErrorKind::NotFound.into() });
    }

    // Both names refer to the same file if it was rotated between the two calls.
    let previous = previous
        .filter(|file| current.as_ref().is_none_or(|current| identity(current) != identity(file)));
    Ok(previous.into_iter().chain(current))
}

/// Whether the last `standing-changed` record in the journal put the node into maintenance mode.
#[must_use]
pub fn ends_in_maintenance(directory: &Path) -> bool {
    let is_standing = |line: &String| line.contains("\"standing-changed\"");
    let Ok(mut standings) = read_backwards(directory, None, is_standing) else { return false };
    let last = standings.next().map(|entry| entry.fields());
    last.is_some_and(|fields| {
        fields.get("event").is_some_and(|event| event == "standing-changed")
            && fields.get("to").is_some_and(|to| to == "maintenance")
    })
}

/// The name of the node that was master of `group` in `term`, if the journal records that election.
#[must_use]
pub fn master_of_term(directory: &Path, group: &str, term: u64) -> Option<String> {
    let mut candidates = read_backwards(directory, None, |line| line.contains("\"master")).ok()?;
    candidates.find_map(|entry| {
        let fields = entry.fields();
        let text = |name| fields.get(name).and_then(Value::as_str);
        let master = match (text("event")?, text("to")?) {
            ("master-elected", peer) => peer,
            ("role-changed", "master") => text("node")?,
            _ => return None,
        };
        (text("group")? == group && fields.get("term")?.as_u64()? == term)
            .then(|| master.to_owned())
    })
}

fn identity(file: &File) -> Option<(u64, u64)> {
    let metadata = file.metadata().ok()?;
    Some((metadata.dev(), metadata.ino()))
}

fn open(path: &Path) -> Result<Option<File>, ReadError> {
    // Check the file type first: opening a pipe would wait for a writer, and a device may never end.
    let opened = fs::metadata(path).and_then(|metadata| match metadata.is_file() {
        true => File::open(path),
        false => Err(io::Error::new(io::ErrorKind::InvalidInput, "it is not a regular file")),
    });
    match opened {
        Ok(file) => Ok(Some(file)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(ReadError { path: path.to_owned(), source }),
    }
}

/// The number of the last record on disk.
pub(super) fn last_seq(directory: &Path) -> Option<u64> {
    [CURRENT_FILE, PREVIOUS_FILE].iter().find_map(|name| {
        let mut file = open(&directory.join(name)).ok()??;
        let length = file.metadata().ok()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(TAIL_BYTES))).ok()?;
        entries(lines::oldest_first(file, Cutoff::default()), None).map(|entry| entry.seq).max()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_time_formats_are_accepted() {
        let now: Timestamp = "2026-12-18T22:15:00Z".parse().unwrap();
        for (text, at) in [
            ("2026-12-18 21:30", "2026-12-18T21:30:00Z"),
            ("2026-12-18 21:30:05", "2026-12-18T21:30:05Z"),
            ("2026-12-18T21:30", "2026-12-18T21:30:00Z"),
            ("2026-12-18", "2026-12-18T00:00:00Z"),
            ("21:30", "2026-12-18T21:30:00Z"),
            ("21:30:05", "2026-12-18T21:30:05Z"),
            ("23:50", "2026-12-17T23:50:00Z"),
            ("today", "2026-12-18T00:00:00Z"),
            ("yesterday", "2026-12-17T00:00:00Z"),
            ("now", "2026-12-18T22:15:00Z"),
        ] {
            assert_eq!(time_of_day(text, now), Some(at.parse().unwrap()), "{text}");
        }

        for wrong in ["", "soon", "2026-13-01", "25:00", "10m"] {
            assert_eq!(time_of_day(wrong, now), None, "{wrong}");
        }

        for right in ["2026-12-18T21:30:00+01:00", "10m", "2h", " 21:30 "] {
            assert!(parse_since(right).is_ok(), "{right}");
        }
        assert!(parse_since("soon").is_err());
    }
}
