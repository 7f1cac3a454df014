//! `[consistency]`: what must match on all nodes, in addition to this file.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::scalars::{Command, Kind};

/// `[consistency]`
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawConsistency {
    /// Files to compare, as shell patterns: content, mode, owner and, of links, where they lead.
    #[schemars(length(max = 64))]
    pub files: Vec<String>,
    /// Commands whose output to compare.
    #[schemars(length(max = 16))]
    pub commands: Vec<Command>,
    /// Packages whose installed version to compare, by dpkg or rpm.
    #[schemars(length(max = 16))]
    pub packages: Vec<String>,
    /// Regular expressions of lines to drop before hashing: what must differ between nodes.
    /// `{{node}}` stands for this node's name, `{{link:0}}` for the address of its first link.
    #[schemars(length(max = 64))]
    pub ignore: Vec<String>,
    /// How it is known that a file is in use, and not only on disk.
    pub applied: Option<RawApplied>,
    /// Files of which only the hash travels. Private keys never do.
    #[schemars(length(max = 64))]
    pub digest_only: Vec<String>,
    /// Whether a quarantined node may lead when nobody else is left.
    pub last_resort: bool,
    /// What a node that differs does about it.
    pub repair: RawRepair,
    /// Tests fetched files in their place, like `nginx -t`. If it fails, the former files come
    /// back.
    pub pull_test: Option<Command>,
    /// Makes the balancer load fetched files, like `systemctl reload nginx`.
    pub pull_reload: Option<Command>,
}

/// `consistency.applied`
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawApplied {
    /// The balancer's pid file. A file that changed since the balancer was started or reloaded
    /// counts as different.
    #[schemars(required, extend("x-kind" = Kind::Path))]
    pub pid_file: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RawRepair {
    /// Nothing.
    #[default]
    Off,
    /// Fetches the master's files, tests and applies them.
    Pull,
}
