//! Finds the server names that a frontend's rules send away from its default backend.

use std::collections::BTreeMap;

#[derive(Clone, Default)]
pub(super) struct HostRules {
    /// The host patterns of each named ACL.
    acls: BTreeMap<String, Vec<String>>,
    /// The host patterns that select each backend, in lower case.
    backends: BTreeMap<String, Vec<String>>,
}

impl HostRules {
    /// `patterns` are those of the line's condition on the host name.
    pub(super) fn line(&mut self, words: &[&str], patterns: &[&str]) {
        let patterns = patterns.iter().map(|pattern| pattern.to_ascii_lowercase());
        match words {
            ["acl", name, ..] => self.acls.entry((*name).to_owned()).or_default().extend(patterns),
            // A negated condition selects the other names.
            ["use_backend", backend, "if", condition @ ..]
                if !condition.iter().any(|word| word.starts_with('!')) =>
            {
                let named = condition.iter().filter_map(|word| self.acls.get(*word)).flatten();
                let selecting = self.backends.entry((*backend).to_owned()).or_default();
                selecting.extend(patterns.chain(named.cloned()));
            }
            _ => {}
        }
    }

    /// Whether a rule may send requests for `name` to a backend other than `default`. A pattern can be a prefix or a
    /// suffix, so it may occur anywhere in the name.
    pub(super) fn routes_elsewhere(&self, name: &str, default: &str) -> bool {
        let name = name.to_ascii_lowercase();
        let others = self.backends.iter().filter(|(backend, _)| *backend != default);
        others.flat_map(|(_, patterns)| patterns).any(|pattern| name.contains(pattern))
    }
}
