//! Derives the events that record when a group's new connections begin to go to a peer, and when that ends.

use std::collections::VecDeque;
use std::time::Duration;

use vipward_core::{DiversionReason, NodeId, Timestamp};

/// At most this many diversions are recorded in [`LIMIT_PERIOD`]. A stalling queue can cause several in a second, and they
/// would displace the other events.
const MAX_RECORDED: usize = 10;
const LIMIT_PERIOD: Duration = Duration::from_secs(60);

/// A diversion that is in effect in the kernel.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ActiveDiversion {
    /// Why the connections are diverted.
    pub reason: DiversionReason,
    /// The peer that gets them.
    pub to: NodeId,
}

/// A change for the event log.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum DiversionEvent {
    /// The diversion has begun.
    Started(ActiveDiversion),
    /// The diversion has ended, or continues with a different reason or peer.
    Ended(ActiveDiversion),
}

/// The recorded diversions of one group.
#[derive(Clone, Debug, Default)]
pub(super) struct DiversionLog {
    /// The diversion whose start has been recorded, but not its end.
    open: Option<ActiveDiversion>,
    recent_starts: VecDeque<Timestamp>,
}

impl DiversionLog {
    /// Returns the events that lead to `current`. A start that exceeds the limit is returned later, if the diversion lasts.
    pub(super) fn update(
        &mut self,
        now: Timestamp,
        current: Option<ActiveDiversion>,
    ) -> Vec<DiversionEvent> {
        if self.open == current {
            return Vec::new();
        }
        let mut events = Vec::from_iter(self.open.take().map(DiversionEvent::Ended));

        self.recent_starts.retain(|start| now.since(*start) < LIMIT_PERIOD);
        if let Some(diversion) = current
            && self.recent_starts.len() < MAX_RECORDED
        {
            self.recent_starts.push_back(now);
            self.open = Some(diversion.clone());
            events.push(DiversionEvent::Started(diversion));
        }
        events
    }
}

#[cfg(test)]
mod tests {
    use super::DiversionEvent::{Ended, Started};
    use super::*;

    fn diversion(reason: DiversionReason) -> ActiveDiversion {
        ActiveDiversion { reason, to: NodeId(1) }
    }

    #[test]
    fn a_different_reason_ends_one_diversion_and_starts_the_next() {
        let [stall, failure] =
            [DiversionReason::Stall, DiversionReason::FailingCheck].map(diversion);
        let (mut log, now) = (DiversionLog::default(), Timestamp::default());

        assert_eq!(log.update(now, Some(stall.clone())), [Started(stall.clone())]);
        assert_eq!(log.update(now, Some(stall.clone())), []);
        assert_eq!(
            log.update(now, Some(failure.clone())),
            [Ended(stall), Started(failure.clone())]
        );
        assert_eq!(log.update(now, None), [Ended(failure)]);
    }

    #[test]
    fn frequent_diversions_are_limited_and_a_lasting_one_is_still_recorded() {
        let stall = diversion(DiversionReason::Stall);
        let (mut log, now) = (DiversionLog::default(), Timestamp::default());

        let states = [Some(stall.clone()), None].into_iter().cycle().take(101);
        assert_eq!(states.flat_map(|state| log.update(now, state)).count(), 2 * MAX_RECORDED);
        assert_eq!(log.update(now + LIMIT_PERIOD, Some(stall.clone())), [Started(stall)]);
    }
}
