//! Compares the certificates of two load balancers (rule: weaker standby).
//!
//! A site can have too many names for a heartbeat. A node therefore reports only its bad results, and the results that
//! are better than a peer's, so a healthy cluster transmits none. If there are too many bad results, they take turns,
//! except those for which a peer has reported a better one.

use std::cmp::Reverse;
use std::sync::Arc;

use vipward_faults::fault;

use crate::cluster::certificate_files::CertificateList;
use crate::cluster::health::brief;
use crate::cluster::shared::Shared;
use crate::protocol::certificate::{CertificateState, Handshakes, SiteCertificates};
use crate::protocol::types::{GroupId, NodeId, Timestamp};

/// The limit on each kind of entry in a heartbeat: expired certificates, bad results and better results.
const MAX_REPORTED: usize = 64;
/// How many heartbeats a turn lasts, which leaves time for the peers to reply.
const TURN_HEARTBEATS: u32 = 5;

/// The name of a certificate, and its state.
type Outcome = (Arc<str>, CertificateState);

/// The certificates of this node's load balancer.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct Certificates {
    /// The expired ones, with one name for each; `None` while they are unknown.
    pub(crate) expired: Option<Arc<[Arc<str>]>>,
    pub(crate) files: CertificateList,
    handshakes: Handshakes,
    /// The bad ones among `handshakes`. Those of the last change come first.
    bad: Vec<Outcome>,
    changed_at: Timestamp,
    sites: SiteCertificates,
}

impl Certificates {
    pub(crate) fn set_expired(&mut self, names: Option<&[Arc<str>]>) {
        self.expired =
            names.map(|names| names.iter().take(MAX_REPORTED).map(|name| brief(name)).collect());
    }

    pub(crate) fn set_sites(&mut self, sites: &SiteCertificates) {
        self.sites = sites.iter().map(|(group, name)| (*group, brief(name))).collect();
    }

    /// The names of the certificates of the group's tested site.
    pub(crate) fn of_site(&self, group: GroupId) -> impl Iterator<Item = &Arc<str>> {
        self.sites.iter().filter(move |(of, _)| *of == group).map(|(_, name)| name)
    }

    pub(crate) fn set_handshakes(&mut self, now: Timestamp, results: &Handshakes) {
        let results: Handshakes =
            results.iter().map(|(name, state)| (brief(name), *state)).collect();
        if results == self.handshakes {
            return;
        }

        let mut bad = Vec::from_iter(results.clone());
        bad.retain(|(_, state)| state.is_bad());
        bad.sort_by_key(|(name, state)| {
            (self.handshakes.get(name) == Some(state), Reverse(*state))
        });
        (self.handshakes, self.bad, self.changed_at) = (results, bad, now);
    }
}

impl Shared {
    /// The results for this node's heartbeat.
    pub(crate) fn reported_handshakes(&self) -> Handshakes {
        let (me, Certificates { handshakes, bad, changed_at, sites, .. }) =
            (self.config.me, &self.certificates);
        let own = |(name, _): Outcome| Some((Arc::clone(&name), *handshakes.get(&name)?));
        let better = self.other_balancers().flat_map(|peer| self.worse_results(peer, me));
        let better = better.filter_map(own);

        // A tested site's result never waits for its turn.
        let is_disputed = |name: &Arc<str>| {
            let mut states = self.config.members().filter_map(|node| self.handshake_on(node, name));
            states.any(CertificateState::is_unusable)
        };
        let of_sites = sites.iter().map(|(_, name)| name).filter(|name| is_disputed(name));
        let of_sites = of_sites.filter_map(|name| Some((Arc::clone(name), *handshakes.get(name)?)));
        let better = of_sites.chain(better).take(MAX_REPORTED);

        let worse = self.other_balancers().flat_map(|peer| self.worse_results(me, peer));
        let worse: Handshakes = worse.take(MAX_REPORTED).collect();

        let room = (MAX_REPORTED - worse.len()).min(bad.len());
        let turn = self.now.since(*changed_at).as_nanos()
            / (self.interval() * TURN_HEARTBEATS).as_nanos().max(1);
        let first = usize::try_from(turn).unwrap_or_default().wrapping_mul(room) % bad.len().max(1);
        let in_turn = bad.iter().cycle().skip(first).take(room).cloned();

        better.chain(worse).chain(in_turn).collect()
    }

    /// The result for `name` on this node or on a reachable peer, if it is known.
    pub(crate) fn handshake_on(&self, node: NodeId, name: &str) -> Option<CertificateState> {
        self.handshakes_on(node)?.get(name).copied()
    }

    fn handshakes_on(&self, node: NodeId) -> Option<&Handshakes> {
        if node == self.config.me {
            return Some(&self.certificates.handshakes);
        }
        self.live_beat(node).map(|beat| &beat.handshakes)
    }

    /// The results on `node` that are known to be worse than those on `other`.
    fn worse_results(&self, node: NodeId, other: NodeId) -> Vec<Outcome> {
        let Some((on_node, on_other)) = self.handshakes_on(node).zip(self.handshakes_on(other))
        else {
            return Vec::new();
        };

        let names = if on_node.len() < on_other.len() { on_node } else { on_other }.keys();
        let worse = names.filter_map(|name| {
            let state = on_node.get(name)?;
            state.is_worse_than(*on_other.get(name)?).then(|| (Arc::clone(name), *state))
        });
        worse.collect()
    }

    /// The names for which `other` has a valid certificate, and `node` has none.
    pub(crate) fn names_missing_on(&self, node: NodeId, other: NodeId) -> Vec<Arc<str>> {
        let worse = self.worse_results(node, other).into_iter();
        worse.filter(|(_, state)| *state == CertificateState::Wrong).map(|(name, _)| name).collect()
    }

    /// The name and state of a certificate that makes `node` a worse master than `other`. If each lacks a name that the
    /// other has, those are probably the machines' own names, and neither node is better.
    #[fault(PlannedMoveIgnoresExpiry = None)]
    pub(crate) fn certificate_worse_on(&self, node: NodeId, other: NodeId) -> Option<Outcome> {
        if let Some(name) = self.certificate_expired_only_on(node, other) {
            return Some((name, CertificateState::Expired));
        }

        let is_mutual = !self.names_missing_on(other, node).is_empty();
        let mut worse = self.worse_results(node, other).into_iter();
        worse.find(|(_, state)| *state != CertificateState::Wrong || !is_mutual)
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
