//! The limits for each client that a node's load balancer has. Its peers need them to interpret their probes.

/// The ways in which a load balancer may turn away a client that exceeds a limit.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct ClientLimits {
    /// With a status that is typical of a rate limit.
    pub may_throttle: bool,
    /// With status 403, or by closing the connection.
    pub may_deny: bool,
}
