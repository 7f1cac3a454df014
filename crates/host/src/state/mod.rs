//! State that survives a restart, such as election terms. It is stored in `state.json` and locked by one process.
//!
//! Only the newest value is written, so a slow disk is at most one write behind. The core never blocks on a write: it
//! requests one, and is notified when the value is on disk.

mod file;
mod history;
mod machine_id;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use file::{StateFile, StateFileError};
pub use machine_id::MachineId;
use rustix::fs::{FlockOperation, flock};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use vipward_core::{Input, PersistentState};

/// How long to wait after a failed write.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A write that takes longer is reported as failed; its end is still waited for.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// The location of the state, and the names behind the core's IDs.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The state directory.
    pub directory: PathBuf,
    /// The cluster, node and machine that the state belongs to.
    pub owner: StateOwner,
    /// Group names, indexed by `GroupId`. The file stores names. Updated when groups are added.
    pub groups: watch::Receiver<Vec<String>>,
    /// Node names, indexed by `NodeId`. Updated when nodes are added.
    pub nodes: watch::Receiver<Vec<String>>,
}

/// The owner of a state file. State written by a different cluster, node or machine is partly or wholly discarded.
#[derive(Clone, Debug)]
pub struct StateOwner {
    /// The cluster's name.
    pub cluster: String,
    /// This node's name.
    pub node: String,
    /// This machine's ID. If it is `None`, machines are not compared.
    pub machine: Option<MachineId>,
}

/// The state directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// The directory does not exist.
    #[error(
        "the state directory {0} does not exist: create it, or set [state] directory (the systemd unit creates it \
         with StateDirectory=vipward)"
    )]
    Missing(PathBuf),
    /// Another daemon has locked the directory.
    #[error(
        "the state directory {0} is in use by another vipward: each daemon needs its own directory"
    )]
    InUse(PathBuf),
    /// The directory or the state file cannot be read.
    #[error("{path} cannot be read: {source}; the daemon needs read and write access")]
    Unreadable {
        /// The unreadable path.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

/// The state found at startup.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct LoadedState {
    /// What a previous process wrote; `None` if there is no usable state.
    pub durable: Option<PersistentState>,
    /// An alarm message, if a state file existed but could not be used.
    pub lost: Option<String>,
    /// A log message, if a different cluster, node or machine wrote the state file.
    pub foreign: Option<String>,
    /// Whether the lost state showed that this node was in maintenance mode.
    pub maintenance: bool,
}

/// The state directory, locked by this process until the value is dropped.
#[derive(Debug)]
pub struct StateStore {
    settings: Settings,
    /// The file as it was loaded. It preserves the terms of groups that are no longer configured, in case they return.
    others: StateFile,
    /// The lock on the directory. It needs no write, so it works on a read-only disk too.
    _lock: File,
}

/// Locks the state directory and loads its state. Blocks.
///
/// # Errors
///
/// [`StateError`], whose message includes the remedy. An unparsable file is not an error: it is moved aside and counts
/// as lost, and the terms are learnt from a quorum (rule: lost disk). A different cluster's file is also moved aside,
/// but does not count as lost.
pub fn open(settings: Settings) -> Result<(StateStore, LoadedState), StateError> {
    let lock = lock(&settings.directory)?;

    let path = settings.directory.join(file::NAME);
    let mut maintenance = false;
    let (found, lost) = match vipward_sys::file::read(&path) {
        Ok(bytes) => match StateFile::parse(&bytes) {
            Ok(found) => (Some(found), None),
            Err(why) => {
                maintenance = StateFile::shows_maintenance(&bytes);
                (None, Some(set_aside(&path, &why)))
            }
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => (None, None),
        Err(source) if source.kind() == io::ErrorKind::PermissionDenied => {
            return Err(StateError::Unreadable { path, source });
        }
        Err(error) => (None, Some(set_aside(&path, &StateFileError::Broken(error.to_string())))),
    };

    let (found, foreign) = found.map_or((None, None), |found| own(&path, found, &settings.owner));
    let durable = found
        .as_ref()
        .map(|found| found.durable(&settings.groups.borrow(), &settings.nodes.borrow()));

    let store = StateStore { settings, others: found.unwrap_or_default(), _lock: lock };
    Ok((store, LoadedState { durable, lost, foreign, maintenance }))
}

/// Whether the state in `directory` shows that this node has been in a cluster, or cannot be read.
#[must_use]
pub fn may_have_joined_a_cluster(directory: &Path) -> bool {
    match vipward_sys::file::read(directory.join(file::NAME)) {
        Ok(bytes) => StateFile::parse(&bytes).map_or(true, |found| found.shows_cluster()),
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
}

fn lock(directory: &Path) -> Result<File, StateError> {
    let path = directory.to_owned();
    let file = match File::open(directory) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(StateError::Missing(path));
        }
        Err(source) => return Err(StateError::Unreadable { path, source }),
    };
    let is_directory = file.metadata().is_ok_and(|metadata| metadata.is_dir());
    if !is_directory {
        return Err(StateError::Missing(path));
    }

    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(rustix::io::Errno::WOULDBLOCK) => Err(StateError::InUse(path)),
        Err(error) => {
            // Some network file systems cannot lock directories, which must not prevent the daemon from starting.
            tracing::warn!(%error, path = %path.display(), "the state directory cannot be locked");
            Ok(file)
        }
    }
}

/// Returns the part of a state that this node may use, and a message if anything was discarded.
///
/// Terms only prevent elections in lower terms, so those of a copied file are harmless. State that the cluster has
/// agreed on is valid for each of its nodes.
fn own(path: &Path, found: StateFile, owner: &StateOwner) -> (Option<StateFile>, Option<String>) {
    if let Some(other) = found.other_cluster(owner) {
        let moved = move_aside(path, "json.other");
        let (path, own) = (path.display(), &owner.cluster);
        let message = format!(
            "{path} belongs to the cluster {other:?}, not {own:?}: it is ignored, and this node starts as a new node; \
             {moved}"
        );
        return (None, Some(message));
    }
    let Some(writer) = found.other_writer(owner) else { return (Some(found), None) };
    let message = format!(
        "{} was written by {writer}: its terms are kept, and this node joins as a new node",
        path.display()
    );
    (Some(found.for_a_new_node()), Some(message))
}

/// Moves an unusable file aside for the operator, and returns the alarm message.
fn set_aside(path: &Path, why: &StateFileError) -> String {
    let shown = path.display();
    match why {
        StateFileError::Newer(version) => {
            let moved = move_aside(path, "json.newer");
            format!(
                "{shown} was written by a newer vipward (format {version}): this node learns the terms from its \
                 peers; {moved}; keep it in case you return to that version"
            )
        }
        StateFileError::Broken(why) => {
            let moved = move_aside(path, "json.corrupt");
            format!("{shown} is corrupt ({why}) and is ignored; {moved}; check the disk")
        }
    }
}

/// Moves a file aside, replacing any that was moved there earlier. Returns a clause that describes the result.
fn move_aside(path: &Path, extension: &str) -> String {
    let aside = path.with_extension(extension);
    match std::fs::rename(path, &aside) {
        Ok(()) => format!("it was moved to {}", aside.display()),
        Err(error) => format!("it could not be moved aside: {error}"),
    }
}

/// Starts writing each new value of `states` to the store. It is opened earlier, because the core starts from its content.
pub fn spawn(
    context: &crate::Context,
    store: StateStore,
    states: watch::Receiver<Option<PersistentState>>,
) {
    context.spawn(store.run(states, context.inputs.clone(), context.stop.clone()));
}

impl StateStore {
    /// Writes the newest value of `updates` whenever it changes, and notifies the core. Returns when `stop` is
    /// cancelled, or when `updates` is closed and its last value is on disk.
    async fn run(
        self,
        mut updates: watch::Receiver<Option<PersistentState>>,
        inputs: mpsc::Sender<Input>,
        stop: CancellationToken,
    ) {
        let _ = stop.run_until_cancelled(self.write_newest(&mut updates, &inputs)).await;
    }

    async fn write_newest(
        &self,
        updates: &mut watch::Receiver<Option<PersistentState>>,
        inputs: &mpsc::Sender<Input>,
    ) {
        let mut written = None;
        loop {
            let newest = updates.borrow_and_update().clone();
            if newest != written
                && let Some(durable) = newest
            {
                if let Err(error) = self.write(&durable, inputs).await {
                    let path = self.settings.directory.join(file::NAME);
                    tracing::error!(%error, "{} cannot be written; retrying", path.display());
                    // Fails only at shutdown.
                    let _ = inputs.send(Input::PersistFailed).await;
                    tokio::time::sleep(RETRY_DELAY).await;
                    // The core has stopped, so this was the last attempt.
                    if updates.has_changed().is_err() {
                        return;
                    }
                    continue;
                }

                written = Some(durable.clone());
                let _ = inputs.send(Input::Persisted(Box::new(durable))).await;
                continue;
            }

            if updates.changed().await.is_err() {
                return;
            }
        }
    }

    /// Writes on a detached thread, so that a hanging disk cannot delay the daemon's exit.
    async fn write(
        &self,
        durable: &PersistentState,
        inputs: &mpsc::Sender<Input>,
    ) -> io::Result<()> {
        let Settings { owner, groups, nodes, .. } = &self.settings;
        let content = Arc::new(self.others.with(durable, owner, &groups.borrow(), &nodes.borrow()));
        let directory = self.settings.directory.clone();
        let (done, mut written) = oneshot::channel();
        std::thread::Builder::new().name("state".to_owned()).spawn(move || {
            let _ = done.send(content.write(&directory));
        })?;

        let result = match tokio::time::timeout(WRITE_TIMEOUT, &mut written).await {
            Ok(result) => result,
            Err(_) => {
                tracing::error!(
                    "a write to the state directory has been blocked for {WRITE_TIMEOUT:?}; check the disk"
                );
                let _ = inputs.send(Input::PersistFailed).await;
                written.await
            }
        };
        result.unwrap_or_else(|_| Err(io::Error::other("the writing thread died")))
    }
}
