//! The loops between the core's queue and the store.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;
use vipward_core::{ArbiterCall, Input, Random};

use super::{Arbiter, Clock};

/// How often it is proven anew that the store keeps its promises.
const PROOF: Duration = Duration::from_secs(3600);
/// The first pause while the store cannot be used.
const FIRST_RETRY: Duration = Duration::from_secs(1);

/// Carries out every call of `calls`, all at once (the core has one for each group), and tells the
/// core how each ended. Ends with the queue, when the last call has ended.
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
            // Without a deadline: the core waits for this outcome before it asks again.
            if inputs.send(input).await.is_err() {
                tracing::debug!(
                    "a request to the arbiter ended after the daemon stopped listening"
                );
            }
        });
    }
    while under_way.join_next().await.is_some() {}
}

/// Keeps connections open, by reads of a record of this node's own, and proves at the start, every
/// hour and after each trouble that the store keeps its promises; tells the core what is wrong, and
/// when that is over. Ends when nobody listens.
///
/// One failed read is no trouble yet: stores answer one of many requests with an error.
pub async fn run_checks(arbiter: Arbiter, inputs: mpsc::Sender<Input>) {
    let mut random = Random::new(getrandom::u64().unwrap_or(0));
    let usual = arbiter.shared.settings.keep_warm.max(Duration::from_millis(10));
    let mut proven: Option<Instant> = None;
    let mut told: Option<Option<Arc<str>>> = None;
    let mut failures = 0;
    let stores = arbiter.stores().await;
    loop {
        let due = proven.is_none_or(|at| at.elapsed() >= PROOF);
        let problem = if due { arbiter.prove().await } else { arbiter.touch().await };
        if problem.is_some() {
            failures += 1;
            proven = None; // What only a proof can show ends with one.
        } else {
            failures = 0;
            proven = if due { Some(Instant::now()) } else { proven };
        }
        let pause = match failures {
            0 => usual,
            _ => (FIRST_RETRY * 2_u32.saturating_pow(failures - 1)).min(usual),
        };
        let once = failures == 1 && told.is_some();
        if !once && told.as_ref() != Some(&problem) {
            told = Some(problem.clone());
            if inputs.send(Input::ArbiterChecked { problem }).await.is_err() {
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
