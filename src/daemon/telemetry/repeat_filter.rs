//! Keeps lasting failures from filling the event log. [`Repeats`] selects the attempts that are logged, and the events
//! `failure-repeated` and `failure-ended` count the others.
//!
//! Whether an attempt is logged depends on its result. While attempts may be omitted, the event that starts one is
//! therefore held back until its result is known, or until an unrelated event is logged.
//!
//! Once a cloud call, election or vote has failed 32 times over at least a minute, further failures are logged only
//! every 10 minutes, or when the reason changes. The event `failure-repeated` counts the omitted attempts. The event
//! `failure-ended` is logged after a success, or after two minutes without a failure.

use std::collections::BTreeMap;

use vipward_admin::journal::Record;
use vipward_admin::names::Names;
use vipward_core::{
    AddressId, Event, EventKind, GroupId, Holder, NodeId, OwnershipName, RoleName, Timestamp,
};
use vipward_sys::repeats::Repeats;

use crate::daemon::heartbeat::event_loop::TimedEvent;

#[cfg(test)]
mod tests;

/// Limit on the ownership states that are remembered per failure.
const MAX_OWNERSHIP_STATES: usize = 8;

/// The activity that fails.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Subject {
    /// Mutating calls for an address.
    Call(AddressId),
    /// Reads with this operation name.
    Read(&'static str),
    /// This node's elections. An isolated node starts one every second.
    Election,
    /// A peer's requests for this node's vote.
    Vote(NodeId),
}

type Key = (GroupId, Subject);

/// The part that an event plays in an attempt.
enum Step {
    Started,
    /// The text identifies the reason.
    Failed(String),
    Succeeded,
}

/// An entry for the event log.
pub(super) enum Entry {
    Event(TimedEvent),
    Summary(Summary),
}

/// The counts of a lasting failure.
pub(super) struct Summary {
    key: Key,
    ended: bool,
    count: u64,
    omitted: u64,
    ms: u64,
}

/// A failure that has not ended yet.
struct Failure {
    repeats: Repeats,
    attempt: Attempt,
    /// The ownership states logged during this failure. Failing claims alternate between the same few.
    ownership: Vec<(OwnershipName, Option<Holder>)>,
}

/// The state of the event that started the current attempt.
enum Attempt {
    None,
    Held(TimedEvent),
    /// The result must be logged too.
    Logged,
}

/// The failures that have not ended yet.
#[derive(Default)]
pub(super) struct RepeatFilter {
    failures: BTreeMap<Key, Failure>,
}

impl RepeatFilter {
    /// Returns the entries to write for `timed`, in order.
    pub(super) fn filter(&mut self, now: Timestamp, timed: TimedEvent) -> Vec<Entry> {
        let mut entries = self.expire(now);

        match classify(&timed.event) {
            Some((key, Step::Started)) => match self.failures.get_mut(&key) {
                Some(failure) if failure.repeats.is_limited() => {
                    entries.extend(failure.release());
                    failure.attempt = Attempt::Held(timed);
                }
                Some(_) | None => entries.push(Entry::Event(timed)),
            },
            Some((key, Step::Failed(reason))) => {
                let failure = self.failures.entry(key).or_insert_with(|| Failure::new(now));
                entries.extend(failure.failed(now, key, &reason, timed));
            }
            Some((key, Step::Succeeded)) => {
                entries.extend(self.failures.values_mut().filter_map(Failure::release));
                entries.push(Entry::Event(timed));
                entries.extend(self.failures.remove(&key).and_then(|failure| failure.end(key)));
            }
            None => {
                if !self.repeats_ownership(&timed.event) {
                    entries.extend(self.failures.values_mut().filter_map(Failure::release));
                    entries.push(Entry::Event(timed));
                }
            }
        }

        entries
    }

    /// Ends the failures that have stopped recurring, and returns the entries to write.
    pub(super) fn expire(&mut self, now: Timestamp) -> Vec<Entry> {
        let mut entries = Vec::new();
        self.failures.retain(|key, failure| {
            let ended = failure.repeats.has_ended(now);
            if ended {
                entries.extend(failure.release());
                entries.extend(failure.end(*key));
            }
            !ended
        });
        entries
    }

    /// Returns the entries that are still unwritten when the daemon stops.
    pub(super) fn flush(&mut self) -> Vec<Entry> {
        let mut entries = Vec::new();
        for (key, mut failure) in std::mem::take(&mut self.failures) {
            let omitted = failure.repeats.omitted();
            entries.extend(failure.release());
            entries.extend((omitted > 0).then(|| failure.summary(key, false, omitted)));
        }
        entries
    }

    /// Whether `event` only repeats an ownership state of an address whose calls keep failing.
    fn repeats_ownership(&mut self, event: &Event) -> bool {
        let EventKind::OwnershipChanged { address, ownership, holder, .. } = &event.kind else {
            return false;
        };
        let key = event.group.map(|group| (group, Subject::Call(*address)));
        let Some(failure) = key.and_then(|key| self.failures.get_mut(&key)) else { return false };

        let state = (*ownership, holder.clone());
        if failure.ownership.contains(&state) {
            return failure.repeats.is_limited();
        }

        if *ownership == OwnershipName::Owned {
            // Gaining the address is always logged, and so is the change that follows.
            failure.ownership.clear();
        } else if failure.ownership.len() < MAX_OWNERSHIP_STATES {
            failure.ownership.push(state);
        }
        false
    }
}

impl Failure {
    fn new(now: Timestamp) -> Self {
        Self { repeats: Repeats::new(now), attempt: Attempt::None, ownership: Vec::new() }
    }

    /// Counts a failed attempt, and returns the entries to write for it.
    fn failed(&mut self, now: Timestamp, key: Key, reason: &str, result: TimedEvent) -> Vec<Entry> {
        let (omitted, start) = match std::mem::replace(&mut self.attempt, Attempt::None) {
            Attempt::None => (self.repeats.record(now, reason), None),
            Attempt::Held(start) => (self.repeats.record(now, reason), Some(start)),
            Attempt::Logged => (Some(self.repeats.record_logged(now)), None),
        };
        let Some(omitted) = omitted else { return Vec::new() };

        let summary = (omitted > 0).then(|| self.summary(key, false, omitted));
        start.into_iter().chain([result]).map(Entry::Event).chain(summary).collect()
    }

    /// Returns the event that was held back, if any.
    fn release(&mut self) -> Option<Entry> {
        match std::mem::replace(&mut self.attempt, Attempt::Logged) {
            Attempt::Held(start) => Some(Entry::Event(start)),
            unchanged @ (Attempt::None | Attempt::Logged) => {
                self.attempt = unchanged;
                None
            }
        }
    }

    fn end(&self, key: Key) -> Option<Entry> {
        self.repeats.is_lasting().then(|| self.summary(key, true, self.repeats.omitted()))
    }

    fn summary(&self, key: Key, ended: bool, omitted: u64) -> Entry {
        let ms = u64::try_from(self.repeats.duration().as_millis()).unwrap_or(u64::MAX);
        Entry::Summary(Summary { key, ended, count: self.repeats.count(), omitted, ms })
    }
}

impl Summary {
    /// Converts the summary to a record of the event log.
    pub(super) fn record(&self, names: &Names) -> Record {
        let (group, subject) = self.key;
        let record =
            if self.ended { Record::new("failure-ended") } else { Record::new("failure-repeated") };
        let record = match subject {
            Subject::Call(address) => {
                record.with("failure", "call").with("address", names.address(group, address))
            }
            Subject::Read(operation) => record.with("failure", "read").with("operation", operation),
            Subject::Election => record.with("failure", "election"),
            Subject::Vote(peer) => record.with("failure", "vote").with("peer", names.node(peer)),
        };

        let record = record.of_group(names.group(group));
        record.with("count", self.count).with("omitted", self.omitted).with("ms", self.ms)
    }
}

/// Returns the attempt that `event` belongs to, or `None` for an event that is not part of one.
fn classify(event: &Event) -> Option<(Key, Step)> {
    let (subject, step) = if let EventKind::CallStarted { address, .. } = &event.kind {
        (Subject::Call((*address)?), Step::Started)
    } else if let EventKind::CallFinished { operation, address, outcome, detail, .. } = &event.kind
    {
        let failed = || Step::Failed(format!("{:?} {operation} {outcome} {detail:?}", event.term));
        let step = if *outcome == "ok" { Step::Succeeded } else { failed() };
        (address.map_or(Subject::Read(operation), Subject::Call), step)
    } else if let EventKind::RoleChanged { from, to, reason } = &event.kind {
        let step = match (*from, *to) {
            (RoleName::Backup, RoleName::Candidate) => Step::Started,
            (RoleName::Candidate, RoleName::Backup) => Step::Failed((*reason).to_owned()),
            (_, _) => Step::Succeeded,
        };
        (Subject::Election, step)
    } else if let EventKind::VoteDenied { candidate, reason } = &event.kind {
        (Subject::Vote(*candidate), Step::Failed(reason.as_str().to_owned()))
    } else {
        return None;
    };

    Some(((event.group?, subject), step))
}
