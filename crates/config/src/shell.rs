//! Detects shell syntax in configured commands. They run without a shell, so the program would receive it literally.

use super::scalars::Command;

/// Programs that read their argument after `-c` as a shell does.
const SHELLS: [&str; 7] = ["sh", "bash", "dash", "ash", "ksh", "zsh", "busybox"];
/// Shell builtins.
const BUILTINS: [&str; 11] =
    [".", "alias", "cd", "eval", "exec", "exit", "export", "set", "source", "ulimit", "unset"];
/// Characters that separate commands or begin a redirection.
const OPERATORS: [char; 5] = ['|', ';', '<', '>', '`'];

/// A warning, with a remedy, if `command` would only work in a shell or needs `sudo`.
pub(super) fn remark(command: &Command) -> Option<String> {
    let (line, words) = match command {
        Command::Line(line) => (line.clone(), words(line)),
        Command::Argv(argv) => (together(argv), argv.iter().map(|word| Word::of(word)).collect()),
    };
    let program = words.first()?;
    let name = program.text.rsplit('/').next().unwrap_or_default().to_owned();

    if matches!(command, Command::Argv(_)) && words.len() == 1 && name.contains(' ') {
        let line = &program.text;
        return Some(format!(
            "is a single argument with spaces, so the program will not be found; write {line:?} \
             without the brackets"
        ));
    }
    if name == "sudo" {
        return Some(
            "uses sudo, which fails in the systemd service (no new privileges); use a command \
             that runs without it"
                .into(),
        );
    }

    let has_shell = SHELLS.contains(&name.as_str()) && words.iter().any(|word| word.text == "-c");
    let found = words.iter().find_map(|word| word.syntax(has_shell));
    let found = found.or_else(|| program.of_shell(&name))?;
    Some(format!(
        "`{found}` is shell syntax, but commands run without a shell, so {name} receives it \
         literally; write [\"/bin/sh\", \"-c\", {line:?}], or put it in single quotes if that \
         is intended"
    ))
}

/// A word of a command line, with its unquoted and its double-quoted characters.
#[derive(Default)]
struct Word {
    text: String,
    bare: String,
    double: String,
}

impl Word {
    /// Converts an entry of an argument list. The entry is literal, unless it is an operator or a redirection.
    fn of(text: &str) -> Self {
        let redirects = text.trim_start_matches(|c: char| c.is_ascii_digit()).starts_with('>');
        let operator = ["|", "||", "&&", "&", ";", "<"].contains(&text) || redirects;
        let bare = if operator { text.to_owned() } else { String::new() };
        Self { text: text.to_owned(), bare, double: String::new() }
    }

    /// Returns this word if only a shell accepts it at the start of a command.
    fn of_shell(&self, name: &str) -> Option<String> {
        let assigns = self.bare.split_once('=').is_some_and(|(variable, _)| {
            !variable.is_empty() && variable.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        });
        let is =
            assigns || self.bare == "!" || self.bare.starts_with("~/") || BUILTINS.contains(&name);
        is.then(|| self.text.clone()).filter(|_| !self.bare.is_empty())
    }

    fn syntax(&self, has_shell: bool) -> Option<String> {
        if let Some(operator) = self.bare.find(OPERATORS) {
            let from = self.bare.get(operator..)?;
            let length = from.chars().take_while(|c| OPERATORS.contains(c) || *c == '&').count();
            return Some(from.chars().take(length).collect());
        }
        if self.bare.contains('*') && self.bare.contains('/') {
            return Some("*".to_owned());
        }
        // An ampersand inside a word is usually part of a URL.
        if ["&", "&&"].contains(&self.bare.as_str()) || self.bare.ends_with('&') {
            return Some(self.bare.clone());
        }
        expansion(&self.bare).or_else(|| expansion(&self.double).filter(|_| !has_shell))
    }
}

/// `$NAME`, `${NAME}` or `$(COMMAND)`.
fn expansion(text: &str) -> Option<String> {
    text.match_indices('$').find_map(|(at, _)| {
        let after = text.get(at + 1..)?;
        let name: String =
            after.chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '_').collect();
        match after.chars().next()? {
            '(' => Some("$(...)".to_owned()),
            '{' => Some("${...}".to_owned()),
            first if first.is_ascii_alphabetic() || first == '_' => Some(format!("${name}")),
            _ => None,
        }
    })
}

/// The words of a line, by the rules that split it for the program.
fn words(line: &str) -> Vec<Word> {
    let mut words = Vec::new();
    let mut word: Option<Word> = None;
    let mut quote = None;
    let mut chars = line.chars();

    while let Some(c) = chars.next() {
        match (quote, c) {
            (None, ' ' | '\t' | '\n') => words.extend(word.take()),
            (None, '\'' | '"') => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (Some(open), _) if c == open => quote = None,
            (None | Some('"'), '\\') => {
                word.get_or_insert_default().text.extend(chars.next());
            }
            (_, _) => {
                let word = word.get_or_insert_default();
                word.text.push(c);
                match quote {
                    None => word.bare.push(c),
                    Some('"') => word.double.push(c),
                    Some(_) => {}
                }
            }
        }
    }

    words.extend(word);
    words
}

/// Joins an argument list into the equivalent shell command line.
fn together(argv: &[String]) -> String {
    let quoted = |word: &String| match Word::of(word).bare.is_empty() {
        true => vipward_sys::quoting::shell_word(word),
        false => word.clone(),
    };
    argv.iter().map(quoted).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(line: &str) -> Option<String> {
        remark(&Command::Line(line.into()))
    }

    #[test]
    fn shell_syntax_is_reported_with_a_remedy() {
        for (line, what) in [
            ("ss -ltn | grep -q ':443 '", "`|`"),
            ("ss -ltn|grep -q :443", "`|`"),
            ("pidof nginx || true", "`||`"),
            ("test -e /run/a && test -e /run/b", "`&&`"),
            ("/usr/local/bin/announce up > /run/announced", "`>`"),
            ("nginx -t 2>/dev/null", "`>`"),
            ("wc -l < /etc/passwd", "`<`"),
            ("cd /srv; ./check", "`;`"),
            ("/srv/watch &", "`&`"),
            ("test -e $HOME/ok", "`$HOME`"),
            ("echo \"up on ${HOST}\"", "`${...}`"),
            ("test $(date +%H) -gt 3", "`$(...)`"),
            ("test `hostname` = a", "``"),
            ("! pidof nginx", "`!`"),
            ("LANG=C nginx -t", "`LANG=C`"),
            ("~/check.sh", "`~/check.sh`"),
            ("exit 0", "`exit`"),
            ("ls /etc/nginx/*.conf", "`*`"),
        ] {
            let told = found(line).unwrap_or_else(|| panic!("nothing is said of {line}"));
            assert!(told.starts_with(what) || what == "``", "{told}");
            let whole = format!("[\"/bin/sh\", \"-c\", {line:?}]");
            assert!(told.contains(&whole), "{told}");
        }
    }

    #[test]
    fn literal_arguments_cause_no_warning() {
        for line in [
            "sh -c 'ss -ltn | grep -q :443'",
            "/bin/bash -c \"test $(date +%H) -gt 3 && exit 1\"",
            "grep -Eq 'a|b' /etc/hosts",
            "curl -fs http://127.0.0.1/?a=1&b=2",
            "find /run -name x -exec test -e {} \\;",
            "grep -q 'ok$' /run/state",
            "grep -q ok$ /run/state",
            "awk '{ print $1 }' /proc/loadavg",
            "/usr/bin/true",
        ] {
            assert_eq!(found(line), None, "{line}");
        }
    }

    #[test]
    fn argument_lists_are_checked_for_operators_and_unsplit_commands() {
        let list = |words: &[&str]| {
            remark(&Command::Argv(words.iter().map(ToString::to_string).collect()))
        };
        let told = list(&["ss", "-ltn", "|", "grep", "-q", ":443 "]).unwrap();
        assert!(told.contains("\"ss -ltn | grep -q ':443 '\""), "{told}");
        assert!(list(&["nginx", "-t", "2>/dev/null"]).is_some());
        assert!(list(&["nginx -t"]).unwrap().contains("write \"nginx -t\" without the brackets"));
        assert!(list(&["sudo", "nginx", "-t"]).unwrap().contains("no new privileges"));
        assert_eq!(list(&["sh", "-c", "a | b"]), None);
        assert_eq!(list(&["grep", "-E", "a|b", "$HOME"]), None);
    }
}
