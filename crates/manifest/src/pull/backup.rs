//! Dated backups of the files that pulls have replaced or removed.
//!
//! ```text
//!   pull/backups/0007-20270314T091500Z/files/etc/nginx/nginx.conf
//!   pull/backups/0007-20270314T091500Z/changes.json
//!   pull/previous -> backups/0007-20270314T091500Z
//!   pull/changes.json     the changes of the last pull that had any, even if it only added files
//! ```
//!
//! The serial number orders the backups, because the clock can be set back.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{PermissionsExt as _, fchown, symlink};
use std::path::{Path, PathBuf};

use jiff::Timestamp;

use super::attributes::Attributes;
use super::crash_point::step;
use super::location::{FileLocation, Identity};
use super::plan::MAX_FILE_SIZE;
use super::record::{RecordStore, Step, ignore_missing};
use super::undo::open_beside;

pub(super) const MAX_BACKUPS: usize = 10;

const BACKUPS: &str = "backups";
const NEWEST: &str = "previous";
/// The name of a backup or link while it is written.
const UNFINISHED: &str = "previous.new";
/// The list of a pull's changes, which is the only record of the files that it added.
const CHANGES: &str = "changes.json";

/// Saves the files that a committed pull has replaced or removed. Returns the backup's directory, or `None` if there
/// are no such files. The call can be interrupted at any point and repeated.
pub(super) fn save(store: &RecordStore, steps: &[Step]) -> io::Result<Option<PathBuf>> {
    if steps.is_empty() {
        return Ok(None);
    }

    let changes = serde_json::to_vec_pretty(steps)?;
    step();
    fs::write(store.path(CHANGES), &changes)?;
    if steps.iter().all(|change| change.old.is_none()) {
        return Ok(None);
    }

    // Up to version 0.3.0, this path was the directory of the only backup.
    fs::create_dir_all(store.path(BACKUPS))?;
    if store.path(NEWEST).symlink_metadata().is_ok_and(|metadata| metadata.is_dir()) {
        add(store, &store.path(NEWEST))?;
    }

    let is_of_this_pull = |backup: &PathBuf| {
        fs::read(store.path(backup).join(CHANGES)).is_ok_and(|listed| listed == changes)
    };
    let backup = match list(store)?.pop() {
        Some((_, newest)) if is_of_this_pull(&newest) => newest,
        Some(_) | None => add(store, &write(store, steps, &changes)?)?,
    };
    link_as_newest(store, &backup)?;

    for (_, expired) in list(store)?.iter().rev().skip(MAX_BACKUPS) {
        step();
        fs::remove_dir_all(store.path(expired))?;
    }
    Ok(Some(store.path(backup)))
}

/// The changes of the last pull that had any.
pub(super) fn last_changes(store: &RecordStore) -> io::Result<Vec<Step>> {
    match fs::read(store.path(CHANGES)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        text => Ok(serde_json::from_slice(&text?)?),
    }
}

/// Where the newest backup has its copy of the file at `place`.
pub(super) fn copy_of(store: &RecordStore, place: &FileLocation) -> FileLocation {
    FileLocation {
        root: format!("{}/files{}", store.path(NEWEST).display(), place.root),
        ..place.clone()
    }
}

/// The serial numbers of the backups and their paths in the store, oldest first.
fn list(store: &RecordStore) -> io::Result<Vec<(u64, PathBuf)>> {
    let serial_number = |name: &str| name.strip_suffix('Z')?.split_once('-')?.0.parse().ok();

    let mut backups = Vec::new();
    for entry in fs::read_dir(store.path(BACKUPS))? {
        let name = entry?.file_name();
        if let Some(serial) = name.to_str().and_then(serial_number) {
            backups.push((serial, Path::new(BACKUPS).join(name)));
        }
    }

    backups.sort();
    Ok(backups)
}

/// Copies the old files from the staging directories to a temporary directory, and returns its path.
fn write(store: &RecordStore, steps: &[Step], changes: &[u8]) -> io::Result<PathBuf> {
    step();
    let directory = store.fresh(UNFINISHED)?;

    for change in steps.iter().filter(|change| change.old.is_some()) {
        let staging = open_beside(&change.place.root)?;
        if let Some(file) = Identity::read(&staging, &change.slot, MAX_FILE_SIZE)? {
            step();
            copy_file(&staging, change, &file, &directory)?;
        }
    }

    step();
    fs::write(directory.join(CHANGES), changes)?;
    rustix::fs::syncfs(File::open(&directory)?)?;
    Ok(directory)
}

/// Makes `directory` the newest backup, dated by its last change. Returns its path in the store.
fn add(store: &RecordStore, directory: &Path) -> io::Result<PathBuf> {
    let serial = list(store)?.last().map_or(1, |(newest, _)| newest.saturating_add(1));
    let date = Timestamp::try_from(directory.metadata()?.modified()?).unwrap_or_default();
    let name = format!("{serial:04}-{}", date.strftime("%Y%m%dT%H%M%SZ"));
    let backup = Path::new(BACKUPS).join(name);

    step();
    fs::rename(directory, store.path(&backup))?;
    File::open(store.path(BACKUPS))?.sync_all()?;
    Ok(backup)
}

/// The link becomes durable with the next update of the record, which is in the same directory.
fn link_as_newest(store: &RecordStore, backup: &Path) -> io::Result<()> {
    let link = store.path(UNFINISHED);
    step();
    ignore_missing(fs::remove_dir_all(&link))?;
    symlink(backup, &link)?;

    step();
    fs::rename(link, store.path(NEWEST))
}

/// Copies the file that was read from a change's staging slot to its full path below `backup`, a private directory.
pub(super) fn copy_file(
    staging: &OwnedFd,
    change: &Step,
    (identity, content): &(Identity, Vec<u8>),
    backup: &Path,
) -> io::Result<()> {
    let target = backup.join("files").join(change.place.path().trim_start_matches('/'));
    if let Some(parent) = target.parent() {
        fs::create_dir_all(parent)?;
    }
    ignore_missing(fs::remove_file(&target))?;
    if identity.is_link() {
        return symlink(OsStr::from_bytes(content), &target);
    }

    let mut copy = File::create_new(&target)?;
    copy.write_all(content)?;

    // The content must be saved even if this file system or process cannot store the owner and the attributes.
    let (user, group) = identity.owner();
    let _ = fchown(&copy, Some(user), Some(group));
    let _ = Attributes::read(staging, &change.slot).and_then(|attributes| attributes.apply(&copy));
    copy.set_permissions(fs::Permissions::from_mode(identity.permissions() & 0o777))
}
