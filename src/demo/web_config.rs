//! The configuration file of a demo host's web server, which sets response headers.

use std::path::Path;

use anyhow::Context;

/// The file's name in the host's directory.
pub(super) const NAME: &str = "web.conf";
/// The directory by which a daemon finds the file. The consistency check needs the same path on every node, but the
/// hosts share a file system, so each daemon runs in its own directory.
pub(super) const DAEMON_DIRECTORY: &str = "/proc/self/cwd/";

pub(super) const INITIAL: &str = "add_header Cache-Control max-age=3600;\n";
pub(super) const CHANGED: &str = "add_header Cache-Control no-store;\n";

/// Replaces the file atomically, so that no scan finds it empty.
pub(super) fn write(directory: &Path, text: &str) -> anyhow::Result<()> {
    let draft = directory.join(format!("{NAME}.new"));
    std::fs::write(&draft, text)
        .and_then(|()| std::fs::rename(&draft, directory.join(NAME)))
        .context("cannot write the configuration of a host's web server")
}

/// The HTTP header lines that the file at `path` configures.
pub(super) fn headers(path: &Path) -> String {
    let header = |line: &str| {
        let (name, value) = line.strip_prefix("add_header ")?.strip_suffix(';')?.split_once(' ')?;
        Some(format!("{name}: {value}\r\n"))
    };
    std::fs::read_to_string(path).unwrap_or_default().lines().filter_map(header).collect()
}
