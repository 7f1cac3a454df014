//! Truncates journals for transfer, and merges the journals of several nodes.

use super::Entry;

/// Returns the newest lines that fit in `max_bytes`, oldest first, and each followed by a newline.
pub(super) fn tail_lines(newest_first: impl Iterator<Item = String>, max_bytes: usize) -> Vec<u8> {
    let mut length = 0;
    let kept = newest_first.take_while(|line| {
        length += line.len() + 1;
        length <= max_bytes
    });

    let mut text = Vec::new();
    for line in Vec::from_iter(kept).into_iter().rev() {
        text.extend_from_slice(line.as_bytes());
        text.push(b'\n');
    }
    text
}

/// Merges several journals by timestamp. The order is only as accurate as the nodes' clocks.
#[must_use]
pub fn merge_by_time(journals: &[Vec<u8>]) -> Vec<Entry> {
    let texts = journals.iter().map(|text| String::from_utf8_lossy(text));
    let mut entries: Vec<Entry> =
        texts.flat_map(|text| text.lines().filter_map(Entry::parse).collect::<Vec<_>>()).collect();
    // The sort is stable, so one journal's records from the same millisecond keep their order.
    entries.sort_by_key(|entry| entry.at);
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(seq: u64, second: u64, node: &str) -> String {
        format!(
            r#"{{"seq":{seq},"at":"2026-01-01T00:00:{second:02}Z","node":"{node}","event":"x"}}"#
        )
    }

    #[test]
    fn journals_are_merged_by_time_and_truncated_lines_are_skipped() {
        let a = format!("{}\n{}\n{}\n", line(1, 1, "a"), line(2, 5, "a"), line(3, 5, "a"));
        let b = format!("{}\n{{\"seq\":8,\"at\n", line(7, 3, "b"));
        let all = merge_by_time(&[a.into_bytes(), b.into_bytes()]);
        assert_eq!(all.iter().map(|entry| entry.seq).collect::<Vec<_>>(), [1, 7, 2, 3]);
    }

    #[test]
    fn truncation_keeps_the_newest_lines() {
        let lines = || ["three", "two", "one"].into_iter().map(str::to_owned);
        assert_eq!(tail_lines(lines(), 100), b"one\ntwo\nthree\n");
        assert_eq!(tail_lines(lines(), 10), b"two\nthree\n");
        assert_eq!(tail_lines(lines(), 9), b"three\n");
        assert_eq!(tail_lines(lines(), 3), b"");
    }
}
