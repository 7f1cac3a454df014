//! Commands: when they run, and of which words they are.

use crate::note::{Place, Refusal, shown};
use crate::tree::Entry;

/// When a command runs.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Moment {
    /// `notify_master`
    Master,
    /// `notify_backup`, `notify_fault` and `notify_stop`
    Backup,
    /// `notify`: always, and told of the state
    Any,
}

/// A command, as keepalived runs it: without a shell.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Run {
    /// As it was written.
    pub line: String,
    /// Program and arguments.
    pub words: Vec<String>,
}

/// A command that runs when the state changes.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Notify {
    /// When.
    pub moment: Moment,
    /// What.
    pub command: Run,
    /// Its line.
    pub at: Place,
    /// The user and group that it ran as.
    pub user: String,
}

/// The commands of an instance or a sync group: of each keyword the first.
pub(crate) fn notifies(entry: &Entry) -> Result<Vec<Notify>, Refusal> {
    let mut seen: Vec<&str> = Vec::new();
    let mut found = Vec::new();
    for entry in &entry.body {
        let moment = match entry.keyword() {
            "notify_master" => Moment::Master,
            "notify_backup" | "notify_fault" | "notify_stop" => Moment::Backup,
            "notify" => Moment::Any,
            _ => continue,
        };
        entry.value()?;
        if seen.contains(&entry.keyword()) {
            continue;
        }
        seen.push(entry.keyword());
        let (command, user) = command(entry)?;
        found.push(Notify { moment, command, at: entry.at.clone(), user });
    }
    Ok(found)
}

/// The program and its arguments in a line like `script "..."`, and what stands behind them.
pub(crate) fn command(entry: &Entry) -> Result<(Run, String), Refusal> {
    let broken =
        || Refusal::at(&entry.at, format!("a quote is not closed in {}", shown(&entry.text)));
    let line = split(&entry.text).ok_or_else(broken)?;
    let whole = line.get(1).map_or("", String::as_str);
    let words = split(whole).ok_or_else(broken)?;
    if words.first().is_none_or(String::is_empty) {
        return Err(Refusal::at(&entry.at, format!("{} names no program", shown(&entry.text))));
    }
    Ok((Run { line: whole.trim().to_owned(), words }, line.get(2..).unwrap_or_default().join(" ")))
}

/// Splits at blanks; both kinds of quotes and backslashes protect them.
pub(crate) fn split(text: &str) -> Option<Vec<String>> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match (quote, c) {
            (None, ' ' | '\t') => words.extend(word.take()),
            (None, '"' | '\'') => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (Some(open), _) if open == c => quote = None,
            (_, '\\') => {
                let escaped = match chars.next()? {
                    'n' => '\n',
                    't' => '\t',
                    other => other,
                };
                word.get_or_insert_default().push(escaped);
            }
            (_, _) => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    quote.is_none().then_some(words)
}
