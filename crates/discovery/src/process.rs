//! What `/proc` reveals about the way in which a load balancer was started.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use vipward_sys::main_process::MainProcess;
use vipward_sys::procfs;

const PROGRAM_DIRECTORIES: [&str; 4] =
    ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin"];

/// Whether the process has its own network namespace. Only root may read the links in `/proc/PID/ns`.
pub(crate) fn has_own_network(main: &MainProcess) -> bool {
    let inode = |table: &Path| table.metadata().ok().map(|metadata| metadata.ino());
    inode(&procfs::path(main.process.pid, "net/tcp")) != inode("/proc/self/net/tcp".as_ref())
}

/// The executable, unless it belongs to a container. If its link in `/proc` is unreadable, the path is derived from the
/// command line.
pub(crate) fn program(main: &MainProcess) -> Option<PathBuf> {
    if main.mounts.is_some() {
        return None;
    }
    if let Some(path) = link(main, "exe") {
        return Some(path.to_str()?.trim_end_matches(" (deleted)").into());
    }

    let word = main.words.first().filter(|word| word.starts_with('/') || !word.contains('/'))?;
    PROGRAM_DIRECTORIES
        .iter()
        .map(|directory| Path::new(directory).join(word))
        .find(|path| path.is_file())
}

/// The working directory. If it is hidden, this is that of a systemd service.
pub(crate) fn working_directory(main: &MainProcess) -> PathBuf {
    link(main, "cwd").unwrap_or_else(|| "/".into())
}

/// Whether `path` is relative to a hidden working directory, which is evidently not that of a systemd service.
pub(crate) fn cannot_resolve(main: &MainProcess, path: &Path) -> bool {
    path.is_relative()
        && link(main, "cwd").is_none()
        && (main.mounts.is_some() || !Path::new("/").join(path).exists())
}

fn link(main: &MainProcess, name: &str) -> Option<PathBuf> {
    fs::read_link(procfs::path(main.process.pid, name)).ok()
}
