//! The last look at the clock before a request leaves.
//!
//! A call that was permitted until `not_after` can be held up on its way out: a TLS handshake
//! that takes seconds, a busy machine. So the clock is read not only when the call is begun but
//! when its first byte is about to be written. Until that moment a request can be revoked, and from
//! then on it cannot.
//!
//! Whoever writes the request asks: `aws::body` for those of the AWS SDK.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use vipward_core::{Term, Timestamp};

/// The node's boot-time clock, handed in.
pub type Clock = Arc<dyn Fn() -> Timestamp + Send + Sync>;

/// Whether a request has left, or never will. It is decided once, and without a lock.
#[derive(Clone, Debug, Default)]
pub struct Departure(Arc<AtomicU8>);

const WAITS: u8 = 0;
const LEFT: u8 = 1;
const REVOKED: u8 = 2;

impl Departure {
    /// Keeps the request from leaving. False if it has left.
    pub fn revoke(&self) -> bool {
        self.decide(REVOKED)
    }

    /// Lets the request leave. False if it was revoked.
    fn leave(&self) -> bool {
        self.decide(LEFT)
    }

    fn is_revoked(&self) -> bool {
        self.0.load(Ordering::Acquire) == REVOKED
    }

    fn decide(&self, how: u8) -> bool {
        let decided = self.0.compare_exchange(WAITS, how, Ordering::AcqRel, Ordering::Acquire);
        decided.is_ok() || decided == Err(how)
    }
}

/// Refuses to send a request once `not_after` has passed, or when it was revoked.
#[derive(Clone)]
pub struct Fence {
    /// None: a request that is never too late.
    not_after: Option<Timestamp>,
    clock: Clock,
    term: Term,
    departure: Departure,
    refused: Arc<AtomicBool>,
}

impl Fence {
    /// A fence that closes at `not_after`, or never.
    pub fn new(not_after: Option<Timestamp>, clock: Clock) -> Self {
        let (departure, refused) = (Departure::default(), Arc::default());
        Self { not_after, clock, term: Term::default(), departure, refused }
    }

    /// The same for a request that can be revoked.
    pub fn with(self, departure: Departure) -> Self {
        Self { departure, ..self }
    }

    /// The same for a request of that mastership.
    pub(crate) fn under(self, term: Term) -> Self {
        Self { term, ..self }
    }

    /// The mastership that makes the request: whoever keeps the highest can refuse those of earlier ones.
    pub(crate) fn term(&self) -> Term {
        self.term
    }

    /// Whether it is worth while to begin the request. One that is never too late counts as sent
    /// from now on. A no is remembered.
    pub fn begins(&self) -> bool {
        if self.not_after.is_some() { self.permits() } else { self.note(self.departure.leave()) }
    }

    /// Whether the request may leave as things are. A no is remembered.
    pub fn permits(&self) -> bool {
        let in_time = || self.not_after.is_none_or(|limit| (self.clock)() <= limit);
        self.note(!self.departure.is_revoked() && in_time())
    }

    /// Whether it leaves: then it cannot be revoked any more. A no is remembered.
    pub fn opens(&self) -> bool {
        self.permits() && self.note(self.departure.leave())
    }

    fn note(&self, permitted: bool) -> bool {
        if !permitted {
            self.refused.store(true, Ordering::Release);
        }
        permitted
    }

    /// Whether the request was kept from being sent: then it has no effect, for certain.
    pub fn refused(&self) -> bool {
        self.refused.load(Ordering::Acquire)
    }
}

impl fmt::Debug for Fence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fence").field("not_after", &self.not_after).finish_non_exhaustive()
    }
}
