//! The access to private files that `init` grants to the service, so that the daemon can compare them.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use vipward_host::consistency::{Settings, unreadable_files};
use vipward_manifest::{EntryName, Manifest};
use vipward_sys::accounts::Accounts;

use super::{DROP_IN_DIRECTORY, ServiceUnit};

const ALL_FILES_DROP_IN: &str = include_str!("../../../config/read-files.conf");
/// Groups that usually own a socket which controls the machine, so that membership is wider than reading all files.
const PRIVILEGED_GROUPS: [&str; 2] = ["root", "docker"];
const READ: u32 = 0o4;
const ENTER: u32 = 0o1;

/// What the service may read in addition to the files that every user can read.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ReadAccess {
    /// The files of the groups with these names.
    Groups(BTreeSet<String>),
    /// Every file.
    AllFiles,
}

impl ReadAccess {
    pub(crate) const NONE: Self = Self::Groups(BTreeSet::new());

    /// The path and content of the drop-in that grants this access, if any is needed.
    pub(crate) fn drop_in(&self) -> Option<(PathBuf, String)> {
        let (name, text) = match self {
            Self::Groups(groups) if groups.is_empty() => return None,
            Self::Groups(groups) => {
                let comment =
                    "# Lets the daemon read the private files that [consistency] compares.";
                let groups = Vec::from_iter(groups.iter().map(String::as_str)).join(" ");
                (
                    "read-groups.conf",
                    format!("{comment}\n[Service]\nSupplementaryGroups={groups}\n"),
                )
            }
            Self::AllFiles => ("read-files.conf", ALL_FILES_DROP_IN.to_owned()),
        };
        Some((Path::new(DROP_IN_DIRECTORY).join(name), text))
    }
}

impl ServiceUnit {
    /// This unit after the drop-in of `access` has been installed.
    pub(crate) fn with(&self, access: &ReadAccess) -> Self {
        let added = Self::parse(&access.drop_in().unwrap_or_default().1);
        Self { assignments: [self.assignments.clone(), added.assignments].concat() }
    }

    /// The narrowest further access with which the service can read every compared file. Requires root.
    pub(crate) fn narrowest_access(&self, settings: &Settings) -> Result<ReadAccess, String> {
        let accounts = Accounts::read();
        let mut groups = BTreeSet::new();

        // Access to a directory can reveal files of further groups.
        loop {
            let unit = self.with(&ReadAccess::Groups(groups.clone()));
            let denied = denied_paths(&unit.scan(settings)?);
            if denied.is_empty() || unit.reads_all_files() {
                return Ok(ReadAccess::Groups(groups));
            }

            let own = unit.group_ids()?;
            let wanted = denied
                .iter()
                .flat_map(|path| admitted_groups(path))
                .filter(|gid| !own.contains(gid));
            let names = wanted.filter_map(|gid| accounts.group_name(gid));
            let count = groups.len();
            groups
                .extend(names.filter(|name| !PRIVILEGED_GROUPS.contains(name)).map(str::to_owned));
            if groups.len() == count {
                return Ok(ReadAccess::AllFiles);
            }
        }
    }

    /// The access that a different node needs in order to read the same compared files as this service, and no others.
    /// `None` if every compared file is public. Requires root.
    pub(crate) fn access_to_share(
        &self,
        settings: &Settings,
    ) -> Result<Option<ReadAccess>, String> {
        if self.reads_all_files() {
            return Ok(Some(ReadAccess::AllFiles));
        }

        let (manifest, own, accounts) = (self.scan(settings)?, self.group_ids()?, Accounts::read());
        let paths = manifest.entries.keys().filter_map(EntryName::path);
        let admitted: BTreeSet<u32> =
            paths.flat_map(|path| admitted_groups(path.as_ref())).collect();

        // Every node's service has the primary group.
        let used = own.iter().filter(|gid| admitted.contains(gid) && Some(*gid) != own.first());
        let groups: BTreeSet<String> =
            used.filter_map(|gid| accounts.group_name(*gid)).map(str::to_owned).collect();
        let is_public = groups.is_empty() && denied_paths(&manifest).is_empty();
        Ok((!is_public).then_some(ReadAccess::Groups(groups)))
    }

    /// The part of `access` that the service does not have yet.
    pub(crate) fn lacking(&self, access: &ReadAccess) -> Result<ReadAccess, String> {
        if self.reads_all_files() {
            return Ok(ReadAccess::NONE);
        }
        let ReadAccess::Groups(groups) = access else { return Ok(ReadAccess::AllFiles) };

        let (own, accounts) = (self.group_ids()?, Accounts::read());
        let mut lacking = BTreeSet::new();
        for name in groups {
            // systemd would refuse to start the service.
            let gid = accounts.gid(name).ok_or_else(|| {
                format!(
                    "the cluster's daemons read the compared files through the group {name:?}, which does not exist on \
                     this machine; install the load balancer and its files first"
                )
            })?;
            lacking.extend((!own.contains(&gid)).then(|| name.clone()));
        }
        Ok(ReadAccess::Groups(lacking))
    }

    /// The service's groups, the primary one first.
    fn group_ids(&self) -> Result<Vec<u32>, String> {
        Ok(self.credentials()?.1.into_iter().map(rustix::thread::Gid::as_raw).collect())
    }
}

fn denied_paths(manifest: &Manifest) -> Vec<PathBuf> {
    let denied = unreadable_files(manifest).into_iter().filter(|file| file.is_denied);
    denied.map(|file| file.path).collect()
}

/// The groups that may read `path`, or enter a directory on the way to it, although the other users may not. Blocks.
fn admitted_groups(path: &Path) -> BTreeSet<u32> {
    let group = |path: &Path, permission: u32| {
        let metadata = path.metadata().ok()?;
        let (for_group, for_others) =
            (metadata.mode() >> 3 & permission, metadata.mode() & permission);
        (for_group != 0 && for_others == 0).then_some(metadata.gid())
    };

    let target = path.canonicalize().unwrap_or_default();
    let directories = path.ancestors().chain(target.ancestors()).filter(|above| above.is_dir());
    directories.filter_map(|directory| group(directory, ENTER)).chain(group(path, READ)).collect()
}
