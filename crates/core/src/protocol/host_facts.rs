//! What a node knows about its host, and its peers' daemons need. The core only passes it on.

/// The facts about one host. A release up to 0.5.0 reports the default.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct HostFacts {
    /// Whether the load balancer has limits for each client, and serves the probes' requests to a new client. A probe
    /// that it turns away has then probably exceeded a limit.
    pub may_limit_probes: bool,
    /// Whether some users cannot read `vipward.toml`.
    pub has_private_configuration: bool,
}
