//! I1 with a storage arbiter: its vote counts from before the write that took it, and no more from
//! the moment that it is given back.

use vipward_core::{
    ArbiterCall, ArbiterOperation, ArbiterOutcome, ArbiterRecord, ArbiterVote, CallId, Config,
    Reference,
};

use crate::clock::{Moment, Nanos};
use crate::host::Host;
use crate::observer::lease::Stamp;
use crate::observer::{Observer, nanos};
use crate::plan::{ARBITER, GROUPS};

/// What one life asked of the storage.
#[derive(Clone, Debug, Default)]
pub(crate) struct Asked {
    calls: Vec<Call>,
    /// By group: the vote, won for a candidacy in that term.
    won: [Option<(u64, Stamp)>; GROUPS],
    /// By group: when the newest request was sent that told what the record says.
    told: [Option<Nanos>; GROUPS],
}

#[derive(Clone, Copy, Debug)]
struct Call {
    id: CallId,
    group: usize,
    at: Moment,
    /// No answer counts after that.
    until: Nanos,
    /// The write that takes the vote: its nonce and term.
    takes: Option<(u64, u64, Stamp)>,
}

/// For how long a node counts on an arbiter's record at least.
pub(super) fn record_lease(config: &Config) -> Nanos {
    config.arbiter.map_or(0, |arbiter| nanos(arbiter.lease.max(config.timing.lease())))
}

impl Observer {
    pub(super) fn arbiter_asked(&mut self, node: usize, at: Moment, call: &ArbiterCall) {
        let group = call.group.index();
        let mut takes = None;
        if let ArbiterOperation::Put { record, .. } = &call.operation {
            self.gate_writes(node, at, record.reference);
            if record.vote == ArbiterVote::Free {
                self.arbiter_gone(node, group);
            } else {
                let stamp = Stamp::new(0, at, nanos(record.lease));
                takes = Some((record.nonce, record.term.0, stamp));
            }
        }
        let until = at.local + 3 * nanos(call.timeout);
        self.lives[node].asked.calls.push(Call { id: call.id, group, at, until, takes });
    }

    pub(super) fn arbiter_answered(
        &mut self,
        node: usize,
        at: Moment,
        hosts: &[Host],
        call: CallId,
        outcome: &ArbiterOutcome,
    ) {
        let asked = &mut self.lives[node].asked;
        let Some(call) = asked.calls.iter().find(|known| known.id == call).copied() else { return };
        if at.local >= call.until {
            return;
        }
        let group = call.group;
        match outcome {
            ArbiterOutcome::Written(_) => {
                self.arbiter_told(node, &call);
                if let Some((_, term, stamp)) = call.takes {
                    self.arbiter_won(node, at, hosts, (group, term), stamp);
                }
            }
            ArbiterOutcome::Read(record) => {
                let record = record.as_ref().map(|(record, _)| record);
                self.arbiter_told(node, &call);
                self.arbiter_read(node, at, hosts, group, record);
            }
            ArbiterOutcome::Changed
            | ArbiterOutcome::NotStarted
            | ArbiterOutcome::Refused { .. }
            | ArbiterOutcome::Unknown { .. } => {}
        }
    }

    /// A record was read: as good as a voter's answer.
    fn arbiter_told(&mut self, node: usize, call: &Call) {
        let life = &mut self.lives[node];
        let told = &mut life.asked.told[call.group];
        *told = (*told).max(Some(call.at.local));
        let groups = life.config.groups.len();
        let all = life.asked.told[..groups].iter().copied().min().flatten();
        self.gate_told(node, all);
    }

    fn arbiter_read(
        &mut self,
        node: usize,
        at: Moment,
        hosts: &[Host],
        group: usize,
        record: Option<&ArbiterRecord>,
    ) {
        self.gate_reads(node, record.and_then(|record| record.reference));
        let life = &self.lives[node];
        let own = record.filter(|record| match &record.vote {
            ArbiterVote::Free => false,
            ArbiterVote::Held { boot, .. } => *boot == life.boot,
        });
        let Some(own) = own else {
            if let Some(mastery) = &mut self.lives[node].masteries[group] {
                mastery.stamps[ARBITER] = None;
            }
            self.lives[node].asked.won[group] = None;
            return;
        };
        // Perhaps it took the vote, and only the answer was lost.
        let takes = life.asked.calls.iter().filter(|call| call.group == group);
        let taken = takes.filter_map(|call| call.takes).find(|takes| takes.0 == own.nonce);
        if let Some((_, term, stamp)) = taken {
            self.arbiter_won(node, at, hosts, (group, term), stamp);
        }
    }

    fn arbiter_won(
        &mut self,
        node: usize,
        at: Moment,
        hosts: &[Host],
        (group, term): (usize, u64),
        stamp: Stamp,
    ) {
        let lists = self.lives[node].lists;
        let life = &mut self.lives[node];
        let Some(mastery) = life.masteries[group].as_mut().filter(|it| it.term == term) else {
            life.asked.won[group] = Some((term, stamp));
            return;
        };
        if mastery.ends(lists) <= at.local {
            life.masteries[group] = None; // A lapsed lease stays lapsed.
            return;
        }
        mastery.stamps[ARBITER] = Stamp::later(mastery.stamps[ARBITER], stamp);
        self.alone(node, group, at, hosts);
    }

    /// The vote is given back: that may take effect at any time, so that nothing before it counts.
    fn arbiter_gone(&mut self, node: usize, group: usize) {
        let life = &mut self.lives[node];
        if let Some(mastery) = &mut life.masteries[group] {
            mastery.stamps[ARBITER] = None;
        }
        life.asked.won[group] = None;
        life.asked.calls.retain(|call| call.group != group);
    }

    /// The arbiter's vote for a candidacy that begins now.
    pub(super) fn arbiter_vote(
        &self,
        node: usize,
        at: Moment,
        group: usize,
        term: u64,
    ) -> Option<Stamp> {
        let (won, stamp) = self.lives[node].asked.won[group]?;
        (won == term && stamp.local > at.local).then_some(stamp)
    }

    /// A write took effect: the highest reference that the records know.
    pub(crate) fn stored(&mut self, reference: Option<Reference>) {
        self.gate_stored(reference);
    }
}
