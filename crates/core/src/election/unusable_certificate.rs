//! Treats an expired or wrong certificate of the tested site as an outage, if a peer has a usable one
//! (rule: unusable certificate).
//!
//! Such a certificate fails only new connections. It therefore causes no diversion and no eviction, and moves the group
//! only if the bridge keeps the established connections.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use vipward_faults::fault;

use crate::cluster::health::brief;
use crate::cluster::shared::Shared;
use crate::election::group::Group;
use crate::protocol::certificate::CertificateState;
use crate::protocol::check_failure::CheckFailure;
use crate::protocol::types::{NodeId, Timestamp};

/// The name under which the failure is reported.
const CHECK_NAME: &str = "site-certificate";
/// A peer that has loaded the same certificate at the same time reports that within this period.
const SURVEY_SPREAD: Duration = Duration::from_secs(15);
/// How long a renewal that has repaired a peer may take to reach this node.
const RENEWAL_SPREAD: Duration = Duration::from_secs(180);

/// The certificates of the tested site that are unusable on this node, by name.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct UnusableCertificates(BTreeMap<Arc<str>, Unusable>);

#[derive(Clone, Debug, Eq, Hash, PartialEq)]
struct Unusable {
    since: Timestamp,
    /// When each peer last had the same problem.
    shared_at: BTreeMap<NodeId, Timestamp>,
}

impl Group {
    /// Records since when this node's certificates have been unusable, and which peers share that.
    pub(super) fn note_unusable_certificates(&mut self, shared: &Shared) {
        let (me, now) = (shared.config.me, shared.now);
        let mut earlier = std::mem::take(&mut self.unusable_certificates.0);

        for name in shared.certificates.of_site(self.id) {
            if is_usable(shared, me, name) != Some(false) {
                continue;
            }
            let new = Unusable { since: now, shared_at: BTreeMap::new() };
            let mut unusable = earlier.remove(name).unwrap_or(new);

            let peers = shared.config.peers();
            let sharing = peers.filter(|peer| is_usable(shared, *peer, name) == Some(false));
            unusable.shared_at.extend(sharing.map(|peer| (peer, now)));
            self.unusable_certificates.0.insert(Arc::clone(name), unusable);
        }
    }

    /// The certificate that fails this node's new clients, but not those of `peer`.
    #[fault(UnusableCertificateIsRisk = None)]
    #[fault(SimultaneousReloadMoves: is_confirmed = true)]
    #[fault(StaggeredRenewalMoves: awaits_renewal = false)]
    fn certificate_failure_against(&self, shared: &Shared, peer: NodeId) -> Option<CheckFailure> {
        for (name, Unusable { since, shared_at }) in &self.unusable_certificates.0 {
            let is_confirmed = shared.now.since(*since) >= SURVEY_SPREAD;
            let awaits_renewal =
                shared_at.get(&peer).is_some_and(|at| shared.now.since(*at) < RENEWAL_SPREAD);
            if is_confirmed && !awaits_renewal && is_usable(shared, peer, name) == Some(true) {
                return Some(failure(name, shared.handshake_on(shared.config.me, name)?));
            }
        }
        None
    }

    /// The failure of this node's certificate, whether or not the better peer can take over.
    pub(super) fn certificate_failure(&self, shared: &Shared) -> Option<CheckFailure> {
        let mut peers = self.standbys(shared, Some(shared.config.me));
        peers.find_map(|peer| self.certificate_failure_against(shared, peer))
    }

    /// The certificate for which the last master should leave the group to `peer`.
    #[fault(CertificateMoveBreaksConnections: keeps_connections = true)]
    pub(super) fn certificate_lost_against(
        &self,
        shared: &Shared,
        peer: NodeId,
    ) -> Option<CheckFailure> {
        let me = shared.config.me;
        let failure = self.certificate_failure_against(shared, peer)?;

        let keeps_connections = self.bridging.covers_all_clients && self.bridging.to.is_some();
        let is_only_worse = |name: &Arc<str>| {
            is_usable(shared, peer, name) == Some(false)
                && is_usable(shared, me, name) == Some(true)
        };
        let is_better = keeps_connections
            && self.was_elected_last(me)
            && self.comparison.pause_left(shared.now).is_zero()
            && self.accepts_connections(shared, peer)
            && self.defect_in_service(shared, peer, me).is_none()
            && !shared.certificates.of_site(self.id).any(is_only_worse);
        is_better.then_some(failure)
    }
}

fn is_usable(shared: &Shared, node: NodeId, name: &str) -> Option<bool> {
    shared.handshake_on(node, name).map(|state| !state.is_unusable())
}

fn failure(name: &str, state: CertificateState) -> CheckFailure {
    let problem = if state == CertificateState::Expired { "has expired" } else { "is wrong" };
    CheckFailure {
        checks: vec![CHECK_NAME.into()],
        is_unrunnable: false,
        description: brief(&format!("{CHECK_NAME} (the certificate {name} {problem})")),
    }
}
