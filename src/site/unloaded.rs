//! Which of the files that have changed since the load balancer's last reload take effect only with the next one.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use vipward_discovery::Balancer;
use vipward_manifest::{Load, is_template};

/// If discovery is incomplete, only the files that are known to take effect without a reload are exempt.
pub(crate) fn may_need_reload<'a>(
    balancer: Option<&Balancer>,
    files: &'a [String],
) -> Vec<&'a String> {
    let Some(balancer) = balancer else { return files.iter().collect() };
    let needs_reload = balancer.files.needs_reload();
    let mounts = balancer.container.as_ref().map(|container| &container.mounts);
    let is_pending = |path: &Path| {
        needs_reload(path)
            || mounts.is_some_and(|mounts| is_template(mounts, path))
            || !balancer.is_fully_known() && !balancer.files.referenced.contains(path)
    };

    files.iter().filter(|path| is_pending(Path::new(path))).collect()
}

/// Whether one of `paths`, or a file in such a directory, is newer than the load balancer's last reload. Blocks.
pub(crate) fn has_changed_since_load(balancer: &Balancer, paths: &BTreeSet<PathBuf>) -> bool {
    let Some(loaded_at) = Load::latest(balancer.pid).map(Load::over_by) else { return false };
    let is_newer = |path: &Path| changed_at(path).is_some_and(|at| at > loaded_at);

    paths.iter().any(|path| {
        let mut entries = path.read_dir().into_iter().flatten().flatten();
        is_newer(path) || entries.any(|entry| is_newer(&entry.path()))
    })
}

/// Unlike the modification time, the change time is not preserved when a file is copied.
fn changed_at(path: &Path) -> Option<SystemTime> {
    let metadata = path.metadata().ok()?;
    let (seconds, nanoseconds) =
        (metadata.ctime().try_into().ok()?, metadata.ctime_nsec().try_into().ok()?);

    SystemTime::UNIX_EPOCH.checked_add(Duration::new(seconds, nanoseconds))
}
