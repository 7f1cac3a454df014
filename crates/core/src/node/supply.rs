//! Decides which node may try a new GET, and adopts the checks that the daemon supplies (rule: supplied check).

use std::sync::Arc;

use super::Node;
use crate::cluster::health::after_reload;
use crate::election::group::Group;
use crate::protocol::config::{CheckConfig, Config};
use crate::protocol::supply::{SupplyView, TrialScope};
use crate::protocol::types::{NodeId, Timestamp};

impl Node {
    /// Replaces the list of checks. Unlike a reload, this retries no failed operation.
    pub(super) fn on_checks(&mut self, now: Timestamp, checks: Vec<CheckConfig>) {
        let shared = &mut self.shared;
        let config = Config { checks, ..Config::clone(&shared.config) };

        shared.checks = after_reload(&shared.config, &shared.checks, &config, now);
        shared.config = Arc::new(config);
        shared.beat_now = true;
    }

    pub(super) fn supply_view(&self, group: &Group, now: Timestamp) -> SupplyView {
        let shared = &self.shared;
        let reports = group.standbys(shared, None).map(|node| group.comparison_of(shared, node));
        let running = reports.flat_map(|report| report.checks).map(|check| check.name).collect();

        let trial_scope = if !self.may_have_clients(now) {
            TrialScope::AnyRoute
        } else if group.standbys(shared, None).all(|node| self.is_any_master(node, now)) {
            TrialScope::HarmlessRoutes
        } else {
            TrialScope::NoRoute
        };
        SupplyView { running, trial_scope }
    }

    /// Without a master, any node may have the VIPs, as on a site that predates the cluster.
    fn may_have_clients(&self, now: Timestamp) -> bool {
        let (shared, me) = (&self.shared, self.shared.config.me);
        let mut groups =
            self.groups.iter().filter(|group| shared.config.priority(group.id, me).is_some());

        groups.any(|group| {
            let master = group.current_master(shared, now);
            master.is_none_or(|master| master == me || !self.has_addresses(group, master))
        })
    }

    fn is_any_master(&self, node: NodeId, now: Timestamp) -> bool {
        self.groups.iter().any(|group| group.current_master(&self.shared, now) == Some(node))
    }
}
