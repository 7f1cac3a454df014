//! Computes leases and terms from the messages, to check invariant I1 (one master at a time) and invariant I4 (terms
//! never decrease).
//!
//! A voter's promise to elect no other node counts for 90 % of the requested lease, from when the request was sent
//! (rule: lease timing). A master's lease lasts as long as a majority of these promises.

use vipward_core::{Answer, Cause, Renewal, RoleName, Vote, VoteRequest, own_lease};

use crate::clock::{Moment, Nanos};
use crate::host::Host;
use crate::observer::{
    Election, Lists, MasterBeat, Observer, beat_record, letter, nanos, vote_record,
};
use crate::plan::{ARBITER, VOTER_SLOTS};

/// A voter's promise not to elect a different node, as received by a candidate or master.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stamp {
    /// The number and send time of the newest heartbeat or vote request that the voter granted.
    pub(crate) send: u64,
    pub(crate) sent: Nanos,
    pub(super) lease: Nanos,
    pub(super) local: Nanos,
    pub(super) shadow: Nanos,
}

/// A node's current attempt to be elected master: its term, and the votes granted so far.
#[derive(Clone, Debug)]
pub(crate) struct Candidacy {
    pub(crate) term: u64,
    pub(super) stamps: [Option<Stamp>; VOTER_SLOTS],
}

/// A node's time as master in one term, with the voters' promises that form its lease.
#[derive(Clone, Debug)]
pub(crate) struct Mastership {
    pub(crate) term: u64,
    pub(crate) elected: Moment,
    pub(crate) stamps: [Option<Stamp>; VOTER_SLOTS],
    /// Whether a late reply arrived from a voter process that has since restarted. The reply's promise to elect no
    /// other node is valid, but the core need not count it.
    pub(crate) has_dead_voter_reply: bool,
}

impl Stamp {
    pub(super) fn new(send: u64, at: Moment, lease: Nanos) -> Self {
        let counted = nanos(own_lease(std::time::Duration::from_nanos(lease)));
        Self { send, sent: at.local, lease, local: at.local + counted, shadow: at.shadow + counted }
    }

    pub(super) fn later(old: Option<Self>, new: Self) -> Option<Self> {
        match old {
            // After a reload to a shorter lease, a voter's newest lease grant may expire before an older one.
            Some(old) => Some(Self {
                send: old.send.max(new.send),
                sent: old.sent.max(new.sent),
                lease: new.lease,
                local: old.local.max(new.local),
                shadow: old.shadow.max(new.shadow),
            }),
            None => Some(new),
        }
    }
}

/// The last instant at which a majority of each voter list is still bound by a promise to elect no other node.
fn until(
    lists: Lists,
    stamps: &[Option<Stamp>; VOTER_SLOTS],
    of: impl Fn(&Stamp) -> Nanos,
) -> Nanos {
    lists.quorum_value(|voter| stamps[voter].as_ref().map_or(0, &of))
}

impl Mastership {
    /// When the lease ends on the master's own clock.
    pub(crate) fn ends(&self, lists: Lists) -> Nanos {
        until(lists, &self.stamps, |stamp| stamp.local)
    }

    /// When the lease ends on the master's shadow clock, which keeps running even while the machine is frozen.
    fn ends_for_all(&self, lists: Lists) -> Nanos {
        until(lists, &self.stamps, |stamp| stamp.shadow)
    }
}

impl Observer {
    /// Whether a node is master of the group, with a lease that is valid on both its own clock and its shadow clock,
    /// which keeps running during a freeze.
    pub(crate) fn is_master(&self, node: usize, group: usize, at: Moment) -> bool {
        let incarnation = &self.incarnations[node];
        incarnation.alive
            && incarnation.masterships[group].as_ref().is_some_and(|m| {
                m.ends(incarnation.lists) > at.local
                    && m.ends_for_all(incarnation.lists) > at.shadow
            })
    }

    /// The term of a node's mastership, if it has one.
    pub(crate) fn term_of(&self, node: usize, group: usize) -> Option<u64> {
        self.incarnations[node].masterships[group].as_ref().map(|mastership| mastership.term)
    }

    pub(super) fn beat_sent(
        &mut self,
        node: usize,
        at: Moment,
        hosts: &[Host],
        beat: &vipward_core::Heartbeat,
    ) {
        let lists = self.incarnations[node].lists;
        for withdrawal in &beat.withdrawals {
            self.record_withdrawal(node, at, withdrawal);
        }

        let fresh = self.incarnations[node].sent(beat.send.0).is_none();
        let record = beat_record(at, beat);
        self.incarnations[node].remember(record);

        for (group, mastered) in record.mastered.iter().enumerate() {
            let Some((term, lease)) = *mastered else { continue };
            let own_vote = at.local >= self.incarnations[node].voting_delay_until
                && !self.has_promised_other(node, group, at, hosts);
            let incarnation = &mut self.incarnations[node];
            let valid = incarnation.masterships[group]
                .as_mut()
                .filter(|m| m.term == term && m.ends(lists) > at.local)
                .filter(|_| incarnation.roles[group] == RoleName::Master);
            let Some(mastership) = valid else {
                let known = incarnation.masterships[group].as_ref().filter(|m| m.term == term);
                let ended = known.map(|m| at.local.saturating_sub(m.ends(lists)));
                self.violate("I1", || {
                    let who = letter(node);
                    let ended = ended.map_or(String::new(), |ns| format!(": it ended {ns} ns ago"));
                    format!("{who} claims the lease of term {term}, which it has not{ended}")
                });
                return;
            };

            if fresh && own_vote {
                let stamp = Stamp::new(beat.send.0, at, lease);
                mastership.stamps[node] = Stamp::later(mastership.stamps[node], stamp);
                self.promised(node, group, node, term, stamp, at.local + lease);
                self.check_single_master(node, group, at, hosts);
            }
        }
    }

    pub(super) fn vote_sent(
        &mut self,
        node: usize,
        at: Moment,
        hosts: &[Host],
        request: &VoteRequest,
    ) {
        let (group, term, lease) = (request.group.index(), request.term.0, nanos(request.lease));
        let incarnation = &mut self.incarnations[node];
        incarnation.remember(vote_record(at, request));
        if incarnation.candidacies[group].as_ref().is_some_and(|c| c.term == term) {
            return;
        }

        let role = incarnation.roles[group];
        if !matches!(role, RoleName::Candidate | RoleName::Holding) {
            let what = || format!("{} asks for votes as {}", letter(node), role.as_str());
            self.violate("I8", what);
            return;
        }

        let MasterBeat { from, term: seen, until, .. } = incarnation.seen[group];
        let is_master = self.is_master(from, group, hosts[from].clock.at(at.real))
            && self.term_of(from, group) == Some(seen);
        if request.cause == Cause::MasterSilent && is_master && at.local < until {
            let what = || format!("{} stands, though it hears the master", letter(node));
            self.violate("I6", what);
            return;
        }

        let own_vote = at.local >= self.incarnations[node].voting_delay_until;
        self.consistency_candidacy(node, at, request, own_vote);
        if request.cause != Cause::Switchover {
            // While a master restarts, no other node may start an election for its role. Switchovers are exempt,
            // because an operator can force them.
            self.check_reservation(node, at, group, node);
        }

        let mut candidacy = Candidacy { term, stamps: [None; VOTER_SLOTS] };
        if self.arbiter {
            candidacy.stamps[ARBITER] = self.arbiter_vote(node, at, group, term);
        }
        if own_vote {
            let stamp = Stamp::new(request.send.0, at, lease);
            candidacy.stamps[node] = Some(stamp);
            self.promised(node, group, node, term, stamp, at.local + lease);
        }
        self.incarnations[node].candidacies[group] = Some(candidacy);

        let last_candidacy = self.last_candidacy[node][group];
        if self.terms_preserved && term <= last_candidacy {
            let what =
                || format!("{} stands in term {term} after term {last_candidacy}", letter(node));
            self.violate("I4", what);
        }
        self.last_candidacy[node][group] = last_candidacy.max(term);
        self.used[node] = self.used[node].max(term);
    }

    /// Records the vote or lease renewals in a reply that reached `node`, even if the reply is a duplicate or late.
    pub(super) fn on_answer(
        &mut self,
        node: usize,
        at: Moment,
        hosts: &[Host],
        from: usize,
        answer: &Answer,
    ) {
        match answer {
            Answer::Heartbeat(answer) => {
                let Some(sent) = self.incarnations[node].sent(answer.send.0).copied() else {
                    return;
                };
                for group in &answer.groups {
                    let index = group.group.index();
                    if let Renewal::Renewed { had_run_out } = group.renewal
                        && let Some((term, lease)) = sent.mastered[index]
                    {
                        let stamp = Stamp::new(sent.number, sent.at, lease);
                        self.renewed(node, at, from, index, term, stamp, had_run_out);
                        self.check_single_master(node, index, at, hosts);
                    }
                }
            }
            Answer::Vote(answer) if answer.vote == Vote::Granted => {
                let sent = self.incarnations[node].sent(answer.send.0).copied();
                let vote = sent.and_then(|sent| Some((sent, sent.vote?)));
                let Some((sent, (group, term, lease))) = vote else { return };
                let stamp = Stamp::new(sent.number, sent.at, lease);
                let incarnation = &mut self.incarnations[node];
                if let Some(candidacy) = &mut incarnation.candidacies[group]
                    && candidacy.term == term
                {
                    candidacy.stamps[from] = Stamp::later(candidacy.stamps[from], stamp);
                }
            }
            Answer::Vote(_) | Answer::WithdrawalAck { .. } | Answer::Operator(_) => {}
        }
    }

    #[allow(clippy::too_many_arguments)] // The arguments together describe one lease renewal.
    fn renewed(
        &mut self,
        node: usize,
        at: Moment,
        from: usize,
        group: usize,
        term: u64,
        stamp: Stamp,
        had_run_out: bool,
    ) {
        let lists = self.incarnations[node].lists;
        let mastership = &mut self.incarnations[node].masterships[group];
        let Some(current) = mastership.as_mut().filter(|m| m.term == term) else { return };
        let old = current.stamps[from];
        // If the voter reports an expired lease that is still valid on the master's clock, that clock must have
        // stopped. Skip this test after a late reply from a voter's dead process, which the core may have ignored.
        let stopped = had_run_out
            && !current.has_dead_voter_reply
            && old.is_some_and(|old| old.local > at.local && old.send < stamp.send);
        if current.ends(lists) <= at.local || stopped {
            // The lease has expired, either on the master's clock or while that clock was stopped. A renewal cannot
            // revive it.
            *mastership = None;
            return;
        }
        current.stamps[from] = Stamp::later(old, stamp);
    }

    /// Checks that no other node has a valid lease while `node` does (invariant I1).
    ///
    /// EXEMPTION: I1, I9. If a machine's clock has stopped, the checker ignores the leases, arbiter leases and allow
    /// rules that the machine had at that moment. Reason: The machine cannot know that time has passed (`docs/lan.md`,
    /// Limitations).
    pub(super) fn check_single_master(
        &mut self,
        node: usize,
        group: usize,
        at: Moment,
        hosts: &[Host],
    ) {
        if !self.is_master(node, group, at) {
            return;
        }
        for other in (0..self.voters).filter(|other| *other != node) {
            let older =
                if self.term_of(node, group) < self.term_of(other, group) { node } else { other };
            if self.is_master(other, group, hosts[other].clock.at(at.real))
                && !self.may_overlap(older, at.real)
            {
                let terms = (self.term_of(node, group), self.term_of(other, group));
                self.violate("I1", || {
                    let (a, b) = (letter(node), letter(other));
                    format!("{a} and {b} both hold a valid lease of group {group}: {terms:?}")
                });
            }
        }
    }

    /// Checks a node's event that it has become master.
    ///
    /// EXEMPTION: I4. During the one overlap after a faked crash, the node that appeared to crash may complete an
    /// election in a lower term than its successor's. Reason: A vote from before the apparent crash may still be in
    /// transit. No node's own term decreases.
    pub(super) fn elected(&mut self, node: usize, at: Moment, group: usize, election: Election) {
        let lists = self.incarnations[node].lists;
        let term = election.term;
        let candidacy = self.incarnations[node].candidacies[group].take();
        let stamps = candidacy.filter(|c| c.term == term).map(|c| c.stamps);
        let granted =
            stamps.map_or([false; VOTER_SLOTS], |stamps| stamps.map(|stamp| stamp.is_some()));
        self.check_consistency(node, group, election, granted);
        let mastership = stamps.map(|stamps| Mastership {
            term,
            elected: at,
            stamps,
            has_dead_voter_reply: false,
        });
        if mastership.as_ref().is_none_or(|m| m.ends(lists) <= at.local) {
            let who = letter(node);
            self.violate("I1", || format!("{who} leads in term {term} without a majority"));
        }
        self.incarnations[node].masterships[group] = mastership;
        let last = self.elections[group].iter().map(|old| old.term).max().unwrap_or(0);
        // A node whose clock stopped during its election may win a term that others have since superseded. It has no
        // valid lease, and does not act.
        let valid = self.is_master(node, group, at);
        // A vote may still be in transit to a candidate when a firewall fakes that candidate's crash.
        let is_overtaken = term < last && self.may_overlap(node, at.real);
        if self.terms_preserved && valid && term <= last && !is_overtaken {
            let who = letter(node);
            self.violate("I4", || format!("{who} is elected in term {term} after term {last}"));
        }
        self.elections[group].push(election);
    }
}
