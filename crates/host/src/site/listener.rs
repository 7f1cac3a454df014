//! Determines the state of the listener that has received a request.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::timeout;
use vipward_core::site::{ListenerFacts, Reply};
use vipward_discovery::{Balancer, Proxy};
use vipward_sys::tcp_table;

use crate::checks::FailureReasons;

/// How long reading the kernel's sockets may take.
pub(crate) const OBSERVATION_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a rejected request waits for a current description of the load balancer.
const REDISCOVERY_TIMEOUT: Duration = Duration::from_secs(1);

/// The source of an observer's knowledge about the load balancer.
#[derive(Clone, Debug)]
pub enum Description {
    /// The daemon's description, which follows reloads.
    Current(FailureReasons),
    /// The result of one discovery.
    Fixed(Option<Arc<Balancer>>),
}

impl Description {
    pub(super) fn balancer(&self) -> Option<Arc<Balancer>> {
        match self {
            Self::Current(reasons) => reasons.balancer(),
            Self::Fixed(balancer) => balancer.clone(),
        }
    }

    /// The facts that do not depend on a reply.
    pub(crate) fn facts(&self, may_pass_balancer: bool) -> ListenerFacts {
        let is_haproxy = self.balancer().is_some_and(|balancer| balancer.proxy == Proxy::Haproxy);
        ListenerFacts {
            is_limiting: false,
            is_haproxy,
            may_queue: is_haproxy && may_pass_balancer,
            is_restarting: matches!(self, Self::Current(reasons) if reasons.is_restarting()),
        }
    }

    /// Repeats the discovery, because a reload may just have added a limit. The detection of a hang does not wait for it.
    pub(super) async fn look_for_new_limit(&self, address: SocketAddr, reply: Reply) {
        let Self::Current(reasons) = self else { return };
        if !reasons.balancer().is_some_and(|balancer| has_limits(&balancer, address)) {
            let limit = if reply == Reply::Silent { Duration::ZERO } else { REDISCOVERY_TIMEOUT };
            reasons.rediscovery().request(limit).await;
        }
    }
}

fn has_limits(balancer: &Balancer, address: SocketAddr) -> bool {
    balancer.listeners_at(address).any(|listener| listener.frontend.has_limits())
}

/// Whether the listener at `address` has limits, and the load balancer itself has taken the connection. A process that
/// stops also resets connections, but closes its listener. A process that hangs leaves them in the accept queue.
pub(super) async fn is_limiting(
    balancer: Arc<Balancer>,
    address: SocketAddr,
    reply: Reply,
) -> bool {
    if !has_limits(&balancer, address) {
        return false;
    }

    let observation = spawn_blocking(move || {
        let targets: Vec<_> =
            balancer.listeners_at(address).map(|listener| listener.address).collect();
        if balancer.has_own_network() {
            let is_open = targets.iter().any(|target| balancer.network_has_port(target.port()));
            return is_open && reply != Reply::Silent;
        }

        let mut sockets = tcp_table::listening_sockets().unwrap_or_default();
        sockets.retain(|socket| targets.contains(&socket.local));
        let has_queue = sockets.iter().any(|socket| socket.waiting > 0);
        !sockets.is_empty() && (reply != Reply::Silent || !has_queue)
    });
    matches!(timeout(OBSERVATION_TIMEOUT, observation).await, Ok(Ok(true)))
}
