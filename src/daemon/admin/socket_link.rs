//! A symbolic link from the daemon's runtime directory to its admin socket.
//!
//! The configuration file stops identifying the socket when it becomes invalid or `admin.socket` is edited, which is
//! when `systemctl reload` must reach the daemon to report the problem. systemd removes the directory when the daemon
//! stops.

use std::path::{Path, PathBuf};
use std::{fs, io};

/// The `RuntimeDirectory=` of the packaged unit.
const DEFAULT_DIRECTORY: &str = "/run/vipward";
const LINK_NAME: &str = "admin.link";

/// Returns the runtime directory that systemd passes to all commands of a unit.
fn runtime_directory() -> Option<PathBuf> {
    let directories = std::env::var_os("RUNTIME_DIRECTORY")?;
    std::env::split_paths(&directories).find(|directory| directory.is_absolute())
}

/// Links to `socket`, if this process has a runtime directory.
pub(crate) fn create(socket: &Path) {
    let Some(directory) = runtime_directory() else { return };
    let link = directory.join(LINK_NAME);
    if let Err(error) = replace(&link, socket) {
        tracing::warn!(%error, path = %link.display(), "cannot create the link to the admin socket");
    }
}

fn replace(link: &Path, socket: &Path) -> io::Result<()> {
    if link.is_symlink() {
        fs::remove_file(link)?;
    }
    std::os::unix::fs::symlink(std::path::absolute(socket)?, link)
}

/// Returns the admin socket of the running daemon, if it has created the link.
pub(crate) fn linked_socket() -> Option<PathBuf> {
    let mut directories = runtime_directory().into_iter().chain([PathBuf::from(DEFAULT_DIRECTORY)]);
    directories.find_map(|directory| fs::read_link(directory.join(LINK_NAME)).ok())
}
