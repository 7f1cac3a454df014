//! What a sync would do, or has done.

use std::path::PathBuf;

use serde::Serialize;
use vipward_manifest::EntryDiff;
use vipward_manifest::pull::PullError;

use super::settings::CommandChange;

/// How a sync ended. The names are a stable interface.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Outcome {
    /// The nodes already matched.
    Unchanged,
    DryRun,
    /// The nodes match now.
    Synced,
    /// The files from before the last sync are back.
    Undone,
    /// No difference remains in the compared files, but some files could not be compared, or may differ on purpose.
    Unknown,
    /// Differences remain that the sync could not copy.
    Incomplete,
    #[default]
    Failed,
}

/// The output of `vipward sync --json`. docs/reference/json.md describes the fields.
#[derive(Default, Serialize)]
pub(crate) struct Report {
    pub(crate) ok: bool,
    pub(crate) outcome: Outcome,
    pub(crate) message: String,
    pub(crate) applied: bool,
    pub(crate) backup: Option<PathBuf>,
    pub(crate) node: String,
    pub(crate) from: String,
    pub(crate) changes: Vec<EntryDiff>,
    pub(crate) command_changes: Vec<CommandChange>,
    pub(crate) commands: Vec<String>,
    pub(crate) not_copied: Vec<String>,
    pub(crate) warnings: Vec<String>,
    pub(crate) remaining: Vec<String>,
    pub(crate) unverified: Vec<String>,
}

impl Report {
    /// The outcome of an undo that has been applied.
    pub(crate) fn conclusion_of_undo(&self) -> (Outcome, String) {
        let node = &self.node;
        let message = format!(
            "{node} has its files from before the last sync; to copy them to a different node, run \
             `sudo vipward sync --from {node}` there"
        );
        (Outcome::Undone, message)
    }

    /// The outcome of a sync that has not failed.
    pub(crate) fn conclusion(&self) -> (Outcome, String) {
        let Self { node, from, .. } = self;

        match (self.remaining.is_empty(), self.applied) {
            (true, applied) if !self.unverified.is_empty() => {
                let state = if applied {
                    "the changes were applied, but"
                } else {
                    "nothing was changed, and"
                };
                let reasons = self.unverified.join("; ");
                (
                    Outcome::Unknown,
                    format!("{state} it is unknown whether {node} matches {from}: {reasons}"),
                )
            }
            (true, false) => (Outcome::Unchanged, format!("{node} already matches {from}")),
            (true, true) => (
                Outcome::Synced,
                format!(
                    "{node} now matches {from} in the compared files; `sudo vipward wait` returns when {node} is ready"
                ),
            ),
            (false, applied) => {
                let state = if applied {
                    "the changes were applied, but"
                } else {
                    "nothing was changed, and"
                };
                (Outcome::Incomplete, format!("{state} {node} still differs from {from}"))
            }
        }
    }
}

/// Describes an error with its causes. The text of a [`PullError`] already includes them.
pub(crate) fn describe(error: &anyhow::Error) -> String {
    if error.is::<PullError>() { error.to_string() } else { format!("{error:#}") }
}
