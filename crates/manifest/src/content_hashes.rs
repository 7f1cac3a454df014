//! Hashes the contents of individual files, with the same `ignore` rules and limits as a scan.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use vipward_sys::file::Links;

use crate::read::{ReadError, Reader};
use crate::scan::SETTLE_PERIOD;
use crate::stamp::{Meta, Stamp};
use crate::{Hash, Rules};

/// The result of reading one file.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ContentHash {
    /// The hash of the normalised content. Anything other than a regular file counts as empty.
    Of(Hash),
    /// The file does not exist.
    Missing,
    /// The file cannot be read, or is too large.
    Unreadable,
}

/// Hashes files, and rereads only those that have changed.
pub struct ContentHasher {
    reader: Reader,
    known: HashMap<PathBuf, (Stamp, Hash)>,
}

impl ContentHasher {
    /// Creates a hasher with an empty cache.
    #[must_use]
    pub fn new(rules: &Rules, links: Links) -> Self {
        Self { reader: Reader::new(rules, links), known: HashMap::new() }
    }

    /// Hashes the file at `path`. Blocks.
    pub fn hash(&mut self, path: &Path) -> ContentHash {
        let stamp = match path.metadata() {
            Ok(metadata) if metadata.is_file() => Meta::from(&metadata).stamp,
            Ok(_) => return ContentHash::Of(Hash::of(&[])),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return ContentHash::Missing,
            Err(_) => return ContentHash::Unreadable,
        };
        if let Some((_, hash)) = self.known.get(path).filter(|(known, _)| *known == stamp) {
            return ContentHash::Of(*hash);
        }

        #[allow(clippy::disallowed_methods, reason = "a file's time is wall time")]
        let now = SystemTime::now();
        match self.reader.read(path) {
            Ok(content) => {
                let stamp = content.meta.stamp;
                if now.duration_since(stamp.changed).is_ok_and(|age| age > SETTLE_PERIOD) {
                    self.known.insert(path.to_owned(), (stamp, content.hash));
                }
                ContentHash::Of(content.hash)
            }
            Err(ReadError::Gone) => ContentHash::Missing,
            Err(ReadError::Problem(_)) => ContentHash::Unreadable,
        }
    }
}
