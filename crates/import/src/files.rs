//! Files on disk: what a configuration names is looked for in few places, and read up to a limit.

use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Component, Path, PathBuf};

use glob::{MatchOptions, Pattern, glob_with};

use crate::note::shown;
use crate::{Library, Text};

/// The largest file that is read.
const SIZE_MAX: u64 = 1 << 20;
/// Where keepalived's files are on a machine.
const HOME: &str = "/etc/keepalived";

/// Reads a configuration, from a file or a pipe.
///
/// # Errors
/// The end of a sentence about the file: why it cannot be read, and what to do.
pub fn read(path: &Path) -> Result<Text, String> {
    let name = path.display().to_string();
    let bytes = bytes(path)?;
    if bytes.starts_with(&[0xff, 0xfe]) || bytes.starts_with(&[0xfe, 0xff]) {
        return Err("is UTF-16 text: save it as UTF-8".to_owned());
    }
    if bytes.contains(&0) {
        return Err("is no text: is it the right file?".to_owned());
    }
    // Comments may be in any encoding.
    Ok(Text { name, text: String::from_utf8_lossy(&bytes).into_owned() })
}

fn bytes(path: &Path) -> Result<Vec<u8>, String> {
    let file = File::open(path).map_err(|error| format!("cannot be read: {error}"))?;
    if file.metadata().is_ok_and(|it| it.is_dir()) {
        return Err("is a folder: name the file in it".to_owned());
    }
    let mut bytes = Vec::new();
    file.take(SIZE_MAX + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| format!("cannot be read: {error}"))?;
    if u64::try_from(bytes.len()).is_ok_and(|length| length > SIZE_MAX) {
        return Err("has more than 1 MiB: is it the right file?".to_owned());
    }
    Ok(bytes)
}

/// The files beside the configurations, and those below a copy of a machine's `/`.
#[derive(Clone, Debug, Default)]
pub struct Files {
    root: Option<PathBuf>,
    /// Where the configurations are.
    folders: Vec<PathBuf>,
}

impl Files {
    /// Looks beside these configurations, and below `root`.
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
    let options = MatchOptions {
        case_sensitive: true,
        require_literal_separator: true,
        require_literal_leading_dot: true,
    };
    // Of the folder's own name nothing is a pattern.
    let Ok(rest) = pattern.strip_prefix(folder) else { return Vec::new() };
    let rest = rest.components().filter(|part| *part != Component::CurDir).collect::<PathBuf>();
    let whole =
        format!("{}/{}", Pattern::escape(&folder.to_string_lossy()), rest.to_string_lossy());
    let found = glob_with(&whole, options).into_iter().flatten().filter_map(Result::ok);
    found.filter(|path| path.is_file() && is_below(path, folder)).collect()
}

/// `a{b,c}d` is `abd` and `acd`.
fn alternatives(pattern: &str) -> Vec<String> {
    const MOST: usize = 64;
    let mut all = vec![pattern.to_owned()];
    while let Some(index) =
        all.iter().position(|it| it.split_once('{').is_some_and(|(_, rest)| rest.contains('}')))
    {
        let pattern = all.remove(index);
        let Some((before, rest)) = pattern.split_once('{') else { break };
        let Some((words, after)) = rest.split_once('}') else { break };
        all.extend(words.split(',').map(|word| format!("{before}{word}{after}")));
        if all.len() > MOST {
            return Vec::new();
        }
    }
    all
}

impl Library for Files {
    fn include(&self, from: &str, pattern: &str) -> Result<Vec<Text>, String> {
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
            let wher = match &self.root {
                Some(root) => format!("below {}", shown(&root.display().to_string())),
                None => "beside the file".to_owned(),
            };
            return Err(format!(
                "there is no such file {wher}, and keepalived would go on without it; give --root \
                 DIR, a copy of the \
                 machine's /, or take the line out"
            ));
        }
        let read = |path: &PathBuf| {
            read(path).map_err(|why| format!("{} {why}", shown(&path.display().to_string())))
        };
        paths.iter().map(read).collect()
    }

    fn script(&self, path: &str) -> Option<String> {
        let is_there =
            |(path, folder): &(PathBuf, PathBuf)| path.is_file() && is_below(path, folder);
        let (path, _) = self.places(None, path).into_iter().find(is_there)?;
        Some(String::from_utf8_lossy(&bytes(&path).ok()?).into_owned())
    }
}
