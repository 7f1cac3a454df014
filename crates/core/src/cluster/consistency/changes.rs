//! Determines which load balancer has changed its configuration since two of them were last the same
//! (rule: missed change).
//!
//! The history has these limits:
//!
//! - The comparison covers whole configurations. While two nodes differ, a further change counts as missed even if both
//!   get it.
//! - The history is unknown if either node has lost its state, or if the node cannot write its state after a clean
//!   stop.
//! - Without a master, a node has also missed a change if the reference changed, or an election took place, while it
//!   was down.
//! - The last master is not quarantined unless it has rebooted. A restart of the load balancer while the daemon is down
//!   counts as a reboot.

use vipward_faults::fault;

use crate::cluster::random::Random;
use crate::cluster::shared::Shared;
use crate::protocol::history::{Base, ChangedSide, OwnRevision, PlannedAbsence, Revision};
use crate::protocol::types::{Digest, NodeId, Standing};

impl Shared {
    /// Updates the history from this node's last scan and its peers' last heartbeats. A node `has_clients` while it
    /// serves any group.
    pub(super) fn record_changes(&mut self, has_clients: bool) {
        let Some(digest) = self.digest().known() else { return };

        self.record_own_change(digest, self.contents());
        for peer in (0..=u8::MAX).map(NodeId).take(self.peers.len()) {
            self.record_base(peer);
        }

        let are_files_protected =
            self.is_absence_planned() || self.is_serving_own_files(has_clients);
        if are_files_protected && self.has_own_change() {
            self.consistency.history.has_protected_change = true;
        }

        if let Some(has_changed) = self.has_reachable_master_changed() {
            let consistency = &mut self.consistency;
            consistency.history.current_under = consistency.reference.filter(|_| !has_changed);
        }
    }

    /// Whether this node is in service with files that no automatic repair has written. An unloaded edit counts if the
    /// node has clients, because some files, such as a password file, take effect without a reload.
    #[fault(PullOverwritesServedChange = false)]
    #[fault(PullOverwritesMastersEdit: may_be_in_effect = is_loaded)]
    fn is_serving_own_files(&self, has_clients: bool) -> bool {
        let is_loaded = self.is_applied() || self.running_digest() == Some(self.contents());
        let may_be_in_effect = is_loaded || has_clients;
        let is_repairing = self.consistency.pulling_since().is_some() || self.has_wrong_repair();
        self.standing.is_eligible() && may_be_in_effect && !is_repairing
    }

    /// Whether this node has changed its files since they last matched the master's. Without a comparison with a
    /// master, as on the master itself, the files must be new to every peer.
    fn has_own_change(&self) -> bool {
        let bases = &self.consistency.history.bases;
        match self.changed_side(self.config.me) {
            Some(side) => side != ChangedSide::Master,
            None => !bases.is_empty() && bases.iter().all(|base| base.contents != self.contents()),
        }
    }

    /// Records the peers' revisions if this node leaves service as the first group's master. A change that a standby
    /// has made until then was not in service, so this node does not miss it.
    #[fault(StandbyEditOutdatesMaster: was_master = false)]
    pub(crate) fn record_successors(&mut self, first_master: Option<NodeId>) {
        if !self.standing.is_eligible() {
            return;
        }

        let was_master = first_master == Some(self.config.me);
        let revisions = self.other_balancers().filter(|_| was_master).filter_map(|peer| {
            let (beat, ..) = self.peer(peer)?.beat.as_ref()?;
            Some((peer, beat.revision?))
        });
        self.consistency.history.successors = revisions.collect();
    }

    #[fault(RollbackIsNoChange: seed = u64::from(digest.0[0]))]
    fn record_own_change(&mut self, digest: Digest, contents: Digest) {
        let history = &mut self.consistency.history;
        if history.own.is_some_and(|own| (own.digest, own.contents) == (digest, contents)) {
            return;
        }

        // After a restart, the first scan may end later than the maintenance. Without an earlier scan, any
        // difference may stem from the maintenance.
        let is_in_maintenance = self.standing == Standing::Maintenance
            || history.absence == Some(PlannedAbsence::Maintenance);
        history.has_protected_change |=
            is_in_maintenance && history.own.is_none_or(|own| own.contents != contents);

        // The boot ID keeps a node that has lost a write, or its whole state, from repeating a revision.
        let boot = u64::try_from(self.boot.0 % u128::from(u64::MAX)).unwrap_or_default();
        let seed = boot ^ history.own.map_or(0, |own| own.revision.0);
        let revision = Revision(Random::new(seed).draw());
        history.own = Some(OwnRevision { revision, digest, contents });
    }

    /// Makes the present moment the base with `peer`, if that is a load balancer with the same configuration.
    fn record_base(&mut self, peer: NodeId) {
        let Some(beat) = self.live_beat(peer).filter(|_| self.config.is_balancer(peer)) else {
            return;
        };
        let (contents, revision) = (beat.contents, beat.revision);
        let is_same = contents == self.contents()
            && (beat.digest == self.digest() || self.is_in_sync() && self.is_node_in_sync(peer));
        if !is_same {
            return;
        }

        let consistency = &mut self.consistency;
        if [Some(peer), Some(self.config.me)].contains(&consistency.first_master) {
            consistency.history.has_protected_change = false;
        }

        let bases = &mut consistency.history.bases;
        bases.retain(|base| base.peer != peer);
        bases.extend(revision.map(|revision| Base { peer, revision, contents }));
        bases.sort_unstable_by_key(|base| base.peer);
    }

    fn base(&self, peer: NodeId) -> Option<&Base> {
        self.consistency.history.bases.iter().find(|base| base.peer == peer)
    }

    /// This node's revision. The stored one may be obsolete until the first scan.
    pub(crate) fn revision(&self) -> Option<Revision> {
        self.digest().known()?;
        Some(self.consistency.history.own?.revision)
    }

    /// Whether `peer` has changed its configuration since the base; `None` if unknown.
    pub(super) fn has_peer_changed(&self, peer: NodeId) -> Option<bool> {
        Some(self.live_beat(peer)?.revision? != self.base(peer)?.revision)
    }

    /// `None` if no master is reachable.
    #[fault(UnknownHistoryMissesNothing: is_unchanged = self.has_peer_changed(master) != Some(true))]
    fn has_reachable_master_changed(&self) -> Option<bool> {
        let master = self.consistency.first_master?;
        if master == self.config.me {
            return Some(false);
        }

        let revision = self.live_beat(master)?.revision;
        let successors = &self.consistency.history.successors;
        let is_as_handed_over =
            revision.is_some_and(|revision| successors.contains(&(master, revision)));
        let is_unchanged = self.has_peer_changed(master) == Some(false);
        Some(!is_unchanged && !is_as_handed_over)
    }

    /// Whether the master may have changed since this node was last the same. Without a master, the version of the
    /// reference configuration must be unchanged, because its digest would hide a rollback.
    #[fault(DeadMasterChangedNothing: is_reference_unchanged = true)]
    pub(super) fn has_master_changed(&self) -> bool {
        let consistency = &self.consistency;
        let is_reference_unchanged = consistency.history.current_under == consistency.reference;
        self.has_reachable_master_changed().unwrap_or(!is_reference_unchanged)
    }

    /// Which of `node` and the master has changed; `None` if they are the same, or if that is unknown.
    pub(crate) fn changed_side(&self, node: NodeId) -> Option<ChangedSide> {
        if node == self.config.me {
            return self.assessment().changed;
        }
        self.consistency.first_master.filter(|_| !self.is_node_in_sync(node))?;
        self.live_beat(node)?.changed
    }

    /// Which of `node` and `other` has changed, with `other` in the role of [`ChangedSide::Master`]. Sides are known only
    /// relative to the first group's master, so one of the two must be in sync with it.
    pub(crate) fn side_changed_between(&self, node: NodeId, other: NodeId) -> Option<ChangedSide> {
        if self.is_node_in_sync(other) {
            return self.changed_side(node);
        }

        self.changed_side(other).filter(|_| self.is_node_in_sync(node)).map(|side| match side {
            ChangedSide::Node => ChangedSide::Master,
            ChangedSide::Master => ChangedSide::Node,
            ChangedSide::Both => ChangedSide::Both,
        })
    }

    /// Which of this node and the master has changed since their base, if that is known.
    pub(super) fn side_changed_since_base(&self) -> Option<ChangedSide> {
        let master = self.consistency.first_master?;
        let has_own_change = self.contents().known()? != self.base(master)?.contents
            && Some(self.contents()) != self.contents_of(master);
        match (has_own_change, self.has_peer_changed(master)?) {
            (true, false) => Some(ChangedSide::Node),
            (false, true) => Some(ChangedSide::Master),
            (true, true) => Some(ChangedSide::Both),
            (false, false) => None,
        }
    }
}
