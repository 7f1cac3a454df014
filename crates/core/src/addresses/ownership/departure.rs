//! Determines whether the cloud delivers a VIP's traffic to a different machine (rule: departure).
//!
//! The evidence for that is the current master's confirmed claim, or two cloud API reads that agree. The traffic counts
//! as gone `propagation_delay` later, unless a later read has shown the VIP on this node.

use vipward_faults::fault;

use super::reconcile::STALE_READ_PERIOD;
use super::{Address, CONFIRMATION_INTERVAL, Ownership, OwnershipState};
use crate::cluster::shared::Shared;
use crate::protocol::call::Association;
use crate::protocol::types::{AddressId, Holder, Timestamp};

/// The observations which indicate that one VIP has moved to a different machine.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub(super) struct Departure {
    /// The times of the first and the latest of the consecutive cloud API reads that showed a different owner.
    reads: Option<(Timestamp, Timestamp)>,
    /// Since when the VIP has been known, without interruption, to be on a different machine.
    since: Option<Timestamp>,
}

impl Departure {
    #[fault(OneReadEmptiesKernel = self.reads.is_some())]
    fn reads_agree(self) -> bool {
        self.reads.is_some_and(|(first, last)| last.since(first) >= CONFIRMATION_INTERVAL)
    }

    #[fault(PropagationIgnored = self.since.unwrap_or(Timestamp::NEVER))]
    fn complete_at(self, shared: &Shared) -> Timestamp {
        self.since.map_or(Timestamp::NEVER, |since| since + shared.config.propagation_delay)
    }
}

impl Address {
    /// Whether the cloud has reported this node as the owner since `time`, and no other owner after that.
    fn was_here_since(&self, shared: &Shared, time: Timestamp) -> bool {
        matches!(
            &self.observed,
            Some((Some(Association { holder, .. }), at))
                if *holder == Holder::Node(shared.config.me) && *at >= time
        )
    }
}

impl Ownership {
    /// On a node that is not master, tracks since when each VIP has been on a different machine. `claimed` is whether
    /// the current master reports a confirmed claim of every VIP.
    pub(crate) fn track_departure(&mut self, shared: &Shared, claimed: bool) {
        self.claimed_by_peer_at = self.claimed_by_peer_at.or(Some(shared.now)).filter(|_| claimed);
        for address in self.addresses.values_mut() {
            let is_elsewhere = match self.claimed_by_peer_at {
                Some(at) => !address.was_here_since(shared, at),
                None => address.departure.reads_agree(),
            };
            let since = address.departure.since.or(Some(shared.now));
            address.departure.since = since.filter(|_| is_elsewhere && address.calling.is_none());
        }
    }

    /// Records a cloud API read on a node that is not master, and schedules another one while it is uncertain whether
    /// the VIP's traffic has left this node.
    pub(super) fn note_standby_read(&mut self, shared: &Shared, id: AddressId) {
        let uses_kernel = self.addresses.values().any(|it| it.kind.is_in_kernel());
        let Some(address) = self.addresses.get_mut(&id) else { return };
        let is_elsewhere = matches!(address.known, OwnershipState::NotOwned(Some(_)));
        let first = address.departure.reads.map_or(shared.now, |(first, _)| first);
        address.departure.reads = is_elsewhere.then_some((first, shared.now));
        let is_pending =
            is_elsewhere && uses_kernel && address.departure.complete_at(shared) > shared.now;
        // A cloud API read that still shows the VIP here soon after the master claimed it may be stale.
        let is_contradicted = self.claimed_by_peer_at.is_some_and(|at| {
            address.was_here_since(shared, at) && shared.now.since(at) < STALE_READ_PERIOD
        });
        if is_pending || is_contradicted {
            let awaits_second_read = is_elsewhere && !address.departure.reads_agree();
            let from = if awaits_second_read { first } else { shared.now };
            self.read_at = self.read_at.min(from + CONFIRMATION_INTERVAL);
        }
    }

    /// Whether the cloud has stopped sending a VIP's traffic to this node. If the VIP is in several route tables, its
    /// route must have moved in all of them.
    pub(crate) fn has_left(&self, shared: &Shared, id: AddressId) -> bool {
        let is_gone = |it: &Address| it.departure.complete_at(shared) <= shared.now;
        let Some(address) = self.addresses.get(&id).filter(|it| is_gone(it)) else { return false };
        let is_related = |it: &Address| {
            it.ip.zip(address.ip).is_none_or(|(a, b)| a == b) && it.kind.is_read_as(address.kind)
        };
        self.addresses.values().all(|it| is_gone(it) || !is_related(it))
    }

    /// Whether the traffic of every cloud VIP has left this node.
    pub(crate) fn have_all_left(&self, shared: &Shared) -> bool {
        self.addresses
            .values()
            .all(|it| it.is_announced() || it.departure.complete_at(shared) <= shared.now)
    }

    /// The next time at which a moved VIP's `propagation_delay` ends, so that its traffic counts as gone from this
    /// node.
    pub(crate) fn next_departure(&self, shared: &Shared) -> Timestamp {
        let times = self.addresses.values().map(|it| it.departure.complete_at(shared));
        times.filter(|at| *at > shared.now).min().unwrap_or(Timestamp::NEVER)
    }
}
