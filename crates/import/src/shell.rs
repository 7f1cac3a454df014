//! Splits shell scripts into statements. Syntax beyond simple commands marks a statement as opaque.

use std::iter::Peekable;
use std::str::Chars;

/// Reserved words that a command may follow. Each becomes a statement of its own.
const KEYWORDS: [&str; 8] = ["if", "then", "else", "elif", "while", "until", "do", "{"];

/// The condition under which a statement runs.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum Condition {
    #[default]
    Always,
    /// After `&&`.
    Success,
    /// After `||`.
    Failure,
}

/// A command, a pipeline or a reserved word.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Statement {
    pub(crate) line: usize,
    /// The words without quotes and redirections. A pipe is the word `|`, and backquotes become `$(...)`.
    pub(crate) words: Vec<String>,
    pub(crate) condition: Condition,
    /// Whether standard output goes to `/dev/null`, standard error or a log file.
    pub(crate) silenced: bool,
    /// The file that its output is redirected to, unless that is a device.
    pub(crate) writes: Option<String>,
    /// Whether the fields above do not describe the statement completely. It must then not be translated.
    pub(crate) opaque: bool,
}

impl Statement {
    pub(crate) fn words(&self) -> Vec<&str> {
        self.words.iter().map(String::as_str).collect()
    }

    /// Whether this is one command whose words the shell does not expand.
    pub(crate) fn is_literal(&self) -> bool {
        !self.opaque && !self.words.iter().any(|word| word == "|" || word.contains('$'))
    }
}

/// The last component of a path.
pub(crate) fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// The name and value in `NAME=value`.
pub(crate) fn assignment(word: &str) -> Option<(&str, &str)> {
    word.split_once('=').filter(|(name, _)| is_name(name))
}

/// The name in `$NAME` or `${NAME}`.
pub(crate) fn variable(word: &str) -> Option<&str> {
    let name = word.strip_prefix('$')?;
    let name = name.strip_prefix('{').and_then(|name| name.strip_suffix('}')).unwrap_or(name);
    is_name(name).then_some(name)
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

fn is_log(file: &str) -> bool {
    file.starts_with("/var/log/")
        || file.ends_with(".log")
        || variable(file).is_some_and(|name| name.to_lowercase().starts_with("log"))
}

/// The only statement in `$(...)`.
pub(crate) fn substitution(word: &str) -> Option<Statement> {
    let inner = word.strip_prefix("$(")?.strip_suffix(')')?;
    let [statement] = <[Statement; 1]>::try_from(statements(inner)).ok()?;
    (!statement.opaque && !statement.silenced).then_some(statement)
}

pub(crate) fn statements(text: &str) -> Vec<Statement> {
    let mut lexer = Lexer {
        chars: text.chars().peekable(),
        line: 1,
        done: Vec::new(),
        current: Statement::default(),
        word: None,
        redirection: None,
    };
    while let Some(c) = lexer.take() {
        lexer.unquoted(c);
    }
    lexer.end_statement(Condition::Always);
    lexer.done
}

struct Lexer<'a> {
    chars: Peekable<Chars<'a>>,
    line: usize,
    done: Vec<Statement>,
    current: Statement,
    word: Option<String>,
    /// The operator whose target is the next word.
    redirection: Option<String>,
}

impl Lexer<'_> {
    fn take(&mut self) -> Option<char> {
        let c = self.chars.next()?;
        self.line += usize::from(c == '\n');
        Some(c)
    }

    fn skip(&mut self, expected: char) -> bool {
        self.chars.next_if_eq(&expected).is_some()
    }

    fn word(&mut self) -> &mut String {
        if self.current.line == 0 {
            self.current.line = self.line;
        }
        self.word.get_or_insert_default()
    }

    fn unquoted(&mut self, c: char) {
        match c {
            ' ' | '\t' | '\r' => self.end_word(),
            '\n' | ';' => self.end_statement(Condition::Always),
            '#' if self.word.is_none() => while self.chars.next_if(|c| *c != '\n').is_some() {},
            '\'' | '"' => self.quoted(c),
            '|' if self.skip('|') => self.end_statement(Condition::Failure),
            '|' => {
                self.end_word();
                self.current.words.push("|".to_owned());
            }
            '&' if self.skip('&') => self.end_statement(Condition::Success),
            '&' if self.chars.peek() == Some(&'>') => self.redirect(c),
            '<' | '>' => self.redirect(c),
            '&' | '(' | ')' => {
                self.end_word();
                self.current.opaque = true;
                self.end_statement(Condition::Always);
            }
            _ => self.expandable(c),
        }
    }

    /// A character outside single quotes.
    fn expandable(&mut self, c: char) {
        match c {
            '\\' => {
                if let Some(escaped) = self.take().filter(|c| *c != '\n') {
                    self.current.opaque = true;
                    self.word().push(escaped);
                }
            }
            '`' => self.substitute('`'),
            '$' if self.skip('(') => self.substitute(')'),
            _ => self.word().push(c),
        }
    }

    fn quoted(&mut self, quote: char) {
        self.word();
        while let Some(c) = self.take() {
            if c == quote {
                return;
            }
            if quote == '"' {
                self.expandable(c);
            } else {
                // Callers take every `$` for an expansion.
                self.current.opaque |= c == '$';
                self.word().push(c);
            }
        }
        self.current.opaque = true;
    }

    fn substitute(&mut self, close: char) {
        self.word().push_str("$(");
        let mut depth = 0_usize;
        while let Some(c) = self.take() {
            if c == close && depth == 0 {
                self.word().push(')');
                return;
            }
            if close == ')' {
                depth = (depth + usize::from(c == '(')).saturating_sub(usize::from(c == ')'));
            }
            self.word().push(c);
        }
        self.current.opaque = true;
    }

    fn redirect(&mut self, first: char) {
        let mut operator = self.word.take_if(|word| word == "1" || word == "2").unwrap_or_default();
        self.end_word();
        operator.push(first);
        while let Some(c) = self.chars.next_if(|c| matches!(c, '<' | '>' | '&')) {
            operator.push(c);
        }
        self.redirection = Some(operator);
    }

    fn end_word(&mut self) {
        let Some(word) = self.word.take() else { return };
        if let Some(operator) = self.redirection.take() {
            match (operator.as_str(), word.as_str()) {
                ("2>" | "2>>", "/dev/null") | ("2>&", "1") => {}
                (">" | ">>" | "1>" | "&>" | "&>>", "/dev/null") | (">&" | "1>&", "2") => {
                    self.current.silenced = true;
                }
                (">>" | "&>>", file) if is_log(file) => self.current.silenced = true,
                _ => self.current.opaque = true,
            }
            if operator.ends_with('>') && !word.starts_with("/dev/") {
                self.current.writes = Some(word);
            }
            return;
        }

        let is_keyword = self.current.words.is_empty() && KEYWORDS.contains(&word.as_str());
        self.current.words.push(word);
        if is_keyword {
            self.end_statement(Condition::Always);
        }
    }

    fn end_statement(&mut self, next: Condition) {
        self.end_word();
        let is_empty = self.current.words.is_empty();
        self.current.opaque |= self.redirection.take().is_some();
        self.current.opaque |= is_empty && next != Condition::Always;
        // A line may end after `&&`, so an empty statement passes its condition on.
        if is_empty && !self.current.opaque {
            return;
        }
        if self.current.line == 0 {
            self.current.line = self.line;
        }
        let next = Statement { condition: next, ..Statement::default() };
        self.done.push(std::mem::replace(&mut self.current, next));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_have_their_words_lines_and_conditions() {
        let all = statements("# it's\nA=`a | b`\nif ! c 'd e' >/dev/null 2>&1; then f ||\n g; fi");
        let lines: Vec<_> =
            all.iter().map(|it| format!("{} {}", it.line, it.words.join(","))).collect();
        assert_eq!(lines, ["2 A=$(a | b)", "3 if", "3 !,c,d e", "3 then", "3 f", "4 g", "4 fi"]);
        assert!(all.iter().all(|it| !it.opaque) && all[2].silenced);
        assert_eq!(all[5].condition, Condition::Failure);
    }

    #[test]
    fn other_syntax_is_opaque() {
        for text in ["a >file", "a &", "(a)", "a <<E", "a '$b'", "a \"b", "a $(b", "a \\b", "a >"] {
            assert!(statements(text).iter().any(|it| it.opaque), "{text}");
        }
    }
}
