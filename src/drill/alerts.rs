//! Records the alerts that a drill triggers. Alertmanager is polled during the drill, because its API omits resolved
//! alerts.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::interval;
use tokio_util::task::AbortOnDropHandle;
use vipward_sys::http::{self, HttpTarget};
use vipward_sys::redaction::public_url;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The maximum size of a response from Alertmanager.
const MAX_RESPONSE_BYTES: usize = 4 << 20;

/// An alert that Alertmanager reported during a drill.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Alert {
    /// The alert name.
    pub name: String,
    /// When the drill first found the alert in Alertmanager.
    pub seen_at: String,
    /// `active`, or `suppressed` by a silence or another alert.
    pub state: String,
    /// The alert's receivers.
    pub receivers: Vec<String>,
}

/// The alerts and notifications that Alertmanager reported during a drill.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Alerts {
    /// The alerts that fired, with one entry for each combination of name and state.
    pub seen: Vec<Alert>,
    /// The number of notifications that Alertmanager has sent since the drill started.
    pub sent: u64,
    /// The number of notifications that Alertmanager has failed to deliver since the drill started.
    pub failed: u64,
    /// The error, if Alertmanager could not be queried.
    pub problem: Option<String>,
}

/// The first and the latest notification counters (sent, failed) of each Alertmanager.
type Counters = BTreeMap<String, ((u64, u64), (u64, u64))>;

/// Polls the Alertmanagers until it is dropped.
#[derive(Debug)]
pub(super) struct AlertPoller {
    known: Arc<Mutex<(Alerts, Counters)>>,
    _running: AbortOnDropHandle<()>,
}

impl AlertPoller {
    pub(super) fn start(managers: Vec<String>, cluster: &str) -> Self {
        let known = Arc::default();
        let running = tokio::spawn(watch(managers, cluster.to_owned(), Arc::clone(&known)));
        Self { known, _running: AbortOnDropHandle::new(running) }
    }

    pub(super) fn seen(&self) -> Alerts {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let (alerts, counters) = &*known;
        let grown = |of: fn(&(u64, u64)) -> u64| {
            counters.values().map(|(first, last)| of(last).saturating_sub(of(first))).sum()
        };
        Alerts { sent: grown(|it| it.0), failed: grown(|it| it.1), ..alerts.clone() }
    }
}

async fn watch(managers: Vec<String>, cluster: String, known: Arc<Mutex<(Alerts, Counters)>>) {
    let mut pace = interval(POLL_INTERVAL);
    let mut problems = BTreeMap::new();

    loop {
        pace.tick().await;
        for manager in &managers {
            let asked = ask(manager, &cluster).await;

            let mut known = known.lock().unwrap_or_else(PoisonError::into_inner);
            let (alerts, counters) = &mut *known;
            match asked {
                Ok((found, now)) => {
                    for alert in found {
                        if !alerts
                            .seen
                            .iter()
                            .any(|it| (&it.name, &it.state) == (&alert.name, &alert.state))
                        {
                            alerts.seen.push(alert);
                        }
                    }
                    counters.entry(manager.clone()).or_insert((now, now)).1 = now;
                    problems.remove(manager);
                }
                Err(problem) => {
                    problems.insert(manager, format!("{}: {problem}", public_url(manager)));
                }
            }

            let current: Vec<&str> = problems.values().map(String::as_str).collect();
            alerts.problem = (!current.is_empty()).then(|| current.join("; "));
        }
    }
}

async fn ask(manager: &str, cluster: &str) -> Result<(Vec<Alert>, (u64, u64)), String> {
    let filter: String =
        form_urlencoded::byte_serialize(format!("cluster={cluster:?}").as_bytes()).collect();
    let base = manager.trim_end_matches('/');
    let get = |path: String| async move {
        let target: HttpTarget = path.parse().map_err(|_| "the URL is invalid")?;
        let read =
            tokio::time::timeout(POLL_INTERVAL, http::get_text(&target, MAX_RESPONSE_BYTES)).await;
        read.map_err(|_| "request timed out".to_owned())?.map_err(|error| error.to_string())
    };

    let alerts = get(format!("{base}/api/v2/alerts?filter={filter}")).await?;
    let metrics = get(format!("{base}/metrics")).await?;
    Ok((read(&alerts, &jiff::Timestamp::now().to_string())?, notifications(&metrics)))
}

/// An alert in the response to `GET /api/v2/alerts`.
#[derive(Deserialize)]
struct ApiAlert {
    labels: BTreeMap<String, String>,
    status: State,
    #[serde(default)]
    receivers: Vec<Receiver>,
}

#[derive(Deserialize)]
struct State {
    state: String,
}

#[derive(Deserialize)]
struct Receiver {
    name: String,
}

fn read(text: &str, at: &str) -> Result<Vec<Alert>, String> {
    let alert_data: Vec<ApiAlert> =
        serde_json::from_str(text).map_err(|error| format!("invalid response: {error}"))?;
    let alert = |alert_data: ApiAlert| Alert {
        name: alert_data.labels.get("alertname").cloned().unwrap_or_default(),
        seen_at: at.to_owned(),
        state: alert_data.status.state,
        receivers: alert_data.receivers.into_iter().map(|it| it.name).collect(),
    };
    Ok(alert_data.into_iter().map(alert).collect())
}

/// How many notifications were sent, and how many of them failed.
fn notifications(metrics: &str) -> (u64, u64) {
    let sum = |name: &str| {
        let series = metrics
            .lines()
            .filter(|line| line.strip_prefix(name).is_some_and(|it| it.starts_with('{')));
        let values = series.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a counter")]
        let sum = values.sum::<f64>() as u64;
        sum
    };
    (sum("alertmanager_notifications_total"), sum("alertmanager_notifications_failed_total"))
}

/// Returns the names of the cluster's active alerts.
pub(super) async fn active(manager: &str, cluster: &str) -> Result<Vec<String>, String> {
    let asked = ask(manager, cluster).await;
    let (alerts, _) = asked.map_err(|problem| format!("{}: {problem}", public_url(manager)))?;
    Ok(alerts.into_iter().filter(|alert| alert.state == "active").map(|alert| alert.name).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALERTS: &str = r#"[{"annotations":{},"endsAt":"2026-12-15T10:05:00Z","fingerprint":"1","receivers":[{"name":"oncall"}],
        "startsAt":"2026-12-15T10:03:00Z","status":{"inhibitedBy":[],"silencedBy":["x"],"state":"suppressed"},
        "updatedAt":"2026-12-15T10:03:00Z","labels":{"alertname":"VipwardAtRisk","cluster":"web"}}]"#;

    #[test]
    fn alerts_and_notifications_are_read() {
        let [alert] = read(ALERTS, "now").unwrap().try_into().unwrap();
        let receivers = vec!["oncall".to_owned()];
        let expected = Alert {
            name: "VipwardAtRisk".into(),
            seen_at: "now".into(),
            state: "suppressed".into(),
            receivers,
        };
        assert_eq!(alert, expected);
        assert!(read("<html>", "now").is_err());

        let metrics = "alertmanager_notifications_total{integration=\"webhook\"} 3\nalertmanager_notifications_total{integration=\"email\"} 1\n\
                       alertmanager_notifications_failed_total{integration=\"webhook\",reason=\"other\"} 2\n";
        assert_eq!(notifications(metrics), (4, 2));
    }

    #[tokio::test]
    async fn an_error_does_not_quote_the_urls_query() {
        let url = format!("http://{}/alerts", vipward_test_support::reserve_port());
        let problem = active(&format!("{url}?token=s3cr3t"), "web").await.unwrap_err();
        assert!(problem.starts_with(&url) && !problem.contains("s3cr3t"), "{problem}");
    }

    #[tokio::test]
    async fn a_working_alertmanager_does_not_hide_the_error_of_a_different_one() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let base = format!("http://{}", listener.local_addr().unwrap());
        let routes = axum::Router::new().route("/up/{*path}", axum::routing::get(async || ALERTS));
        tokio::spawn(axum::serve(listener, routes).into_future());

        let poller = AlertPoller::start(vec![format!("{base}/down"), format!("{base}/up")], "web");
        let polled = async {
            while poller.seen().seen.is_empty() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), polled).await.unwrap();

        assert!(poller.seen().problem.is_some_and(|problem| problem.contains("/down")));
    }
}
