//! Shows the daemon's state to the metrics, when somebody is to read them.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};
use vipward_admin::telemetry::Metrics;
use vipward_aws::ec2::Ec2;
use vipward_core::Timestamp;
use vipward_sys::clock;

use super::ask::Runtime;
use super::balanced::Measured;
use super::signals;

/// For so long what was set is good: however many read it, the core is asked no more often.
const FRESH: Duration = Duration::from_secs(1);
/// So often they are set although nobody reads them: should the core stop answering, they are no older.
const UNREAD: Duration = Duration::from_secs(10);
/// So long a scrape waits for the core, well within any scraper's time-out.
const PATIENCE: Duration = Duration::from_millis(250);

/// The gauges that follow the core and the edges.
pub(super) struct Gauges {
    runtime: Arc<Runtime>,
    metrics: Metrics,
    last: Mutex<Last>,
}

/// When they were set, and for which services of LVS.
#[derive(Default)]
struct Last {
    at: Option<Timestamp>,
    services: Measured,
}

impl Gauges {
    pub(super) fn new(runtime: Arc<Runtime>, metrics: Metrics) -> Arc<Self> {
        Arc::new(Self { runtime, metrics, last: Mutex::default() })
    }

    /// The Prometheus text. Of a core that does not answer it has what was known last.
    pub(super) async fn render(self: Arc<Self>) -> String {
        self.refresh().await;
        self.metrics.render()
    }

    /// Sets them between scrapes; all the time for a collector, whose exporter does not tell when it reads.
    pub(super) async fn keep_fresh(self: Arc<Self>, has_collector: bool) {
        loop {
            self.refresh().await;
            sleep(if has_collector { FRESH } else { UNREAD }).await;
        }
    }

    async fn refresh(&self) {
        let Self { runtime, metrics, last } = self;
        let mut last = last.lock().await;
        if last.at.is_some_and(|at| clock::now().since(at) < FRESH) {
            return;
        }
        if let Ok(Some(status)) = timeout(PATIENCE, runtime.status()).await {
            let names = Arc::clone(&runtime.names.borrow());
            metrics.observe_status(&status, &names);
        }
        last.services.observe(runtime.lvs.borrow().as_deref(), metrics);
        signals::measure(runtime.signals.view.borrow().as_deref(), metrics);
        if let Some(left) = runtime.cloud.provider().ec2().and_then(Ec2::credentials_expiry) {
            metrics.credentials_expiry(left);
        }
        last.at = Some(clock::now());
    }
}
