//! Tracks which digest a master may publish as the reference configuration (rule: reference).

use vipward_core::{ConfigScan, Digest, PersistentState};

/// The latest load that a node's scans have shown.
#[derive(Clone, Copy, Default)]
pub(super) struct ScannedLoads {
    reload_id: Option<Digest>,
    /// The loaded files.
    ///
    /// EXEMPTION: I5. If a write preceded the first scan of a load, the files on disk at that scan count as loaded.
    /// Reason: The loaded version is unknown, and the previous reference would vouch for an older one.
    pub(super) files: Option<Digest>,
}

impl ScannedLoads {
    /// A new process knows only the scans that reached the disk.
    pub(super) fn restart(&mut self, disk: Option<&PersistentState>) {
        let loads = disk.map(|disk| disk.loads).unwrap_or_default();
        (self.reload_id, self.files) =
            (loads.reload_id, loads.running.map(|running| running.digest));
    }

    pub(super) fn record(&mut self, scan: &ConfigScan) {
        let previous = std::mem::replace(&mut self.reload_id, scan.reload_id);
        if scan.is_applied() || previous.is_some() && previous != scan.reload_id {
            self.files = Some(scan.contents);
        }
    }
}
