//! Selects and hashes the load balancer's inputs that `consistency.files` neither lists nor excludes
//! (rule: discovered input).

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use vipward_admin::api::{StatusDocument, UnequalInputDocument};
use vipward_config::Consistency;
use vipward_core::{DiscoveredInputs, InputState};
use vipward_discovery::Files;
use vipward_manifest::{ContentHash, ContentHasher, Hash, Patterns, Rules, is_standard_exclusion};
use vipward_sys::terminal::printable;
use vipward_transport::Keys;

use super::service_unit::may_be_hidden;

/// The name of the entry that stands for all inputs beyond [`DiscoveredInputs::MAX_ENTRIES`].
const FURTHER_FILES: &str = "further files";
/// A longer path is reported by its end.
const MAX_NAME_CHARS: usize = 200;

/// What `consistency.files` says about a path.
pub(super) struct Coverage {
    patterns: Arc<Patterns>,
    /// The operator's exclusions. One that `init` writes for every site shows no decision about a file.
    chosen: Patterns,
    /// The real path of each of the patterns' roots, and that root.
    aliases: Vec<(PathBuf, PathBuf)>,
}

impl Coverage {
    /// Blocks.
    pub(super) fn of(settings: &Consistency) -> Self {
        let patterns = settings.patterns();
        let mut texts = settings.files.clone();
        texts.retain(|text| !is_standard_exclusion(text));

        let roots = patterns.roots().iter();
        let aliases =
            roots.filter_map(|root| Some((root.canonicalize().ok()?, root.clone()))).collect();
        Self { patterns, chosen: Patterns::parse(&texts).unwrap_or_default(), aliases }
    }

    /// Whether the scan covers `path`, or the file that it links to. Blocks.
    pub(super) fn lists(&self, path: &Path) -> bool {
        let is_linked = |real: PathBuf| {
            let mut paths = (self.aliases.iter())
                .filter_map(|(target, root)| Some(root.join(real.strip_prefix(target).ok()?)));
            paths.any(|alias| self.patterns.matches(alias.components().as_path()))
        };
        self.patterns.matches(path) || path.canonicalize().is_ok_and(is_linked)
    }

    /// Whether the operator has accepted that `path` is not compared.
    pub(super) fn excludes(&self, path: &Path) -> bool {
        self.chosen.excludes(path)
    }

    fn omits(&self, path: &Path) -> bool {
        !self.lists(path) && !self.excludes(path)
    }
}

/// The files that determine what the load balancer serves, including the templates that it is configured from. Blocks.
pub(super) fn all_inputs(files: &Files) -> BTreeSet<PathBuf> {
    let templates =
        Patterns::parse(&files.template_patterns().collect::<Vec<_>>()).unwrap_or_default();
    let templates = templates.with_links(files.links);
    files
        .inputs()
        .cloned()
        .chain(templates.existing_paths().filter(|path| path.is_file()))
        .collect()
}

/// The unlisted inputs of one discovery, under one `[consistency]` table.
pub(crate) struct UnlistedInputs {
    coverage: Coverage,
    paths: BTreeSet<PathBuf>,
    /// The wildcard includes, whose matches can change without a new discovery.
    includes: Vec<String>,
    hasher: ContentHasher,
}

impl UnlistedInputs {
    /// Blocks.
    pub(crate) fn select(settings: &Consistency, rules: &Rules, files: &Files) -> Self {
        let coverage = Coverage::of(settings);
        let mut paths = all_inputs(files);
        paths.extend(files.missing.iter().cloned());
        paths.retain(|path| coverage.omits(path));

        let includes = files
            .includes
            .iter()
            .filter(|pattern| coverage.omits(pattern.as_ref()))
            .cloned()
            .collect();
        Self { coverage, paths, includes, hasher: ContentHasher::new(rules, files.links) }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.paths.is_empty() && self.includes.is_empty()
    }

    /// Hashes the inputs as they are now. Blocks.
    pub(crate) fn hash(&mut self, keys: &Keys) -> DiscoveredInputs {
        let listings =
            self.includes.iter().map(|pattern| (pattern.clone(), self.hash_names(pattern)));
        let mut entries: Vec<(String, Option<Hash>)> = listings.collect();
        for path in &self.paths {
            let hash = match self.hasher.hash(path) {
                ContentHash::Of(hash) => Some(hash),
                ContentHash::Missing => (!may_be_hidden(path)).then(Hash::default),
                ContentHash::Unreadable => None,
            };
            entries.push((path.to_string_lossy().into_owned(), hash));
        }

        let mut by_name = BTreeMap::<String, Option<Vec<u8>>>::new();
        for (index, (name, hash)) in entries.iter().enumerate() {
            let has_room = index + 1 < DiscoveredInputs::MAX_ENTRIES;
            let reported = if has_room { shorten(name) } else { FURTHER_FILES.to_owned() };

            let data = by_name.entry(reported).or_insert(Some(Vec::new()));
            *data = data
                .take()
                .zip(*hash)
                .map(|(earlier, hash)| [&earlier[..], name.as_bytes(), &hash.0].concat());
        }

        let keyed = by_name
            .into_iter()
            .map(|(name, data)| (name.into(), data.map(|data| keys.keyed_hash(&data))));
        DiscoveredInputs { key_id: keys.keyed_hash(&[]), hashes: keyed.collect() }
    }

    /// Hashes the paths that a wildcard include matches, so that a file which only one node has is a difference.
    fn hash_names(&self, pattern: &str) -> Option<Hash> {
        let mut paths = Files::included_by(pattern)?;
        if paths.is_empty() && may_be_hidden(pattern.as_ref()) {
            return None;
        }

        paths.retain(|path| self.coverage.omits(path));
        let names: Vec<&[u8]> =
            paths.iter().map(|path| path.as_os_str().as_encoded_bytes()).collect();
        Some(Hash::of(&names.join(&0)))
    }
}

/// A sentence for each discovered input that is not known to be equal on `peer`, and whether that input has drifted.
pub(crate) fn unequal_inputs(status: &StatusDocument, peer: &str) -> Vec<(bool, String)> {
    let inputs =
        status.peers.iter().filter(|node| node.name == peer).flat_map(|node| &node.unequal_inputs);
    let describe = |UnequalInputDocument { name, state }: &UnequalInputDocument| {
        let has_drifted = state == InputState::Drifted.as_str();
        let finding = if has_drifted {
            "has begun to differ"
        } else if state == InputState::Differs.as_str() {
            "has always differed, which may be intended"
        } else {
            "could not be compared"
        };
        (
            has_drifted,
            format!("{}, which is outside `consistency.files`, {finding}", printable(name)),
        )
    };
    inputs.map(describe).collect()
}

/// The name in a form that a heartbeat carries unchanged.
fn shorten(name: &str) -> String {
    let name = printable(name);
    match name.char_indices().nth_back(MAX_NAME_CHARS) {
        Some((start, _)) => format!("...{}", &name[start..]),
        None => name,
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// A site whose directory `conf` is listed, with a standard exclusion and one of the operator's.
    struct Site {
        directory: tempfile::TempDir,
        files: Files,
        keys: Keys,
    }

    impl Site {
        fn new(parsed: &[&str]) -> Self {
            let keys = Keys::parse(&Keys::generate().unwrap()).unwrap();
            let mut site =
                Self { directory: tempfile::tempdir().unwrap(), files: Files::default(), keys };
            site.files.parsed = parsed.iter().map(|name| site.write(name, "")).collect();
            site
        }

        fn write(&self, name: &str, text: &str) -> PathBuf {
            let path = self.directory.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, text).unwrap();
            path
        }

        fn select(&self) -> UnlistedInputs {
            let root = self.directory.path().display();
            let patterns = ["ROOT/conf/**/*", "!ROOT/conf/{ssl,certs}/**", "!ROOT/extra/local"];
            let files = patterns.map(|pattern| pattern.replace("ROOT", &root.to_string())).into();
            UnlistedInputs::select(
                &Consistency { files, ..Consistency::default() },
                &Rules::default(),
                &self.files,
            )
        }

        /// The names whose hashes `change` alters, without a new discovery.
        fn changed_by(&self, change: impl FnOnce()) -> Vec<String> {
            let mut inputs = self.select();
            let before = inputs.hash(&self.keys);
            change();

            let mut after = inputs.hash(&self.keys);
            after.hashes.retain(|name, hash| before.hashes[name] != *hash);
            self.names(&after)
        }

        fn names(&self, inputs: &DiscoveredInputs) -> Vec<String> {
            let root = format!("{}/", self.directory.path().display());
            inputs.hashes.keys().map(|name| name.replace(&root, "")).collect()
        }
    }

    #[test]
    fn listed_files_the_operators_exclusions_and_server_certificates_are_left_out() {
        let mut site = Site::new(&["conf/main", "conf/ssl/params", "extra/local", "extra/later"]);
        let [bundle, clients, environment] =
            ["bundle.pem", "clients.pem", "default"].map(|name| site.write(name, ""));
        site.files.server_certificates = [bundle.clone()].into();
        site.files.client_trust = [bundle, clients].into();
        site.files.environment = [environment].into();

        let names = site.names(&site.select().hash(&site.keys));
        assert_eq!(names, ["clients.pem", "conf/ssl/params", "default", "extra/later"]);
    }

    #[test]
    fn an_edit_changes_one_hash_and_a_new_file_changes_that_of_its_wildcard() {
        let mut site = Site::new(&["extra/a", "extra/b"]);
        site.files.includes = [format!("{}/extra/*", site.directory.path().display())].into();

        assert_eq!(site.changed_by(|| drop(site.write("extra/a", "edited"))), ["extra/a"]);
        assert_eq!(site.changed_by(|| drop(site.write("extra/c", ""))), ["extra/*"]);
        assert_eq!(site.changed_by(|| drop(site.write("extra/local", ""))), [""; 0]);
    }

    #[test]
    fn inputs_beyond_the_limit_share_one_hash() {
        let names: Vec<String> = (100..200).map(|number| format!("extra/{number}")).collect();
        let site = Site::new(&names.iter().map(String::as_str).collect::<Vec<_>>());

        assert_eq!(site.select().hash(&site.keys).hashes.len(), DiscoveredInputs::MAX_ENTRIES);
        assert_eq!(site.changed_by(|| drop(site.write("extra/199", "edited"))), [FURTHER_FILES]);
    }

    #[test]
    fn a_hash_cannot_be_computed_without_the_cluster_key() {
        let site = Site::new(&["users"]);
        let other = Keys::parse(&Keys::generate().unwrap()).unwrap();

        let [first, again, second] =
            [&site.keys, &site.keys, &other].map(|keys| site.select().hash(keys));
        assert_eq!(first, again);
        assert!(first.key_id != second.key_id && first.hashes != second.hashes);
    }

    #[test]
    fn a_file_that_cannot_be_read_has_no_hash() {
        let site = Site::new(&["large"]);
        fs::File::create(site.write("large", "")).unwrap().set_len(17 << 20).unwrap();
        assert_eq!(Vec::from_iter(site.select().hash(&site.keys).hashes.into_values()), [None]);
    }
}
