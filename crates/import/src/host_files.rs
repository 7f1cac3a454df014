//! Resolves `include` lines on the machine where keepalived runs.
//!
//! [`crate::DiskResolver`] skips matches that it cannot or may not read. This resolver returns all matches or fails,
//! because a partial result would be a wrong list of servers.

use std::cell::Cell;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use glob::Pattern;

use crate::files::{MATCH_OPTIONS, alternatives, read_included};
use crate::{ConfFile, ConfReadError, FileResolver, IncludeError};

/// The maximum number of directory entries examined, for all includes together.
const MAX_ENTRIES: usize = 100_000;
/// The maximum number of bytes read, for all includes together.
const MAX_BYTES: usize = 8 << 20;

/// Takes absolute paths as they are, and relative paths from the including file's directory.
#[derive(Debug, Default)]
pub(crate) struct HostResolver {
    entries: Cell<usize>,
    bytes: Cell<usize>,
}

impl HostResolver {
    /// The paths that match `pattern`, sorted. A wildcard may match nothing, but a missing directory is an error: it
    /// may only be hidden from this process.
    fn expand(&self, directory: &Path, pattern: &str) -> Result<Vec<PathBuf>, IncludeError> {
        let mut paths = vec![directory.to_owned()];
        for component in Path::new(pattern).components() {
            spend(&self.entries, paths.len(), MAX_ENTRIES)?;
            let name = component.as_os_str().to_string_lossy();
            if !name.contains(['*', '?', '[']) {
                paths.iter_mut().for_each(|path| path.push(component));
                continue;
            }

            // Matching backtracks at each star, and glob(3) reads `[^a]` and `\` differently.
            if name.matches('*').count() > 3 || name.contains("[^") || name.contains('\\') {
                return Err(IncludeError::TooComplex);
            }
            let wildcard = Pattern::new(&name).map_err(|_| IncludeError::TooComplex)?;

            let mut matches = Vec::new();
            for path in &paths {
                let failed = |error| unreadable(path, error);
                for entry in fs::read_dir(path).map_err(failed)? {
                    spend(&self.entries, 1, MAX_ENTRIES)?;
                    let entry = entry.map_err(failed)?;
                    if wildcard.matches_with(&entry.file_name().to_string_lossy(), MATCH_OPTIONS) {
                        matches.push(entry.path());
                    }
                }
            }
            paths = matches;
        }

        paths.sort();
        Ok(paths)
    }
}

impl FileResolver for HostResolver {
    fn include(&self, from: &str, pattern: &str) -> Result<Vec<ConfFile>, IncludeError> {
        let directory = Path::new(from).parent().filter(|parent| *parent != Path::new(""));
        let patterns = alternatives(pattern);
        // An undefined variable would match nothing, and so look like an empty directory.
        if patterns.is_empty() || pattern.contains('$') {
            return Err(IncludeError::TooComplex);
        }

        let mut files = Vec::new();
        for pattern in patterns {
            for path in self.expand(directory.unwrap_or(Path::new(".")), &pattern)? {
                let metadata = fs::metadata(&path).map_err(|error| unreadable(&path, error))?;
                if metadata.is_dir() {
                    continue;
                }
                // Opening a pipe would block.
                if !metadata.is_file() {
                    return Err(IncludeError::Unreadable {
                        path,
                        error: ConfReadError::NotRegular,
                    });
                }

                let file = read_included(path)?;
                spend(&self.bytes, file.text.len(), MAX_BYTES)?;
                files.push(file);
            }
        }
        Ok(files)
    }

    fn script(&self, _: &str, _: &str) -> Option<ConfFile> {
        None
    }
}

fn spend(used: &Cell<usize>, amount: usize, limit: usize) -> Result<(), IncludeError> {
    used.set(used.get().saturating_add(amount));
    if used.get() > limit { Err(IncludeError::TooComplex) } else { Ok(()) }
}

fn unreadable(path: &Path, error: io::Error) -> IncludeError {
    IncludeError::Unreadable { path: path.to_owned(), error: ConfReadError::Io(error) }
}
