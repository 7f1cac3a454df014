//! What a cloud has to be able to do: the whole seam between the core's orders and its API.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use vipward_core::{
    AddressId, AddressKind, AssociationId, CallOutcome, Condition, GroupId, Observation,
};

use crate::fence::Fence;

/// A way to move addresses, always towards this node.
///
/// Each call makes at most one request that changes something, repeats none, and decides nothing.
/// Where a cloud answers "accepted", the call ends when the cloud says "done": nobody above polls.
/// The caller limits its time by dropping it; what was cut off so is unknown, never refused.
pub trait Mover: Clone + Send + Sync + 'static {
    /// Waits until everything that calls need is known and the first connections are open, at
    /// most for `at_most`; true if so.
    fn settled(&self, at_most: Duration) -> impl Future<Output = bool> + Send;

    /// What people and logs call a group; empty if there is none of that id.
    fn group_name(&self, group: GroupId) -> String;

    /// What they call one of its addresses, if there is one of that id.
    fn address_name(&self, group: GroupId, address: AddressId) -> Option<String>;

    /// Reads who holds these addresses, all of one kind: one observation for each, or an error.
    /// Changes nothing.
    fn observe(
        &self,
        group: GroupId,
        kind: AddressKind,
        addresses: &[AddressId],
    ) -> impl Future<Output = Answer<Vec<Observation>>> + Send;

    /// Lets this node hold an address, if `only` is so when the call takes effect. Nothing leaves
    /// but what `fence` lets through: it is asked before the request is made
    /// (`Fence::begins`), and when its first byte is to be written (`Fence::opens`).
    fn claim(
        &self,
        group: GroupId,
        address: AddressId,
        only: Condition,
        fence: Fence,
    ) -> impl Future<Output = Answer<AssociationId>> + Send;

    /// Ends the hold that was observed, and no other. Fenced as a claim is.
    fn release(
        &self,
        group: GroupId,
        address: AddressId,
        held: &AssociationId,
        fence: Fence,
    ) -> impl Future<Output = Answer<()>> + Send;

    /// What stands in the way of a takeover by this node: a sentence with its remedy for each
    /// obstacle. Changes nothing, and limits its own time.
    fn preflight(&self) -> impl Future<Output = Vec<String>> + Send;
}

/// What is known after a call.
#[derive(Clone, Debug)]
pub struct Answer<T> {
    /// What was asked for, or how the call ended without it.
    pub result: Result<T, CallOutcome>,
    /// The cloud's name for the request.
    pub request_id: Option<Arc<str>>,
}

impl<T> Answer<T> {
    /// The same answer, told otherwise.
    pub fn map<U>(self, tell: impl FnOnce(T) -> U) -> Answer<U> {
        Answer { result: self.result.map(tell), request_id: self.request_id }
    }
}

impl<T> From<CallOutcome> for Answer<T> {
    /// A call that ended so, without a request that the cloud has a name for.
    fn from(outcome: CallOutcome) -> Self {
        Self { result: Err(outcome), request_id: None }
    }
}
