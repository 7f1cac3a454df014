//! Derives this node's new `vipward.toml` from a peer's shared settings.
//!
//! A change needs separate consent if it concerns a hook, a check's `command` or `unit`, an address's `program`,
//! `lvs.file`, or any key of `[consistency]` except `last_resort`.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, ensure};
use serde::Serialize;
use serde_json::Value;
use vipward_config::{self as config, Config};

use super::{toml_patch, trust};

/// A version of this node's `vipward.toml`.
pub(crate) struct LocalFile {
    /// The path, without symbolic links.
    pub(super) path: PathBuf,
    pub(super) text: String,
    pub(crate) config: Config,
    /// The settings that all nodes share, in the canonical form that nodes exchange.
    pub(super) shared: Value,
}

/// A changed key that decides which programs run, or which files a later sync may write.
#[derive(Debug, Serialize)]
pub(crate) struct CommandChange {
    pub(crate) key: String,
    pub(crate) old: Option<Value>,
    pub(crate) new: Option<Value>,
}

impl LocalFile {
    /// Reads the current file, if root can trust it.
    pub(crate) fn read(path: &Path) -> Result<Self> {
        let caller = rustix::process::geteuid();
        let is_owner = path.metadata().is_ok_and(|it| it.uid() == caller.as_raw());
        ensure!(caller.is_root() || is_owner, "a sync requires root; use sudo");

        // Reports a missing or invalid file in the same way as other commands.
        config::load(path)?;
        trust::require_exclusive(path)?;

        Self::parse(path.canonicalize()?, vipward_sys::file::read_to_string(path)?)
    }

    fn parse(path: PathBuf, text: String) -> Result<Self> {
        let config = config::parse(&text, &path.display().to_string())?;
        let shared = serde_json::from_str(&config.canonical)?;
        Ok(Self { path, text, config, shared })
    }

    /// Returns this file with the shared settings `canonical`. Comments and node-local keys are kept.
    pub(super) fn updated(&self, canonical: &[u8]) -> Result<Self> {
        let wanted: Value = serde_json::from_slice(canonical).context("they are not valid JSON")?;
        let text = toml_patch::apply(&self.text, &self.shared, &wanted)?;

        let new = Self::parse(self.path.clone(), text).map_err(|errors| {
            let errors = errors.to_string().replace("error: ", "");
            anyhow!("they are invalid; if that node has a newer version of vipward, upgrade this node first\n{errors}")
        })?;

        // The canonical form never contains a node-local key, so this also rejects settings that include one.
        ensure!(
            new.shared == wanted,
            "they cannot be reproduced exactly; copy vipward.toml manually"
        );
        Ok(new)
    }

    /// Whether both files compare the same files in the same way.
    pub(super) fn has_same_patterns(&self, other: &Self) -> bool {
        let (own, other) = (&self.config.consistency, &other.config.consistency);
        own.files == other.files
            && own.ignore == other.ignore
            && own.digest_only == other.digest_only
    }

    /// The changes from this file to `new` that need separate consent.
    pub(super) fn command_changes(&self, new: &Self) -> Vec<CommandChange> {
        let (mut before, mut after) = (BTreeMap::new(), BTreeMap::new());
        collect_commands("", &self.shared, &mut before);
        collect_commands("", &new.shared, &mut after);

        let keys: BTreeSet<String> = before.keys().chain(after.keys()).cloned().collect();
        keys.into_iter()
            .map(|key| CommandChange { old: before.remove(&key), new: after.remove(&key), key })
            .filter(|change| change.old != change.new)
            .collect()
    }
}

/// Collects the commands and patterns at and below the key `path`.
fn collect_commands(path: &str, value: &Value, found: &mut BTreeMap<String, Value>) {
    let name = path.rsplit('.').next().unwrap_or_default();
    // A sync reloads the `unit` of a load balancer that is not running.
    let is_command = matches!(name, "command" | "program" | "unit")
        || name.starts_with("on_") && value.is_array();
    let selects_files =
        path == "lvs.file" || path.starts_with("consistency.") && name != "last_resort";
    if is_command || selects_files {
        found.insert(path.to_owned(), value.clone());
        return;
    }

    for (key, value) in value.as_object().into_iter().flatten() {
        collect_commands(format!("{path}.{key}").trim_start_matches('.'), value, found);
    }
    for (index, entry) in value.as_array().into_iter().flatten().enumerate() {
        // Only the names in top-level lists are certain to be unique.
        let name = entry["name"].as_str().filter(|_| !path.contains('.'));
        let label = name.map_or_else(|| index.to_string(), str::to_owned);
        collect_commands(&format!("{path}[{label}]"), entry, found);
    }
}

#[cfg(test)]
mod tests;
