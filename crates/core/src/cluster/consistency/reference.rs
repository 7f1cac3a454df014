//! Sets and learns the reference configuration (rule: reference).
//!
//! A node that loses its disk learns the reference from a quorum. If a majority of the nodes lose their disks, the
//! cluster starts without a reference, like a new cluster.

use vipward_faults::fault;

use super::Consistency;
use crate::cluster::health::Check;
use crate::cluster::shared::Cx;
use crate::protocol::event::{Event, EventKind};
use crate::protocol::output::Output;
use crate::protocol::reference::{InService, Reference, ReferenceVersion};
use crate::protocol::types::{Digest, GroupId, NodeId, Term};

impl Consistency {
    /// A version higher than that of the reference configuration and of every known operator override (admission).
    pub(super) fn next_version(&self) -> ReferenceVersion {
        let admitted = self.admissions.iter().map(|admission| admission.version);
        let highest = admitted.chain(self.reference.map(|reference| reference.version)).max();
        let highest = highest.unwrap_or_default();
        ReferenceVersion { count: highest.count.saturating_add(1), ..highest }
    }

    /// The newer of `other` and the reference configuration that this node knows.
    pub(crate) fn highest(&self, other: Option<Reference>) -> Option<Reference> {
        self.reference.max(other)
    }

    /// Lets the master request another run of the health checks, because the last one proves nothing about its files.
    pub(crate) fn forget_requested_checks(&mut self) {
        self.checking = None;
    }
}

impl Cx<'_> {
    /// Sets the reference configuration if this node is master of the first group in `term`.
    #[fault(UnappliedSetsReference: running = self.shared.digest().known())]
    #[fault(ReferenceStays: stays = known.is_some_and(|it| it.version.term == term))]
    pub(crate) fn update_reference(&mut self, term: Option<Term>) {
        let checking = self.shared.consistency.checking.take();
        let Some(term) = term else { return };

        let known = self.shared.consistency.reference;
        let scanned = self.shared.digest();
        let running = self.shared.running_digest();
        let new = running.filter(|own| known.is_none_or(|known| known.digest != *own));
        // Keep the old reference configuration while a peer may have a newly added VIP in a different group. The first
        // reference configuration is not delayed, because without one every node passes the consistency check.
        let waits = known.is_some() && self.shared.may_conflict();
        let own = new.filter(|_| !waits && self.is_in_service(scanned, checking));
        let Some(digest) = own.or(known.map(|known| known.digest)) else { return };

        let stays = known.is_some_and(|it| it.version.term == term && it.digest == digest);
        let version = match known {
            _ if stays => return,
            Some(known) if known.version.term > term => return,
            Some(known) if known.version.term == term => self.shared.consistency.next_version(),
            Some(_) | None => ReferenceVersion { term, count: 0 },
        };

        let by = Some(self.shared.config.me);
        self.shared.consistency.reference = Some(Reference { version, digest });
        if own.is_some() {
            // The source of the reference has missed no change, even if it is rejoining because of a different group.
            self.shared.consistency.in_service =
                Some(InService { digest: scanned, reference: digest });
        }
        self.shared.beat_now = true;
        let kind = EventKind::ReferenceSet { version, digest, by };
        self.event(Event::node(kind));
        self.shared.forget_void_admissions();
    }

    /// Whether the load balancer is running and has passed its fatal checks with the configuration `digest`. If the
    /// checks have yet to run with it, requests a run, unless `requested` shows that one is under way.
    #[fault(UnprovenSetsReference = true)]
    fn is_in_service(&mut self, digest: Digest, requested: Option<Digest>) -> bool {
        let first = GroupId(0);
        let stopped = self.shared.config.scanned
            && self.shared.consistency.last_scan.as_ref().is_some_and(|it| it.stopped);
        // A tolerated refusal counts as no failed run (rule: closed listener).
        let is_refusing = self.shared.fatal_checks(first).any(|check| check.refusal.is_some());
        if stopped
            || is_refusing
            || !self.shared.is_healthy(first)
            || self.shared.fatal_checks(first).any(Check::last_run_failed)
        {
            return false;
        }

        if self.shared.fatal_checks(first).all(|check| check.passed_with == Some(digest)) {
            return true;
        }
        self.shared.consistency.checking = Some(digest);
        if requested != Some(digest) {
            self.out.push(Output::RunChecks);
        }
        false
    }

    /// Adopts a reported reference configuration, if it is newer than this node's. `by` is the master that has set it,
    /// if that is known.
    pub(crate) fn learn_reference(&mut self, reference: Reference, by: Option<NodeId>) {
        let before = self.shared.consistency.reference;
        if Some(reference) <= before {
            return;
        }

        self.shared.consistency.reference = Some(reference);
        if before.is_none_or(|before| before.digest != reference.digest) {
            // Peers accept this node's class only together with the current reference configuration.
            self.shared.beat_now |= self.shared.consistency.was_in_sync
                && self.shared.digest() != self.shared.contents();

            let Reference { version, digest } = reference;
            self.event(Event::node(EventKind::ReferenceSet { version, digest, by }));
        }
    }
}
