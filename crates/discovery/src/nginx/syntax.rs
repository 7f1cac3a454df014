//! Splits nginx's configuration into statements. It accepts any text, and leaves validation to nginx.

#[derive(Debug, Eq, PartialEq)]
pub(crate) enum Statement {
    Directive(Vec<String>),
    /// The start of a block, with the block's name and arguments.
    Open(Vec<String>),
    Close,
}

/// The statements in the remaining text.
pub(crate) struct Statements<'a>(pub(crate) &'a str);

impl Iterator for Statements<'_> {
    type Item = Statement;

    fn next(&mut self) -> Option<Statement> {
        let mut words: Vec<String> = Vec::new();
        loop {
            self.0 = self.0.trim_ascii_start();
            if self.skip_prefix("#") {
                self.skip_past("\n");
            } else if self.skip_prefix(";") {
                return Some(Statement::Directive(words));
            } else if self.skip_prefix("}") {
                return Some(Statement::Close);
            } else if !self.skip_prefix("{") {
                words.push(self.word()?);
            } else if words.first().is_some_and(|name| name.ends_with("_by_lua_block")) {
                self.skip_lua()?;
                return Some(Statement::Directive(words));
            } else {
                return Some(Statement::Open(words));
            }
        }
    }
}

impl Statements<'_> {
    fn word(&mut self) -> Option<String> {
        let quote = ["\"", "'"].into_iter().find(|quote| self.skip_prefix(quote));

        let mut word = String::new();
        loop {
            let ends_word = |it: char| {
                it.is_ascii_whitespace() || it == ';' || it == '{' && !word.ends_with('$')
            };
            let has_ended = match quote {
                Some(quote) => self.skip_prefix(quote),
                None => self.0.starts_with(ends_word),
            };
            if has_ended {
                return Some(word);
            }

            if self.skip_prefix("\\") && !self.0.starts_with(['"', '\'', '\\']) {
                word.push('\\');
            }
            word.push(self.character()?);
        }
    }

    /// Skips the rest of a block of OpenResty's Lua code, whose strings and comments may contain braces.
    fn skip_lua(&mut self) -> Option<()> {
        let mut depth = 1_usize;
        while depth > 0 {
            if self.skip_prefix("--") {
                if !self.skip_long_bracket() {
                    self.skip_past("\n");
                }
            } else if self.0.starts_with(['"', '\'']) {
                self.word()?;
            } else if !self.skip_long_bracket() {
                match self.character()? {
                    '{' => depth += 1,
                    '}' => depth -= 1,
                    _ => {}
                }
            }
        }
        Some(())
    }

    /// Skips a Lua string such as `[==[text]==]`, if one starts here.
    fn skip_long_bracket(&mut self) -> bool {
        let Some(inside) = self.0.strip_prefix('[') else { return false };
        let rest = inside.trim_start_matches('=');
        if rest.starts_with('[') {
            self.skip_past(&format!("]{}]", "=".repeat(inside.len() - rest.len())));
        }
        rest.starts_with('[')
    }

    fn character(&mut self) -> Option<char> {
        let mut characters = self.0.chars();
        let first = characters.next();
        self.0 = characters.as_str();
        first
    }

    fn skip_prefix(&mut self, prefix: &str) -> bool {
        let Some(rest) = self.0.strip_prefix(prefix) else { return false };
        self.0 = rest;
        true
    }

    fn skip_past(&mut self, end: &str) {
        self.0 = self.0.split_once(end).map_or("", |(_, rest)| rest);
    }
}
