//! The lexer for `keepalived.conf`: comments, quotes, `$NAME` definitions, `@host` conditions and includes.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::note::{ConfLocation, ImportError, Note, shown};
use crate::startup_values::{as_single_words, has_startup_value, unresolved_include};
use crate::template::{placeholder, unfilled};
use crate::{ConfFile, FileResolver};

/// The maximum number of lines in all files together, after definitions are expanded.
const MAX_LINES: usize = 200_000;
/// The maximum line length in bytes, after definitions are expanded.
const MAX_LINE_LENGTH: usize = 16 << 10;
/// The maximum number of bytes to process. Text after a brace is counted again.
const MAX_WORK: usize = 16 << 20;
/// The maximum nesting depth of includes.
const MAX_DEPTH: usize = 16;
/// The maximum number of files for one node.
const MAX_FILES: usize = 256;
/// Replaces [`MAX_LINES`] as the limit on steps in [`visit`], which stores no tokens.
const MAX_VISIT_STEPS: usize = 4_000_000;
/// The maximum number of `@host` names in [`visit`], whose caller reads the file again for each.
const MAX_VISIT_HOSTS: usize = 16;

/// A brace, or the text between braces and line ends.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Token {
    Open,
    Close,
    /// The words and their source text, which is kept because a script's arguments are split by different rules.
    Words(Vec<String>, String),
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Line {
    pub(crate) at: ConfLocation,
    pub(crate) token: Token,
}

/// The tokens of a file as one node reads it.
#[derive(Debug, Default)]
pub(crate) struct Lines {
    pub(crate) lines: Vec<Line>,
    /// The host names in `@` conditions, in file order.
    pub(crate) names: Vec<String>,
    /// The first line with each of these names.
    pub(crate) conditions: Vec<(String, ConfLocation)>,
    pub(crate) notes: Vec<Note>,
}

/// Reads a file as the node of that name does.
pub(crate) fn lines(
    text: &ConfFile,
    node: &str,
    resolver: &dyn FileResolver,
) -> Result<Lines, ImportError> {
    let mut lexer = Lexer::new(node, resolver, None);
    lexer.file(text, 0)?;
    Ok(lexer.done)
}

/// Receives the tokens of a file.
type Visitor<'a> = &'a mut dyn FnMut(Line) -> Result<(), ImportError>;

/// Passes each token to `visitor`, and returns the names in `@host` conditions.
///
/// This is for reading the virtual servers of a file in use, so it is more lenient than [`lines`]: placeholders,
/// unclosed quotes, long lines and unrelated `~SEQ` lines are accepted. `$_INSTANCE` is not expanded.
pub(crate) fn visit<'a>(
    text: &ConfFile,
    node: &'a str,
    resolver: &'a dyn FileResolver,
    visitor: Visitor<'a>,
) -> Result<Vec<String>, ImportError> {
    let mut lexer = Lexer::new(node, resolver, Some(visitor));
    lexer.file(text, 0)?;
    Ok(lexer.done.names)
}

struct Lexer<'a> {
    node: &'a str,
    resolver: &'a dyn FileResolver,
    /// The value of each variable: one line, or several that were continued with backslashes.
    defined: BTreeMap<String, Vec<String>>,
    /// The variable whose definition continues on the next line.
    defining: Option<String>,
    /// A stack of lines to process before the file's next line.
    pending: Vec<(ConfLocation, String)>,
    /// Whether the next pending line is the remainder of a line that was split at a brace.
    is_rest: bool,
    done: Lines,
    steps: usize,
    work: usize,
    files: usize,
    /// The number of bytes processed to expand definitions.
    expanded: usize,
    /// Set by [`visit`].
    visitor: Option<Visitor<'a>>,
}

impl<'a> Lexer<'a> {
    fn new(node: &'a str, resolver: &'a dyn FileResolver, visitor: Option<Visitor<'a>>) -> Self {
        Self {
            node,
            resolver,
            defined: BTreeMap::new(),
            defining: None,
            pending: Vec::new(),
            is_rest: false,
            done: Lines::default(),
            steps: 0,
            work: 0,
            files: 0,
            expanded: 0,
            visitor,
        }
    }

    fn is_strict(&self) -> bool {
        self.visitor.is_none()
    }

    fn max_steps(&self) -> usize {
        if self.is_strict() { MAX_LINES } else { MAX_VISIT_STEPS }
    }

    fn file(&mut self, text: &ConfFile, depth: usize) -> Result<(), ImportError> {
        let file: Arc<str> = text.name.as_str().into();
        self.files += 1;
        if depth > MAX_DEPTH || self.files > MAX_FILES {
            let why = format!(
                "too many includes at {}: the limits are {MAX_FILES} files and {MAX_DEPTH} \
                 levels; check for an include loop",
                shown(&text.name)
            );
            return Err(ImportError::whole(why));
        }

        if self.is_strict() && has_only_cr_line_ends(&text.text) {
            let why = "the file has CR-only line ends; convert them to LF, for example with \
                       `tr '\\r' '\\n'`";
            return Err(ImportError::at(&ConfLocation { file, line: 1 }, why));
        }

        for (index, line) in text.text.split('\n').enumerate() {
            let at = ConfLocation { file: Arc::clone(&file), line: index + 1 };
            if line.contains('\0') {
                return Err(ImportError::at(
                    &at,
                    "unexpected NUL character; save the file as UTF-8",
                ));
            }

            let line = line.trim_end_matches('\r');
            // Windows editors start a file with a byte order mark.
            let line =
                line.strip_prefix('\u{feff}').filter(|_| self.is_strict()).map_or(line, |rest| {
                    let why = "the line starts with a byte order mark, so keepalived does not \
                               recognise its first word; the import ignores the mark";
                    self.done.notes.push(Note::warning(&at, why));
                    rest
                });

            let (mut line, goes_on) = without_comment(line);
            if !self.is_strict() && line.matches('"').count() % 2 == 1 {
                // An unclosed quote must not hide the braces or the comment after it.
                line = without_comment(&line.replace('"', "'")).0;
            }

            if let Some(name) = self.defining.take() {
                if !line.is_empty() {
                    self.defined.entry(name.clone()).or_default().push(line);
                }
                self.defining = goes_on.then_some(name);
                continue;
            }

            let goes_on = goes_on && (self.is_strict() || line.contains('$'));
            let line = if goes_on { format!("{line}\\") } else { line };
            let base = self.pending.len();
            self.pending.push((at, line));
            while self.pending.len() > base {
                let Some((at, line)) = self.pending.pop() else { break };
                self.line(&at, line, depth)?;
            }
        }

        Ok(())
    }

    /// Processes one line, or the remainder of a line that was split at a brace.
    fn line(&mut self, at: &ConfLocation, line: String, depth: usize) -> Result<(), ImportError> {
        self.steps += 1;
        self.work += line.len();
        if self.steps > self.max_steps() || self.work > MAX_WORK {
            return Err(ImportError::at(
                at,
                format!(
                    "the configuration is too large (the limit is {MAX_LINES} lines); check that \
                     it is the right file"
                ),
            ));
        }
        if line.len() > MAX_LINE_LENGTH && (self.is_strict() || line.contains('$')) {
            let why = format!(
                "the line is longer than {} KiB; check that it is the right file",
                MAX_LINE_LENGTH >> 10
            );
            return Err(ImportError::at(at, why));
        }

        // A remainder was already checked with its line, unless variables or conditions may change it.
        let is_new = !std::mem::take(&mut self.is_rest) || line.contains(['$', '@']);
        let Some(line) = self.resolved(at, line)? else { return Ok(()) };
        let line = if self.is_strict() { as_single_words(&line) } else { line };

        if self.is_strict() && line.starts_with("<<<<<<< ") {
            let why = "unresolved merge conflict: keepalived reads both versions; resolve it and \
                       import again";
            self.done.notes.push(Note::warning(at, why));
        }
        if self.is_strict()
            && is_new
            && let Some(placeholder) = placeholder(&line)
        {
            return Err(unfilled(at, placeholder));
        }

        if line.starts_with("include")
            && let Some([keyword, pattern]) = words(&line).as_deref()
            && INCLUDES.contains(&keyword.as_str())
        {
            return self.include(at, pattern, depth);
        }

        let (first, rest) = split_at_brace(&line);
        if let Some(rest) = rest.filter(|rest| !rest.trim().is_empty()) {
            self.pending.push((at.clone(), rest.trim().to_owned()));
            self.is_rest = true;
        }

        let token = match first.trim() {
            "" => return Ok(()),
            "{" => Token::Open,
            "}" => Token::Close,
            text => {
                let words = words(text).ok_or_else(|| {
                    ImportError::at(
                        at,
                        format!("unclosed quote in {}; add the closing quote", shown(text)),
                    )
                })?;
                Token::Words(words, text.to_owned())
            }
        };

        let line = Line { at: at.clone(), token };
        match &mut self.visitor {
            Some(visitor) => visitor(line)?,
            None => self.done.lines.push(line),
        }
        Ok(())
    }

    fn include(
        &mut self,
        at: &ConfLocation,
        pattern: &str,
        depth: usize,
    ) -> Result<(), ImportError> {
        if has_startup_value(pattern) {
            return Err(unresolved_include(at, pattern));
        }

        let texts = self
            .resolver
            .include(&at.file, pattern)
            .map_err(|why| ImportError::at(at, format!("include {}: {why}", shown(pattern))))?;
        texts.iter().try_for_each(|text| self.file(text, depth + 1)).map_err(|mut error| {
            if !self.is_strict() {
                error.at.get_or_insert_with(|| at.clone());
            }
            error
        })
    }

    /// Applies `@host` conditions and expands variables. Returns `None` for a definition, or a line for other nodes.
    fn resolved(
        &mut self,
        at: &ConfLocation,
        mut line: String,
    ) -> Result<Option<String>, ImportError> {
        loop {
            line = line.trim().to_owned();
            if let Some(conditional) = line.strip_prefix('@') {
                let (name, rest) = conditional.split_once([' ', '\t']).unwrap_or((conditional, ""));
                let (others, name) =
                    name.strip_prefix('^').map_or((false, name), |name| (true, name));
                if !name.is_empty() && !self.done.names.iter().any(|known| known == name) {
                    if !self.is_strict() && self.done.names.len() == MAX_VISIT_HOSTS {
                        let why = format!(
                            "the file has @ conditions for more than {MAX_VISIT_HOSTS} hosts"
                        );
                        return Err(ImportError::at(at, why));
                    }
                    self.done.names.push(name.to_owned());
                    self.done.conditions.push((name.to_owned(), at.clone()));
                }

                if (name == self.node) == others || rest.trim().is_empty() {
                    return Ok(None);
                }
                line = rest.trim().to_owned();
            }

            if let Some((name, value)) = definition(&line) {
                let (value, goes_on) =
                    value.strip_suffix('\\').map_or((value, false), |value| (value, true));
                let value = value.trim().to_owned();
                self.defining = goes_on.then(|| name.to_owned());
                let lines = if goes_on && value.is_empty() { Vec::new() } else { vec![value] };
                self.defined.insert(name.to_owned(), lines);
                return Ok(None);
            }

            let repeats = line.starts_with("~SEQ") || line.starts_with("~LST");
            if repeats && (self.is_strict() || may_repeat_servers(&line)) {
                let why = "uses ~SEQ or ~LST, which is not supported; replace it with the lines \
                           that it generates";
                return Err(ImportError::at(at, format!("{} {why}", shown(&line))));
            }

            let replaced = self.replaced(at, &line);
            let changed = replaced != line;
            if changed {
                self.expanded += line.len();
            }
            if (changed && replaced.len() > MAX_LINE_LENGTH)
                || self.pending.len() > MAX_LINES
                || self.expanded > MAX_WORK
            {
                return Err(ImportError::at(
                    at,
                    "variable expansion exceeds the limit; check for a recursive definition",
                ));
            }

            self.steps += 1;
            if self.steps > self.max_steps() {
                return Err(ImportError::at(
                    at,
                    "variable expansion exceeds the limit; check for a recursive definition",
                ));
            }

            if !changed {
                return Ok(Some(line));
            }
            line = replaced;
        }
    }

    /// The line with each `$NAME` and `${NAME}` that is defined replaced, once.
    fn replaced(&mut self, at: &ConfLocation, line: &str) -> String {
        let mut done = String::with_capacity(line.len());
        let mut rest = line;
        while let Some(dollar) = rest.find('$') {
            let (before, from) = rest.split_at(dollar);
            done.push_str(before);
            let after = from.get(1..).unwrap_or_default();
            let Some((name, end)) = variable(after) else {
                done.push('$');
                rest = after;
                continue;
            };

            let behind = after.get(end..).unwrap_or_default();
            let value = self.value(at, name);
            self.expanded += value.iter().flatten().map(|line| line.len() + 1).sum::<usize>();
            if self.expanded > MAX_WORK {
                return done;
            }

            match value {
                // A multi-line value is expanded only at the end of a line.
                Some(lines) if lines.len() < 2 || behind.is_empty() => {
                    let mut lines = lines.into_iter();
                    done.push_str(&lines.next().unwrap_or_default());
                    self.pending.extend(lines.rev().map(|line| (at.clone(), line)));
                    if done.len() > MAX_LINE_LENGTH {
                        return done;
                    }
                }
                Some(_) | None => {
                    done.push('$');
                    done.push_str(after.get(..end).unwrap_or_default());
                }
            }
            rest = behind;
        }

        done.push_str(rest);
        done
    }

    fn value(&self, at: &ConfLocation, name: &str) -> Option<Vec<String>> {
        if let Some(lines) = self.defined.get(name) {
            return Some(lines.clone());
        }
        let folder = || at.file.rsplit_once('/').map_or(".", |(folder, _)| folder).to_owned();
        match name {
            "_INSTANCE" if self.is_strict() => Some(vec![self.node.to_owned()]),
            "_HASH" => Some(vec!["#".to_owned()]),
            "_BANG" => Some(vec!["!".to_owned()]),
            "_PWD" => Some(vec![folder()]),
            _ => None,
        }
    }
}

/// Whether carriage returns separate the lines. A final line feed, which editors add, is ignored.
fn has_only_cr_line_ends(text: &str) -> bool {
    let text = text.trim_end();
    text.contains('\r') && !text.contains('\n')
}

/// Whether a `~SEQ` or `~LST` line could affect the virtual servers.
fn may_repeat_servers(line: &str) -> bool {
    let statement = line.split_once(')').map_or(line, |(_, statement)| statement.trim_start());
    statement.starts_with(['$', '@', '~'])
        || ["_server", "protocol", "include"].iter().any(|word| line.contains(word))
}

pub(crate) const INCLUDES: [&str; 6] =
    ["include", "includer", "includem", "includew", "includeb", "includea"];

/// `$NAME=value`.
fn definition(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.strip_prefix('$')?.split_once('=')?;
    is_name(name).then_some((name, value.trim_start()))
}

fn is_name(text: &str) -> bool {
    let part = |c: char| c.is_ascii_alphanumeric() || c == '_';
    !text.is_empty() && !text.starts_with(|c: char| c.is_ascii_digit()) && text.chars().all(part)
}

/// The variable name after a `$`, and the offset of its end: after the closing brace, or before a separator.
fn variable(after: &str) -> Option<(&str, usize)> {
    if let Some(braced) = after.strip_prefix('{') {
        let (name, _) = braced.split_once('}')?;
        return is_name(name).then_some((name, name.len() + 2));
    }
    let end = after.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(after.len());
    let name = after.get(..end)?;
    let ends = after.get(end..)?.chars().next().is_none_or(|c| matches!(c, ' ' | '\t' | ',' | ')'));
    (ends && is_name(name)).then_some((name, end))
}

/// The line up to a `#` or `!` outside double quotes, and whether a final backslash continues it.
fn without_comment(line: &str) -> (String, bool) {
    let (line, goes_on) = line.strip_suffix('\\').map_or((line, false), |line| (line, true));
    let mut kept = String::with_capacity(line.len());
    let mut quoted = false;
    let mut chars = line.chars().peekable();

    while let Some(c) = chars.next() {
        match c {
            '"' => quoted = !quoted,
            '#' | '!' if !quoted => break,
            '\\' => {
                let next = chars.next();
                if quoted || !matches!(next, Some('#' | '!')) {
                    kept.push('\\');
                }
                kept.extend(next);
                continue;
            }
            _ => {}
        }
        kept.push(c);
    }

    (kept.trim_matches([' ', '\t']).to_owned(), goes_on)
}

/// Splits off the text before the first brace outside double quotes, or that brace if it comes first.
fn split_at_brace(line: &str) -> (&str, Option<&str>) {
    let mut quoted = false;
    for (at, c) in line.char_indices() {
        match c {
            '"' => quoted = !quoted,
            '{' | '}' if !quoted => {
                let at = at.max(1);
                return (line.get(..at).unwrap_or(line), line.get(at..));
            }
            _ => {}
        }
    }
    (line, None)
}

/// The words of a line: between blanks, or between double quotes. None if a quote is not closed.
fn words(text: &str) -> Option<Vec<String>> {
    let mut words = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let (word, after) = match rest.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"')?,
            None => rest.split_at(rest.find([' ', '\t', '"']).unwrap_or(rest.len())),
        };
        words.push(word.to_owned());
        rest = after.trim_start();
    }
    Some(words)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NullResolver;

    fn read(text: &str, node: &str) -> String {
        let text = ConfFile { name: "a.conf".to_owned(), text: text.to_owned() };
        let lines = lines(&text, node, &NullResolver).unwrap().lines;
        let token = |line: &Line| match &line.token {
            Token::Open => "{".to_owned(),
            Token::Close => "}".to_owned(),
            Token::Words(words, _) => words.join("|"),
        };
        lines.iter().map(token).collect::<Vec<_>>().join(" / ")
    }

    #[test]
    fn comments_quotes_and_braces_are_parsed_as_in_keepalived() {
        assert_eq!(read("a b # c\r\n! d\r\n\te\t\"f # g\"!h", ""), "a|b / e|f # g");
        assert_eq!(read("a{b}c{ d e }", ""), "a / { / b / } / c / { / d|e / }");
        assert_eq!(read("a \"{ b }\" \\# c", ""), "a|{ b }|#|c");
    }

    #[test]
    fn lines_for_one_node_and_definitions_are_resolved() {
        let text = "$V=10.0.0.1\n@a x $V\n@^a y ${V}/24\n$M= \\\n p { \\\n q \\\n }\n$M\n";
        assert_eq!(read(text, "a"), "x|10.0.0.1 / p / { / q / }");
        assert_eq!(read(text, "b"), "y|10.0.0.1/24 / p / { / q / }");
    }

    #[test]
    fn recursive_definitions_are_refused() {
        for text in ["$A=$A $A\nx $A", "$A= \\\n$A \\\n$A\n$A", "$A=$B\n$B=$A\nx $A"] {
            let text = ConfFile { name: "a.conf".to_owned(), text: text.to_owned() };
            assert!(lines(&text, "", &NullResolver).is_err());
        }
    }
}
