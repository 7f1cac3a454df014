//! Renders a [`DiffDocument`] as a unified diff labelled with the nodes' names.

use std::fmt::Write as _;

use anstyle::{AnsiColor, Style};

use vipward_sys::redaction::Audience;
use vipward_sys::terminal::printable;

use crate::{Aspect, ContentDiff, DiffDocument, DifferenceKind, EntryDiff, EntryName, Hunk, Side};

const REMOVED: Style = AnsiColor::Red.on_default();
const ADDED: Style = AnsiColor::Green.on_default();
const HUNK: Style = AnsiColor::Cyan.on_default();
const HEADER: Style = Style::new().bold();
const PLAIN: Style = Style::new();

impl DiffDocument {
    /// Renders the document as text, optionally with ANSI colours. All text from a peer is escaped.
    #[must_use]
    pub fn render(&self, colour: bool) -> String {
        let mut page = Renderer { text: String::new(), colour };
        if self.equal {
            page.line(
                PLAIN,
                &format!("{} and {} have the same configuration", self.here, self.there),
            );
        }
        for (index, entry) in self.entries.iter().enumerate() {
            if index > 0 {
                page.line(PLAIN, "");
            }
            self.render_entry(entry, &mut page);
        }
        page.text
    }

    fn render_entry(&self, entry: &EntryDiff, page: &mut Renderer) {
        page.line(HEADER, &entry.sentence);
        if let Some(advice) = &entry.advice {
            page.line(PLAIN, advice);
        }

        let aspects: &[Aspect] = match &entry.difference.kind {
            DifferenceKind::Differs(aspects) => aspects,
            DifferenceKind::OnlyHere | DifferenceKind::OnlyThere => &[],
        };
        for aspect in aspects {
            if let Some((here, there)) = sides(aspect) {
                page.line(REMOVED, &format!("-{here}"));
                page.line(ADDED, &format!("+{there}"));
            }
        }

        match &entry.content {
            ContentDiff::Hidden => {}
            ContentDiff::Same => self.render_same(aspects, page),
            ContentDiff::Lines { hunks, ignored_here, ignored_there, left_out } => {
                self.render_names(entry, page);
                hunks.iter().for_each(|hunk| render_hunk(hunk, page));
                if *left_out > 0 {
                    page.line(HUNK, &format!("… {left_out} more lines are not shown"));
                }
                if ignored_here + ignored_there > 0 {
                    let (here, there) = (&self.here, &self.there);
                    let lines = if *ignored_here == 1 { "line" } else { "lines" };
                    let note = format!(
                        "(not compared: {ignored_here} {lines} on {here}, {ignored_there} on {there})"
                    );
                    page.line(HUNK, &note);
                }
            }
            ContentDiff::Binary { here, there } => {
                self.render_sizes("binary contents differ", *here, *there, page);
            }
            ContentDiff::TooLarge { here, there } => {
                self.render_sizes("the contents are too large to be shown", *here, *there, page);
            }
            ContentDiff::Unavailable { why } => {
                page.line(HUNK, &format!("the lines cannot be shown: {}", printable(why)));
            }
        }
    }

    fn render_same(&self, aspects: &[Aspect], page: &mut Renderer) {
        if aspects.contains(&Aspect::Content) {
            page.line(HUNK, "no lines differ now: the content changed during the comparison");
        }
    }

    fn render_names(&self, entry: &EntryDiff, page: &mut Renderer) {
        let name = match &entry.difference.name {
            EntryName::File(path) => printable(path),
            name @ (EntryName::Shared
            | EntryName::Command(_)
            | EntryName::Package(_)
            | EntryName::Unmounted(_)) => {
                format!(" {}", name.describe_for(Audience::Operator))
            }
        };
        let header = |node: &str, absent| {
            if absent { "/dev/null".to_owned() } else { format!("{node}:{name}") }
        };
        let kind = &entry.difference.kind;
        let here = header(&self.here, matches!(kind, DifferenceKind::OnlyThere));
        let there = header(&self.there, matches!(kind, DifferenceKind::OnlyHere));
        page.line(HEADER, &format!("--- {here}"));
        page.line(HEADER, &format!("+++ {there}"));
    }

    fn render_sizes(&self, what: &str, here: Option<u64>, there: Option<u64>, page: &mut Renderer) {
        let size = |node: &str, size: Option<u64>| match size {
            Some(size) => format!("{size} bytes on {node}"),
            None => format!("none on {node}"),
        };
        let sizes = format!("{what}: {}, {}", size(&self.here, here), size(&self.there, there));
        page.line(HUNK, &sizes);
    }
}

/// The diff line of each side, for aspects that have one.
fn sides(aspect: &Aspect) -> Option<(String, String)> {
    let link = |link: &Option<String>| match link {
        Some(text) => format!("link {}", printable(text)),
        None => "no link".to_owned(),
    };

    match aspect {
        Aspect::Mode { here, there } => {
            Some((format!("mode {here:04o}"), format!("mode {there:04o}")))
        }
        Aspect::Owner { here, there } => {
            Some((format!("owner {}", printable(here)), format!("owner {}", printable(there))))
        }
        Aspect::Group { here, there } => {
            Some((format!("group {}", printable(here)), format!("group {}", printable(there))))
        }
        Aspect::Link { here, there } => Some((link(here), link(there))),
        Aspect::Hidden
        | Aspect::Content
        | Aspect::Removed { .. }
        | Aspect::Unapplied { .. }
        | Aspect::Unreadable { .. } => None,
    }
}

fn render_hunk(hunk: &Hunk, page: &mut Renderer) {
    let count = |side| {
        hunk.lines.iter().filter(|line| line.side == side || line.side == Side::Both).count()
    };
    let (here, there) = (count(Side::Here), count(Side::There));
    let range = format!("@@ -{},{here} +{},{there} @@", hunk.here_start, hunk.there_start);
    page.line(HUNK, &range);

    for line in &hunk.lines {
        let (style, sign) = match line.side {
            Side::Both => (PLAIN, ' '),
            Side::Here => (REMOVED, '-'),
            Side::There => (ADDED, '+'),
        };
        page.line(style, &format!("{sign}{}", line.text));
        if line.unended {
            page.line(PLAIN, "\\ No newline at end of file");
        }
    }
}

struct Renderer {
    text: String,
    colour: bool,
}

impl Renderer {
    fn line(&mut self, style: Style, text: &str) {
        // The text may come from an untrusted document.
        let text = printable(text);
        // Writing into a String cannot fail.
        let _ = if self.colour && style != PLAIN {
            writeln!(self.text, "{}{text}{}", style.render(), style.render_reset())
        } else {
            writeln!(self.text, "{text}")
        };
    }
}
