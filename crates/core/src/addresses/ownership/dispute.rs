//! Lets a standby warn the master that a VIP has moved away. A master without cloud API access cannot detect that
//! itself (rule: disputed claim).
//!
//! The standby needs two reads that are 2 s apart, and at least 15 s after the master's claim.

use std::collections::BTreeSet;

use super::reconcile::STALE_READ_PERIOD;
use super::{CONFIRMATION_INTERVAL, Ownership};
use crate::protocol::call::Association;
use crate::protocol::types::{AddressId, Elected, Holder, NodeId, Timestamp};

/// The current master's report that it owns every VIP. The cloud need not have confirmed that in this term.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(super) struct PeerClaim {
    by: Elected,
    /// Since when the master has reported, without interruption, that it owns every VIP.
    since: Timestamp,
}

/// What a standby's cloud API reads show about whether the master really owns one VIP.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(super) struct Dispute {
    /// The nodes that a cloud API read has ever identified as the VIP's owner. Their network interfaces are
    /// recognizable, so an unknown interface cannot be theirs.
    recognised: BTreeSet<NodeId>,
    /// The start times of the first and the latest consecutive cloud API reads that showed the VIP not on the master.
    reads: Option<(Timestamp, Timestamp)>,
}

impl Dispute {
    /// Records the node, if any, that a cloud API read reported as the owner.
    pub(super) fn note_owner(&mut self, seen: Option<&Association>) {
        if let Some(Association { holder: Holder::Node(node), .. }) = seen {
            self.recognised.insert(*node);
        }
    }

    fn contradicts(&self, owner: Option<&Holder>, master: NodeId) -> bool {
        match owner {
            None => true,
            Some(Holder::Node(node)) => *node != master,
            Some(Holder::Outside(_)) => self.recognised.contains(&master),
        }
    }

    /// Whether two cloud API reads since `time`, far enough apart, showed that the master does not own the VIP.
    fn is_confirmed_since(&self, time: Timestamp) -> bool {
        self.reads.is_some_and(|(first, last)| {
            first >= time && last.since(first) >= CONFIRMATION_INTERVAL
        })
    }
}

impl Ownership {
    /// Records which master reports that it owns every VIP, on a node that is not master.
    pub(crate) fn track_peer_claim(&mut self, now: Timestamp, master: Option<Elected>) {
        let known = self.peer_claim.filter(|claim| Some(claim.by) == master);
        self.peer_claim = known.or(master.map(|by| PeerClaim { by, since: now }));
    }

    /// Compares a standby's cloud API read, which started at `began`, with the master's report that it owns the VIP.
    pub(super) fn compare_with_claim(&mut self, id: AddressId, began: Timestamp) {
        let Some(address) = self.addresses.get_mut(&id) else { return };
        let (owner, dispute) = (address.last_holder.as_ref(), &mut address.dispute);
        let contradicted = self.peer_claim.filter(|claim| {
            began >= claim.since + STALE_READ_PERIOD && dispute.contradicts(owner, claim.by.node)
        });
        let Some(claim) = contradicted else {
            dispute.reads = None;
            return;
        };
        let first = dispute.reads.map(|(first, _)| first).filter(|it| *it >= claim.since);
        let first = first.unwrap_or(began);
        dispute.reads = Some((first, began));
        if !dispute.is_confirmed_since(claim.since) {
            self.read_at = self.read_at.min(first + CONFIRMATION_INTERVAL);
        }
    }

    /// Whether this standby's cloud API reads contradict the master's report that it owns every VIP.
    pub(crate) fn disputes_claim(&self) -> bool {
        self.peer_claim.is_some_and(|claim| {
            self.addresses.values().any(|it| it.dispute.is_confirmed_since(claim.since))
        })
    }
}
