//! The validated settings of a webhook.

use std::path::PathBuf;

use vipward_core::Severity;

/// An HTTP endpoint that is notified of failovers and alarms.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Webhook {
    /// The name that identifies it in alarms and events.
    pub name: String,
    /// The file that contains the URL, which is a secret.
    pub url_file: PathBuf,
    /// The format of the request.
    pub format: WebhookFormat,
    /// The file that contains DingTalk's signing secret.
    pub secret_file: Option<PathBuf>,
    /// The trusted CA certificates, instead of the system's.
    pub ca_file: Option<PathBuf>,
    /// The lowest severity of the alarms that are sent.
    pub min_severity: Severity,
}

/// The format of a webhook's requests.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum WebhookFormat {
    /// One JSON object for each event.
    Json,
    /// A Slack incoming webhook.
    Slack,
    /// A DingTalk custom robot.
    DingTalk,
}
