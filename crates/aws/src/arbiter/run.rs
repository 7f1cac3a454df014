//! The background loops that execute queued arbiter calls and monitor the store.
//!
//! Each node tests conditional writes at startup, every hour and after errors. If the store ignores or does not
//! implement a write condition, vipward stops using the arbiter's vote and raises `redundancy-lost`.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;
use vipward_core::{ArbiterCall, Input, Random};

use super::{Arbiter, Clock};

/// Time between self-tests while the store is healthy.
const SELF_TEST_INTERVAL: Duration = Duration::from_secs(3600);
/// The initial backoff while the store is unusable.
const INITIAL_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Executes the calls from `calls` concurrently (the core issues one per group) and sends each outcome to the core.
/// Returns once the queue is closed and the last call has finished.
pub async fn run(
    arbiter: Arbiter,
    mut calls: mpsc::Receiver<ArbiterCall>,
    inputs: mpsc::Sender<Input>,
    clock: Clock,
) {
    let mut under_way = JoinSet::new();
    while let Some(call) = calls.recv().await {
        while under_way.try_join_next().is_some() {}
        let (arbiter, inputs, clock) = (arbiter.clone(), inputs.clone(), Arc::clone(&clock));
        under_way.spawn(async move {
            let id = call.id;
            let ended = arbiter.execute(call, &clock).await;
            let input =
                Input::ArbiterFinished { call: id, outcome: ended.outcome, took: ended.took };

            // No deadline, because the core waits for this outcome before it makes the next call.
            if inputs.send(input).await.is_err() {
                tracing::debug!("an arbiter request finished during shutdown");
            }
        });
    }

    while under_way.join_next().await.is_some() {}
}

/// Keeps connections open by reading this node's test record, and runs the self-test at startup, every hour and after
/// each failure. Reports problems and recoveries to the core. Returns when `inputs` is closed.
///
/// After the first report, a single failed check is not reported, because stores return occasional errors.
pub async fn run_checks(arbiter: Arbiter, inputs: mpsc::Sender<Input>) {
    let mut random = Random::new(getrandom::u64().unwrap_or(0));
    let usual = arbiter.shared.settings.keep_warm_interval.max(Duration::from_millis(10));
    let mut proven: Option<Instant> = None;
    let mut reported: Option<Input> = None;
    let mut failures = 0;
    let stores = arbiter.stores().await;

    loop {
        let due = proven.is_none_or(|at| at.elapsed() >= SELF_TEST_INTERVAL);
        let problem =
            if due { arbiter.self_test().await } else { arbiter.warm_connections().await };
        if problem.is_some() {
            failures += 1;
            proven = None; // Only a self-test can clear a problem.
        } else {
            failures = 0;
            proven = if due { Some(Instant::now()) } else { proven };
        }

        let pause = match failures {
            0 => usual,
            _ => (INITIAL_RETRY_DELAY * 2_u32.saturating_pow(failures - 1)).min(usual),
        };

        let once = failures == 1 && reported.is_some();
        let report = Input::ArbiterChecked { problem, write_time: arbiter.write_time() };
        if !once && reported.as_ref() != Some(&report) {
            reported = Some(report.clone());
            if inputs.send(report).await.is_err() {
                return;
            }
        }

        stores.prepare().await;
        tokio::select! {
            () = tokio::time::sleep(pause - random.up_to(pause / 5)) => {}
            () = stores.replaced() => {}
        }
    }
}
