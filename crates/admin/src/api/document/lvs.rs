//! The LVS section of the status document.

use serde::{Deserialize, Serialize};

/// The state of LVS (IPVS) in this node's kernel.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LvsDocument {
    /// Established connections in the LVS table.
    pub connections: u32,
    /// Whether connection synchronization is running; null unless `lvs.sync` is enabled.
    pub synced: Option<bool>,
    /// On a standby, how many of the master's connections are synchronized.
    pub followed: Option<LvsSyncDocument>,
    /// Why vipward cannot compare the kernel's LVS table with `lvs.file`.
    pub remark: Option<String>,
    /// The virtual services.
    pub services: Vec<LvsServiceDocument>,
}

/// How many of the master's LVS connections a standby has.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LvsSyncDocument {
    /// The number of the master's connections that are synchronized to this standby.
    pub known: u32,
    /// Connections on the master.
    pub of: u32,
    /// The master's name.
    pub master: String,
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
    #[serde(default)]
    pub managed: bool,
    /// Whether the service has fewer than `min_servers` usable real servers.
    #[serde(default)]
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
    #[serde(default)]
    pub drained: bool,
    /// Why a health check of the real server fails or cannot run.
    pub reason: Option<String>,
}
