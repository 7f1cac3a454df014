//! The tables that may differ between nodes: `[admin]`, `[state]` and `[telemetry]`.

use std::net::SocketAddr;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::admin_listen::AdminListen;
use crate::scalars::{Kind, Size};

/// `[admin]`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawAdmin {
    /// The Unix socket for operator commands. Its file permissions control access.
    #[schemars(extend("x-kind" = Kind::Path))]
    pub socket: PathBuf,
    /// The read-only HTTP API's address. `self` stands for the address that this node binds for its first link.
    #[schemars(with = "String", extend("x-kind" = Kind::AdminListen))]
    pub listen: AdminListen,
    /// Host names that the HTTP API accepts in the Host header, besides IP addresses and the node's name. If the list
    /// is empty, the header is checked only in requests from this machine.
    pub hosts: Vec<String>,
}

impl Default for RawAdmin {
    fn default() -> Self {
        Self {
            socket: PathBuf::from("/run/vipward/admin.sock"),
            listen: AdminListen::Address(SocketAddr::from(([127, 0, 0, 1], 7401))),
            hosts: Vec::new(),
        }
    }
}

/// `[state]`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawState {
    /// The directory for election state and the event log (journal).
    #[schemars(extend("x-kind" = Kind::Path))]
    pub directory: PathBuf,
    /// The total size of the event log (journal). Its file is rotated at half of this size.
    #[schemars(extend("x-minimum" = "1MiB", "x-maximum" = "16GiB"))]
    pub journal_size: Size,
}

impl Default for RawState {
    fn default() -> Self {
        Self { directory: PathBuf::from("/var/lib/vipward"), journal_size: Size::from_mib(64) }
    }
}

/// `[telemetry]`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawTelemetry {
    /// The log format.
    pub log: RawLog,
    /// The minimum log level.
    pub level: RawLevel,
    /// The OTLP/gRPC endpoint for traces and metrics. Default: no export.
    #[schemars(extend("x-kind" = Kind::Url))]
    pub otlp_endpoint: Option<String>,
}

impl Default for RawTelemetry {
    fn default() -> Self {
        Self { log: RawLog::Json, level: RawLevel::Info, otlp_endpoint: None }
    }
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RawLog {
    /// One JSON object per line.
    Json,
    /// Plain text.
    Text,
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RawLevel {
    /// Failures.
    Error,
    /// Warnings.
    Warn,
    /// Events.
    Info,
    /// Diagnostics.
    Debug,
    /// Everything.
    Trace,
}
