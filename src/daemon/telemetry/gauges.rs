//! Updates the gauge metrics from the daemon's state, on each scrape and periodically.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::timeout;
use vipward_admin::telemetry::Metrics;
use vipward_core::Timestamp;
use vipward_sys::clock;
use vipward_sys::tick;

use crate::daemon::admin::handler::AdminHandler;
use crate::daemon::host::monitoring;
use crate::daemon::lvs::status::LvsMetrics;

/// The minimum time between status queries to the core, however many scrapers there are.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The refresh interval without scrapes. It bounds the age of the values if the core stops responding.
const IDLE_REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// How long a scrape waits for the core. Well below any scraper's timeout.
const STATUS_TIMEOUT: Duration = Duration::from_millis(250);

/// The gauges that reflect the state of the core and the subsystems.
pub(crate) struct Gauges {
    handler: Arc<AdminHandler>,
    metrics: Metrics,
    last: Mutex<LastRefresh>,
}

/// The time of the last refresh, and the LVS services that it covered.
#[derive(Default)]
struct LastRefresh {
    at: Option<Timestamp>,
    services: LvsMetrics,
}

impl Gauges {
    pub(crate) fn new(handler: Arc<AdminHandler>, metrics: Metrics) -> Arc<Self> {
        Arc::new(Self { handler, metrics, last: Mutex::default() })
    }

    /// Renders the metrics in Prometheus text format, with the last known values if the core does not respond.
    pub(crate) async fn render(self: Arc<Self>) -> String {
        self.refresh().await;
        self.metrics.render()
    }

    /// Refreshes the gauges between scrapes. With an OTLP collector it does so as often as allowed, because the
    /// exporter gives no notice before it reads.
    pub(crate) async fn keep_fresh(self: Arc<Self>, has_collector: bool) {
        loop {
            self.refresh().await;
            tick::sleep(if has_collector { MIN_REFRESH_INTERVAL } else { IDLE_REFRESH_INTERVAL })
                .await;
        }
    }

    async fn refresh(&self) {
        let Self { handler, metrics, last } = self;
        let mut last = last.lock().await;
        if last.at.is_some_and(|at| clock::now().since(at) < MIN_REFRESH_INTERVAL) {
            return;
        }

        if let Ok(Some(status)) = timeout(STATUS_TIMEOUT, handler.status()).await {
            let names = Arc::clone(&handler.names.borrow());
            metrics.observe_status(&status, &names);
            metrics.observe_warnings(&handler.warnings(&status));
        }
        last.services.observe(handler.lvs.borrow().as_deref(), metrics);
        monitoring::measure(handler.signals.view.borrow().as_deref(), metrics);
        let expiry = handler.cloud.provider().credentials_expiry();
        if let Some(left) = expiry.or_else(|| handler.arbiter.as_ref()?.credentials_expiry()) {
            metrics.credentials_expiry(left);
        }

        last.at = Some(clock::now());
    }
}
