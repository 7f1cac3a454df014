//! Detects unrendered template placeholders, such as `{{ name }}`.

use crate::note::{ConfLocation, ImportError, shown};
use crate::secrets::before_secret;
use crate::startup_values::has_startup_value;

/// Keywords whose real values may look like placeholders, as secrets may.
const FREE: [&str; 1] = ["notification_email_from"];
/// Keywords with a command, in which such words may be the syntax of a shell or program.
const COMMANDS: [&str; 5] = ["script", "notify", "misc_path", "startup_script", "shutdown_script"];

/// The error that rejects the whole file, because a template's final content is unknown.
pub(crate) fn unfilled(at: &ConfLocation, placeholder: &str) -> ImportError {
    let why = format!(
        "{} is a placeholder, so this file is an unrendered template; import \
         /etc/keepalived/keepalived.conf from a running node instead",
        shown(placeholder)
    );
    ImportError::at(at, why)
}

/// Checks that a number or address is not a placeholder word such as `PRIORITY` or `YOUR_IP/24`.
pub(crate) fn filled(at: &ConfLocation, value: &str) -> Result<(), ImportError> {
    let part = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || "_-/".contains(c);
    let is_word = value.len() > 1 && value.starts_with(|c: char| c.is_ascii_uppercase());
    if is_word && value.chars().all(part) { Err(unfilled(at, value)) } else { Ok(()) }
}

/// Returns an unrendered placeholder in the line, if there is one.
pub(crate) fn placeholder(line: &str) -> Option<&str> {
    let line = before_secret(line);
    let keyword = line.split([' ', '\t', '"']).next().unwrap_or_default();
    if FREE.contains(&keyword) {
        return None;
    }

    let command = COMMANDS.contains(&keyword) || keyword.starts_with("notify_");
    for (open, close) in [("{{", "}}"), ("{%", "%}"), ("<%", "%>")] {
        if let Some(from) = line.find(open).and_then(|at| line.get(at..)) {
            // `{{.Name}}` is a template of the program itself, as in Docker.
            if command && from.trim_start_matches('{').trim_start().starts_with('.') {
                continue;
            }
            let end = from.find(close).map_or(from.len(), |end| end + close.len());
            return from.get(..end);
        }
    }

    if command {
        return None;
    }
    line.split([' ', '\t', '"']).find(|word| is_placeholder(word) && !has_startup_value(word))
}

fn is_placeholder(word: &str) -> bool {
    let between = |open: &str, close: &str| {
        word.strip_prefix(open)
            .and_then(|word| word.split_once(close))
            .is_some_and(|(name, _)| name.starts_with(|c: char| c.is_ascii_alphabetic()))
    };
    let tag = between("<", ">") && !word.contains('@');
    let variable = word.contains("${") || word.contains("$(") || variable_alone(word);
    tag || variable || between("__", "__") || between("%", "%") || between("@", "@")
}

/// `$NAME`, or an address that begins or ends with it.
fn variable_alone(word: &str) -> bool {
    word.split_once('$')
        .is_some_and(|(_, name)| name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lex::lines;
    use crate::{ConfFile, NullResolver};

    #[test]
    fn placeholders_are_refused_but_a_commands_own_syntax_is_not() {
        let first = |line: &str| {
            let text = ConfFile { name: "a.conf".to_owned(), text: line.to_owned() };
            lines(&text, "", &NullResolver).err().map(|refusal| refusal.text)
        };

        for line in [
            "priority {{ p }}",
            "{% if x %}",
            "interface ${IF}",
            "interface $IF",
            "priority <PRIORITY>",
            "priority <%= @p %>",
            "interface @IF@",
            "__VIP__/24",
            "script \"{{ check }}\"",
            "x %VIP%",
        ] {
            let told = first(line).unwrap_or_default();
            assert!(told.contains("placeholder"), "{line}: {told}");
        }

        for line in [
            "script \"docker inspect -f '{{.State.Running}}' x\"",
            "auth_pass <a>$b",
            "# {{ x }}",
            "notify_master \"/x.sh $HOME ${A:-b}\"",
            "notification_email_from <a@b.example>",
        ] {
            assert_eq!(first(line), None, "{line}");
        }

        for (value, wanted) in [
            ("PRIORITY", true),
            ("YOUR_IP/24", true),
            ("10.0.0.1", false),
            ("fd00::1", false),
            ("A", false),
        ] {
            let at = ConfLocation { file: "a".into(), line: 1 };
            assert_eq!(filled(&at, value).is_err(), wanted, "{value}");
        }
    }
}
