//! One request of the core, and what is known after it.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};
use tracing::Instrument;
use vipward_cloud::fence::Fence;
use vipward_core::{ArbiterCall, ArbiterOperation, ArbiterOutcome, ArbiterRecord, RecordVersion};

use super::proof::{Doing, trouble};
use super::store::{Fault, Kept, Store};
use super::{Arbiter, Clock, record};
use crate::sdk::one_line;

/// How a request ended: the fields of `Input::ArbiterFinished`.
#[derive(Clone, Debug)]
pub struct Finished {
    /// How.
    pub outcome: ArbiterOutcome,
    /// How long it took.
    pub took: Duration,
}

/// Why there is no client yet.
const NO_CLIENT: &str =
    "no region is known yet; set cloud.region or make instance metadata reachable";

impl Arbiter {
    /// Carries out one call: at most one request, never repeated, its outcome within
    /// `call.timeout`.
    pub async fn execute(&self, call: ArbiterCall, clock: &Clock) -> Finished {
        let span = tracing::info_span!(
            "arbiter.call",
            otel.kind = "client",
            operation = tracing::field::Empty,
            group = tracing::field::Empty,
            outcome = tracing::field::Empty,
        );
        let started = Instant::now();
        let outcome = self.carry_out(call, clock).instrument(span).await;
        Finished { outcome, took: started.elapsed() }
    }

    async fn carry_out(&self, call: ArbiterCall, clock: &Clock) -> ArbiterOutcome {
        let shared = &self.shared;
        let names = shared.names();
        let Some(group) = names.groups.get(call.group.index()) else {
            return refused("the configuration has no such group");
        };
        let Some(stores) = shared.stores() else { return refused(NO_CLIENT) };
        if let Some(unfit) = shared.unfit.borrow().clone() {
            return ArbiterOutcome::Refused { what: unfit };
        }
        let started = Instant::now();
        let pool = stores.pool();
        let store = &*pool.client;
        let key = shared.key(&names, group);
        let (doing, sent) = match call.operation {
            ArbiterOperation::Read => {
                let read = timeout(call.timeout, store.get(&key)).await;
                let read = read.unwrap_or(Err(Fault::Timeout));
                (Doing::Read, read.map(|kept| understood(store, &key, kept, &names.cluster, group)))
            }
            ArbiterOperation::Put { record, over } => {
                let over = over.map(|version| version.0);
                let put = Put { key: &key, cluster: &names.cluster, group, over: over.as_deref() };
                let fence = call.not_after.map(|limit| Fence::new(Some(limit), Arc::clone(clock)));
                (Doing::Write, put.send(store, &record, fence, call.timeout).await)
            }
        };
        if matches!(sent, Err(Fault::Timeout)) {
            // Its connections may be dead: the next request must not wait for them.
            stores.replace(&pool);
        }
        let operation = store.words().operation(doing);
        let word = sent.as_ref().map_or_else(Fault::as_str, |_| "ok");
        shared.observer.call(operation, word, started.elapsed());
        tell(operation, group, word, sent.as_ref().err());
        sent.unwrap_or_else(|fault| match fault {
            Fault::Changed => ArbiterOutcome::Changed,
            Fault::NotStarted => ArbiterOutcome::NotStarted,
            Fault::Denied { .. } | Fault::Refused { .. } => ArbiterOutcome::Refused {
                what: one_line(trouble(store.words(), doing, &fault, call.timeout)),
            },
            Fault::Timeout | Fault::Failed { .. } => {
                ArbiterOutcome::Unknown { what: one_line(fault.to_string()) }
            }
        })
    }
}

/// A write that is to be made.
struct Put<'a> {
    key: &'a str,
    cluster: &'a str,
    group: &'a str,
    over: Option<&'a str>,
}

impl Put<'_> {
    async fn send(
        self,
        store: &dyn Store,
        record: &ArbiterRecord,
        fence: Option<Fence>,
        within: Duration,
    ) -> Result<ArbiterOutcome, Fault> {
        if fence.as_ref().is_some_and(|fence| !fence.permits()) {
            return Err(Fault::NotStarted);
        }
        let draft = record::write(record, self.cluster, self.group);
        let put = timeout(within, store.put(self.key, &draft, self.over, fence.clone())).await;
        match put.unwrap_or(Err(Fault::Timeout)) {
            Ok(version) => Ok(ArbiterOutcome::Written(RecordVersion(version))),
            Err(_) if fence.is_some_and(|fence| fence.refused()) => Err(Fault::NotStarted),
            Err(fault) => Err(fault),
        }
    }
}

/// What a read showed.
fn understood(
    store: &dyn Store,
    key: &str,
    kept: Option<Kept>,
    cluster: &str,
    group: &str,
) -> ArbiterOutcome {
    let Some(kept) = kept else { return ArbiterOutcome::Read(None) };
    match record::read(&kept.text, cluster, group) {
        Ok(record) => ArbiterOutcome::Read(Some((record, RecordVersion(kept.version)))),
        Err(fault) => refused(format!(
            "the record {key} in {} {fault}; stop both daemons, delete it, and start them",
            store.words().place
        )),
    }
}

fn refused(what: impl Into<String>) -> ArbiterOutcome {
    ArbiterOutcome::Refused { what: one_line(what) }
}

fn tell(operation: &str, group: &str, word: &str, fault: Option<&Fault>) {
    let span = tracing::Span::current();
    span.record("operation", operation).record("group", group).record("outcome", word);
    match fault {
        None | Some(Fault::Changed | Fault::NotStarted) => {
            tracing::debug!("a request to the arbiter ended");
        }
        Some(fault) => tracing::warn!(error = %fault, "a request to the arbiter failed"),
    }
}
