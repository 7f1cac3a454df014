//! Splits a journal file into lines, in either direction, and skips old records without parsing them.
//!
//! The clock may have been set back, so the records are not sorted by time, and every line must be looked at.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::FileExt as _;

use jiff::Timestamp;

/// The length limit of a line. vipward writes no longer ones.
const MAX_LINE_BYTES: usize = 1 << 20;
/// How much of a file is read at once.
const BLOCK_BYTES: usize = 64 << 10;

/// Recognizes the lines that are certainly older than some time, by comparing text.
#[derive(Clone, Default)]
pub(super) struct Cutoff {
    /// The time in whole seconds, as in a record. The empty default skips nothing.
    second: String,
}

impl Cutoff {
    pub(super) fn new(since: Option<Timestamp>) -> Self {
        // A negative year would not compare as text.
        let since = since.filter(|since| *since > Timestamp::UNIX_EPOCH);
        let second = since.map(|since| since.strftime("%Y-%m-%dT%H:%M:%S").to_string());
        Self { second: second.unwrap_or_default() }
    }

    /// The line's text, unless it is older.
    fn text(&self, line: &[u8]) -> Option<String> {
        let is_older = utc_second(line).is_some_and(|second| second < self.second.as_bytes());
        (!is_older).then(|| String::from_utf8_lossy(line.trim_ascii_end()).into_owned())
    }
}

/// The time of a line that begins as vipward writes it: `{"seq":1,"at":"2026-12-18T21:30:00.000Z"`.
fn utc_second(line: &[u8]) -> Option<&[u8]> {
    let rest = line.strip_prefix(b"{\"seq\":")?;
    let time = rest.get(memchr::memchr(b',', rest)?..)?.strip_prefix(b",\"at\":\"")?;
    let (second, fraction) = time.split_at_checked("2026-12-18T21:30:00".len())?;

    let is_utc = fraction.get(..memchr::memchr(b'"', fraction)?)?.ends_with(b"Z");
    (is_utc && second.get("2026-12-18".len()) == Some(&b'T')).then_some(second)
}

/// The lines of a file, up to its end or the first that cannot be read.
pub(super) fn oldest_first(file: File, cutoff: Cutoff) -> impl Iterator<Item = String> {
    let (mut reader, mut line) = (BufReader::with_capacity(BLOCK_BYTES, file), Vec::new());
    std::iter::from_fn(move || {
        loop {
            line.clear();
            let mut limited = io::Read::take(&mut reader, MAX_LINE_BYTES as u64);
            limited.read_until(b'\n', &mut line).ok().filter(|length| *length > 0)?;
            if let Some(text) = cutoff.text(&line) {
                return Some(text);
            }
        }
    })
}

/// The lines of a file from its end, up to its start or the first block that cannot be read.
pub(super) fn newest_first(file: File, cutoff: Cutoff) -> impl Iterator<Item = String> {
    let mut unread = file.metadata().map_or(0, |metadata| metadata.len());
    // The end of a line that begins in an unread block.
    let mut partial = Vec::new();

    let blocks = std::iter::from_fn(move || {
        let length = usize::try_from(unread).map_or(BLOCK_BYTES, |all| all.min(BLOCK_BYTES));
        unread -= (length > 0).then_some(length as u64)?;
        let mut block = vec![0; length];
        file.read_exact_at(&mut block, unread).ok()?;
        block.append(&mut partial);

        let (mut rest, mut lines) = (block.as_slice(), Vec::new());
        while let Some(newline) = memchr::memrchr(b'\n', rest) {
            let (earlier, line) = rest.split_at(newline);
            lines.extend(cutoff.text(line.get(1..).unwrap_or_default()));
            rest = earlier;
        }

        if unread == 0 {
            lines.extend(cutoff.text(rest));
        } else if rest.len() < MAX_LINE_BYTES {
            partial = rest.to_vec();
        }
        Some(lines)
    });
    blocks.fuse().flatten().filter(|line| !line.is_empty())
}

#[cfg(test)]
mod tests {
    use std::io::{Seek as _, Write as _};

    use super::*;

    fn file(text: &str) -> File {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        file.rewind().unwrap();
        file
    }

    #[test]
    fn both_directions_find_the_same_lines() {
        let lengths = [1, BLOCK_BYTES - 1, 7, 3 * BLOCK_BYTES, BLOCK_BYTES, BLOCK_BYTES - 2];
        for (count, end) in (0..=lengths.len()).flat_map(|count| [(count, ""), (count, "\n")]) {
            let lines = Vec::from_iter(lengths[..count].iter().map(|length| "x".repeat(*length)));
            let text = lines.join("\n") + if count > 0 { end } else { "" };

            assert!(oldest_first(file(&text), Cutoff::default()).eq(lines.clone()), "{count}");
            assert!(newest_first(file(&text), Cutoff::default()).eq(lines.into_iter().rev()));
        }
    }

    #[test]
    fn an_overlong_line_is_not_kept_in_memory() {
        let text = format!("first\n{}\nlast\n", "x".repeat(3 * MAX_LINE_BYTES));
        let lines: Vec<_> = newest_first(file(&text), Cutoff::default()).collect();

        assert_eq!([&lines[0], &lines[lines.len() - 1]], ["last", "first"]);
        assert!(lines.iter().all(|line| line.len() <= MAX_LINE_BYTES + BLOCK_BYTES));
    }

    #[test]
    fn only_lines_that_are_certainly_older_are_skipped() {
        let cutoff = Cutoff::new("2026-12-18T21:30:00.5Z".parse().ok());
        for (at, is_skipped) in [
            ("2026-12-18T21:29:59.999Z", true),
            ("2025-12-31T23:59:59Z", true),
            ("2026-12-18T21:30:00.000Z", false),
            ("2026-12-18T20:45:00-01:00", false),
            ("2026-12-18 21:45:00.000Z", false),
            ("2026", false),
        ] {
            let line = format!(r#"{{"seq":12,"at":"{at}","node":"Z"}}"#);
            assert_eq!(cutoff.text(line.as_bytes()).is_none(), is_skipped, "{at}");
        }
    }
}
