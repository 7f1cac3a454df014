//! Compares the certificates of two load balancers (rule: weaker standby).
//!
//! A site can have too many names for a heartbeat. A node therefore reports only its bad results, and the results that
//! are better than a peer's, so a healthy cluster transmits none.

use std::cmp::Reverse;
use std::sync::Arc;

use vipward_faults::fault;

use crate::cluster::health::brief;
use crate::cluster::shared::Shared;
use crate::protocol::certificate::{CertificateState, Handshakes};
use crate::protocol::types::NodeId;

/// The limit on each kind of entry in a heartbeat: expired certificates, bad results and better results.
const MAX_REPORTED: usize = 64;

/// The certificates of this node's load balancer.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct Certificates {
    /// The expired ones among those that every release examines; `None` while they are unknown.
    pub(crate) expired: Option<Arc<[Arc<str>]>>,
    handshakes: Handshakes,
    /// The worst of `handshakes`.
    bad: Handshakes,
}

impl Certificates {
    pub(crate) fn set_expired(&mut self, names: Option<&[Arc<str>]>) {
        self.expired =
            names.map(|names| names.iter().take(MAX_REPORTED).map(|name| brief(name)).collect());
    }

    pub(crate) fn set_handshakes(&mut self, results: &Handshakes) {
        self.handshakes = results.iter().map(|(name, state)| (brief(name), *state)).collect();

        let mut bad = Vec::from_iter(self.handshakes.clone());
        bad.retain(|(_, state)| *state != CertificateState::Valid);
        bad.sort_by_key(|(_, state)| Reverse(*state));
        self.bad = bad.into_iter().take(MAX_REPORTED).collect();
    }
}

impl Shared {
    /// The results for this node's heartbeat.
    pub(crate) fn reported_handshakes(&self) -> Handshakes {
        let beats = self.other_balancers().filter_map(|peer| self.live_beat(peer));
        let better = beats.flat_map(|beat| &beat.handshakes).filter_map(|(name, theirs)| {
            let own = self.certificates.handshakes.get(name).filter(|own| *own < theirs)?;
            Some((Arc::clone(name), *own))
        });

        better.take(MAX_REPORTED).chain(self.certificates.bad.clone()).collect()
    }

    /// The name and state of a certificate that is known to be worse on `node` than on `other`.
    #[fault(PlannedMoveIgnoresExpiry = None)]
    pub(crate) fn certificate_worse_on(
        &self,
        node: NodeId,
        other: NodeId,
    ) -> Option<(Arc<str>, CertificateState)> {
        if let Some(name) = self.certificate_expired_only_on(node, other) {
            return Some((name, CertificateState::Expired));
        }

        let results = |node, own| match node == self.config.me {
            true => Some(own),
            false => self.live_beat(node).map(|beat| &beat.handshakes),
        };
        let on_node = results(node, &self.certificates.bad)?;
        let on_other = results(other, &self.certificates.handshakes)?;

        on_node.iter().find_map(|(name, state)| {
            (on_other.get(name)? < state).then(|| (Arc::clone(name), *state))
        })
    }

    fn certificate_expired_only_on(&self, node: NodeId, other: NodeId) -> Option<Arc<str>> {
        let expired = |node| match node == self.config.me {
            true => self.certificates.expired.as_deref(),
            false => self.live_beat(node)?.expired_certificates.as_deref(),
        };

        let on_other = expired(other)?;
        expired(node)?.iter().find(|name| !on_other.contains(name)).cloned()
    }
}
