//! Hashes content without the node-specific lines that the `ignore` rules match. A rule with an `{{only:...}}`
//! variable masks only that value, and the rest of its line is hashed.
//!
//! A line ends with `\n`, and a preceding `\r` is not matched. A line longer than [`MAX_IGNORED_LINE_LENGTH`] is
//! never ignored, so that content can be hashed in chunks.

use std::borrow::Cow;
use std::net::IpAddr;

use regex::bytes::{Regex, RegexBuilder, RegexSet, RegexSetBuilder};
use sha2::{Digest as _, Sha256};

use crate::Hash;
use crate::mask::{self, Mask, MaskedVariable};

/// The maximum length in bytes of an ignored line, including `\r` and excluding `\n`.
pub const MAX_IGNORED_LINE_LENGTH: usize = 64 << 10;
/// The maximum number of rules.
const MAX_RULES: usize = 64;
/// The memory limit for the compiled rules, in bytes.
const MAX_COMPILED_SIZE: usize = 4 << 20;
/// An expression that nothing matches.
const NEVER: &str = r"[^\s\S]";

/// One node's values for the variables in `ignore` rules.
#[derive(Clone, Debug)]
pub struct Variables {
    /// The value of `{{node}}`: the node's name.
    pub node: String,
    /// The values of `{{link:0}}`, `{{link:1}}` and so on: link addresses without ports. A link that the node lacks
    /// matches nothing, because all nodes use the same rules.
    pub links: Vec<IpAddr>,
}

/// The compiled `ignore` rules, which select the lines and values that are not compared.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    /// A line that matches any of these is ignored. `None` if there are no such rules.
    lines: Option<RegexSet>,
    masks: Vec<Mask>,
}

impl Rules {
    /// Compiles the rules with one node's variables.
    ///
    /// # Errors
    ///
    /// The index and a message for each invalid rule.
    pub fn parse(texts: &[String], variables: &Variables) -> Result<Self, Vec<(usize, String)>> {
        let mut mistakes = Vec::new();
        let mut expressions = Vec::new();
        let mut masks = Vec::new();
        for (index, text) in texts.iter().enumerate() {
            match parse_rule(text, variables) {
                Ok(Rule::Line(expression)) => expressions.push(expression.as_str().to_owned()),
                Ok(Rule::Mask(mask)) => masks.push(mask),
                Err(sentence) => mistakes.push((index, sentence)),
            }
        }

        if texts.len() > MAX_RULES {
            mistakes.push((
                MAX_RULES,
                format!("there are more than {MAX_RULES} rules: combine some with `|`"),
            ));
        }
        if !mistakes.is_empty() {
            return Err(mistakes);
        }

        if expressions.is_empty() {
            return Ok(Self { lines: None, masks });
        }
        let lines = RegexSetBuilder::new(expressions)
            .size_limit(MAX_COMPILED_SIZE)
            .dfa_size_limit(MAX_COMPILED_SIZE)
            .build()
            .map_err(|error| vec![(0, describe(&error))])?;
        Ok(Self { lines: Some(lines), masks })
    }

    /// Whether the line is ignored. It may include its `\n` or `\r\n`.
    #[must_use]
    pub fn drops(&self, line: &[u8]) -> bool {
        let Some(lines) = &self.lines else { return false };
        matchable(line).is_some_and(|text| lines.is_match(text))
    }

    /// The line as it is compared, or `None` if it is ignored. A masked value becomes its variable's name between
    /// NUL bytes, which no text file contains. Digests depend on that form.
    pub(crate) fn compared<'l>(&self, line: &'l [u8]) -> Option<Cow<'l, [u8]>> {
        let placeholder = |variable: &MaskedVariable| format!("\0{}\0", variable.name).into_bytes();
        (!self.drops(line)).then(|| self.replace_masked(line, placeholder))
    }

    /// Replaces the masked values in a line.
    pub(crate) fn replace_masked<'l>(
        &self,
        line: &'l [u8],
        replacement: impl Fn(&MaskedVariable) -> Vec<u8>,
    ) -> Cow<'l, [u8]> {
        match matchable(line) {
            Some(text) if !self.masks.is_empty() => {
                mask::replace(&self.masks, line, text, replacement)
            }
            Some(_) | None => Cow::Borrowed(line),
        }
    }

    /// Hashes `content` without its ignored lines.
    #[must_use]
    pub fn hash(&self, content: &[u8]) -> Hash {
        let mut hasher = self.hasher();
        hasher.update(content);
        hasher.finish()
    }

    /// Creates a hasher that computes [`Self::hash`] incrementally.
    #[must_use]
    pub fn hasher(&self) -> Hasher<'_> {
        Hasher { rules: self, hash: Sha256::new(), begun: Vec::new(), long: false }
    }
}

/// Hashes content in chunks, without its ignored lines.
pub struct Hasher<'r> {
    rules: &'r Rules,
    hash: Sha256,
    /// The beginning of a line whose end was not seen yet; at most [`MAX_IGNORED_LINE_LENGTH`].
    begun: Vec<u8>,
    /// Whether the current line is too long to be ignored. Its start has then already been hashed.
    long: bool,
}

impl Hasher<'_> {
    /// Adds the next chunk.
    pub fn update(&mut self, mut piece: &[u8]) {
        if self.rules.lines.is_none() && self.rules.masks.is_empty() {
            self.hash.update(piece);
            return;
        }
        if self.long || !self.begun.is_empty() {
            piece = self.end_line(piece);
        }
        let whole = piece.iter().rposition(|&byte| byte == b'\n').map_or(0, |end| end + 1);
        let (lines, begun) = piece.split_at(whole);
        self.whole_lines(lines);
        self.begin_line(begun);
    }

    /// Returns the hash of all chunks.
    #[must_use]
    pub fn finish(mut self) -> Hash {
        if let Some(line) = self.rules.compared(&self.begun) {
            self.hash.update(line);
        }
        Hash(self.hash.finalize().into())
    }

    /// Hashes complete lines, with one update for each run of lines that no rule changes.
    fn whole_lines(&mut self, lines: &[u8]) {
        let mut kept = 0;
        let mut at = 0;
        for line in lines.split_inclusive(|&byte| byte == b'\n') {
            let end = at + line.len();
            let compared = self.rules.compared(line);
            if !matches!(compared, Some(Cow::Borrowed(_))) {
                self.hash.update(&lines[kept..at]);
                self.hash.update(compared.unwrap_or_default());
                kept = end;
            }
            at = end;
        }
        self.hash.update(&lines[kept..]);
    }

    /// Consumes the rest of the current line, and returns the bytes after it.
    fn end_line<'p>(&mut self, piece: &'p [u8]) -> &'p [u8] {
        let end = piece.iter().position(|&byte| byte == b'\n').map(|end| end + 1);
        let (line, rest) = piece.split_at(end.unwrap_or(piece.len()));
        self.begin_line(line);
        if end.is_some() {
            let begun = std::mem::take(&mut self.begun);
            self.whole_lines(&begun);
            self.begun = begun;
            self.begun.clear();
            self.long = false;
        }
        rest
    }

    fn begin_line(&mut self, part: &[u8]) {
        let end = usize::from(part.ends_with(b"\n"));
        if !self.long && self.begun.len() + part.len() - end <= MAX_IGNORED_LINE_LENGTH {
            self.begun.extend_from_slice(part);
            return;
        }
        self.long = true;
        self.hash.update(&self.begun);
        self.begun.clear();
        self.hash.update(part);
    }
}

/// The line without its line break, unless it is too long for the rules.
fn matchable(line: &[u8]) -> Option<&[u8]> {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    (line.len() <= MAX_IGNORED_LINE_LENGTH).then(|| line.strip_suffix(b"\r").unwrap_or(line))
}

fn describe(error: &regex::Error) -> String {
    if matches!(error, regex::Error::CompiledTooBig(_)) {
        return "the regular expression is too large: reduce its repetition counts".to_owned();
    }

    // The message has several lines that point to the position. The last line describes the error.
    let message = error.to_string();
    let last = message.lines().last().unwrap_or_default();
    format!("invalid regular expression: {}", last.trim_start_matches("error: "))
}

enum Rule {
    Line(Regex),
    Mask(Mask),
}

/// Compiles a rule with the escaped values of its variables.
fn parse_rule(text: &str, variables: &Variables) -> Result<Rule, String> {
    let mut expression = String::new();
    let mut masked: Option<Vec<MaskedVariable>> = None;
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("{{") {
        let Some((name, after)) = after.split_once("}}") else {
            return Err(format!("`{text}` has a {{{{ without }}}}"));
        };
        let masked_name = name.strip_prefix("only:");
        let value = value(masked_name.unwrap_or(name), variables)?;

        expression.push_str(before);
        expression.push_str(&value.as_deref().map_or_else(|| NEVER.to_owned(), regex::escape));
        if let Some(name) = masked_name {
            let variable = value.map(|value| MaskedVariable { name: name.to_owned(), value });
            masked.get_or_insert_default().extend(variable);
        }
        rest = after;
    }
    expression.push_str(rest);

    let expression = RegexBuilder::new(&expression)
        .size_limit(MAX_COMPILED_SIZE)
        .dfa_size_limit(MAX_COMPILED_SIZE)
        .build()
        .map_err(|error| describe(&error))?;
    Ok(match masked {
        Some(variables) => Rule::Mask(Mask { expression, variables }),
        None => Rule::Line(expression),
    })
}

/// A variable's value, which is `None` for a link that the node lacks.
fn value(name: &str, variables: &Variables) -> Result<Option<String>, String> {
    if name == "node" {
        return Ok(Some(variables.node.clone()));
    }

    let link = name.strip_prefix("link:").and_then(|index| index.parse::<u8>().ok());
    let Some(link) = link else {
        let known = "use {{node}}, {{link:0}}, {{link:1}} and so on";
        return Err(format!("{{{{{name}}}}} is not a variable: {known}"));
    };
    Ok(variables.links.get(usize::from(link)).map(ToString::to_string))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn variables() -> Variables {
        let links = ["10.0.1.10", "fd00::1"].map(|link| link.parse().unwrap());
        Variables { node: "lb.a".to_owned(), links: links.to_vec() }
    }

    fn parse(texts: &[&str]) -> Result<Rules, Vec<(usize, String)>> {
        let texts: Vec<String> = texts.iter().map(|&text| text.to_owned()).collect();
        Rules::parse(&texts, &variables())
    }

    fn rules(texts: &[&str]) -> Rules {
        parse(texts).unwrap()
    }

    /// Asserts that `left` remains of `content` without its ignored lines, by comparing their hashes.
    fn assert_left(rules: &Rules, content: &[u8], left: &[u8]) {
        let shown = String::from_utf8_lossy(&content[content.len().saturating_sub(60)..]);
        assert_eq!(rules.hash(content), Hash::of(left), "...{shown:?}");
    }

    #[test]
    fn lines_are_dropped() {
        let rows: [(&[&str], &str, &str); 14] = [
            (&[], "a\nb\n", "a\nb\n"),
            (&["^b"], "a\nb\nc\n", "a\nc\n"),
            (&["^b"], "b\nb\n", ""),
            (&["b$"], "ab\r\nba\r\n", "ba\r\n"),
            (&["^b"], "a\nb", "a\n"),
            (&["^b"], "a\n\nb\n\n", "a\n\n\n"),
            (&["^$"], "a\n\nb\n", "a\nb\n"),
            (&["^$"], "", ""),
            (&["a", "b"], "xa\nxb\nxc\n", "xc\n"),
            (&["# {{node}}"], "# lb.a\n# lbxa\n", "# lbxa\n"),
            (
                &["listen {{link:0}}:"],
                "listen 10.0.1.10:80\nlisten 10.0.1.11:80",
                "listen 10.0.1.11:80",
            ),
            (&["\\[{{link:1}}\\]"], "listen [fd00::1]:80\n", ""),
            (&["{{link:0}}|{{link:7}}"], "10.0.1.10\nx\n\n", "x\n\n"),
            (&["^a.*z$"], "abcz\nab\ncz\n", "ab\ncz\n"),
        ];

        for (texts, content, left) in rows {
            assert_left(&rules(texts), content.as_bytes(), left.as_bytes());
        }
    }

    #[test]
    fn a_mask_hides_only_its_value_within_its_matches() {
        let rules = rules(&[
            r"bind \S*{{only:link:0}}",
            r"bind \S*({{only:link:0}}|{{only:link:1}})",
            "^name {{only:node}}$",
            "absent|{{only:link:7}}",
            "^#",
        ]);

        for (content, left) in [
            ("a\nbind 10.0.1.10:80 ssl\nb", "a\nbind \0link:0\0:80 ssl\nb"),
            ("bind 10.0.1.10:1,[fd00::1]:2", "bind \0link:0\0:1,[\0link:1\0]:2"),
            ("to 10.0.1.10 bind 10.0.1.10 lb.a", "to 10.0.1.10 bind \0link:0\0 lb.a"),
            ("bind 10.0.1.100,110.0.1.10", "bind 10.0.1.100,110.0.1.10"),
            ("name lb.a\r\n", "name \0node\0\r\n"),
            ("absent\n# bind 10.0.1.10\n", "absent\n"),
        ] {
            assert_left(&rules, content.as_bytes(), left.as_bytes());

            let mut hasher = rules.hasher();
            content.as_bytes().chunks(3).for_each(|chunk| hasher.update(chunk));
            assert_eq!(hasher.finish(), Hash::of(left.as_bytes()), "{content}");
        }
    }

    #[test]
    fn non_utf8_content_is_handled() {
        assert_left(&rules(&["^a"]), b"\xff\xfe\na\xff\n\0\n", b"\xff\xfe\n\0\n");
    }

    #[test]
    fn an_overlong_line_is_never_ignored() {
        let rules = rules(&["^a"]);
        for (end, left) in [("", ""), ("\n", ""), ("\r\n", ""), ("\nb\na\n", "b\n")] {
            let dropped = "a".repeat(MAX_IGNORED_LINE_LENGTH - 1);
            assert_left(&rules, format!("{dropped}{end}").as_bytes(), left.as_bytes());
            let long = "a".repeat(MAX_IGNORED_LINE_LENGTH + 1);
            let end_left = end.strip_suffix("a\n").unwrap_or(end);
            let left = format!("{long}{end_left}");
            assert_left(&rules, format!("{long}{end}").as_bytes(), left.as_bytes());
        }
    }

    #[test]
    fn all_errors_are_reported_together() {
        let mistakes =
            parse(&["(", "ok", "{{what}}", "{{node", "{{link:x}}", "(a{1000}){1000}"]).unwrap_err();
        let told: Vec<usize> = mistakes.iter().map(|(index, _)| *index).collect();
        assert_eq!(told, [0, 2, 3, 4, 5], "{mistakes:?}");
        assert!(mistakes.iter().all(|(_, sentence)| !sentence.contains('\n')), "{mistakes:?}");
        assert_eq!(mistakes[0].1, "invalid regular expression: unclosed group");
        assert!(parse(&["a"; MAX_RULES + 1]).is_err());
    }

    proptest! {
        /// The hash does not depend on how the content is divided into chunks.
        #[test]
        fn chunk_boundaries_do_not_matter(
            lines in prop::collection::vec("[ab]{0,3}\r?", 0..12),
            last in "[ab]{0,2}",
            long in prop::option::of(MAX_IGNORED_LINE_LENGTH - 2..MAX_IGNORED_LINE_LENGTH + 2),
            piece in 1..9_usize,
        ) {
            let rules = rules(&["^a", "bb$"]);
            let mut lines: Vec<String> = lines.into_iter().map(|line| line + "\n").collect();
            lines.extend(long.map(|long| "a".repeat(long) + "\n"));
            lines.push(last);
            let content = lines.concat();
            let dropped = |line: &&String| !line.is_empty() && rules.drops(line.as_bytes());
            let left: String = lines.iter().filter(|line| !dropped(line)).cloned().collect();
            let mut hasher = rules.hasher();
            let piece = if long.is_some() { piece * 20_000 } else { piece };
            content.as_bytes().chunks(piece).for_each(|piece| hasher.update(piece));
            prop_assert_eq!(hasher.finish(), Hash::of(left.as_bytes()));
        }
    }
}
