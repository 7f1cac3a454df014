//! What a sync needs to be rolled back after its process has died: a directory of root's, and a guard process.

use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use vipward_manifest::Hash;

use super::balancer::Balancer;
use super::paths;
use super::trust;
use super::undo::FileDigests;

/// The daemon's user can find out whether a sync is unfinished, but can read nothing.
const DIRECTORY_MODE: u32 = 0o711;
/// A killed sync can release its lock slightly after its guard has started.
const LOCK_ATTEMPTS: u32 = 20;
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(50);
const RESULT: &str = "result.json";
/// Holds the [`LastChanges`] that an undo must refuse.
const SUPERSEDED: &str = "superseded";

/// The directory with the rollback record and the replaced files.
pub(crate) struct Records {
    pub(super) directory: PathBuf,
}

/// What a rollback must reload. It is stored for the duration of a sync, because `vipward.toml` may already contain
/// the peer's commands when the rollback runs.
#[derive(Deserialize, Serialize)]
pub(super) struct Reloads {
    pub(super) balancer: Option<Balancer>,
    /// Whether the daemon may have been told to load the new `vipward.toml`.
    pub(super) daemon: bool,
    /// The daemon's boot ID before the sync. A later daemon may have loaded the new file at its start.
    pub(super) daemon_boot: String,
}

/// Identifies the changes of the last sync that has changed a file.
pub(crate) struct LastChanges(String);

impl Records {
    /// The records for the daemon with the configuration file `config`.
    pub(crate) fn of(config: &Path) -> Result<Self> {
        Ok(Self { directory: paths::directory(config)? })
    }

    /// Creates the directory, and excludes other syncs until the returned file is closed.
    pub(crate) fn lock(&self) -> Result<File> {
        let cannot_use = || format!("cannot use {}", self.directory.display());
        fs::DirBuilder::new()
            .recursive(true)
            .mode(DIRECTORY_MODE)
            .create(&self.directory)
            .with_context(cannot_use)?;
        trust::require_exclusive(&self.directory)?;

        // The umask may have removed permissions.
        fs::set_permissions(&self.directory, fs::Permissions::from_mode(DIRECTORY_MODE))
            .with_context(cannot_use)?;

        let lock = File::open(&self.directory).with_context(cannot_use)?;
        for _ in 0..LOCK_ATTEMPTS {
            match lock.try_lock() {
                Ok(()) => return Ok(lock),
                Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_RETRY_DELAY),
                Err(TryLockError::Error(error)) => return Err(error).with_context(cannot_use),
            }
        }
        bail!("a sync is already running on this node; wait until it has ended")
    }

    pub(super) fn is_unfinished(&self) -> Result<bool> {
        self.file()
            .try_exists()
            .with_context(|| format!("cannot read {}", self.directory.display()))
    }

    pub(crate) fn require_finished(&self) -> Result<()> {
        ensure!(
            !self.is_unfinished()?,
            "an earlier sync has not finished; restore the files that it replaced with `sudo vipward sync --recover`"
        );
        Ok(())
    }

    pub(super) fn save(&self, reloads: &Reloads) -> Result<()> {
        vipward_sys::file::replace(&self.file(), &serde_json::to_vec(reloads)?, 0o600)
            .with_context(|| format!("cannot write {}", self.file().display()))
    }

    pub(super) fn load(&self) -> Result<Reloads> {
        let cannot_read = || format!("cannot read {}", self.file().display());
        let bytes = vipward_sys::file::read(self.file()).with_context(cannot_read)?;
        serde_json::from_slice(&bytes).with_context(cannot_read)
    }

    pub(super) fn mark_finished(&self) -> Result<()> {
        fs::remove_file(self.file())
            .with_context(|| format!("cannot remove {}", self.file().display()))
    }

    /// Stores the compared files as a sync has left them, so that an undo can detect any later change.
    pub(super) fn save_result(&self, files: &FileDigests) -> Result<()> {
        let path = self.directory.join(RESULT);
        vipward_sys::file::replace(&path, &serde_json::to_vec(files)?, 0o600)
            .with_context(|| format!("cannot write {}", path.display()))
    }

    /// Returns what [`Self::save_result`] has stored last.
    pub(super) fn load_result(&self) -> Result<Option<FileDigests>> {
        let path = self.directory.join(RESULT);
        let cannot_read = || format!("cannot read {}", path.display());
        match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            text => {
                serde_json::from_slice(&text.with_context(cannot_read)?).with_context(cannot_read)
            }
        }
    }

    /// `None` if there is nothing to undo.
    pub(crate) fn last_changes(&self) -> Option<LastChanges> {
        let changes = fs::read(self.directory.join("pull/changes.json")).ok()?;
        Some(LastChanges(Hash::of_parts([changes.as_slice()]).to_string()))
    }

    /// Records that a later sync was attempted, so that its undo does not reverse `changes` instead. That sync's own
    /// changes, once they are committed, are unaffected.
    pub(crate) fn supersede(&self, changes: &LastChanges) -> Result<()> {
        let path = self.directory.join(SUPERSEDED);
        vipward_sys::file::replace(&path, changes.0.as_bytes(), 0o600)
            .with_context(|| format!("cannot write {}", path.display()))
    }

    /// Whether the last sync has failed, and has left the changes of an earlier one as the last.
    pub(super) fn has_last_sync_failed(&self) -> bool {
        let superseded = fs::read_to_string(self.directory.join(SUPERSEDED)).ok();
        self.last_changes().is_some_and(|changes| superseded == Some(changes.0))
    }

    fn file(&self) -> PathBuf {
        paths::unfinished_record(&self.directory)
    }
}

/// A process that runs `vipward sync --recover` if this process dies without dropping the guard, as with SIGKILL.
pub(crate) struct RecoveryGuard(Child);

impl RecoveryGuard {
    pub(crate) fn start(config: &Path, socket: &Path) -> Result<Self> {
        // `read` returns when the kernel closes this process's end of the pipe.
        let mut command = Command::new("/bin/sh");
        command.args(["-c", r#"read -r _; exec "$0" sync --recover --config="$1" --socket="$2""#]);
        command.args([&std::env::current_exe()?, config, socket]);
        command.process_group(0).stdin(Stdio::piped()).stdout(std::io::stderr());

        Ok(Self(command.spawn().context("cannot start /bin/sh")?))
    }
}

impl Drop for RecoveryGuard {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[cfg(test)]
mod tests {
    use vipward_test_support::compat_fixtures::{assert_preserved, compat_path};

    use super::*;

    #[test]
    fn the_unfinished_sync_of_an_earlier_release_is_read_completely() {
        let records = Records { directory: compat_path("797e796") };
        assert!(records.is_unfinished().unwrap());

        let reloads = records.load().unwrap();
        assert_preserved(&records.file(), &serde_json::to_value(reloads).unwrap());
    }
}
