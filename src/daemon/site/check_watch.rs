//! Reports problems that passing health checks do not rule out: the load balancer's certificate is about to expire,
//! or a check connects to a VIP or cannot observe its process.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use vipward_admin::telemetry::Metrics;
use vipward_config::{CheckKind, Config};
use vipward_core::{AlarmName, CheckId, Handshakes, Input, NodeId};
use vipward_host::Context;
use vipward_host::checks::{Excuse, FailureReasons, expiry_warning, targeted_vip};
use vipward_host::kernel::watch_default_routes;
use vipward_sys::tick;

use super::certificate_watch::CertificateWatch;
use crate::daemon::admin::handler::AdminHandler;
use crate::site::certificates::{self, Survey};

const RESULT_INTERVAL: Duration = Duration::from_secs(2);
const TARGET_INTERVAL: Duration = Duration::from_secs(10);

/// Starts the watchers.
pub(crate) fn spawn(context: &Context, handler: &Arc<AdminHandler>, metrics: &Metrics) {
    let config = handler.config.clone();
    let reasons = handler.reasons.clone();
    let (publish, survey) = watch::channel(None);
    let discovered = Arc::clone(&handler.survey.wake);
    let certificates = CertificateWatch { handler: Arc::clone(handler), latest: publish };
    context.spawn(certificates.run());
    context.spawn(super::facts::FactWatch::new(Arc::clone(handler), context.inputs.clone()).run());
    context.spawn(super::discovery::serve_rediscovery(Arc::clone(handler)));
    context.spawn(crate::daemon::host::facts::report(Arc::clone(handler), context.inputs.clone()));
    context.spawn(super::input_watch::watch(Arc::clone(handler), context.inputs.clone()));
    context.spawn(report_handshakes(context.inputs.clone(), survey.clone()));
    context.spawn(report_tested_sites(context.clone(), config.clone()));
    context.spawn(watch_results(context.clone(), config.clone(), reasons, survey, metrics.clone()));
    context.spawn(watch_default_routes(context.clone(), config.clone()));
    context.spawn(crate::daemon::host::network_watch::watch(
        Arc::clone(handler),
        context.inputs.clone(),
    ));
    context.spawn(super::discovery::watch(
        context.me,
        config.clone(),
        Arc::clone(handler),
        discovered,
    ));
    context.spawn(watch_targets(context.clone(), config, Arc::clone(handler)));
}

async fn report_handshakes(
    inputs: mpsc::Sender<Input>,
    mut survey: watch::Receiver<Option<Survey>>,
) {
    while survey.changed().await.is_ok() {
        let results: Handshakes =
            survey.borrow_and_update().iter().flat_map(|survey| survey.results.clone()).collect();
        // This fails only while the daemon is stopping.
        let _ = inputs.send(Input::Handshakes(results)).await;
    }
}

async fn report_tested_sites(context: Context, mut config: watch::Receiver<Arc<Config>>) {
    loop {
        let sites = certificates::of_tested_sites(&config.borrow_and_update(), context.me);
        // This fails only while the daemon is stopping.
        let _ = context.inputs.send(Input::SiteCertificates(sites)).await;
        if config.changed().await.is_err() {
            return;
        }
    }
}

async fn watch_results(
    context: Context,
    config: watch::Receiver<Arc<Config>>,
    results: FailureReasons,
    mut survey: watch::Receiver<Option<Survey>>,
    metrics: Metrics,
) {
    let mut blind = Alarm::new(AlarmName::CheckBlind, context.inputs.clone());
    let mut alarm = Alarm::new(AlarmName::ServiceCertificate, context.inputs.clone());
    let mut reported_expired = None;
    loop {
        // The expired certificates must not lag behind the survey's other results.
        tokio::select! {
            () = tick::sleep(RESULT_INTERVAL) => {}
            Ok(()) = survey.changed() => {}
        }

        let config = Arc::clone(&config.borrow());
        let expiring = survey.borrow().as_ref().map(|survey| survey.expiring.clone());
        let (mut problems, mut hidden) = (expiring.unwrap_or_default(), Vec::new());
        for (id, check) in (0..=u8::MAX).map(CheckId).zip(config.checks_of(context.me)) {
            let excuse = results.last_run(id).and_then(|run| run.excuse);
            hidden.extend(excuse.map(|excuse| describe_excuse(&check.name, excuse)));

            let Some(validity) = results.certificate(id) else { continue };
            metrics.check_certificate_expiry(&check.name, validity.time_to_expiry());
            problems.extend(expiry_warning(&format!("seen by check {}", check.name), validity));
        }

        blind.set(hidden).await;
        alarm.set(problems).await;

        let expired = expired_certificates(&config, context.me, &results, survey.borrow().as_ref());
        if expired != reported_expired {
            // This fails only while the daemon is stopping.
            let _ = context.inputs.send(Input::ExpiredCertificates(expired.clone())).await;
            reported_expired = expired;
        }
    }
}

/// The names of the expired certificates; `None` until the survey is complete, and every HTTPS check has had a run that no
/// limit has rejected.
fn expired_certificates(
    config: &Config,
    me: NodeId,
    results: &FailureReasons,
    survey: Option<&Survey>,
) -> Option<Vec<Arc<str>>> {
    let mut names = match survey {
        Some(survey) => BTreeSet::from_iter(survey.expired.clone()?),
        None if results.balancer().is_some() => return None,
        None => BTreeSet::new(),
    };

    for (id, check) in (0..=u8::MAX).map(CheckId).zip(config.checks_of(me)) {
        let CheckKind::Http { url } = &check.kind else { continue };
        let was_limited = results.last_run(id).is_some_and(|run| run.limited_at.is_some());
        match results.certificate(id) {
            Some(validity) if validity.time_to_expiry().is_zero() => {
                names.insert(certificates::name(Some(url.server_name()), url.port()));
            }
            None if url.is_https() && (was_limited || !results.has_run(id)) => return None,
            Some(_) | None => {}
        }
    }
    Some(names.into_iter().map(Arc::from).collect())
}

fn describe_excuse(check: &str, excuse: Excuse) -> String {
    match excuse {
        Excuse::HiddenProcess => format!(
            "check {check} always passes, because /proc is mounted with hidepid and its process has no readable pid \
             file in /run; add the mount's gid to SupplementaryGroups= in vipward's unit, or use a `unit` check"
        ),
        Excuse::HiddenQueues => format!(
            "check {check} always passes, because the accept queues cannot be read; run `sudo modprobe tcp_diag`, and \
             see the daemon's log"
        ),
        Excuse::BusyWorker(port) => format!(
            "check {check} still passes, but some workers are not accepting connections to port {port}; it fails unless \
             they recover within 10 s"
        ),
        Excuse::LastResort(port) => format!(
            "check {check} passes only because no other node can serve: some workers do not accept connections to port \
             {port}; reload the load balancer"
        ),
    }
}

async fn watch_targets(
    context: Context,
    config: watch::Receiver<Arc<Config>>,
    handler: Arc<AdminHandler>,
) {
    let mut alarm = Alarm::new(AlarmName::CheckTarget, context.inputs);
    loop {
        tick::sleep(TARGET_INTERVAL).await;
        let Some(status) = handler.status().await else { continue };
        let config = Arc::clone(&config.borrow());
        let addresses = status.groups.iter().flat_map(|group| &group.addresses);
        let vips: Vec<IpAddr> = addresses.filter_map(|it| it.ip).chain(config.vips()).collect();
        let mut problems = Vec::new();
        for check in config.checks_of(context.me) {
            problems.extend(targeted_vip(check, &vips).await.map(|vip| check.vip_warning(vip)));
        }
        alarm.set(problems).await;
    }
}

/// Sends the problems of one area to the core when they change.
pub(crate) struct Alarm {
    source: AlarmName,
    inputs: mpsc::Sender<Input>,
    reported: Vec<String>,
}

impl Alarm {
    pub(crate) fn new(source: AlarmName, inputs: mpsc::Sender<Input>) -> Self {
        Self { source, inputs, reported: Vec::new() }
    }

    pub(crate) async fn set(&mut self, current: Vec<String>) {
        if current != self.reported {
            let problems = current.iter().map(|problem| problem.as_str().into()).collect();
            // This fails only while the daemon is stopping.
            let _ = self.inputs.send(Input::Problems { with: self.source, problems }).await;
            self.reported = current;
        }
    }
}
