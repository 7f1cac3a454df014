//! Wire format of a node's failing fatal checks.

use serde::{Deserialize, Serialize};
use vipward_core::CheckFailure;

use super::sanitize_text;

/// Limit on the names decoded for one group.
const MAX_CHECKS: usize = 256;

/// The facts behind the description in a group's `failing`.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct WireFailure {
    checks: Vec<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    unrunnable: bool,
}

impl WireFailure {
    pub(super) fn encode(failure: &CheckFailure) -> Self {
        let checks = failure.checks.iter().map(ToString::to_string).collect();
        Self { checks, unrunnable: failure.is_unrunnable }
    }

    pub(super) fn decode(facts: Option<Self>, description: &str) -> CheckFailure {
        let description = sanitize_text(description);
        let Self { checks, unrunnable } = facts.unwrap_or_else(|| Self::parse(&description));
        let checks = checks.iter().take(MAX_CHECKS).map(|name| sanitize_text(name)).collect();
        CheckFailure { checks, is_unrunnable: unrunnable, description }
    }

    /// Release 0.3.0 and earlier send only a description, in the form `NAME (REASON) and NAME (REASON)`.
    fn parse(description: &str) -> Self {
        // A reason may itself contain the separator.
        let mut depth = 0;
        let checks = description.split(" and ").filter_map(|part| {
            let name = part.split(' ').next().filter(|_| depth == 0);
            depth = (depth + part.matches('(').count()).saturating_sub(part.matches(')').count());
            name.map(str::to_owned)
        });
        Self { checks: checks.collect(), unrunnable: description.contains("cannot be run") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_description_of_an_older_peer_is_parsed() {
        let description = "web (bad host and port (443)) and disk (/bin/df cannot be run: missing)";

        let parsed = WireFailure::decode(None, description);
        assert_eq!(
            (parsed.checks, parsed.is_unrunnable),
            (vec!["web".into(), "disk".into()], true)
        );

        let facts = WireFailure { checks: vec!["web".into()], unrunnable: false };
        let reported = WireFailure::decode(Some(facts), description);
        assert_eq!((reported.checks, reported.is_unrunnable), (vec!["web".into()], false));
    }
}
