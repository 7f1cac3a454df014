//! Gathers the evidence about this node for [`assess`], and records how the node leaves service.
//!
//! A configuration's digest changes if a file cannot be compared, or if the load balancer has not loaded it. Two nodes
//! can therefore be the same although their digests differ.

use vipward_faults::fault;

use super::class::{Assessment, ConfigClass, ConfigFacts, History, assess};
use crate::cluster::shared::{Cx, Shared};
use crate::protocol::alarm::AlarmName;
use crate::protocol::history::ChangedSide;
use crate::protocol::input::ConfigScan;
use crate::protocol::reference::InService;
use crate::protocol::types::{Digest, NodeId, Standing};

impl Shared {
    /// The result of the consistency check for this node.
    pub(crate) fn assessment(&self) -> Assessment {
        let (consistency, me, digest) = (&self.consistency, self.config.me, self.digest());
        let reference = consistency.reference;
        let is_unchanged = consistency.in_service.zip(reference).is_some_and(|(before, now)| {
            before.reference == now.digest && before.digest.known().is_none_or(|own| own == digest)
        });

        assess(&ConfigFacts {
            is_master: consistency.first_master == Some(me),
            contents: Some(self.contents()),
            is_loaded: self.is_applied(),
            has_reference: reference.is_none_or(|reference| reference.digest == digest),
            master_contents: consistency.master_contents.map(|contents| contents.digest),
            loads: consistency.loads,
            was_in_service: consistency.in_service.is_some(),
            is_unchanged,
            has_won_last_election: consistency.has_won_last_election,
            is_absence_planned: self.is_absence_planned(),
            has_master_changed: self.has_master_changed(),
            changed: self.side_changed_since_base(),
            has_protected_change: consistency.history.has_protected_change,
            is_admitted: self.is_admitted(me, digest, reference),
        })
    }

    /// Whether this node's class is [`ConfigClass::Same`]. True if there is no reference configuration yet.
    pub(crate) fn is_in_sync(&self) -> bool {
        self.assessment().class == ConfigClass::Same
    }

    /// Predicts whether a clean reboot would leave `node` quarantined, while `master` is the first group's master.
    pub(crate) fn would_reboot_quarantine(&self, node: NodeId, master: NodeId) -> Option<bool> {
        let (contents, reference) = (self.contents_of(node)?, self.consistency.reference?);
        let is_ahead = match node == self.config.me {
            true => self.has_peer_changed(master) == Some(false),
            false => self.changed_side(node) == Some(ChangedSide::Node),
        };

        let after_reboot = assess(&ConfigFacts {
            is_master: node == master,
            contents: Some(contents),
            is_loaded: true,
            has_reference: contents == reference.digest,
            master_contents: Some(self.contents_of(master)?),
            is_absence_planned: true,
            has_master_changed: !is_ahead,
            is_admitted: self.is_admitted(node, contents, Some(reference)),
            ..ConfigFacts::default()
        });
        Some(after_reboot.class == ConfigClass::Outdated && !after_reboot.is_admitted)
    }

    /// Stores the digests with which this node can later show that it has missed no change, and announces a change of
    /// its class.
    #[fault(MaintenanceErasesHistory if matches!(self.standing, Standing::Maintenance) = { self.consistency.in_service = None; })]
    pub(crate) fn record_service(&mut self) {
        if self.is_witness() {
            return;
        }

        let Assessment { class, is_up_to_date, .. } = self.assessment();
        let is_in_sync = class == ConfigClass::Same;
        self.beat_now |= self.consistency.was_in_sync != is_in_sync;
        self.consistency.was_in_sync = is_in_sync;

        let digest = self.digest();
        let consistency = &mut self.consistency;
        consistency.in_service = match self.standing {
            Standing::Quarantined => None,
            // The node must be quarantined when its admission ends, even if its daemon restarts.
            Standing::Ready | Standing::Probation if consistency.admitted.is_some() => None,
            // After a cold start, the election shows whether the node has missed a change.
            Standing::Probation if consistency.in_service.is_none() && !is_up_to_date => None,
            Standing::Ready | Standing::Probation => consistency
                .reference
                .map(|reference| InService { digest, reference: reference.digest }),
            Standing::Joining | Standing::Maintenance => consistency.in_service.map(|before| {
                InService { digest: before.digest.known().unwrap_or(digest), ..before }
            }),
        };
        self.update_absence();
    }

    /// Records that this node is entering service by a cold start. The election will show whether it has missed a
    /// change. The last master already knows that it has not.
    pub(crate) fn record_entry_by_cold_start(&mut self) {
        if self.assessment().reason != History::LastMaster {
            self.consistency.in_service = None;
        }
    }

    /// Whether this node lacks a change that has appeared since it began to rejoin.
    pub(crate) fn has_new_drift(&self) -> bool {
        let Assessment { is_up_to_date, reason, .. } = self.assessment();
        !is_up_to_date && (self.consistency.was_in_sync || reason != History::Unchanged)
    }

    /// Whether this node is outdated because the master has changed, while its own files have not.
    pub(crate) fn is_left_behind(&self) -> bool {
        let is_change_of_master = match self.consistency.in_service {
            Some(before) => before.digest == self.digest(),
            // The node entered service by a cold start, and a master has been elected since.
            None => self.consistency.first_master.is_some(),
        };

        let Assessment { class, is_up_to_date, .. } = self.assessment();
        is_change_of_master && class == ConfigClass::Outdated && !is_up_to_date
    }

    pub(crate) fn is_witness(&self) -> bool {
        !self.config.is_balancer(self.config.me)
    }

    /// The digest of this node's configuration. On a witness, it covers only vipward's shared settings.
    pub(crate) fn digest(&self) -> Digest {
        if self.is_witness() || !self.config.scanned {
            return self.config.shared;
        }
        self.consistency.last_scan.as_ref().map_or(Digest::UNKNOWN, |last_scan| last_scan.digest)
    }

    /// The digest of this node's [configuration files on disk](ConfigScan::contents).
    pub(crate) fn contents(&self) -> Digest {
        match &self.consistency.last_scan {
            Some(scan) if self.config.scanned && !self.is_witness() => scan.contents,
            Some(_) | None => self.digest(),
        }
    }

    /// Identifies what this node's load balancer [has loaded](crate::Loads).
    pub(crate) fn load(&self) -> Digest {
        self.consistency.loads.own.unwrap_or(self.digest())
    }

    /// The digest of what this node's load balancer [would load](ConfigScan::loadable) now.
    pub(crate) fn loadable(&self) -> Digest {
        match &self.consistency.last_scan {
            Some(scan) if self.config.scanned && !self.is_witness() => scan.loadable,
            Some(_) | None => self.digest(),
        }
    }

    /// The digest of a load balancer's configuration files on disk, if it is known now.
    pub(crate) fn contents_of(&self, node: NodeId) -> Option<Digest> {
        if node == self.config.me {
            return self.contents().known();
        }
        self.live_beat(node)?.contents.known()
    }

    /// Whether the load balancer is running the configuration that is on disk.
    pub(crate) fn is_applied(&self) -> bool {
        !self.config.scanned
            || self.consistency.last_scan.as_ref().is_some_and(ConfigScan::is_applied)
    }

    /// The digest of the configuration that this node [is running](crate::RunningConfig), if known.
    pub(crate) fn running_digest(&self) -> Option<Digest> {
        match self.is_applied() {
            true => self.digest().known(),
            false => Some(self.consistency.loads.running?.digest),
        }
    }

    /// The digest of a load balancer's configuration, if currently known.
    pub(crate) fn digest_of(&self, node: NodeId) -> Option<Digest> {
        if node == self.config.me {
            return self.digest().known();
        }
        self.live_beat(node)?.digest.known()
    }
}

impl Cx<'_> {
    /// Stores the result of a configuration scan.
    pub(crate) fn record_scan(&mut self, last_scan: ConfigScan) {
        let before = self.shared.consistency.last_scan.as_ref();
        let digests = |scan: &ConfigScan| (scan.digest, scan.contents);
        if before.map(digests) != Some(digests(&last_scan)) {
            self.shared.beat_now = true;
        }
        if before.is_some_and(|before| before.problems != last_scan.problems) {
            self.clear(AlarmName::ConfigUnreadable);
        }
        self.shared.consistency.last_scan = Some(last_scan);
    }
}
