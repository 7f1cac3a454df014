//! Where `vipward sync` keeps its records. The command writes them, and a starting daemon looks for them.

use std::path::{Path, PathBuf};

use crate::DEFAULT_CONFIG;

/// Not below the state directory, which belongs to the daemon's user.
const SYSTEM_DIRECTORY: &str = "/var/lib/vipward-sync";

/// The directory for the daemon with the configuration file `config`.
pub(crate) fn directory(config: &Path) -> std::io::Result<PathBuf> {
    let config = std::path::absolute(config)?;

    Ok(match config == Path::new(DEFAULT_CONFIG) {
        true => SYSTEM_DIRECTORY.into(),
        false => config.with_added_extension("sync"),
    })
}

/// The file in that directory that exists from before a sync's first change until it is committed or rolled back.
pub(crate) fn unfinished_record(directory: &Path) -> PathBuf {
    directory.join("reloads.json")
}
