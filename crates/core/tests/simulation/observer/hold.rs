//! Places kept for masters that restart, computed from the traffic: who promised what, who left
//! with whose word, and who broke his.

use vipward_core::{Answer, HeartbeatAnswer};

use crate::clock::{Moment, Nanos};
use crate::host::Host;
use crate::observer::{Asked, Observer, Sent, letter};
use crate::plan::{GROUPS, MACHINES, SEATS};

/// A place that a voter keeps.
#[derive(Clone, Copy, Debug)]
struct Kept {
    /// By which of its lives.
    by: u32,
    node: usize,
    term: u64,
    /// The send that asked last.
    send: u64,
    /// On the voter's clock.
    until: Nanos,
}

/// All of them.
#[derive(Clone, Debug, Default)]
pub(super) struct Places {
    /// By voter.
    kept: [[Option<Kept>; GROUPS]; MACHINES],
    /// The highest term that was resigned, by its master or over its head by an operator.
    given_up: [u64; GROUPS],
    /// By master: the term for which it was told so, by whom.
    told: [[[u64; SEATS]; GROUPS]; MACHINES],
    /// By voter and asker: the newest heartbeat that was answered, with the lives of both.
    answered: [[(u32, u32, u64); MACHINES]; MACHINES],
}

impl Places {
    /// What was told to an earlier life; where every disk was lost, terms have begun anew.
    pub(super) fn forget_told(&mut self, node: usize) {
        self.told[node] = Default::default();
    }
}

impl Observer {
    /// A voter's answer leaves it.
    pub(super) fn place_answered(
        &mut self,
        voter: usize,
        at: Moment,
        asked: &Asked,
        sent: &Sent,
        answer: &HeartbeatAnswer,
    ) {
        let by = self.lives[voter].number;
        let newest = &mut self.places.answered[voter][asked.asker];
        let this = (by, asked.asker_life, asked.send);
        if *newest > this {
            return; // One that was overtaken asks for nothing any more.
        }
        *newest = this;
        for group in &answer.groups {
            let index = group.group.index();
            let (Some(hold), Some((term, left))) = (group.hold, sent.hold[index]) else { continue };
            let over = self.places.given_up[index] >= term;
            if over || (hold.node.index(), hold.term.0) != (asked.asker, term) {
                continue;
            }
            let known = &mut self.places.kept[voter][index];
            let of = |kept: &Kept| (kept.by, kept.node, kept.term) == (by, asked.asker, term);
            if known.is_none_or(|kept| !of(&kept) || kept.send < asked.send) {
                let until = at.local + left;
                *known = Some(Kept { by, node: asked.asker, term, send: asked.send, until });
            }
        }
    }

    /// A vote for another, its own included, breaks the word, unless the place is given up.
    pub(super) fn judge_place(&mut self, voter: usize, at: Moment, group: usize, to: usize) {
        let Some(kept) = self.places.kept[voter][group] else { return };
        let over = self.elections[group].iter().any(|election| election.term > kept.term);
        let keeps = kept.by == self.lives[voter].number && kept.until > at.local;
        if keeps && kept.node != to && !over {
            let (v, a, b) = (letter(voter), letter(kept.node), letter(to));
            let left = kept.until - at.local;
            self.violate("hold", || {
                format!("{v} votes for {b}, though it keeps the place of {a} for {left} ns more")
            });
        }
    }

    /// A mastership is resigned: nobody keeps its place any more.
    pub(super) fn place_given_up(&mut self, group: usize, term: u64) {
        let given_up = &mut self.places.given_up[group];
        *given_up = term.max(*given_up);
        for voter in &mut self.places.kept {
            voter[group].take_if(|kept| kept.term <= term);
        }
    }

    /// A master hears that its place is kept.
    pub(super) fn place_told(&mut self, node: usize, from: usize, answer: &Answer) {
        let Answer::Heartbeat(answer) = answer else { return };
        for group in &answer.groups {
            if let Some(hold) = group.hold.filter(|hold| hold.node.index() == node) {
                let told = &mut self.places.told[node][group.group.index()][from];
                *told = hold.term.0.max(*told);
            }
        }
    }

    /// A daemon that stops has given up what it led, or a majority keeps its place; if its
    /// patience did not run out.
    pub(super) fn judge_leaving(&mut self, node: usize, at: Moment, hosts: &[Host]) {
        let asked = hosts[node].process.as_ref().and_then(|process| process.stopping);
        let patience = self.lives[node].patience.unwrap_or_default();
        if asked.is_none_or(|asked| at.real > asked + patience) {
            return;
        }
        for group in 0..self.lives[node].config.groups.len() {
            let Some(term) = self.term_of(node, group).filter(|_| self.leads(node, group, at))
            else {
                continue;
            };
            let told = self.places.told[node][group];
            let keeps = |voter: usize| voter == node || told[voter] == term;
            if self.lives[node].lists.least(|voter| Nanos::from(keeps(voter))) == 0 {
                let who = letter(node);
                let told = told.iter().filter(|told| **told == term).count();
                self.violate("hold", || {
                    format!("{who} leaves group {group}, and {told} others keep its place")
                });
            }
        }
    }
}
