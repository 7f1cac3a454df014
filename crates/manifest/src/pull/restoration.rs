//! Derives the changes that reverse the last pull, from the list of its changes and its backup.

use std::path::Path;

use vipward_sys::terminal::printable;

use super::attributes::Attributes;
use super::location::{FileLocation, Identity};
use super::preview::{FileChange, NewVersion, read};
use super::record::{RecordStore, Step};
use super::{PullError, backup};

/// A restoration is never reversed, so that repeating the command cannot bring back the files that it has removed.
pub(super) fn changes(state: &Path) -> Result<Vec<FileChange>, PullError> {
    let store = RecordStore::of(state);
    let steps = backup::last_changes(&store).map_err(|error| {
        PullError::failed(format!("cannot read the last changes in {}", state.display()), error)
    })?;

    if steps.is_empty() {
        return Err(PullError::Refused("no sync has changed a file on this node".to_owned()));
    }
    if steps.iter().any(|step| step.is_restoration) {
        return Err(PullError::Refused("the last sync has already been undone".to_owned()));
    }
    steps.into_iter().map(|step| reverse(&store, step)).collect()
}

fn reverse(store: &RecordStore, step: Step) -> Result<FileChange, PullError> {
    let current = read(&step.place)?;
    let is_unchanged = match (&current, &step.new) {
        (Some((current, _)), Some(installed)) => current.is_equivalent(installed),
        // A directory that has been removed since would not get its mode back.
        (None, None) => step.place.open().is_ok(),
        (Some(_), None) | (None, Some(_)) => false,
    };
    if !is_unchanged {
        return Err(PullError::Refused(format!(
            "{} has changed since the last sync, and an undo would discard that change",
            printable(&step.place.path())
        )));
    }

    let has_file = current.as_ref().is_some_and(|(identity, _)| !identity.is_link());
    let copy = backup::copy_of(store, &step.place);
    let new = step.old.map(|old| saved_version(&copy, &old, has_file)).transpose()?;
    Ok(FileChange { place: step.place, old: current, new })
}

/// Reads the copy of the file `old`. If the pull has left a file in its place, that file has kept the attributes.
fn saved_version(
    copy: &FileLocation,
    old: &Identity,
    has_file: bool,
) -> Result<NewVersion, PullError> {
    let path = printable(&copy.path());
    let damaged =
        || PullError::Refused(format!("the backup {path} is missing or has been changed"));
    let (_, content) = read(copy)?.filter(|(it, _)| it.has_content_of(old)).ok_or_else(damaged)?;

    if old.is_link() {
        return Ok(NewVersion::Link { target: String::from_utf8(content).map_err(|_| damaged())? });
    }

    let saved = || copy.open().and_then(|directory| Attributes::read(&directory, &copy.name));
    let attributes = (!has_file).then(saved).transpose().map_err(|error| {
        PullError::failed(format!("cannot read the extended attributes of {path}"), error)
    })?;
    Ok(NewVersion::File { content, mode: old.permissions(), owner: old.owner(), attributes })
}
