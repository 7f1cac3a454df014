//! Decides whether established connections should leave this node (rule: eviction).
//!
//! A reset cannot be undone, and it also hits the clients of healthy sites. It therefore needs a failure that has outlasted
//! any restart.

use std::time::Duration;

use vipward_faults::fault;

use crate::cluster::health;
use crate::cluster::shared::Shared;
use crate::election::group::Group;
use crate::protocol::facts::Fact;
use crate::protocol::status::EvictionScope;
use crate::protocol::types::CheckId;

/// How long a check or a pool must fail before connections are reset. After a deploy, nginx avoids the restarted backends
/// for its `fail_timeout`, which is 10 s by default.
const EVICTION_DELAY: Duration = Duration::from_secs(15);

impl Group {
    pub(super) fn eviction(&self, shared: &Shared) -> Option<EvictionScope> {
        if health::fatal_failure(&shared.config, &shared.checks, self.id).is_some() {
            return Some(EvictionScope::AllPorts);
        }
        if let Some(check) = self.evicting_check(shared) {
            return Some(EvictionScope::Site(Some(check)));
        }
        self.has_evicting_pool(shared).then_some(EvictionScope::Site(None))
    }

    /// The comparative check that has failed for so long that established connections should leave too.
    #[fault(DeployEvicts: delay = Duration::ZERO)]
    pub(super) fn evicting_check(&self, shared: &Shared) -> Option<CheckId> {
        if !self.diverts_for_check(shared) || self.is_regaining_pools(shared) {
            return None;
        }
        let failure = self.comparison.failure()?;
        let delay = EVICTION_DELAY;

        let mut checks = shared.config.checks.iter().zip(&shared.checks);
        let index = checks.position(|(config, check)| {
            failure.includes(&config.name) && check.runs.failure_duration() >= delay
        })?;
        index.try_into().ok().map(CheckId)
    }

    /// Whether this node has given up the group, and still lacks a pool that justifies that.
    #[fault(LostPoolKeepsClients = false)]
    #[fault(BriefLossEvicts: delay = Duration::ZERO)]
    fn has_evicting_pool(&self, shared: &Shared) -> bool {
        let delay = EVICTION_DELAY;
        let is_lasting = |pool: &Fact| {
            shared.facts.justifies_move(pool, self.is_site_failing(shared))
                && shared.facts.failure_duration(pool, shared.now) >= delay
        };
        shared.lost_facts(self.id).iter().any(is_lasting) && self.has_yielded_by_comparison(shared)
    }
}
