//! What LVS does, in the document of `status --json`.

use serde::{Deserialize, Serialize};

/// What LVS does.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LvsDocument {
    /// Established connections that it knows.
    pub connections: u32,
    /// Whether the directors tell each other of theirs; null: they are not meant to.
    pub synced: Option<bool>,
    /// At a standby: how many of the master's connections it knows; null elsewhere, and without `sync`.
    pub followed: Option<FollowedDocument>,
    /// Why the table is not compared with `lvs.file`, if so.
    pub remark: Option<String>,
    /// Its services.
    pub services: Vec<BalancedDocument>,
}

/// Of a master's connections, how many a standby knows.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FollowedDocument {
    /// So many.
    pub known: u32,
    /// Of so many.
    pub of: u32,
    /// Whose they are.
    pub master: String,
}

/// A service of LVS.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BalancedDocument {
    /// What clients reach: `tcp 10.0.0.50:80`, or `mark 1`.
    pub name: String,
    /// How a server is chosen.
    pub scheduler: String,
    /// New connections in a second.
    pub connections_per_second: u64,
    /// From clients, in a second.
    pub bytes_in_per_second: u64,
    /// To clients, in a second; 0 where answers do not pass here.
    pub bytes_out_per_second: u64,
    /// The servers behind it.
    pub servers: Vec<ServerDocument>,
}

/// A server behind a service of LVS.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ServerDocument {
    /// Where it is.
    pub address: String,
    /// Its share; 0: it gets no new connections.
    pub weight: u32,
    /// Established connections.
    pub active: u32,
    /// Others that are remembered.
    pub inactive: u32,
}
