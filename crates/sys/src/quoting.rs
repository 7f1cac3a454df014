//! Quotes text for shell commands and TOML files.

use toml_writer::{ToTomlKey as _, ToTomlValue as _, TomlKeyBuilder, TomlStringBuilder};

use crate::terminal::is_hidden;

/// Quotes one word. Text with a NUL character, which no shell accepts, is returned unchanged.
#[must_use]
pub fn shell_word(text: &str) -> String {
    shlex::try_quote(text).map_or_else(|_| text.to_owned(), Into::into)
}

/// Quotes a program and its arguments.
#[must_use]
pub fn shell_line(command: &[String]) -> String {
    command.iter().map(|word| shell_word(word)).collect::<Vec<_>>().join(" ")
}

/// Quotes text as a basic string of TOML. Generated TOML is also printed, so the string has no hidden characters.
#[must_use]
pub fn toml_string(text: &str) -> String {
    let quoted = TomlStringBuilder::new(text).as_basic().to_toml_value();
    let visible = |character: char| match is_hidden(character) {
        true => format!("\\u{:04X}", u32::from(character)),
        false => character.to_string(),
    };
    quoted.chars().map(visible).collect()
}

/// Formats a name as a key of TOML, in quotes if necessary.
#[must_use]
pub fn toml_key(name: &str) -> String {
    TomlKeyBuilder::new(name)
        .as_unquoted()
        .map_or_else(|| toml_string(name), |key| key.to_toml_key())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn toml_is_quoted_on_one_line_without_hidden_characters() {
        assert_eq!(toml_string("é\"\\\n\x7f\u{9b}\u{202e}"), r#""é\"\\\n\u007F\u009B\u202E""#);
        assert_eq!(["lb-a", "lb.a", ""].map(toml_key), ["lb-a", "\"lb.a\"", "\"\""]);
    }
}
