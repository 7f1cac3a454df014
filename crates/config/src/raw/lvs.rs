//! `[lvs]`: LVS as the load balancer.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::scalars::Kind;

/// `[lvs]`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawLvs {
    /// The group whose nodes are the LVS directors. Default: the first group.
    #[schemars(extend("x-kind" = Kind::Name))]
    pub group: Option<String>,
    /// Whether the two directors synchronize connections, which then survive failover.
    pub sync: bool,
    /// The VXLAN (UDP) port for connection synchronization.
    #[schemars(range(min = 1, max = 65535))]
    pub port: u16,
    /// The keepalived or `ipvsadm-restore` file that defines the LVS table. It is compared between nodes, and with the
    /// kernel's table.
    #[schemars(extend("x-kind" = Kind::Path))]
    pub file: Option<PathBuf>,
    /// Whether to allow schedulers that may send an unsynchronized connection to a different real server.
    pub any_scheduler: bool,
}

impl Default for RawLvs {
    fn default() -> Self {
        Self { group: None, sync: false, port: 4789, file: None, any_scheduler: false }
    }
}
