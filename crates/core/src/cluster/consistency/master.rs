//! Follows the master's files, and what its load balancer and this node's have loaded.
//!
//! Each load balancer stores the master's last known digests. It discards the digest of the master's files when there
//! is a newer reference or election, or while the master has pending addresses that are not pending on this node too.

use vipward_faults::fault;

use crate::cluster::shared::Shared;
use crate::protocol::input::ConfigScan;
use crate::protocol::message::Heartbeat;
use crate::protocol::reference::{Loads, Reference, RunningConfig};
use crate::protocol::types::{GroupId, NodeId, Term};

/// The elections of the first group, whose master sets the reference configuration.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FirstGroup {
    pub(crate) id: GroupId,
    /// The reachable master.
    pub(crate) master: Option<NodeId>,
    pub(crate) term: Term,
    /// The last term in which this node was elected.
    pub(crate) won: Option<Term>,
}

impl Shared {
    /// Updates this node's knowledge of the master's configuration. A node `has_clients` while it serves any group.
    pub(crate) fn follow_master(&mut self, first: Option<FirstGroup>, has_clients: bool) {
        self.consistency.first_master = first.and_then(|first| first.master);
        self.record_equal_inputs();
        if self.is_witness() {
            return;
        }

        self.consistency.has_won_last_election =
            first.is_some_and(|first| self.has_won_last_election(first));
        self.consistency.master_contents = first.and_then(|first| self.master_contents(first));
        if self.config.scanned {
            self.consistency.loads =
                self.loads(first.and_then(|first| self.master_heartbeat(first)));
        }
        self.record_changes(has_clients);
    }

    #[fault(ReplacedMasterMissesNothing = first.won.is_some())]
    fn has_won_last_election(&self, first: FirstGroup) -> bool {
        let reference = self.consistency.reference;
        first.won == Some(first.term)
            && reference.is_none_or(|reference| reference.version.term <= first.term)
    }

    /// The latest heartbeat of the first group's master, if that is a peer and sent the heartbeat as master. The
    /// master's files and its load must both come from this heartbeat, or they may form a pair that it never had.
    fn master_heartbeat(&self, first: FirstGroup) -> Option<&Heartbeat> {
        let beat = self.live_beat(first.master?)?;

        let is_of_master =
            beat.groups.iter().any(|group| group.group == first.id && group.mastered.is_some());
        is_of_master.then_some(beat)
    }

    /// The digest of the configuration files on the disk of the first group's master; `None` if it is unknown, or if
    /// the master or the reference configuration has changed since it was reported.
    #[fault(OutdatedContentsCount: is_current = true)]
    fn master_contents(&self, first: FirstGroup) -> Option<Reference> {
        let contents = if first.master == Some(self.config.me) {
            Reference { digest: self.contents().known()?, ..self.consistency.reference? }
        } else if let Some(beat) = self.master_heartbeat(first) {
            // If the master's files add unconfirmed VIPs, they count only for a node that also waits for confirmation.
            // A node that starts without saved state would use those VIPs at once.
            let is_safe = beat.assignments.iter().all(|added| self.assignments.awaits(added));
            let digest = beat.contents.known().filter(|_| is_safe)?;
            Reference { digest, ..beat.reference? }
        } else {
            self.consistency.master_contents?
        };

        let is_current = contents.version >= self.consistency.reference?.version
            && contents.version.term >= first.term;
        is_current.then_some(contents)
    }

    /// What this node's load balancer and the master's have loaded.
    #[fault(LaterLoadIgnored: is_ahead = false)]
    #[fault(RevertedLoadCounts: has_master_loaded = false)]
    #[fault(UnseenReloadIgnored: is_same_reload = true)]
    #[fault(ScanTimingDecidesDrift: is_new_load = false)]
    fn loads(&self, master_beat: Option<&Heartbeat>) -> Loads {
        let consistency = &self.consistency;
        let before = consistency.loads;

        let scan = consistency.last_scan.as_ref().filter(|scan| !scan.stopped);
        let running = scan.map_or(before.running, |scan| running_config(&before, scan));

        let has_missed_no_reload = || {
            let reference = consistency.reference.map(|reference| reference.digest);
            self.has_quorum_since_rejoin()
                && (consistency.in_service.map(|service| service.reference) == reference
                    || running.is_some_and(|running| Some(running.digest) == reference))
        };
        let reload_id = scan.map_or(before.reload_id, |scan| scan.reload_id);
        let is_same_reload = reload_id == before.reload_id;
        // A reload that appears to have loaded nothing new may have loaded a version that no scan has seen.
        let is_new_load =
            scan.is_some_and(|scan| scan.at_load.is_some() && scan.at_load != before.own);
        let own = match scan {
            Some(scan) if scan.is_applied() => Some(scan.loadable),
            Some(_) if is_same_reload && before.own.is_some() => before.own,
            Some(scan) if is_new_load => scan.at_load,
            // If the load is unknown, identify it by the digest, which covers the list of unloaded files.
            Some(scan) => has_missed_no_reload().then_some(scan.digest),
            None => before.own,
        };

        let (master, master_loadable) = match master_beat {
            _ if consistency.first_master == Some(self.config.me) => (own, Some(self.loadable())),
            Some(beat) => (Some(beat.loaded), Some(beat.loadable)),
            None => (before.master, before.master_loadable),
        };
        let master_loadable = master_loadable.filter(|_| consistency.master_contents.is_some());

        let has_master_loaded = master == master_loadable;
        let stays_ahead = before.is_ahead && (own, master) == (before.own, before.master);
        let is_ahead =
            !has_master_loaded && (stays_ahead || own.is_some() && own == master_loadable);

        Loads { own, reload_id, master, master_loadable, is_ahead, running }
    }
}

/// The configuration that a node is running after `scan`; `None` while no scan has shown a load.
#[fault(PendingWriteHidesLoad: has_reloaded = false)]
fn running_config(before: &Loads, scan: &ConfigScan) -> Option<RunningConfig> {
    let has_reloaded = before.reload_id.is_some() && before.reload_id != scan.reload_id;
    let has_new_settings = before.running.is_some_and(|running| running.shared != scan.shared);

    let digest = if scan.is_applied() {
        scan.digest
    } else if has_reloaded || has_new_settings {
        scan.contents
    } else {
        before.running?.digest
    };
    Some(RunningConfig { digest, shared: scan.shared })
}
