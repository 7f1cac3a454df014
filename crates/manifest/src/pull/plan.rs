//! Plans the file changes that bring this node in sync with the master, or explains why a pull cannot.
//!
//! A sync does not replace a directory with a file, or a file with a directory.

use std::fmt;
use std::path::Path;

use super::STAGING_DIR;
use super::location::FileLocation;
use crate::compare::is_removed;
use crate::read::is_named_as_key;
use crate::{
    Aspect, Difference, DifferenceKind, Entry, EntryName, FileFacts, Hash, Manifest, Settings,
    compare,
};

/// The maximum number of files in one pull.
const MAX_FILES: usize = 20_000;
/// The maximum size of a pulled file, in bytes.
pub(super) const MAX_FILE_SIZE: u64 = 16 << 20;
/// The maximum number of bytes in one pull.
const MAX_TOTAL_SIZE: u64 = 256 << 20;
/// The maximum number of reasons in a [`PlanError`].
const MAX_REASONS: usize = 5;
/// The maximum depth of a path below a pattern's fixed directory.
const MAX_DEPTH: usize = 64;
/// The setuid and setgid bits, which are never accepted from a peer.
const SETID_BITS: u32 = 0o6000;
/// The directories that can look empty to a daemon because of the service's sandbox, and the setting that reveals each.
pub const SANDBOXED: [(&str, &str); 4] = [
    ("/home", "ProtectHome=read-only"),
    ("/root", "ProtectHome=read-only"),
    ("/tmp", "PrivateTmp=no"),
    ("/var/tmp", "PrivateTmp=no"),
];

/// The changes that a pull makes to this node's files.
#[derive(Clone, Debug)]
pub struct Plan {
    pub(super) changes: Vec<Change>,
    /// The peer's manifest, which this node must match after the pull.
    pub(super) theirs: Manifest,
    /// Entries that should match as a result of the changes, such as a command's output or a link's content.
    dependent_entries: Vec<EntryName>,
}

/// The change to one file.
#[derive(Clone, Debug)]
pub(super) struct Change {
    pub(super) path: String,
    pub(super) place: FileLocation,
    /// This node's current entry.
    pub(super) here: Option<Entry>,
    pub(super) wanted: Action,
}

#[derive(Clone, Debug)]
pub(super) enum Action {
    /// Write the entry's content, with its mode and owner.
    Write { digest: Hash, size: u64, facts: FileFacts },
    /// A symbolic link to another declared file.
    Link { text: String },
    /// Remove the file.
    Remove,
}

impl Change {
    /// The content that it needs from the other node.
    pub(super) fn wanted(&self) -> Option<PullItem> {
        match &self.wanted {
            Action::Write { digest, size, .. } => Some(PullItem {
                name: EntryName::File(self.path.clone()),
                digest: *digest,
                size: *size,
            }),
            Action::Link { .. } | Action::Remove => None,
        }
    }
}

/// A file whose content must be fetched from the peer and passed to [`super::Staging::add`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct PullItem {
    /// The name of the entry.
    pub name: EntryName,
    /// The entry's digest in the peer's manifest.
    pub digest: Hash,
    /// The content's size in bytes.
    pub size: u64,
}

/// The reasons why a pull cannot bring the nodes in sync. No part of such a pull is performed.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct PlanError {
    /// The first few offending entries, each with its reason.
    pub reasons: Vec<(EntryName, String)>,
    /// The total number of reasons, including those omitted from `reasons`.
    pub total: usize,
}

impl fmt::Display for PlanError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "a pull cannot bring this node in sync: ")?;
        for (index, (name, reason)) in self.reasons.iter().enumerate() {
            let comma = if index > 0 { "; " } else { "" };
            write!(formatter, "{comma}{} {reason}", name.describe())?;
        }
        match self.total.saturating_sub(self.reasons.len()) {
            0 => Ok(()),
            more => write!(formatter, "; and {more} more"),
        }
    }
}

impl std::error::Error for PlanError {}

impl Plan {
    /// Plans the changes that turn `own` into `theirs`.
    ///
    /// # Errors
    ///
    /// A pull cannot resolve every difference.
    pub fn new(own: &Manifest, theirs: &Manifest, settings: &Settings) -> Result<Self, PlanError> {
        let mut planner =
            Planner { own, theirs, settings, plan: Self::empty(theirs), refused: vec![] };
        let differences = compare(own, theirs);
        for difference in &differences {
            if let Err(reason) = planner.take(difference) {
                planner.refused.push((difference.name.clone(), reason));
            }
        }
        planner.check_whole(&differences);
        planner.finish()
    }

    /// Plans the changes that a pull can make, and returns each of the other differences with its reason. The
    /// plan must not be applied while one of those files is known to differ.
    ///
    /// # Errors
    ///
    /// The changes exceed the limits of one pull.
    pub fn partial(
        own: &Manifest,
        theirs: &Manifest,
        settings: &Settings,
    ) -> Result<(Self, Vec<(EntryName, String)>), PlanError> {
        let mut planner =
            Planner { own, theirs, settings, plan: Self::empty(theirs), refused: vec![] };
        let differences = compare(own, theirs);

        let mut omitted = Vec::new();
        for difference in &differences {
            if let Err(reason) = planner.take(difference) {
                omitted.push((difference.name.clone(), reason));
            }
        }

        planner.check_whole(&differences);
        Ok((planner.finish()?, omitted))
    }

    fn empty(theirs: &Manifest) -> Self {
        Self { changes: Vec::new(), theirs: theirs.clone(), dependent_entries: Vec::new() }
    }

    /// The files to fetch from the peer, in any order.
    #[must_use]
    pub fn wanted(&self) -> Vec<PullItem> {
        self.changes.iter().filter_map(Change::wanted).collect()
    }

    /// The number of files to write, link or remove. With 0, the load balancer only needs a reload, and the pull
    /// goes through the same stages.
    #[must_use]
    pub fn len(&self) -> usize {
        self.changes.len()
    }

    /// Whether the plan changes no files.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Other differing entries, which should match once the files are replaced and loaded.
    /// [`super::Swapped::verify`] checks that they do.
    #[must_use]
    pub fn dependent_entries(&self) -> &[EntryName] {
        &self.dependent_entries
    }
}

struct Planner<'a> {
    own: &'a Manifest,
    theirs: &'a Manifest,
    settings: &'a Settings,
    plan: Plan,
    refused: Vec<(EntryName, String)>,
}

impl Planner<'_> {
    fn take(&mut self, difference: &Difference) -> Result<(), String> {
        match &difference.name {
            EntryName::Shared => Err("cannot be pulled: copy the file to this node".to_owned()),
            EntryName::Package(_) => {
                Err("cannot be pulled: install the same version on this node".to_owned())
            }
            EntryName::Command(_) | EntryName::Unmounted(_) => {
                self.plan.dependent_entries.push(difference.name.clone());
                Ok(())
            }
            EntryName::File(path) => self.take_file(path, difference),
        }
    }

    fn take_file(&mut self, path: &str, difference: &Difference) -> Result<(), String> {
        let here = self.own.entries.get(&difference.name);
        let there = self.theirs.entries.get(&difference.name);
        let place = self.place(path)?;

        let loaded = there.is_none_or(|entry| !entry.unapplied);
        if loaded && is_on_disk(difference) || there.is_none() && here.is_some_and(is_removed) {
            // Only a reload is needed, which is also possible for a private key.
            self.plan.dependent_entries.push(difference.name.clone());
            return Ok(());
        }

        if loaded && self.is_alias(path) {
            self.plan.dependent_entries.push(difference.name.clone());
            return Ok(());
        }

        self.check_entries(path, [here, there])?;
        let wanted = match there {
            None => Action::Remove,
            Some(entry) => {
                let facts = entry.file.as_ref().ok_or("has no mode or owner on the other node")?;
                match &facts.link {
                    Some(text) => {
                        self.check_target(&place, text)?;
                        if links_to(here, text) {
                            self.plan.dependent_entries.push(difference.name.clone());
                            return Ok(());
                        }
                        Action::Link { text: text.clone() }
                    }
                    None => Action::Write {
                        digest: entry.digest,
                        size: entry.size,
                        facts: checked(entry, facts)?.clone(),
                    },
                }
            }
        };

        let here = here.filter(|entry| !is_removed(entry)).cloned();
        self.plan.changes.push(Change { path: path.to_owned(), place, here, wanted });
        Ok(())
    }

    /// Locates the file below the fixed directory of a configured pattern. Rejects any other path from a peer.
    fn place(&self, path: &str) -> Result<FileLocation, String> {
        let components = components(path).ok_or("is not a normalized absolute path")?;
        let root = self.root(path).ok_or("matches no declared pattern")?;
        let fixed = self::components(root).unwrap_or_default();
        let below = components.strip_prefix(fixed.as_slice()).unwrap_or_default();
        let (name, directories) = below.split_last().ok_or("is not below a fixed directory")?;

        if fixed.is_empty() {
            return Err(
                "is declared by a pattern without a fixed directory: add one to the pattern"
                    .to_owned(),
            );
        }
        if below.len() > MAX_DEPTH || below.contains(&STAGING_DIR) {
            return Err("is nested too deeply, or is in a staging directory".to_owned());
        }

        let directories = directories.iter().map(|name| (*name).to_owned()).collect();
        Ok(FileLocation {
            root: format!("/{}", fixed.join("/")),
            directories,
            name: (*name).to_owned(),
        })
    }

    /// The fixed directory of the pattern that the path matches.
    fn root(&self, path: &str) -> Option<&str> {
        let path = Path::new(path);
        let files = &self.settings.files;
        let root = files.roots().iter().find(|root| path.starts_with(root));
        let root = root.filter(|_| files.matches(path))?;
        // A pattern may be the path of a file.
        let directory = if root == path { root.parent()? } else { root };
        directory.to_str()
    }

    /// Finds a symbolic link among the file's parent directories, on either node. Behind a link, the file may be
    /// outside the configured patterns.
    fn link_before(&self, path: &str) -> Option<String> {
        let is_link = |name: &EntryName, manifest: &Manifest| {
            let facts = manifest.entries.get(name).and_then(|entry| entry.file.as_ref());
            facts.is_some_and(|facts| facts.link.is_some())
        };
        let above = Path::new(path).ancestors().skip(1).filter_map(Path::to_str);
        let mut names = above.map(|path| EntryName::File(path.to_owned()));
        let link = names.find(|name| is_link(name, self.own) || is_link(name, self.theirs));
        link.map(|name| name.describe())
    }

    /// Whether a linked directory makes `path` a second name of a compared file, so that copying that file is enough.
    fn is_alias(&self, path: &str) -> bool {
        let name = |path: &str| EntryName::File(path.to_owned());
        let target = Path::new(path).ancestors().skip(1).find_map(|directory| {
            let directory = directory.to_str()?;
            let text = self.theirs.entries.get(&name(directory))?.file.as_ref()?.link.as_ref()?;
            let target = resolve(directory, text)? + path.strip_prefix(directory)?;
            links_to(self.own.entries.get(&name(directory)), text).then_some(target)
        });
        let Some(target) = target else { return false };

        [self.own, self.theirs].iter().all(|manifest| {
            let digest = |path| manifest.entries.get(&name(path)).map(|entry| entry.digest);
            digest(path) == digest(&target)
        })
    }

    fn check_entries(&self, path: &str, entries: [Option<&Entry>; 2]) -> Result<(), String> {
        let [here, there] = entries;
        let hidden = entries.into_iter().flatten().any(|entry| entry.digest_only);
        let declared = self.settings.digest_only.matches(Path::new(path));
        if hidden || declared || is_named_as_key(Path::new(path)) {
            let by_hand = if there.is_some() { "copy" } else { "remove" };
            return Err(format!("is never pulled: {by_hand} it by hand"));
        }
        if let Some(link) = self.link_before(path) {
            return Err(format!("is below the symbolic link {link}"));
        }

        if there.is_some_and(|entry| entry.problem.is_some()) {
            return Err("could not be read on the other node".to_owned());
        }
        if here.is_some_and(|entry| entry.problem.is_some()) {
            return Err("could not be read on this node".to_owned());
        }
        if there.is_some_and(|entry| entry.unapplied) {
            return Err(
                "is not loaded by the balancer on the other node: reload that balancer first"
                    .to_owned(),
            );
        }
        if entries.into_iter().flatten().any(|entry| entry.size > MAX_FILE_SIZE) {
            return Err(format!("is larger than {MAX_FILE_SIZE} bytes"));
        }
        Ok(())
    }

    /// A link may point only to a file that is also in the peer's manifest.
    fn check_target(&self, place: &FileLocation, text: &str) -> Result<(), String> {
        let path = place.path();
        let refused = || {
            format!(
                "is a link to {}, which no pattern declares on the other node",
                vipward_sys::terminal::printable(text)
            )
        };
        let target = resolve(&path, text).ok_or_else(refused)?;
        self.place(&target).map_err(|_| refused())?;
        match self.theirs.entries.get(&EntryName::File(target)) {
            Some(_) => Ok(()),
            None => Err(refused()),
        }
    }

    /// Performs the checks that depend on all differences together.
    fn check_whole(&mut self, differences: &[Difference]) {
        self.check_visibility(differences);

        let has_only_dependents = self.plan.is_empty()
            && differences
                .iter()
                .all(|found| matches!(found.name, EntryName::Command(_) | EntryName::Unmounted(_)));
        if has_only_dependents {
            for name in self.plan.dependent_entries.drain(..) {
                self.refused.push((name, "differs, but no file differs".to_owned()));
            }
        }

        let bytes: u64 = self.plan.wanted().iter().map(|wanted| wanted.size).sum();
        if let Some(first) = self.plan.changes.first()
            && (self.plan.len() > MAX_FILES || bytes > MAX_TOTAL_SIZE)
        {
            let reason = format!(
                "and other files exceed the limit for one pull: {} files, {bytes} bytes",
                self.plan.len()
            );
            self.refused.push((EntryName::File(first.path.clone()), reason));
        }
    }

    /// A file that the peer does not list counts as removed only if the peer's daemon evidently sees its location.
    fn check_visibility(&mut self, differences: &[Difference]) {
        for (directory, setting) in SANDBOXED {
            let is_inside = |name: &EntryName| {
                name.path().is_some_and(|path| Path::new(path).starts_with(directory))
            };
            if self.theirs.entries.keys().any(is_inside) {
                continue;
            }

            let mut unlisted =
                differences.iter().filter(|difference| difference.kind == DifferenceKind::OnlyHere);
            if let Some(difference) = unlisted.find(|difference| is_inside(&difference.name)) {
                let reason = format!(
                    "may also exist on the other node, whose daemon sees no file in {directory}: if it does, set \
                     {setting} for both services, as `sudo vipward status` shows there; otherwise remove it by hand"
                );
                self.refused.push((difference.name.clone(), reason));
            }
        }
    }

    fn finish(mut self) -> Result<Plan, PlanError> {
        if self.refused.is_empty() {
            return Ok(self.plan);
        }
        let total = self.refused.len();
        self.refused.truncate(MAX_REASONS);
        Err(PlanError { reasons: self.refused, total })
    }
}

/// Whether the file is equal on disk, and one of the load balancers only has to load it.
fn is_on_disk(difference: &Difference) -> bool {
    let DifferenceKind::Differs(aspects) = &difference.kind else { return false };
    aspects.iter().all(|aspect| matches!(aspect, Aspect::Unapplied { .. }))
}

fn checked<'a>(entry: &Entry, facts: &'a FileFacts) -> Result<&'a FileFacts, String> {
    if facts.digest() != entry.digest {
        return Err("has an inconsistent digest on the other node".to_owned());
    }
    if facts.mode & SETID_BITS != 0 || facts.mode > 0o7777 {
        return Err(format!("has mode {:04o} on the other node: copy it by hand", facts.mode));
    }
    Ok(facts)
}

fn links_to(entry: Option<&Entry>, text: &str) -> bool {
    let facts = entry.and_then(|entry| entry.file.as_ref());
    facts.and_then(|facts| facts.link.as_deref()) == Some(text)
}

/// The components of an absolute path, if it is normalized.
fn components(path: &str) -> Option<Vec<&str>> {
    let plain = |name: &&str| !matches!(*name, "" | "." | "..") && !name.contains('\0');
    let names: Vec<&str> = path.strip_prefix('/')?.split('/').collect();
    (path.len() <= 4096 && names.iter().all(plain)).then_some(names)
}

/// Resolves a link's target lexically, without accessing the file system.
fn resolve(link: &str, text: &str) -> Option<String> {
    let mut names = if text.starts_with('/') { Vec::new() } else { components(link)? };
    names.pop();
    let mut has_descended = false;
    for name in text.split('/') {
        has_descended |= !matches!(name, "" | "." | "..");
        match name {
            "" | "." => {}
            // An earlier name may be a link to a directory, whose parent could be anywhere.
            ".." if has_descended => return None,
            ".." => drop(names.pop()?),
            name => names.push(name),
        }
    }
    Some(format!("/{}", names.join("/")))
}
