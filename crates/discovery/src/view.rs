//! The file system as the load balancer sees it. The parsers use its paths, which are finally translated to the host's.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use glob::Pattern;
use vipward_sys::file::Links;
use vipward_sys::mounts::Mounts;

use crate::Files;
use crate::files::{SHELL_RULES, split_pattern};
use crate::recommendation::is_dedicated;

/// The files that come with the program, and that a site includes without changing them.
const STOCK_FILES: [&str; 5] =
    ["*/mime.types", "*_params", "*/fastcgi.conf", "*/modules*/*", "*/errors/*.http"];
const MAX_MATCHES: usize = 50_000;

/// A container's mounts, or `None` for the host. The image is never read.
#[derive(Debug, Default)]
pub(crate) struct View(pub(crate) Option<Mounts>);

impl View {
    pub(crate) fn links(&self) -> Links {
        if self.0.is_some() { Links::Refuse } else { Links::Follow }
    }

    /// The path on the host; `None` for a file that only the container has.
    pub(crate) fn locate(&self, path: &Path) -> Option<PathBuf> {
        self.0.as_ref().map_or_else(|| Some(path.to_owned()), |mounts| mounts.locate(path))
    }

    pub(crate) fn exists(&self, path: &Path) -> bool {
        self.locate(path).is_some_and(|path| path.exists())
    }

    pub(crate) fn may_exist(&self, path: &Path) -> bool {
        self.locate(path).is_none_or(|path| path.try_exists().unwrap_or(true))
    }

    pub(crate) fn is_dir(&self, path: &Path) -> bool {
        self.locate(path).is_some_and(|path| path.is_dir()) || !self.mount_points(path).is_empty()
    }

    /// The entries of a directory. Of a directory in the image, only those that lead to a mount are known.
    pub(crate) fn list(&self, directory: &Path) -> io::Result<BTreeSet<PathBuf>> {
        let mut entries = self.mount_points(directory);
        match self.locate(directory) {
            Some(path) => entries
                .extend(path.read_dir()?.flatten().map(|entry| directory.join(entry.file_name()))),
            None if entries.is_empty() => return Err(io::ErrorKind::PermissionDenied.into()),
            None => {}
        }
        Ok(entries)
    }

    /// The matches of a shell pattern in alphabetical order. Calls `report` for each unreadable directory of the host.
    pub(crate) fn expand(
        &self,
        pattern: &str,
        mut report: impl FnMut(PathBuf, io::Error),
    ) -> Vec<PathBuf> {
        let (fixed, rest) = split_pattern(pattern);
        let mut paths = vec![fixed];

        for wanted in rest.iter().flat_map(|name| Pattern::new(&name.to_string_lossy())) {
            let matches = |path: &PathBuf| {
                path.file_name()
                    .is_some_and(|name| wanted.matches_path_with(name.as_ref(), SHELL_RULES))
            };
            let entries = paths.iter().flat_map(|directory| {
                self.list(directory).unwrap_or_else(|error| {
                    let is_absent = matches!(
                        error.kind(),
                        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
                    );
                    if let Some(path) = self.locate(directory).filter(|_| !is_absent) {
                        report(path, error);
                    }
                    BTreeSet::new()
                })
            });
            paths = entries.filter(matches).take(MAX_MATCHES).collect();
        }
        paths
    }

    /// Replaces the container's paths with the host's, and records the configuration that the host does not have.
    pub(crate) fn translate(&self, files: Files) -> Files {
        let Some(mounts) = &self.0 else { return files };

        let stock: Vec<_> = STOCK_FILES.into_iter().flat_map(Pattern::new).collect();
        let used = files.inputs().cloned().chain(files.includes.iter().map(PathBuf::from));
        let unmounted = used.filter(|path| {
            self.locate(path).is_none() && !stock.iter().any(|name| name.matches_path(path))
        });

        let paths =
            |paths: &BTreeSet<PathBuf>| paths.iter().filter_map(|path| self.locate(path)).collect();
        let patterns = |texts: &BTreeSet<String>| {
            texts.iter().filter_map(|text| self.locate_pattern(text)).collect()
        };
        let directory =
            files.main.as_deref().and_then(Path::parent).filter(|path| is_dedicated(path));

        Files {
            main: files.main.iter().chain(&files.parsed).find_map(|path| self.locate(path)),
            parsed: paths(&files.parsed),
            missing: paths(&files.missing),
            includes: patterns(&files.includes),
            certificates: paths(&files.certificates),
            server_certificates: paths(&files.server_certificates),
            listed_certificates: paths(&files.listed_certificates),
            unlisted_certificates: files.unlisted_certificates.clone(),
            backend_trust: paths(&files.backend_trust),
            client_trust: paths(&files.client_trust),
            revocation_lists: paths(&files.revocation_lists),
            referenced: paths(&files.referenced),
            environment: BTreeSet::new(),
            written: patterns(&files.written),
            written_directories: paths(&files.written_directories),
            unmounted: unmounted.collect(),
            mounted_directory: directory.and_then(|path| self.locate(path)),
            mount_roots: mounts.shared.iter().map(|mount| mount.source.clone()).collect(),
            templates: paths(&files.templates),
            links: Links::Refuse,
        }
    }

    fn locate_pattern(&self, pattern: &str) -> Option<String> {
        let (fixed, rest) = split_pattern(pattern);
        let mut located = PathBuf::from(Pattern::escape(self.locate(&fixed)?.to_str()?));
        located.extend(&rest);
        located.to_str().map(str::to_owned)
    }

    fn mount_points(&self, directory: &Path) -> BTreeSet<PathBuf> {
        let mounts = self.0.iter().flat_map(|mounts| &mounts.shared);
        let names =
            mounts.filter_map(|mount| mount.target.strip_prefix(directory).ok()?.iter().next());
        names.map(|name| directory.join(name)).collect()
    }
}
