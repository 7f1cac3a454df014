//! Builds the manifest of the configured files, rereading only those that have changed.

mod history;
mod unmounted;
mod versions;

use std::collections::HashMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::io::Errno;
use vipward_sys::accounts::Accounts;
use vipward_sys::file::Links;
use vipward_sys::mounts::Mounts;

use self::history::Inherited;
pub use self::history::LoadHistory;
use self::unmounted::Unmounted;
use self::versions::Versions;
use crate::access::{READ, mode_or_acl_denies};
use crate::applied::{self, BalancerState, Instance, Load, Loaded, PreviousScan};
use crate::external::ExternalInputs;
use crate::read::{Content, ReadError, Reader, is_named_as_key};
use crate::settings::Settings;
use crate::stamp::{Meta, Stamp};
use crate::walk::{Resolved, Walk, WalkEntry, walk};
use crate::{Entry, EntryName, FileFacts, Hash, LoadedBy, Locator, Manifest};

/// The limits for all files together.
const LIMITS: Limits = Limits { files: 20_000, bytes: 1 << 30 };
/// A file that changed within this period is reread by the next scan. File timestamps are coarse and mark the start
/// of a write, so such a file can change again without a new timestamp.
pub(crate) const SETTLE_PERIOD: Duration = Duration::from_secs(1);
/// The number of changed files above which a second thread is worth starting.
const PARALLEL_THRESHOLD: usize = 64;

/// Builds manifests, and caches file hashes between scans.
#[derive(Debug)]
pub struct Scanner {
    settings: Settings,
    known: HashMap<String, CachedFile>,
    /// The balancer's load at the last scan.
    load: Option<Load>,
    /// The load balancer at the last scan.
    instance: Option<Instance>,
    /// Its mounts, if it is in a container.
    mounts: Option<Mounts>,
    /// The files that the last running container did not mount. Stopping a container must not change the digest.
    unmounted: Unmounted,
    /// Whether `/proc` hid the load balancer from the last scan.
    is_hidden: bool,
    /// What an earlier scanner knew, until the first scan that finds the load balancer running.
    inherited: Option<Inherited>,
    scans: u64,
    remarks: Vec<String>,
    bounds: Limits,
}

/// Limits on the number and total size of files. Exceeding one produces an entry with a `problem`.
#[derive(Clone, Copy, Debug)]
struct Limits {
    files: usize,
    bytes: u64,
}

/// The cached state of a file.
#[derive(Debug)]
struct CachedFile {
    /// The stamp of the file as it was read, if a later change is certain to alter it.
    stamp: Option<Stamp>,
    content: Hash,
    length: u64,
    secret: bool,
    loaded: Loaded,
    versions: Versions,
    /// The last scan that saw it.
    seen: u64,
}

impl Scanner {
    /// Creates a scanner with an empty cache.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            known: HashMap::new(),
            load: None,
            instance: None,
            mounts: None,
            unmounted: Unmounted::new(),
            is_hidden: false,
            inherited: None,
            scans: 0,
            remarks: Vec::new(),
            bounds: LIMITS,
        }
    }

    /// Builds the manifest from the files and the caller's inputs, rereading only changed files. Blocks on disk
    /// I/O, and on nothing else.
    pub fn scan(&mut self, outside: &ExternalInputs) -> Manifest {
        // Determine the load before reading the files. Any later change triggers another scan.
        self.scan_for(self.balancer_state(), outside)
    }

    fn balancer_state(&self) -> Option<BalancerState> {
        Some(applied::running(self.settings.applied.as_ref()?, self.instance.as_ref()))
    }

    pub(crate) fn scan_for(
        &mut self,
        running: Option<BalancerState>,
        outside: &ExternalInputs,
    ) -> Manifest {
        self.scans += 1;
        self.is_hidden = running == Some(BalancerState::Hidden);
        let walk = walk(&self.settings.files, self.bounds.files);
        let mut entries = outside.entries(&self.settings);

        let idle = self.settings.files.idle(walk.found.iter().map(|found| found.path.as_str()));
        let remark =
            |pattern: &str| format!("no file matches `{pattern}`, so the pattern has no effect");
        self.remarks = idle.into_iter().map(remark).collect();

        self.instance = match running {
            None => None,
            Some(BalancerState::Since(instance)) => Some(instance),
            Some(BalancerState::Nothing(why)) => {
                self.remarks.push(why);
                None
            }
            Some(BalancerState::Hidden) => {
                self.remarks.push(
                    "/proc hides the load balancer (hidepid), so its files count as loaded; add the mount's gid to \
                     SupplementaryGroups= in vipward's unit"
                        .to_owned(),
                );
                None
            }
            Some(BalancerState::Unknown(why)) => {
                let path = self.settings.applied.as_ref().map_or(Path::new(""), Locator::path);
                let name = EntryName::File(path.display().to_string());
                let why = format!("it is not known when the balancer loaded its files: {why}");
                let entry = Entry::problem(&self.settings.node, &name, why);
                entries.push((name, Entry { is_denied: is_denied(path), ..entry }));
                None
            }
        };

        // The mounts are read after the walk, so that they reveal every replacement that the walk has seen.
        let is_container = self.settings.applied.as_ref().and_then(Locator::mount).is_some();
        self.mounts = self
            .instance
            .as_ref()
            .filter(|_| is_container)
            .map(|instance| Mounts::of(instance.main.pid));
        if is_container {
            self.add_unmounted(&walk, &mut entries);
        }

        let load = self.instance.as_ref().map(Instance::load);
        self.add_files(walk, load, &mut entries);
        self.load = load;
        Manifest { entries: entries.into_iter().collect() }
    }

    /// Warnings for the operator from the last scan. They do not count as differences.
    #[must_use]
    pub fn remarks(&self) -> &[String] {
        &self.remarks
    }

    /// Whether the load balancer has started, stopped or reloaded since the last scan, which no file change
    /// reveals. Cheap enough to call every second.
    #[must_use]
    pub fn reloaded(&self) -> bool {
        let Some(state) = self.balancer_state() else { return false };
        let load = match state {
            BalancerState::Since(instance) => Some(instance.load()),
            BalancerState::Hidden => return !self.is_hidden,
            BalancerState::Nothing(_) | BalancerState::Unknown(_) => None,
        };
        load != self.load || self.is_hidden
    }

    /// Whether `applied` is configured and the last scan found no running load balancer.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.settings.applied.is_some() && self.load.is_none() && !self.is_hidden
    }

    /// The settings that this scanner uses.
    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    fn add_unmounted(&mut self, walk: &Walk, entries: &mut Vec<(EntryName, Entry)>) {
        let files = walk.found.iter().map(|found| Path::new(&found.path));
        if let Some(mounts) = &self.mounts
            && let Some(current) = unmounted::find(mounts, self.settings.files.roots(), files)
        {
            self.unmounted = current;
        }

        for (root, digest) in &self.unmounted {
            entries.push((EntryName::Unmounted(root.clone()), Entry::new(*digest, 0)));
        }
    }

    fn add_files(&mut self, walk: Walk, load: Option<Load>, entries: &mut Vec<(EntryName, Entry)>) {
        #[allow(clippy::disallowed_methods, reason = "a file's time is wall time")]
        let now = SystemTime::now();
        let certain = load.map(|load| self.adopt_history(load, &walk)).unwrap_or_default();
        let mut contents = self.read_changed(&walk.found);
        let accounts = Accounts::read();

        entries.reserve(walk.found.len());
        for (at, found) in walk.found.into_iter().enumerate() {
            let before = self.known.get_mut(&found.path).map(|known| {
                known.seen = self.scans;
                PreviousScan { content: known.content, loaded: known.loaded }
            });

            let entry = match (&found.end, contents.remove(&at)) {
                (Resolved::Problem(why), _) => {
                    let entry = self.problem(&found.path, why.clone(), &accounts);
                    // A directory's metadata must not stand for files that a bound has left out.
                    Entry { metadata: entry.metadata.filter(|_| entry.is_denied), ..entry }
                }
                (Resolved::Other(kind, meta), _) => {
                    let facts = facts(Hash::of_parts([kind.as_bytes()]), meta, &found, &accounts);
                    let gone = before.is_some_and(|before| before.loaded.is_some());
                    let unapplied = gone && load.is_some() && load == self.load;
                    // Only regular files have content to show, but a link's target is shown.
                    Entry { digest_only: found.link.is_none(), unapplied, ..Entry::file(facts, 0) }
                }
                (Resolved::File(_), Some(Err(ReadError::Gone))) => continue,
                (Resolved::File(_), Some(Err(ReadError::Problem(why)))) => {
                    self.problem(&found.path, why, &accounts)
                }
                (Resolved::File(meta), content) => {
                    let mut meta = *meta;
                    if let Some(Ok(content)) = content {
                        meta = content.meta;
                        self.cache(&found.path, &content, now);
                    }

                    let known =
                        self.known.get(&found.path).filter(|_| certain.contains(&found.path));
                    let unchanged = |known: &CachedFile| PreviousScan {
                        content: known.content,
                        loaded: Some(known.content),
                    };
                    let before = known.map(unchanged).or(before);
                    let Some(entry) = self.file(&found, &meta, before, load, &accounts) else {
                        continue;
                    };
                    entry
                }
            };

            if entry.problem.is_some() && load != self.load {
                // The load balancer has read a version that this scanner could not.
                self.known.remove(&found.path);
            }
            entries.push((EntryName::File(found.path), entry));
        }

        self.forget(load, walk.partial, entries);
    }

    fn cache(&mut self, path: &str, content: &Content, now: SystemTime) {
        let versions = match self.known.get(path) {
            Some(known) => known.versions,
            None if self.scans > 1 => Versions::ABSENT,
            None => Versions::default(),
        };
        self.known.insert(path.to_owned(), CachedFile::new(content, versions, now, self.scans));
    }

    /// The container's start, if a reload does not load `path`.
    fn start_if_required(&self, path: &str) -> Option<Load> {
        self.mounts
            .as_ref()
            .filter(|mounts| LoadedBy::of(mounts, path.as_ref()) == LoadedBy::Restart)?;
        self.instance.as_ref().map(Instance::start)
    }

    /// The entry of a file whose content is known.
    fn file(
        &mut self,
        found: &WalkEntry,
        meta: &Meta,
        before: Option<PreviousScan>,
        load: Option<Load>,
        accounts: &Accounts,
    ) -> Option<Entry> {
        let start = self.start_if_required(&found.path);
        let known = self.known.get_mut(&found.path)?;
        let mut changed = meta.stamp.changed;
        let mut is_key = is_named_as_key(Path::new(&found.path));
        if let Some((target, link)) = found.link.as_deref() {
            changed = changed.max(link.stamp.changed);
            is_key |= is_named_as_key(Path::new(target));
        }

        if let Some(load) = load {
            let is_same = |previous: Load| {
                previous == load || start.is_some() && previous.is_of_same_process(load)
            };
            known.loaded = applied::loaded(
                known.content,
                changed,
                start.unwrap_or(load),
                before,
                self.load.is_some_and(is_same),
            );
        }

        let declared = self.settings.digest_only.matches(Path::new(&found.path));
        let entry = Entry::file(facts(known.content, meta, found, accounts), known.length);
        known.versions.record(entry.digest, changed);

        Some(Entry {
            digest_only: declared || is_key || known.secret,
            unapplied: load.is_some() && known.loaded != Some(known.content),
            ..entry
        })
    }

    /// Removes deleted files from the cache. While the load balancer still has such a file loaded, it remains as an
    /// unapplied entry.
    fn forget(&mut self, load: Option<Load>, partial: bool, entries: &mut Vec<(EntryName, Entry)>) {
        let same_load = load.is_some() && load == self.load;
        let same_process =
            load.zip(self.load).is_some_and(|(now, before)| now.is_of_same_process(before));

        let mut files = std::mem::take(&mut self.known);
        files.retain(|path, known| {
            if known.seen == self.scans || partial {
                return true;
            }

            known.versions = Versions::default();
            let is_in_effect = same_load || same_process && self.start_if_required(path).is_some();
            let loaded = is_in_effect && known.loaded.is_some();
            if loaded {
                entries.push((EntryName::File(path.clone()), Entry::removed()));
            }
            loaded
        });
        self.known = files;
    }

    fn problem(&self, path: &str, why: String, accounts: &Accounts) -> Entry {
        let entry = Entry::problem(&self.settings.node, &EntryName::File(path.to_owned()), why);
        let path = Path::new(path);
        Entry { metadata: metadata_hash(path, accounts), is_denied: is_denied(path), ..entry }
    }

    /// Reads the files that may have changed. The results are keyed by their index in `found`.
    fn read_changed(&self, found: &[WalkEntry]) -> HashMap<usize, Result<Content, ReadError>> {
        let mut contents = HashMap::new();
        let mut changed = Vec::new();
        let mut total = 0;

        for (at, found) in found.iter().enumerate() {
            let Resolved::File(meta) = &found.end else { continue };
            total += meta.stamp.size;
            let is_known = |known: &CachedFile| known.stamp == Some(meta.stamp);
            if total > self.bounds.bytes {
                let why = format!(
                    "it brings the total size of all files above {} bytes",
                    self.bounds.bytes
                );
                contents.insert(at, Err(ReadError::Problem(why)));
            } else if self.settings.files.links == Links::Refuse
                && let Some((target, _)) = found.link.as_deref()
            {
                let (hash, length) = (Hash::of(target.as_bytes()), meta.stamp.size);
                contents.insert(at, Ok(Content { hash, secret: false, length, meta: *meta }));
            } else if !self.known.get(&found.path).is_some_and(is_known) {
                changed.push((at, Path::new(&found.path)));
            }
        }

        contents.extend(read_all(&changed, &self.settings));
        contents
    }
}

/// Reads files, on two threads if there are many.
fn read_all(
    files: &[(usize, &Path)],
    settings: &Settings,
) -> Vec<(usize, Result<Content, ReadError>)> {
    let next = AtomicUsize::new(0);
    let read = || {
        let mut reader = Reader::new(&settings.rules, settings.files.links);
        let mut read = Vec::new();
        while let Some((at, path)) = files.get(next.fetch_add(1, Ordering::Relaxed)) {
            read.push((*at, reader.read(path)));
        }
        read
    };

    std::thread::scope(|scope| {
        let builder = std::thread::Builder::new().name("manifest".to_owned());
        // Without a second thread the first reads all.
        let second = (files.len() > PARALLEL_THRESHOLD)
            .then(|| builder.spawn_scoped(scope, read).ok())
            .flatten();
        let mut all = read();
        all.extend(second.and_then(|second| second.join().ok()).unwrap_or_default());
        all
    })
}

impl CachedFile {
    fn new(content: &Content, versions: Versions, now: SystemTime, seen: u64) -> Self {
        let stamp = content.meta.stamp;
        // A kernel pseudo-file reports neither its size nor its changes.
        let ordinary = content.length == stamp.size && stamp.size > 0;
        let settled =
            ordinary && now.duration_since(stamp.changed).is_ok_and(|age| age > SETTLE_PERIOD);
        let (length, secret) = (content.length, content.secret);
        Self {
            stamp: settled.then_some(stamp),
            content: content.hash,
            length,
            secret,
            loaded: None,
            versions,
            seen,
        }
    }
}

fn facts(content: Hash, meta: &Meta, found: &WalkEntry, accounts: &Accounts) -> FileFacts {
    FileFacts {
        content,
        mode: meta.mode,
        owner: accounts.user_label(meta.user),
        group: accounts.group_label(meta.group),
        link: found.link.as_deref().map(|(target, _)| target.clone()),
        relies_on_acl: meta.mode & 0o004 == 0 && has_acl(&found.path),
        relies_on_directory: meta.mode & 0o004 != 0 && found.is_in_private_directory,
        is_restricted: found.is_enclosed
            || mode_or_acl_denies(found.path.as_ref(), meta.mode, READ),
    }
}

fn has_acl(path: &str) -> bool {
    rustix::fs::getxattr_query(path, "system.posix_acl_access").is_ok()
}

fn is_denied(path: &Path) -> bool {
    accessat(CWD, path, Access::READ_OK, AtFlags::EACCESS) == Err(Errno::ACCESS)
}

/// Hashes what is known of a path that cannot be read. A link is described by its target's metadata if possible.
fn metadata_hash(path: &Path, accounts: &Accounts) -> Option<Hash> {
    let metadata = path.metadata().or_else(|_| path.symlink_metadata()).ok()?;
    let link = path.read_link().unwrap_or_default();
    // The size of a directory depends on its history.
    let size = if metadata.is_file() { metadata.len() } else { 0 };
    Some(Hash::of_parts([
        &b"unreadable"[..],
        &metadata.mode().to_le_bytes(),
        &size.to_le_bytes(),
        accounts.user_label(metadata.uid()).as_bytes(),
        accounts.group_label(metadata.gid()).as_bytes(),
        link.as_os_str().as_encoded_bytes(),
    ]))
}

impl Entry {
    pub(crate) fn new(digest: Hash, size: u64) -> Self {
        Self {
            digest,
            file: None,
            size,
            digest_only: false,
            unapplied: false,
            problem: None,
            is_denied: false,
            metadata: None,
        }
    }

    fn file(facts: FileFacts, size: u64) -> Self {
        let digest = facts.digest();
        Self { file: Some(facts), ..Self::new(digest, size) }
    }

    fn removed() -> Self {
        Self { unapplied: true, ..Self::new(Hash::of_parts([&b"removed"[..]]), 0) }
    }

    /// Creates an entry whose digest differs from every other node's, so that nodes cannot match by accident.
    pub(crate) fn problem(node: &str, name: &EntryName, why: String) -> Self {
        let what = format!("{name:?}");
        let digest =
            Hash::of_parts([&b"problem"[..], node.as_bytes(), what.as_bytes(), why.as_bytes()]);
        Self { problem: Some(why), digest_only: true, ..Self::new(digest, 0) }
    }
}

#[cfg(test)]
mod tests;
