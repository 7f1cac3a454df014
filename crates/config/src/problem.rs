//! Configuration errors and warnings, with their source locations.

use std::collections::BTreeMap;
use std::fmt;

use vipward_sys::redaction::Redacted;

/// One error or warning: its location, and a message that includes the remedy.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ConfigProblem {
    file: String,
    line: Option<usize>,
    path: String,
    message: String,
}

impl ConfigProblem {
    /// A problem with the file as a whole.
    pub(super) fn of_file(file: &str, message: impl Into<String>) -> Self {
        Self { file: file.to_owned(), line: None, path: String::new(), message: message.into() }
    }

    /// A problem with a line whose key is unknown.
    pub(super) fn of_line(file: &str, line: usize, message: String) -> Self {
        Self { line: Some(line), ..Self::of_file(file, message) }
    }

    /// The line number, counted from 1; `None` if the problem concerns the whole file.
    #[must_use]
    pub fn line(&self) -> Option<usize> {
        self.line
    }

    /// The key, such as `groups[0].priority.lb-c`; empty if the problem concerns the whole file.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.path
    }

    /// The description of the problem and its remedy.
    #[must_use]
    pub fn message(&self) -> &str {
        &self.message
    }

    /// The problem, whose public form is only its location, because the message may quote the rejected value.
    #[must_use]
    pub fn redacted(&self) -> Redacted {
        // A key that needs quotes, such as a header with its value, may be a misplaced value too.
        let key = self.path.split('"').next().unwrap_or_default().trim_end_matches('.');
        let public = Self { path: key.to_owned(), message: "rejected".to_owned(), ..self.clone() };
        Redacted::new(public.to_string(), self.to_string())
    }
}

/// `vipward.toml:12: groups[0].priority.lb-c: no such node; ...`
impl fmt::Display for ConfigProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.file)?;
        if let Some(line) = self.line {
            write!(f, ":{line}")?;
        }
        if !self.path.is_empty() {
            write!(f, ": {}", self.path)?;
        }
        write!(f, ": {}", self.message)
    }
}

/// All errors in a file, sorted by line, so that one edit can fix them all.
///
/// Each is displayed on its own line, as `error: FILE:LINE: KEY: MESSAGE`.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub struct ConfigErrors(pub(super) Vec<ConfigProblem>);

impl ConfigErrors {
    /// The errors. There is at least one.
    #[must_use]
    pub fn problems(&self) -> &[ConfigProblem] {
        &self.0
    }

    /// The errors, whose public form has only their locations.
    #[must_use]
    pub fn redacted(&self) -> Redacted {
        let shown = self.0.iter().take(MAX_DISPLAYED_PROBLEMS);
        let locations: Vec<_> = shown.map(|problem| problem.redacted().to_string()).collect();
        Redacted::new(locations.join("\n"), self.to_string())
    }
}

/// Longer lists of errors or warnings are truncated, because their entries usually share a cause.
const MAX_DISPLAYED_PROBLEMS: usize = 50;

/// Replaces the warnings beyond [`MAX_DISPLAYED_PROBLEMS`] with one that counts them.
pub(super) fn truncate_warnings(warnings: &mut Vec<ConfigProblem>, file: &str) {
    let more = warnings.len().saturating_sub(MAX_DISPLAYED_PROBLEMS);
    if more > 0 {
        warnings.truncate(MAX_DISPLAYED_PROBLEMS);
        let message = format!("{more} more not shown; fix the warnings above first");
        warnings.push(ConfigProblem::of_file(file, message));
    }
}

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, problem) in self.0.iter().enumerate().take(MAX_DISPLAYED_PROBLEMS) {
            let newline = if index == 0 { "" } else { "\n" };
            write!(f, "{newline}error: {problem}")?;
        }
        match self.0.len().saturating_sub(MAX_DISPLAYED_PROBLEMS) {
            0 => Ok(()),
            more => write!(f, "\nerror: {more} more not shown; fix the errors above first"),
        }
    }
}

/// The line number of every key in a file.
#[derive(Clone, Debug)]
pub(super) struct KeyLocations {
    file: String,
    lines: BTreeMap<String, usize>,
}

impl KeyLocations {
    pub(super) fn new(file: &str) -> Self {
        Self { file: file.to_owned(), lines: BTreeMap::new() }
    }

    pub(super) fn insert(&mut self, path: &str, line: usize) {
        self.lines.insert(path.to_owned(), line);
    }

    /// Whether the file has the key.
    pub(super) fn has(&self, path: &str) -> bool {
        self.lines.contains_key(path)
    }

    /// Whether the file has a key in the table.
    pub(super) fn has_below(&self, table: &str) -> bool {
        let below = format!("{table}.");
        self.lines.keys().any(|path| path.starts_with(&below))
    }

    /// The line of the key, or of the nearest table around it that the file has.
    pub(super) fn line(&self, path: &str) -> Option<usize> {
        let mut path = path;
        loop {
            if let Some(line) = self.lines.get(path) {
                return Some(*line);
            }
            if path.is_empty() {
                return None;
            }
            path = &path[..path.rfind(['.', '[']).unwrap_or(0)];
        }
    }

    pub(super) fn problem(&self, path: &str, message: impl Into<String>) -> ConfigProblem {
        ConfigProblem {
            file: self.file.clone(),
            line: self.line(path),
            path: path.to_owned(),
            message: message.into(),
        }
    }
}

/// The errors, warnings and key locations collected while reading a file.
#[derive(Debug)]
pub(super) struct Diagnostics {
    pub(super) locations: KeyLocations,
    pub(super) errors: Vec<ConfigProblem>,
    pub(super) warnings: Vec<ConfigProblem>,
}

impl Diagnostics {
    pub(super) fn new(file: &str) -> Self {
        Self { locations: KeyLocations::new(file), errors: Vec::new(), warnings: Vec::new() }
    }

    pub(super) fn error(&mut self, path: &str, message: impl Into<String>) {
        self.errors.push(self.locations.problem(path, message));
    }

    /// An error at a line where no key is known.
    pub(super) fn error_at(&mut self, line: usize, message: impl Into<String>) {
        let mut problem = ConfigProblem::of_file(&self.locations.file, message);
        problem.line = Some(line);
        self.errors.push(problem);
    }

    pub(super) fn has_error(&self, path: &str) -> bool {
        self.errors.iter().any(|error| error.path == path)
    }

    pub(super) fn warn(&mut self, path: &str, message: impl Into<String>) {
        self.warnings.push(self.locations.problem(path, message));
    }
}

/// The path of `key` in the table at `path`, quoted where TOML would quote it.
pub(super) fn join(path: &str, key: &str) -> String {
    let bare =
        !key.is_empty() && key.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'));
    let dot = if path.is_empty() { "" } else { "." };
    if bare { format!("{path}{dot}{key}") } else { format!("{path}{dot}{key:?}") }
}

/// The entry of `known` that `word` is probably a typo of; `None` if no entry is close, or two are equally close.
pub(super) fn closest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let allowed = 1 + word.chars().count() / 4;
    let lower = word.to_lowercase();
    let distance = |name: &str| strsim::damerau_levenshtein(&lower, &name.to_lowercase());
    let known = known.into_iter().filter(|name| *name != word).map(|name| (distance(name), name));
    let mut close: Vec<_> = known.filter(|(distance, _)| *distance <= allowed).collect();
    close.sort_unstable();
    match close.as_slice() {
        [(first, _), (second, _), ..] if first == second => None,
        [(_, name), ..] => Some(name),
        [] => None,
    }
}

/// ` (did you mean "..."?)` where one of `known` is close to `word`.
pub(super) fn did_you_mean<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    closest(word, known).map_or_else(String::new, |name| format!(" (did you mean \"{name}\"?)"))
}

/// Joins alternatives for a message: `a`, `a or b`, `a, b or c`.
pub(super) fn either(words: &[String]) -> String {
    match words {
        [] => String::new(),
        [word] => word.clone(),
        [first @ .., last] => format!("{} or {last}", first.join(", ")),
    }
}

/// Quotes, escapes and truncates a value for a message.
pub(super) fn shown(text: &str) -> String {
    const MAX_CHARS: usize = 60;
    let cut: String = text.chars().take(MAX_CHARS).collect();
    let dots = if cut.len() < text.len() { "..." } else { "" };
    format!("{cut:?}{dots}")
}
