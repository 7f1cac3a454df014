//! The protocol's timing parameters, and the relations between them that ensure safety.

use std::time::Duration;

use crate::protocol::types::Priority;

/// The cluster's timing parameters. Valid by construction; all durations derive from one interval and one count.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Timing {
    heartbeat_interval: Duration,
    misses: u32,
    /// How often address ownership is verified with the cloud in the steady state.
    pub reconcile_interval: Duration,
    /// Whether refused connections count as evidence of a crash.
    pub crash_detection: bool,
}

impl Timing {
    /// The minimum and maximum heartbeat interval.
    pub const HEARTBEAT_INTERVAL: (Duration, Duration) =
        (Duration::from_millis(10), Duration::from_secs(10));
    /// The minimum and maximum of `misses`, the number of heartbeat intervals in a lease.
    pub const MISSES: (u32, u32) = (2, 10);

    /// The longest lease that a configuration can have.
    #[must_use]
    pub fn longest_lease() -> Duration {
        Self::HEARTBEAT_INTERVAL.1 * Self::MISSES.1
    }

    /// Validates the cluster's timing parameters.
    ///
    /// `heartbeat_interval` is VRRP's advertisement interval. The lease lasts `misses` intervals: for that long,
    /// one acknowledged heartbeat excludes every other candidate.
    ///
    /// # Errors
    ///
    /// [`TimingError`] if a value is out of range. With fewer than two misses, one lost heartbeat would end the
    /// lease.
    pub fn new(
        heartbeat_interval: Duration,
        misses: u32,
        reconcile_interval: Duration,
        crash_detection: bool,
    ) -> Result<Self, TimingError> {
        let (shortest, longest) = Self::HEARTBEAT_INTERVAL;
        if !(shortest..=longest).contains(&heartbeat_interval) {
            return Err(TimingError::HeartbeatInterval(heartbeat_interval));
        }
        let (fewest, most) = Self::MISSES;
        if !(fewest..=most).contains(&misses) {
            return Err(TimingError::Misses(misses));
        }
        Ok(Self { heartbeat_interval, misses, reconcile_interval, crash_detection })
    }

    /// Time between two heartbeats, `H`.
    #[must_use]
    pub fn heartbeat_interval(&self) -> Duration {
        self.heartbeat_interval
    }

    /// The number of heartbeat intervals in a lease.
    #[must_use]
    pub fn misses(&self) -> u32 {
        self.misses
    }

    /// How long a voter keeps its promise not to vote for a different node: `misses * H`.
    #[must_use]
    pub fn lease(&self) -> Duration {
        self.heartbeat_interval * self.misses
    }

    /// The extra delay before a standby starts an election, which lets the preferred standby start first. With `H` as
    /// the heartbeat interval, the delay is `(256 - priority)/256 * H + rank * H/16`.
    ///
    /// Source: RFC 9568 section 6.1, Skew_Time. The rank gives different delays to nodes of equal priority.
    #[must_use]
    pub fn skew(&self, priority: Priority, rank: u32) -> Duration {
        let priority = u32::from(u8::from(priority));
        self.heartbeat_interval * (256 - priority) / 256 + self.heartbeat_interval * rank / 16
    }

    /// How long a standby waits for a heartbeat before it starts an election: `misses * H + skew`.
    ///
    /// Source: RFC 9568 section 6.1, Active_Down_Interval.
    #[must_use]
    pub fn master_down_interval(&self, priority: Priority, rank: u32) -> Duration {
        self.lease() + self.skew(priority, rank)
    }
}

/// How long a master treats a granted `lease` as valid: 90% of its length. The lease then ends on the master before it
/// ends on a voter, even if their clocks each drift by 4.5% in opposite directions.
#[must_use]
pub fn own_lease(lease: Duration) -> Duration {
    lease * 9 / 10
}

/// A timing parameter is out of range.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum TimingError {
    /// The heartbeat interval is outside 10 ms to 10 s.
    #[error("heartbeat_interval must be 10ms to 10s, not {0:?}")]
    HeartbeatInterval(Duration),
    /// The number of misses is outside 2 to 10.
    #[error("misses must be 2 to 10, not {0}")]
    Misses(u32),
}
