//! The background loops that execute queued arbiter calls and monitor the store.
//!
//! Each node tests conditional writes at startup, every hour, and after errors and failed writes. If the store ignores or does not
//! implement a write condition, vipward stops using the arbiter's vote and raises `redundancy-lost`.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use tokio::time::Instant;
use vipward_core::{ArbiterCall, Input, Random};

use super::{Arbiter, Clock};

/// Time between self-tests while the store is healthy.
const SELF_TEST_INTERVAL: Duration = Duration::from_secs(3600);
/// The initial backoff while the store is unusable, and the shortest time between two requested self-tests.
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

/// Keeps connections open by reading this node's test record, and runs the self-test at startup, every hour, after each
/// failure, and when `test_requests` reports a failed write. Returns when `inputs` is closed.
///
/// The core gets the result of every self-test, even an unchanged one, because its own writes also raise and clear the
/// problem. Only a lone failure of a routine check is repeated first, because stores return occasional errors.
pub async fn run_checks(arbiter: Arbiter, test_requests: Arc<Notify>, inputs: mpsc::Sender<Input>) {
    let mut random = Random::new(getrandom::u64().unwrap_or(0));
    let usual = arbiter.shared.settings.keep_warm_interval.max(Duration::from_millis(10));
    let mut proven: Option<Instant> = None;
    let mut may_request_at = Instant::now();
    let mut failures = 0;
    let stores = arbiter.stores().await;

    loop {
        let is_routine = proven.is_some();
        let is_self_test = proven.is_none_or(|at| at.elapsed() >= SELF_TEST_INTERVAL);
        let problem =
            if is_self_test { arbiter.self_test().await } else { arbiter.warm_connections().await };
        if problem.is_some() {
            failures += 1;
            proven = None; // Only a self-test can clear a problem.
        } else if is_self_test {
            failures = 0;
            proven = Some(Instant::now());
        }

        let is_lone_failure = is_routine && problem.is_some();
        if is_self_test && !is_lone_failure {
            let report = Input::ArbiterChecked { problem, write_time: arbiter.write_time() };
            if inputs.send(report).await.is_err() {
                return;
            }
        }

        let pause = match failures {
            0 => usual,
            _ => (INITIAL_RETRY_DELAY * 2_u32.saturating_pow(failures - 1)).min(usual),
        };
        let requested = async {
            // The core retries a write many times a second.
            tokio::time::sleep_until(may_request_at).await;
            test_requests.notified().await;
        };

        stores.prepare().await;
        tokio::select! {
            () = tokio::time::sleep(pause - random.up_to(pause / 5)) => {}
            () = stores.replaced() => {}
            // While the self-test fails, its backoff applies.
            () = requested, if failures == 0 => {
                proven = None;
                may_request_at = Instant::now() + INITIAL_RETRY_DELAY;
            }
        }
    }
}
