//! Small JSON files in the state directory that are written in the background, and that the daemon can start without.

use std::io;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

/// Reads a file. Blocks. A missing file yields the default, and so does an unusable one, with a warning that ends
/// with `consequence`.
pub(crate) fn load<T: Default + DeserializeOwned>(path: &Path, consequence: &str) -> T {
    let read = || -> io::Result<T> { Ok(serde_json::from_slice(&vipward_sys::file::read(path)?)?) };
    read().unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            tracing::warn!(%error, "cannot read {}; {consequence}", path.display());
        }
        T::default()
    })
}

/// Replaces the file whenever the value changes. The sender never waits for the disk.
pub(crate) async fn store<T: Serialize>(path: PathBuf, mut value: watch::Receiver<T>) {
    while value.changed().await.is_ok() {
        let bytes = serde_json::to_vec(&*value.borrow_and_update());
        let written = async { vipward_sys::file::replace_async(path.clone(), bytes?).await };
        if let Err(error) = written.await {
            tracing::warn!(%error, "cannot write {}", path.display());
        }
    }
}
