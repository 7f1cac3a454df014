//! The request and the result of `POST /v1/reload`.

use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

/// `vipward reload [--dry-run]`.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ReloadCommand {
    /// Whether to report the result without applying anything.
    #[serde(default)]
    pub dry_run: bool,
}

/// A reload that waits for the daemon.
#[derive(Debug)]
pub struct ReloadRequest {
    /// The command.
    pub command: ReloadCommand,
    /// For a dry run, the text to test instead of the configuration file.
    pub candidate: Option<String>,
    /// The user who issued the command on the socket.
    pub by: String,
    /// Receives the result.
    pub reply: oneshot::Sender<ReloadDocument>,
}

/// The result of a reload, as printed by `vipward reload --json`.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct ReloadDocument {
    /// The result in one sentence.
    pub message: String,
    /// Whether the file was applied or, in a dry run, would be.
    pub accepted: bool,
    /// Whether this was a dry run, which applies nothing.
    pub dry_run: bool,
    /// The keys in which the file differs from the previous configuration; empty if the file is invalid.
    pub changes: Vec<KeyChangeDocument>,
    /// The reasons for a refusal, one sentence each.
    pub problems: Vec<String>,
    /// Problems that do not prevent the reload.
    pub warnings: Vec<String>,
}

/// A changed configuration key. Its value is omitted, because it may be a secret.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct KeyChangeDocument {
    /// The key, such as `groups[web].priority.lb-a`.
    pub key: String,
    /// `added`, `removed` or `changed`.
    pub change: String,
}
