//! The tables that may differ between nodes: `[admin]`, `[state]` and `[telemetry]`.

use std::net::SocketAddr;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::scalars::{Kind, Size};

/// `[admin]`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawAdmin {
    /// Unix socket for operators; its file permissions are the access control.
    #[schemars(extend("x-kind" = Kind::Path))]
    pub socket: PathBuf,
    /// `IP:port` of the read-only HTTP pages: health, status, metrics.
    #[schemars(extend("x-kind" = Kind::Socket))]
    pub listen: SocketAddr,
    /// Further DNS names of this node. With any, the pages and metrics answer to them, to IP addresses and to the
    /// node's own name only; without, a request from another machine may use any name. Health checks always may.
    pub hosts: Vec<String>,
}

impl Default for RawAdmin {
    fn default() -> Self {
        Self {
            socket: PathBuf::from("/run/vipward/admin.sock"),
            listen: SocketAddr::from(([127, 0, 0, 1], 7401)),
            hosts: Vec::new(),
        }
    }
}

/// `[state]`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawState {
    /// Directory of the terms and the journal.
    #[schemars(extend("x-kind" = Kind::Path))]
    pub directory: PathBuf,
    /// When the journal is rotated.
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
    /// The form of log lines.
    pub log: RawLog,
    /// The least level that is logged.
    pub level: RawLevel,
    /// Where traces and metrics are sent (OTLP over gRPC); nowhere when absent.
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
    /// One JSON object a line.
    Json,
    /// For reading.
    Text,
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RawLevel {
    /// Only what failed.
    Error,
    /// And what is odd.
    Warn,
    /// And what happened.
    Info,
    /// And why.
    Debug,
    /// Everything.
    Trace,
}
