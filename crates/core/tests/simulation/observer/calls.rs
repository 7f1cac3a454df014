//! Checks invariants I2 and I7: cloud calls that move a VIP need a valid, confirmed lease, and are limited in number.

use std::collections::VecDeque;
use std::sync::Arc;

use vipward_core::{
    AddressKind, AssociationId, CallId, CallOutcome, CallReply, ClaimMode, CloudCall, Condition,
    Fencing, Holder, Operation, OwnershipName, Presence, Timestamp,
};

use crate::clock::{Moment, Nanos, SEC};
use crate::cloud::{Owner, interface_of};
use crate::observer::journal::ExpectedEvent;
use crate::observer::{Observer, letter};
use crate::plan::{ADDRESSES, GROUPS};

/// The interval between two cloud reads that must both show a VIP elsewhere before it is reclaimed, if no association
/// ID distinguishes a move from a stale read.
const AGREEMENT: Nanos = 2 * SEC;
const MINUTE: Nanos = 60 * SEC;
/// The window for counting how often a master reclaims a lost VIP. It is shorter than the core's one-minute window,
/// because a call starts some time after the core has counted it.
const REPAIRS_WITHIN: Nanos = 45 * SEC;
/// The number of mutating calls per address and minute that indicates a retry loop without backoff.
const ENDLESS: usize = 150;

/// The history of one daemon process's cloud API calls for one address.
#[derive(Clone, Debug)]
pub(crate) struct AddressState {
    /// The election term of the last claim or release of the address.
    term: u64,
    in_flight: Option<CallId>,
    /// When the term's last mutating call ended, and whether it was a successful claim.
    finished: Option<(Nanos, bool)>,
    /// The times of the first and last cloud reads that showed the address elsewhere, since the last claim or release.
    moved: Option<Nanos>,
    moved_last: Nanos,
    /// Whether a cloud read since the last claim or release showed the address unassigned.
    gone: bool,
    /// Whether a cloud read showed the address on a different node, since the last call with an unknown outcome.
    at_peer: bool,
    /// Whether a call in this term had an unknown outcome, and nothing has since shown that the node owns the address.
    unknown: bool,
    /// The association that the cloud last refused to release, and how often.
    refused_release: Option<(AssociationId, u32)>,
    repairs: VecDeque<Nanos>,
    orders: VecDeque<Nanos>,
    /// Whether the node owns this VIP, according to the last `OwnershipChanged` event that it logged.
    pub(crate) ownership: OwnershipName,
}

impl Default for AddressState {
    fn default() -> Self {
        Self {
            term: 0,
            in_flight: None,
            finished: None,
            moved: None,
            moved_last: 0,
            gone: false,
            at_peer: false,
            unknown: false,
            refused_release: None,
            repairs: VecDeque::new(),
            orders: VecDeque::new(),
            ownership: OwnershipName::Unknown,
        }
    }
}

/// A cloud API call that the core has requested, and that has not finished.
#[derive(Clone, Debug)]
pub(crate) struct PendingCall {
    id: CallId,
    group: usize,
    term: u64,
    operation: Operation,
}

/// A cloud API call that claims or releases a VIP.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MutatingCall {
    id: CallId,
    /// Whether the call ended without having been sent.
    unsent: bool,
    pub(crate) at: Nanos,
    pub(crate) node: usize,
    pub(crate) group: usize,
    pub(crate) term: u64,
    pub(crate) address: usize,
}

impl Observer {
    pub(super) fn call_requested(&mut self, node: usize, at: Moment, call: &CloudCall) {
        let (group, term) = (call.group.index(), call.term.0);
        let known = self.incarnations[node].calls.iter().any(|other| other.id == call.id);
        if known {
            self.violate("interface", || format!("{:?} is used twice", call.id));
        }
        let operation = call.operation.clone();
        self.incarnations[node].calls.push(PendingCall { id: call.id, group, term, operation });
        let counted = call.operation.mutates().is_some()
            || self.incarnations[node].config.throttle.counts_reads;
        if counted && let Err(what) = self.check_throttle(node, at) {
            self.violate("I7", || format!("{}: {what}", letter(node)));
        }
        let Some(address) = call.operation.mutates() else { return };
        let address = address.index();
        if !self.started.contains(&call.id.0) {
            self.violate("I8", || format!("{} does not journal {:?}", letter(node), call.id));
        }
        if let Err(what) = self.check_mutating_call(node, at, call, address) {
            let operation = call.operation.as_str();
            self.violate("I2", || format!("{} orders {operation}: {what}", letter(node)));
        }
        if let Err(what) = self.check_budget(node, at, (group, term), address) {
            self.violate("I7", || format!("{}: {what}", letter(node)));
        }
        let address_state = &mut self.incarnations[node].address_states[group][address];
        if address_state.term != term {
            address_state.term = term;
            address_state.unknown = false;
            address_state.finished = None;
        }
        address_state.in_flight = Some(call.id);
        address_state.moved = None;
        address_state.gone = false;
        let (id, unsent, at) = (call.id, false, at.real);
        self.mutating_calls.push(MutatingCall { id, unsent, at, node, group, term, address });
    }

    /// Checks that a cloud call's extended deadline is at least one heartbeat interval before the end of the lease
    /// under which the call was requested (invariant I2).
    pub(super) fn call_extended(&mut self, node: usize, call: CallId, not_after: Timestamp) {
        let incarnation = &self.incarnations[node];
        let last =
            incarnation.calls.iter().find(|ordered| ordered.id == call).and_then(|ordered| {
                let mastership = incarnation.masterships[ordered.group].as_ref()?;
                let ends =
                    mastership.ends(incarnation.lists).saturating_sub(incarnation.heartbeat());
                (mastership.term == ordered.term).then_some(ends)
            });
        if last.is_none_or(|last| not_after.as_nanos() > last) {
            self.violate("I2", || format!("{} extends {call:?} beyond its lease", letter(node)));
        }
    }

    /// Checks the lease again when a cloud call is sent (invariant I2), because the node may have resigned or been
    /// deposed since requesting the call.
    pub(crate) fn call_sent(&mut self, node: usize, at: Moment, call: &CloudCall) {
        if call.operation.mutates().is_none() {
            return;
        }
        let incarnation = &self.incarnations[node];
        let (group, term) = (call.group.index(), call.term.0);
        let mastership =
            incarnation.masterships[group].as_ref().filter(|mastership| mastership.term == term);
        if mastership.is_none_or(|mastership| mastership.ends(incarnation.lists) <= at.local) {
            let (who, operation) = (letter(node), call.operation.as_str());
            self.violate("I2", || {
                format!("{who} sends {operation} of term {term}, and does not lead in it any more")
            });
        }
    }

    /// Checks invariant I2 for a claim or release: one heartbeat interval of the lease remains, a quorum has confirmed
    /// the lease, and the call does not blindly repeat one with an unknown outcome.
    ///
    /// EXEMPTION: I2. After a cloud call with an unknown outcome, the master must normally use conditional calls. If a
    /// later read shows the VIP on a reachable peer, the master may claim it unconditionally. Only the tests in
    /// `crates/core/tests/rules` check that the peer is reachable. Reason: The peer may be serving clients. To claim
    /// the VIP conditionally, the master must first unassign it from the peer, and so interrupt those clients. An
    /// unconditional claim is less risky, because it rarely takes effect late. If a late claim does move the VIP, the
    /// current master moves it back (rule: unknown outcome).
    ///
    /// EXEMPTION: I2. A claim may be unconditional after EC2 has twice refused to release an IPv4 VIP, or if the
    /// cloud's API has no conditional calls. See the rule "fenced claim".
    fn check_mutating_call(
        &self,
        node: usize,
        at: Moment,
        call: &CloudCall,
        address: usize,
    ) -> Result<(), String> {
        let incarnation = &self.incarnations[node];
        let (group, term) = (call.group.index(), call.term.0);
        let Some(mastership) = incarnation.masterships[group].as_ref().filter(|m| m.term == term)
        else {
            return Err(format!("it is not master in term {term}"));
        };
        let last = mastership.ends(incarnation.lists).saturating_sub(incarnation.heartbeat());
        if at.local > last {
            return Err("less than one interval of its lease is left".into());
        }
        let not_after = call.not_after.map_or(Nanos::MAX, |at| at.as_nanos());
        if not_after > last {
            return Err("it may be sent with less than one interval of lease left".into());
        }

        let address_state = &incarnation.address_states[group][address];
        if let Some(id) = address_state.in_flight {
            return Err(format!("{id:?} for the same address is under way"));
        }
        if let Operation::Release { kind, held, .. } = &call.operation {
            let secondary = matches!(kind, AddressKind::SecondaryIp | AddressKind::SecondaryIpv6);
            let named = held.node().map(|it| it.index());
            if secondary && *held == interface_of(Owner::Node(node)) || named == Some(node) {
                return Err("from its own interface".into());
            }
            if named.is_some() && *kind != AddressKind::SecondaryIpv6 {
                return Err("without having read the holder".into());
            }
        }

        let same = address_state.term == term;
        let kind = incarnation.config.groups[group].addresses[address];
        if kind.is_in_kernel()
            && incarnation.local.kernel[group][address] != Some(Presence::Present)
        {
            return Err("before its kernel has the address".into());
        }
        if !kind.changes_have_ids()
            && same
            && let (Some((_, true)), Some(moved)) = (address_state.finished, address_state.moved)
            && !address_state.gone
            && address_state.moved_last < moved + AGREEMENT
        {
            return Err("though only one read shows that it moved".into());
        }

        let over = match &call.operation {
            // Allow an unconditional claim if this kind of address supports no conditional claim.
            Operation::Claim { kind, .. } if kind.fencing() == Fencing::None => false,
            // The node may also take the VIP whoever owns it, after EC2 has twice refused to detach it from its owner.
            Operation::Claim {
                kind: AddressKind::ElasticIp | AddressKind::SecondaryIp, ..
            } if address_state.refused_release.as_ref().is_some_and(|it| it.1 >= 2) => false,
            Operation::Claim { only, .. } => *only == Condition::Always,
            Operation::Release { .. } | Operation::Observe { .. } => false,
        };

        let queued = |other: &PendingCall| {
            let kinds = &incarnation.config.groups[other.group].addresses;
            let queue = other.operation.mutates().and_then(|it| kinds[it.index()].queue());
            other.id != call.id && queue.is_some() && queue == kind.queue()
        };
        if incarnation.calls.iter().any(queued) {
            return Err("while a call of the same queue is under way".into());
        }

        if over && !kind.reassigns() {
            return Err("unconditional, though the cloud cannot reassign".into());
        }
        if over && incarnation.config.claim == ClaimMode::Fenced {
            return Err("unconditional, though claims are fenced".into());
        }
        if over && same && address_state.unknown && !address_state.at_peer {
            return Err("unconditional, after an unknown outcome".into());
        }

        // A cloud call made at the moment of the election needs no lease renewal. For any later call, a quorum must
        // have renewed the lease after the need for that call arose.
        let decided = match address_state.finished.filter(|_| same) {
            Some((finished, false)) => finished,
            Some((finished, true)) => address_state.moved.unwrap_or(finished),
            None if at.local == mastership.elected.local => return Ok(()),
            None => mastership.elected.local,
        };
        let sent = |voter: usize| mastership.stamps[voter].as_ref().map_or(0, |stamp| stamp.sent);
        if incarnation.lists.quorum_value(sent) < decided {
            return Err("no majority answered since it was decided".into());
        }

        Ok(())
    }

    /// Checks that cloud calls stay within the rate limit's token bucket (invariant I7). A small excess is allowed: if
    /// a move takes two calls, the core takes both tokens at the first call.
    fn check_throttle(&mut self, node: usize, at: Moment) -> Result<(), String> {
        let incarnation = &mut self.incarnations[node];
        let (burst, rate) =
            (incarnation.config.throttle.burst, incarnation.config.throttle.per_minute);
        let (last, left) = incarnation.tokens.unwrap_or((at.local, f64::from(burst)));
        let back = (at.local - last) as f64 / SEC as f64 * f64::from(rate) / 60.0;
        let left = (left + back).min(f64::from(burst)) - 1.0;
        incarnation.tokens = Some((at.local, left));
        if left < -((GROUPS * ADDRESSES) as f64) {
            return Err(format!("more than {burst} calls at once, or {rate} a minute"));
        }
        Ok(())
    }

    /// Checks that a master reclaims a lost VIP no more often than configured, and does not retry cloud calls endlessly
    /// (invariant I7).
    fn check_budget(
        &mut self,
        node: usize,
        at: Moment,
        (group, term): (usize, u64),
        address: usize,
    ) -> Result<(), String> {
        let incarnation = &mut self.incarnations[node];
        let most = incarnation.config.repairs as usize;
        let address_state = &mut incarnation.address_states[group][address];

        if address_state.term != term {
            // Calls are counted per election term, because operators may move a group any number of times.
            address_state.orders.clear();
        }
        address_state.orders.push_back(at.local);
        while address_state.orders.front().is_some_and(|then| at.local - *then >= MINUTE) {
            address_state.orders.pop_front();
        }
        if address_state.orders.len() > ENDLESS {
            return Err("calls for one address without end".into());
        }

        if address_state.term == term
            && let Some((_, true)) = address_state.finished
        {
            if address_state.moved.is_none() {
                return Err("it claims again what nothing took away".into());
            }
            address_state.repairs.push_back(at.local);
            while address_state
                .repairs
                .front()
                .is_some_and(|then| at.local - *then >= REPAIRS_WITHIN)
            {
                address_state.repairs.pop_front();
            }
            if address_state.repairs.len() > most {
                return Err(format!("{} repairs in a minute", address_state.repairs.len()));
            }
        }

        Ok(())
    }

    pub(super) fn call_finished(
        &mut self,
        node: usize,
        at: Moment,
        call: CallId,
        outcome: &CallOutcome,
        request_id: Option<&Arc<str>>,
    ) {
        let incarnation = &mut self.incarnations[node];
        let Some(index) = incarnation.calls.iter().position(|ordered| ordered.id == call) else {
            return;
        };
        let PendingCall { group, term, operation, .. } = incarnation.calls.swap_remove(index);
        let address_states = &mut incarnation.address_states[group];

        let Some(address) = operation.mutates() else {
            let CallOutcome::Ok(CallReply::Described(observed)) = outcome else { return };
            for seen in observed {
                let own = seen.association.as_ref().is_some_and(
                    |association| matches!(association.holder, Holder::Node(n) if n.index() == node),
                );
                let address_state = &mut address_states[seen.address.index()];
                if address_state.in_flight.is_some() {
                    continue;
                }
                if own {
                    address_state.unknown = false;
                } else {
                    address_state.moved.get_or_insert(at.local);
                    address_state.moved_last = at.local;
                    address_state.gone |= seen.association.is_none();
                    address_state.at_peer |= seen
                        .association
                        .as_ref()
                        .is_some_and(|it| matches!(it.holder, Holder::Node(_)));
                }
            }
            return;
        };

        if *outcome == CallOutcome::NotStarted {
            let mut made = self.mutating_calls.iter_mut().rev();
            let made = made.find(|made| (made.node, made.id) == (node, call));
            made.into_iter().for_each(|made| made.unsent = true);
        }

        let address_state = &mut address_states[address.index()];
        address_state.in_flight = None;
        address_state.moved = None;
        address_state.gone = false;
        address_state.at_peer &= !outcome.is_unknown();
        self.due = Some(ExpectedEvent { node, call: call.0, request_id: request_id.cloned() });
        if let (Operation::Release { held, .. }, CallOutcome::Refused { .. }) = (operation, outcome)
        {
            let before = address_state.refused_release.take().filter(|(id, _)| *id == held);
            address_state.refused_release = Some((held, before.map_or(1, |(_, times)| times + 1)));
        }

        if address_state.term != term {
            return;
        }
        let owned = matches!(outcome, CallOutcome::Ok(CallReply::Associated(_)));
        address_state.unknown |= outcome.is_unknown();
        address_state.unknown &= !owned;
        address_state.finished = Some((at.local, owned));
    }

    /// Whether the node's current process has resigned from the group.
    pub(crate) fn has_resigned(&self, node: usize, group: usize) -> bool {
        self.incarnations[node].resigned[group] > 0
    }

    /// Whether the node has logged that it holds the address.
    pub(crate) fn owns(&self, node: usize, group: usize, address: usize) -> bool {
        self.incarnations[node].address_states[group][address].ownership == OwnershipName::Owned
    }

    /// How many mutating calls a node made for an address in a term.
    pub(crate) fn calls_in(&self, group: usize, term: u64, address: usize) -> usize {
        let of =
            |t: &&MutatingCall| (t.group, t.term, t.address) == (group, term, address) && !t.unsent;
        self.mutating_calls.iter().filter(of).count()
    }
}
