//! Tests a standby's change at once, so that neither `vipward wait` nor a trial with clients relies on older results.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use vipward_admin::api::{CheckFinding, FindingSeverity};
use vipward_config::Config;
use vipward_core::{ChangedSide, CheckEffect, CheckId, RoleName, Status};
use vipward_sys::clock;

use super::certificate_watch::RELOAD_OVERLAP;
use super::discovery::{is_running, latest_load};
use crate::daemon::admin::handler::AdminHandler;
use crate::site;

/// Allows for a check's turn on a listener that counts connections.
const RUN_TIMEOUT: Duration = Duration::from_secs(4);
/// Allows for a slow page that is still open, and then for a new request.
const SITE_TIMEOUT: Duration = Duration::from_secs(12);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl AdminHandler {
    /// Waits until the master can know this node's results since its last reload. Fails if a weighted check does.
    pub(crate) async fn prepare_trial(&self) -> Result<(), String> {
        if !self.status().await.is_some_and(|status| is_standby(&status)) {
            return Ok(());
        }

        // `systemctl reload` returns before the load balancer has reloaded.
        sleep(RELOAD_OVERLAP).await;
        self.survey.await_current(self).await;
        self.consistency.refresh().await;

        let failure = self.failures_of_change().await.into_iter().next();
        failure.map_or(Ok(()), |failure| Err(format!("{failure}; correct or undo the change")))
    }

    /// Runs the comparative checks ahead of their interval. Reports those that have not finished in time.
    pub(crate) async fn repeat_comparative_checks(&self, config: &Config) -> Vec<CheckFinding> {
        let checks = (0..=u8::MAX).map(CheckId).zip(config.checks_of(self.me));
        let comparative: Vec<_> =
            checks.filter(|(_, check)| check.effect == CheckEffect::Comparative).collect();

        // A failed run has no time of passing, and the status shows its reason.
        let asked = clock::now();
        let is_outdated = |id| {
            self.reasons.last_run(id).and_then(|run| run.passed_at).is_some_and(|at| at < asked)
        };
        let runs = async {
            while comparative.iter().any(|(id, _)| is_outdated(*id)) {
                sleep(POLL_INTERVAL).await;
            }
        };
        self.run_checks.send_replace(());
        let _ = timeout(SITE_TIMEOUT, runs).await;

        let outdated = comparative.iter().filter(|(id, _)| is_outdated(*id));
        let findings = outdated.map(|(_, check)| CheckFinding {
            severity: FindingSeverity::Error,
            message: format!(
                "check {} has not finished a run since this command started",
                check.name
            ),
        });
        findings.collect()
    }

    /// Whether the load balancer has been described since its last reload, and has no limit that both tests together
    /// could exceed.
    pub(crate) async fn may_test_names_during_survey(&self) -> bool {
        let Some(loaded) = self.facts.loaded.borrow().clone() else { return false };
        let has_limits = loaded
            .balancer
            .all_listeners()
            .any(|listener| listener.frontend.has_limits() || listener.frontend.counts_connections);
        !has_limits && is_running(&loaded.balancer) && loaded.load == latest_load(self).await
    }

    /// Requests each server name of the groups for which this node is a standby. The last reload has `added` some.
    pub(crate) async fn test_names(
        &self,
        config: &Config,
        added: &BTreeSet<String>,
    ) -> Vec<CheckFinding> {
        let Some((status, balancer)) = self.status().await.zip(self.reasons.balancer()) else {
            return Vec::new();
        };

        let standby_groups = status.groups.iter().filter(|group| group.role == RoleName::Backup);
        let masters: Vec<_> =
            standby_groups.filter_map(|group| Some((group.group.index(), group.master?))).collect();
        site::names::findings(config, self.me, balancer, &masters, added).await
    }

    /// Runs the weighted checks, if this standby has a change and the master passes them. They may be the only ones that
    /// test a port, and their interval is often long.
    pub(crate) async fn failures_of_change(&self) -> Vec<String> {
        if !self.status().await.is_some_and(|status| has_change_to_test(&status)) {
            return Vec::new();
        }

        let config = self.config.borrow().clone();
        let checks = (0..=u8::MAX).map(CheckId).zip(config.checks_of(self.me));
        let weighted: Vec<_> =
            checks.filter(|(_, check)| matches!(check.effect, CheckEffect::Weight(_))).collect();

        let asked = clock::now();
        let has_passed =
            |id| self.reasons.last_run(id).and_then(|run| run.passed_at) >= Some(asked);
        self.run_checks.send_replace(());
        let runs = async {
            while !weighted.iter().all(|(id, _)| has_passed(*id)) {
                sleep(POLL_INTERVAL).await;
            }
        };
        let _ = timeout(RUN_TIMEOUT, runs).await;

        let node = self.names.borrow().my_name().to_owned();
        let failures = weighted.iter().filter_map(|(id, check)| {
            Some(format!(
                "check {} on {node} failed: {}",
                check.name,
                self.reasons.describe(*id)?.full()
            ))
        });
        failures.collect()
    }
}

fn is_standby(status: &Status) -> bool {
    status.groups.iter().any(|group| group.role == RoleName::Backup)
}

fn has_change_to_test(status: &Status) -> bool {
    is_standby(status)
        && status.changed.is_some_and(|side| side != ChangedSide::Master)
        && status.groups.iter().all(|group| !group.is_master_weakened)
}
