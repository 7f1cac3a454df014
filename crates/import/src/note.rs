//! What there is to say about a line, and where the line is.

use std::fmt;
use std::sync::Arc;

/// A line of a file.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Place {
    /// The file, as it was named.
    pub file: Arc<str>,
    /// Its line, counted from 1.
    pub line: usize,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.line)
    }
}

/// How much a note asks of its reader.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Weight {
    /// Something is to be filled in; the number stands in the file too.
    Gap(usize),
    /// keepalived does something else than the file seems to say.
    Warning,
    /// Something was left out, changed or guessed.
    Told,
    /// Why a line is as it is: for the file only.
    Aside,
}

/// One thing to know about the result.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Note {
    /// How much it asks.
    pub weight: Weight,
    /// The line that it is about.
    pub at: Option<Place>,
    /// A sentence, in one line.
    pub text: String,
}

impl Note {
    pub(crate) fn new(weight: Weight, at: Option<&Place>, text: impl Into<String>) -> Self {
        Self { weight, at: at.cloned(), text: clean(&text.into()) }
    }

    pub(crate) fn told(at: &Place, text: impl Into<String>) -> Self {
        Self::new(Weight::Told, Some(at), text)
    }

    pub(crate) fn warning(at: &Place, text: impl Into<String>) -> Self {
        Self::new(Weight::Warning, Some(at), text)
    }

    pub(crate) fn aside(text: impl Into<String>) -> Self {
        Self::new(Weight::Aside, None, text)
    }
}

/// `keepalived.conf:12: WARNING: ...`
impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(at) = &self.at {
            write!(f, "{}: ", clean(&at.to_string()))?;
        }
        match self.weight {
            Weight::Gap(number) => write!(f, "GAP {number}: ")?,
            Weight::Warning => f.write_str("WARNING: ")?,
            Weight::Told | Weight::Aside => {}
        }
        f.write_str(&self.text)
    }
}

/// Why nothing can be made of the files.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Refusal {
    /// The line, if it is one line's fault.
    pub at: Option<Place>,
    /// What is wrong, and what to do: a sentence, in one line.
    pub text: String,
}

impl Refusal {
    pub(crate) fn at(place: &Place, text: impl Into<String>) -> Self {
        Self { at: Some(place.clone()), text: clean(&text.into()) }
    }

    pub(crate) fn whole(text: impl Into<String>) -> Self {
        Self { at: None, text: clean(&text.into()) }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(at) = &self.at {
            write!(f, "{}: ", clean(&at.to_string()))?;
        }
        f.write_str(&self.text)
    }
}

impl std::error::Error for Refusal {}

/// Whether a character changes the terminal or the line, or makes text look like another.
pub(crate) fn is_hidden(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
        || matches!(c, '\u{200e}' | '\u{200f}' | '\u{feff}')
}

/// Text that stays in its line and changes no terminal: what would is replaced.
pub(crate) fn clean(text: &str) -> String {
    let shown = |c: char| match c {
        '\t' => ' ',
        c if is_hidden(c) => '\u{fffd}',
        c => c,
    };
    text.chars().map(shown).collect()
}

/// A word of the user's in a sentence: quoted, and not endless.
pub(crate) fn shown(text: &str) -> String {
    const LONGEST: usize = 80;
    let cut: String = text.chars().take(LONGEST).collect();
    let dots = if cut.len() < text.len() { "..." } else { "" };
    format!("\"{}\"{dots}", clean(&cut))
}
