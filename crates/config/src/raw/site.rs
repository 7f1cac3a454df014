//! `[site]`: the comparison of what the load balancers can serve.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `[site]`
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawSite {
    /// The pools of backends, client ports and server names that differ between the load balancers on purpose, such as
    /// "pool:canary", "port:8443" or "name:admin.example.com". They are neither tested nor compared. The entry "supplied-checks"
    /// turns off the checks that the daemon supplies to a group without its own.
    #[schemars(length(max = 256))]
    pub ignore: Vec<String>,
}
