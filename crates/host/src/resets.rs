//! Describes the client connections that vipward resets.

use std::io;

use vipward_core::{GroupId, NodeId};
use vipward_sys::sock_diag::SockDiag;

/// Connections that were reset together.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Reset {
    /// The group whose VIPs the clients were connected to.
    pub group: GroupId,
    /// The number of connections.
    pub connections: u32,
    /// Why they were reset.
    pub reason: ResetReason,
    /// The peer that served the connections; `None` if this node did.
    pub served_by: Option<NodeId>,
}

/// Why connections were reset.
#[derive(Clone, Copy, Debug, Eq, PartialEq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum ResetReason {
    /// The `drain` time is over.
    DrainOver,
    /// The tunnel to the serving peer has failed.
    TunnelFailed,
    /// The master no longer forwards the connections to this node.
    NotForwarded,
    /// This node's load balancer hangs.
    Hung,
    /// A health check counts against this node, and the connections were between requests.
    CheckFailed,
    /// The group has left this node because of a lost pool, and the connections were between requests.
    LostPool,
    /// A different node serves the announced VIP.
    VipMoved,
}

impl ResetReason {
    /// The name in the event log.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// Runs requests outside the runtime, because they may visit every socket of the host.
pub(crate) async fn with_sockets<T: Send + 'static>(
    requests: impl FnOnce(&mut SockDiag) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(move || requests(&mut SockDiag::open()?)).await?
}
