//! Tests of the provider-independent code, using a mock provider.

use std::future::pending;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::timeout;
use vipward_core::{
    AddressId, AddressKind, Association, AssociationId, CallId, CallOutcome, CallReply, CloudCall,
    Condition, GroupId, Holder, NodeId, Observation, Operation, Term, Timestamp,
};

use super::*;

const SHORT_TIMEOUT: Duration = Duration::from_millis(50);
const ADDRESS: AddressId = AddressId(0);
const KIND: AddressKind = AddressKind::ElasticIp;

/// A mock provider with one address, which a peer holds initially.
#[derive(Clone)]
struct MockProvider {
    holder: Arc<Mutex<Option<NodeId>>>,
    changes: Arc<AtomicUsize>,
    answers: bool,
}

impl MockProvider {
    /// Simulates a mutating request whose result is `done`.
    async fn change<T>(&self, fence: Fence, done: Result<T, CallOutcome>) -> ProviderResponse<T> {
        if !fence.try_begin() || !fence.try_send() {
            return CallOutcome::Error { what: "it did not leave".into() }.into();
        }
        self.changes.fetch_add(1, Ordering::SeqCst);
        if !self.answers {
            pending::<()>().await;
        }
        ProviderResponse { result: done, request_id: Some("shelf-1".into()) }
    }
}

impl AddressProvider for MockProvider {
    async fn wait_ready(&self, _: Duration) -> bool {
        true
    }

    fn group_name(&self, _: GroupId) -> String {
        "web".to_owned()
    }

    fn address_name(&self, _: GroupId, _: AddressId) -> Option<String> {
        None
    }

    async fn observe(
        &self,
        _: GroupId,
        _: AddressKind,
        addresses: &[AddressId],
    ) -> ProviderResponse<Vec<Observation>> {
        let holder = *self.holder.lock().unwrap();
        let held = holder.map(|node| Association { id: mark(), holder: Holder::Node(node) });
        let seen = |address: &AddressId| Observation::new(*address, None, held.clone());
        ProviderResponse { result: Ok(addresses.iter().map(seen).collect()), request_id: None }
    }

    async fn claim(
        &self,
        _: GroupId,
        _: AddressId,
        only: Condition,
        fence: Fence,
    ) -> ProviderResponse<AssociationId> {
        let done = {
            let mut holder = self.holder.lock().unwrap();
            if only == Condition::Free && holder.is_some() {
                Err(CallOutcome::Refused { code: "Held".into() })
            } else {
                *holder = Some(NodeId(0));
                Ok(mark())
            }
        };
        self.change(fence, done).await
    }

    async fn release(
        &self,
        _: GroupId,
        _: AddressId,
        held: &AssociationId,
        fence: Fence,
    ) -> ProviderResponse<()> {
        assert_eq!(*held, mark());
        *self.holder.lock().unwrap() = None;
        self.change(fence, Ok(())).await
    }

    async fn preflight(&self) -> Vec<String> {
        Vec::new()
    }
}

fn mark() -> AssociationId {
    AssociationId("held-1".into())
}

fn claim(only: Condition) -> Operation {
    Operation::Claim { kind: KIND, address: ADDRESS, only }
}

fn caller(answers: bool) -> CallExecutor<MockProvider> {
    let holder = Arc::new(Mutex::new(Some(NodeId(1))));
    CallExecutor::new(MockProvider { holder, changes: Arc::default(), answers }, Arc::new(()))
}

/// Executes a call at the time `now`. A mutating call has its deadline at 1 s.
async fn end_at(
    now: Duration,
    caller: &CallExecutor<MockProvider>,
    operation: Operation,
) -> CallResult {
    let clock: Clock = Arc::new(move || Timestamp::default() + now);
    let not_after = operation.mutates().map(|_| Timestamp::from_millis(1_000));
    let (id, group, term) = (CallId(1), GroupId(0), Term(1));

    caller
        .execute(
            CloudCall {
                id,
                group,
                term,
                operation,
                is_first_claim: false,
                not_after,
                timeout: SHORT_TIMEOUT,
            },
            &clock,
        )
        .await
}

#[tokio::test]
async fn every_operation_reaches_the_provider() {
    let caller = caller(true);
    let seen = |holder: Option<u8>| {
        let held = |node| Association { id: mark(), holder: Holder::Node(NodeId(node)) };
        let seen = Observation::new(ADDRESS, None, holder.map(held));
        CallOutcome::Ok(CallReply::Described(vec![seen]))
    };
    let read = || Operation::Observe { kind: KIND, addresses: vec![ADDRESS] };
    let claimed = || CallOutcome::Ok(CallReply::Associated(mark()));

    for (operation, outcome) in [
        (read(), seen(Some(1))),
        (claim(Condition::Free), CallOutcome::Refused { code: "Held".into() }),
        (
            Operation::Release { kind: KIND, address: ADDRESS, held: mark() },
            CallOutcome::Ok(CallReply::Disassociated),
        ),
        (read(), seen(None)),
        (claim(Condition::Free), claimed()),
        (claim(Condition::Always), claimed()),
        (read(), seen(Some(0))),
    ] {
        assert_eq!(end_at(Duration::ZERO, &caller, operation).await.outcome, outcome);
    }
}

#[tokio::test]
async fn a_fenced_call_is_not_started_whatever_the_provider_reports() {
    let caller = caller(true);
    let late = claim(Condition::Always);
    let ended = end_at(Duration::from_secs(2), &caller, late).await;
    assert_eq!(ended.outcome, CallOutcome::NotStarted);
    assert_eq!(caller.provider().changes.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn a_timed_out_call_is_unknown_and_requests_a_preflight() {
    let caller = caller(false);
    let claim = claim(Condition::Always);
    assert!(timeout(SHORT_TIMEOUT, caller.preflight_requested()).await.is_err());
    assert_eq!(end_at(Duration::ZERO, &caller, claim).await.outcome, CallOutcome::Timeout);
    assert!(timeout(SHORT_TIMEOUT, caller.preflight_requested()).await.is_ok());
}
