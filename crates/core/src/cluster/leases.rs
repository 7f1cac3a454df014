//! Tracks the longest lease that this node may have granted as a voter, and that may still be valid
//! (rule: voting delay).
//!
//! A restarted node has forgotten which leases it granted, so it does not vote until the longest must have expired.
//! Each lease's length is remembered until that lease has expired, and for at most twice the longest lease.
//!
//! Load balancers announce their lease in advance, and a voter with an unwritable disk announces its limit, so the
//! status shows a failover that would be blocked (rule: failing disk).

use std::time::Duration;

use crate::protocol::timing::Timing;
use crate::protocol::types::Timestamp;

/// The longest lease recently requested from this node, tracked over two consecutive time windows.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Leases {
    before: Duration,
    recent: Duration,
    since: Timestamp,
}

impl Leases {
    /// Starts tracking. `before` is the longest lease that this node may have granted before it restarted.
    pub(crate) fn new(now: Timestamp, before: Duration, own: Duration) -> Self {
        Self { before: before.min(Timing::longest_lease()), recent: own, since: now }
    }

    /// The length of the longest lease that this node may have granted and that may still be valid.
    pub(crate) fn longest(&self) -> Duration {
        self.before.max(self.recent)
    }

    /// Records a requested lease, capped at the longest that can be configured.
    pub(crate) fn record_request(&mut self, lease: Duration) {
        self.recent = self.recent.max(lease.min(Timing::longest_lease()));
    }

    /// Forgets the lengths of granted leases that must have expired. `own` is this node's configured lease.
    pub(crate) fn expire(&mut self, now: Timestamp, own: Duration) {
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
            leases.expire(from + SECOND * u32::try_from(second).unwrap_or(0), SECOND);
        }
        leases.longest()
    }

    #[test]
    fn requested_lease_length_is_remembered_until_lease_has_expired() {
        let mut leases = Leases::new(Timestamp::default(), Duration::ZERO, SECOND);
        leases.record_request(SECOND * 10);
        assert_eq!(after(&mut leases.clone(), 10), SECOND * 10);
        assert_eq!(after(&mut leases, 30), SECOND);
    }

    #[test]
    fn remembered_lease_length_is_capped_at_longest_lease_that_can_be_configured() {
        let mut leases = Leases::new(Timestamp::default(), Duration::MAX, SECOND);
        leases.record_request(Duration::MAX);
        assert_eq!(leases.longest(), Timing::longest_lease());
    }
}
