use std::time::{Duration, UNIX_EPOCH};

use vipward_core::{CallId, DenialReason, Term};

use super::*;

const ADDRESS: AddressId = AddressId(0);
const DAY: u64 = 86_400;

/// A filter, and the entries that it has let through.
#[derive(Default)]
struct Log {
    filter: RepeatFilter,
    events: Vec<EventKind>,
    summaries: Vec<Summary>,
}

impl Log {
    fn keep(&mut self, entries: Vec<Entry>) {
        for entry in entries {
            match entry {
                Entry::Event(timed) => self.events.push(timed.event.kind),
                Entry::Summary(summary) => self.summaries.push(summary),
            }
        }
    }

    fn give(&mut self, second: u64, kinds: impl IntoIterator<Item = EventKind>) {
        for kind in kinds {
            let event = Event { group: Some(GroupId(0)), term: Some(Term(1)), cause: None, kind };
            let timed = TimedEvent { at: UNIX_EPOCH, event };
            let entries = self.filter.filter(Timestamp::from_millis(second * 1_000), timed);
            self.keep(entries);
        }
    }

    /// The events that are logged for `kinds`.
    fn logged(&mut self, second: u64, kinds: &[EventKind]) -> Vec<EventKind> {
        let before = self.events.len();
        self.give(second, kinds.iter().cloned());
        self.events.split_off(before)
    }
}

fn call(id: u64, outcome: &'static str) -> [EventKind; 2] {
    let (call, address, operation) = (CallId(id), Some(ADDRESS), "AssociateAddress");
    let (detail, request_id, took) = (None, None, Duration::ZERO);
    [
        EventKind::CallStarted { call, operation, address, reason: "takeover" },
        EventKind::CallFinished { call, operation, address, outcome, detail, request_id, took },
    ]
}

fn ownership(ownership: OwnershipName) -> EventKind {
    EventKind::OwnershipChanged { address: ADDRESS, ownership, holder: None, reason: "test" }
}

fn role(from: RoleName, to: RoleName) -> EventKind {
    EventKind::RoleChanged { from, to, reason: "test" }
}

/// A log in which a claim has failed once a second for `seconds`.
fn outage(seconds: u64, outcome: &'static str) -> Log {
    let mut log = Log::default();
    for second in 0..seconds {
        log.give(second, call(second, outcome));
        log.give(second, [OwnershipName::Unknown, OwnershipName::NotOwned].map(ownership));
    }
    log
}

#[test]
fn a_day_of_failing_calls_takes_few_events_and_every_call_is_counted() {
    for outcome in ["error", "timeout", "denied", "throttled", "refused"] {
        let mut log = outage(DAY, outcome);
        assert!(log.events.len() + log.summaries.len() < 800, "{outcome}");
        let count = |is: fn(&EventKind) -> bool| log.events.iter().filter(|it| is(it)).count();
        let finished = count(|it| matches!(it, EventKind::CallFinished { .. }));
        assert_eq!(count(|it| matches!(it, EventKind::CallStarted { .. })), finished);

        assert_eq!(log.logged(DAY, &call(DAY, "ok")), call(DAY, "ok"));
        let omitted: u64 = log.summaries.iter().map(|summary| summary.omitted).sum();
        assert_eq!(omitted + finished as u64, DAY);
        let (last, periodic) = log.summaries.split_last().unwrap();
        assert_eq!((last.ended, last.count, last.ms), (true, DAY, (DAY - 1) * 1_000));
        assert!(periodic.len() == 143 && periodic.iter().all(|summary| !summary.ended));

        assert_eq!(log.logged(DAY, &call(0, outcome)), call(0, outcome));
    }
}

#[test]
fn a_short_failure_is_logged_in_full_without_summaries() {
    let mut log = outage(50, "denied");
    log.give(50, call(50, "ok"));
    assert_eq!((log.events.len(), log.summaries.len()), (50 * 4 + 2, 0));
}

#[test]
fn a_changed_failure_and_a_gained_address_are_logged_immediately() {
    let mut log = outage(100, "timeout");
    assert!(log.logged(100, &call(100, "timeout")).is_empty());
    assert_eq!(log.logged(101, &call(101, "denied")), call(101, "denied"));
    assert!(log.logged(102, &call(102, "denied")).is_empty());
    let changes = [OwnershipName::Owned, OwnershipName::NotOwned].map(ownership);
    assert_eq!(log.logged(103, &changes), changes);
}

#[test]
fn an_unrelated_event_during_a_call_keeps_its_place_and_the_call_is_logged_whole() {
    let mut log = outage(100, "timeout");
    let [started, finished] = call(100, "timeout");
    let events = [started, role(RoleName::Master, RoleName::Holding), finished];
    assert_eq!(log.logged(100, &events), events);
}

#[test]
fn a_failure_that_stops_recurring_ends_without_another_event() {
    let mut log = outage(100, "error");
    assert!(log.filter.expire(Timestamp::from_millis(200_000)).is_empty());
    let entries = log.filter.expire(Timestamp::from_millis(220_000));
    log.keep(entries);
    let last = log.summaries.last().unwrap();
    assert_eq!((last.ended, last.count, last.omitted), (true, 100, 39));
}

#[test]
fn a_stop_logs_the_pending_call_and_the_omitted_count() {
    let mut log = outage(100, "error");
    let [started, _] = call(100, "error");
    assert!(log.logged(100, std::slice::from_ref(&started)).is_empty());
    let entries = log.filter.flush();
    log.keep(entries);
    assert_eq!(log.events.last(), Some(&started));
    let last = log.summaries.last().unwrap();
    assert_eq!((last.ended, last.count, last.omitted), (false, 100, 39));
}

#[test]
fn lost_elections_and_denied_votes_are_limited_but_a_won_election_is_logged_whole() {
    use RoleName::{Backup, Candidate, Master};
    let mut log = Log::default();
    let denied = EventKind::VoteDenied { candidate: NodeId(1), reason: DenialReason::Muted };
    for second in 0..DAY {
        log.give(second, [role(Backup, Candidate), denied.clone(), role(Candidate, Backup)]);
    }
    assert!(log.events.len() + log.summaries.len() < 1_000);

    let won = [role(Backup, Candidate), role(Candidate, Master)];
    assert_eq!(log.logged(DAY, &won), won);
}
