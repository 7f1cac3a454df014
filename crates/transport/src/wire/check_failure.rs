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

    pub(super) fn decode(self, description: &str) -> CheckFailure {
        CheckFailure {
            checks: self.checks.iter().take(MAX_CHECKS).map(|name| sanitize_text(name)).collect(),
            is_unrunnable: self.unrunnable,
            description: sanitize_text(description),
        }
    }
}
