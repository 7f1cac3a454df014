//! The checks that the daemon supplies to a group that lacks its own. They are in no file, and so in no digest.

use std::time::Duration;

use vipward_core::{CheckEffect, GroupId, SUPPLIED_PREFIX};

use crate::raw::{CHECK_INTERVAL, RawCheck};
use crate::typed::{Check, CheckKind, Config, VipProbe};
use crate::validate::DEFAULT_CHECK_TIMEOUT;

/// The entry of `site.ignore` that turns them off.
pub(crate) const IGNORE_ENTRY: &str = "supplied-checks";

impl Check {
    /// A fatal check with the default timing.
    #[must_use]
    pub fn supplied_fatal(name: &str, kind: CheckKind, groups: Vec<GroupId>) -> Self {
        Self::supplied(name, kind, CheckEffect::Fatal, DEFAULT_CHECK_TIMEOUT.0, groups)
    }

    /// A comparative check with the timing that `init` writes.
    #[must_use]
    pub fn supplied_comparative(name: &str, kind: CheckKind, groups: Vec<GroupId>) -> Self {
        let timeout = VipProbe::DEFAULT_TIMEOUT;
        Self {
            is_paced: true,
            ..Self::supplied(name, kind, CheckEffect::Comparative, timeout, groups)
        }
    }

    fn supplied(
        name: &str,
        kind: CheckKind,
        effect: CheckEffect,
        timeout: Duration,
        groups: Vec<GroupId>,
    ) -> Self {
        let RawCheck { rise, fall, .. } = RawCheck::default();
        Self {
            name: format!("{SUPPLIED_PREFIX}{name}"),
            kind,
            interval: CHECK_INTERVAL.0.max(timeout),
            is_paced: false,
            timeout,
            rise,
            fall,
            grace: None,
            effect,
            groups,
        }
    }

    /// Whether the check is the daemon's, and not the file's.
    #[must_use]
    pub fn is_supplied(&self) -> bool {
        self.name.starts_with(SUPPLIED_PREFIX)
    }
}

impl Config {
    /// Whether the daemon may supply checks. LVS checks its real servers instead.
    #[must_use]
    pub fn allows_supplied_checks(&self) -> bool {
        self.lvs.is_none() && !self.ignored_facts.iter().any(|entry| entry == IGNORE_ENTRY)
    }

    /// The file's checks that apply to `group`.
    pub fn written_checks(&self, group: GroupId) -> impl Iterator<Item = &Check> {
        let applies =
            move |check: &&Check| check.groups.is_empty() || check.groups.contains(&group);
        self.checks.iter().filter(|check| !check.is_supplied()).filter(applies)
    }

    /// The checks that the daemon has supplied.
    #[must_use]
    pub fn supplied_checks(&self) -> Vec<Check> {
        self.checks.iter().filter(|check| check.is_supplied()).cloned().collect()
    }

    /// Replaces the supplied checks. They follow the file's, which therefore keep their IDs.
    pub fn set_supplied_checks(&mut self, checks: Vec<Check>) {
        self.checks.retain(|check| !check.is_supplied());
        self.checks.extend(checks);
    }
}
