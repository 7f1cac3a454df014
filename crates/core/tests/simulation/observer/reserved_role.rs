//! Checks how the master role is reserved while the master's daemon restarts: voters must honour the reservation, and
//! the master may exit only once a quorum has confirmed it.

use vipward_core::{Answer, HeartbeatAnswer};

use crate::clock::{Moment, Nanos};
use crate::host::Host;
use crate::observer::{Asked, Observer, Sent, letter};
use crate::plan::{GROUPS, MACHINES, VOTER_SLOTS};

/// One voter's reservation of the master role for a master that is restarting.
#[derive(Clone, Copy, Debug)]
struct Reservation {
    /// The run of the voter's daemon (incarnation) that reserved the master role.
    by: u32,
    node: usize,
    term: u64,
    /// The sequence number of the last heartbeat in which the master asked the voter to reserve its role.
    send: u64,
    /// When the voter stops reserving the master role, on the voter's clock.
    until: Nanos,
}

/// All voters' reservations of the master role for restarting masters.
#[derive(Clone, Debug, Default)]
pub(super) struct Reservations {
    /// By voter and group: the latest reservation of the master role.
    reserved: [[Option<Reservation>; GROUPS]; MACHINES],
    /// By group: the highest term that its master resigned, or that a forced switchover ended.
    given_up: [u64; GROUPS],
    /// By master, group and voter: the highest term for which the voter has confirmed that it reserves the master's
    /// role during a restart.
    confirmed: [[[u64; VOTER_SLOTS]; GROUPS]; MACHINES],
    /// By voter and sender: which run (incarnation) each one's daemon was in, and the number of the newest heartbeat
    /// that the voter answered.
    answered: [[(u32, u32, u64); MACHINES]; MACHINES],
}

impl Reservations {
    /// Forgets which voters agreed to keep the master role for an earlier process of `node`. These records are
    /// identified by election term, and terms can repeat after every disk is lost.
    pub(super) fn forget_confirmations(&mut self, node: usize) {
        self.confirmed[node] = Default::default();
    }
}

impl Observer {
    /// Whether a voter has reserved the master role, and the master has not given it up.
    pub(crate) fn has_seen_reservation(&self) -> bool {
        self.reservations.reserved.iter().flatten().any(Option::is_some)
    }

    /// Records from a voter's heartbeat reply the groups in which it reserves the master role for the restarting
    /// sender.
    pub(super) fn reservation_answered(
        &mut self,
        voter: usize,
        at: Moment,
        asked: &Asked,
        sent: &Sent,
        answer: &HeartbeatAnswer,
    ) {
        let by = self.incarnations[voter].number;
        let newest = &mut self.reservations.answered[voter][asked.asker];
        let this = (by, asked.asker_incarnation, asked.send);
        if *newest > this {
            return; // An out-of-order heartbeat cannot make the voter reserve the master role.
        }
        *newest = this;
        for group in &answer.groups {
            let index = group.group.index();
            let (Some(hold), Some((term, left))) = (group.hold, sent.hold[index]) else { continue };
            let over = self.reservations.given_up[index] >= term;
            if over || (hold.node.index(), hold.term.0) != (asked.asker, term) {
                continue;
            }
            let known = &mut self.reservations.reserved[voter][index];
            let of = |reserved: &Reservation| {
                (reserved.by, reserved.node, reserved.term) == (by, asked.asker, term)
            };
            if known.is_none_or(|reserved| !of(&reserved) || reserved.send < asked.send) {
                let until = at.local + left;
                *known = Some(Reservation { by, node: asked.asker, term, send: asked.send, until });
            }
        }
    }

    /// Checks that a voter that reserves the role for a restarting master votes for no other node, including itself.
    pub(super) fn check_reservation(&mut self, voter: usize, at: Moment, group: usize, to: usize) {
        let Some(reserved) = self.reservations.reserved[voter][group] else { return };
        let over = self.elections[group].iter().any(|election| election.term > reserved.term);
        let keeps = reserved.by == self.incarnations[voter].number && reserved.until > at.local;
        if keeps && reserved.node != to && !over {
            let (v, a, b) = (letter(voter), letter(reserved.node), letter(to));
            let left = reserved.until - at.local;
            self.violate("hold", || {
                format!("{v} votes for {b}, though it keeps the place of {a} for {left} ns more")
            });
        }
    }

    /// Records that the master role of `term` was given up, so voters need no longer reserve it for a restart.
    pub(super) fn reservation_ended(&mut self, group: usize, term: u64) {
        let given_up = &mut self.reservations.given_up[group];
        *given_up = term.max(*given_up);
        for voter in &mut self.reservations.reserved {
            voter[group].take_if(|reserved| reserved.term <= term);
        }
    }

    /// Records that voter `from` has confirmed to master `node` that it reserves the master role while `node` restarts.
    pub(super) fn reservation_confirmed(&mut self, node: usize, from: usize, answer: &Answer) {
        let Answer::Heartbeat(answer) = answer else { return };
        for group in &answer.groups {
            if let Some(hold) =
                group.hold.filter(|hold| hold.node.index() == node && !hold.left.is_zero())
            {
                let confirmed = &mut self.reservations.confirmed[node][group.group.index()][from];
                *confirmed = hold.term.0.max(*confirmed);
            }
        }
    }

    /// Checks that an exiting master has resigned, or that a quorum has reserved its role, unless its stop timed out.
    pub(super) fn check_exit(&mut self, node: usize, at: Moment, hosts: &[Host]) {
        let asked = hosts[node].process.as_ref().and_then(|process| process.stopping);
        let time_limit = self.incarnations[node].time_limit.unwrap_or_default();
        if asked.is_none_or(|asked| at.real > asked + time_limit) {
            return;
        }
        for group in 0..self.incarnations[node].config.groups.len() {
            let Some(term) = self.term_of(node, group).filter(|_| self.is_master(node, group, at))
            else {
                continue;
            };
            let confirmed = self.reservations.confirmed[node][group];
            let keeps = |voter: usize| voter == node || confirmed[voter] == term;
            if self.incarnations[node].lists.quorum_value(|voter| Nanos::from(keeps(voter))) == 0 {
                let who = letter(node);
                let confirmed = confirmed.iter().filter(|confirmed| **confirmed == term).count();
                self.violate("hold", || {
                    format!("{who} leaves group {group}, and {confirmed} others keep its place")
                });
            }
        }
    }
}
