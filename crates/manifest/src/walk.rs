//! Finds the files that match the patterns, without reading them.
//!
//! Symbolic links to files and directories are followed, so that the comparison covers what the load balancer would
//! read. A dangling link or a link to a directory is also an entry, so that its target is compared and shown. The
//! walk is bounded, and an exceeded limit is reported as an entry with a `problem`.
//!
//! A container's links are never followed. Each counts as a file whose content is its target's path.

use std::collections::HashMap;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::io::Errno;
use vipward_sys::file::Links;
use walkdir::{DirEntry, WalkDir};

use crate::access::{ENTER, denies_somebody};
use crate::patterns::Patterns;
use crate::stamp::Meta;

/// The maximum number of directory entries to visit before the patterns are reported as too broad.
const MAX_VISITED: usize = 200_000;
/// The maximum depth below a pattern's fixed directory.
const MAX_DEPTH: usize = 32;

/// The result of a walk.
#[derive(Debug, Default)]
pub(crate) struct Walk {
    /// The entries, sorted by path.
    pub(crate) found: Vec<WalkEntry>,
    /// Whether some path could not be examined, so that a file missing from `found` may still exist.
    pub(crate) partial: bool,
    /// The last outermost directory below a root that other users cannot enter.
    private_directory: Option<PathBuf>,
    /// For each directory that has been examined, whether other users cannot reach its entries.
    closed_directories: HashMap<PathBuf, bool>,
    names: usize,
    most: usize,
}

/// A path that becomes a manifest entry.
#[derive(Debug)]
pub(crate) struct WalkEntry {
    pub(crate) path: String,
    /// For a symbolic link, its target path and its own metadata.
    pub(crate) link: Option<Box<(String, Meta)>>,
    pub(crate) end: Resolved,
    pub(crate) is_in_private_directory: bool,
    /// Whether other users cannot enter some directory on the way to the file.
    pub(crate) is_enclosed: bool,
}

/// The object that a path resolves to.
#[derive(Debug)]
pub(crate) enum Resolved {
    /// A regular file.
    File(Meta),
    /// An object without content, with a description of its type.
    Other(&'static str, Meta),
    /// The path could not be examined, for the given reason.
    Problem(String),
}

/// Finds the files that match the patterns, up to a limit of `most`.
pub(crate) fn walk(patterns: &Patterns, most: usize) -> Walk {
    let mut walk = Walk { most, ..Walk::default() };
    for root in patterns.roots() {
        if walk.below(root, patterns).is_none() {
            break;
        }
    }
    walk.found.sort_by(|a, b| a.path.cmp(&b.path));
    walk
}

impl Patterns {
    /// The paths on this machine that the patterns select. Blocks.
    pub fn existing_paths(&self) -> impl Iterator<Item = PathBuf> {
        walk(self, MAX_VISITED).found.into_iter().map(|entry| entry.path.into())
    }
}

/// Iterates over everything below `root`. Never follows a link into a loop.
fn entries(root: &Path, links: Links) -> walkdir::IntoIter {
    // Each directory on the way down is kept open: otherwise a whole listing would be kept in
    // memory instead, however long.
    let follows = links == Links::Follow;
    WalkDir::new(root)
        .follow_links(follows)
        .follow_root_links(follows)
        .max_depth(MAX_DEPTH)
        .max_open(MAX_DEPTH + 1)
        .into_iter()
}

/// Calls `tell` for each directory that may contain matches, and for the directory of each link's target. Stops when
/// `tell` returns false.
pub(crate) fn directories(patterns: &Patterns, mut tell: impl FnMut(&Path) -> bool) {
    for root in patterns.roots() {
        let mut entries = entries(root, patterns.links);
        let mut names = 0;
        while let Some(entry) = entries.next() {
            names += 1;
            if names > MAX_VISITED {
                return;
            }

            // An inaccessible directory cannot be watched. The scan reports the error.
            let Ok(entry) = entry else { continue };
            if entry.file_type().is_dir() {
                if !patterns.may_hold(entry.path()) {
                    entries.skip_current_dir();
                } else if !tell(entry.path()) {
                    return;
                }
            } else if entry.path_is_symlink()
                && patterns.links == Links::Follow
                && let Ok(end) = entry.path().canonicalize()
                && let Some(directory) = end.parent()
                && !tell(directory)
            {
                return;
            }
        }
    }
}

impl Walk {
    /// Returns `None` if a limit was reached, which ends the walk.
    fn below(&mut self, root: &Path, patterns: &Patterns) -> Option<()> {
        if patterns.links == Links::Refuse && root.ancestors().any(Path::is_symlink) {
            let sentence = "its path contains a link, which is not followed for a container: use the real path";
            self.problem(root, sentence.to_owned());
            return Some(());
        }

        let mut entries = entries(root, patterns.links);
        while let Some(entry) = entries.next() {
            self.names += 1;
            if self.names > MAX_VISITED {
                let sentence =
                    format!("there are more than {MAX_VISITED} directory entries to scan");
                return self.stop(root, &sentence);
            }
            if self.found.len() >= self.most {
                let sentence = format!("more than {} files match", self.most);
                return self.stop(root, &sentence);
            }

            match entry {
                Ok(entry) => {
                    let is_directory = entry.file_type().is_dir();
                    let enter = is_directory && patterns.may_hold(entry.path());
                    if is_directory && !enter {
                        entries.skip_current_dir();
                    }
                    if enter && entry.depth() > 0 {
                        self.note_directory(entry.path());
                    }

                    self.entry(&entry, patterns);
                    if enter && entry.depth() == MAX_DEPTH {
                        let sentence = format!(
                            "it is deeper than {MAX_DEPTH} directories below {}",
                            root.display()
                        );
                        self.problem(entry.path(), sentence);
                    }
                }
                Err(error) => self.error(&error, root, patterns),
            }
        }

        Some(())
    }

    fn note_directory(&mut self, path: &Path) {
        if !self.is_in_private_directory(path) && is_private_directory(path) {
            self.private_directory = Some(path.to_owned());
        }
    }

    fn is_in_private_directory(&self, path: &Path) -> bool {
        self.private_directory.as_ref().is_some_and(|directory| path.starts_with(directory))
    }

    /// Whether other users cannot enter a directory above `path`, or above its target if it is a link.
    fn is_enclosed(&mut self, path: &Path, is_link: bool) -> bool {
        let target = is_link.then(|| path.canonicalize().ok()).flatten();
        let paths = std::iter::once(path).chain(target.as_deref());
        paths.filter_map(Path::parent).any(|parent| self.is_closed(parent))
    }

    fn is_closed(&mut self, directory: &Path) -> bool {
        if let Some(is_closed) = self.closed_directories.get(directory) {
            return *is_closed;
        }

        let is_closed = denies_somebody(directory, ENTER)
            || self.is_enclosed(directory, directory.is_symlink());
        self.closed_directories.insert(directory.to_owned(), is_closed);
        is_closed
    }

    fn stop(&mut self, root: &Path, sentence: &str) -> Option<()> {
        self.problem(root, format!("{sentence}: narrow the patterns, or exclude paths with `!`"));
        None
    }

    fn entry(&mut self, entry: &DirEntry, patterns: &Patterns) {
        let kind = entry.file_type();
        let linked = entry.path_is_symlink();
        if (kind.is_dir() && !linked) || !patterns.matches(entry.path()) {
            return;
        }

        let meta = match entry.metadata() {
            Ok(metadata) => Meta::from(&metadata),
            Err(error) => return self.error(&error, entry.path(), patterns),
        };
        use std::os::unix::fs::FileTypeExt as _;
        let end = match kind {
            kind if kind.is_file() => Resolved::File(meta),
            // A link's owner has no effect, and a repair does not copy it.
            kind if kind.is_symlink() => Resolved::File(Meta { user: 0, group: 0, ..meta }),
            kind if kind.is_dir() => Resolved::Other("a directory", meta),
            kind if kind.is_fifo() => Resolved::Other("a named pipe", meta),
            kind if kind.is_socket() => Resolved::Other("a socket", meta),
            _ => Resolved::Other("a device", meta),
        };
        self.found(entry.path(), linked, end);
    }

    fn error(&mut self, error: &walkdir::Error, root: &Path, patterns: &Patterns) {
        let path = error.path().unwrap_or(root);
        let code = error.io_error().and_then(io::Error::raw_os_error);
        let absent = [Errno::NOENT, Errno::NOTDIR, Errno::LOOP].map(Errno::raw_os_error);
        let leads_back = error.loop_ancestor().is_some();
        if !leads_back && !code.is_some_and(|code| absent.contains(&code)) {
            // Links are followed before the patterns apply, such as one to a certificate in a root-only directory.
            let is_selected = patterns.matches(path) || patterns.may_hold(path);
            if path.is_symlink() && (patterns.excludes(path) || !is_selected) {
                return;
            }
            let what = error.io_error().map_or_else(|| error.to_string(), ToString::to_string);
            return self.problem(path, format!("it could not be read: {what}"));
        }

        match path.symlink_metadata() {
            Ok(metadata) if metadata.is_symlink() => {
                // A link to one of its own parent directories adds no entries below itself.
                let kind = if leads_back { "a directory" } else { "nothing" };
                if patterns.matches(path) {
                    self.found(path, true, Resolved::Other(kind, Meta::from(&metadata)));
                }
            }
            Ok(_) => {}  // Briefly missing; the change triggers another scan.
            Err(_) => {} // It was removed meanwhile, or never there.
        }
    }

    fn problem(&mut self, path: &Path, sentence: String) {
        self.partial = true;
        self.found(path, false, Resolved::Problem(sentence));
    }

    fn found(&mut self, path: &Path, linked: bool, end: Resolved) {
        let is_in_private_directory = self.is_in_private_directory(path);
        let is_enclosed = self.is_enclosed(path, linked);
        let entry =
            |path, link, end| WalkEntry { path, link, end, is_in_private_directory, is_enclosed };

        let Some(text) = path.to_str() else {
            let sentence = "its name is not UTF-8: rename it, or exclude it with a `!` pattern";
            let path = path.as_os_str().as_encoded_bytes().escape_ascii().to_string();
            return self.found.push(entry(path, None, Resolved::Problem(sentence.to_owned())));
        };

        let link = match linked.then(|| link(path).map(Box::new)).transpose() {
            Ok(link) => link,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return,
            Err(error) => {
                let end = Resolved::Problem(format!("the link could not be read: {error}"));
                return self.found.push(entry(text.to_owned(), None, end));
            }
        };
        self.found.push(entry(text.to_owned(), link, end));
    }
}

/// Whether the directory exists, and other users cannot enter it.
pub(crate) fn is_private_directory(path: &Path) -> bool {
    path.metadata().is_ok_and(|metadata| metadata.mode() & 0o001 == 0)
}

fn link(path: &Path) -> io::Result<(String, Meta)> {
    let target = path.read_link()?;
    // A target that is not UTF-8 is shown escaped.
    let text = target.to_str().map_or_else(
        || target.as_os_str().as_encoded_bytes().escape_ascii().to_string(),
        ToOwned::to_owned,
    );
    Ok((text, Meta::from(&path.symlink_metadata()?)))
}
