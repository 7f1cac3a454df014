//! The second phase of a pull: swaps the files into place, then commits or rolls back.

use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use rustix::fs::{Gid, Mode, Uid};
use vipward_sys::terminal::printable;

use super::crash_point::step;
use super::location::{FileLocation, Identity, exchange, move_to, open_directory};
use super::plan::MAX_FILE_SIZE;
use super::record::{Stage, Step};
use super::transaction::{Transaction, over};
use super::undo::{self, RolledBack};
use super::{PullError, changed_meanwhile};
use crate::{Manifest, compare};

/// The state of the cleanup after a commit.
#[derive(Debug)]
pub enum CommitOutcome {
    /// The cleanup has finished.
    Complete {
        /// The backup directory, if the pull has replaced or removed a file.
        backup: Option<PathBuf>,
    },
    /// Saving the backup or removing the staging directories failed. [`super::recover`] completes the cleanup.
    CleanupPending(PullError),
}

/// A pull whose new files are in place, with the old ones in the staging directories. Dropping it rolls back.
pub struct Swapped {
    /// Taken when it is over.
    work: Option<Transaction>,
}

pub(super) fn swap(work: Transaction) -> Result<Swapped, PullError> {
    let swapped = work.make_directories().and_then(|()| work.exchange_all());
    let mut whole = Swapped { work: Some(work) };
    match swapped {
        Ok(()) => Ok(whole),
        Err(error) => {
            whole.undo()?;
            Err(error)
        }
    }
}

impl Swapped {
    /// Records that the load balancer is about to be reloaded, so that a later rollback requests another reload.
    /// Call it before the reload.
    ///
    /// # Errors
    ///
    /// The record cannot be written. The caller should roll back.
    pub fn reloading(&mut self) -> Result<(), PullError> {
        let work = self.work.as_mut().ok_or_else(over)?;
        work.record.stage = Stage::Reloading;
        work.store.save(&work.record)
    }

    /// Checks that `now`, scanned after the reload, matches the peer's manifest.
    ///
    /// # Errors
    ///
    /// Entries still differ. The caller should roll back, or scan again if the load balancer is slow to reload.
    pub fn verify(&self, now: &Manifest) -> Result<(), PullError> {
        let work = self.work.as_ref().ok_or_else(over)?;
        let differences = compare(now, &work.theirs);
        let sentence =
            |difference: &crate::Difference| difference.sentence("this node", "the other node");
        let examples: Vec<String> = differences.iter().take(3).map(sentence).collect();
        if differences.is_empty() {
            return Ok(());
        }
        let (examples, total) = (examples.join("; "), differences.len());
        Err(PullError::Refused(format!("after the pull {total} entries still differ: {examples}")))
    }

    /// Makes the new files permanent, and saves the replaced files in a backup in the state directory.
    ///
    /// # Errors
    ///
    /// [`PullError::Failed`] if the commit could not be recorded. The pull was then rolled back.
    pub fn commit(mut self) -> Result<CommitOutcome, PullError> {
        let mut work = self.work.take().ok_or_else(over)?;
        let before = work.record.stage;
        work.record.stage = Stage::Committed;
        if let Err(error) = work.store.save(&work.record) {
            work.record.stage = before;
            self.work = Some(work);
            self.undo()?;
            return Err(error);
        }
        let Transaction { store, mut record, .. } = work;
        Ok(match undo::forward(&store, &mut record) {
            Ok(backup) => CommitOutcome::Complete { backup },
            Err(error) => CommitOutcome::CleanupPending(error),
        })
    }

    /// Restores the old files.
    ///
    /// # Errors
    ///
    /// [`PullError::Torn`] if some could not be restored. The record is kept.
    pub fn rollback(mut self) -> Result<RolledBack, PullError> {
        self.undo()
    }

    fn undo(&mut self) -> Result<RolledBack, PullError> {
        let Transaction { store, mut record, .. } = self.work.take().ok_or_else(over)?;
        undo::undo(&store, &mut record)
    }
}

impl Drop for Swapped {
    fn drop(&mut self) {
        if self.work.is_some() {
            // If the rollback fails, the record is kept for recovery.
            let _ = self.undo();
        }
    }
}

impl Transaction {
    fn make_directories(&self) -> Result<(), PullError> {
        for made in &self.record.made {
            let failed = |error: io::Error| {
                PullError::failed(format!("cannot create {}", printable(&made.path())), error)
            };
            let parent = made.open().map_err(failed)?;
            make_directory(&parent, made).map_err(failed)?;
        }
        Ok(())
    }

    fn exchange_all(&self) -> Result<(), PullError> {
        for change in &self.record.steps {
            self.exchange_one(change)?;
        }
        undo::sync(&self.record).map_err(|error| PullError::failed("cannot write", error))
    }

    /// Exchanges one file atomically, and then verifies that the replaced file is the one that was compared. A
    /// concurrent change can therefore never be overwritten unnoticed.
    fn exchange_one(&self, change: &Step) -> Result<(), PullError> {
        let path = change.place.path();
        let beside = self.beside(&change.place)?;
        let slot = (beside, change.slot.as_str());
        let failed = |error: io::Error| {
            if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::AlreadyExists) {
                return changed_meanwhile(&path);
            }
            PullError::failed(format!("cannot move {} into place", printable(&path)), error)
        };

        let directory = change.place.open().map_err(failed)?;
        let file = (&directory, change.place.name.as_str());
        step();
        match (&change.old, &change.new) {
            (Some(_), Some(_)) => exchange(slot, file).map_err(failed)?,
            (None, Some(_)) => return move_to(slot, file).map_err(failed),
            (Some(_), None) => move_to(file, slot).map_err(failed)?,
            (None, None) => return Ok(()),
        }

        // An entry that has become too large, or is no longer a file, also counts as changed.
        let found = Identity::read(beside, &change.slot, MAX_FILE_SIZE).ok().flatten();
        if found.map(|found| found.0) == change.old {
            Ok(())
        } else {
            Err(changed_meanwhile(&path))
        }
    }
}

/// Creates a directory with the mode and owner of its parent.
fn make_directory(parent: &OwnedFd, made: &FileLocation) -> io::Result<()> {
    let like = rustix::fs::fstat(parent)?;
    step();
    rustix::fs::mkdirat(parent, made.name.as_str(), Mode::RWXU)?;
    step();
    let directory = open_directory(parent, &made.name)?;
    let own = rustix::fs::fstat(&directory)?;
    if (own.st_uid, own.st_gid) != (like.st_uid, like.st_gid) {
        let (user, group) = (Uid::from_raw(like.st_uid), Gid::from_raw(like.st_gid));
        rustix::fs::fchown(&directory, Some(user), Some(group))?;
    }
    Ok(rustix::fs::fchmod(&directory, Mode::from_raw_mode(like.st_mode & 0o7777))?)
}
