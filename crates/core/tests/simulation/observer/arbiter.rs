//! Tracks the storage arbiter's vote for invariant I1 (one master at a time). The vote counts from when a node requests
//! the write that acquires it, until the node requests its release.

use vipward_core::{
    ArbiterCall, ArbiterOperation, ArbiterOutcome, ArbiterRecord, ArbiterVote, CallId, Config,
    Reference,
};

use crate::clock::{Moment, Nanos};
use crate::host::Host;
use crate::observer::lease::Stamp;
use crate::observer::{Observer, nanos};
use crate::plan::{ARBITER, GROUPS};

/// One daemon process's requests to the arbiter's storage.
#[derive(Clone, Debug, Default)]
pub(crate) struct Requests {
    calls: Vec<Call>,
    /// By group: the term and expiry of the arbiter's vote, if the node acquired it as a candidate.
    won: [Option<(u64, Stamp)>; GROUPS],
    /// By group: the send time of the newest request that revealed the arbiter record's contents.
    read_at: [Option<Nanos>; GROUPS],
}

#[derive(Clone, Copy, Debug)]
struct Call {
    id: CallId,
    group: usize,
    at: Moment,
    /// Replies after this time are ignored.
    until: Nanos,
    /// For a write that acquires the arbiter's vote: its nonce, its term, and how long the vote is valid.
    acquisition: Option<(u64, u64, Stamp)>,
}

/// The effective arbiter lease, which is at least the node's own lease.
pub(super) fn record_lease(config: &Config) -> Nanos {
    config.arbiter.map_or(0, |arbiter| nanos(arbiter.lease.max(config.timing.lease())))
}

impl Observer {
    pub(super) fn arbiter_asked(&mut self, node: usize, at: Moment, call: &ArbiterCall) {
        let group = call.group.index();
        let mut acquisition = None;
        if let ArbiterOperation::Put { record, .. } = &call.operation {
            self.consistency_writes(node, at, record.reference);
            if record.vote == ArbiterVote::Free {
                self.arbiter_released(node, group);
            } else if matches!(record.vote, ArbiterVote::Held { boot, .. } if boot == self.incarnations[node].boot)
            {
                let stamp = Stamp::new(0, at, nanos(record.lease));
                acquisition = Some((record.nonce, record.term.0, stamp));
            }
        }
        let until = at.local + 3 * nanos(call.timeout) / 2;
        self.incarnations[node].asked.calls.push(Call {
            id: call.id,
            group,
            at,
            until,
            acquisition,
        });
    }

    pub(super) fn arbiter_answered(
        &mut self,
        node: usize,
        at: Moment,
        hosts: &[Host],
        call: CallId,
        outcome: &ArbiterOutcome,
    ) {
        let asked = &mut self.incarnations[node].asked;
        let Some(call) = asked.calls.iter().find(|known| known.id == call).copied() else { return };
        if at.local >= call.until {
            return;
        }
        let group = call.group;
        match outcome {
            ArbiterOutcome::Written(_) => {
                self.record_contents_known(node, &call);
                if let Some((_, term, stamp)) = call.acquisition {
                    self.arbiter_won(node, at, hosts, (group, term), stamp);
                }
            }
            ArbiterOutcome::Read(record) => {
                let record = record.as_ref().map(|(record, _)| record);
                self.record_contents_known(node, &call);
                self.arbiter_read(node, at, hosts, group, record);
            }
            ArbiterOutcome::Changed
            | ArbiterOutcome::NotStarted
            | ArbiterOutcome::Refused { .. }
            | ArbiterOutcome::Unknown { .. } => {}
        }
    }

    /// Notes that a node has read or written a group's record in the arbiter's storage. Once it has done so for every
    /// group, the arbiter counts as reachable, like a voter that has answered a heartbeat.
    fn record_contents_known(&mut self, node: usize, call: &Call) {
        let incarnation = &mut self.incarnations[node];
        let read_at = &mut incarnation.asked.read_at[call.group];
        *read_at = (*read_at).max(Some(call.at.local));
        let groups = incarnation.config.groups.len();
        let all = incarnation.asked.read_at[..groups].iter().copied().min().flatten();
        self.consistency_records_read(node, all);
    }

    fn arbiter_read(
        &mut self,
        node: usize,
        at: Moment,
        hosts: &[Host],
        group: usize,
        record: Option<&ArbiterRecord>,
    ) {
        self.consistency_reads(node, record.and_then(|record| record.reference));
        let incarnation = &self.incarnations[node];
        let own = record.filter(|record| match &record.vote {
            ArbiterVote::Free => false,
            ArbiterVote::Held { boot, .. } => *boot == incarnation.boot,
        });
        let Some(own) = own else {
            if let Some(mastership) = &mut self.incarnations[node].masterships[group] {
                mastership.stamps[ARBITER] = None;
            }
            self.incarnations[node].asked.won[group] = None;
            return;
        };
        // An earlier write may have acquired the vote, although its reply was lost.
        let acquisition = incarnation.asked.calls.iter().filter(|call| call.group == group);
        let taken = acquisition
            .filter_map(|call| call.acquisition)
            .find(|acquisition| acquisition.0 == own.nonce);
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
        let lists = self.incarnations[node].lists;
        let incarnation = &mut self.incarnations[node];
        let Some(mastership) = incarnation.masterships[group].as_mut().filter(|it| it.term == term)
        else {
            incarnation.asked.won[group] = Some((term, stamp));
            return;
        };
        if mastership.ends(lists) <= at.local {
            incarnation.masterships[group] = None; // An expired lease cannot be revived.
            return;
        }
        mastership.stamps[ARBITER] = Stamp::later(mastership.stamps[ARBITER], stamp);
        self.check_single_master(node, group, at, hosts);
    }

    /// Records that the node has asked to release the arbiter's vote. The release may take effect at any time, so the
    /// vote stops counting now, and replies to earlier requests are ignored.
    fn arbiter_released(&mut self, node: usize, group: usize) {
        let incarnation = &mut self.incarnations[node];
        if let Some(mastership) = &mut incarnation.masterships[group] {
            mastership.stamps[ARBITER] = None;
        }
        incarnation.asked.won[group] = None;
        incarnation.asked.calls.retain(|call| call.group != group);
    }

    /// The arbiter's vote, if `node` has acquired it for `term` and it has not expired.
    pub(super) fn arbiter_vote(
        &self,
        node: usize,
        at: Moment,
        group: usize,
        term: u64,
    ) -> Option<Stamp> {
        let (won, stamp) = self.incarnations[node].asked.won[group]?;
        (won == term && stamp.local > at.local).then_some(stamp)
    }

    /// Notes the newest reference configuration in the arbiter's records, after a write.
    pub(crate) fn stored(&mut self, reference: Option<Reference>) {
        self.consistency_stored(reference);
    }
}
