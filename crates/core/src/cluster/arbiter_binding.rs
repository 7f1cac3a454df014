//! Keeps the two load balancers from using different arbiters, with which each could form a quorum
//! (rule: same arbiter).
//!
//! A change takes two steps. A node releases its former arbiter when its peer has the same new configuration. It binds
//! itself to the new arbiter when the peer's release is on disk, so that restoring the peer's old file is safe too.
//!
//! Only a peer that is in every active voter list can confirm a location. A node also stops using its arbiter if its
//! peer uses a different one. While the peer is unreachable, `vipward bootstrap` replaces the confirmation.

use vipward_faults::fault;

use crate::cluster::shared::Shared;
use crate::protocol::arbiter::{ArbiterBinding, ArbiterReport};
use crate::protocol::types::NodeId;
use crate::protocol::voters::Voters;

impl Shared {
    /// Whether this node must not use the configured arbiter, because its peer may use a different one.
    #[fault(ChangedArbiterUsed = false)]
    pub(crate) fn is_arbiter_unconfirmed(&self) -> bool {
        self.config.arbiter.is_some_and(|arbiter| match self.arbiter_binding {
            ArbiterBinding::Unknown => false,
            ArbiterBinding::Bound(location) => location != arbiter.location,
            ArbiterBinding::Released => true,
        })
    }

    pub(crate) fn arbiter_report(&self) -> Option<ArbiterReport> {
        let bound = match self.disk.arbiter {
            ArbiterBinding::Bound(location) => Some(location),
            ArbiterBinding::Unknown | ArbiterBinding::Released => None,
        };
        Some(ArbiterReport { configured: self.config.arbiter?.location, bound })
    }

    /// Updates the binding from a peer's answer to a heartbeat.
    #[fault(ArbiterBoundEarly: has_other_arbiter = false)]
    #[fault(NewPeerConfirmsArbiter: is_voter = true)]
    pub(crate) fn note_arbiter_report(&mut self, peer: NodeId, report: Option<ArbiterReport>) {
        let Some(own) = self.config.arbiter.map(|arbiter| arbiter.location) else { return };
        let Some(report) = report else { return };

        // A machine that is still being added cannot speak for the machine that it replaces.
        let is_voter = self.electorate.has(peer);
        if !is_voter {
            return;
        }

        let has_other_arbiter = report.bound.is_some_and(|bound| bound != own);
        let is_same = report.configured == own;
        let next = match self.arbiter_binding {
            _ if is_same && !has_other_arbiter => ArbiterBinding::Bound(own),
            ArbiterBinding::Unknown => ArbiterBinding::Released,
            ArbiterBinding::Bound(former) if former != own && is_same => ArbiterBinding::Released,
            // Both nodes use their own arbiter, for example after `vipward bootstrap`.
            ArbiterBinding::Bound(bound)
                if bound == own && report.bound == Some(report.configured) =>
            {
                ArbiterBinding::Released
            }
            unchanged @ (ArbiterBinding::Bound(_) | ArbiterBinding::Released) => unchanged,
        };

        let was_unconfirmed = self.is_arbiter_unconfirmed();
        self.arbiter_binding = next;
        self.beat_now |= self.is_arbiter_unconfirmed() != was_unconfirmed;
    }

    /// Binds a member to its first arbiter, and forgets an arbiter that is no longer a voter.
    pub(crate) fn update_arbiter_binding(&mut self) {
        if self.config.arbiter.is_none() && !self.members.active.lists().any(Voters::have_arbiter) {
            self.arbiter_binding = ArbiterBinding::Unknown;
        } else if self.members.agreed && self.arbiter_binding == ArbiterBinding::Unknown {
            self.bind_configured_arbiter();
        }
    }

    pub(crate) fn bind_configured_arbiter(&mut self) {
        if let Some(arbiter) = self.config.arbiter {
            self.arbiter_binding = ArbiterBinding::Bound(arbiter.location);
        }
    }
}
