//! Quotes text for commands that the user may paste into a shell.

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
