//! The response of `GET /v1/unloaded`.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The compared files that were changed or removed after the load balancer's last reload.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct UnloadedDocument {
    /// The load balancer's pid file. Without one or `container_mount`, all files count as loaded.
    pub pid_file: Option<PathBuf>,
    /// The mount that identifies the load balancer's container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container_mount: Option<PathBuf>,
    /// The paths of the files.
    pub files: Vec<String>,
}
