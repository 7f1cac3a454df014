//! Sends a probe's request to this node's own load balancer, which the probe of the VIP never tests.

use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::sync::Arc;

use futures_util::future::join_all;
use tokio::task::spawn_blocking;
use vipward_admin::api::{CheckFinding, FindingSeverity};
use vipward_config::{Config, Group, VipProbe};
use vipward_core::site::{Doubt, Judgement, Purpose};
use vipward_core::{CheckEffect, NodeId};
use vipward_discovery::{Balancer, Discovery};
use vipward_host::probe::{Outcome, classify};
use vipward_host::site::{Description, Observer, Report};
use vipward_sys::http::HttpClient;
use vipward_sys::terminal::printable;

use super::{client_address, destinations, local_addresses, monitored};

const CLIENT_ERRORS: Range<u16> = 400..500;
const UNTESTED: &str = "the site was not tested, because no group has a probe; see docs/checks.md";

/// Why a request did not pass.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error("not tested, because {0}")]
    Untested(String),
    #[error("fails on {0}: {1}")]
    Failed(SocketAddr, String),
}

/// A response that the probe accepts.
pub(crate) struct Response {
    pub(crate) address: SocketAddr,
    /// `None` if a redirect was followed.
    status: Option<u16>,
}

/// Whether a probe or a comparative check requests this node's site.
fn has_site_test(config: &Config, me: NodeId) -> bool {
    config.groups.iter().any(|group| group.includes(me) && group.probe.is_some())
        || config.checks_of(me).any(|check| check.effect == CheckEffect::Comparative)
}

/// Warns if nothing requests this node's site.
pub(crate) fn untested_warning(config: &Config, me: NodeId) -> Option<CheckFinding> {
    // LVS checks its real servers instead.
    let has_site = config.lvs.is_none() && config.groups.iter().any(|group| group.includes(me));
    (has_site && !has_site_test(config, me))
        .then(|| CheckFinding { severity: FindingSeverity::Warning, message: UNTESTED.into() })
}

/// Tests the probes of this node's groups for `vipward wait`. A request that cannot be made is only a warning.
pub(crate) async fn findings(config: &Config, me: NodeId) -> Vec<CheckFinding> {
    let groups = config.groups.iter().filter(|group| group.includes(me));
    let probes: Vec<_> = groups.filter_map(|group| Some((group, group.probe.as_ref()?))).collect();
    if probes.is_empty() {
        return Vec::new();
    }

    // The change under test may have replaced the listeners.
    let found = spawn_blocking(Discovery::run).await.unwrap_or_default();
    let balancer = monitored(config, me, &found);

    let mut tests = Vec::new();
    for (group, probe) in probes {
        tests.push(async move {
            let result = async {
                let balancer = balancer
                    .ok_or_else(|| Failure::Untested("no nginx or HAProxy was found".to_owned()))?;
                compare_with_vip(probe, send(config, me, group, probe, balancer).await?).await
            };

            let (severity, text) = match result.await {
                Ok(address) => (FindingSeverity::Ok, format!("passes on {address}")),
                Err(failure @ Failure::Untested(_)) => {
                    (FindingSeverity::Warning, failure.to_string())
                }
                Err(failure @ Failure::Failed(..)) => (FindingSeverity::Error, failure.to_string()),
            };
            CheckFinding {
                severity,
                message: format!("local probe of group {}: {text}", group.name),
            }
        });
    }
    join_all(tests).await
}

/// Sends the request of the group's `probe` to `balancer`.
pub(crate) async fn send(
    config: &Config,
    me: NodeId,
    group: &Group,
    probe: &VipProbe,
    balancer: &Balancer,
) -> Result<Response, Failure> {
    let address =
        local_address(balancer, &destinations(config, group, me), probe.target.port()).await?;
    let target = probe
        .target
        .sent_to(address)
        .ok_or_else(|| Failure::Untested(format!("a URL cannot contain {address}")))?;

    let description = Description::Fixed(Some(Arc::new(balancer.clone())));
    let observer = Observer::new(target, Purpose::Site, Some(address), description);
    let Report { judgement, response, .. } = observer.observe(probe.timeout, probe.timeout).await;

    let is_unsent = matches!(classify(&response), Outcome::NotSent(_));
    match response.result {
        Ok(answer) => {
            let status = Some(answer.status.code).filter(|_| !response.is_redirected);
            Ok(Response { address, status })
        }
        Err(error) if is_unsent => {
            Err(Failure::Untested(printable(&format!("the request cannot be sent: {error}"))))
        }
        Err(error) if judgement == Judgement::Unknown(Doubt::Limited) => {
            Err(Failure::Untested(printable(&format!("a limit may have rejected it: {error}"))))
        }
        Err(error) => Err(Failure::Failed(address, printable(&error.to_string()))),
    }
}

/// A probe may accept 4xx, but a page that only the VIP still serves was probably lost by mistake.
async fn compare_with_vip(
    probe: &VipProbe,
    Response { address, status }: Response,
) -> Result<SocketAddr, Failure> {
    let client = HttpClient::new(probe.target.clone());
    if let Some(status) = status.filter(|status| CLIENT_ERRORS.contains(status))
        && let Ok(answer) = vipward_host::site::send(&client, probe.timeout).await.result
        && !CLIENT_ERRORS.contains(&answer.status.code)
    {
        return Err(Failure::Failed(
            address,
            format!("status {status}, but the VIP responds with {}", answer.status.code),
        ));
    }
    Ok(address)
}

/// Where this host can reach the listener that serves `port` of the `destinations`.
async fn local_address(
    balancer: &Balancer,
    destinations: &[IpAddr],
    port: u16,
) -> Result<SocketAddr, Failure> {
    if balancer.has_own_network() {
        return Err(Failure::Untested(
            "the load balancer is behind a container's published ports".to_owned(),
        ));
    }
    if balancer.listeners.is_empty() && !balancer.unknown.is_empty() {
        return Err(Failure::Untested(
            "the listeners are unknown; discovering them may require root".to_owned(),
        ));
    }

    let (mut listeners, elsewhere): (Vec<_>, Vec<_>) = balancer
        .listeners
        .iter()
        .filter(|listener| listener.is_tcp() && listener.address.port() == port)
        .partition(|listener| destinations.iter().any(|ip| listener.accepts(*ip)));
    if listeners.is_empty() && balancer.unknown.is_empty() {
        let problem = format!(
            "{} does not listen on port {port} of the VIP; correct its listener, or `probe.http`",
            printable(&balancer.name)
        );
        // NAT may lead clients to a different port or address, but normally not to a loopback address.
        let is_loopback_only = elsewhere.iter().all(|listener| listener.address.ip().is_loopback());
        return Err(match elsewhere.first().filter(|_| is_loopback_only) {
            Some(listener) => Failure::Failed(listener.address, problem),
            None => Failure::Untested(problem),
        });
    }

    // A listener on the VIP itself takes precedence, so a wildcard may serve a different site.
    if listeners.iter().any(|listener| destinations.contains(&listener.address.ip())) {
        listeners.retain(|listener| destinations.contains(&listener.address.ip()));
    }

    let local = local_addresses().await;
    let address = listeners.iter().find_map(|listener| client_address(listener, &local));
    address.ok_or_else(|| {
        Failure::Untested(format!("no known listener on port {port} is reachable without the VIP"))
    })
}
