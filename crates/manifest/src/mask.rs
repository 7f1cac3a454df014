//! Finds a node's own name and addresses in the lines whose remaining text is compared.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;

use regex::bytes::Regex;

/// An `ignore` rule with `{{only:...}}` variables. It hides their values within each match of its expression.
#[derive(Clone, Debug)]
pub(crate) struct Mask {
    pub(crate) expression: Regex,
    pub(crate) variables: Vec<MaskedVariable>,
}

/// A variable, such as `link:0`, and its value on one node.
#[derive(Clone, Debug)]
pub(crate) struct MaskedVariable {
    pub(crate) name: String,
    pub(crate) value: String,
}

impl Mask {
    /// The hidden values in `text`, each with its offset.
    fn find(&self, text: &[u8]) -> impl Iterator<Item = (usize, &MaskedVariable)> {
        let offsets = self.expression.find_iter(text).flat_map(|found| found.range());
        offsets.filter_map(move |offset| {
            let mut variables = self.variables.iter();
            Some((offset, variables.find(|variable| occurs_at(text, offset, &variable.value))?))
        })
    }
}

/// Replaces the values that `masks` hide in `line`. `text` is that line without its line break.
pub(crate) fn replace<'l>(
    masks: &[Mask],
    line: &'l [u8],
    text: &[u8],
    replacement: impl Fn(&MaskedVariable) -> Vec<u8>,
) -> Cow<'l, [u8]> {
    let hidden: BTreeMap<_, _> = masks.iter().flat_map(|mask| mask.find(text)).collect();
    if hidden.is_empty() {
        return Cow::Borrowed(line);
    }

    let mut replaced = Vec::with_capacity(line.len());
    let mut copied = 0;
    for (offset, variable) in hidden {
        // Values overlap if a node's name contains its address.
        let Some(before) = line.get(copied..offset) else { continue };
        replaced.extend_from_slice(before);
        replaced.extend(replacement(variable));
        copied = offset + variable.value.len();
    }

    replaced.extend_from_slice(line.get(copied..).unwrap_or_default());
    Cow::Owned(replaced)
}

/// Whether `text` contains a node's name or address in a form that an `{{only:...}}` variable would hide.
#[must_use]
pub fn has_word(text: &str, value: &str) -> bool {
    text.match_indices(value).any(|(offset, _)| occurs_at(text.as_bytes(), offset, value))
}

/// Whether `value` occurs at this offset as a whole word: 10.0.1.1 does not occur in 10.0.1.11.
pub(crate) fn occurs_at(line: &[u8], at: usize, value: &str) -> bool {
    let Some(rest) = line.get(at..).and_then(|rest| rest.strip_prefix(value.as_bytes())) else {
        return false;
    };

    let before = line.get(..at).unwrap_or_default();
    let joins = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
    if before.last().is_some_and(joins) || rest.first().is_some_and(joins) {
        return false;
    }

    let digit = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_hexdigit);
    match value.parse() {
        // An address may be followed by a port or a full stop, but must not be part of a longer address.
        Ok(IpAddr::V4(_)) => {
            let goes_on = rest.first() == Some(&b'.') && digit(rest.get(1));
            let began = before.last() == Some(&b'.');
            !goes_on && !began
        }
        Ok(IpAddr::V6(_)) => rest.first() != Some(&b':') && before.last() != Some(&b':'),
        Err(_) => true,
    }
}
