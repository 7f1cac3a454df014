//! Reads configurations, included files and scripts from disk, within fixed directories and a size limit.

use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Component, Path, PathBuf};

use glob::{MatchOptions, Pattern, glob_with};

use crate::note::shown;
use crate::{ConfFile, FileResolver};

/// The maximum file size in bytes.
const MAX_FILE_SIZE: u64 = 1 << 20;
/// Where keepalived's files are on a machine.
const HOME: &str = "/etc/keepalived";
/// Wildcards match as in glob(3), which keepalived uses.
pub(crate) const MATCH_OPTIONS: MatchOptions = MatchOptions {
    case_sensitive: true,
    require_literal_separator: true,
    require_literal_leading_dot: true,
};

/// The reason why a file cannot be read. The message is meant to follow the file's name.
#[derive(Debug, thiserror::Error)]
pub enum ConfReadError {
    /// Opening or reading the file failed.
    #[error("cannot be read: {0}")]
    Io(std::io::Error),
    /// The path is a directory.
    #[error("is a directory; specify a file")]
    Directory,
    /// The file is larger than 1 MiB.
    #[error("is larger than 1 MiB; check that it is the right file")]
    TooLarge,
    /// The file starts with a UTF-16 byte order mark.
    #[error("is encoded as UTF-16; save it as UTF-8")]
    Utf16,
    /// The file contains a NUL byte.
    #[error("is not a text file; check that it is the right file")]
    Binary,
}

/// The reason why an `include` line cannot be resolved. The message is meant to follow the line.
#[derive(Debug, thiserror::Error)]
pub enum IncludeError {
    /// The resolver provides no files.
    #[error("includes are not available for this input")]
    Unsupported,
    /// No file matches the pattern.
    #[error(
        "no matching file {}; use --root DIR to search a copy of the node's file system, or \
         remove the line if the file is also missing on the node",
        searched(.root.as_deref())
    )]
    NotFound {
        /// The copy of a machine's `/` that was searched, if any.
        root: Option<PathBuf>,
    },
    /// The pattern uses unsupported syntax or an undefined variable, or selects too much.
    #[error("the pattern is not supported, or its matches are too many or too large")]
    TooComplex,
    /// A path that the pattern selects cannot be read.
    #[error("{} {error}", shown(&.path.display().to_string()))]
    Unreadable {
        /// The unreadable path.
        path: PathBuf,
        /// The reason why it cannot be read.
        error: ConfReadError,
    },
}

fn searched(root: Option<&Path>) -> String {
    match root {
        Some(root) => format!("under {}", shown(&root.display().to_string())),
        None => "in the configuration's directory".to_owned(),
    }
}

/// Reads a configuration from a file or a pipe.
///
/// # Errors
///
/// The file is unreadable, larger than 1 MiB, or not text.
pub fn read_conf(path: &Path) -> Result<ConfFile, ConfReadError> {
    let name = path.display().to_string();
    let bytes = bytes(path)?;
    if bytes.starts_with(&[0xff, 0xfe]) || bytes.starts_with(&[0xfe, 0xff]) {
        return Err(ConfReadError::Utf16);
    }
    if bytes.contains(&0) {
        return Err(ConfReadError::Binary);
    }
    // Comments may be in any encoding.
    Ok(ConfFile { name, text: String::from_utf8_lossy(&bytes).into_owned() })
}

pub(crate) fn read_included(path: PathBuf) -> Result<ConfFile, IncludeError> {
    read_conf(&path).map_err(|error| IncludeError::Unreadable { path, error })
}

fn bytes(path: &Path) -> Result<Vec<u8>, ConfReadError> {
    let file = File::open(path).map_err(ConfReadError::Io)?;
    if file.metadata().is_ok_and(|it| it.is_dir()) {
        return Err(ConfReadError::Directory);
    }
    let mut bytes = Vec::new();
    file.take(MAX_FILE_SIZE + 1).read_to_end(&mut bytes).map_err(ConfReadError::Io)?;
    if u64::try_from(bytes.len()).is_ok_and(|length| length > MAX_FILE_SIZE) {
        return Err(ConfReadError::TooLarge);
    }
    Ok(bytes)
}

/// A [`FileResolver`] confined to the configurations' directories and an optional copy of a machine's `/`.
#[derive(Clone, Debug, Default)]
pub struct DiskResolver {
    root: Option<PathBuf>,
    /// Where the configurations are.
    folders: Vec<PathBuf>,
}

impl DiskResolver {
    /// Creates a resolver that searches the directories of `configurations`, and below `root`.
    pub fn new<'a>(
        root: Option<PathBuf>,
        configurations: impl IntoIterator<Item = &'a Path>,
    ) -> Self {
        let folder = |path: &Path| match path.parent() {
            Some(folder) if folder != Path::new("") => folder.to_owned(),
            Some(_) | None => PathBuf::from("."),
        };
        Self { root, folders: configurations.into_iter().map(folder).collect() }
    }

    /// Where a path of the machine may be: each with the folder that it must not leave.
    fn places(&self, from: Option<&str>, path: &str) -> Vec<(PathBuf, PathBuf)> {
        let path = Path::new(path);
        let mut places = Vec::new();
        let beside = |folder: &Path, rest: &Path| (folder.join(rest), folder.to_owned());
        // The folders that the including file is in; all, for a script.
        let own = |folder: &&PathBuf| {
            from.is_none_or(|from| {
                let from = Path::new(from);
                from.starts_with(folder) || (**folder == Path::new(".") && from.is_relative())
            })
        };
        if path.is_absolute() {
            let inside = path.components().skip(1).collect::<PathBuf>();
            places.extend(self.root.iter().map(|root| beside(root, &inside)));
            for folder in self.folders.iter().filter(own) {
                if let Ok(rest) = path.strip_prefix(folder).or_else(|_| path.strip_prefix(HOME)) {
                    places.push(beside(folder, rest));
                }
            }
            return places;
        }
        let around = from.and_then(|from| Path::new(from).parent()).unwrap_or(Path::new(""));
        for folder in self.root.iter().chain(self.folders.iter().filter(own)) {
            if around.starts_with(folder) || *folder == Path::new(".") {
                places.push((around.join(path), folder.clone()));
            }
        }
        let home = Path::new(HOME).components().skip(1).collect::<PathBuf>();
        places.extend(self.root.iter().map(|root| beside(root, &home.join(path))));
        places
    }
}

/// Whether the file is below the folder, links followed.
fn is_below(path: &Path, folder: &Path) -> bool {
    let real = |path: &Path| fs::canonicalize(path);
    matches!((real(path), real(folder)), (Ok(path), Ok(folder)) if path.starts_with(&folder))
}

/// The files that fit a pattern, in the order of their names.
fn matching(pattern: &Path, folder: &Path) -> Vec<PathBuf> {
    // Of the folder's own name nothing is a pattern.
    let Ok(rest) = pattern.strip_prefix(folder) else { return Vec::new() };
    let rest = rest.components().filter(|part| *part != Component::CurDir).collect::<PathBuf>();
    let whole =
        format!("{}/{}", Pattern::escape(&folder.to_string_lossy()), rest.to_string_lossy());
    let found = glob_with(&whole, MATCH_OPTIONS).into_iter().flatten().filter_map(Result::ok);
    found.filter(|path| path.is_file() && is_below(path, folder)).collect()
}

/// `a{b,c}d` is `abd` and `acd`.
pub(crate) fn alternatives(pattern: &str) -> Vec<String> {
    const MAX_ALTERNATIVES: usize = 64;
    let mut all = vec![pattern.to_owned()];
    while let Some(index) =
        all.iter().position(|it| it.split_once('{').is_some_and(|(_, rest)| rest.contains('}')))
    {
        let pattern = all.remove(index);
        let Some((before, rest)) = pattern.split_once('{') else { break };
        let Some((words, after)) = rest.split_once('}') else { break };
        all.extend(words.split(',').map(|word| format!("{before}{word}{after}")));
        if all.len() > MAX_ALTERNATIVES {
            return Vec::new();
        }
    }
    all
}

impl FileResolver for DiskResolver {
    fn include(&self, from: &str, pattern: &str) -> Result<Vec<ConfFile>, IncludeError> {
        let mut paths = Vec::new();
        for pattern in alternatives(pattern) {
            let places = self.places(Some(from), &pattern);
            let found = places
                .iter()
                .map(|(path, folder)| matching(path, folder))
                .find(|paths| !paths.is_empty());
            paths.extend(found.unwrap_or_default());
        }
        if paths.is_empty() {
            return Err(IncludeError::NotFound { root: self.root.clone() });
        }
        paths.into_iter().map(read_included).collect()
    }

    fn script(&self, path: &str) -> Option<String> {
        let is_there =
            |(path, folder): &(PathBuf, PathBuf)| path.is_file() && is_below(path, folder);
        let (path, _) = self.places(None, path).into_iter().find(is_there)?;
        Some(String::from_utf8_lossy(&bytes(&path).ok()?).into_owned())
    }
}
