//! The LVS section of the status document.

use serde::{Deserialize, Serialize};
use vipward_core::{LvsSyncProgress, NodeId, Status};

/// The state of LVS (IPVS) in this node's kernel.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LvsDocument {
    /// Established connections in the LVS table.
    pub connections: u32,
    /// Whether connection synchronization is running, and the standby receives the master's connections; null
    /// unless `lvs.sync` is enabled.
    pub synced: Option<bool>,
    /// On a standby, how many of the master's connections are synchronized.
    pub followed: Option<LvsSyncDocument>,
    /// On a master, how many of its connections the standby has received.
    pub delivered: Option<LvsSyncDocument>,
    /// Why this director cannot forward a service. Omitted if it can forward all of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// Why vipward cannot compare the kernel's LVS table with `lvs.file`.
    pub remark: Option<String>,
    /// The virtual services.
    pub services: Vec<LvsServiceDocument>,
}

impl LvsDocument {
    /// Adds what the heartbeats show about the other director's table.
    pub(super) fn with_progress(self, status: &Status, name: impl Fn(NodeId) -> String) -> Self {
        let document = |progress: LvsSyncProgress| LvsSyncDocument {
            known: progress.known,
            of: progress.of,
            master: name(progress.master),
            standby: name(progress.standby),
            standby_uptime_ms: progress.standby_uptime.as_millis().try_into().unwrap_or(u64::MAX),
            lags: progress.lags(),
        };
        let is_received =
            status.delivered.or(status.followed).is_some_and(LvsSyncProgress::is_received);

        Self {
            synced: self.synced.map(|is_running| is_running && is_received),
            followed: status.followed.map(document),
            delivered: status.delivered.map(document),
            ..self
        }
    }

    /// The progress of connection synchronization, on either director.
    #[must_use]
    pub fn progress(&self) -> Option<&LvsSyncDocument> {
        self.delivered.as_ref().or(self.followed.as_ref())
    }
}

/// How many of the master's LVS connections a standby has.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LvsSyncDocument {
    /// The number of the master's connections that are synchronized to the standby.
    pub known: u32,
    /// Connections on the master.
    pub of: u32,
    /// The master's name.
    pub master: String,
    /// The standby's name.
    pub standby: String,
    /// The time since the standby's daemon started.
    pub standby_uptime_ms: u64,
    /// Whether the standby lacks more than a fifth of at least 20 connections, which delays failback and `vipward wait`.
    pub lags: bool,
}

/// An LVS virtual service.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LvsServiceDocument {
    /// The service's address or firewall mark, such as `tcp 10.0.0.50:80` or `mark 1`.
    pub name: String,
    /// The scheduler that selects a real server.
    pub scheduler: String,
    /// Whether `[[lvs.services]]` declares the service.
    pub managed: bool,
    /// Whether the service has fewer than `min_servers` usable real servers.
    pub too_few: bool,
    /// New connections per second.
    pub connections_per_second: u64,
    /// Bytes per second from clients.
    pub bytes_in_per_second: u64,
    /// Bytes per second to clients; 0 if replies bypass the director.
    pub bytes_out_per_second: u64,
    /// The service's real servers.
    pub servers: Vec<LvsServerDocument>,
}

/// A real server of an LVS service.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LvsServerDocument {
    /// The real server's address.
    pub address: String,
    /// The real server's weight; at 0 it receives no new connections.
    pub weight: u32,
    /// Established connections.
    pub active: u32,
    /// The number of the real server's connections that LVS tracks in any state other than established.
    pub inactive: u32,
    /// The real server's state: `up`, `down`, `pending` (no check result yet) or `sorry` (the fallback `sorry_server`);
    /// null if vipward does not manage the server.
    pub state: Option<String>,
    /// Whether the real server is drained by `vipward lvs drain`.
    pub drained: bool,
    /// The connections that a drained server still has through the master. Omitted if that is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remaining: Option<u32>,
    /// Whether vipward runs health checks for the real server.
    pub checked: bool,
    /// Each of the server's checks has passed `rise` times in a row within this many milliseconds; for a drained server, also
    /// on the master. Omitted if that is not so, or unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub passed_within_ms: Option<u64>,
    /// The highest status with which one of the server's HTTP checks last passed, except an error that the check lists singly.
    /// Omitted if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http_status: Option<u16>,
    /// Why a health check of the real server fails or cannot run.
    pub reason: Option<String>,
}
