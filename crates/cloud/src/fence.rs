//! The final deadline and revocation check before a request is sent.
//!
//! A call that is permitted until `not_after` can be delayed by a slow TLS handshake or a busy machine. The clock is
//! therefore read when the call starts, and again just before its first byte is written. The request can be revoked
//! until that moment, and not afterwards. While it waits, the core extends the deadline with every renewal of the lease.
//!
//! The code that writes the request performs the check. For the AWS SDK, that is `sdk::body` in `vipward-aws`.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};

use vipward_core::{Term, Timestamp};

/// A function that reads the node's boot-time clock.
pub type Clock = Arc<dyn Fn() -> Timestamp + Send + Sync>;

/// Whether a request is pending, sent or revoked. Clones share the state, which changes only once and without a lock.
#[derive(Clone, Debug, Default)]
pub struct SendState(Arc<SharedState>);

#[derive(Debug, Default)]
struct SharedState {
    decision: AtomicU8,
    /// The latest extension of the deadline, in nanoseconds on the node's clock.
    extended_to: AtomicU64,
}

const PENDING: u8 = 0;
const SENT: u8 = 1;
const REVOKED: u8 = 2;

impl SendState {
    /// Prevents the request from being sent. Returns false if it was already sent.
    pub fn revoke(&self) -> bool {
        self.decide(REVOKED)
    }

    /// Postpones the deadline for sending. A revoked request stays revoked.
    pub fn extend(&self, not_after: Timestamp) {
        self.0.extended_to.fetch_max(not_after.as_nanos(), Ordering::AcqRel);
    }

    fn extended_to(&self) -> Timestamp {
        Timestamp::from_nanos(self.0.extended_to.load(Ordering::Acquire))
    }

    /// Marks the request as sent. Returns false if it was revoked.
    fn mark_sent(&self) -> bool {
        self.decide(SENT)
    }

    fn is_revoked(&self) -> bool {
        self.0.decision.load(Ordering::Acquire) == REVOKED
    }

    fn decide(&self, how: u8) -> bool {
        let decided =
            self.0.decision.compare_exchange(PENDING, how, Ordering::AcqRel, Ordering::Acquire);
        decided.is_ok() || decided == Err(how)
    }
}

/// Blocks a request once `not_after` has passed or the request has been revoked.
#[derive(Clone)]
pub struct Fence {
    /// The deadline for sending, if there is one.
    not_after: Option<Timestamp>,
    clock: Clock,
    term: Term,
    send_state: SendState,
    refused: Arc<AtomicBool>,
}

impl Fence {
    /// Creates a fence with the deadline `not_after`. `None` means no deadline.
    pub fn new(not_after: Option<Timestamp>, clock: Clock) -> Self {
        let (send_state, refused) = (SendState::default(), Arc::default());
        Self { not_after, clock, term: Term::default(), send_state, refused }
    }

    /// Makes the request revocable through `send_state`.
    pub fn with_send_state(self, send_state: SendState) -> Self {
        Self { send_state, ..self }
    }

    /// Sets the term of the master that makes the request.
    pub(crate) fn under(self, term: Term) -> Self {
        Self { term, ..self }
    }

    /// The term of the master that makes the request. A receiver that stores the highest term can reject earlier
    /// masters.
    pub(crate) fn term(&self) -> Term {
        self.term
    }

    /// Checks whether to start the request. A request without a deadline counts as sent from now on. A refusal is
    /// recorded for [`Self::was_refused`].
    pub fn try_begin(&self) -> bool {
        if self.not_after.is_some() {
            self.may_send()
        } else {
            self.note(self.send_state.mark_sent())
        }
    }

    /// Checks whether the request could be sent now, leaving it revocable. A refusal is recorded for
    /// [`Self::was_refused`].
    pub fn may_send(&self) -> bool {
        let limit = self.not_after.map(|limit| limit.max(self.send_state.extended_to()));
        let in_time = || limit.is_none_or(|limit| (self.clock)() <= limit);
        // A refusal is final, because the call is then reported as not sent.
        self.note(!self.was_refused() && !self.send_state.is_revoked() && in_time())
    }

    /// Marks the request as sent, and so irrevocable, if it is still permitted. Otherwise returns false and records the
    /// refusal for [`Self::was_refused`].
    pub fn try_send(&self) -> bool {
        self.may_send() && self.note(self.send_state.mark_sent())
    }

    fn note(&self, permitted: bool) -> bool {
        if !permitted {
            self.refused.store(true, Ordering::Release);
        }
        permitted
    }

    /// Whether the fence blocked the request, which then certainly had no effect.
    pub fn was_refused(&self) -> bool {
        self.refused.load(Ordering::Acquire)
    }
}

impl fmt::Debug for Fence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fence").field("not_after", &self.not_after).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A fence whose deadline was 100 ms, at 150 ms.
    fn overdue(state: &SendState) -> Fence {
        let clock: Clock = Arc::new(|| Timestamp::from_millis(150));
        Fence::new(Some(Timestamp::from_millis(100)), clock).with_send_state(state.clone())
    }

    #[test]
    fn an_extension_permits_sending_until_the_new_deadline() {
        for (extended_to, permitted) in [(149, false), (150, true)] {
            let state = SendState::default();
            state.extend(Timestamp::from_millis(extended_to));
            assert_eq!(overdue(&state).try_send(), permitted);
        }
    }

    #[test]
    fn an_extension_undoes_neither_a_revocation_nor_a_refusal() {
        let (revoked, refused) = (SendState::default(), SendState::default());
        let fences = [overdue(&revoked), overdue(&refused)];
        assert!(revoked.revoke());
        assert!(!fences[1].may_send());
        revoked.extend(Timestamp::from_millis(200));
        refused.extend(Timestamp::from_millis(200));
        assert!(fences.iter().all(|fence| !fence.try_send()));
    }
}
