//! Decides how often the site is requested: slowly while all is well, and quickly to confirm a failure or to measure a move.

use std::time::Duration;

use super::Node;
use crate::election::group::Group;
use crate::protocol::comparison::CheckReport;
use crate::protocol::response::Pace;
use crate::protocol::types::Timestamp;

/// How long the requests stay quick after their reason has ended.
const QUICK_PERIOD: Duration = Duration::from_secs(30);

impl Node {
    /// The rate for the checks and probes with `interval = "auto"`, as of the last step.
    #[must_use]
    pub fn pace(&self) -> Pace {
        let shared = &self.shared;
        if shared.now < self.quick_until {
            Pace::Quick
        } else if self
            .groups
            .iter()
            .any(|group| self.master(group, shared.now) == Some(shared.config.me))
        {
            Pace::Master
        } else {
            Pace::Idle
        }
    }

    pub(super) fn update_pace(&mut self, now: Timestamp) {
        if self.shared.drill.is_some()
            || self.shared.has_new_pool_dispute()
            || self.groups.iter().any(|group| self.is_unsettled(group, now))
        {
            self.quick_until = now + QUICK_PERIOD;
        }
    }

    /// Whether the group is moving, or a request for its site has just failed on any node.
    fn is_unsettled(&self, group: &Group, now: Timestamp) -> bool {
        let shared = &self.shared;
        let fails_check = |node| {
            group.comparison_of(shared, node).checks.iter().any(CheckReport::may_have_failed)
        };

        self.master(group, now).is_none_or(|master| !self.has_addresses(group, master))
            || group.standbys(shared, None).any(fails_check)
            || shared.probe_reports(group.id).any(|(_, report)| report.status().is_none())
    }
}
