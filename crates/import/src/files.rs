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
    /// The path is a pipe, a socket or a device.
    #[error("is not a regular file")]
    NotRegular,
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
/// The file is unreadable, or larger than 1 MiB.
pub fn read_conf(path: &Path) -> Result<ConfFile, ConfReadError> {
    let name = path.display().to_string();
    // Comments may be in any encoding.
    Ok(ConfFile { name, text: String::from_utf8_lossy(&bytes(path)?).into_owned() })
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

/// A [`FileResolver`] confined to the configurations' directories and to copies of the nodes' `/`.
#[derive(Clone, Debug, Default)]
pub struct DiskResolver {
    roots: Vec<PathBuf>,
    /// The directory of each configuration.
    folders: Vec<PathBuf>,
}

/// A place to search.
struct Place<'a> {
    base: &'a Path,
    /// The path or pattern, relative to `base`.
    rest: PathBuf,
    /// The directory that a match must be in.
    limit: &'a Path,
}

impl DiskResolver {
    /// Creates a resolver that searches the directories of `configurations`, and below `roots`.
    pub fn new<'a>(
        roots: impl IntoIterator<Item = PathBuf>,
        configurations: impl IntoIterator<Item = &'a Path>,
    ) -> Self {
        let folders = configurations.into_iter().map(|path| directory(path).to_owned()).collect();
        Self { roots: roots.into_iter().collect(), folders }
    }

    /// Where to search for a path that a file in the directory `here` names, in order of precedence.
    fn places<'a>(&'a self, here: &'a Path, path: &str) -> Vec<Place<'a>> {
        let path = Path::new(path);
        let around = self.folders.iter().map(PathBuf::as_path).filter(|it| is_below(here, it));
        let own = around.reduce(|outer, it| if is_below(it, outer) { it } else { outer });

        let mut roots: Vec<&Path> = self.roots.iter().map(PathBuf::as_path).collect();
        roots.sort_by_key(|root| !is_below(here, root));
        let inside: PathBuf = Path::new(HOME).join(path).components().skip(1).collect();
        let in_roots = roots.iter().map(|&base| Place { base, rest: inside.clone(), limit: base });

        if path.is_relative() {
            let limits =
                own.into_iter().chain(roots.iter().copied().filter(|it| is_below(here, it)));
            let beside = limits.map(|limit| Place { base: here, rest: path.to_owned(), limit });
            return beside.chain(in_roots).collect();
        }

        let beside = own.and_then(|base| {
            let real = fs::canonicalize(base).ok()?;
            let rest = [base, real.as_path(), Path::new(HOME)]
                .into_iter()
                .find_map(|it| path.strip_prefix(it).ok())?;
            Some(Place { base, rest: rest.to_owned(), limit: base })
        });

        // A root may be another node's, so a directory that belongs to one of several nodes comes first.
        let is_own = |folder: &&PathBuf| {
            own.is_some_and(|own| is_below(own, folder) && is_below(folder, own))
        };
        if self.folders.len() > 1 && self.folders.iter().filter(is_own).count() == 1 {
            beside.into_iter().chain(in_roots).collect()
        } else {
            in_roots.chain(beside).collect()
        }
    }
}

fn directory(file: &Path) -> &Path {
    file.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."))
}

/// Whether `path` is below `folder` after resolving symbolic links.
fn is_below(path: &Path, folder: &Path) -> bool {
    let real = |path: &Path| fs::canonicalize(path);
    matches!((real(path), real(folder)), (Ok(path), Ok(folder)) if path.starts_with(&folder))
}

/// The files that match a pattern, sorted by name.
fn matching(place: &Place<'_>) -> Vec<PathBuf> {
    let rest: PathBuf = place.rest.components().filter(|part| *part != Component::CurDir).collect();
    // The base directory's name must be matched literally.
    let whole =
        format!("{}/{}", Pattern::escape(&place.base.to_string_lossy()), rest.to_string_lossy());
    let found = glob_with(&whole, MATCH_OPTIONS).into_iter().flatten().filter_map(Result::ok);
    found.filter(|path| path.is_file() && is_below(path, place.limit)).collect()
}

/// Whether only the pattern's last part has a wildcard, and its directory exists without any match. The directory shows
/// that the operator has not forgotten to copy it; that of a copied main file does not.
fn is_empty_wildcard(place: &Place<'_>) -> bool {
    let name = place.rest.file_name().unwrap_or_default().to_string_lossy();
    let folder = place.base.join(directory(&place.rest));
    let (Ok(pattern), Ok(entries)) = (Pattern::new(&name), folder.read_dir()) else { return false };

    let is_match =
        |entry: fs::DirEntry| pattern.matches_path_with(entry.file_name().as_ref(), MATCH_OPTIONS);
    let is_original = is_below(&folder, Path::new(HOME));
    name.contains(['*', '?', '['])
        && is_below(&folder, place.limit)
        && (is_original || !is_below(place.limit, &folder))
        && !entries.flatten().any(is_match)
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
        let (mut paths, mut is_resolved) = (Vec::new(), false);
        for pattern in alternatives(pattern) {
            let places = self.places(directory(Path::new(from)), &pattern);
            let found = places.iter().find_map(|place| {
                Some(matching(place)).filter(|paths| !paths.is_empty() || is_empty_wildcard(place))
            });
            is_resolved |= found.is_some();
            paths.extend(found.unwrap_or_default());
        }
        if !is_resolved {
            return Err(IncludeError::NotFound { root: self.roots.first().cloned() });
        }
        paths.into_iter().map(read_included).collect()
    }

    fn script(&self, from: &str, path: &str) -> Option<ConfFile> {
        let places = self.places(directory(Path::new(from)), path);
        let path = places.iter().find_map(|place| {
            let path = place.base.join(&place.rest);
            (path.is_file() && is_below(&path, place.limit)).then_some(path)
        })?;
        let text = String::from_utf8_lossy(&bytes(&path).ok()?).into_owned();
        Some(ConfFile { name: path.display().to_string(), text })
    }
}
