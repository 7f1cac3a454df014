//! Limits repeated failures in the journal. During a long outage the first ones are recorded, and then exponentially
//! fewer.

use std::collections::BTreeMap;

use vipward_core::{AddressId, Event, EventKind, GroupId, RoleName};

/// The number of consecutive failures that are all recorded. After that only the 64th, the 128th and so on are.
const MAX_UNFILTERED_REPEATS: u32 = 32;

/// Counts consecutive failed cloud calls and elections.
#[derive(Debug, Default)]
pub(super) struct RepeatFilter {
    /// By address: how often calls for it have failed in a row, without anybody having refused them.
    calls: BTreeMap<(Option<GroupId>, AddressId), u32>,
    /// By group: how often this node has stood in a row, and was not elected.
    candidacies: BTreeMap<Option<GroupId>, u32>,
}

impl RepeatFilter {
    /// Returns whether to write the event to the journal. The start and end of a call are both written, or neither is.
    pub(super) fn should_record(&mut self, event: &Event) -> bool {
        if let EventKind::RoleChanged { from, to, .. } = &event.kind {
            return self.should_record_role(event.group, *from, *to);
        }
        if let EventKind::CallStarted { address: Some(address), .. } = &event.kind {
            let times = self.calls.get(&(event.group, *address));
            return is_kept(times.map_or(1, |times| times.saturating_add(1)));
        }
        let EventKind::CallFinished { address: Some(address), outcome, .. } = &event.kind else {
            return true;
        };
        let place = (event.group, *address);
        if !["error", "timeout"].contains(outcome) {
            self.calls.remove(&place);
            return true;
        }
        let times = self.calls.entry(place).or_default();
        *times = times.saturating_add(1);
        is_kept(*times)
    }
}

impl RepeatFilter {
    /// Filters role changes. An isolated node starts an election every second for as long as it is isolated.
    fn should_record_role(&mut self, group: Option<GroupId>, from: RoleName, to: RoleName) -> bool {
        let times = self.candidacies.entry(group).or_default();
        match (from, to) {
            (RoleName::Backup, RoleName::Candidate) => {
                *times = times.saturating_add(1);
                is_kept(*times)
            }
            (RoleName::Candidate, RoleName::Backup) => is_kept(*times),
            (_, _) => {
                *times = 0;
                true
            }
        }
    }
}

fn is_kept(times: u32) -> bool {
    times <= MAX_UNFILTERED_REPEATS || times.is_power_of_two()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use vipward_core::CallId;

    use super::*;

    fn ends(repeats: &mut RepeatFilter, outcome: &'static str) -> [bool; 2] {
        let (call, address, operation) = (CallId(1), Some(AddressId(0)), "AssociateAddress");
        let started = EventKind::CallStarted { call, operation, address, reason: "takeover" };
        let (detail, request_id, took) = (None, None, Duration::ZERO);
        let finished =
            EventKind::CallFinished { call, operation, address, outcome, detail, request_id, took };
        [started, finished].map(|kind| {
            let event = Event { group: Some(GroupId(0)), term: None, cause: None, kind };
            repeats.should_record(&event)
        })
    }

    #[test]
    fn of_an_outage_the_beginning_is_kept_and_its_end() {
        // Given an API that is away for a day, and a call each two seconds,
        let mut repeats = RepeatFilter::default();
        let told: Vec<[bool; 2]> = (0..43_200).map(|_| ends(&mut repeats, "error")).collect();
        // then the beginning is told whole, a few lines tell that it goes on, and no call by half,
        assert!(told.iter().take(32).all(|told| *told == [true, true]));
        assert_eq!(told.iter().filter(|told| told[0]).count(), 32 + 10);
        assert!(told.iter().all(|told| told[0] == told[1]));
        // and its end is told, and whatever comes then.
        assert!(ends(&mut repeats, "ok")[1]);
        assert_eq!(ends(&mut repeats, "error"), [true, true]);
        // Who is refused has another trouble each time.
        assert!((0..100).all(|_| ends(&mut repeats, "denied") == [true, true]));
    }

    #[test]
    fn a_node_that_is_cut_off_does_not_fill_the_journal() {
        let mut repeats = RepeatFilter::default();
        let mut tell = |from, to| {
            let kind = EventKind::RoleChanged { from, to, reason: "x" };
            repeats.should_record(&Event { group: Some(GroupId(0)), term: None, cause: None, kind })
        };
        use RoleName::{Backup, Candidate, Master};
        let told = (0..6_000).filter(|_| tell(Backup, Candidate) & tell(Candidate, Backup)).count();
        assert_eq!(told, 32 + 7);
        assert!(tell(Candidate, Master) && tell(Master, Backup) && tell(Backup, Candidate));
    }
}
