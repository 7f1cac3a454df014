//! What a node knows about its host, and its peers need.

use std::sync::Arc;

use crate::protocol::types::Digest;

/// The limit on [`HostFacts::persistence_cookies`].
pub const MAX_PERSISTENCE_COOKIES: usize = 8;

/// The facts about one host.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct HostFacts {
    /// Whether the load balancer has limits for each client, and serves the probes' requests to a new client. A probe
    /// that it turns away has then probably exceeded a limit.
    pub may_limit_probes: bool,
    /// The cookies with which the load balancer keeps a client on one server. Probes do not return them.
    pub persistence_cookies: Vec<Arc<str>>,
    /// Whether some users cannot read `vipward.toml`.
    pub has_private_configuration: bool,
    /// The systemd unit of a load balancer that was running, and has stopped.
    pub stopped_unit: Option<Arc<str>>,
    /// The files that the load balancer has loaded, if the consistency check compares none.
    pub loaded_files: Option<Digest>,
    /// Whether `vipward wait` needs the peers to test this node's ports now.
    pub awaits_port_tests: bool,
}
