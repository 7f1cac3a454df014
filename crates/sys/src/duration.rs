//! Parsing and formatting of human-readable durations.

use std::time::Duration;

use humantime::DurationError;

/// Enough digits for thousands of years in seconds. With more, the parts of a duration may overflow, and `humantime`
/// 2.4 panics on some such inputs (`u64::MAX` seconds and 1000 ms).
const MAX_DIGITS: usize = 11;

/// Parses a duration such as "200ms", "5s" or "1m 30s".
///
/// # Errors
///
/// If the text is not a duration, or has too many digits.
#[allow(clippy::disallowed_methods)] // This is the guard that other callers must use.
pub fn parse(text: &str) -> Result<Duration, DurationError> {
    if text.chars().filter(char::is_ascii_digit).count() > MAX_DIGITS {
        return Err(DurationError::NumberOverflow);
    }
    humantime::parse_duration(text)
}

/// Formats a duration for a message, rounded down to at most two units.
#[must_use]
pub fn format_duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3_600 => format!("{} min", seconds / 60),
        3_600..86_400 => format!("{} h {} min", seconds / 3_600, seconds % 3_600 / 60),
        _ => format!("{} d {} h", seconds / 86_400, seconds % 86_400 / 3_600),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_formatted_in_at_most_two_units() {
        let formatted = [59, 119, 3_660, 90_000].map(Duration::from_secs).map(format_duration);
        assert_eq!(formatted, ["59 s", "1 min", "1 h 1 min", "1 d 1 h"]);
    }

    #[test]
    fn an_overlong_duration_is_an_error_and_not_a_panic() {
        assert_eq!(parse("1m 30s"), Ok(Duration::from_secs(90)));
        for text in ["18446744073709551615s1000ms", "184467440737 09551615s 1000ms", "x", ""] {
            assert!(parse(text).is_err(), "{text}");
        }
        assert!(parse("99999999999y").is_ok());
    }
}
