//! The durable record of a pull's changes and progress, used for crash recovery.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::crash_point::step;
use super::location::{FileLocation, Identity};
use super::{PullError, STAGING_DIR};

/// A longer record is cut off, and then reported as invalid.
const MAX_RECORD_BYTES: u64 = 64 << 20;

/// Version of the record's format.
const FORMAT: u32 = 1;

/// The progress of a pull. Each stage is recorded on disk before it begins.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Stage {
    /// Files are being written to the staging directories. Nothing else has changed.
    Staging,
    /// The files are being exchanged, or have been.
    Swapping,
    /// The load balancer has been reloaded with the new files, or is about to be.
    Reloading,
    /// The new files are permanent.
    Committed,
    /// The tree is entirely old or entirely new, and the staging directories are being removed.
    Clearing,
    /// As [`Self::Clearing`]; the tree is the old one, and the balancer may have loaded the new.
    ClearingOwed,
    /// The cleanup is complete, but the load balancer must still reload the old tree.
    Owed,
}

/// A change of one file.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(super) struct Step {
    pub(super) place: FileLocation,
    /// Its name in the staging directory.
    pub(super) slot: String,
    /// The previous file, if any.
    pub(super) old: Option<Identity>,
    /// The new file, if any.
    pub(super) new: Option<Identity>,
    /// Whether the change restores what the previous pull had changed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_restoration: bool,
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(super) struct Record {
    format: u32,
    pub(super) stage: Stage,
    /// Where the staging directories are.
    pub(super) roots: Vec<String>,
    /// Directories that are made, parents first.
    pub(super) made: Vec<FileLocation>,
    pub(super) steps: Vec<Step>,
}

/// The directory that holds the record and the replaced files.
#[derive(Clone, Debug)]
pub(super) struct RecordStore(PathBuf);

impl Record {
    pub(super) fn new(roots: Vec<String>) -> Self {
        Self { format: FORMAT, stage: Stage::Staging, roots, made: Vec::new(), steps: Vec::new() }
    }
}

impl RecordStore {
    /// Below the state directory.
    pub(super) fn of(state: &Path) -> Self {
        Self(state.join("pull"))
    }

    pub(super) fn make(&self) -> Result<(), PullError> {
        let failed =
            |error| PullError::failed(format!("cannot create {}", self.0.display()), error);
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.0).map_err(failed)
    }

    fn file(&self) -> PathBuf {
        self.0.join("record.json")
    }

    /// The record, if a pull was not finished.
    pub(super) fn load(&self) -> Result<Option<Record>, PullError> {
        let file = self.file();
        let mut text = Vec::new();
        match File::open(&file).and_then(|it| it.take(MAX_RECORD_BYTES).read_to_end(&mut text)) {
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => {
                return Err(PullError::torn(format!("cannot read {}", file.display()), error));
            }
        }

        let broken = |error: io::Error| {
            let what = format!(
                "{} is not a valid pull record; compare the files with the copies in {STAGING_DIR}, then remove the \
                 record",
                file.display()
            );
            PullError::torn(what, error)
        };
        let record: Record = serde_json::from_slice(&text).map_err(|error| broken(error.into()))?;
        if record.format != FORMAT {
            return Err(broken(io::Error::other(format!("format {}", record.format))));
        }
        Ok(Some(record))
    }

    /// Writes the record; returns when it would survive a loss of power.
    pub(super) fn save(&self, record: &Record) -> Result<(), PullError> {
        let save = || -> io::Result<()> {
            let text = serde_json::to_vec(record)?;
            let beside = self.0.join("record.new");
            step();
            let mut options = File::options();
            let mut file =
                options.write(true).create(true).truncate(true).mode(0o600).open(&beside)?;
            file.write_all(&text)?;
            file.sync_all()?;
            step();
            fs::rename(&beside, self.file())?;
            step();
            File::open(&self.0)?.sync_all()
        };
        let failed =
            |error| PullError::failed(format!("cannot write {}", self.file().display()), error);
        save().map_err(failed)
    }

    /// Removes the record, which ends the pull.
    pub(super) fn remove(&self) -> Result<(), PullError> {
        let remove = || -> io::Result<()> {
            step();
            ignore_missing(fs::remove_file(self.0.join("record.new")))?;
            step();
            ignore_missing(fs::remove_file(self.file()))?;
            step();
            File::open(&self.0)?.sync_all()
        };
        let failed =
            |error| PullError::failed(format!("cannot remove {}", self.file().display()), error);
        remove().map_err(failed)
    }

    /// Removes the temporary file of an interrupted write.
    pub(super) fn tidy(&self) -> Result<(), PullError> {
        let left = self.0.join("record.new");
        let failed = |error| PullError::failed(format!("cannot remove {}", left.display()), error);
        ignore_missing(fs::remove_file(&left)).map_err(failed)
    }

    /// An empty directory of this name beside the record.
    pub(super) fn fresh(&self, name: &str) -> io::Result<PathBuf> {
        let path = self.0.join(name);
        ignore_missing(fs::remove_dir_all(&path))?;
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
        Ok(path)
    }

    pub(super) fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.0.join(name)
    }
}

pub(super) fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
