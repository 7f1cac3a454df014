//! Finds the cookies with which nginx itself keeps a client on one server.

use std::collections::BTreeSet;

#[derive(Default)]
pub(super) struct Cookies {
    own: BTreeSet<String>,
    /// The cookies that select a server or a map's value. They are the application's, unless nginx sets cookies.
    read: BTreeSet<String>,
    sets_cookies: bool,
}

impl Cookies {
    /// `words` are those of a directive, or of the start of a block.
    pub(super) fn statement(&mut self, words: &[String]) {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        match words[..] {
            ["sticky", "cookie", name, ..] => self.own.extend([name.to_owned()]),
            ["map" | "hash", source, ..] => {
                self.read.extend(source.strip_prefix("$cookie_").map(str::to_owned))
            }
            ["add_header", header, ..] => {
                self.sets_cookies |= header.eq_ignore_ascii_case("set-cookie")
            }
            _ => {}
        }
    }

    pub(super) fn finish(mut self) -> BTreeSet<String> {
        if self.sets_cookies {
            self.own.append(&mut self.read);
        }
        self.own
    }
}
