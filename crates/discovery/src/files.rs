//! The files of a load balancer, by the way in which it uses them.

use std::collections::{BTreeSet, HashSet};
use std::path::{Component, Path, PathBuf};

use glob::{MatchOptions, Pattern};
use vipward_sys::file::Links;

use crate::view::View;

/// The rules of glob(3), which nginx uses.
pub(crate) const SHELL_RULES: MatchOptions = MatchOptions {
    case_sensitive: true,
    require_literal_separator: true,
    require_literal_leading_dot: true,
};

/// Absolute paths as the configuration spells them, so symbolic links are not resolved. For a container, these are the
/// resolved paths on the host.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Files {
    /// The first configuration file.
    pub main: Option<PathBuf>,
    /// The files that a reload parses, including maps, lists, scripts and HAProxy's error pages.
    pub parsed: BTreeSet<PathBuf>,
    /// The files that a reload would parse, but that this process cannot find.
    pub missing: BTreeSet<PathBuf>,
    /// The shell patterns that select parsed files.
    pub includes: BTreeSet<String>,
    /// The certificates and keys that a reload loads, and directories of them.
    pub certificates: BTreeSet<PathBuf>,
    /// The node's own certificates and keys among them, which it may renew independently of its peers.
    pub server_certificates: BTreeSet<PathBuf>,
    /// The server certificates that HAProxy loads only because they are in a directory.
    pub listed_certificates: BTreeSet<PathBuf>,
    /// The directories of server certificates that cannot be listed, as the configuration spells them.
    pub unlisted_certificates: BTreeSet<PathBuf>,
    /// The CA certificates and revocation lists among them that verify backends.
    pub backend_trust: BTreeSet<PathBuf>,
    /// The CA certificates and revocation lists among them that decide which clients may connect.
    pub client_trust: BTreeSet<PathBuf>,
    /// The revocation lists among them, for clients and for backends.
    pub revocation_lists: BTreeSet<PathBuf>,
    /// The files that take effect without a reload, such as nginx's password files.
    pub referenced: BTreeSet<PathBuf>,
    /// The environment files of HAProxy's unit.
    pub environment: BTreeSet<PathBuf>,
    /// The shell patterns of logs, sockets and state files.
    pub written: BTreeSet<String>,
    /// The directories of caches, temporary files and state.
    pub written_directories: BTreeSet<PathBuf>,
    /// The input files and patterns that exist only in the container, with their paths there.
    pub unmounted: BTreeSet<PathBuf>,
    /// The host's directory that a container mounts as its configuration directory.
    pub mounted_directory: Option<PathBuf>,
    /// The files and directories of the host that a container mounts.
    pub mount_roots: BTreeSet<PathBuf>,
    /// The mounted templates of the official nginx image, and directories of them.
    pub templates: BTreeSet<PathBuf>,
    /// Whether links among these files may be followed.
    pub links: Links,
}

impl Files {
    /// Returns a test of whether a change to a file takes effect only at a reload. The file may have been removed.
    /// Creating the test resolves the links of all loaded files, so create it once for many files. Blocks.
    pub fn needs_reload(&self) -> impl Fn(&Path) -> bool + use<> {
        let named = self.parsed.iter().chain(&self.certificates);
        let resolved = named.clone().filter_map(|path| path.canonicalize().ok());
        let loaded: HashSet<PathBuf> = named.cloned().chain(resolved).collect();
        let includes: Vec<_> = self.includes.iter().flat_map(|text| Pattern::new(text)).collect();

        move |path| {
            let is_loaded = |path: &Path| path.ancestors().any(|path| loaded.contains(path));

            is_loaded(path)
                || path.canonicalize().is_ok_and(|resolved| is_loaded(&resolved))
                || includes.iter().any(|pattern| pattern.matches_path_with(path, SHELL_RULES))
        }
    }

    /// The directories in which the patterns of `includes` start.
    pub fn included_directories(&self) -> impl Iterator<Item = PathBuf> {
        self.includes.iter().map(|pattern| split_pattern(pattern).0)
    }

    /// The paths that one of `includes` matches now; `None` if a directory cannot be listed. Blocks.
    #[must_use]
    pub fn included_by(pattern: &str) -> Option<Vec<PathBuf>> {
        let mut is_complete = true;
        let paths = View::default().expand(pattern, |_, _| is_complete = false);
        is_complete.then_some(paths)
    }

    /// Whether the load balancer writes to `path`.
    #[must_use]
    pub fn is_written(&self, path: &Path) -> bool {
        !self.parsed.contains(path)
            && (matches_any(&self.written, path)
                || self.written_directories.iter().any(|it| path.starts_with(it)))
    }

    /// Records an output file. Each variable in its path becomes a wildcard.
    pub(crate) fn add_written(&mut self, path: &Path) {
        let text = path.to_string_lossy();
        let mut parts = text.split('$');

        let mut pattern = Pattern::escape(parts.next().unwrap_or_default());
        for part in parts {
            let rest = match part.strip_prefix('{').and_then(|it| it.split_once('}')) {
                Some((_, rest)) => rest,
                None => part.trim_start_matches(|it: char| it.is_ascii_alphanumeric() || it == '_'),
            };
            pattern = format!("{}*{}", pattern.trim_end_matches('*'), Pattern::escape(rest));
        }
        self.written.insert(pattern);
    }
}

pub(crate) fn matches_any(patterns: &BTreeSet<String>, path: &Path) -> bool {
    patterns
        .iter()
        .flat_map(|it| Pattern::new(it))
        .any(|it| it.matches_path_with(path, SHELL_RULES))
}

/// Splits a shell pattern in front of its first component with a wildcard.
pub(crate) fn split_pattern(pattern: &str) -> (PathBuf, PathBuf) {
    let names = || Path::new(pattern).iter();
    let fixed =
        names().take_while(|name| !name.to_string_lossy().contains(['*', '?', '['])).count();
    (names().take(fixed).collect(), names().skip(fixed).collect())
}

/// Joins two paths, and removes `.` and `..`, which the patterns of `[consistency]` must not contain.
pub(crate) fn resolve(base: &Path, path: &str) -> PathBuf {
    let mut resolved = PathBuf::new();
    for component in base.join(path).components() {
        if component != Component::ParentDir {
            resolved.push(component);
            continue;
        }

        if resolved.is_symlink() {
            resolved = resolved.canonicalize().unwrap_or(resolved);
        }
        resolved.pop();
    }
    resolved
}
