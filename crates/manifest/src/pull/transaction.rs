//! The state that all stages of a pull share.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{AtFlags, Mode, OFlags};
use vipward_sys::terminal::printable;

use super::crash_point::step;
use super::location::{FileLocation, exchange, look, open_directory, open_root};
use super::record::{Record, RecordStore, Stage, Step};
use super::{PullError, STAGING_DIR, changed_meanwhile, undo};
use crate::Manifest;

/// A pull in progress: its record and its open staging directories.
pub(super) struct Transaction {
    pub(super) store: RecordStore,
    pub(super) record: Record,
    /// The staging directory of each root in the record.
    pub(super) beside: Vec<OwnedFd>,
    pub(super) theirs: Manifest,
}

impl Transaction {
    /// Creates the record in `state`, and a staging directory in each of `roots`.
    pub(super) fn begin(
        state: &Path,
        roots: Vec<String>,
        theirs: Manifest,
    ) -> Result<Self, PullError> {
        let store = RecordStore::of(state);
        if store.load()?.is_some() {
            let sentence = "an earlier pull was not finished and must be recovered first";
            return Err(PullError::Refused(sentence.to_owned()));
        }

        store.make()?;
        let record = Record::new(roots);
        store.save(&record)?;

        let mut work = Self { store, record, beside: Vec::new(), theirs };
        if let Err(error) = work.make_beside() {
            work.abandon();
            return Err(error);
        }
        Ok(work)
    }

    /// The staging directory of the root that the place is below.
    pub(super) fn beside(&self, place: &FileLocation) -> Result<&OwnedFd, PullError> {
        let index = self.record.roots.iter().position(|root| *root == place.root);
        index.and_then(|index| self.beside.get(index)).ok_or_else(over)
    }

    fn make_beside(&mut self) -> Result<(), PullError> {
        for root in &self.record.roots {
            let cannot = |error: io::Error| {
                PullError::failed(format!("cannot write into {root}/{STAGING_DIR}"), error)
            };

            let directory = open_root(root).map_err(cannot)?;
            // An existing staging directory is stale, because no record refers to it.
            undo::clear(&directory).map_err(cannot)?;
            step();
            rustix::fs::mkdirat(&directory, STAGING_DIR, Mode::RWXU)
                .map_err(|error| cannot(error.into()))?;

            step();
            let beside = open_directory(&directory, STAGING_DIR).map_err(cannot)?;
            try_exchange(&beside).map_err(|error| {
                let what = format!("the file system of {root} cannot exchange two files");
                PullError::failed(what, error)
            })?;
            self.beside.push(beside);
        }
        Ok(())
    }

    /// Syncs the staged files to disk, and records that the swap may begin.
    pub(super) fn seal(&mut self, steps: Vec<Step>) -> Result<(), PullError> {
        let mut missing = BTreeSet::new();
        for step in &steps {
            find_missing_directories(step, &mut missing)?;
        }
        // In this order parents come first.
        self.record.made = missing.into_iter().collect();
        for (beside, root) in self.beside.iter().zip(&self.record.roots) {
            let cannot = |error| PullError::failed(format!("cannot write below {root}"), error);
            // One call syncs all files, and reports a write error in any of them.
            rustix::fs::syncfs(beside).map_err(cannot)?;
        }
        self.record.steps = steps;
        self.record.stage = Stage::Swapping;
        self.store.save(&self.record)
    }

    /// Removes the staging directories. If that fails, [`super::recover`] tries again.
    pub(super) fn abandon(self) {
        let Self { store, record, beside, .. } = self;
        drop(beside);
        if undo::clear_all(&record).is_ok() {
            let _ = store.remove();
        }
    }
}

/// Collects the file's parent directories that do not exist yet.
fn find_missing_directories(
    step: &Step,
    found: &mut BTreeSet<FileLocation>,
) -> Result<(), PullError> {
    let place = &step.place;
    let cannot = |error: io::Error| unreachable(&place.path(), error);
    let mut directory = open_root(&place.root).map_err(cannot)?;

    for (depth, name) in place.directories.iter().enumerate() {
        if look(&directory, name).map_err(cannot)?.is_some() {
            directory = open_directory(&directory, name).map_err(cannot)?;
            continue;
        }

        if step.new.is_none() {
            return Err(changed_meanwhile(&place.path()));
        }
        let missing = place.directories.iter().enumerate().skip(depth);
        for (depth, name) in missing {
            let directories = place.directories.iter().take(depth).cloned().collect();
            let (root, name) = (place.root.clone(), name.clone());
            found.insert(FileLocation { root, directories, name });
        }
        break;
    }

    Ok(())
}

/// Tests whether the file system supports atomic exchanges, before any real file is changed.
fn try_exchange(beside: &OwnedFd) -> io::Result<()> {
    let create = |name| {
        let flags = OFlags::CREATE | OFlags::EXCL | OFlags::WRONLY | OFlags::CLOEXEC;
        rustix::fs::openat(beside, name, flags, Mode::RUSR).map(drop)
    };
    step();
    create("one")?;
    create("other")?;
    step();
    exchange((beside, "one"), (beside, "other"))?;
    rustix::fs::unlinkat(beside, "one", AtFlags::empty())?;
    step();
    Ok(rustix::fs::unlinkat(beside, "other", AtFlags::empty())?)
}

pub(super) fn unreachable(path: &str, error: io::Error) -> PullError {
    let what = format!("cannot reach {} without following links", printable(path));
    if !matches!(error.kind(), io::ErrorKind::NotADirectory | io::ErrorKind::Other) {
        return PullError::failed(what, error);
    }

    let advice = "if one node has a file where the other has a directory, move the local one away, and try again";
    PullError::failed(what, io::Error::other(format!("{error}; {advice}")))
}

/// The error for using a pull that has already ended, for example after an earlier error.
pub(super) fn over() -> PullError {
    PullError::Refused("this pull has already ended".to_owned())
}
