//! Which of the files that have changed since the load balancer's last reload take effect only with the next one.

use std::path::Path;

use vipward_discovery::Balancer;
use vipward_manifest::is_template;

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
