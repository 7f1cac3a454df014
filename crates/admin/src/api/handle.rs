//! The requests that the routes send to the daemon, with their reply channels and timeouts.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::timeout;
use vipward_manifest::DiffDocument;

use super::reload::{ReloadCommand, ReloadDocument, ReloadRequest};
use super::{
    DivertCommand, DivertDocument, DrillRequest, ExplainDocument, SignalsDocument, StatusDocument,
    SyncRequest, TuningDocument, UnloadedDocument,
};
use crate::journal::{FailoverSummary, SinceError};

/// The event loop replies in microseconds; after this long it is considered hung.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// The sum of all timeouts of a switchover, plus a margin.
pub(super) const COMMAND_TIMEOUT: Duration =
    vipward_core::Config::MAX_CLAIM_TIME.saturating_add(Duration::from_secs(120));
/// An outer limit: fetching the manifest and the differing contents has its own timeouts.
pub(super) const DIFF_TIMEOUT: Duration = Duration::from_secs(100);
/// An outer limit: the journals are read in parallel, each with its own timeout.
pub(super) const JOURNALS_TIMEOUT: Duration = Duration::from_secs(20);
/// An outer limit: each file that a reload reads has its own timeout. Shorter than the unit's `TimeoutStartSec=60s`.
pub(super) const RELOAD_TIMEOUT: Duration = Duration::from_secs(50);
/// For requests that may also query the other nodes.
const PEER_QUERY_TIMEOUT: Duration = Duration::from_secs(4);
/// An outer limit: the preflight's API calls have their own timeouts.
const PREFLIGHT_TIMEOUT: Duration = Duration::from_secs(60);

/// A request from the API to the daemon. The daemon drops the reply channel if it has no reply.
#[derive(Debug)]
pub enum AdminRequest {
    /// Get the node's current status from the event loop.
    Status {
        /// Whether the status may quote the output of commands, which can contain secrets.
        has_details: bool,
        /// Receives the status.
        reply: oneshot::Sender<StatusDocument>,
    },
    /// Run an operator command, and reply when its outcome is known.
    Command {
        /// The command.
        order: OperatorCommand,
        /// The user who issued the command on the socket.
        by: String,
        /// Receives the success or failure message.
        reply: oneshot::Sender<Result<String, String>>,
    },
    /// Start or end a diversion to this node.
    Divert {
        /// The command.
        command: DivertCommand,
        /// The user who issued the command on the socket.
        by: String,
        /// Receives the result, or the reason for a refusal.
        reply: oneshot::Sender<Result<DivertDocument, String>>,
    },
    /// Reload the configuration.
    Reload(ReloadRequest),
    /// Compare this node's configuration with a peer's.
    Diff {
        /// The peer's name.
        node: String,
        /// Whether the caller is root or the daemon's own user, and so may see private files.
        is_privileged: bool,
        /// Receives the differences, or an error message.
        reply: oneshot::Sender<Result<DiffDocument, String>>,
    },
    /// Perform a step of `vipward sync`.
    Sync {
        /// The step.
        request: SyncRequest,
        /// The user who issued the command on the socket.
        by: String,
        /// Receives the response's body, or an error message.
        reply: oneshot::Sender<Result<Vec<u8>, String>>,
    },
    /// List the compared files that were changed or removed after the load balancer's last reload.
    Unloaded {
        /// Receives the paths.
        reply: oneshot::Sender<UnloadedDocument>,
    },
    /// Send each probe's request to the local load balancer.
    LocalProbes {
        /// Whether to add the other tests of `vipward wait`.
        runs_all_tests: bool,
        /// Receives one result for each probe, and then the other tests' findings.
        reply: oneshot::Sender<Vec<CheckFinding>>,
    },
    /// Predict the effect of each possible failure.
    Explain {
        /// The group name; `None` selects the least healthy group.
        group: Option<String>,
        /// Receives the explanation, or an error message.
        reply: oneshot::Sender<Result<ExplainDocument, String>>,
    },
    /// Get the merged journals of all nodes.
    Journals {
        /// The start time: RFC 3339, or a duration before now.
        since: Option<String>,
        /// Receives the lines, or an error message about the query.
        reply: oneshot::Sender<Result<Vec<String>, String>>,
    },
    /// Get the failovers and switchovers of the last day.
    Moves {
        /// Receives the failovers.
        reply: oneshot::Sender<Arc<Vec<FailoverSummary>>>,
    },
    /// Get this node's drill reports, oldest first.
    Drills {
        /// Receives the reports as JSON.
        reply: oneshot::Sender<Box<RawValue>>,
    },
    /// Get the host metrics of this node and its peers.
    Signals {
        /// Receives the metrics.
        reply: oneshot::Sender<SignalsDocument>,
    },
    /// Get the recommended heartbeat interval.
    Tuning {
        /// Receives the recommendation.
        reply: oneshot::Sender<TuningDocument>,
    },
    /// Run the preflight of `check --cloud` inside the daemon.
    Check {
        /// Receives the findings.
        reply: oneshot::Sender<CheckReport>,
    },
}

/// A command from an operator that changes the cluster's state.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum OperatorCommand {
    /// Start a planned switchover.
    Switchover(SwitchoverCommand),
    /// Enable or disable maintenance mode.
    Maintenance(MaintenanceCommand),
    /// Override the configuration consistency check for a node.
    Admit(AdmitCommand),
    /// Replace the cluster membership with this node's configured list.
    Bootstrap(BootstrapCommand),
    /// Drain or undrain an LVS real server on all directors.
    LvsDrain(LvsDrainCommand),
    /// Announce a drill step to one voter.
    Drill(DrillRequest),
}

/// `vipward maintenance on|off [--node NODE]`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct MaintenanceCommand {
    /// The node name; by default the node that receives the command.
    #[serde(default)]
    pub node: Option<String>,
    /// Whether to enable maintenance mode, in which the node cannot become master.
    pub on: bool,
}

/// `vipward admit NODE`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct AdmitCommand {
    /// The node that may become master with its current configuration.
    pub node: String,
}

/// `vipward lvs drain|undrain SERVER [--force]`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct LvsDrainCommand {
    /// The real server's `IP:PORT`, or `IP` for all its ports.
    pub server: String,
    /// Whether the server is to get no new connections.
    pub drain: bool,
    /// Whether to drain the server although its service then has too few working ones.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

/// `vipward bootstrap`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct BootstrapCommand {}

/// `vipward switchover GROUP [--to NODE] [--accept-drift | --force]`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct SwitchoverCommand {
    /// The group name.
    pub group: String,
    /// The new master's name; by default the best candidate.
    #[serde(default)]
    pub to: Option<String>,
    /// Whether to proceed despite configuration drift.
    #[serde(default)]
    pub accept_drift: bool,
    /// Whether to override every protection that can be overridden.
    #[serde(default)]
    pub force: bool,
}

/// The result of a preflight.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct CheckReport {
    /// The individual results.
    pub findings: Vec<CheckFinding>,
    /// The results of testing `repair = "pull"`, if it is set.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub repair: Vec<CheckFinding>,
}

/// One result of a preflight.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct CheckFinding {
    /// How serious the finding is.
    pub severity: FindingSeverity,
    /// One sentence that describes the finding and any fix.
    pub message: String,
}

/// How serious a [`CheckFinding`] is.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum FindingSeverity {
    /// No problem.
    Ok,
    /// Worth attention, but does not fail the check.
    Warning,
    /// This node would be unable to work.
    Error,
}

/// Selects journal records: the query of `/v1/events`.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct EventQuery {
    /// The start time: RFC 3339, or a duration before now.
    pub since: Option<String>,
    /// The ID of the last line received, for resuming after a disconnect.
    pub after: Option<String>,
    /// The limit on past records, of which the newest are kept. Older daemons ignore it.
    pub last: Option<u16>,
    /// Whether to keep streaming new records.
    #[serde(default)]
    pub follow: bool,
}

/// A stream of journal lines as `(ID, line)` pairs.
pub type EventReceiver = mpsc::Receiver<(String, Arc<str>)>;

/// Opens a stream of the journal lines that match a query.
pub type EventSource =
    Arc<dyn Fn(&EventQuery) -> Result<EventReceiver, EventQueryError> + Send + Sync>;

/// Why an [`EventQuery`] is invalid. The text is the body of the HTTP response.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct EventQueryError(pub(super) String);

impl From<SinceError> for EventQueryError {
    fn from(error: SinceError) -> Self {
        Self(error.to_string())
    }
}

/// Renders the metrics in the Prometheus text format.
pub type MetricsSource =
    Arc<dyn Fn() -> Pin<Box<dyn Future<Output = String> + Send>> + Send + Sync>;

/// The routes' access to the daemon.
#[derive(Clone)]
pub struct DaemonHandle {
    /// A bounded channel to the daemon, which replies to each request or drops it.
    pub requests: mpsc::Sender<AdminRequest>,
    /// The source of journal lines.
    pub events: EventSource,
    /// The source of metrics.
    pub metrics: MetricsSource,
    /// The current status as JSON, for the subscribers of `/v1/live`.
    pub live: watch::Sender<Arc<str>>,
    /// Notified when a client subscribes to `live`.
    pub subscriber_added: Arc<Notify>,
}

impl DaemonHandle {
    /// Returns the status, or `None` if the event loop does not reply.
    pub(super) async fn status(&self) -> Option<StatusDocument> {
        self.ask(STATUS_TIMEOUT, |reply| AdminRequest::Status { has_details: false, reply }).await
    }

    /// Like [`Self::status`], with the output of commands. Only the admin socket may serve it.
    pub(super) async fn detailed_status(&self) -> Option<StatusDocument> {
        self.ask(STATUS_TIMEOUT, |reply| AdminRequest::Status { has_details: true, reply }).await
    }

    /// Runs an operator command and returns its result message.
    ///
    /// # Errors
    ///
    /// A message that explains why the command failed.
    pub(super) async fn order(&self, order: OperatorCommand, by: String) -> Result<String, String> {
        let outcome =
            self.ask(COMMAND_TIMEOUT, |reply| AdminRequest::Command { order, by, reply }).await;
        outcome.unwrap_or_else(|| {
            Err("the daemon did not report the command's result; see `sudo vipward status`"
                .to_owned())
        })
    }

    /// Starts or ends a diversion to this node.
    pub(super) async fn divert(
        &self,
        command: DivertCommand,
        by: String,
    ) -> Result<DivertDocument, String> {
        let request = |reply| AdminRequest::Divert { command, by, reply };
        let outcome = self.ask(COMMAND_TIMEOUT, request).await;
        outcome.unwrap_or_else(|| Err("the request timed out".to_owned()))
    }

    /// Reloads the configuration. Returns `None` if the daemon does not report the result.
    pub(super) async fn reload(
        &self,
        command: ReloadCommand,
        by: String,
    ) -> Option<ReloadDocument> {
        let request =
            |reply| AdminRequest::Reload(ReloadRequest { command, candidate: None, by, reply });
        self.ask(RELOAD_TIMEOUT, request).await
    }

    /// Compares this node's configuration with that of `node`.
    ///
    /// # Errors
    ///
    /// A message that explains why the comparison failed.
    pub(super) async fn diff(
        &self,
        node: String,
        is_privileged: bool,
    ) -> Result<DiffDocument, String> {
        let request = |reply| AdminRequest::Diff { node, is_privileged, reply };
        let outcome = self.ask(DIFF_TIMEOUT, request).await;
        outcome.unwrap_or_else(|| Err("the comparison timed out".to_owned()))
    }

    /// Performs a step of `vipward sync`.
    pub(super) async fn sync(&self, request: SyncRequest, by: String) -> Result<Vec<u8>, String> {
        let outcome =
            self.ask(DIFF_TIMEOUT, |reply| AdminRequest::Sync { request, by, reply }).await;
        outcome.unwrap_or_else(|| Err("the request timed out".to_owned()))
    }

    /// Scans the compared files, and returns those that the load balancer has not loaded.
    pub(super) async fn unloaded(&self) -> Option<UnloadedDocument> {
        self.ask(DIFF_TIMEOUT, |reply| AdminRequest::Unloaded { reply }).await
    }

    /// Sends each probe's request to the local load balancer.
    pub(super) async fn local_probes(&self, runs_all_tests: bool) -> Option<Vec<CheckFinding>> {
        self.ask(PREFLIGHT_TIMEOUT, |reply| AdminRequest::LocalProbes { runs_all_tests, reply })
            .await
    }

    /// Predicts the effect of each possible failure.
    ///
    /// # Errors
    ///
    /// A message if the group is unknown or the daemon does not reply.
    pub(super) async fn explain(&self, group: Option<String>) -> Result<ExplainDocument, String> {
        let outcome =
            self.ask(STATUS_TIMEOUT, |reply| AdminRequest::Explain { group, reply }).await;
        outcome.unwrap_or_else(|| Err("the daemon's event loop is not responding".to_owned()))
    }

    /// Returns the merged journals of all nodes.
    ///
    /// # Errors
    ///
    /// A message if `since` is invalid or reading times out.
    pub(super) async fn journals(&self, since: Option<String>) -> Result<Vec<String>, String> {
        let outcome =
            self.ask(JOURNALS_TIMEOUT, |reply| AdminRequest::Journals { since, reply }).await;
        outcome.unwrap_or_else(|| Err("timed out reading the event logs".to_owned()))
    }

    /// Returns the failovers and switchovers of the last day.
    pub(super) async fn moves(&self) -> Option<Arc<Vec<FailoverSummary>>> {
        self.ask(JOURNALS_TIMEOUT, |reply| AdminRequest::Moves { reply }).await
    }

    /// Returns this node's drill reports.
    pub(super) async fn drills(&self) -> Option<Box<RawValue>> {
        self.ask(PEER_QUERY_TIMEOUT, |reply| AdminRequest::Drills { reply }).await
    }

    /// Returns the host metrics.
    pub(super) async fn signals(&self) -> Option<SignalsDocument> {
        self.ask(PEER_QUERY_TIMEOUT, |reply| AdminRequest::Signals { reply }).await
    }

    /// Returns the recommended heartbeat interval.
    pub(super) async fn tuning(&self) -> Option<TuningDocument> {
        self.ask(PEER_QUERY_TIMEOUT, |reply| AdminRequest::Tuning { reply }).await
    }

    /// Runs the preflight.
    pub(super) async fn check(&self) -> Option<CheckReport> {
        self.ask(PREFLIGHT_TIMEOUT, |reply| AdminRequest::Check { reply }).await
    }

    async fn ask<T>(
        &self,
        time_limit: Duration,
        question: impl FnOnce(oneshot::Sender<T>) -> AdminRequest,
    ) -> Option<T> {
        let (reply, answer) = oneshot::channel();
        let asked = async {
            self.requests.send(question(reply)).await.ok()?;
            answer.await.ok()
        };
        timeout(time_limit, asked).await.ok().flatten()
    }
}
