//! Revocable cloud calls. A call that is revoked before its request is sent has no effect.

use std::collections::HashMap;

use vipward_core::{CallId, CloudCall, Timestamp};

use crate::fence::SendState;

/// A cloud call that is queued for execution, with the state through which it can be revoked.
#[derive(Clone, Debug)]
pub struct QueuedCall {
    pub(super) call: CloudCall,
    pub(super) send_state: SendState,
}

impl From<CloudCall> for QueuedCall {
    /// Wraps a call that will never be revoked.
    fn from(call: CloudCall) -> Self {
        Self { call, send_state: SendState::default() }
    }
}

impl QueuedCall {
    /// Returns the wrapped call.
    #[must_use]
    pub fn into_call(self) -> CloudCall {
        self.call
    }
}

/// The issuer's record of unfinished calls, used to extend and revoke them. No method blocks.
#[derive(Debug, Default)]
pub struct PendingCalls(HashMap<CallId, SendState>);

impl PendingCalls {
    /// Tracks `call` until it finishes, and returns the value to queue for execution.
    pub fn register(&mut self, call: CloudCall) -> QueuedCall {
        let queued = QueuedCall::from(call);
        self.0.insert(queued.call.id, queued.send_state.clone());
        queued
    }

    /// Postpones the deadline of a call that has not been sent yet.
    pub fn extend(&self, call: CallId, not_after: Timestamp) {
        if let Some(state) = self.0.get(&call) {
            state.extend(not_after);
        }
    }

    /// Revokes a call. If this returns true, the call never reaches the cloud and counts as finished. False means that
    /// its request was already sent, or that it had already finished.
    pub fn revoke(&mut self, call: CallId) -> bool {
        let revoked = self.0.get(&call).is_some_and(SendState::revoke);
        if revoked {
            self.0.remove(&call);
        }
        revoked
    }

    /// Marks a call as finished. Returns false if it had already finished because it was revoked.
    pub fn finish(&mut self, call: CallId) -> bool {
        self.0.remove(&call).is_some()
    }
}
