//! Remembers the load balancer's process across restarts. Without that, a node whose load balancer fails to start would
//! have no check, and would be eligible.

use std::io;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;
use vipward_config::Config;
use vipward_core::NodeId;

use super::liveness::Liveness;

/// The file's name in the state directory.
const FILE_NAME: &str = "supplied.json";

/// The content of the file.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(super) struct Record {
    /// The name of the load balancer's process.
    pub(super) process: String,
    /// The groups without checks for whose VIPs it has listened.
    pub(super) groups: Vec<String>,
}

/// Adds the process check of the daemon's previous run to `config`.
pub(crate) async fn restore(config: &mut Config, me: NodeId) {
    let checks = Liveness::restored(config).await.checks(config, me);
    config.set_supplied_checks(checks);
}

pub(super) async fn load(config: &Config) -> Option<Record> {
    let path = path(config);
    let read = async {
        let bytes = spawn_blocking(move || vipward_sys::file::read(path)).await??;
        Ok::<_, io::Error>(serde_json::from_slice(&bytes)?)
    };

    match read.await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!(%error, "cannot read {FILE_NAME}");
            None
        }
        result => result.ok(),
    }
}

/// Writes the file, or removes it without a `record`.
pub(super) async fn save(config: &Config, record: Option<&Record>) {
    let write = async {
        match record {
            Some(record) => {
                vipward_sys::file::replace_async(path(config), serde_json::to_vec(record)?).await
            }
            None => tokio::fs::remove_file(path(config)).await,
        }
    };

    if let Err(error) = write.await {
        tracing::warn!(%error, "cannot update {FILE_NAME}");
    }
}

fn path(config: &Config) -> PathBuf {
    config.state.directory.join(FILE_NAME)
}
