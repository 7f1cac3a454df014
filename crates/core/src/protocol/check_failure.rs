//! Why a node's fatal checks fail, as its peers and its status need to know it.

use std::sync::Arc;

/// The failing fatal checks of one node in one group.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct CheckFailure {
    /// The names of the checks, including built-in ones.
    pub checks: Vec<Arc<str>>,
    /// Whether a check fails because its program cannot be started, which reveals nothing about the load balancer.
    pub is_unrunnable: bool,
    /// The checks with their reasons, for people. Long text is truncated.
    pub description: Arc<str>,
}

impl CheckFailure {
    /// The failing built-in check. One is reported only while no configured check fails.
    pub(crate) fn built_in(&self) -> Option<BuiltInCheck> {
        let all =
            [BuiltInCheck::Interface, BuiltInCheck::Kernel, BuiltInCheck::Claim, BuiltInCheck::Lvs];
        all.into_iter().find(|check| self.includes(check.name()))
    }

    pub(crate) fn includes(&self, check: &str) -> bool {
        self.checks.iter().any(|name| **name == *check)
    }
}

/// A fatal check that vipward runs without configuration (rule: ability).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum BuiltInCheck {
    Interface,
    Kernel,
    Claim,
    Lvs,
}

impl BuiltInCheck {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Interface => "vip-interface",
            Self::Kernel => "vip-kernel",
            Self::Claim => "vip-claim",
            Self::Lvs => "vip-lvs",
        }
    }

    pub(crate) fn failure(self, reason: &str) -> CheckFailure {
        CheckFailure {
            checks: vec![self.name().into()],
            is_unrunnable: false,
            description: format!("{} ({reason})", self.name()).into(),
        }
    }
}
