//! Calls that can be taken back: those whose request has not left are as if never ordered.

use std::collections::HashMap;

use vipward_core::{CallId, CloudCall};

use crate::fence::Departure;

/// A call on its way to the cloud.
#[derive(Clone, Debug)]
pub struct Order {
    pub(super) call: CloudCall,
    pub(super) departure: Departure,
}

impl From<CloudCall> for Order {
    /// One that nobody takes back.
    fn from(call: CloudCall) -> Self {
        Self { call, departure: Departure::default() }
    }
}

impl Order {
    /// What is to be called.
    #[must_use]
    pub fn into_call(self) -> CloudCall {
        self.call
    }
}

/// The calls that were ordered and have not ended, kept by whoever orders them. Nothing here waits.
#[derive(Debug, Default)]
pub struct Ordered(HashMap<CallId, Departure>);

impl Ordered {
    /// Remembers a call until it ends.
    pub fn order(&mut self, call: CloudCall) -> Order {
        let order = Order::from(call);
        self.0.insert(order.call.id, order.departure.clone());
        order
    }

    /// Takes a call back. If so, it never reaches the cloud, and has ended; if not, its request has
    /// left, or it has ended before.
    pub fn revoke(&mut self, call: CallId) -> bool {
        let revoked = self.0.get(&call).is_some_and(Departure::revoke);
        if revoked {
            self.0.remove(&call);
        }
        revoked
    }

    /// Notes that a call has ended. False if it had before: it was taken back.
    pub fn end(&mut self, call: CallId) -> bool {
        self.0.remove(&call).is_some()
    }
}
