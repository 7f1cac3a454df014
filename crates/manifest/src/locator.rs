//! Identifies one load balancer across restarts, as `consistency.applied` does.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use vipward_sys::file::Links;
use vipward_sys::main_process::MainProcess;
use vipward_sys::procfs::{self, Process};

use crate::pull::STAGING_DIR;

/// How to find the load balancer's main process.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Locator {
    /// By its pid file.
    PidFile(PathBuf),
    /// By a mount of its container, which outlasts the container's ID.
    Container {
        /// The mounted file or directory, on the host.
        mount: PathBuf,
    },
}

impl Locator {
    /// Combines the keys of `consistency.applied`.
    #[must_use]
    pub fn new(pid_file: Option<PathBuf>, mount: Option<PathBuf>) -> Option<Self> {
        mount.map(|mount| Self::Container { mount }).or(pid_file.map(Self::PidFile))
    }

    /// The key within `consistency.applied`.
    #[must_use]
    pub fn key(&self) -> &'static str {
        match self {
            Self::PidFile(_) => "pid_file",
            Self::Container { .. } => "container_mount",
        }
    }

    /// The key's value.
    #[must_use]
    pub fn path(&self) -> &Path {
        let (Self::PidFile(path) | Self::Container { mount: path }) = self;
        path
    }

    /// The path, if it is that of a pid file.
    #[must_use]
    pub fn pid_file(&self) -> Option<&Path> {
        matches!(self, Self::PidFile(_)).then(|| self.path())
    }

    /// The path, if it is that of a container's mount.
    #[must_use]
    pub fn mount(&self) -> Option<&Path> {
        matches!(self, Self::Container { .. }).then(|| self.path())
    }

    /// How the links among the compared files must be treated.
    #[must_use]
    pub fn links(locator: Option<&Self>) -> Links {
        if locator.and_then(Self::mount).is_some() { Links::Refuse } else { Links::Follow }
    }

    /// The process, if it is running and visible. A stale pid file can name an unrelated process. Blocks.
    #[must_use]
    pub fn find(&self) -> Option<Process> {
        let path = match self {
            Self::PidFile(path) => {
                return Process::read(*procfs::read_pid_file(path).ok()?.first()?);
            }
            Self::Container { mount } => mount,
        };

        let all = MainProcess::all();
        let with_source = |matches: &dyn Fn(&Path) -> bool| {
            all.iter().find(|main| {
                main.mounts
                    .iter()
                    .flat_map(|mounts| &mounts.shared)
                    .any(|mount| matches(&mount.source))
            })
        };

        let found = with_source(&|source| source == path)
            .or_else(|| with_source(&|source| is_old_version(source, path)));
        found.map(|main| main.process.clone())
    }
}

/// Whether `source` is where an editor, an operator or a sync moves `path` in order to replace it.
pub(crate) fn is_old_version(source: &Path, path: &Path) -> bool {
    let ending =
        source.to_str().zip(path.to_str()).and_then(|(source, path)| source.strip_prefix(path));
    ending.is_some_and(|ending| {
        ["~", ".bak", ".old", ".orig"].iter().any(|usual| ending.starts_with(usual))
    }) || source.starts_with(path.with_file_name(STAGING_DIR))
}
