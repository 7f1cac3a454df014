//! Reads the content of a manifest entry for a peer.

use std::path::Path;

use crate::external::ExternalInputs;
use crate::read::{ReadError, Reader};
use crate::settings::Settings;
use crate::{EntryName, Hash, Manifest};

/// The reason why an entry's content is not returned.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ContentError {
    /// The entry does not exist, or no longer exists.
    Gone,
    /// The entry no longer has the requested digest.
    Changed,
    /// The entry is digest-only: its content never leaves this node.
    DigestOnly,
    /// The entry has no content, for the given reason: it is unreadable, a dangling link or a link to a directory.
    None(String),
}

/// Reads the content of the entry with this name and digest, including ignored lines.
///
/// Only entries of `manifest` are read, whatever a peer requests, and only while they still match it. The whole
/// content, at most 16 MiB, is held in memory.
///
/// # Errors
///
/// The entry is missing, has changed, is digest-only or has no content.
pub fn content(
    settings: &Settings,
    outside: &ExternalInputs,
    manifest: &Manifest,
    name: &EntryName,
    digest: Hash,
) -> Result<Vec<u8>, ContentError> {
    let entry = manifest.entries.get(name).ok_or(ContentError::Gone)?;
    if entry.digest != digest {
        return Err(ContentError::Changed);
    }
    if let Some(problem) = &entry.problem {
        return Err(ContentError::None(problem.clone()));
    }
    if entry.digest_only {
        return Err(ContentError::DigestOnly);
    }

    match name {
        EntryName::Shared => Ok(outside.shared.text.clone().into_bytes()),
        EntryName::Command(command) => {
            let output = outside.commands.get(command).ok_or(ContentError::Gone)?;
            output.clone().map_err(|why| ContentError::None(why.to_string()))
        }
        EntryName::Package(package) => {
            let version = outside.packages.get(package).ok_or(ContentError::Gone)?;
            version
                .clone()
                .map(String::into_bytes)
                .map_err(|why| ContentError::None(why.to_string()))
        }
        EntryName::Unmounted(_) => Err(ContentError::DigestOnly),
        EntryName::File(path) => {
            let facts = entry.file.as_ref().ok_or(ContentError::Gone)?;
            let mut whole = Vec::new();
            let read = Reader::new(&settings.rules, settings.files.links)
                .read_into(Path::new(path), Some(&mut whole));
            match read {
                Err(ReadError::Gone) if facts.link.is_none() => Err(ContentError::Gone),
                Err(ReadError::Gone) => {
                    Err(ContentError::None("the link's target does not exist".to_owned()))
                }
                Err(ReadError::Problem(why)) => Err(ContentError::None(why)),
                Ok(read) if read.secret => Err(ContentError::DigestOnly),
                Ok(read) if read.hash != facts.content => Err(ContentError::Changed),
                Ok(_) => Ok(whole),
            }
        }
    }
}
