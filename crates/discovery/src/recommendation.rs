//! Chooses the patterns of `[consistency]` for discovered files. Every input file must remain compared.
//!
//! The directory of the main configuration file is compared whole, if it is named `conf` or its path contains the
//! software's name. Elsewhere, vipward compares the included files, password files, maps, ACL lists, HAProxy's error
//! pages, and scripts that a directive names. A wildcard include also covers files that are added later.
//!
//! Revocation lists, CA bundles that verify clients and HAProxy's environment files are compared wherever they are, and
//! only by their hashes, unless the file is also a server certificate. nginx's `ssl_trusted_certificate` counts only with
//! `ssl_verify_client` and without `ssl_stapling`. CA bundles that verify backends are compared if they are world-readable
//! and in the compared directory. `init` writes `!!` exemptions for up to eight directories.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use vipward_manifest::{BACKUP_NAMES, Patterns, Recommendation, literal_pattern};
use vipward_sys::file::Links;
use walkdir::WalkDir;

use crate::files::matches_any;
use crate::{Files, Proxy};

/// Limits on the search for subdirectories.
const MAX_ENTRIES: usize = 5_000;
const MAX_SUBDIRECTORIES: usize = 50;
/// `consistency.files` holds 64 patterns. Longer lists are combined, so that room remains for exclusions.
const MAX_COMPARED: usize = 32;
const MAX_LISTED: usize = 8;
const COMPOSE_FILES: &str = "{*.env,.env.*,*compose*.yml,*compose*.yaml}";

impl Files {
    /// The patterns that compare these files; `None` if no file is known. Blocks.
    #[must_use]
    pub fn recommendation(&self, proxy: Proxy) -> Option<Recommendation> {
        self.main.as_ref()?;
        let root = self.root();
        let mut patterns = match root {
            Some(root) => self.compare_directory(proxy, root),
            None => Recommendation::without_files(),
        };
        patterns.compared.extend(self.outside(root).into_iter().take(MAX_COMPARED));

        for exclusions in [&mut patterns.binaries, &mut patterns.leftovers, &mut patterns.state] {
            exclusions.retain(|it| self.is_harmless(it));
        }

        self.exclude_non_configuration(&mut patterns);
        patterns.exemptions = self.exemptions(&patterns.patterns());

        self.protect_secrets(&mut patterns, root);
        Some(patterns)
    }

    /// The patterns that compare a directory of the operator's choice. Blocks.
    #[must_use]
    pub fn recommendation_for(&self, proxy: Proxy, directory: &Path) -> Recommendation {
        let mut patterns = Recommendation::for_directory(directory, proxy.usual_directories());
        self.protect_secrets(&mut patterns, Some(directory));
        patterns
    }

    /// The patterns for which [`Self::recommendation`] has no room. Blocks.
    pub fn omitted_patterns(&self) -> impl Iterator<Item = String> {
        self.outside(self.root()).into_iter().skip(MAX_COMPARED)
    }

    /// The patterns of the mounted templates. Blocks.
    pub fn template_patterns(&self) -> impl Iterator<Item = String> {
        let below = |path: &Path| if path.is_dir() { "/**/*template" } else { "" };
        self.templates.iter().map(move |path| literal_pattern(path) + below(path))
    }

    /// The directory that is compared whole.
    fn root(&self) -> Option<&Path> {
        match self.links {
            Links::Follow => {
                self.main.as_ref()?.parent().filter(|directory| is_dedicated(directory))
            }
            Links::Refuse => self.mounted_directory.as_deref(),
        }
    }

    fn protect_secrets(&self, patterns: &mut Recommendation, root: Option<&Path>) {
        // A Compose project may mount its own directory.
        if let Some(root) = root.filter(|_| self.links == Links::Refuse) {
            let exclusion = format!("!{}/{COMPOSE_FILES}", literal_pattern(root));
            patterns.compose.extend(self.is_harmless(&exclusion).then_some(exclusion));
        }

        let compared = Patterns::parse(&patterns.patterns()).unwrap_or_default();
        let mut hashed = self.private_patterns(&compared.with_links(self.links));

        // A link's target is compared too, and has the same content.
        let with_target = |path: &PathBuf| path.canonicalize().into_iter().chain([path.clone()]);
        hashed
            .extend(self.hashed_inputs().flat_map(with_target).map(|path| literal_pattern(&path)));
        patterns.digest_only = combine(hashed);
    }

    /// The files that determine what the load balancer serves, except its own keys and certificates.
    pub fn inputs(&self) -> impl Iterator<Item = &PathBuf> {
        self.parsed.iter().chain(&self.referenced).chain(self.hashed_inputs())
    }

    /// The inputs whose content is never transmitted, whatever their permissions.
    fn hashed_inputs(&self) -> impl Iterator<Item = &PathBuf> {
        let trust = self.client_trust.union(&self.revocation_lists);
        trust.filter(|path| !self.server_certificates.contains(*path)).chain(&self.environment)
    }

    /// The `!!` patterns of the configuration that the patterns `texts` exclude, such as `ssl/clients.pem`. Blocks.
    fn exemptions(&self, texts: &[String]) -> Vec<String> {
        let patterns = Patterns::parse(texts).unwrap_or_default();
        let backend_trust = self.backend_trust.difference(&self.server_certificates);
        let used = self.inputs().chain(backend_trust.filter(|path| !self.is_private(path)));

        // A repair copies a link only with its target.
        let with_targets =
            used.flat_map(|path| path.canonicalize().into_iter().chain([path.clone()]));
        let excluded: Vec<PathBuf> = with_targets.filter(|path| patterns.excludes(path)).collect();
        by_directory(excluded.iter())
            .take(MAX_LISTED)
            .map(|pattern| format!("!!{pattern}"))
            .collect()
    }

    /// Excludes the server certificates and binaries that do not have the usual names.
    fn exclude_non_configuration(&self, patterns: &mut Recommendation) {
        let found = self.non_configuration(
            &Patterns::parse(&patterns.patterns()).unwrap_or_default().with_links(self.links),
        );

        patterns.keys.extend(exclusions(&found.certificates));
        patterns.binaries.extend(exclusions(&found.binaries));
    }

    fn compare_directory(&self, proxy: Proxy, root: &Path) -> Recommendation {
        let subdirectories = self.subdirectories(proxy, root);
        let mut patterns = Recommendation::for_directory(root, &subdirectories);

        let names: Vec<_> = subdirectories.iter().map(|it| literal_pattern(it)).collect();
        let base = literal_pattern(root);
        patterns.leftovers.push(format!("!{base}/{BACKUP_NAMES}"));
        if !names.is_empty() {
            patterns.leftovers.push(format!("!{base}/{}/{BACKUP_NAMES}", alternatives(&names)));
        }

        // A directory of certificates may also contain configuration, such as ssl/options.conf.
        patterns.keys.retain(|pattern| {
            !pattern.ends_with("/**")
                || matches_none(pattern, self.parsed.iter().chain(&self.referenced))
        });

        patterns.state.extend(combine(self.outputs(root)).iter().map(|it| format!("!{it}")));
        patterns
    }

    /// The subdirectories of `root` in which the load balancer would not read a leftover.
    fn subdirectories(&self, proxy: Proxy, root: &Path) -> Vec<PathBuf> {
        let entries = WalkDir::new(root).min_depth(1).into_iter().filter_entry(|it| {
            it.file_type().is_dir()
                && it.file_name().to_str().is_some_and(|name| !name.starts_with('.'))
                && !self.is_written(it.path())
        });
        let existing = entries.flatten().take(MAX_ENTRIES).map(walkdir::DirEntry::into_path);
        let mut all: BTreeSet<PathBuf> =
            existing.chain(proxy.usual_directories().iter().map(|it| root.join(it))).collect();

        all.retain(|it| {
            !matches_any(&self.includes, &it.join("site.conf~")) && !self.certificates.contains(it)
        });
        all.iter()
            .flat_map(|it| it.strip_prefix(root))
            .take(MAX_SUBDIRECTORIES)
            .map(Path::to_owned)
            .collect()
    }

    /// The patterns of the written files that a scan of `root` would find.
    fn outputs(&self, root: &Path) -> BTreeSet<String> {
        let directories =
            self.written_directories.iter().map(|it| format!("{}/**", literal_pattern(it)));
        let files = self.written.iter().map(|it| from_shell(it)).map(|file| {
            let with_rotated = format!("{}*", file.trim_end_matches('*'));
            if self.is_harmless(&with_rotated) { with_rotated } else { file }
        });
        let outputs: Vec<String> = directories.chain(files).collect();

        // The scan follows links, such as one from `logs` to /var/log/nginx.
        let entries =
            root.read_dir().into_iter().flatten().flatten().take(MAX_ENTRIES).map(|it| it.path());
        let links = entries.chain([root.to_owned()]).filter(|it| it.is_symlink());
        let aliases = links.filter_map(|link| Some((link.canonicalize().ok()?, link)));

        let mut found = BTreeSet::new();
        for (target, alias) in aliases.chain([(root.to_owned(), root.to_owned())]) {
            let (target, alias) = (literal_pattern(&target), literal_pattern(&alias));
            let below = outputs.iter().filter_map(|it| it.strip_prefix(&target)?.strip_prefix('/'));
            found.extend(
                below.map(|rest| format!("{alias}/{rest}")).filter(|it| self.is_harmless(it)),
            );
        }
        found
    }

    /// The patterns of the input files outside `root`. A wildcard include also covers files that are added later.
    fn outside(&self, root: Option<&Path>) -> Vec<String> {
        let is_outside = |path: &Path| root.is_none_or(|root| !path.starts_with(root));
        let is_valid = |pattern: &String| Patterns::parse(std::slice::from_ref(pattern)).is_ok();

        let mut includes = self.includes.clone();
        includes.retain(|it| is_outside(Path::new(it)) && is_valid(&from_shell(it)));

        let files = by_directory(
            self.inputs().filter(|file| is_outside(file) && !matches_any(&includes, file)),
        );
        let templates = self.template_patterns().filter(|pattern| is_outside(Path::new(pattern)));

        includes
            .iter()
            .map(|it| from_shell(it))
            .chain(files.filter(is_valid))
            .chain(templates)
            .collect()
    }

    fn is_harmless(&self, exclusion: &str) -> bool {
        matches_none(exclusion, self.inputs())
    }
}

/// At most two patterns that exclude these files and directories. Blocks.
#[must_use]
pub fn exclusions(paths: &BTreeSet<PathBuf>) -> Vec<String> {
    let below = |path: &Path| if path.is_dir() { "/**" } else { "" };
    let patterns = paths.iter().map(|path| literal_pattern(path) + below(path)).collect();
    merge(&patterns).iter().map(|pattern| format!("!{pattern}")).collect()
}

/// Whether a pattern, with or without its `!`, is valid and matches none of the files.
fn matches_none<'a>(pattern: &str, mut files: impl Iterator<Item = &'a PathBuf>) -> bool {
    let filter = Patterns::parse_filter(&[pattern.trim_start_matches('!').to_owned()]);
    filter.is_ok_and(|filter| !files.any(|file| filter.matches(file)))
}

/// The patterns that match exactly these files, one for each directory.
fn by_directory<'a>(files: impl Iterator<Item = &'a PathBuf>) -> impl Iterator<Item = String> {
    let mut directories: BTreeMap<&Path, BTreeSet<String>> = BTreeMap::new();
    for (directory, name) in files.filter_map(|file| file.parent().zip(file.file_name())) {
        directories.entry(directory).or_default().insert(literal_pattern(name.as_ref()));
    }

    directories.into_iter().map(|(directory, names)| {
        let names = alternatives(&Vec::from_iter(names));
        format!("{}/{names}", literal_pattern(directory).trim_end_matches('/'))
    })
}

/// Whether a directory belongs to the load balancer, unlike `/etc` or a home directory.
pub(crate) fn is_dedicated(directory: &Path) -> bool {
    let is_named = Proxy::suggested_by(&directory.to_string_lossy()).is_some();
    is_named || directory.ends_with("conf")
}

/// Converts a shell pattern, in which braces, commas and backslashes are ordinary characters.
fn from_shell(pattern: &str) -> String {
    ['\\', '{', '}', ',']
        .into_iter()
        .fold(pattern.to_owned(), |text, it| text.replace(it, &format!("\\{it}")))
}

/// Merges a list of absolute patterns if it is long.
fn combine(patterns: BTreeSet<String>) -> Vec<String> {
    if patterns.len() <= MAX_LISTED { patterns.into_iter().collect() } else { merge(&patterns) }
}

/// Merges absolute patterns into one. Whole directories stay separate, so that a scan skips them.
fn merge(patterns: &BTreeSet<String>) -> Vec<String> {
    let (mut directories, mut files) = (Vec::new(), Vec::new());
    for pattern in patterns.iter().map(|it| it.trim_start_matches('/')) {
        match pattern.strip_suffix("/**") {
            Some(directory) => directories.push(directory.to_owned()),
            None => files.push(pattern.to_owned()),
        }
    }

    let lists =
        [(directories, "/**"), (files, "")].into_iter().filter(|(list, _)| !list.is_empty());
    lists.map(|(list, ending)| format!("/{}{ending}", alternatives(&list))).collect()
}

fn alternatives(patterns: &[String]) -> String {
    match patterns {
        [only] => only.clone(),
        _ => format!("{{{}}}", patterns.join(",")),
    }
}
