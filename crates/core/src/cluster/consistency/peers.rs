//! The classes of the other load balancers, as their heartbeats report them.

use super::class::ConfigClass;
use crate::cluster::shared::Shared;
use crate::protocol::message::Heartbeat;
use crate::protocol::reference::Reference;
use crate::protocol::types::{Digest, NodeId, Standing};

impl ConfigClass {
    /// The class of a node as a voter sees it, for whom `reference` applies. The node's eligibility state shows
    /// whether it is outdated, so the worst result is [`Self::Drifted`].
    pub(crate) fn reported(is_in_sync: bool, digest: Digest, reference: Option<Reference>) -> Self {
        if is_in_sync {
            Self::Same
        } else if reference.is_some_and(|reference| reference.digest == digest) {
            Self::Lagging
        } else {
            Self::Drifted
        }
    }
}

impl Shared {
    /// The class of a load balancer, if it is this node or reachable.
    pub(crate) fn class_of(&self, node: NodeId) -> Option<ConfigClass> {
        if node == self.config.me {
            return Some(self.assessment().class);
        }

        let (beat, reference) = (self.live_beat(node)?, self.consistency.reference);
        let class = ConfigClass::reported(self.is_node_in_sync(node), beat.digest, reference);
        let is_outdated = !class.is_current() && beat.standing == Standing::Quarantined;
        Some(if is_outdated { ConfigClass::Outdated } else { class })
    }

    /// The digest of the reference configuration, if there is one and `digest` is different.
    pub(crate) fn reference_other_than(&self, digest: Digest) -> Option<Digest> {
        self.consistency.reference.map(|reference| reference.digest).filter(|own| *own != digest)
    }

    /// Whether a heartbeat shows that its sender's class is [`ConfigClass::Same`]. The digest decides if the sender
    /// knows a different reference configuration.
    pub(crate) fn reports_in_sync(&self, beat: &Heartbeat) -> bool {
        let Some(reference) = self.consistency.reference else { return true };

        let is_informed = beat.reference.is_some_and(|it| it.digest == reference.digest);
        if is_informed { beat.in_sync } else { beat.digest == reference.digest }
    }

    /// Whether `node` is known to be in sync. A peer's report does not count if the peer lacks a running master's
    /// files, because the report may predate the master's latest edit.
    pub(crate) fn is_node_in_sync(&self, node: NodeId) -> bool {
        if node == self.config.me {
            return self.is_in_sync();
        }
        let Some(beat) = self.live_beat(node) else { return false };

        let master = self.consistency.first_master;
        let master_contents = master.and_then(|it| self.contents_of(it));
        master == Some(node)
            || self.reports_in_sync(beat) && master_contents.is_none_or(|it| it == beat.contents)
    }

    /// Whether a planned move from `master` to `successor` would change what clients get. Until there is a reference
    /// configuration, the two nodes must have equal digests.
    pub(crate) fn has_drifted_from(&self, successor: NodeId, master: NodeId) -> bool {
        let has_different_files = match self.consistency.reference {
            Some(_) => !self.is_node_in_sync(successor),
            None => self.digest_of(master).is_some_and(|it| Some(it) != self.digest_of(successor)),
        };
        has_different_files || self.has_drifted_input(successor, master)
    }

    /// Whether the last heartbeat of `peer`, however old, shows that it could be elected with different files than this
    /// node's. A restart of its daemon would not change that.
    pub(crate) fn was_last_seen_drifted(&self, peer: NodeId) -> bool {
        let Some((beat, ..)) = self.peer(peer).and_then(|it| it.beat.as_ref()) else {
            return false;
        };
        let Some(contents) = beat.contents.known() else { return false };

        let is_excluded = matches!(beat.standing, Standing::Quarantined | Standing::Maintenance);
        !is_excluded && (contents != self.contents() || !self.reports_in_sync(beat))
    }

    /// Whether the last scan of this node, or of a reachable peer, could not read an entry.
    pub(crate) fn has_unreadable_entries(&self, node: NodeId) -> bool {
        if node != self.config.me {
            return self.live_beat(node).is_some_and(|beat| beat.has_unreadable_entries);
        }
        let scan = self.consistency.last_scan.as_ref().filter(|_| self.config.scanned);
        scan.is_some_and(|scan| !scan.problems.is_empty())
    }
}
