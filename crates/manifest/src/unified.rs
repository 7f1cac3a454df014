//! The line-by-line diff of two nodes, which `vipward diff NODE --json` prints and [`DiffDocument::render`]
//! formats.
//!
//! Ignored lines are counted but not shown. Line numbers refer to the original files.

use std::borrow::Cow;
use std::path::Path;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use similar::{Algorithm, DiffOp, capture_diff_slices_deadline, group_diff_ops};

use crate::exclusions::{exclusion, leftover_exclusion};
use crate::lines::{lines, split_break};
use vipward_sys::quoting::toml_string;
use vipward_sys::redaction::Audience;
use vipward_sys::terminal::printable_bytes;

use crate::{Aspect, Difference, DifferenceKind, EntryName, Rules};

/// Unchanged lines shown around a change.
const CONTEXT: usize = 3;
/// The maximum size in bytes of content that is diffed, far more than a person would read.
const MAX_CONTENT_SIZE: usize = 4 << 20;
/// The maximum number of lines shown for one entry.
const MAX_ENTRY_LINES: usize = 2_000;
/// The maximum number of lines shown in a document.
const MAX_DOCUMENT_LINES: usize = 20_000;
/// The time limit for diffing one entry. After it, the diff is coarser but still correct.
const DIFF_TIMEOUT: Duration = Duration::from_millis(500);

/// All differences between two nodes.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct DiffDocument {
    /// The name of the local node, which received the request.
    pub here: String,
    /// The name of the peer that it was compared with.
    pub there: String,
    /// Whether the nodes are in sync.
    pub equal: bool,
    /// The differing entries, sorted by name.
    pub entries: Vec<EntryDiff>,
}

/// The diff of one entry.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct EntryDiff {
    /// The entry's name and the way in which it differs.
    #[serde(flatten)]
    pub difference: Difference,
    /// A one-sentence summary of `difference`.
    pub sentence: String,
    /// How to remove the difference, if the entry is a leftover, cannot be read or is not mounted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
    /// The diff of the entry's content.
    pub content: ContentDiff,
}

/// The result of comparing an entry's content on two nodes.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", tag = "shown")]
pub enum ContentDiff {
    /// The entry is digest-only, so its content is not shown.
    Hidden,
    /// The contents are equal except for ignored lines.
    Same,
    /// The differing lines, with context.
    Lines {
        /// The hunks, in file order.
        hunks: Vec<Hunk>,
        /// The number of ignored lines on the local node.
        ignored_here: usize,
        /// The number of ignored lines on the peer.
        ignored_there: usize,
        /// The number of lines omitted because of the output limit.
        left_out: usize,
    },
    /// The contents differ, and at least one is binary.
    Binary {
        /// The size in bytes on the local node, if the entry exists there.
        here: Option<u64>,
        /// The size in bytes on the peer, if the entry exists there.
        there: Option<u64>,
    },
    /// The contents are too large to diff.
    TooLarge {
        /// The size in bytes on the local node, if the entry exists there.
        here: Option<u64>,
        /// The size in bytes on the peer, if the entry exists there.
        there: Option<u64>,
    },
    /// The content could not be obtained from one of the nodes.
    Unavailable {
        /// The reason, in one sentence.
        why: String,
    },
}

/// A hunk of a unified diff. Line numbers start at 1; a side without lines has the number of the preceding line.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Hunk {
    /// The number of the first line on the local node.
    pub here_start: usize,
    /// The number of the first line on the peer.
    pub there_start: usize,
    /// The changed lines and their context.
    pub lines: Vec<HunkLine>,
}

/// One line of a hunk. Its text is safe to print.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct HunkLine {
    /// The node or nodes that have the line.
    pub side: Side,
    /// The line without its line break, with control characters escaped.
    pub text: String,
    /// Whether this is the last line of a file without a final line break.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unended: bool,
}

/// The node or nodes that have a line.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Side {
    /// Both nodes: a context line.
    Both,
    /// Only the local node.
    Here,
    /// Only the peer.
    There,
}

/// An entry's content on both nodes.
#[derive(Clone, Debug, Default)]
pub struct Contents {
    /// The content on the local node. `None` if it lacks the entry.
    pub here: Option<Vec<u8>>,
    /// The content on the peer. `None` if it lacks the entry.
    pub there: Option<Vec<u8>>,
}

/// The names and `ignore` rules of the two nodes in a diff.
pub struct DiffNodes<'a> {
    /// The local node's name.
    pub here: &'a str,
    /// The peer's name.
    pub there: &'a str,
    /// The local node's `ignore` rules.
    pub own: &'a Rules,
    /// The same rules, compiled with the peer's variables.
    pub theirs: &'a Rules,
}

impl DiffDocument {
    /// Creates an empty document, which reports the nodes as in sync.
    #[must_use]
    pub fn new(nodes: &DiffNodes<'_>) -> Self {
        let (here, there) = (nodes.here.to_owned(), nodes.there.to_owned());
        Self { here, there, equal: true, entries: Vec::new() }
    }

    /// Adds a differing entry. `contents` is a one-sentence error if content was needed (see
    /// [`Difference::wants_content`]) but could not be obtained.
    pub fn add(
        &mut self,
        nodes: &DiffNodes<'_>,
        difference: Difference,
        contents: Result<Contents, String>,
    ) {
        let shown: usize = self.entries.iter().map(|entry| entry.content.line_count()).sum();
        let room = MAX_ENTRY_LINES.min(MAX_DOCUMENT_LINES.saturating_sub(shown));
        let content = match contents {
            _ if difference.is_hidden() => ContentDiff::Hidden,
            Ok(contents) => diff(nodes, &contents, room),
            Err(why) => ContentDiff::Unavailable { why: printable_bytes(why.as_bytes()) },
        };
        let sentence = difference.sentence_for(Audience::Operator, nodes.here, nodes.there);
        self.equal = false;
        let advice = difference.advice();
        self.entries.push(EntryDiff { difference, sentence, advice, content });
    }
}

impl Difference {
    /// Whether the content is not shown, because it is secret, cannot be read or does not exist.
    #[must_use]
    pub fn is_hidden(&self) -> bool {
        matches!(self.name, EntryName::Unmounted(_))
            || self.has(|aspect| matches!(aspect, Aspect::Hidden | Aspect::Unreadable { .. }))
    }

    fn has(&self, is_wanted: impl Fn(&Aspect) -> bool) -> bool {
        matches!(&self.kind, DifferenceKind::Differs(aspects) if aspects.iter().any(is_wanted))
    }

    fn advice(&self) -> Option<String> {
        if matches!(self.name, EntryName::Unmounted(_)) {
            return Some("Give the containers the same mounts and files.".to_owned());
        }

        let EntryName::File(path) = &self.name else { return None };
        let (fix, pattern) = match leftover_exclusion(Path::new(path)) {
            Some(pattern) => (
                "This looks like a leftover. Remove it or, unless the load balancer reads it,",
                pattern,
            ),
            None if self.has(|aspect| matches!(aspect, Aspect::Unreadable { .. })) => {
                ("Make it readable for the daemon's user, or", exclusion(Path::new(path)))
            }
            None => return None,
        };
        Some(format!("{fix} add {} to `consistency.files` on every node.", toml_string(&pattern)))
    }

    /// Whether showing the difference requires the content from the nodes that have the entry.
    #[must_use]
    pub fn wants_content(&self) -> bool {
        match &self.kind {
            DifferenceKind::OnlyHere | DifferenceKind::OnlyThere => true,
            DifferenceKind::Differs(aspects) => {
                let shows =
                    |aspect: &Aspect| matches!(aspect, Aspect::Content | Aspect::Removed { .. });
                aspects.iter().any(shows)
            }
        }
    }
}

impl ContentDiff {
    fn line_count(&self) -> usize {
        match self {
            Self::Lines { hunks, .. } => hunks.iter().map(|hunk| hunk.lines.len()).sum(),
            Self::Hidden
            | Self::Same
            | Self::Binary { .. }
            | Self::TooLarge { .. }
            | Self::Unavailable { .. } => 0,
        }
    }
}

/// A line that is compared, and where it is in its file.
struct Numbered<'a> {
    number: usize,
    line: &'a [u8],
    /// The line without its masked values.
    compared: Cow<'a, [u8]>,
}

impl PartialEq for Numbered<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.compared == other.compared
    }
}
impl Eq for Numbered<'_> {}
impl std::hash::Hash for Numbered<'_> {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.compared.hash(state);
    }
}

/// The lines that are compared, and how many are not.
fn compared<'a>(content: &'a [u8], rules: &Rules) -> (Vec<Numbered<'a>>, usize) {
    let mut ignored = 0;
    let mut kept = Vec::new();
    for (index, line) in lines(content).enumerate() {
        match rules.compared(line) {
            Some(compared) => kept.push(Numbered { number: index + 1, line, compared }),
            None => ignored += 1,
        }
    }
    (kept, ignored)
}

// The diff library requires an `Instant` as its deadline. No decision depends on it.
#[allow(clippy::disallowed_methods)]
pub(crate) fn diff(nodes: &DiffNodes<'_>, contents: &Contents, room: usize) -> ContentDiff {
    let size = |content: &Option<Vec<u8>>| content.as_ref().map(|content| content.len() as u64);
    let (here_size, there_size) = (size(&contents.here), size(&contents.there));
    let here = contents.here.as_deref().unwrap_or_default();
    let there = contents.there.as_deref().unwrap_or_default();

    // A verbatim copy differs if it has one node's address where each node needs its own.
    if here == there && nodes.own.hash(here) == nodes.theirs.hash(there) {
        return ContentDiff::Same;
    }
    if here.contains(&0) || there.contains(&0) {
        return ContentDiff::Binary { here: here_size, there: there_size };
    }
    if here.len() > MAX_CONTENT_SIZE || there.len() > MAX_CONTENT_SIZE {
        return ContentDiff::TooLarge { here: here_size, there: there_size };
    }

    let (here, ignored_here) = compared(here, nodes.own);
    let (there, ignored_there) = compared(there, nodes.theirs);
    if here == there {
        return ContentDiff::Same;
    }

    let deadline = Instant::now() + DIFF_TIMEOUT;
    let operations = capture_diff_slices_deadline(Algorithm::Myers, &here, &there, Some(deadline));

    let mut room = room;
    let mut left_out = 0;
    let mut hunks = Vec::new();
    for group in group_diff_ops(operations, CONTEXT) {
        let mut hunk = hunk(&group, &here, &there);
        let shown = hunk.lines.len().min(room);
        left_out += hunk.lines.len() - shown;
        room -= shown;
        hunk.lines.truncate(shown);
        if shown > 0 {
            hunks.push(hunk);
        }
    }

    ContentDiff::Lines { hunks, ignored_here, ignored_there, left_out }
}

fn hunk(group: &[DiffOp], here: &[Numbered<'_>], there: &[Numbered<'_>]) -> Hunk {
    let mut lines = Vec::new();
    let mut push = |side, numbered: &[Numbered<'_>]| {
        lines.extend(numbered.iter().map(|numbered| {
            let (text, line_break) = split_break(numbered.line);
            HunkLine { side, text: printable_bytes(text), unended: line_break.is_empty() }
        }));
    };
    for operation in group {
        let (old, new) = (operation.old_range(), operation.new_range());
        if matches!(operation, DiffOp::Equal { .. }) {
            push(Side::Both, here.get(old).unwrap_or_default());
        } else {
            push(Side::Here, here.get(old).unwrap_or_default());
            push(Side::There, there.get(new).unwrap_or_default());
        }
    }

    let start = |lines: &[Numbered<'_>], ranges: fn(&DiffOp) -> std::ops::Range<usize>| {
        let range = group.iter().map(ranges).find(|range| !range.is_empty());
        let first = range.and_then(|range| lines.get(range.start));
        let before = || {
            let index = group.first().map_or(0, |operation| ranges(operation).start);
            index.checked_sub(1).and_then(|index| lines.get(index)).map_or(0, |line| line.number)
        };
        first.map_or_else(before, |line| line.number)
    };

    let here_start = start(here, DiffOp::old_range);
    let there_start = start(there, DiffOp::new_range);
    Hunk { here_start, there_start, lines }
}

#[cfg(test)]
#[path = "unified_tests.rs"]
mod tests;
