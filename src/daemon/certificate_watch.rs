//! Surveys the load balancer's certificates periodically, and after a reload, which may have replaced them.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use vipward_config::Check;
use vipward_core::CertificateState;
use vipward_discovery::{Balancer, Listener};
use vipward_manifest::Load;
use vipward_sys::clock;

use super::admin_handler::AdminHandler;
use super::site_watch::{EXAMINATION_INTERVAL, POLL_INTERVAL, is_running, latest_load};
use crate::site;
use crate::site::certificates::{self, Survey};

/// The load balancer may log each aborted handshake.
const SURVEY_INTERVAL: Duration = Duration::from_secs(600);
const REDISCOVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// The status mentions a survey only if its results are unknown for so long.
const NOTABLE_DURATION: Duration = Duration::from_secs(60);

/// Everything whose change outdates a survey.
#[derive(PartialEq)]
struct Subject {
    listeners: Vec<Listener>,
    checks: Vec<Check>,
    load: Option<Load>,
}

/// The task that runs the surveys.
pub(super) struct CertificateWatch {
    pub(super) handler: Arc<AdminHandler>,
    /// Signals each new description of the load balancer.
    pub(super) discovered: Arc<Notify>,
    pub(super) latest: watch::Sender<Option<Survey>>,
}

impl CertificateWatch {
    pub(super) async fn run(self) {
        let (mut examined, mut due) = (None, clock::now());
        loop {
            let is_due =
                |(_, subject): (_, Subject)| Some(subject) != examined || clock::now() >= due;
            if self.subject().await.is_some_and(is_due) {
                // A reload may also have added a limit, which the survey must respect.
                self.handler.reasons.rediscovery().request(REDISCOVERY_TIMEOUT).await;

                if let Some((balancer, subject)) = self.subject().await {
                    let has_changed = examined.as_ref() != Some(&subject);
                    let survey = self.survey(balancer, &subject, has_changed).await;
                    (examined, due) =
                        (Some(subject), clock::now() + interval(&survey, has_changed));

                    self.set_warnings(survey.unmonitored.clone());
                    self.latest.send_replace(Some(survey));
                }
            }
            let _ = timeout(POLL_INTERVAL, self.discovered.notified()).await;
        }
    }

    /// Returns `None` unless the load balancer is running.
    async fn subject(&self) -> Option<(Arc<Balancer>, Subject)> {
        let balancer = self.handler.reasons.balancer().filter(|balancer| is_running(balancer))?;
        let config = Arc::clone(&self.handler.config.borrow());

        let subject = Subject {
            listeners: balancer.all_listeners().cloned().collect(),
            checks: config.checks_of(self.handler.me).cloned().collect(),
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
                sleep(POLL_INTERVAL).await;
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

        survey.omit_host("localhost");
        survey.omit_host(&rustix::system::uname().nodename().to_string_lossy());
        if let Some(node) = config.nodes.get(me.index()) {
            survey.omit_host(&node.name);
        }
        survey
    }

    async fn is_current(&self, subject: &Subject) -> bool {
        self.subject().await.is_some_and(|(_, current)| current == *subject)
    }

    fn withdraw_results(&self, duration: Duration) {
        self.latest.send_modify(|latest| latest.iter_mut().for_each(Survey::withdraw_results));

        if duration >= NOTABLE_DURATION {
            self.set_warnings(vec![format!(
                "the certificates are not compared until their survey has ended; it takes {} min or more, because HAProxy \
                 counts each client's connections (docs/certificates.md)",
                duration.as_secs() / 60
            )]);
        }
    }

    fn set_warnings(&self, warnings: Vec<String>) {
        self.handler.site_warnings.lock().unwrap_or_else(PoisonError::into_inner).certificates =
            warnings;
    }
}

/// The time until the next survey.
fn interval(survey: &Survey, has_changed: bool) -> Duration {
    // Just after a reload, an old worker may have responded.
    let is_unconfirmed =
        has_changed && survey.results.values().any(|result| *result != CertificateState::Valid);
    let is_overdue = !survey.expiring.is_empty() || !survey.expiring_with_check.is_empty();

    if is_overdue || is_unconfirmed || survey.has_silent_listener {
        EXAMINATION_INTERVAL
    } else {
        SURVEY_INTERVAL
    }
}
