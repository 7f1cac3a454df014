//! Fits text into a terminal window: wraps long lines between words, and replaces excess lines with their count.

use std::os::fd::AsFd;

use textwrap::core::{Word, display_width};
use textwrap::{Options, WordSeparator, WordSplitter};

use super::style::FAINT;

/// Text without its colours.
pub(super) fn plain(text: &str) -> String {
    anstream::adapter::strip_str(text).to_string()
}

/// The columns and lines of the terminal to which `stream` leads, if it does.
pub(super) fn terminal_size(stream: impl AsFd) -> Option<(usize, usize)> {
    let size = rustix::termios::tcgetwinsize(stream).ok()?;
    (size.ws_col > 0 && size.ws_row > 0).then(|| (size.ws_col.into(), size.ws_row.into()))
}

/// Returns the lines of `text` that fit into a window.
pub(super) fn fit(text: &str, width: usize, height: usize) -> Vec<String> {
    let mut lines: Vec<String> =
        text.lines().flat_map(|line| wrap(line, Options::new(width))).collect();
    if lines.len() > height && height > 0 {
        let more = lines.len() + 1 - height;
        lines.truncate(height - 1);
        let notice = format!("... {more} more lines: make the window larger");
        let notice: String = notice.chars().take(width).collect();
        lines.push(format!("\x1b[0m{FAINT}{notice}{FAINT:#}"));
    }
    lines
}

/// Wraps the sentences in `text`. A command stays on one line, even if that is too long, so that it can be copied.
pub(super) fn prose(text: &str, width: usize) -> String {
    let is_verbatim = |line: &str| line.starts_with("    ") || line.starts_with("  sudo ");
    let options = Options::new(width).break_words(false);
    let lines = text.lines().flat_map(|line| {
        if is_verbatim(line) { vec![line.to_owned()] } else { wrap(line, options.clone()) }
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// The number of a terminal's rows that a line occupies.
pub(super) fn rows(line: &str, width: usize) -> usize {
    display_width(line).div_ceil(width).max(1)
}

/// Breaks a line between words. Continuation lines are indented further than the first.
fn wrap(line: &str, options: Options<'_>) -> Vec<String> {
    let width = options.width;
    if display_width(line) <= width {
        return vec![line.to_owned()];
    }

    let text = line.trim_start_matches(' ');
    let indent = |extra: usize| " ".repeat((line.len() - text.len() + extra).min(width / 2));
    let (first, hanging) = (indent(0), indent(2));
    let options = options
        .initial_indent(&first)
        .subsequent_indent(&hanging)
        .word_separator(WordSeparator::Custom(words))
        .word_splitter(WordSplitter::NoHyphenation);
    textwrap::wrap(text, options).into_iter().map(Into::into).collect()
}

/// Splits a line after each space that is not between backticks.
fn words(line: &str) -> Box<dyn Iterator<Item = Word<'_>> + '_> {
    let has_pairs = line.matches('`').count().is_multiple_of(2);
    let mut is_quoted = false;

    let words = line.split_inclusive(move |letter| {
        is_quoted ^= has_pairs && letter == '`';
        letter == ' ' && !is_quoted
    });
    Box::new(words.map(Word::from))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lines_are_broken_between_words_and_colours_take_no_room() {
        let text = "  \x1b[1mone\x1b[0m two three\n\nx";
        assert_eq!(fit(text, 80, 24), ["  \x1b[1mone\x1b[0m two three", "", "x"]);
        assert_eq!(fit(text, 9, 24), ["  \x1b[1mone\x1b[0m two", "    three", "", "x"]);
        // A word that is longer than the window.
        assert_eq!(fit("abcdefgh", 4, 24), ["abcd", "  ef", "  gh"]);
        assert_eq!(fit("\x1b[1mabcdef\x1b[0m", 4, 24), ["\x1b[1mabcd", "  ef\x1b[0m"]);
        for width in 3..12 {
            let wide = |line: &String| display_width(line) > width;
            assert!(!fit(text, width, 99).iter().any(wide), "{width}: {:?}", fit(text, width, 99));
        }
    }

    #[test]
    fn a_wide_character_takes_two_columns() {
        assert_eq!(fit("演练 演练 ab", 8, 24), ["演练", "  演练", "  ab"]);
        assert_eq!(rows("演练演练", 6), 2);
    }

    #[test]
    fn a_command_is_never_broken() {
        let text = "first run `sudo vipward sync` there\n  sudo vipward init --join";
        assert_eq!(
            prose(text, 14),
            "first run\n  `sudo vipward sync`\n  there\n  sudo vipward init --join"
        );
        assert_eq!(prose("one ` two three", 9), "one ` two\n  three");
    }

    #[test]
    fn a_short_window_counts_the_hidden_lines() {
        let lines: Vec<String> = fit("a\nb\nc\nd", 80, 3).iter().map(|it| plain(it)).collect();
        assert_eq!(lines, ["a", "b", "... 2 more lines: make the window larger"]);
        assert_eq!(fit("a\nb\nc", 80, 3), ["a", "b", "c"]);
        assert_eq!(plain(&fit("a\nb", 5, 1)[0]), "... 2");
    }
}
