//! Follows a peer's maintenance across the replacement of its machine, which loses the stored maintenance mode.

use std::time::Duration;

use vipward_faults::fault;

use crate::protocol::message::Heartbeat;
use crate::protocol::types::{BootId, Standing, Timestamp};

/// How long the operator has to bring a replaced machine into service.
const REPLACEMENT_PERIOD: Duration = Duration::from_secs(600);

/// What a peer's heartbeats have shown of its maintenance.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) enum PeerMaintenance {
    Off,
    /// The last heartbeat, from this process, reported maintenance mode. It counts even if it is old, because
    /// maintenance often includes a reboot.
    On(BootId),
    /// At this time, a new process reported no maintenance mode. The peer has not been able to serve since.
    Replaced(Timestamp),
}

impl PeerMaintenance {
    /// The state after a new heartbeat of the process `boot`.
    pub(crate) fn after(self, now: Timestamp, boot: BootId, beat: &Heartbeat) -> Self {
        let can_serve = beat.standing == Standing::Ready
            && beat.preflight_ok
            && beat.groups.iter().all(|group| group.healthy || group.priority.is_none());

        match self {
            _ if beat.standing == Standing::Maintenance => Self::On(boot),
            _ if can_serve => Self::Off,
            Self::On(previous) if previous != boot => Self::Replaced(now),
            Self::Replaced(_) => self,
            Self::Off | Self::On(_) => Self::Off,
        }
    }

    #[fault(ReplacementPages = matches!(self, Self::On(_)))]
    pub(crate) fn is_in_progress(self, now: Timestamp) -> bool {
        match self {
            Self::Off => false,
            Self::On(_) => true,
            Self::Replaced(at) => now.since(at) < REPLACEMENT_PERIOD,
        }
    }
}
