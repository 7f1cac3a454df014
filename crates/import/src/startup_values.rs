//! Handles `${_ENV NAME}` and `${_RANDOM}`, whose values keepalived determines when it starts.

use crate::lex::{Line, Token};
use crate::note::{ConfLocation, ImportError, Note, shown};
use crate::secrets::before_secret;

const NAMES: [&str; 2] = ["_ENV", "_RANDOM"];

const ADVICE: &str = "has a value that keepalived determines when it starts; write the value into \
                      a copy of the file, and import the copy";

/// Rewrites `${_ENV NAME}` as `$_ENV:NAME`, so that its braces and blanks do not split the line.
pub(crate) fn as_single_words(line: &str) -> String {
    let mut rewritten = String::with_capacity(line.len());
    let mut rest = line;

    while let Some((before, after)) = rest.split_once("${") {
        let Some((inner, behind)) = after.split_once('}') else { break };
        let mut words = inner.split_whitespace();
        rewritten.push_str(before);

        match words.next().filter(|name| NAMES.contains(name)) {
            Some(name) => {
                let arguments = words.collect::<Vec<_>>().join(":");
                rewritten.extend(["$", name, ":", &arguments]);
            }
            None => rewritten.extend(["${", inner, "}"]),
        }
        rest = behind;
    }

    rewritten.push_str(rest);
    rewritten
}

/// Whether `text`, a result of [`as_single_words`], has such a value.
pub(crate) fn has_startup_value(text: &str) -> bool {
    NAMES.iter().any(|name| text.contains(&format!("${name}:")))
}

/// A gap for each line with such a value. Secrets are never converted, so their values do not matter.
pub(crate) fn gaps(lines: &[Line]) -> Vec<Note> {
    let gap = |line: &Line| {
        let Token::Words(_, text) = &line.token else { return None };
        has_startup_value(before_secret(text))
            .then(|| Note::gap(&line.at, format!("{} {ADVICE}", shown(text))))
    };
    lines.iter().filter_map(gap).collect()
}

/// The error for an `include` with such a value, without which any part of the configuration may be missing.
pub(crate) fn unresolved_include(at: &ConfLocation, pattern: &str) -> ImportError {
    ImportError::at(at, format!("include {} {ADVICE}", shown(pattern)))
}
