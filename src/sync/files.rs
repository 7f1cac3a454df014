//! Divides the differences between two nodes into those that a sync can copy and those that it cannot.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::Result;
use vipward_admin::api::SyncManifests;
use vipward_discovery::Files;
use vipward_manifest::pull::{Plan, PullContext};
use vipward_manifest::{
    Difference, EntryName, ExternalInputs, Manifest, Patterns, Scanner, Settings, compare,
};
use vipward_sys::terminal::printable;

use crate::site::file_list;

/// This process's own scan of the compared files on disk. Blocks.
pub(super) fn scan(settings: &Settings) -> Manifest {
    Scanner::new(Settings { applied: None, ..settings.clone() }).scan(&ExternalInputs::default())
}

/// The differences on disk that the daemons see. Files that neither daemon can read are compared by their metadata.
pub(super) fn differences(manifests: &SyncManifests) -> Vec<Difference> {
    let mut differences = compare(&manifests.own.on_disk(), &manifests.theirs.on_disk());
    differences.retain(|difference| !is_unverified(manifests, &difference.name));
    differences
}

/// Names the files whose contents may differ, because neither daemon can read them.
pub(super) fn unverified(manifests: &SyncManifests) -> Option<String> {
    let names = manifests.theirs.entries.keys().filter(|name| is_unverified(manifests, name));
    file_list(names.filter_map(EntryName::path))
        .map(|files| format!("neither daemon can read {files}"))
}

fn is_unverified(manifests: &SyncManifests, name: &EntryName) -> bool {
    let metadata = |manifest: &Manifest| manifest.entries.get(name)?.metadata;
    metadata(&manifests.own).is_some() && metadata(&manifests.own) == metadata(&manifests.theirs)
}

/// The files that only this node's load balancer has yet to load.
pub(super) fn unloaded_here(manifests: &SyncManifests) -> impl Iterator<Item = &EntryName> {
    let is_loaded_there =
        |name: &&EntryName| manifests.theirs.entries.get(name).is_none_or(|entry| !entry.unapplied);
    manifests.own.unapplied().filter(is_loaded_there)
}

/// The files that the load balancer must load in order to match the peer's.
pub(super) fn to_load(manifests: &SyncManifests) -> Vec<PathBuf> {
    let differences = differences(manifests);
    let names =
        differences.iter().map(|difference| &difference.name).chain(unloaded_here(manifests));
    names.filter_map(EntryName::path).map(PathBuf::from).collect()
}

/// Plans the changes to `scanned`, which is this process's own scan. Also returns a sentence for each differing
/// file that cannot be copied.
pub(super) fn plan(
    mut scanned: Manifest,
    manifests: &SyncManifests,
    context: &PullContext,
    config: &Path,
    from: &str,
) -> Result<(Plan, Vec<String>)> {
    let settings = &context.settings;
    let mut theirs = manifests.theirs.on_disk();

    // Even if a pattern matches them, vipward.toml and the rollback records are never copied: they contain commands.
    let is_ordinary = |path: &Path| {
        !path.starts_with(&context.state) && !path.canonicalize().is_ok_and(|it| it == config)
    };
    for manifest in [&mut scanned, &mut theirs] {
        manifest.entries.retain(|name, _| name.path().map(Path::new).is_some_and(is_ordinary));
    }

    // The peer's manifest lacks the files that its daemon could not list. They must not be removed here.
    let problem = |path: &Path| {
        let entry = theirs.entries.get(&EntryName::File(path.display().to_string()));
        entry.is_some_and(|entry| entry.problem.is_some())
    };
    let is_truncated = settings.files.roots().iter().any(|root| root.is_dir() && problem(root));
    scanned.entries.retain(|name, _| {
        let is_unknown = |path: &str| is_truncated || Path::new(path).ancestors().any(problem);
        name.path().is_some_and(|path| theirs.entries.contains_key(name) || !is_unknown(path))
    });

    let (plan, omitted) = Plan::partial(&scanned, &theirs, settings)?;
    let explain = |(name, reason): (EntryName, String)| {
        let (here, there) = (scanned.entries.get(&name), theirs.entries.get(&name));
        let action = if there.is_some() { "copy" } else { "remove" };

        let reason = if let Some(problem) = there.and_then(|it| it.problem.as_deref()) {
            format!("cannot be read on {from}: {}", printable(problem))
        } else if let Some(problem) = here.and_then(|it| it.problem.as_deref()) {
            format!("cannot be read on this node: {}", printable(problem))
        } else if here.into_iter().chain(there).any(|entry| entry.digest_only) {
            format!(
                "is a private key, a special file or listed in `digest_only`: {action} it manually"
            )
        } else {
            reason
        };
        format!("{} {reason}", name.describe())
    };

    let omitted = omitted.into_iter().filter(|(name, _)| !is_unverified(manifests, name));
    Ok((plan, omitted.map(explain).collect()))
}

/// A sentence for each package whose version differs.
pub(super) fn differing_packages(manifests: &SyncManifests, from: &str) -> Vec<String> {
    let names = differences(manifests).into_iter().map(|difference| difference.name);
    names
        .filter(|name| matches!(name, EntryName::Package(_)))
        .map(|name| format!("{} differs: install the version that {from} has", name.describe()))
        .collect()
}

/// Names the existing files that the load balancer uses, and that no pattern selects.
pub(super) fn uncompared_warning(used: &Files, compared: &Patterns) -> Option<String> {
    let mut paths = BTreeSet::new();
    for path in used.parsed.iter().chain(&used.certificates).chain(&used.referenced) {
        // HAProxy loads whole directories of certificates.
        match path.read_dir() {
            Ok(entries) => paths.extend(entries.flatten().map(|entry| entry.path())),
            Err(_) => paths.extend(path.try_exists().unwrap_or(true).then(|| path.clone())),
        }
    }
    paths.retain(|path| !compared.matches(path));

    let files = file_list(paths.iter().map(|path| path.display()))?;
    Some(format!("used by the load balancer, but not copied: {files}"))
}
