//! `[[webhooks]]`: HTTP endpoints that are notified of failovers and alarms.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::scalars::Kind;

/// `[[webhooks]]`
// The two secret files have no `x-kind`, whose error message would quote a secret that was entered instead of a path.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawWebhook {
    /// The name that identifies the webhook in alarms and events.
    #[schemars(required, extend("x-kind" = Kind::Name))]
    pub name: Option<String>,
    /// The absolute path of a file that contains the URL. It is read for each request.
    #[schemars(required)]
    pub url_file: Option<PathBuf>,
    /// The format of the request.
    pub format: RawWebhookFormat,
    /// The absolute path of a file that contains the DingTalk robot's signing secret.
    pub secret_file: Option<PathBuf>,
    /// A PEM file with the trusted CA certificates. The default is the system's trust store.
    #[schemars(extend("x-kind" = Kind::Path))]
    pub ca_file: Option<PathBuf>,
    /// The lowest severity of the alarms that are sent. Failovers are always sent.
    pub min_severity: RawSeverity,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RawWebhookFormat {
    /// One JSON object for each event.
    #[default]
    Json,
    /// A Slack incoming webhook.
    Slack,
    /// A DingTalk custom robot.
    Dingtalk,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RawSeverity {
    /// Only pages.
    Page,
    /// Pages and tickets.
    #[default]
    Ticket,
    /// All alarms.
    Note,
}
