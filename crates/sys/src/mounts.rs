//! Translates a container's paths to the host's with `/proc/PID/mountinfo`, which every user may read.

use std::cmp::Reverse;
use std::path::{Component, Path, PathBuf};

use procfs_core::process::MountInfo;

use crate::procfs;

/// The kernel's limit on the links in one path.
const MAX_LINKS: usize = 40;
/// Bounds the work that a foreign mount table can cause.
const MAX_MOUNTS: usize = 2_000;
const KERNEL_DIRECTORIES: [&str; 3] = ["/proc", "/sys", "/dev"];
const DELETED: &str = "//deleted";

/// The visible mounts of a process.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Mounts {
    /// The bind mounts and volumes.
    pub shared: Vec<Mount>,
    /// Whether the process's `/` differs from the host's. A process in a chroot has no root mount.
    pub has_own_root: bool,
    /// The mount points of the image, and of other file systems that the host does not show.
    private: Vec<PathBuf>,
}

/// A file or directory of the host that a container has mounted.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Mount {
    /// The path on the host. It follows a rename.
    pub source: PathBuf,
    /// The path in the container.
    pub target: PathBuf,
    /// Whether the source has been removed or replaced, so that the container has an old version.
    pub is_deleted: bool,
    /// Whether the container may write to the mount.
    pub is_writable: bool,
}

impl Mounts {
    /// Reads the mounts of a process. Blocks.
    #[must_use]
    pub fn of(pid: i32) -> Self {
        let host = procfs::read("/proc/self/mountinfo".as_ref()).unwrap_or_default();
        Self::parse(&procfs::text(pid, "mountinfo"), &host)
    }

    /// Relates two tables in the format of `/proc/PID/mountinfo`.
    #[must_use]
    pub fn parse(container: &str, host: &str) -> Self {
        let (host, mut mounts) = (visible(host), Self::default());
        let is_root = |mount: &MountInfo| mount.mount_point.parent().is_none();

        for mount in visible(container) {
            if is_root(&mount) {
                let own = host.iter().find(|own| is_root(own));
                mounts.has_own_root =
                    own.is_some_and(|own| own.majmin != mount.majmin || own.root != mount.root);
            }

            let is_kernel =
                KERNEL_DIRECTORIES.iter().any(|path| mount.mount_point.starts_with(path));
            let is_image = is_root(&mount) && mounts.has_own_root;
            match source(&mount, &host).filter(|_| !is_kernel && !is_image) {
                Some(source) => mounts.shared.push(Mount {
                    source,
                    target: mount.mount_point,
                    is_deleted: mount.root.ends_with(DELETED),
                    is_writable: mount.mount_options.contains_key("rw"),
                }),
                None => mounts.private.push(mount.mount_point),
            }
        }
        mounts
    }

    /// The host's path of a file in the container, or `None` if the file is not mounted. Links are resolved as the
    /// container resolves them, so the result is always within a mount. Blocks.
    #[must_use]
    pub fn locate(&self, path: &Path) -> Option<PathBuf> {
        let (mut resolved, mut rest, mut links) = (PathBuf::from("/"), path.to_owned(), 0);

        while links <= MAX_LINKS {
            let mut components = rest.components();
            match components.next() {
                None => return self.translate(&resolved),
                Some(Component::ParentDir) => _ = resolved.pop(),
                Some(Component::CurDir) => {}
                Some(name) => resolved.push(name),
            }
            rest = components.as_path().to_owned();

            if let Some(target) = self.translate(&resolved).and_then(|path| path.read_link().ok()) {
                resolved.pop();
                rest = target.join(rest);
                links += 1;
            }
        }
        None
    }

    /// The innermost mount that contains a path of the host.
    #[must_use]
    pub fn containing(&self, path: &Path) -> Option<&Mount> {
        let containing = self.shared.iter().filter(|mount| path.starts_with(&mount.source));
        containing.max_by_key(|mount| &mount.source)
    }

    /// Whether the container sees the current version of a path of the host.
    #[must_use]
    pub fn shows(&self, path: &Path) -> bool {
        self.containing(path).is_some_and(|mount| !mount.is_deleted)
    }

    /// Whether a path of the host is mounted, in any version, and no other mount hides it.
    #[must_use]
    pub fn includes(&self, path: &Path) -> bool {
        let mut inside =
            self.shared.iter().filter_map(|mount| rebase(path, &mount.source, &mount.target));
        inside.any(|inside| self.translate(&inside).is_some_and(|source| source == path))
    }

    fn translate(&self, path: &Path) -> Option<PathBuf> {
        let mut above =
            path.ancestors().take_while(|above| !self.private.iter().any(|point| point == above));
        let mount =
            above.find_map(|above| self.shared.iter().find(|mount| mount.target == above))?;
        rebase(path, &mount.target, &mount.source)
    }
}

/// Where the host shows the mounted file or directory.
fn source(mount: &MountInfo, host: &[MountInfo]) -> Option<PathBuf> {
    // An editor renames the old version before it removes it.
    let deleted = mount.root.strip_suffix(DELETED).map(|path| path.trim_end_matches('~'));
    let root = Path::new(deleted.unwrap_or(&mount.root));

    let candidates =
        host.iter().filter(|own| own.majmin == mount.majmin && root.starts_with(&own.root));
    let nearest = candidates
        .min_by_key(|own| (Reverse(own.root.len()), own.mount_point.as_os_str().len()))?;
    rebase(root, nearest.root.as_ref(), &nearest.mount_point)
}

fn rebase(path: &Path, from: &Path, to: &Path) -> Option<PathBuf> {
    Some(to.iter().chain(path.strip_prefix(from).ok()?).collect())
}

/// The mounts that no other mount covers.
fn visible(table: &str) -> Vec<MountInfo> {
    let mut all: Vec<_> = table.lines().take(MAX_MOUNTS).flat_map(MountInfo::from_line).collect();
    for mount in &mut all {
        mount.root = unescape(&mount.root);
        mount.mount_point = unescape(&mount.mount_point.to_string_lossy()).into();
    }

    // The field `pid` is the ID of the parent mount.
    let is_child = |child: &MountInfo, parent: &MountInfo| {
        child.pid == parent.mnt_id && child.mnt_id != parent.mnt_id
    };
    let mut pending: Vec<_> =
        all.iter().filter(|mount| !all.iter().any(|parent| is_child(mount, parent))).collect();

    let mut visible = Vec::new();
    for _ in 0..all.len() {
        let Some(mount) = pending.pop() else { break };
        let mut children: Vec<_> = all.iter().filter(|child| is_child(child, mount)).collect();
        children.sort_by_key(|child| &child.mount_point);
        children.dedup_by(|inner, outer| inner.mount_point.starts_with(&outer.mount_point));

        if children.first().is_none_or(|child| child.mount_point != mount.mount_point) {
            visible.push(mount.clone());
        }
        pending.extend(children);
    }
    visible
}

fn unescape(path: &str) -> String {
    let escapes = [(r"\040", " "), (r"\011", "\t"), (r"\012", "\n"), (r"\134", r"\")];
    escapes.iter().fold(path.to_owned(), |path, (code, character)| path.replace(code, character))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mounts(container: &[&str]) -> Mounts {
        let table = |lines: &[&str]| lines.join(" rw - ext4 none rw\n") + " rw - ext4 none rw";
        Mounts::parse(&table(container), &table(&["1 0 8:1 / /", "2 1 8:2 /@data /data"]))
    }

    #[test]
    fn a_path_belongs_to_the_innermost_visible_mount() {
        let mounts = mounts(&[
            "11 10 8:1 /covered /lb/old",
            "10 9 8:1 /images/1 /",
            r"12 10 8:2 /@data/my\040site /lb",
            "13 12 0:50 / /lb/cache",
            "14 12 8:1 /srv/main~//deleted /lb/main",
        ]);

        for (path, expected) in [
            ("/lb/old/a", Some("/data/my site/old/a")),
            ("/lb/main", Some("/srv/main")),
            ("/lb/cache/a", None),
            ("/lb/../etc/passwd", None),
        ] {
            assert_eq!(mounts.locate(path.as_ref()), expected.map(PathBuf::from), "{path}");
        }
        assert!(mounts.shows("/data/my site/a".as_ref()) && !mounts.shows("/srv/main".as_ref()));
    }

    #[test]
    fn a_link_never_leads_out_of_the_mounts() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        let mounts = mounts(&["10 9 0:40 / /", &format!("11 10 8:1 {} /lb", root.display())]);

        for (name, target, expected) in [
            ("absolute", "/lb/sites", Some(root.join("sites/a"))),
            ("relative", "../../lb/./absolute", Some(root.join("sites/a"))),
            ("outside", root.to_str().unwrap(), None),
            ("parent", "..", None),
            ("loop", "loop", None),
        ] {
            std::os::unix::fs::symlink(target, root.join(name)).unwrap();
            assert_eq!(mounts.locate(format!("/lb/{name}/a").as_ref()), expected, "{name}");
        }
    }
}
