//! What survives a restart: the terms, in `state.json`, kept for one process at a time.
//!
//! Only the newest value matters, so a slow disk is never more than one write behind, and
//! nothing waits for it: the core orders, and learns later what is on disk.

mod file;
mod machine;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use file::{Illegible, StateFile};
pub use machine::Machine;
use rustix::fs::{FlockOperation, flock};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use vipward_core::{Input, PersistentState};

/// How long to wait after a failed write.
const RETRY: Duration = Duration::from_secs(1);
/// A write that takes longer is reported as failed; its end is still waited for.
const SLOW: Duration = Duration::from_secs(5);

/// Where the state is and what the core's group ids mean.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The state directory.
    pub directory: PathBuf,
    /// Whose state it is.
    pub owner: Owner,
    /// The groups' names, in the order of `GroupId`: the file knows names.
    pub groups: Vec<String>,
    /// The nodes' names, in the order of `NodeId`, now and whenever others come.
    pub nodes: watch::Receiver<Vec<String>>,
}

/// Whose state it is: what another cluster, node or machine wrote is not believed whole.
#[derive(Clone, Debug)]
pub struct Owner {
    /// The cluster's name.
    pub cluster: String,
    /// This node's.
    pub node: String,
    /// This machine; nothing is compared if it is not known.
    pub machine: Option<Machine>,
}

/// The state directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// It is not there.
    #[error(
        "the state directory {0} does not exist: create it, or set [state] directory \
         (the systemd unit makes it by StateDirectory=vipward)"
    )]
    Missing(PathBuf),
    /// Another daemon uses it.
    #[error("the state directory {0} is in use by another vipward: one daemon, one directory")]
    InUse(PathBuf),
    /// It or its file may not be read.
    #[error("{path} cannot be read: {source}; the daemon needs to read and write there")]
    Unreadable {
        /// Which file.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
}

/// What was found at the start.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Loaded {
    /// What an earlier life wrote; `None` if there is nothing, or nothing legible.
    pub durable: Option<PersistentState>,
    /// One sentence for an alarm, if something was there and is lost.
    pub lost: Option<String>,
    /// One sentence for the log, if what was there is not of this cluster, node and machine.
    pub foreign: Option<String>,
    /// Whether what is lost said that an operator had taken this node out of candidacy.
    pub maintenance: bool,
}

/// The state directory, held for this process until dropped.
#[derive(Debug)]
pub struct Store {
    settings: Settings,
    /// Terms of groups that the configuration does not name now; kept, should they come back.
    others: StateFile,
    /// The lock on the directory. It needs no write, so it works on a read-only disk too.
    _lock: File,
}

/// Takes the directory for this process and reads what is there. Blocks.
///
/// # Errors
///
/// [`StateError`], a sentence with the remedy. An illegible file is no error: it is moved aside
/// and counts as lost, and the terms are learnt from a majority (rule: lost disk). One of another
/// cluster is moved aside too, and is no loss.
pub fn open(settings: Settings) -> Result<(Store, Loaded), StateError> {
    let lock = lock(&settings.directory)?;
    let path = settings.directory.join(file::NAME);
    let mut maintenance = false;
    let (found, lost) = match std::fs::read(&path) {
        Ok(bytes) => match StateFile::parse(&bytes) {
            Ok(found) => (Some(found), None),
            Err(why) => {
                maintenance = StateFile::tells_maintenance(&bytes);
                (None, Some(set_aside(&path, &why)))
            }
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => (None, None),
        Err(source) if source.kind() == io::ErrorKind::PermissionDenied => {
            return Err(StateError::Unreadable { path, source });
        }
        Err(error) => (None, Some(set_aside(&path, &Illegible::Broken(error.to_string())))),
    };
    let (found, foreign) = found.map_or((None, None), |found| own(&path, found, &settings.owner));
    let durable =
        found.as_ref().map(|found| found.durable(&settings.groups, &settings.nodes.borrow()));
    let store = Store { settings, others: found.unwrap_or_default(), _lock: lock };
    Ok((store, Loaded { durable, lost, foreign, maintenance }))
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
            // Some network file systems lock no directories; that is no reason not to guard.
            tracing::warn!(%error, path = %path.display(), "the state directory cannot be locked");
            Ok(file)
        }
    }
}

/// What of a state is this node's, and one sentence if that is not all.
///
/// Terms only keep others from being elected too low, so those of a copy do no harm, and what the
/// cluster has agreed on is true for each of its nodes.
fn own(path: &Path, found: StateFile, owner: &Owner) -> (Option<StateFile>, Option<String>) {
    if let Some(other) = found.other_cluster(owner) {
        let moved = move_aside(path, "json.other");
        let (path, own) = (path.display(), &owner.cluster);
        let told = format!(
            "{path} is of the cluster {other:?}, and this is {own:?}: it is not used, and this node starts \
             as a new one; {moved}"
        );
        return (None, Some(told));
    }
    let Some(writer) = found.other_writer(owner) else { return (Some(found), None) };
    let told = format!(
        "{} was written by {writer}: its terms are kept, and this node joins as a new one",
        path.display()
    );
    (Some(found.for_a_new_node()), Some(told))
}

/// Keeps an illegible file for a person, and says so.
fn set_aside(path: &Path, why: &Illegible) -> String {
    let shown = path.display();
    match why {
        Illegible::Newer(version) => {
            let moved = move_aside(path, "json.newer");
            format!(
                "{shown} is of a later vipward (format {version}): this node learns the terms from the others; \
                 {moved}, for the day that you go back to that version"
            )
        }
        Illegible::Broken(why) => {
            let moved = move_aside(path, "json.corrupt");
            format!("{shown} is illegible ({why}) and counts as lost; {moved}; check the disk")
        }
    }
}

/// Moves a file away, in place of one that was moved there before; the end of a sentence.
fn move_aside(path: &Path, extension: &str) -> String {
    let aside = path.with_extension(extension);
    match std::fs::rename(path, &aside) {
        Ok(()) => format!("it was moved to {}", aside.display()),
        Err(error) => format!("and could not be moved aside: {error}"),
    }
}

impl Store {
    /// Writes the newest value ordered, each time it changes, and tells the core. Ends when
    /// `stop` is cancelled, or when the orders end and the last of them is on disk.
    pub async fn run(
        self,
        mut orders: watch::Receiver<Option<PersistentState>>,
        inputs: mpsc::Sender<Input>,
        stop: CancellationToken,
    ) {
        let _ = stop.run_until_cancelled(self.write_newest(&mut orders, &inputs)).await;
    }

    async fn write_newest(
        &self,
        orders: &mut watch::Receiver<Option<PersistentState>>,
        inputs: &mpsc::Sender<Input>,
    ) {
        let mut written = None;
        loop {
            let newest = orders.borrow_and_update().clone();
            if newest != written
                && let Some(durable) = newest
            {
                if let Err(error) = self.write(&durable, inputs).await {
                    let path = self.settings.directory.join(file::NAME);
                    tracing::error!(%error, "{} cannot be written; trying again", path.display());
                    // The core may be gone; then so is the need to tell it.
                    let _ = inputs.send(Input::PersistFailed).await;
                    tokio::time::sleep(RETRY).await;
                    // Nobody is left who would order again: that was the last attempt.
                    if orders.has_changed().is_err() {
                        return;
                    }
                    continue;
                }
                written = Some(durable.clone());
                let _ = inputs.send(Input::Persisted(durable)).await;
                continue;
            }
            if orders.changed().await.is_err() {
                return;
            }
        }
    }

    /// One write on a thread of its own, so that a disk that hangs holds up nobody's exit.
    async fn write(
        &self,
        durable: &PersistentState,
        inputs: &mpsc::Sender<Input>,
    ) -> io::Result<()> {
        let Settings { owner, groups, nodes, .. } = &self.settings;
        let content = Arc::new(self.others.with(durable, owner, groups, &nodes.borrow()));
        let directory = self.settings.directory.clone();
        let (done, mut written) = oneshot::channel();
        std::thread::Builder::new().name("state".to_owned()).spawn(move || {
            let _ = done.send(content.write(&directory));
        })?;
        let result = match tokio::time::timeout(SLOW, &mut written).await {
            Ok(result) => result,
            Err(_) => {
                tracing::error!("the disk of the state directory has not answered for {SLOW:?}");
                let _ = inputs.send(Input::PersistFailed).await;
                written.await
            }
        };
        result.unwrap_or_else(|_| Err(io::Error::other("the writing thread died")))
    }
}
