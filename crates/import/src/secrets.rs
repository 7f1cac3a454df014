//! Finds the passwords and keys in a line, so that no message quotes them.

/// The keywords whose values are secret: in `authentication`, `auth_hmac` and `SSL`.
const KEYWORDS: [&str; 3] = ["auth_pass", "key", "password"];

/// The blocks in which any line may be a secret, for example a key that was wrapped.
pub(crate) const SECRET_BLOCKS: [&str; 2] = ["authentication", "auth_hmac"];

/// The text up to the end of its first unquoted keyword with a secret value, or the whole text if it has none.
pub(crate) fn before_secret(text: &str) -> &str {
    let (mut is_quoted, mut starts_word) = (false, true);

    for (start, c) in text.char_indices() {
        if starts_word
            && !is_quoted
            && let Some(keyword) = text.get(start..).and_then(leading_keyword)
        {
            return text.get(..start + keyword.len()).unwrap_or_default();
        }

        is_quoted ^= c == '"';
        starts_word = matches!(c, ' ' | '\t' | '{' | '}' | ')');
    }

    text
}

fn leading_keyword(text: &str) -> Option<&'static str> {
    let continues_word = |c: char| c.is_alphanumeric() || "_-./".contains(c);
    KEYWORDS.into_iter().find(|keyword| {
        text.strip_prefix(keyword).is_some_and(|rest| !rest.starts_with(continues_word))
    })
}
