//! Tracks the longest lease that may still be promised (rule: voting delay).
//!
//! A restarted node has forgotten its promises, so it waits for as long as any of them can last. Old promises do
//! not count: a lease is remembered for at least its own length, and at most twice the longest lease.

use std::time::Duration;

use crate::protocol::timing::Timing;
use crate::protocol::types::Timestamp;

/// What was asked of this node in the present period and in the one before.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Leases {
    before: Duration,
    recent: Duration,
    since: Timestamp,
}

impl Leases {
    /// An earlier life may have promised `before`.
    pub(crate) fn new(now: Timestamp, before: Duration, own: Duration) -> Self {
        Self { before: before.min(Timing::longest_lease()), recent: own, since: now }
    }

    /// The longest one that may still run.
    pub(crate) fn longest(&self) -> Duration {
        self.before.max(self.recent)
    }

    /// Somebody asks for a promise of `lease`. None is longer than a configuration can have it.
    pub(crate) fn ask(&mut self, lease: Duration) {
        self.recent = self.recent.max(lease.min(Timing::longest_lease()));
    }

    /// Forgets what has run out; `own` is the lease of this node's configuration.
    pub(crate) fn forget(&mut self, now: Timestamp, own: Duration) {
        self.recent = self.recent.max(own);
        if now.since(self.since) > self.longest() {
            *self = Self { before: self.recent, recent: own, since: now };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn after(leases: &mut Leases, seconds: u64) -> Duration {
        let from = leases.since;
        for second in 1..=seconds {
            leases.forget(from + SECOND * u32::try_from(second).unwrap_or(0), SECOND);
        }
        leases.longest()
    }

    #[test]
    fn a_lease_is_remembered_while_a_promise_of_it_can_run() {
        let mut leases = Leases::new(Timestamp::default(), Duration::ZERO, SECOND);
        leases.ask(SECOND * 10);
        assert_eq!(after(&mut leases.clone(), 10), SECOND * 10);
        assert_eq!(after(&mut leases, 30), SECOND);
    }

    #[test]
    fn no_lease_is_longer_than_a_configuration_can_have_it() {
        let mut leases = Leases::new(Timestamp::default(), Duration::MAX, SECOND);
        leases.ask(Duration::MAX);
        assert_eq!(leases.longest(), Timing::longest_lease());
    }
}
