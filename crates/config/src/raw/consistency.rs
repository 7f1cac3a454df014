//! `[consistency]`: what must match on all nodes, in addition to this file.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::scalars::{Command, Kind};

/// `[consistency]`
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawConsistency {
    /// Glob patterns of files to compare by content, mode, owner and symlink target. A leading `!` excludes matches,
    /// and a leading `!!` exempts matches from all exclusions.
    #[schemars(length(max = 64))]
    pub files: Vec<String>,
    /// Commands whose output is compared between nodes.
    #[schemars(length(max = 16))]
    pub commands: Vec<Command>,
    /// The dpkg or rpm packages whose versions are compared.
    #[schemars(length(max = 16))]
    pub packages: Vec<String>,
    /// Regular expressions for lines to exclude from comparison. `{{node}}` expands to the node's name, and
    /// `{{link:0}}` to the first IP address in the node's `links`. With `{{only:node}}` or `{{only:link:0}}`, only that
    /// value may differ, and the rest of the line is compared.
    #[schemars(length(max = 64))]
    pub ignore: Vec<String>,
    /// Verifies that the load balancer has loaded the current version of the files listed in `files`.
    pub applied: Option<RawApplied>,
    /// Files for which peers receive only a hash, never the content. Private keys are always treated this way, even if
    /// they are not listed.
    #[schemars(length(max = 64))]
    pub digest_only: Vec<String>,
    /// Whether a quarantined node (one whose configuration differs from the master's) may become master when no other
    /// node can.
    pub last_resort: bool,
    /// What a quarantined node does. A node that has only drifted is not repaired.
    pub repair: RawRepair,
    /// The command that validates the master's files after `repair = "pull"` or `vipward sync` has installed
    /// them. If the command fails, the previous files are restored. Example:
    /// `systemd-run --quiet --wait --pipe --collect nginx -t`.
    pub pull_test: Option<Command>,
    /// The command that loads the master's files after `repair = "pull"` or `vipward sync` has installed them.
    /// Example: `systemctl reload-or-restart nginx`.
    pub pull_reload: Option<Command>,
}

/// `consistency.applied`
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawApplied {
    /// The load balancer's pid file. An edit to any of the `files` counts as a configuration difference until the load
    /// balancer reloads or restarts.
    #[schemars(extend("x-kind" = Kind::Path))]
    pub pid_file: Option<PathBuf>,
    /// Replaces `pid_file` if the load balancer is in a container: the host's path of a file or directory that only this
    /// container mounts. Symbolic links among the `files` are then compared, but not followed.
    #[schemars(extend("x-kind" = Kind::Path))]
    pub container_mount: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RawRepair {
    /// No automatic repair.
    #[default]
    Off,
    /// Fetch, test and apply the master's files.
    Pull,
}
