//! `[lvs]`: LVS as the load balancer.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::scalars::Kind;

/// `[lvs]`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawLvs {
    /// The group whose nodes are the directors; the first when absent.
    #[schemars(extend("x-kind" = Kind::Name))]
    pub group: Option<String>,
    /// Whether the two directors tell each other of their connections, so that these outlive a takeover.
    pub sync: bool,
    /// The UDP port of the tunnel by which they do.
    #[schemars(range(min = 1, max = 65535))]
    pub port: u16,
    /// What LVS's table is made from: keepalived's file, or that of `ipvsadm-restore`. It is compared as
    /// `consistency.files` are, and the table with it.
    #[schemars(extend("x-kind" = Kind::Path))]
    pub file: Option<PathBuf>,
    /// Whether schedulers are welcome that send a connection elsewhere where it is not known.
    pub any_scheduler: bool,
}

impl Default for RawLvs {
    fn default() -> Self {
        Self { group: None, sync: false, port: 4789, file: None, any_scheduler: false }
    }
}
