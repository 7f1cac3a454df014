//! Classifies AWS errors by status and error code, never by message text, and formats them as one line.

use std::error::Error;
use std::sync::Arc;

use vipward_sys::terminal::escape;

/// Error codes for a missing permission or failed authentication. Repeating the call cannot help.
/// <https://docs.aws.amazon.com/AWSEC2/latest/APIReference/errors-overview.html>
const DENIED: [&str; 26] = [
    "AccessDenied",
    "AccessDeniedException",
    "AuthFailure",
    "Blocked",
    "ExpiredToken",
    "ExpiredTokenException",
    "IncompleteSignature",
    "IncompleteSignatureException",
    "InvalidAccessKeyId",
    "InvalidClientTokenId",
    "InvalidSecurity",
    "InvalidSignatureException",
    "InvalidToken",
    "MissingAuthenticationToken",
    "MissingAuthenticationTokenException",
    "NotAuthorized",
    "OptInRequired",
    "PendingVerification",
    "RequestExpired",
    "RequestInTheFuture",
    "RequestTimeTooSkewed",
    "SignatureDoesNotMatchException",
    "SignatureDoesNotMatch",
    "UnauthorizedOperation",
    "UnrecognizedClientException",
    "UserNotAuthorized",
];

/// Error codes for throttling, in addition to all that begin with `Throttling`.
/// <https://docs.aws.amazon.com/ec2/latest/devguide/ec2-api-throttling.html>
const THROTTLED: [&str; 7] = [
    "BandwidthLimitExceeded",
    "EC2ThrottledException",
    "RequestLimitExceeded",
    "RequestThrottled",
    "RequestThrottledException",
    "SlowDown",
    "TooManyRequestsException",
];

/// Whether `code` means a missing permission or failed authentication.
pub(crate) fn is_denied(code: &str) -> bool {
    DENIED.contains(&code)
}

/// Whether `code` means that the request was throttled.
pub(crate) fn is_throttled(code: &str) -> bool {
    THROTTLED.contains(&code) || code.starts_with("Throttling")
}

/// An error and its causes in one line, without the repetitions that wrappers make.
pub(crate) fn chain(error: &(dyn Error + 'static)) -> String {
    let mut line = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let text = error.to_string();
        if !line.contains(&text) {
            line = format!("{line}: {text}");
        }
        cause = error.source();
    }
    line
}

/// Limit on the length of an error message, which appears in the event log and in status output.
const MAX_MESSAGE_CHARS: usize = 300;

/// A text as one short line.
pub(crate) fn one_line(text: impl Into<String>) -> Arc<str> {
    let mut text = escape(&text.into());
    if let Some((end, _)) = text.char_indices().nth(MAX_MESSAGE_CHARS) {
        text.truncate(end);
        text.push('…');
    }
    text.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_becomes_one_short_line() {
        let line = one_line(format!("a\nb{}", "é".repeat(1000)));
        assert!(line.starts_with("a\\nb") && line.chars().count() <= MAX_MESSAGE_CHARS + 1);
    }
}
