//! Checks invariant I8: every role change and every mutating cloud call is in the event log before it has effects.

use std::sync::Arc;

use vipward_core::{Cause, Event, EventKind, RoleName};

use crate::clock::{Moment, SEC};
use crate::host::Host;
use crate::observer::{Election, Observer, letter};

/// The period over which changes of master are counted, for `moves_per_hour` and for flap damping.
const HOUR: u64 = 3_600 * SEC;

/// A `CallFinished` event that the current step must log.
#[derive(Clone, Debug)]
pub(crate) struct ExpectedEvent {
    pub(crate) node: usize,
    pub(crate) call: u64,
    pub(crate) request_id: Option<Arc<str>>,
}

impl Observer {
    /// EXEMPTION: I8. Once a call or an election has failed 32 times over at least a minute, the daemon no longer logs
    /// every repeat. The simulation checks the events before the repeats are filtered out. The lab still requires every
    /// call to be in the log. Reason: In a long outage, the repeats would displace the events that explain the outage.
    /// Successes are always logged.
    pub(super) fn journaled(&mut self, node: usize, at: Moment, hosts: &[Host], event: &Event) {
        match &event.kind {
            EventKind::RoleChanged { from, to, .. } => {
                let Some(group) = event.group else {
                    return self.violate("I8", || "a role change without its group".into());
                };
                let group = group.index();
                let known = self.incarnations[node].roles[group];
                let first = !self.incarnations[node].role_known[group];
                if known != *from && !(first && *from == RoleName::None) {
                    let (known, from) = (known.as_str(), from.as_str());
                    self.violate("I8", || {
                        format!("{} changes from {from}, but was {known}", letter(node))
                    });
                }
                if event.term.is_none() || event.cause.is_none() {
                    self.violate("I8", || "a role change without term or cause".into());
                }

                self.role_changed(node, at, group, *to, event);
                if *to == RoleName::Master {
                    self.check_single_master(node, group, at, hosts);
                }
            }
            EventKind::CallStarted { call, .. } => self.started.push(call.0),
            EventKind::CallFinished { call, request_id, .. } => {
                let due = self.due.take_if(|due| due.node == node && due.call == call.0);
                if due.is_some_and(|due| due.request_id != *request_id) {
                    self.violate("I8", || format!("{call:?} is journaled without its request id"));
                }
            }
            EventKind::OwnershipChanged { address, ownership, .. } => {
                let Some(group) = event.group else {
                    return self.violate("I8", || "an ownership without its group".into());
                };
                let address_state =
                    &mut self.incarnations[node].address_states[group.index()][address.index()];
                address_state.ownership = *ownership;
            }
            EventKind::StandingChanged { .. } => self.consistency_event(node, at, event),
            _ => self.alarm_journaled(node, event),
        }
    }

    fn role_changed(&mut self, node: usize, at: Moment, group: usize, to: RoleName, event: &Event) {
        let incarnation = &mut self.incarnations[node];
        let (lists, before) = (incarnation.lists, incarnation.lists_before);
        let from = std::mem::replace(&mut incarnation.roles[group], to);
        incarnation.role_known[group] = true;
        if let Some(mastership) =
            incarnation.masterships[group].as_ref().filter(|_| to == RoleName::Holding)
            && !mastership.has_dead_voter_reply
            && mastership.ends(lists).min(mastership.ends(before))
                > at.local + incarnation.heartbeat()
        {
            self.stepped_down = Some((group, mastership.term));
        }
        let incarnation = &mut self.incarnations[node];
        if to == RoleName::Master {
            let term = event.term.map_or(0, |term| term.0);
            let election = Election { term, node, at: at.real, cause: event.cause };
            self.elected(node, at, group, election);
        } else {
            incarnation.masterships[group] = None;
            if to != RoleName::Candidate {
                incarnation.candidacies[group] = None;
            }
            if to == RoleName::Backup && matches!(from, RoleName::Master | RoleName::Holding) {
                self.consistency_deposed(node, group);
            }
        }
    }

    /// Checks a master that stepped down with more than one heartbeat interval of its lease left (invariant I6). It
    /// must have resigned, or an election must have been won in a higher term. The latter is possible after disk
    /// losses.
    pub(super) fn check_step_down(&mut self, node: usize) {
        let Some((group, term)) = self.stepped_down.take() else { return };
        let outranked = self.elections[group].iter().any(|election| election.term > term);
        if self.incarnations[node].resigned[group] < term && !outranked {
            let who = letter(node);
            self.violate("I6", || format!("{who} holds, though its lease of term {term} is valid"));
        }
    }

    pub(super) fn finished_journaled(&mut self, node: usize) {
        self.started.clear();
        if let Some(due) = self.due.take() {
            self.violate("I8", || {
                format!("{} does not journal the end of call {}", letter(node), due.call)
            });
        }
    }

    /// Checks that voluntary resignations stay within `moves_per_hour` (invariant I7).
    ///
    /// EXEMPTION: I7. If the master cannot serve, a failover may exceed the move budget (`moves_per_hour`), but must
    /// still wait for any flap damping pause. Each `maintenance on` and each cloud notice allows one move beyond the
    /// budget. Reason: The availability guarantee (I10) requires these failovers. See also the rule "notices".
    pub(super) fn count_move(&mut self, node: usize, at: Moment, group: usize, cause: Cause) {
        let voluntary = match cause {
            Cause::Switchover | Cause::Preempt | Cause::Preventive => true,
            Cause::CheckFailed => return self.check_damping(node, at, group),
            Cause::MasterSilent
            | Cause::MasterCrashed
            | Cause::Resigned
            | Cause::Startup
            | Cause::MajorityRegained => false,
        };
        if !voluntary {
            return;
        }
        let incarnation = &mut self.incarnations[node];
        incarnation.voluntary[group].retain(|then| at.local - *then < HOUR);
        incarnation.voluntary[group].push(at.local);
        let moves = incarnation.voluntary[group].len();
        // Count only this node's voluntary resignations, which are a lower bound on the group's moves.
        let most = incarnation.config.moves_per_hour as usize + self.consistency.extra_moves[node];
        if moves > most + 1 {
            self.violate("I7", || {
                format!("{} gives group {group} away {moves} times in an hour", letter(node))
            });
        }
    }

    /// Checks flap damping (invariant I7): once the failovers reach a quarter of `moves_per_hour`, the pause between
    /// them doubles from a second up to a minute.
    fn check_damping(&mut self, node: usize, at: Moment, group: usize) {
        let incarnation = &mut self.incarnations[node];
        let earlier = &mut incarnation.failovers[group];
        earlier.retain(|then| at.local - *then < HOUR);
        let beyond =
            earlier.len().checked_sub(incarnation.config.moves_per_hour.div_ceil(4) as usize);
        let pause = beyond.map_or(0, |beyond| (1 << beyond.min(6)).min(60) * crate::clock::SEC);
        let early = earlier.last().is_some_and(|last| at.local < last + pause);
        earlier.push(at.local);
        if early {
            self.violate("I7", || {
                format!("{} fails group {group} over without backoff", letter(node))
            });
        }
    }
}
