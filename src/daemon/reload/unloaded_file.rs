//! Detects a `vipward.toml` that has changed on disk without a reload, which the next start would load.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use tokio::task::spawn_blocking;
use vipward_core::{Warning, WarningName};
use vipward_manifest::Hash;
use vipward_sys::tick;

use crate::daemon::admin::handler::AdminHandler;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// A file on disk that differs from the running configuration.
#[derive(Clone, Copy)]
pub(crate) struct UnloadedFile {
    /// The digest of the running configuration. A reload changes it, which ends the warning immediately.
    running: Hash,
    is_valid: bool,
}

/// The digest of the file on disk, if it is valid.
#[derive(Clone, Copy, Default)]
struct FileDigest {
    digest: Option<Hash>,
    /// The file's inode number and the time of its last change, from before it was read.
    version: Option<(u64, i64, i64)>,
}

impl FileDigest {
    /// Parses the file unless it was valid and has not changed. Blocks.
    fn refreshed(self, path: &Path) -> Self {
        let version = path.metadata().ok().map(|it| (it.ino(), it.ctime(), it.ctime_nsec()));
        if self.digest.is_some() && version == self.version {
            return self;
        }
        Self { digest: vipward_config::load(path).map(|it| Hash(it.digest.0)).ok(), version }
    }
}

/// Compares the file on disk with the running configuration, until the task is cancelled.
pub(crate) async fn watch(handler: Arc<AdminHandler>) {
    let mut last = FileDigest::default();
    loop {
        tick::sleep(CHECK_INTERVAL).await;
        let (path, running) = (handler.config_path.clone(), handler.consistency.shared_digest());
        let Ok(read) = spawn_blocking(move || last.refreshed(&path)).await else { return };
        last = read;

        let on_disk = last.digest;
        let unloaded = UnloadedFile { running, is_valid: on_disk.is_some() };
        *handler.unloaded_file.lock().unwrap_or_else(PoisonError::into_inner) =
            (on_disk != Some(running)).then_some(unloaded);
    }
}

/// The warning about the file, if this node is a load balancer.
pub(crate) fn warning(handler: &AdminHandler) -> Option<Warning> {
    let unloaded = *handler.unloaded_file.lock().unwrap_or_else(PoisonError::into_inner);
    let unloaded = unloaded
        .filter(|it| handler.member && it.running == handler.consistency.shared_digest())?;

    let names = Arc::clone(&handler.names.borrow());
    let node = names.my_name();
    let message = match unloaded.is_valid {
        true => format!(
            "{node} may be quarantined at its next restart or reboot: its vipward.toml has changed since it was \
             loaded; `sudo vipward reload --dry-run` lists the changes"
        ),
        false => format!(
            "the daemon of {node} would not start again: its vipward.toml has become invalid; run `sudo vipward check`"
        ),
    };
    Some(WarningName::SettingsUnloaded.with(message))
}
