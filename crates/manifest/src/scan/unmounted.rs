//! Finds the compared files that the load balancer's container does not mount. Equal files on two hosts prove nothing
//! if only one container can read them.
//!
//! Such files are a difference between nodes, and do not count as unapplied: a master's unapplied files leave its
//! standby in sync, and would block the reference permanently if no container is meant to mount them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use vipward_sys::mounts::Mounts;

use crate::Hash;
use crate::locator::is_old_version;

/// For each root of the patterns that has unmounted files, the hash of their paths.
pub(super) type Unmounted = BTreeMap<String, Hash>;

/// Returns `None` if the mounts are unknown, because the container has just exited.
pub(super) fn find<'a>(
    mounts: &Mounts,
    roots: &[PathBuf],
    files: impl Iterator<Item = &'a Path>,
) -> Option<Unmounted> {
    if mounts.shared.is_empty() {
        return None;
    }

    // A replaced file counts as unapplied instead.
    let is_replaced =
        |file: &Path| mounts.shared.iter().any(|mount| is_old_version(&mount.source, file));

    let mut by_root: BTreeMap<String, Vec<&[u8]>> = BTreeMap::new();
    for file in files.filter(|file| !mounts.includes(file) && !is_replaced(file)) {
        let root = roots.iter().find(|root| file.starts_with(root)).map_or(file, PathBuf::as_path);
        let paths = by_root.entry(root.display().to_string()).or_default();
        paths.push(file.as_os_str().as_encoded_bytes());
    }

    Some(by_root.into_iter().map(|(root, paths)| (root, Hash::of_parts(paths))).collect())
}
