//! Checks the voter's side of invariant I1 (one master at a time): no voter has promised its vote to two nodes at the
//! same time.

use vipward_core::{Answer, Renewal, Vote};

use crate::clock::{Moment, Nanos};
use crate::host::Host;
use crate::observer::lease::Stamp;
use crate::observer::{Asked, Observer, letter, nanos};

/// A voter's promise to a candidate or master to elect no other node, and how long the recipient may rely on it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Promise {
    incarnation: u32,
    term: u64,
    /// The sequence number of the heartbeat or vote request that the voter granted.
    send: u64,
    /// The promise's expiry on the recipient's shadow clock, which keeps running during a freeze.
    until: Nanos,
    /// The promise's expiry on the voter's clock, a full lease after its reply, and the voter process that made it.
    voter_until: Nanos,
    by: u32,
}

/// A vote or lease renewal granted in the current step, which is checked at the end of the step.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewPromise {
    voter: usize,
    group: usize,
    to: usize,
    promise: Promise,
    /// Set if the voter, were it to restart, could vote again before this promise expires. The values are the promised
    /// lease duration and the voting delay after a restart.
    forgotten: Option<(Nanos, Nanos)>,
}

impl Observer {
    /// Records each vote or lease renewal in a voter's reply as a promise to elect no other node.
    pub(crate) fn answered(&mut self, voter: usize, at: Moment, asked: &Asked, answer: &Answer) {
        self.consistency_answers(voter, at, asked, answer);
        if let Answer::Heartbeat(answer) = answer
            && !answer.muted.is_zero()
        {
            self.extend_voting_delay(voter, at.local + nanos(answer.muted));
        }
        let incarnation = &self.incarnations[asked.asker];
        if incarnation.number != asked.asker_incarnation {
            return;
        }
        let Some(sent) = incarnation.sent(asked.send).copied() else { return };
        let to = asked.asker;
        match answer {
            Answer::Heartbeat(answer) => {
                self.reservation_answered(voter, at, asked, &sent, answer);
                for group in &answer.groups {
                    let index = group.group.index();
                    if let Renewal::Renewed { .. } = group.renewal
                        && let Some((term, lease)) = sent.mastered[index]
                    {
                        let stamp = Stamp::new(sent.number, sent.at, lease);
                        self.promised(voter, index, to, term, stamp, at.local + lease);
                    }
                }
            }
            Answer::Vote(answer) => {
                if answer.vote == Vote::Granted
                    && let Some((group, term, lease)) = sent.vote
                {
                    let stamp = Stamp::new(sent.number, sent.at, lease);
                    self.promised(voter, group, to, term, stamp, at.local + lease);
                    self.used[voter] = self.used[voter].max(term);
                    self.check_reservation(voter, at, group, to);
                }
            }
            Answer::WithdrawalAck { .. } | Answer::Operator(_) => {}
        }
    }

    /// Extends a restarted node's voting delay to `until`, the end time that the node reports. A late request from a
    /// dead process can prolong the delay. The node cannot have voted for itself yet, so discard any such votes.
    fn extend_voting_delay(&mut self, node: usize, until: Nanos) {
        let incarnation = &mut self.incarnations[node];
        incarnation.voting_delay_until = incarnation.voting_delay_until.max(until);
        for (group, candidacy) in incarnation.candidacies.iter_mut().enumerate() {
            if candidacy.as_mut().and_then(|it| it.stamps[node].take()).is_some() {
                self.promises[node][group][node] = None;
            }
        }
    }

    /// EXEMPTION: I1. After a restart, a node must wait before it votes (rule: voting delay). The checker allows two
    /// things during this wait: a duplicate of the node's earlier vote may arrive late, and the node may start an
    /// election. Reason: Neither is a new vote. The checker assumes that the node has not voted for itself, and reports
    /// a violation if the node wins without enough other votes.
    #[allow(clippy::too_many_arguments)] // The arguments together describe one vote or lease renewal.
    pub(super) fn promised(
        &mut self,
        voter: usize,
        group: usize,
        to: usize,
        term: u64,
        stamp: Stamp,
        voter_until: Nanos,
    ) {
        let lease = stamp.lease;
        let file = nanos(self.incarnations[voter].config.timing.lease());
        let known = file.max(self.on_disk[voter]);
        // A voter that replies to a late copy of a request does not extend its promise to elect no other node.
        let again = self.promises[voter][group][to].is_some_and(|old| {
            let covers = old.send > stamp.send && old.until >= stamp.shadow;
            old.incarnation == self.incarnations[to].number && (old.send == stamp.send || covers)
        });
        // After a restart, a voter refuses to vote for the longer of its configured lease and the lease saved on disk.
        let forgotten = (voter != to && !again && lease > known).then_some((lease, known));
        let (incarnation, by) = (self.incarnations[to].number, self.incarnations[voter].number);
        let (send, until) = (stamp.send, stamp.shadow);
        let promise = Promise { incarnation, term, send, until, voter_until, by };
        self.made.push(NewPromise { voter, group, to, promise, forgotten });
    }

    /// Checks that no voter promises its vote to a node while a different node may still rely on that vote.
    pub(super) fn check_promises(&mut self, real: Nanos, hosts: &[Host]) {
        while let Some(NewPromise { voter, group, to, promise, forgotten }) = self.made.pop() {
            // If the request was delayed for a whole lease period, the requester can no longer count the voter's grant.
            let counts = hosts[to].clock.at(real).shadow < promise.until;
            if let Some((lease, known)) = forgotten.filter(|_| counts) {
                let who = letter(voter);
                let what = || format!("{who} promised {lease} ns and would keep {known} ns");
                self.violate("I1", what);
            }

            for other in (0..self.voters).filter(|other| *other != to) {
                let Some(old) = self.promises[voter][group][other] else { continue };
                let shadow = hosts[other].clock.at(real).shadow;
                if shadow < old.until
                    && self.relies_on(other, group, old, hosts, real)
                    && !self.may_overlap(other, real)
                {
                    self.violate("I1", || {
                        let (v, a, b) = (letter(voter), letter(other), letter(to));
                        let (old, new) = (old.term, promise.term);
                        format!(
                            "{v} promised itself to {b} (group {group}, term {new}) while {a} \
                             may count on its promise of term {old}"
                        )
                    });
                }
            }

            let known = &mut self.promises[voter][group][to];
            // A later copy of the same request does not extend the voter's promise to elect no other node.
            let older = known.is_some_and(|old| {
                (old.incarnation, old.by) == (promise.incarnation, promise.by)
                    && old.send >= promise.send
            });
            if !older {
                // A newer request in the same term never shortens the voter's promise to elect no other node, even
                // after a reload to a shorter lease.
                let same = known.filter(|old| {
                    (old.incarnation, old.term) == (promise.incarnation, promise.term)
                });
                let until = same.map_or(0, |old| old.until).max(promise.until);
                let voter_until =
                    same.filter(|old| old.by == promise.by).map_or(0, |old| old.voter_until);
                *known = Some(Promise {
                    until,
                    voter_until: voter_until.max(promise.voter_until),
                    ..promise
                });
            }
        }
    }

    /// Whether this voter has promised its vote to a different node that still relies on it, and so cannot vote for
    /// itself.
    pub(super) fn has_promised_other(
        &self,
        voter: usize,
        group: usize,
        at: Moment,
        hosts: &[Host],
    ) -> bool {
        let others = (0..self.voters).filter(|other| *other != voter);
        let mut owed =
            others.filter_map(|other| Some((other, self.promises[voter][group][other]?)));
        owed.any(|(other, promise)| {
            promise.by == self.incarnations[voter].number
                && promise.voter_until > at.local
                && self.relies_on(other, group, promise, hosts, at.real)
                && !self.may_overlap(other, at.real)
        })
    }

    /// Whether `node` is still candidate or master in the term for which a voter promised it the vote `old`.
    fn relies_on(
        &self,
        node: usize,
        group: usize,
        old: Promise,
        hosts: &[Host],
        real: Nanos,
    ) -> bool {
        let incarnation = &self.incarnations[node];
        let local = hosts[node].clock.at(real).local;
        incarnation.alive
            && incarnation.number == old.incarnation
            && (incarnation.candidacies[group].as_ref().is_some_and(|c| c.term == old.term)
                || incarnation.masterships[group]
                    .as_ref()
                    .is_some_and(|m| m.term == old.term && m.ends(incarnation.lists) > local))
    }
}
