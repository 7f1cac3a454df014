//! Carries the hashes of the loaded files over to a new scanner, after a restart of the daemon or a change of settings.

use std::collections::{BTreeMap, HashSet};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{CachedFile, Scanner, Unmounted, Versions};
use crate::applied::{self, BalancerState, Load, Loaded};
use crate::walk::{Resolved, Walk};
use crate::{Hash, Locator};

/// The files as the load balancer last loaded them, with the identity of that load.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct LoadHistory {
    /// The machine's boot ID. Process IDs and start times are comparable only within one boot.
    machine_boot: String,
    load: Load,
    rules_id: Hash,
    files: BTreeMap<String, FileHistory>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    unmounted: Unmounted,
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
struct FileHistory {
    /// The content at the last scan.
    content: Hash,
    /// The fingerprint of the file's inode at that scan, if a later change is certain to alter it.
    inode: Option<Hash>,
    loaded: Loaded,
}

/// A history that the scanner has not used yet.
#[derive(Debug)]
pub(super) struct Inherited {
    history: LoadHistory,
    is_same_boot: bool,
}

impl LoadHistory {
    /// Whether `locator` now names a different process from the one that this history describes.
    #[must_use]
    pub fn is_of_replaced_process(&self, locator: &Locator) -> bool {
        matches!(applied::running(locator, None), BalancerState::Since(now) if !now.load().is_of_same_process(self.load))
    }
}

impl Scanner {
    /// Uses an earlier scanner's history for the first scan that finds the load balancer running.
    pub fn inherit(&mut self, history: LoadHistory, machine_boot: &str) {
        let is_same_boot = history.machine_boot == machine_boot;
        self.unmounted.clone_from(&history.unmounted);
        self.inherited = Some(Inherited { history, is_same_boot });
    }

    /// The history as of the last scan, or `None` if that scan found no running load balancer.
    #[must_use]
    pub fn history(&self, machine_boot: &str) -> Option<LoadHistory> {
        let load = self.load?;
        let files = self.known.iter().map(|(path, known)| {
            let inode = known.stamp.map(|stamp| stamp.fingerprint());
            (path.clone(), FileHistory { content: known.content, inode, loaded: known.loaded })
        });
        let (machine_boot, rules_id) = (machine_boot.to_owned(), self.settings.rules_id);
        Some(LoadHistory {
            machine_boot,
            load,
            rules_id,
            files: files.collect(),
            unmounted: self.unmounted.clone(),
        })
    }

    /// Identifies the load balancer's latest start or reload as of the last scan, or is `None` if that scan found no
    /// running load balancer.
    #[must_use]
    pub fn reload_id(&self, machine_boot: &str) -> Option<Hash> {
        Some(self.load?.fingerprint(machine_boot))
    }

    /// Fills the cache from the inherited history. Returns the paths that are certainly loaded, whatever the clock and
    /// the `ignore` rules are now.
    pub(super) fn adopt_history(&mut self, load: Load, walk: &Walk) -> HashSet<String> {
        let mut certain = HashSet::new();
        let Some(Inherited { history, is_same_boot }) = self.inherited.take() else {
            return certain;
        };

        let is_same_load = is_same_boot && history.load == load;
        let is_same_process = is_same_boot && history.load.is_of_same_process(load);
        self.load = is_same_load.then_some(load);
        for (path, file) in history.files {
            if !self.settings.files.matches(Path::new(&path)) {
                continue;
            }

            let is_same_load =
                is_same_load || is_same_process && self.start_if_required(&path).is_some();
            let inode = inode_of(walk, &path);
            let loaded = if is_same_load { file.loaded } else { Some(file.content) };
            let was_applied = loaded == Some(file.content);
            // Within one boot, a later load may have had a version that was replaced again while no scanner ran.
            let is_evidence = is_same_load || !is_same_boot;
            let is_comparable = history.rules_id == self.settings.rules_id;
            if was_applied && inode.is_some() && inode == file.inode {
                certain.insert(path);
            } else if is_evidence && (is_comparable || !was_applied || inode.is_none()) {
                self.known.insert(path, CachedFile::remembered(file.content, loaded));
            }
        }

        certain
    }
}

impl CachedFile {
    /// An entry without a stamp, so that the next scan reads the file.
    fn remembered(content: Hash, loaded: Loaded) -> Self {
        let versions = Versions::default();
        Self { stamp: None, content, length: 0, secret: false, loaded, versions, seen: 0 }
    }
}

fn inode_of(walk: &Walk, path: &str) -> Option<Hash> {
    let index = walk.found.binary_search_by(|found| found.path.as_str().cmp(path)).ok()?;
    match &walk.found.get(index)?.end {
        Resolved::File(meta) => Some(meta.stamp.fingerprint()),
        Resolved::Other(..) | Resolved::Problem(_) => None,
    }
}
