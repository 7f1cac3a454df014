//! Whether the read-only port has more connections than it takes: told while it is so.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::sleep;
use vipward_core::{Input, ProblemSource};

/// From one look to the next: an alarm ends so long after the last connection that had to go.
const PACE: Duration = Duration::from_secs(10);

/// Connections that had to go for others.
#[derive(Clone, Debug, Default)]
pub(super) struct Crowding(Arc<AtomicU64>);

impl Crowding {
    /// One more.
    pub(super) fn note(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    /// Tells the core, for as long as it listens.
    pub(super) async fn watch(self, inputs: mpsc::Sender<Input>) {
        let (mut seen, mut told) = (0, false);
        loop {
            sleep(PACE).await;
            let now = self.0.load(Ordering::Relaxed);
            let crowded = now != seen;
            seen = now;
            if crowded == told {
                continue;
            }
            told = crowded;
            let problem = "admin.listen has more connections than it takes, and those that ask nothing are closed: \
                           let health checkers and monitoring in, and nobody else";
            let problems = if crowded { vec![problem.into()] } else { Vec::new() };
            if inputs
                .send(Input::Problems { with: ProblemSource::ReadOnlyPort, problems })
                .await
                .is_err()
            {
                return;
            }
        }
    }
}
