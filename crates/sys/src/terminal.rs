//! Escapes untrusted text for a terminal. Characters that could move the cursor, change the colour or reverse the
//! text direction are shown as numeric escapes.

use std::fmt::Write as _;

/// The maximum number of characters shown. The remainder is reported as a byte count.
const MAX_CHARS: usize = 2_000;

/// Escapes control and invisible characters, for a message on one line. A tab becomes a space.
#[must_use]
pub fn escape(text: &str) -> String {
    escape_within(text, usize::MAX)
}

/// Like [`escape`], but returns only the first `max_chars` characters of the result.
#[must_use]
pub fn escape_within(text: &str, max_chars: usize) -> String {
    let mut shown = String::new();
    for character in text.chars().take(max_chars) {
        push(&mut shown, if character == '\t' { ' ' } else { character });
    }
    shown.chars().take(max_chars).collect()
}

/// Like [`escape`], for a path or a file's line: keeps tabs, and counts the bytes beyond 2,000 characters.
#[must_use]
pub fn printable(text: &str) -> String {
    printable_bytes(text.as_bytes())
}

/// Like [`printable`], for bytes. Invalid UTF-8 is shown as `\xNN`.
#[must_use]
pub fn printable_bytes(bytes: &[u8]) -> String {
    let mut shown = String::with_capacity(bytes.len().min(MAX_CHARS));
    let mut characters = 0;
    let mut taken = 0;

    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            if characters == MAX_CHARS {
                return cut(shown, bytes.len() - taken);
            }
            push(&mut shown, character);
            characters += 1;
            taken += character.len_utf8();
        }

        for byte in chunk.invalid() {
            if characters == MAX_CHARS {
                return cut(shown, bytes.len() - taken);
            }
            // Writing into a String cannot fail.
            let _ = write!(shown, "\\x{byte:02x}");
            characters += 1;
            taken += 1;
        }
    }

    shown
}

fn cut(mut shown: String, left: usize) -> String {
    let _ = write!(shown, "… ({left} more bytes)");
    shown
}

/// Whether a terminal would interpret or hide a character.
pub(crate) fn is_hidden(character: char) -> bool {
    // C0, DEL and C1. On some terminals, C1 characters also start escape sequences.
    character.is_control()
        // These characters are invisible, or change the text direction so that a line is misread.
        || matches!(character, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}')
        || matches!(character, '\u{2060}'..='\u{206f}' | '\u{061c}' | '\u{feff}')
}

fn push(shown: &mut String, character: char) {
    match character {
        '\t' => shown.push('\t'),
        '\r' => shown.push_str("\\r"),
        '\n' => shown.push_str("\\n"),
        _ if character.is_control() => {
            let _ = write!(shown, "\\x{:02x}", u32::from(character));
        }
        _ if is_hidden(character) => shown.extend(character.escape_unicode()),
        _ => shown.push(character),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_terminal_control_characters() {
        for (given, expected) in [
            (&b"listen 80;\t# port"[..], "listen 80;\t# port"),
            (b"\x1b[2J\x07", "\\x1b[2J\\x07"),
            ("\u{9b}31m".as_bytes(), "\\x9b31m"),
            ("a\u{202e}b".as_bytes(), "a\\u{202e}b"),
            (b"caf\xe9\r", "caf\\xe9\\r"),
            ("café".as_bytes(), "café"),
        ] {
            assert_eq!(printable_bytes(given), expected);
        }
    }

    #[test]
    fn a_message_stays_on_one_line_and_within_its_limit() {
        let escaped = escape("é\tb\n\x1b\u{202e}");
        assert_eq!(escaped, "é b\\n\\x1b\\u{202e}");
        assert_eq!(escape(&escaped), escaped);
        assert_eq!(escape_within("é\x1b\x1b", 5), "é\\x1b");
    }

    #[test]
    fn an_overlong_line_is_truncated() {
        let line = vec![b'a'; MAX_CHARS + 5];
        assert!(printable_bytes(&line).ends_with("aaa… (5 more bytes)"));
        assert!(!printable_bytes(&line[5..]).contains('…'));
    }
}
