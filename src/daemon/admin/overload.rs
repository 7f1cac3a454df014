//! Raises an alarm while the read-only admin port is over its connection limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::mpsc;
use vipward_core::{AlarmName, Input};
use vipward_sys::tick;

/// The time between checks. The alarm clears after one interval without an eviction.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Counts the connections that were closed to make room for new ones.
#[derive(Clone, Debug, Default)]
pub(crate) struct OverloadMonitor(Arc<AtomicU64>);

impl OverloadMonitor {
    /// Counts one closed connection.
    pub(crate) fn record_eviction(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    /// Reports the start and end of each overload to the core. Runs until the core stops.
    pub(crate) async fn watch(self, inputs: mpsc::Sender<Input>) {
        let (mut seen, mut reported) = (0, false);
        loop {
            tick::sleep(CHECK_INTERVAL).await;

            let now = self.0.load(Ordering::Relaxed);
            let crowded = now != seen;
            seen = now;
            if crowded == reported {
                continue;
            }

            reported = crowded;
            let problem = "admin.listen has reached its connection limit, and idle connections are being closed: restrict the \
             port to health checkers and monitoring";
            let problems = if crowded { vec![problem.into()] } else { Vec::new() };
            if inputs
                .send(Input::Problems { with: AlarmName::AdminCrowded, problems })
                .await
                .is_err()
            {
                return;
            }
        }
    }
}
