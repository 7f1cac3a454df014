//! Parses the output of an external program. Unrecognized output makes the outcome unknown.

use std::sync::Arc;
use std::time::Duration;

use vipward_core::CallOutcome;
use vipward_sys::redaction::{Private, Redacted};
use vipward_sys::terminal::escape;

/// A run that has not succeeded.
#[derive(Clone, Debug)]
pub(super) struct Failure {
    /// The outcome, which is public.
    pub(super) outcome: CallOutcome,
    /// The line of the program's output that explains the outcome, if any.
    pub(super) output: Private,
}

impl Failure {
    /// The outcome with the program's output, for operators.
    pub(super) fn reveal(&self) -> CallOutcome {
        let quote = |text: &str| Redacted::quoting(text, &self.output).full().into();
        match &self.outcome {
            CallOutcome::Refused { code } => CallOutcome::Refused { code: quote(code) },
            CallOutcome::Denied { code } => CallOutcome::Denied { code: quote(code) },
            CallOutcome::Error { what } => CallOutcome::Error { what: quote(what) },
            outcome @ (CallOutcome::Ok(_)
            | CallOutcome::NotStarted
            | CallOutcome::Throttled { .. }
            | CallOutcome::Busy
            | CallOutcome::Timeout) => outcome.clone(),
        }
    }
}

impl From<CallOutcome> for Failure {
    fn from(outcome: CallOutcome) -> Self {
        Self { outcome, output: Private::default() }
    }
}

/// A failure whose effect is unknown.
pub(super) fn error(what: impl Into<Arc<str>>) -> Failure {
    CallOutcome::Error { what: what.into() }.into()
}

/// Limit on the characters of an output line that are quoted in a message.
const MAX_QUOTED_CHARS: usize = 200;

/// The current holder of an address, as reported by `observe`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Assignment {
    /// The holder's cloud ID.
    pub(super) by: String,
    /// The assignment ID, or the holder's cloud ID if the program prints none.
    pub(super) mark: String,
}

/// Splits a program's output into its non-empty lines and its request ID.
pub(super) fn lines(text: &str) -> (Vec<String>, Option<Arc<str>>) {
    let mut request_id = None;
    let mut lines = Vec::new();
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        match line.strip_prefix("request ").map(str::trim) {
            Some(id) => request_id = Some(escape(id).into()),
            None => lines.push(escape(line)),
        }
    }
    (lines, request_id)
}

fn short(text: &str) -> String {
    text.chars().take(MAX_QUOTED_CHARS).collect()
}

/// The last non-empty line, which usually states the reason for a failure.
pub(super) fn last_line(text: &str) -> Option<String> {
    text.lines().map(str::trim).rfind(|line| !line.is_empty()).map(|line| short(&escape(line)))
}

/// The waiting time in a line `retry-after SECONDS`, if there is a valid one.
pub(super) fn retry_after(lines: &[String]) -> Option<Duration> {
    let seconds = lines.iter().find_map(|line| line.strip_prefix("retry-after "))?;
    Duration::try_from_secs_f64(seconds.trim().parse().ok()?).ok()
}

/// Parses the output of `observe`: `free`, `changing`, or `held CLOUD_ID [MARK]`.
pub(super) fn held(lines: &[String], marked: bool) -> Result<Option<Assignment>, Failure> {
    let [line] = lines else { return Err(odd("observe", lines)) };
    let words: Vec<&str> = line.split_whitespace().collect();
    match words.as_slice() {
        ["free"] => Ok(None),
        ["changing"] => Err(CallOutcome::Busy.into()),
        ["held", by, mark] => {
            Ok(Some(Assignment { by: (*by).to_owned(), mark: (*mark).to_owned() }))
        }
        ["held", by] if !marked => {
            Ok(Some(Assignment { by: (*by).to_owned(), mark: (*by).to_owned() }))
        }
        ["held", _] => {
            Err(error("`observe` printed no mark, but the configuration has marked = true"))
        }
        _ => Err(odd("observe", lines)),
    }
}

/// Parses the output of `claim`: nothing, or the new assignment ID.
pub(super) fn mark(lines: &[String], marked: bool) -> Result<Option<String>, Failure> {
    match lines {
        [] if !marked => Ok(None),
        [] => Err(error("`claim` printed no mark, but the configuration has marked = true")),
        [mark] if !mark.contains(char::is_whitespace) => Ok(Some(mark.clone())),
        _ => Err(odd("claim", lines)),
    }
}

/// Checks that `release` printed nothing.
pub(super) fn nothing(lines: &[String]) -> Result<(), Failure> {
    if lines.is_empty() { Ok(()) } else { Err(odd("release", lines)) }
}

fn odd(verb: &str, lines: &[String]) -> Failure {
    let Some(line) = lines.first() else { return error(format!("`{verb}` printed nothing")) };
    let output = Private::new(format!("{:?}", short(line)));
    Failure { output, ..error(format!("`{verb}` printed unexpected output")) }
}
