//! Surveys the load balancer's certificates periodically, and after a reload, which may have replaced them.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout, timeout_at};
use vipward_admin::api::{CheckFinding, FindingSeverity};
use vipward_config::Check;
use vipward_core::{Timestamp, WarningName};
use vipward_discovery::{Balancer, Listener};
use vipward_manifest::Load;
use vipward_sys::clock;
use vipward_sys::tick;

use super::certificate_change::CertificateChange;
use super::discovery::{EXAMINATION_INTERVAL, POLL_INTERVAL, is_running, latest_load};
use crate::daemon::admin::handler::AdminHandler;
use crate::daemon::admin::warnings::Examination;
use crate::daemon::host::facts;
use crate::site;
use crate::site::certificates::{self, Survey};

/// The load balancer may log each aborted handshake.
const SURVEY_INTERVAL: Duration = Duration::from_secs(600);
const REDISCOVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// A survey that takes so long is mentioned by the status and by `vipward wait`, which does not await it.
const NOTABLE_DURATION: Duration = Duration::from_secs(60);
/// After a reload, nginx's previous workers accept connections for about 100 ms.
pub(crate) const RELOAD_OVERLAP: Duration = Duration::from_millis(500);
/// How long one request of `vipward wait` waits for a survey.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A bad result counts only once a peer has received it, and has reported a better one.
const EXCHANGE_HEARTBEATS: u32 = 4;

/// Lets `vipward wait` await a survey that began after the last reload.
#[derive(Default)]
pub(crate) struct SurveyProgress {
    finished: watch::Sender<Option<FinishedSurvey>>,
    /// Signals a reason to look for a change, such as a new description of the load balancer.
    pub(crate) wake: Arc<Notify>,
}

#[derive(Clone)]
struct FinishedSurvey {
    began: Timestamp,
    ended: Timestamp,
    /// The load balancer's latest start or reload when the survey began.
    load: Option<Load>,
    /// Which certificates that reload has made worse.
    problem: Option<String>,
}

impl SurveyProgress {
    /// Awaits a short survey, and returns an error if it does not end in time, or if the last reload has made a
    /// certificate worse. A long survey is only a warning.
    pub(crate) async fn await_current(&self, handler: &AdminHandler) -> Option<CheckFinding> {
        let asked = clock::now();
        if !handler.reasons.balancer().is_some_and(|balancer| is_running(&balancer)) {
            // The load balancer may have been restarted since its last description.
            handler.reasons.rediscovery().request(REQUEST_TIMEOUT).await;
        }
        let balancer = handler.reasons.balancer().filter(|balancer| is_running(balancer))?;

        let latest = latest_load(handler).await;
        let mut finished = self.finished.subscribe();
        let is_current = |survey: &Option<FinishedSurvey>| {
            survey.as_ref().is_some_and(|survey| survey.load == latest || survey.began >= asked)
        };
        self.wake.notify_one();

        // While `finished` is borrowed, no survey can end and have its warnings overwritten.
        {
            let last = finished.borrow();
            if !is_current(&last)
                && let Some(warning) = long_survey_warning(certificates::paced_duration(&balancer))
            {
                set_warnings(handler, &[warning]);
                return None;
            }
        }

        let current = finished.wait_for(is_current);
        let survey =
            timeout(REQUEST_TIMEOUT, current).await.ok().and_then(|found| found.ok()?.clone());
        let Some(survey) = survey else {
            let message = format!(
                "the certificates of {} have not been read since its last reload, which may require a longer --timeout",
                balancer.name
            );
            return Some(CheckFinding { severity: FindingSeverity::Error, message });
        };

        let exchange = handler.config.borrow().timing.heartbeat_interval() * EXCHANGE_HEARTBEATS;
        sleep((survey.ended + facts::POLL_INTERVAL + exchange).left(clock::now())).await;
        survey.problem.map(|message| CheckFinding { severity: FindingSeverity::Error, message })
    }
}

/// Everything whose change outdates a survey.
#[derive(PartialEq)]
struct Subject {
    listeners: Vec<Listener>,
    checks: Vec<Check>,
    ignored: Vec<String>,
    load: Option<Load>,
}

/// The task that runs the surveys.
pub(crate) struct CertificateWatch {
    pub(crate) handler: Arc<AdminHandler>,
    pub(crate) latest: watch::Sender<Option<Survey>>,
}

impl CertificateWatch {
    pub(crate) async fn run(self) {
        let (mut examined, mut due) = (None, clock::now());
        let progress = &self.handler.survey;
        let mut change = CertificateChange::default();
        loop {
            let is_due =
                |(_, subject): (_, Subject)| Some(subject) != examined || clock::now() >= due;
            if self.subject().await.is_some_and(is_due) {
                let (began, load) = (clock::now(), latest_load(&self.handler).await);
                sleep(RELOAD_OVERLAP).await;
                // A reload may also have added a limit, which the survey must respect.
                self.handler.reasons.rediscovery().request(REDISCOVERY_TIMEOUT).await;

                if let Some((balancer, subject)) = self.subject().await {
                    let has_changed = examined.as_ref() != Some(&subject);
                    let survey = self.survey(balancer, &subject, has_changed).await;
                    if subject.load == load && self.is_current(&subject).await {
                        change.record(load, &survey.results);
                    }
                    // After a further reload during the pause, the survey is repeated.
                    examined = Some(subject).filter(|subject| subject.load == load);
                    due = clock::now() + self.interval(&survey, has_changed);

                    let unmonitored = survey.unmonitored.clone();
                    self.latest.send_replace(Some(survey));
                    progress.finished.send_replace(Some(FinishedSurvey {
                        began,
                        ended: clock::now(),
                        load,
                        problem: change.problem(),
                    }));
                    set_warnings(&self.handler, &unmonitored);
                }
            }
            let _ = timeout_at(tick::after(POLL_INTERVAL), progress.wake.notified()).await;
        }
    }

    /// Returns `None` unless the load balancer is running.
    async fn subject(&self) -> Option<(Arc<Balancer>, Subject)> {
        let balancer = self.handler.reasons.balancer().filter(|balancer| is_running(balancer))?;
        let config = Arc::clone(&self.handler.config.borrow());

        let subject = Subject {
            listeners: balancer.all_listeners().cloned().collect(),
            checks: config.checks_of(self.handler.me).cloned().collect(),
            ignored: config.ignored_facts.clone(),
            load: latest_load(&self.handler).await,
        };
        Some((balancer, subject))
    }

    /// A pass that takes turns can last minutes, so no result from before a change may be reported meanwhile. The pass
    /// still ends after a change, because frequent reloads would otherwise prevent any warning about expiry.
    async fn survey(
        &self,
        balancer: Arc<Balancer>,
        subject: &Subject,
        has_changed: bool,
    ) -> Survey {
        let duration = certificates::paced_duration(&balancer);
        let mut pass = std::pin::pin!(self.pass(balancer, &subject.checks));
        if duration.is_zero() {
            return pass.await;
        }

        if has_changed {
            self.withdraw_results(duration);
        }
        let change = async {
            while self.is_current(subject).await {
                tick::sleep(POLL_INTERVAL).await;
            }
        };

        let mut survey = tokio::select! {
            survey = &mut pass => survey,
            () = change => {
                self.withdraw_results(duration);
                pass.await
            }
        };
        if !self.is_current(subject).await {
            survey.withdraw_results();
        }
        survey
    }

    async fn pass(&self, balancer: Arc<Balancer>, checks: &[Check]) -> Survey {
        let (config, me) = (Arc::clone(&self.handler.config.borrow()), self.handler.me);
        let destinations: Vec<_> =
            config.groups.iter().flat_map(|group| site::destinations(&config, group, me)).collect();
        let turns = Some(self.handler.reasons.turns());
        let mut survey = certificates::survey(balancer, &destinations, checks, turns).await;

        certificates::own_host_names(&config, me).iter().for_each(|host| survey.omit_host(host));
        certificates::ignored_names(&config).for_each(|name| survey.omit_name(name));
        survey
    }

    /// The time until the next survey.
    fn interval(&self, survey: &Survey, has_changed: bool) -> Duration {
        // Just after a reload, an old worker may have responded.
        let is_unconfirmed = has_changed && survey.results.values().any(|result| result.is_bad());
        let is_overdue = !survey.expiring.is_empty() || !survey.expiring_with_check.is_empty();
        // This can be an outage, which a new certificate may end without a reload.
        let sites = certificates::of_tested_sites(&self.handler.config.borrow(), self.handler.me);
        let mut of_sites = sites.iter().filter_map(|(_, name)| survey.results.get(name));
        let fails_site = of_sites.any(|result| result.is_unusable());

        if is_overdue || is_unconfirmed || fails_site || survey.has_silent_listener {
            EXAMINATION_INTERVAL
        } else {
            SURVEY_INTERVAL
        }
    }

    async fn is_current(&self, subject: &Subject) -> bool {
        self.subject().await.is_some_and(|(_, current)| current == *subject)
    }

    fn withdraw_results(&self, duration: Duration) {
        self.latest.send_modify(|latest| latest.iter_mut().for_each(Survey::withdraw_results));

        if let Some(warning) = long_survey_warning(duration) {
            set_warnings(&self.handler, &[warning]);
        }
    }
}

fn set_warnings(handler: &AdminHandler, messages: &[String]) {
    let warnings = messages.iter().map(|message| WarningName::CertificateUnmonitored.with(message));
    handler.stored_warnings.replace(Examination::Certificates, warnings.collect());
}

fn long_survey_warning(duration: Duration) -> Option<String> {
    (duration >= NOTABLE_DURATION).then(|| {
        format!(
            "the certificates are not compared until their survey has ended; it takes {} min or more, because HAProxy \
             counts each client's connections (docs/certificates.md)",
            duration.as_secs() / 60
        )
    })
}
