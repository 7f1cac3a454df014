//! Command output. Unlike `println!`, these functions do not panic on a closed pipe (`vipward schema | head -1`) or a
//! full disk.

use std::fmt::Display;
use std::io::{self, Write as _};

use super::{Exit, wrap};

/// Writes a line to stdout: the command's result. Colours are for terminals only.
pub(super) fn out(line: impl Display) -> Exit {
    let mut stdout = anstream::stdout().lock();
    match writeln!(stdout, "{line}").and_then(|()| stdout.flush()) {
        Ok(()) => Exit::Done,
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Exit::Done, // Nobody reads on.
        Err(error) => {
            err(format_args!("error: the result cannot be written to stdout: {error}"));
            Exit::Failed
        }
    }
}

/// Like [`out`], but wraps the sentences on a terminal.
pub(super) fn prose(text: impl Display) -> Exit {
    out(wrapped(text, io::stdout()))
}

fn wrapped(text: impl Display, stream: impl std::os::fd::AsFd) -> String {
    match wrap::terminal_size(stream) {
        Some((width, _)) => wrap::prose(&text.to_string(), width),
        None => text.to_string(),
    }
}

/// Writes one JSON document to stdout.
pub(super) fn json(document: &impl serde::Serialize) -> Exit {
    match serde_json::to_string(document) {
        Ok(text) => out(text),
        Err(error) => {
            err(format_args!("error: the document cannot be written: {error}"));
            Exit::Failed
        }
    }
}

/// Reports why a command failed on stderr, and with `as_json` also on stdout. Returns `exit`.
pub(super) fn failure(as_json: bool, message: impl Display, exit: Exit) -> Exit {
    let message = message.to_string();
    for line in message.lines() {
        // An indented line is a command for the user to copy.
        err(format_args!("{}{line}", if line.starts_with("  sudo ") { "" } else { "error: " }));
    }
    if as_json {
        json(&serde_json::json!({ "ok": false, "message": message }));
    }
    exit
}

/// Writes a line to stderr, wrapped on a terminal, and ignores a failure.
pub(super) fn err(line: impl Display) {
    let _ = writeln!(io::stderr(), "{}", wrapped(line, io::stderr()));
}

/// A line on stderr's terminal that each update replaces. It is erased when it is dropped.
#[derive(Default)]
pub(super) struct StatusLine {
    is_shown: bool,
}

impl StatusLine {
    pub(super) fn is_available() -> bool {
        wrap::terminal_size(io::stderr()).is_some()
    }

    /// Cuts the text to the window, because a wrapped line could not be replaced.
    pub(super) fn show(&mut self, text: &str) {
        let Some((width, _)) = wrap::terminal_size(io::stderr()) else { return };
        let text: String = text.chars().take(width - 1).collect();
        let _ = write!(io::stderr(), "\r{text}\x1b[K");
        self.is_shown = true;
    }

    pub(super) fn clear(&mut self) {
        if std::mem::take(&mut self.is_shown) {
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
    }
}

impl Drop for StatusLine {
    fn drop(&mut self) {
        self.clear();
    }
}

/// Asks a question on stderr, and returns whether the answer on stdin is yes.
pub(super) fn confirm(question: &str) -> bool {
    err(format_args!("{question} [y/N]"));
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).is_ok()
        && matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")
}
