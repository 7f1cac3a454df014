//! Handles the requests of the admin API.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::sleep;
use vipward_admin::api::{
    self, CheckFinding, CheckReport, DaemonHandle, EventQuery, EventSource, ExplainDocument,
    FindingSeverity, MetricsSource, StatusContext, StatusDocument,
};
use vipward_admin::journal::{Journal, JournalQuery, parse_since};
use vipward_admin::names::Names;
use vipward_aws::arbiter::Arbiter;
use vipward_aws::ec2::Ec2;
use vipward_cloud::AddressProvider;
use vipward_config::Config;
use vipward_core::{CheckEffect, CheckId, NodeId, Status, Timestamp};
use vipward_host::checks::{FailureReasons, expiry_time};
use vipward_host::consistency::{ConsistencyChecker, DiffReader};
use vipward_host::kernel::AnnouncedAddresses;
use vipward_host::lvs;
use vipward_host::seamless::BridgeStatus;
use vipward_manifest::DiffDocument;
use vipward_manifest::Locator;
use vipward_sys::clock;
use vipward_transport::{self as transport, Stats};

use super::core_query::query_core;
use super::journals::Journals;
use super::status_feed;
use crate::daemon::cloud::providers::Cloud;
use crate::daemon::heartbeat::event_loop::CoreRequest;
use crate::daemon::host::bridge;
use crate::daemon::host::facts::has_private_configuration;
use crate::daemon::host::monitoring::HostMetrics;
use crate::daemon::host::network_watch;
use crate::daemon::lvs::directors::Directors;
use crate::daemon::lvs::status;
use crate::daemon::peers::queries::LinkPeers;
use crate::daemon::site::certificate_watch::RELOAD_OVERLAP;
use crate::daemon::site::discovery;
use crate::daemon::site::vip_probe;
use crate::daemon::telemetry::gauges::Gauges;
use crate::drill::Archive;
use crate::site;

/// How long an unreachable peer has to respond, and how long the arbiter client has to become ready.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of queued admin requests.
const REQUEST_CAPACITY: usize = 64;

/// Handles admin requests by querying the core and the subsystems.
pub(crate) struct AdminHandler {
    pub(crate) me: NodeId,
    pub(crate) config: watch::Receiver<Arc<Config>>,
    /// The path of `vipward.toml`.
    pub(crate) config_path: PathBuf,
    pub(crate) core: mpsc::Sender<CoreRequest>,
    pub(crate) reloads: mpsc::Sender<api::ReloadRequest>,
    pub(crate) names: watch::Receiver<Arc<Names>>,
    pub(crate) stats: Arc<Stats>,
    pub(crate) cloud: Cloud,
    pub(crate) arbiter: Option<Arbiter>,
    pub(crate) reasons: FailureReasons,
    pub(crate) journals: Arc<Journals>,
    pub(crate) consistency: ConsistencyChecker<LinkPeers>,
    pub(crate) input_refresh: crate::daemon::site::input_watch::InputRefresh,
    pub(crate) lvs: watch::Receiver<Option<Arc<lvs::LvsStatus>>>,
    pub(crate) directors: Directors,
    pub(crate) signals: HostMetrics,
    pub(crate) drills: Archive,
    pub(crate) member: bool,
    pub(crate) probes: watch::Receiver<vip_probe::ProbeResults>,
    pub(crate) bridge: watch::Receiver<BridgeStatus>,
    pub(crate) survey: crate::daemon::site::certificate_watch::SurveyProgress,
    pub(crate) facts: crate::daemon::site::facts::FactProgress,
    pub(crate) loan: super::divert::Loan,
    pub(crate) running_sync: tokio::sync::Mutex<Option<super::sync::RunningSync>>,
    /// When the last preflight ended.
    pub(crate) preflight_at: Mutex<Option<Timestamp>>,
    /// A change runs each health check ahead of its interval.
    pub(crate) run_checks: watch::Sender<()>,
    pub(crate) stored_warnings: super::warnings::StoredWarnings,
    pub(crate) network: crate::daemon::host::network_watch::NetworkWatch,
    pub(crate) unloaded_file: Mutex<Option<crate::daemon::reload::unloaded_file::UnloadedFile>>,
    pub(crate) loads: Arc<tokio::sync::Mutex<vipward_manifest::LoadTracker>>,
}

impl AdminHandler {
    /// Returns whether the event loop is responding.
    pub(crate) async fn is_alive(&self) -> bool {
        self.status().await.is_some()
    }

    /// Applies new nodes, keys and timeouts to the links. Returns false if the daemon is stopping.
    pub(crate) async fn set_links(&self, settings: transport::Settings) -> bool {
        self.core.send(CoreRequest::Links(Box::new(settings))).await.is_ok()
    }

    /// Applies new layer 2 VIPs, and waits until this and all earlier requests are done. Returns false if the daemon is
    /// stopping.
    pub(crate) async fn set_announced(&self, addresses: AnnouncedAddresses) -> bool {
        let (reply, done) = oneshot::channel();
        self.core.send(CoreRequest::Announced(addresses, reply)).await.is_ok() && done.await.is_ok()
    }

    /// Returns the core's reasons for rejecting `config` now, or `None` if the daemon is stopping.
    pub(crate) async fn refusals(&self, config: Arc<vipward_core::Config>) -> Option<Vec<String>> {
        let (reply, refusals) = oneshot::channel();
        self.core.send(CoreRequest::Refusals(config, reply)).await.ok()?;
        refusals.await.ok()
    }

    /// Records that a preflight check has just finished.
    pub(crate) fn preflight_ended(&self) {
        *self.preflight_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(clock::now());
        self.network.wake.notify_one();
    }

    pub(crate) async fn status(&self) -> Option<Status> {
        query_core(&self.core, CoreRequest::Status).await.ok()
    }

    pub(crate) async fn document(&self) -> Option<StatusDocument> {
        let status = self.status().await?;
        let names = Arc::clone(&self.names.borrow());
        let preflight_at = *self.preflight_at.lock().unwrap_or_else(PoisonError::into_inner);
        let notes = self.cloud.provider().preflight_notes();

        let config = Arc::clone(&self.config.borrow());
        let (lvs, bridge) = (self.lvs.borrow().clone(), self.bridge.borrow().clone());
        let mut bridges = bridge::documents(&bridge, status.at);
        bridge::exclude_misbound(&mut bridges, &config, &notes.misbound);

        let mut document = StatusDocument::new(
            &status,
            &StatusContext {
                names: &names,
                wall: jiff::Timestamp::now(),
                round_trip: &|peer, link| self.stats.last_round_trip(peer, link),
                check_reason: &|check| self.reasons.get(check),
                check_runs: &|check| self.reasons.is_runnable(check),
                preflight_checked_ago: preflight_at.map(|at| clock::now().since(at)),
                warnings: &self.warnings(&status),
                is_simulated: self.cloud.provider().ec2().is_some_and(Ec2::is_simulated),
                lvs: lvs.as_deref().map(|view| {
                    // A former master's table still has the connections that the move has ended.
                    let group = status.groups.iter().find(|group| Some(group.group) == view.group);
                    let master = group.and_then(|group| group.master);
                    let on_master =
                        master.and_then(|master| self.directors.drained_servers(master));
                    status::document(view, on_master.as_ref())
                }),
                bridges,
                drains: bridge::drains(&bridge),
            },
        );

        document.ignored_facts.clone_from(&config.ignored_facts);
        document.needed = super::departure::own_need(&status, &names);
        for group in &mut document.groups {
            let configured = config.groups.iter().find(|configured| configured.name == group.name);
            group.drain_s = configured
                .and_then(|configured| Some(configured.seamless.as_ref()?.drain.as_secs()));
            group.probe = vip_probe::current(&self.probes.borrow(), &config, &group.name);
        }

        for (id, check) in (0..=u8::MAX).map(CheckId).zip(&mut document.checks) {
            check.certificate_expires = self.reasons.certificate(id).map(expiry_time);
            let Some(run) = self.reasons.last_run(id) else { continue };
            check.fatal = run.effect == CheckEffect::Fatal;
            check.comparative = run.effect == CheckEffect::Comparative;
            let age = run.passed_at.map(|at| clock::now().since(at).as_millis());
            check.passed_ms_ago = age.and_then(|millis| millis.try_into().ok());
        }

        Some(document)
    }

    async fn explain(&self, group: Option<&str>) -> Result<ExplainDocument, String> {
        let names = Arc::clone(&self.names.borrow());

        let group = match group {
            Some(name) => names
                .group_named(name)
                .ok_or_else(|| format!("no group is named {name:?}; see `sudo vipward status`"))?,
            // The default is the least healthy group.
            None => {
                let status = query_core(&self.core, CoreRequest::Status).await;
                let status = status.map_err(|error| error.to_string())?;
                status.verdict.first().map(|worst| worst.group).ok_or("there is no group")?
            }
        };

        let explanation = query_core(&self.core, |reply| CoreRequest::Explain(group, reply)).await;
        let explanation = explanation.map_err(|error| error.to_string())?;
        let explanation = explanation.ok_or("there is no such group")?;

        let interval = self.status().await.and_then(|status| self.interval_is_off(&status));
        Ok(ExplainDocument::new(&explanation, &names, interval))
    }

    /// Returns the merged journal lines of all nodes.
    async fn all_journals(&self, since: Option<&str>) -> Result<Vec<String>, String> {
        let since = since.map(parse_since).transpose().map_err(|error| error.to_string())?;
        let entries = self.journals.all(since.unwrap_or(jiff::Timestamp::MIN)).await;
        Ok(entries.into_iter().map(|entry| entry.line).collect())
    }

    async fn diff(&self, node: &str, is_privileged: bool) -> Result<DiffDocument, String> {
        let named = self.names.borrow().node_named(node);
        let with =
            named.ok_or_else(|| format!("no node is named {node:?}; see `sudo vipward status`"))?;

        let reader = if is_privileged {
            DiffReader::Privileged
        } else {
            let status = self.status().await;
            let mut peers = status.iter().flat_map(|status| &status.peers);
            let is_public_there =
                peers.any(|peer| peer.node == with && !peer.host_facts.has_private_configuration);
            let is_public = is_public_there && !has_private_configuration(self).await;
            DiffReader::Unprivileged { is_own_configuration_public: is_public }
        };

        tokio::select! {
            document = self.consistency.diff(with, reader) => document.map_err(|error| error.to_string()),
            () = self.wait_until_unreachable(with) => Err(format!(
                "{node} is unreachable: no link to it is up; see `sudo vipward status`, and check that node's daemon and \
                 network"
            )),
        }
    }

    /// Returns once all links to a peer are down and the peer has had [`RESPONSE_TIMEOUT`] to respond.
    async fn wait_until_unreachable(&self, of: NodeId) {
        let silent = |status: Status| {
            let peer = status.peers.into_iter().find(|peer| peer.node == of);
            peer.is_some_and(|peer| peer.links.iter().all(|(up, _)| !up))
        };
        loop {
            tokio::time::sleep(RESPONSE_TIMEOUT).await;
            if self.status().await.is_some_and(silent) {
                return;
            }
        }
    }

    async fn check(&self) -> CheckReport {
        let (findings, repair) = tokio::join!(self.check_cloud(), self.consistency.test_repair());
        let finding = |result| match result {
            Ok(message) => CheckFinding { severity: FindingSeverity::Ok, message },
            Err(message) => CheckFinding { severity: FindingSeverity::Error, message },
        };
        CheckReport { findings, repair: repair.into_iter().map(finding).collect() }
    }

    async fn check_cloud(&self) -> Vec<CheckFinding> {
        if !self.member {
            let message = "a witness makes no cloud API calls".to_owned();
            return vec![CheckFinding { severity: FindingSeverity::Ok, message }];
        }

        let problems = self.cloud.provider().preflight().await;
        if !problems.is_empty() {
            self.cloud.request_preflight(); // The daemon's last result may be outdated.
        }
        let mut findings = self.cloud.provider().preflight_findings(problems);
        let config = Arc::clone(&self.config.borrow());
        findings.extend(self.cloud.provider().fencing_findings(&config).await);

        let found = self.cloud.provider().discover().await.into_iter();
        findings
            .extend(found.map(|message| CheckFinding { severity: FindingSeverity::Ok, message }));

        let status = self.status().await;
        if let Some(arbiter) = &self.arbiter {
            let budget = status.as_ref().and_then(|status| status.arbiter_write_budget);
            findings
                .extend(crate::daemon::arbiter_findings(arbiter, budget, RESPONSE_TIMEOUT).await);
        }

        findings.extend(status.and_then(|status| self.interval_finding(&status)));
        findings.extend(bridge::findings(&self.bridge.borrow()));
        network_watch::examine(self, &config).await;
        findings
    }

    /// Tests this node's own load balancer for `vipward wait`, and updates the warnings about it.
    async fn test_site(&self) -> Vec<CheckFinding> {
        let config = Arc::clone(&self.config.borrow());
        let survey = self.survey.await_current(self).shared();
        let requests = async {
            let (mut findings, (facts, added_names), checks, ()) = tokio::join!(
                site::probe::findings(&config, self.me),
                self.facts.findings(&config),
                self.repeat_comparative_checks(&config),
                sleep(RELOAD_OVERLAP)
            );
            if !self.may_test_names_during_survey().await {
                survey.clone().await;
            }
            findings.extend(self.test_names(&config, &added_names).await);
            (findings, facts, checks)
        };

        let ((mut findings, facts, checks), certificates) = tokio::join!(requests, survey.clone());
        findings.extend(facts.into_iter().chain(checks));
        findings.extend(site::probe::untested_warning(&config, self.me));
        findings.extend(certificates);

        let (failures, severity) = (self.failures_of_change().await, FindingSeverity::Error);
        findings.extend(failures.into_iter().map(|message| CheckFinding { severity, message }));

        discovery::review_requests(self, &config).await;
        findings
    }

    async fn answer(&self, ask: api::AdminRequest) {
        // Sending a reply fails only if the caller has stopped waiting, which is harmless.
        match ask {
            api::AdminRequest::Status { has_details, reply } => {
                if let Some(mut document) = self.document().await {
                    if has_details {
                        self.add_details(&mut document);
                    }
                    let _ = reply.send(document);
                }
            }
            api::AdminRequest::Command { order, by, reply } => {
                let _ = reply.send(self.order(order, &by).await);
            }
            api::AdminRequest::Divert { command, by, reply } => {
                let outcome = self.divert(command, &by).await;
                let has_joined = command.start && outcome.as_ref().is_ok_and(|it| it.is_done);
                // A caller that has given up would never end its share.
                if reply.send(outcome).is_err() && has_joined {
                    let _ = self.divert(api::DivertCommand::default(), &by).await;
                }
            }
            api::AdminRequest::Reload(request) => {
                // If the queue is full, the request is dropped and the caller gets an error.
                let _ = self.reloads.try_send(request);
            }
            api::AdminRequest::Explain { group, reply } => {
                let _ = reply.send(self.explain(group.as_deref()).await);
            }
            api::AdminRequest::Journals { since, reply } => {
                let _ = reply.send(self.all_journals(since.as_deref()).await);
            }
            api::AdminRequest::Moves { reply } => {
                let _ = reply.send(self.journals.moves().await);
            }
            api::AdminRequest::Drills { reply } => {
                if let Ok(reports) = serde_json::value::to_raw_value(&self.reports().await) {
                    let _ = reply.send(reports);
                }
            }
            api::AdminRequest::Signals { reply } => {
                let _ = reply.send(self.signals().await);
            }
            api::AdminRequest::Tuning { reply } => {
                if let Some(document) = self.tuning().await {
                    let _ = reply.send(document);
                }
            }
            api::AdminRequest::Diff { node, is_privileged, reply } => {
                let _ = reply.send(self.diff(&node, is_privileged).await);
            }
            api::AdminRequest::Sync { request, by, reply } => {
                let _ = reply.send(self.sync(request, by).await);
            }
            api::AdminRequest::Unloaded { reply } => {
                if let Ok(manifest) = self.consistency.current_manifest().await {
                    let paths = manifest.unapplied().filter_map(|name| name.path());
                    let files = paths.map(str::to_owned).collect();
                    let applied = self.consistency.applied();
                    let _ = reply.send(api::UnloadedDocument {
                        pid_file: applied.as_ref().and_then(Locator::pid_file).map(Into::into),
                        container_mount: applied.as_ref().and_then(Locator::mount).map(Into::into),
                        files,
                    });
                }
            }
            api::AdminRequest::LocalProbes { runs_all_tests: false, reply } => {
                let config = Arc::clone(&self.config.borrow());
                let _ = reply.send(site::probe::findings(&config, self.me).await);
            }
            api::AdminRequest::LocalProbes { runs_all_tests: true, reply } => {
                let _ = reply.send(self.test_site().await);
            }
            api::AdminRequest::Check { reply } => {
                let _ = reply.send(self.check().await);
            }
        }
    }
}

/// Returns the admin API's handle to the daemon, and the task that serves it.
pub(crate) fn handle(
    handler: Arc<AdminHandler>,
    journal: Journal,
    gauges: Arc<Gauges>,
) -> (DaemonHandle, impl Future<Output = ()> + Send) {
    let (asks, mut questions) = mpsc::channel(REQUEST_CAPACITY);

    let live = watch::Sender::new(Arc::from(""));
    let watched = Arc::new(Notify::new());
    let showing = status_feed::publish(
        Arc::clone(&handler),
        journal.clone(),
        live.clone(),
        Arc::clone(&watched),
    );

    let events: EventSource = Arc::new(move |query| {
        let EventQuery { since, after, last, follow } = query.clone();
        // An invalid cursor is ignored.
        let after = after.and_then(|after| after.parse().ok());
        let query = JournalQuery { since, after, last, follow };
        journal.stream(&query).map_err(Into::into)
    });
    let metrics: MetricsSource = Arc::new(move || Box::pin(Arc::clone(&gauges).render()));

    let answering = async move {
        while let Some(ask) = questions.recv().await {
            let handler = Arc::clone(&handler);
            // One task per request, so that a slow switchover does not delay a status query.
            tokio::spawn(async move { handler.answer(ask).await });
        }
    };

    let both = async move {
        tokio::join!(answering, showing);
    };
    (DaemonHandle { requests: asks, events, metrics, live, subscriber_added: watched }, both)
}
