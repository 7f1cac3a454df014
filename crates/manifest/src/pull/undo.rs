//! Rollback, cleanup and crash recovery. Each operation can be interrupted at any point and repeated.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Dir, FileType};
use vipward_sys::terminal::printable;

use super::crash_point::step;
use super::location::{Identity, exchange, look, move_to, open_directory, open_root};
use super::plan::MAX_FILE_SIZE;
use super::record::{Record, RecordStore, Stage, Step};
use super::{PullError, STAGING_DIR, backup};

/// The result of a successful rollback.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct RolledBack {
    /// Whether the load balancer must be reloaded, because it may have loaded the new files. Call
    /// [`confirm_reload`] afterwards; until then, [`recover`] repeats the request.
    pub reload: bool,
    /// Files that another process changed during the pull. They are kept in `pull/displaced` in the state
    /// directory.
    pub displaced: Vec<String>,
}

/// The action that [`recover`] took.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Recovered {
    /// No pull was unfinished.
    Nothing,
    /// Staging directories were removed, of a pull that had changed nothing or was otherwise complete.
    Cleaned,
    /// An interrupted pull was rolled back.
    RolledBack(RolledBack),
    /// A committed pull was completed, and its files remain.
    Committed,
}

/// Completes or rolls back an unfinished pull. The result shows whether the load balancer must be reloaded.
///
/// Call it at startup before the first scan, before each pull, and after any error from [`super::Staged::swap`],
/// [`super::Swapped::commit`] or [`super::Swapped::rollback`].
///
/// # Errors
///
/// [`PullError::Torn`] if the files could not be made consistent. Call it again.
pub fn recover(state: &Path) -> Result<Recovered, PullError> {
    let store = RecordStore::of(state);
    let Some(mut record) = store.load()? else {
        store.tidy()?;
        return Ok(Recovered::Nothing);
    };

    match record.stage {
        Stage::Staging => {
            clear_all(&record)?;
            store.remove()?;
            Ok(Recovered::Cleaned)
        }
        Stage::Swapping | Stage::Reloading => undo(&store, &mut record).map(Recovered::RolledBack),
        Stage::Committed => forward(&store, &mut record).map(|_| Recovered::Committed),
        Stage::Clearing => {
            clear_all(&record)?;
            store.remove()?;
            Ok(Recovered::Cleaned)
        }
        Stage::ClearingOwed | Stage::Owed => {
            owe(&store, &mut record)?;
            let owed = RolledBack { reload: true, displaced: Vec::new() };
            Ok(Recovered::RolledBack(owed))
        }
    }
}

/// Ends a rollback, once the reload that [`RolledBack::reload`] requested is done, or is superseded by a new pull.
///
/// # Errors
///
/// The record cannot be updated. The reload will then be requested again.
pub fn confirm_reload(state: &Path) -> Result<(), PullError> {
    let store = RecordStore::of(state);
    let Some(record) = store.load()? else { return Ok(()) };

    match record.stage {
        Stage::Staging | Stage::Committed => return Ok(()),
        // On a full disk, the rollback could not record that it had restored the files.
        Stage::Swapping | Stage::Reloading => drop(restore(&store, &record)?),
        Stage::Clearing | Stage::ClearingOwed | Stage::Owed => {}
    }

    // In this order, no free space is needed, and no record can refer to files that have been cleared.
    store.remove()?;
    clear_all(&record)
}

/// Completes a committed pull: saves the old files, and removes the staging directories. Returns the backup, if any.
pub(super) fn forward(
    store: &RecordStore,
    record: &mut Record,
) -> Result<Option<PathBuf>, PullError> {
    let failed = |error| {
        let what = "the new files are in place, but the previous files could not be saved";
        PullError::failed(what, error)
    };
    let backup = backup::save(store, &record.steps).map_err(failed)?;

    record.stage = Stage::Clearing;
    store.save(record)?;
    clear_all(record)?;
    store.remove()?;
    Ok(backup)
}

/// Restores the old tree, and cleans up.
pub(super) fn undo(store: &RecordStore, record: &mut Record) -> Result<RolledBack, PullError> {
    let reload = record.stage == Stage::Reloading;
    let displaced = restore(store, record)?;

    // If the cleanup fails, as on a full disk, `recover` or `confirm_reload` completes it.
    let _ = end_undo(store, record, reload);
    Ok(RolledBack { reload, displaced })
}

/// Restores the old tree. Returns the files that a different process had changed.
fn restore(store: &RecordStore, record: &Record) -> Result<Vec<String>, PullError> {
    let mut displaced = Vec::new();
    let mut failure = None;
    for change in record.steps.iter().rev() {
        match undo_one(store, change) {
            Ok(false) => {}
            Ok(true) => displaced.push(change.place.path()),
            // Continue, to restore as many files as possible.
            Err(error) => failure = failure.or(Some((change.place.path(), error))),
        }
    }
    if let Some((path, error)) = failure {
        return Err(PullError::torn(format!("cannot restore {}", printable(&path)), error));
    }

    remove_made(record);
    sync(record).map_err(|error| PullError::torn("cannot write", error))?;
    Ok(displaced)
}

fn end_undo(store: &RecordStore, record: &mut Record, reload: bool) -> Result<(), PullError> {
    record.stage = if reload { Stage::ClearingOwed } else { Stage::Clearing };
    store.save(record)?;
    if reload {
        return owe(store, record);
    }
    clear_all(record)?;
    store.remove()
}

/// Removes the staging directories, but keeps a record that the load balancer must reload the old tree.
fn owe(store: &RecordStore, record: &mut Record) -> Result<(), PullError> {
    clear_all(record)?;
    if record.stage != Stage::Owed {
        record.stage = Stage::Owed;
        store.save(record)?;
    }
    Ok(())
}

/// Restores one file, regardless of where the pull was interrupted. Returns true if a different process had changed the
/// new file, of which a copy is then kept.
///
/// The new file is identified by its inode, because vipward staged it on the same file system.
fn undo_one(store: &RecordStore, change: &Step) -> io::Result<bool> {
    let Some(beside) = ignore_missing(open_beside(&change.place.root))? else {
        // The root no longer exists, and neither does its staging directory.
        return Ok(false);
    };

    let inode = |identity: &Option<Identity>| identity.as_ref().map(|identity| identity.inode);
    let (old, new) = (inode(&change.old), inode(&change.new));
    let slot = (&beside, change.slot.as_str());
    let in_slot = look(&beside, &change.slot)?.map(|stat| stat.st_ino);
    if new.is_some() && in_slot == new {
        // Not exchanged, or exchanged back.
        return Ok(false);
    }

    let Some(directory) = ignore_missing(change.place.open())? else {
        // A directory that was not made yet; or the file's whole directory is gone.
        return if old.is_none() || in_slot.is_none() { Ok(false) } else { Err(gone(change)) };
    };
    let file = (&directory, change.place.name.as_str());
    let in_place = look(&directory, &change.place.name)?.map(|stat| stat.st_ino);

    step();
    match (old, in_slot) {
        // The file was added, so remove it.
        (None, None) => match in_place {
            Some(_) => move_to(file, slot)?,
            None => return Ok(false),
        },
        // It was replaced or removed.
        (Some(_), Some(_)) if in_slot == old || in_place == new => match in_place {
            Some(_) => exchange(slot, file)?,
            None => move_to(slot, file)?,
        },
        // The file has not been removed yet, or has already been restored.
        (Some(_), None) if in_place == old => return Ok(false),
        (Some(_), None) => return Err(gone(change)),
        // The file that a different process put there is already in the staging directory.
        (None | Some(_), Some(_)) => {}
    }

    displace(store, &beside, change)
}

fn gone(change: &Step) -> io::Error {
    let path = printable(&change.place.path());
    io::Error::other(format!(
        "the previous {path} is no longer in {STAGING_DIR}, or its directory no longer exists"
    ))
}

/// Keeps a copy of the file that the rollback removed, unless it is the unmodified new file.
fn displace(store: &RecordStore, beside: &OwnedFd, change: &Step) -> io::Result<bool> {
    if look(beside, &change.slot)?.is_none() {
        return Ok(false);
    }
    let found = Identity::read(beside, &change.slot, MAX_FILE_SIZE)?;
    let Some(found) = found.filter(|found| Some(&found.0) != change.new.as_ref()) else {
        return Ok(false);
    };
    step();
    backup::copy_file(beside, change, &found, &store.path("displaced"))?;
    Ok(true)
}

/// Removes the directories that the pull created, unless a different process has put files in them.
fn remove_made(record: &Record) {
    for made in record.made.iter().rev() {
        if let Ok(parent) = made.open() {
            step();
            let _ = rustix::fs::unlinkat(&parent, made.name.as_str(), AtFlags::REMOVEDIR);
        }
    }
}

/// Makes the names in all directories concerned durable.
pub(super) fn sync(record: &Record) -> io::Result<()> {
    let mut done = BTreeSet::new();
    for change in &record.steps {
        if !done.insert((&change.place.root, &change.place.directories)) {
            continue;
        }
        // A directory that cannot be opened does not exist yet, or has been moved.
        if let Ok(directory) = change.place.open() {
            rustix::fs::fsync(&directory)?;
        }
    }

    for directory in record.made.iter().filter_map(|made| made.open().ok()) {
        rustix::fs::fsync(&directory)?;
    }
    for beside in record.roots.iter().filter_map(|root| open_beside(root).ok()) {
        rustix::fs::fsync(&beside)?;
    }
    Ok(())
}

pub(super) fn open_beside(root: &str) -> io::Result<OwnedFd> {
    open_directory(&open_root(root)?, STAGING_DIR)
}

/// Removes the staging directories.
pub(super) fn clear_all(record: &Record) -> Result<(), PullError> {
    for root in &record.roots {
        let cleared = ignore_missing(open_root(root)).and_then(|root| match root {
            Some(root) => clear(&root),
            None => Ok(()),
        });
        cleared.map_err(|error| {
            PullError::failed(format!("cannot remove {}/{STAGING_DIR}", printable(root)), error)
        })?;
    }
    Ok(())
}

/// Removes the staging directory of a root, if there is one. It holds files and links only.
pub(super) fn clear(root: &OwnedFd) -> io::Result<()> {
    let Some(beside) = ignore_missing(open_directory(root, STAGING_DIR))? else { return Ok(()) };
    let mut names = Vec::new();
    for entry in Dir::read_from(&beside)? {
        let entry = entry?;
        if entry.file_type() != FileType::Directory {
            names.push(entry.file_name().to_owned());
        }
    }

    for name in names {
        step();
        rustix::fs::unlinkat(&beside, &name, AtFlags::empty())?;
    }
    step();
    rustix::fs::unlinkat(root, STAGING_DIR, AtFlags::REMOVEDIR)?;
    step();
    Ok(rustix::fs::fsync(root)?)
}

fn ignore_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}
