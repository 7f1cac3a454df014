//! One call of the core, carried out by a cloud's [`Mover`]: its time, its fence, and who hears of
//! its end. The same for every cloud.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use tracing::Instrument;
use vipward_core::{AddressId, CallOutcome, CallReply, CloudCall, Fencing, Operation};

use super::mover::{Answer, Mover};
use super::order::Order;
use crate::fence::{Clock, Fence};

/// Hears of every call that was carried out for the core: for metrics.
pub trait Observer: Send + Sync {
    /// A call ended. `operation` is the cloud API's name, `outcome` the journal's.
    fn call(&self, operation: &'static str, outcome: &'static str, took: Duration);
}

/// Hears nothing.
impl Observer for () {
    fn call(&self, _: &'static str, _: &'static str, _: Duration) {}
}

/// How a call ended: the fields of `Input::CallFinished`.
#[derive(Clone, Debug)]
pub struct Finished {
    /// How.
    pub outcome: CallOutcome,
    /// The cloud's name for the request.
    pub request_id: Option<Arc<str>>,
    /// How long it took.
    pub took: Duration,
}

/// Carries out the core's calls. Cheap to clone.
#[derive(Clone)]
pub struct Caller<M> {
    mover: M,
    /// Something speaks against what the last preflight found.
    doubt: Arc<Notify>,
    observer: Arc<dyn Observer>,
}

impl<M: Mover> Caller<M> {
    /// One that calls by `mover` and tells `observer`.
    pub fn new(mover: M, observer: Arc<dyn Observer>) -> Self {
        Self { mover, doubt: Arc::default(), observer }
    }

    /// How the addresses are moved; what only that cloud has is asked there.
    pub fn mover(&self) -> &M {
        &self.mover
    }

    /// The last preflight may be wrong: the next one runs soon ([`super::run_preflight`]).
    pub fn doubt_preflight(&self) {
        self.doubt.notify_one();
    }

    /// Waits until somebody doubts the last preflight.
    pub(super) async fn doubted(&self) {
        self.doubt.notified().await;
    }

    /// Carries out one call: at most one request, never repeated, its outcome within
    /// `call.timeout`.
    pub async fn execute(&self, order: impl Into<Order>, clock: &Clock) -> Finished {
        let order = order.into();
        let call = &order.call;
        let span = tracing::info_span!(
            "cloud.call",
            otel.kind = "client",
            operation = call.operation.as_str(),
            term = call.term.0,
            group = tracing::field::Empty,
            address = tracing::field::Empty,
            outcome = tracing::field::Empty,
            request_id = tracing::field::Empty,
        );
        self.carry_out(&order, clock).instrument(span).await
    }

    async fn carry_out(&self, order: &Order, clock: &Clock) -> Finished {
        let call = &order.call;
        let started = Instant::now();
        self.name_in_span(call);
        let ended = timeout(call.timeout, self.send(order, clock)).await;
        let (outcome, request_id) = ended.unwrap_or((CallOutcome::Timeout, None));
        let took = started.elapsed();
        if speaks_against_preflight(&call.operation, &outcome) {
            self.doubt_preflight();
        }
        self.observer.call(call.operation.as_str(), outcome.as_str(), took);
        tell(&outcome, request_id.as_deref());
        Finished { outcome, request_id, took }
    }

    async fn send(&self, order: &Order, clock: &Clock) -> (CallOutcome, Option<Arc<str>>) {
        let Order { call, departure } = order;
        let fence = Fence::new(call.not_after, Arc::clone(clock)).under(call.term);
        let fence = fence.with(departure.clone());
        let (mover, group) = (&self.mover, call.group);
        let ended = match &call.operation {
            Operation::Observe { kind, addresses } => {
                // A read is never too late: it leaves now.
                if !fence.begins() {
                    return (CallOutcome::NotStarted, None);
                }
                outcome(mover.observe(group, *kind, addresses).await, CallReply::Described)
            }
            Operation::Claim { kind: _, address, only } => {
                let answer = mover.claim(group, *address, only.clone(), fence.clone()).await;
                outcome(answer, CallReply::Associated)
            }
            Operation::Release { kind: _, address, held } => {
                let answer = mover.release(group, *address, held, fence.clone()).await;
                outcome(answer, |()| CallReply::Disassociated)
            }
        };
        // Whatever the mover made of it: what did not leave has no effect.
        if fence.refused() { (CallOutcome::NotStarted, None) } else { ended }
    }

    fn name_in_span(&self, call: &CloudCall) {
        let span = tracing::Span::current();
        let addresses = match &call.operation {
            Operation::Observe { kind: _, addresses } => addresses.as_slice(),
            Operation::Claim { address, .. } | Operation::Release { address, .. } => {
                std::slice::from_ref(address)
            }
        };
        let name = |address: &AddressId| self.mover.address_name(call.group, *address);
        let named: Vec<_> = addresses.iter().filter_map(name).collect();
        span.record("group", self.mover.group_name(call.group));
        span.record("address", named.join(","));
    }
}

/// A mover's answer in the core's words.
fn outcome<T>(
    answer: Answer<T>,
    reply: impl FnOnce(T) -> CallReply,
) -> (CallOutcome, Option<Arc<str>>) {
    let outcome = answer.result.map_or_else(|ended| ended, |it| CallOutcome::Ok(reply(it)));
    (outcome, answer.request_id)
}

/// Whether this node alone fails decides who should lead: not a minute later.
fn speaks_against_preflight(operation: &Operation, outcome: &CallOutcome) -> bool {
    let failed = matches!(outcome, CallOutcome::Denied { .. }) || outcome.is_unknown();
    // Where a claim has no condition, as that of a route, no race can be lost: the address is gone,
    // which the preflight explains.
    let gone = matches!(operation, Operation::Claim { kind, .. } if kind.fencing() == Fencing::None)
        && matches!(outcome, CallOutcome::Refused { .. });
    failed || gone
}

fn tell(outcome: &CallOutcome, request_id: Option<&str>) {
    let span = tracing::Span::current();
    span.record("outcome", outcome.as_str());
    if let Some(id) = request_id {
        span.record("request_id", id);
    }
    match outcome {
        CallOutcome::Ok(_) | CallOutcome::NotStarted => tracing::debug!("cloud call ended"),
        CallOutcome::Refused { code } => tracing::info!(%code, "the cloud refused a call"),
        CallOutcome::Denied { code } => tracing::warn!(%code, "the cloud denied a call"),
        CallOutcome::Throttled => tracing::warn!("the cloud throttled a call"),
        CallOutcome::Timeout => tracing::warn!("a cloud call got no answer in time"),
        CallOutcome::Error { what } => tracing::warn!(error = %what, "a cloud call failed"),
    }
}
