//! Corrects a check's result with what is known about the running load balancer.
//!
//! A process that exists may be frozen, which its health listener reveals. Conversely, an HAProxy that has reached a
//! `maxconn` stops accepting connections, including those of a check. A failover would only break its connections, and
//! overload the backends that the limit protects.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};
use vipward_config::{Check, CheckKind};
use vipward_core::CheckEffect;
use vipward_discovery::{Activity, Balancer, Listener, Proxy, Purpose};
use vipward_sys::http::HttpClient;
use vipward_sys::tcp_table;

use super::CheckError;
use crate::site::{OBSERVATION_TIMEOUT, RequestError, send};

/// An HAProxy that accepts no connections, and handles no event for this long, counts as frozen.
const MAX_INACTIVITY: Duration = Duration::from_secs(5);
/// An idle thread wakes at least once a minute. A blocked one keeps its connections, so HAProxy could stay full forever.
const MAX_THREAD_INACTIVITY: Duration = Duration::from_secs(65);

/// Reviews the results of one check.
#[derive(Default)]
pub(super) struct Review {
    /// While the check times out, each thread's last number of waits and when that was first seen.
    activity: BTreeMap<u32, (u64, Instant)>,
    /// A running observation holds a clone, so that a hanging one occupies only one thread.
    observing: Arc<()>,
}

impl Review {
    pub(super) async fn apply(
        &mut self,
        check: &Check,
        balancer: Option<Arc<Balancer>>,
        mut result: Result<(), CheckError>,
    ) -> Result<(), CheckError> {
        let Some(balancer) = balancer else { return result };

        let health = health_listener(check, &balancer);
        if let (Some(address), Ok(())) = (health, &result) {
            result = request(&balancer, address, check.timeout).await;
        }

        let unresponsive = match &result {
            Err(CheckError::Unresponsive(address)) => Some(*address),
            Err(CheckError::Timeout(_)) => loopback_target(&check.kind),
            Ok(()) | Err(_) => None,
        };
        let may_be_excused = check.effect == CheckEffect::Fatal && balancer.proxy == Proxy::Haproxy;
        let Some(address) = unresponsive.filter(|_| may_be_excused) else {
            self.activity.clear();
            return result;
        };

        let Some(activity) = self.observe(balancer, address).await else { return result };
        if self.activity.is_empty() {
            tracing::warn!(
                check = check.name,
                "HAProxy is not accepting connections, probably because of maxconn; the check passes while HAProxy is active"
            );
        }
        if self.is_recent(activity, Instant::now()) { Ok(()) } else { result }
    }

    /// The load balancer's activity, if connections are waiting at its listener for `address`.
    async fn observe(&self, balancer: Arc<Balancer>, address: SocketAddr) -> Option<Activity> {
        let permit =
            (Arc::strong_count(&self.observing) == 1).then(|| Arc::clone(&self.observing))?;
        let observation = spawn_blocking(move || {
            let _permit = permit;
            let is_target = |it: &&Listener| {
                it.is_tcp() && it.address.port() == address.port() && it.accepts(address.ip())
            };
            let targets: Vec<_> =
                balancer.listeners.iter().filter(is_target).map(|it| it.address).collect();

            let sockets = tcp_table::listening_sockets().ok()?;
            let has_queue = sockets.iter().any(|it| it.waiting > 0 && targets.contains(&it.local));
            has_queue.then(|| balancer.activity())?
        });
        timeout(OBSERVATION_TIMEOUT, observation).await.ok()?.ok()?
    }

    fn is_recent(&mut self, activity: Activity, now: Instant) -> bool {
        let previous = std::mem::take(&mut self.activity);
        for (thread, waits) in activity {
            let unchanged = previous.get(&thread).filter(|(known, _)| *known == waits);
            self.activity.insert(thread, unchanged.copied().unwrap_or((waits, now)));
        }

        let pauses = || self.activity.values().map(|(_, since)| now.duration_since(*since));
        pauses().any(|it| it < MAX_INACTIVITY) && pauses().all(|it| it < MAX_THREAD_INACTIVITY)
    }
}

/// The address of the health listener that `check` tests in addition to the load balancer's process or unit.
#[must_use]
pub fn health_listener(check: &Check, balancer: &Balancer) -> Option<SocketAddr> {
    let (CheckKind::Process { name } | CheckKind::Unit { name }) = &check.kind else { return None };
    if ![&balancer.name, balancer.proxy.name()].contains(&name.trim_end_matches(".service")) {
        return None;
    }

    balancer
        .listeners
        .iter()
        .filter(|it| it.frontend.is_health_listener)
        .find_map(Listener::loopback_address)
}

/// A refused connection alone is no failure, because the operator may have removed the health listener.
async fn request(
    balancer: &Balancer,
    address: SocketAddr,
    limit: Duration,
) -> Result<(), CheckError> {
    let Ok(target) = format!("http://{address}/").parse() else { return Ok(()) };

    match send(&HttpClient::new(target), limit).await.result {
        Err(RequestError::Timeout(_)) => Err(CheckError::Unresponsive(address)),
        Err(_) if has_closed_listeners(balancer).await => Err(CheckError::NotListening),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Whether every TCP listener for clients is closed, as during a graceful stop.
async fn has_closed_listeners(balancer: &Balancer) -> bool {
    let listing = timeout(OBSERVATION_TIMEOUT, spawn_blocking(tcp_table::listeners)).await;
    let Ok(Ok(Ok(open))) = listing else { return false };

    let is_for_clients = |listener: &&Listener| {
        listener.is_tcp()
            && listener.frontend.purpose == Purpose::Service
            && !listener.frontend.is_health_listener
    };
    let mut services = balancer.listeners.iter().filter(is_for_clients).peekable();
    services.peek().is_some() && services.all(|listener| !open.contains(&listener.address))
}

pub(super) fn loopback_target(kind: &CheckKind) -> Option<SocketAddr> {
    let address = match kind {
        CheckKind::Tcp { addr } => *addr,
        CheckKind::Http { url } => {
            let ip: IpAddr = url.host()?.replace("localhost", "127.0.0.1").parse().ok()?;
            SocketAddr::new(ip, url.port())
        }
        CheckKind::Command { .. }
        | CheckKind::AcceptQueue { .. }
        | CheckKind::Process { .. }
        | CheckKind::Unit { .. }
        | CheckKind::Interface { .. } => return None,
    };
    address.ip().is_loopback().then_some(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first second in which a full HAProxy counts as frozen, if its threads wake with these periods.
    fn frozen_after(periods: [u64; 2]) -> Option<u64> {
        let (mut review, start) = (Review::default(), Instant::now());

        (0..300).find(|second| {
            let activity = (0..).zip(periods.map(|period| second / period)).collect();
            !review.is_recent(activity, start + Duration::from_secs(*second))
        })
    }

    #[test]
    fn a_full_haproxy_is_frozen_if_all_threads_pause_or_one_is_blocked() {
        assert_eq!(frozen_after([1, 60]), None);
        assert_eq!(frozen_after([u64::MAX, u64::MAX]), Some(5));
        assert_eq!(frozen_after([1, u64::MAX]), Some(65));
    }
}
