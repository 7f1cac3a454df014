//! Recognizes a run that the load balancer has rejected because of a limit for each client.
//!
//! Checks connect every second, so they can exceed a limit that no real client does. Only a running process can reject
//! a connection that the kernel has accepted, and the other nodes have the same limit, so such a run is not a failure.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::timeout;
use vipward_config::Check;
use vipward_core::ClientLimits;
use vipward_discovery::{Balancer, Listener};
use vipward_sys::http::{Rejection, is_closed_by_peer};
use vipward_sys::tcp_table;

use super::balancer::{OBSERVATION_TIMEOUT, loopback_target};
use super::{CheckError, FailureReasons};

/// How long a rejected run waits for a current description of the load balancer.
const REDISCOVERY_TIMEOUT: Duration = Duration::from_secs(1);

/// The limits of `listeners` together.
pub fn client_limits<'a>(listeners: impl Iterator<Item = &'a Listener>) -> ClientLimits {
    let mut limits = ClientLimits::default();
    for Listener { frontend, .. } in listeners {
        limits.may_throttle |= frontend.limits_clients || frontend.counts_requests;
        limits.may_deny |= frontend.limits_clients;
    }
    limits
}

/// Whether one of the `limits` may have caused the `rejection`.
#[must_use]
pub fn explains(limits: ClientLimits, rejection: Rejection) -> bool {
    match rejection {
        Rejection::Throttled => limits.may_throttle,
        Rejection::Denied => limits.may_deny,
    }
}

/// A result that a limit can cause.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Symptom {
    Rejection(Rejection),
    Silence,
}

impl Symptom {
    /// The symptom of a run, and the local address at which it has occurred.
    fn of(check: &Check, result: &Result<(), CheckError>) -> Option<(Self, SocketAddr)> {
        let error = result.as_ref().err()?;
        let symptom = if let CheckError::Http(error) = error {
            error.rejection().map(Self::Rejection)
        } else if let CheckError::Io(error) = error {
            is_closed_by_peer(error).then_some(Self::Rejection(Rejection::Denied))
        } else {
            matches!(error, CheckError::Timeout(_)).then_some(Self::Silence)
        };
        symptom.zip(loopback_target(&check.kind))
    }

    fn is_explained_by(self, balancer: &Balancer, address: SocketAddr) -> bool {
        let mut listeners = balancer.listeners_at(address);
        match self {
            Self::Rejection(rejection) => explains(client_limits(listeners), rejection),
            Self::Silence => listeners.any(|Listener { frontend, .. }| {
                frontend.limits_clients && frontend.drops_silently
            }),
        }
    }
}

/// Replaces the error of a run with [`CheckError::Limited`] if a limit of the `balancer` explains it.
pub(super) async fn review(
    check: &Check,
    balancer: Option<Arc<Balancer>>,
    result: Result<(), CheckError>,
) -> Result<(), CheckError> {
    let Some(((symptom, address), balancer)) = Symptom::of(check, &result).zip(balancer) else {
        return result;
    };

    if symptom.is_explained_by(&balancer, address) && is_accepting(balancer, address, symptom).await
    {
        Err(CheckError::Limited)
    } else {
        result
    }
}

/// Reviews the results of one check, whose runs may overlap.
#[derive(Default)]
pub(super) struct LimitReview {
    /// Whether the previous run had a symptom.
    had_symptom: AtomicBool,
}

impl LimitReview {
    /// Like [`review`], with a current description of the load balancer.
    pub(super) async fn apply(
        &self,
        check: &Check,
        reasons: &FailureReasons,
        result: Result<(), CheckError>,
    ) -> Result<(), CheckError> {
        let found = Symptom::of(check, &result);
        let is_first = !self.had_symptom.swap(found.is_some(), Ordering::Relaxed);
        let Some((symptom, address)) = found else { return result };

        // A reload may just have added the limit. The detection of a hang must not wait for that answer.
        let is_explained =
            reasons.balancer().is_some_and(|balancer| symptom.is_explained_by(&balancer, address));
        if is_first && !is_explained {
            let limit =
                if symptom == Symptom::Silence { Duration::ZERO } else { REDISCOVERY_TIMEOUT };
            reasons.rediscovery().request(limit).await;
        }

        review(check, reasons.balancer(), result).await
    }
}

/// Whether the load balancer itself has taken the run's connection. A process that stops also resets connections, but
/// closes its listener. A process that hangs leaves them in the accept queue.
async fn is_accepting(balancer: Arc<Balancer>, address: SocketAddr, symptom: Symptom) -> bool {
    let observation = spawn_blocking(move || {
        let targets: Vec<_> =
            balancer.listeners_at(address).map(|listener| listener.address).collect();
        if balancer.has_own_network() {
            let is_open = targets.iter().any(|target| balancer.network_has_port(target.port()));
            return is_open && symptom != Symptom::Silence;
        }

        let mut sockets = tcp_table::listening_sockets().unwrap_or_default();
        sockets.retain(|socket| targets.contains(&socket.local));
        let has_queue = sockets.iter().any(|socket| socket.waiting > 0);
        !sockets.is_empty() && (symptom != Symptom::Silence || !has_queue)
    });
    matches!(timeout(OBSERVATION_TIMEOUT, observation).await, Ok(Ok(true)))
}
