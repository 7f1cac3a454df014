//! Decides whether a reload or only a restart loads a container's file. The scan, `wait` and `sync` share this rule.

use std::path::Path;

use vipward_sys::mounts::Mounts;

/// The endings of a mount point that has only templates, whatever their names.
const TEMPLATE_MOUNTS: [&str; 4] = ["templates", ".template", ".tmpl", ".tpl"];

/// The event at which a load balancer in a container loads a file of the host.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LoadedBy {
    /// A reload, or a restart.
    Reload,
    /// Only a restart of the container.
    Restart,
}

impl LoadedBy {
    /// The event that loads the current version of `path`.
    #[must_use]
    pub fn of(mounts: &Mounts, path: &Path) -> Self {
        if mounts.shows(path) && !is_template(mounts, path) { Self::Reload } else { Self::Restart }
    }

    /// The event that would load a replacement of `path`. A container keeps the old version of a single mounted file.
    #[must_use]
    pub fn of_replacement(mounts: &Mounts, path: &Path) -> Self {
        let is_mounted_alone = mounts.containing(path).is_some_and(|mount| mount.source == path);
        if is_mounted_alone { Self::Restart } else { Self::of(mounts, path) }
    }
}

/// Whether the name of a mounted file, or of its mount point, suggests that the container renders it when it starts.
#[must_use]
pub fn is_template(mounts: &Mounts, path: &Path) -> bool {
    mounts.containing(path).is_some_and(|mount| {
        let point = mount.target.to_string_lossy();
        path.extension().is_some_and(|extension| extension == "template")
            || TEMPLATE_MOUNTS.iter().any(|ending| point.ends_with(ending))
    })
}

#[cfg(test)]
mod tests {
    use super::LoadedBy::{Reload, Restart};
    use super::*;

    #[test]
    fn only_a_restart_loads_a_template_or_a_replaced_mount() {
        let table = [
            "2 1 0:9 / /",
            "3 2 8:1 /srv/data /data",
            "4 2 8:1 /srv/sources /etc/nginx/templates",
            "5 2 8:1 /srv/main /etc/nginx/nginx.conf",
            "6 2 8:1 /srv/old//deleted /etc/nginx/old.conf",
        ];
        let table = table.map(|line| format!("{line} rw - ext4 none rw")).join("\n");
        let mounts = Mounts::parse(&table, "1 0 8:1 / / rw - ext4 none rw");

        for (path, current, replacement) in [
            ("/srv/data/shop.conf", Reload, Reload),
            ("/srv/data/templates/included.conf", Reload, Reload),
            ("/srv/data/shop.conf.template", Restart, Restart),
            ("/srv/sources/shop.conf", Restart, Restart),
            ("/srv/main", Reload, Restart),
            ("/srv/old", Restart, Restart),
            ("/srv/compose.yaml", Restart, Restart),
        ] {
            assert_eq!(LoadedBy::of(&mounts, path.as_ref()), current, "{path}");
            assert_eq!(LoadedBy::of_replacement(&mounts, path.as_ref()), replacement, "{path}");
        }
    }
}
