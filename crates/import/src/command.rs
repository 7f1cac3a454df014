//! Parses `notify*` and `script` commands, and splits them into arguments.

use crate::note::{ConfLocation, ImportError, shown};
use crate::tree::Entry;

/// The state change on which a notify command runs.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum NotifyEvent {
    /// Transition to master: `notify_master`.
    Master,
    /// Any other transition: `notify_backup`, `notify_fault` and `notify_stop`.
    Backup,
    /// Every transition, with the new state as an argument: `notify`.
    Any,
}

/// A command as keepalived runs it, without a shell.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ScriptCommand {
    /// The command line as written.
    pub line: String,
    /// The program and its arguments.
    pub words: Vec<String>,
}

/// A command that runs on a state change.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Notify {
    /// The state change that triggers the command.
    pub event: NotifyEvent,
    /// The command to run.
    pub command: ScriptCommand,
    /// The line that defines the command.
    pub at: ConfLocation,
    /// The user and group that keepalived runs the command as. Empty if not given.
    pub user: String,
}

/// The commands of an instance or a sync group: of each keyword the first.
pub(crate) fn notifies(entry: &Entry) -> Result<Vec<Notify>, ImportError> {
    let mut seen: Vec<&str> = Vec::new();
    let mut found = Vec::new();
    for entry in &entry.body {
        let event = match entry.keyword() {
            "notify_master" => NotifyEvent::Master,
            "notify_backup" | "notify_fault" | "notify_stop" => NotifyEvent::Backup,
            "notify" => NotifyEvent::Any,
            _ => continue,
        };
        entry.value()?;
        if seen.contains(&entry.keyword()) {
            continue;
        }
        seen.push(entry.keyword());
        let (command, user) = command(entry)?;
        found.push(Notify { event, command, at: entry.at.clone(), user });
    }
    Ok(found)
}

/// The program and its arguments in a line like `script "..."`, and what stands behind them.
pub(crate) fn command(entry: &Entry) -> Result<(ScriptCommand, String), ImportError> {
    let broken = || {
        ImportError::at(
            &entry.at,
            format!("unclosed quote in {}; add the closing quote", shown(&entry.text)),
        )
    };
    let line = split(&entry.text).ok_or_else(broken)?;
    let whole = line.get(1).map_or("", String::as_str);
    let words = split(whole).ok_or_else(broken)?;
    if words.first().is_none_or(String::is_empty) {
        return Err(ImportError::at(
            &entry.at,
            format!("{} has an empty command; specify a program", shown(&entry.text)),
        ));
    }
    Ok((
        ScriptCommand { line: whole.trim().to_owned(), words },
        line.get(2..).unwrap_or_default().join(" "),
    ))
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
