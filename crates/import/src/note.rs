//! Diagnostics: notes, errors and their source locations.

use std::fmt;
use std::sync::Arc;

use vipward_sys::terminal::escape;

use crate::secrets::before_secret;

/// A line in a keepalived configuration file.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct ConfLocation {
    /// The file's name, as it was given.
    pub file: Arc<str>,
    /// The line number, starting at 1.
    pub line: usize,
}

impl fmt::Display for ConfLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.line)
    }
}

/// The severity of a [`Note`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum NoteKind {
    /// The operator must fill in a value or resolve a problem. The gap's number also appears in the generated file.
    Gap(usize),
    /// keepalived behaves differently from what the file suggests.
    Warning,
    /// A setting was dropped, changed or guessed.
    Info,
    /// An explanation that appears only in the generated file.
    Comment,
}

/// A diagnostic about the translation.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Note {
    /// The note's severity.
    pub kind: NoteKind,
    /// The line that the note refers to.
    pub at: Option<ConfLocation>,
    /// The message, on one line.
    pub text: String,
}

impl Note {
    pub(crate) fn new(kind: NoteKind, at: Option<&ConfLocation>, text: impl Into<String>) -> Self {
        Self { kind, at: at.cloned(), text: escape(&text.into()) }
    }

    pub(crate) fn info(at: &ConfLocation, text: impl Into<String>) -> Self {
        Self::new(NoteKind::Info, Some(at), text)
    }

    pub(crate) fn warning(at: &ConfLocation, text: impl Into<String>) -> Self {
        Self::new(NoteKind::Warning, Some(at), text)
    }

    /// A gap that gets its number when it is added to the plan, with [`crate::plan::Gaps::number`].
    pub(crate) fn gap(at: &ConfLocation, text: impl Into<String>) -> Self {
        Self::new(NoteKind::Gap(0), Some(at), text)
    }

    pub(crate) fn aside(text: impl Into<String>) -> Self {
        Self::new(NoteKind::Comment, None, text)
    }
}

/// `keepalived.conf:12: WARNING: ...`
impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(at) = &self.at {
            write!(f, "{}: ", escape(&at.to_string()))?;
        }
        match self.kind {
            NoteKind::Gap(number) => write!(f, "GAP {number}: ")?,
            NoteKind::Warning => f.write_str("WARNING: ")?,
            NoteKind::Info | NoteKind::Comment => {}
        }
        f.write_str(&self.text)
    }
}

/// The reason why a configuration cannot be read or translated.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ImportError {
    /// The offending line, if a single line is at fault.
    pub at: Option<ConfLocation>,
    /// The problem and its remedy, on one line.
    pub text: String,
}

impl ImportError {
    pub(crate) fn at(place: &ConfLocation, text: impl Into<String>) -> Self {
        Self { at: Some(place.clone()), text: escape(&text.into()) }
    }

    pub(crate) fn whole(text: impl Into<String>) -> Self {
        Self { at: None, text: escape(&text.into()) }
    }
}

impl fmt::Display for ImportError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(at) = &self.at {
            write!(f, "{}: ", escape(&at.to_string()))?;
        }
        f.write_str(&self.text)
    }
}

impl std::error::Error for ImportError {}

/// Quotes and truncates user text for a message. A password or key is left out, with the rest of the text.
pub(crate) fn shown(text: &str) -> String {
    const MAX_QUOTED_CHARS: usize = 80;
    let cut: String = before_secret(text).chars().take(MAX_QUOTED_CHARS).collect();
    let dots = if cut.len() < text.len() { "..." } else { "" };
    format!("\"{}\"{dots}", escape(&cut))
}
