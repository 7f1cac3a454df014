//! The requesting side of `vipward divert` (rule: loan).
//!
//! The groups may have different masters. Every node asks for them in the same order, and for the next only once it has the
//! previous one, so two nodes never wait for each other.

use std::time::Duration;

use vipward_faults::fault;

use super::Node;
use crate::election::group::Group;
use crate::protocol::diversion::{DivertedPorts, LoanRequest, LoanState, MAX_LOAN};
use crate::protocol::output::Output;
use crate::protocol::types::{NodeId, Standing, Timestamp};

/// How long an obstacle may last, in addition to one lease. The previous holder's certbot may just be restoring its files.
const PATIENCE: Duration = Duration::from_secs(4);

/// An operator's request, and its progress.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(super) struct Borrowing {
    request: LoanRequest,
    pub(super) state: LoanState,
    held_since: Option<Timestamp>,
    blocked_since: Option<Timestamp>,
}

/// Why this node does not get a group's new connections.
enum Obstacle {
    /// A different node has them.
    Taken(NodeId),
    /// This node must not ask for them.
    Unfit(String),
    /// This node must not ask for them yet.
    Unready(String),
    /// This node has asked for them.
    Unconfirmed(String),
}

impl Node {
    /// A further request only widens a loan that is held, and does not extend its time.
    pub(super) fn on_borrow(&mut self, request: Option<LoanRequest>) {
        let is_held = |borrowing: &&Borrowing| matches!(borrowing.state, LoanState::Held(_));
        self.borrowing = request.map(|request| match self.borrowing.as_ref().filter(is_held) {
            Some(held) => Borrowing { request, ..held.clone() },
            None => Borrowing {
                request,
                state: LoanState::Requested,
                held_since: None,
                blocked_since: None,
            },
        });
    }

    pub(super) fn update_loans(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        let mut borrowing = self.borrowing.take();
        let asked = borrowing.as_mut().map_or(0, |borrowing| self.advance(borrowing, now));

        for group in &mut self.groups {
            let request = borrowing.as_ref().map(|borrowing| &borrowing.request);
            let request =
                request.filter(|it| it.groups.iter().take(asked).any(|id| *id == group.id));
            let wanted = request.map_or(DivertedPorts::None, |request| request.ports);
            self.shared.beat_now |= std::mem::replace(&mut group.loan.wanted, wanted) != wanted;
        }

        self.borrowing = borrowing;
        self.each_group(now, out, Group::lend);
    }

    /// Updates the state, and returns how many of the groups this node asks for.
    #[fault(LoanNeverExpires: has_expired = false)]
    fn advance(&self, borrowing: &mut Borrowing, now: Timestamp) -> usize {
        let has_expired = borrowing.held_since.is_some_and(|since| now.since(since) >= MAX_LOAN);
        if matches!(borrowing.state, LoanState::Refused(_)) {
            return 0;
        }
        if has_expired {
            return borrowing.refuse("it has lasted ten minutes");
        }

        let (is_held, count) = (borrowing.held_since.is_some(), borrowing.request.groups.len());
        let mut granted = borrowing.request.ports;
        for (index, id) in borrowing.request.groups.clone().into_iter().enumerate() {
            let Some(group) = self.groups.iter().find(|group| group.id == id) else { continue };
            let (reason, asked) = match self.granted_ports(group, borrowing, now) {
                Ok(ports) => {
                    granted = granted.min(ports);
                    continue;
                }
                Err(Obstacle::Taken(holder)) if is_held => {
                    (format!("{} has taken it over", self.shared.config.name(holder)), index)
                }
                Err(Obstacle::Taken(holder)) => {
                    (borrowing.state, borrowing.blocked_since) = (LoanState::Waiting(holder), None);
                    return index;
                }
                Err(Obstacle::Unfit(reason)) if !is_held => return borrowing.refuse(&reason),
                Err(Obstacle::Unfit(reason) | Obstacle::Unready(reason)) => (reason, index),
                Err(Obstacle::Unconfirmed(reason)) => (reason, index + 1),
            };

            let blocked_for = now.since(*borrowing.blocked_since.get_or_insert(now));
            if blocked_for >= PATIENCE + self.shared.lease() {
                return borrowing.refuse(&reason);
            }
            if !is_held {
                borrowing.state = LoanState::Requested;
            }
            // A holder keeps asking, so that the loan survives a failover. The master revokes it meanwhile if it must.
            return if is_held { count } else { asked };
        }

        borrowing.held_since.get_or_insert(now);
        (borrowing.state, borrowing.blocked_since) = (LoanState::Held(granted), None);
        count
    }

    fn granted_ports(
        &self,
        group: &Group,
        borrowing: &Borrowing,
        now: Timestamp,
    ) -> Result<DivertedPorts, Obstacle> {
        let (shared, group_name) = (&self.shared, self.group_name(group));
        let no_master = || Obstacle::Unready(format!("{group_name} has no reachable master"));
        let master = self.master(group, now).ok_or_else(no_master)?;

        let grant = group.loan_of(shared, master).grant;
        if let Some(grant) = grant.filter(|grant| grant.holder != shared.config.me) {
            return Err(Obstacle::Taken(grant.holder));
        }
        if master != shared.config.me {
            self.require_fitness(group, master, borrowing)?;
        }

        let name = shared.config.name(master);
        match grant {
            Some(grant) if grant.is_in_effect => Ok(grant.ports),
            Some(_) => Err(Obstacle::Unconfirmed(format!(
                "the bridge of {group_name} does not work; see `sudo vipward status` on {name}"
            ))),
            None => Err(Obstacle::Unconfirmed(format!(
                "the master {name} has not granted the request; if it runs release 0.6.0, upgrade it"
            ))),
        }
    }

    /// Drift that begins during the loan is accepted, because certbot edits nginx's files.
    #[fault(DriftedNodeBorrows: has_drifted = false)]
    fn require_fitness(
        &self,
        group: &Group,
        master: NodeId,
        Borrowing { request, held_since, .. }: &Borrowing,
    ) -> Result<(), Obstacle> {
        let (shared, me) = (&self.shared, self.shared.config.me);
        let name = shared.config.name(me);
        let unfit =
            |problem: &dyn std::fmt::Display| Err(Obstacle::Unfit(format!("{name} {problem}")));

        match shared.standing {
            Standing::Ready | Standing::Probation => {}
            Standing::Joining => return Err(Obstacle::Unready(format!("{name} is still joining"))),
            Standing::Quarantined => return unfit(&"is quarantined"),
            Standing::Maintenance => return unfit(&"is in maintenance mode"),
        }
        if let Some(failure) = shared.fatal_failure(group.id) {
            return unfit(&format_args!("is failing check {}", failure.description));
        }
        if let Some(defect) = group.defect_for_loan(shared, me, master) {
            return unfit(&defect);
        }
        if held_since.is_some() {
            return Ok(());
        }

        let certificate = group.certificate_defect(shared, me, master);
        if let Some(defect) = certificate.filter(|_| request.ports == DivertedPorts::All) {
            return unfit(&format_args!(
                "{defect}, so it may borrow only port 80; copy the certificate of the master {} to it, and \
                 reload its load balancer",
                shared.config.name(master)
            ));
        }
        let has_drifted = !request.accepts_drift && shared.has_drifted_from(me, master);
        match has_drifted {
            true => Err(Obstacle::Unready(format!(
                "{name} has a different configuration; see `sudo vipward diff {}`, or add --accept-drift",
                shared.config.name(master)
            ))),
            false => Ok(()),
        }
    }
}

impl Borrowing {
    /// Returns the number of groups to ask for.
    fn refuse(&mut self, reason: &str) -> usize {
        self.state = LoanState::Refused(reason.into());
        0
    }
}
