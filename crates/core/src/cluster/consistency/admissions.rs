//! An operator's overrides of the consistency check (rule: admission).

use vipward_faults::fault;

use crate::cluster::peer::Peer;
use crate::cluster::shared::{Cx, Shared};
use crate::protocol::event::{Event, EventKind};
use crate::protocol::reference::{Admission, Reference};
use crate::protocol::types::{Digest, NodeId};

impl Admission {
    /// Whether this operator override is obsolete, because the reference configuration now equals the admitted
    /// configuration or has changed since the override.
    pub(crate) fn is_void(&self, reference: Option<Reference>) -> bool {
        reference.is_some_and(|reference| {
            reference.digest == self.digest
                || reference.version > self.version && reference.digest != self.over
        })
    }
}

impl Shared {
    /// Whether a node quarantined by the configuration consistency check may become master when no other candidate
    /// remains (rule: last resort).
    #[fault(LastResortUnasked = true)]
    pub(crate) fn is_last_resort(&self) -> bool {
        self.config.last_resort
    }

    /// Whether an operator's override that lets `node` serve with the configuration `digest` is known and still valid
    /// (rule: admission).
    #[fault(AdmissionForAnyDigest: same = true)]
    pub(crate) fn is_admitted(
        &self,
        node: NodeId,
        digest: Digest,
        reference: Option<Reference>,
    ) -> bool {
        self.consistency.admissions.iter().any(|admission| {
            let same = admission.digest == digest;
            admission.node == node && same && !admission.is_void(reference)
        })
    }

    /// Whether a quorum, counting this node, knows that an operator let `node` serve with the configuration `digest`.
    pub(crate) fn is_recorded(&self, node: NodeId, digest: Digest) -> bool {
        self.electorate.is_majority(
            |voter| {
                voter == self.config.me
                    || self.peer(voter).is_some_and(|peer| peer.knows_admitted(node, digest))
            },
            self.relies_on_arbiter(self.now),
        )
    }

    /// Records an operator's override that lets `node` serve with the configuration `digest` instead of `over`. It
    /// replaces any earlier override for that node.
    pub(crate) fn admit(&mut self, node: NodeId, digest: Digest, over: Digest) -> Admission {
        let version = self.consistency.next_version();
        let admission = Admission { version, node, digest, over };
        self.consistency.admissions.retain(|old| old.node != node);
        self.consistency.admissions.push(admission);
        self.beat_now = true;
        admission
    }

    #[fault(AdmissionForAnyDigest: differs = false)]
    fn is_obsolete(&self, admission: &Admission) -> bool {
        let digest = self.digest_of(admission.node);
        let differs = digest.is_some_and(|digest| digest != admission.digest);
        admission.is_void(self.consistency.reference) || differs
    }

    pub(crate) fn forget_void_admissions(&mut self) {
        let mut admissions = std::mem::take(&mut self.consistency.admissions);
        admissions.retain(|admission| !self.is_obsolete(admission));
        self.consistency.admissions = admissions;
    }

    /// Records that this node is entering service through an operator's override.
    pub(crate) fn record_entry_by_admission(&mut self) {
        self.consistency.admitted = Some(self.digest());
    }

    /// Whether this node is in service only through an override that is void now. Forgets the override if the node no
    /// longer needs it.
    pub(crate) fn has_admission_ended(&mut self) -> bool {
        let Some(admitted) = self.consistency.admitted else { return false };
        let assessment = self.assessment();
        if assessment.class.is_current() {
            self.consistency.admitted = None;
            return false;
        }
        self.digest() != admitted || !assessment.is_admitted
    }
}

impl Cx<'_> {
    /// Adopts a reported override, if it is valid and newer than the known one for its node.
    pub(crate) fn learn_admission(&mut self, admission: Admission) {
        let Admission { node, digest, version, .. } = admission;
        let known = self.shared.consistency.admissions.iter().find(|known| known.node == node);
        if !self.shared.config.is_balancer(node)
            || known.is_some_and(|known| known.version >= version)
            || self.shared.is_obsolete(&admission)
        {
            return;
        }

        let admissions = &mut self.shared.consistency.admissions;
        admissions.retain(|known| known.node != node);
        admissions.push(admission);
        admissions.sort_unstable_by_key(|known| known.node);
        self.event(Event::node(EventKind::Admitted { node, digest }));
    }
}

impl Peer {
    /// Whether the peer knows that an operator let `node` serve with the configuration `digest`.
    pub(crate) fn knows_admitted(&self, node: NodeId, digest: Digest) -> bool {
        self.admissions.iter().any(|it| (it.node, it.digest) == (node, digest))
    }
}
