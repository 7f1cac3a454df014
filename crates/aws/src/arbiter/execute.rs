//! Executes one arbiter call and converts the store's response to the core's outcome.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, timeout};
use tracing::Instrument;
use vipward_cloud::fence::Fence;
use vipward_core::{ArbiterCall, ArbiterOperation, ArbiterOutcome, ArbiterRecord, RecordVersion};
use vipward_sys::repeats::FailureLog;

use super::store::{Store, StoreError, StoredRecord, condition};
use super::verification::{RequestKind, describe_error};
use super::{Arbiter, Clock, record};
use crate::sdk::one_line;

/// The result of an arbiter call, with the fields that `Input::ArbiterFinished` needs.
#[derive(Clone, Debug)]
pub struct ArbiterCallResult {
    /// Whether the call succeeded, failed, or has an unknown effect.
    pub outcome: ArbiterOutcome,
    /// The duration of the call.
    pub took: Duration,
}

/// The error message for a call made before the client exists.
const NO_REGION_MESSAGE: &str =
    "the region is not known yet; set cloud.region or make instance metadata reachable";

impl Arbiter {
    /// Executes one call and returns within `call.timeout`. Sends at most one request and never retries.
    pub async fn execute(&self, call: ArbiterCall, clock: &Clock) -> ArbiterCallResult {
        let span = tracing::info_span!(
            "arbiter.call",
            otel.kind = "client",
            operation = tracing::field::Empty,
            group = tracing::field::Empty,
            outcome = tracing::field::Empty,
        );
        let started = Instant::now();
        let outcome = self.carry_out(call, clock).instrument(span).await;
        ArbiterCallResult { outcome, took: started.elapsed() }
    }

    async fn carry_out(&self, call: ArbiterCall, clock: &Clock) -> ArbiterOutcome {
        let shared = &self.shared;
        let names = shared.names();
        let Some(group) = names.groups.get(call.group.index()) else {
            return refused("the configuration has no such group");
        };
        let Some(stores) = shared.stores() else { return refused(NO_REGION_MESSAGE) };
        if let Some(unfit) = shared.unfit.borrow().clone() {
            return ArbiterOutcome::Refused { what: unfit };
        }

        let started = Instant::now();
        let pool = stores.pool();
        let store = &*pool.client;
        let key = shared.key(&names, group);
        let (kind, sent) = match call.operation {
            ArbiterOperation::Read => {
                let read = timeout(call.timeout, store.get(&key)).await;
                let read = read.unwrap_or(Err(StoreError::Timeout));
                (
                    RequestKind::Read,
                    read.map(|stored| understood(store, &key, stored, &names.cluster, group)),
                )
            }
            ArbiterOperation::Put { record, over } => {
                let over = over.map(|version| version.0);
                let unquoted = shared.unquoted.load(Ordering::Relaxed);
                let over = over.as_deref().map(|version| condition(version, unquoted));
                let put = Put { key: &key, cluster: &names.cluster, group, over };
                let fence = call.not_after.map(|limit| Fence::new(Some(limit), Arc::clone(clock)));
                (RequestKind::Write, put.send(store, &record, fence, call.timeout).await)
            }
        };

        if matches!(sent, Err(StoreError::Timeout)) {
            // The pool's connections may be dead, and the next request must not wait for them.
            stores.replace(&pool);
        }

        let operation = store.labels().operation(kind);
        let word = sent.as_ref().map_or_else(StoreError::as_str, |_| "ok");
        shared.observer.call(operation, word, started.elapsed());
        let failures = match kind {
            RequestKind::Read => &shared.read_failures,
            RequestKind::Write => &shared.write_failures,
        };
        log_outcome(operation, group, word, sent.as_ref().err(), failures);

        if let Err(fault) = &sent {
            shared.refresh_credentials_after(fault);
        }

        sent.unwrap_or_else(|fault| match fault {
            StoreError::Changed => ArbiterOutcome::Changed,
            StoreError::NotStarted => ArbiterOutcome::NotStarted,
            StoreError::Denied { .. } | StoreError::Refused { .. } => ArbiterOutcome::Refused {
                what: one_line(describe_error(store.labels(), kind, &fault, call.timeout)),
            },
            StoreError::Unsupported | StoreError::Timeout | StoreError::Failed { .. } => {
                ArbiterOutcome::Unknown { what: one_line(fault.to_string()) }
            }
        })
    }
}

/// The target and condition of a write.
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
    ) -> Result<ArbiterOutcome, StoreError> {
        if fence.as_ref().is_some_and(|fence| !fence.may_send()) {
            return Err(StoreError::NotStarted);
        }

        let draft = record::write(record, self.cluster, self.group);
        let put = timeout(within, store.put(self.key, &draft, self.over, fence.clone())).await;
        match put.unwrap_or(Err(StoreError::Timeout)) {
            Ok(version) => Ok(ArbiterOutcome::Written(RecordVersion(version))),
            Err(_) if fence.is_some_and(|fence| fence.was_refused()) => Err(StoreError::NotStarted),
            Err(fault) => Err(fault),
        }
    }
}

/// Parses the result of a read into the core's outcome.
fn understood(
    store: &dyn Store,
    key: &str,
    stored: Option<StoredRecord>,
    cluster: &str,
    group: &str,
) -> ArbiterOutcome {
    let Some(stored) = stored else { return ArbiterOutcome::Read(None) };
    match record::read(&stored.text, cluster, group) {
        Ok(record) => ArbiterOutcome::Read(Some((record, RecordVersion(stored.version)))),
        Err(fault) => refused(format!(
            "the record {key} in {} {fault}; stop both daemons, delete the record, and restart them",
            store.labels().location
        )),
    }
}

fn refused(what: impl Into<String>) -> ArbiterOutcome {
    ArbiterOutcome::Refused { what: one_line(what) }
}

fn log_outcome(
    operation: &str,
    group: &str,
    word: &str,
    fault: Option<&StoreError>,
    failures: &FailureLog,
) {
    let span = tracing::Span::current();
    span.record("operation", operation).record("group", group).record("outcome", word);

    match fault {
        None | Some(StoreError::Changed) => match failures.succeeded() {
            Some(failures) => tracing::info!(failures, "arbiter requests succeed again"),
            None => tracing::debug!("an arbiter request finished"),
        },
        Some(StoreError::NotStarted) => tracing::debug!("an arbiter request was not sent"),
        Some(fault) => {
            if let Some(count) = failures.failed(&fault.to_string()) {
                tracing::warn!(error = %fault, count, "an arbiter request failed");
            }
        }
    }
}
