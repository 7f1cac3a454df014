//! Finds the cache or the local page that keeps a comparative check from testing a backend. `init` asks before it writes the
//! check, and the daemon, `wait` and `check --cloud` ask again, because the load balancer's configuration changes.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use hyper::header::AGE;
use tokio::time::timeout;
use vipward_config::{CheckKind, Config};
use vipward_core::{CheckEffect, NodeId, Warning, WarningName};
use vipward_discovery::{Listener, Route};
use vipward_sys::http::{HttpClient, HttpTarget};
use vipward_sys::terminal::printable;

use super::request::Request;
use crate::site::destinations;

/// A load balancer sends a cached page immediately.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A warning, with its correction, for each comparative check of the node `me` that reaches no backend.
pub(crate) async fn review_checks(
    config: &Config,
    me: NodeId,
    listeners: &[Listener],
) -> Vec<Warning> {
    let mut warnings = Vec::from_iter(local_page_warning(config, me, listeners));

    for check in config.checks_of(me).filter(|check| check.effect == CheckEffect::Comparative) {
        if let CheckKind::Http { url } = &check.kind
            && is_cached(url, listeners).await
        {
            warnings.push(printable(&format!(
                "check {} requests a cached page, so it can miss a failure, or move the VIP to an empty cache; on every \
                 node, set its `url`, and the probe's, to an uncached page that needs a backend, and run `sudo vipward reload`",
                check.name
            )));
        }
    }
    warnings.into_iter().map(|warning| WarningName::BackendUntested.with(warning)).collect()
}

/// A warning about the comparative checks and probes that a listener with backends answers itself.
fn local_page_warning(config: &Config, me: NodeId, listeners: &[Listener]) -> Option<String> {
    let comparative = config.checks_of(me).filter(|check| check.effect == CheckEffect::Comparative);
    let checks = comparative.filter_map(|check| {
        let CheckKind::Http { url } = &check.kind else { return None };
        Some((format!("check {}", check.name), url, vec![loopback_ip(url)?]))
    });
    let probes = config.groups.iter().filter(|group| group.includes(me)).filter_map(|group| {
        Some((
            format!("the probe of {}", group.name),
            &group.probe.as_ref()?.target,
            destinations(config, group, me),
        ))
    });

    let local = checks.chain(probes).filter(|(_, target, addresses)| {
        let mut receivers = on_port(listeners, target.port())
            .filter(|listener| addresses.iter().any(|ip| listener.accepts(*ip)))
            .peekable();
        let answers = |Listener { frontend, .. }: &Listener| {
            frontend.has_any_backend()
                && frontend.route_by_host(target.host_header().host(), target.path())
                    == Some(Route::Local)
        };
        target.options().single_statuses.is_empty()
            && receivers.peek().is_some()
            && receivers.all(answers)
    });
    let requests: Vec<String> = local.map(|(request, ..)| request).collect();

    (!requests.is_empty()).then(|| {
        printable(&format!(
            "{} may not reach the site, because the load balancer answers that URL itself; choose a page that needs a \
             backend, or else add the page's status, such as 200, to `status` as a single code",
            requests.join(" and ")
        ))
    })
}

fn loopback_ip(request: &HttpTarget) -> Option<IpAddr> {
    let ip = request.host()?.replace("localhost", &Ipv4Addr::LOCALHOST.to_string()).parse().ok();
    ip.filter(IpAddr::is_loopback)
}

/// Whether the load balancer may answer a request to a loopback address from its cache.
pub(crate) async fn is_cached(request: &HttpTarget, listeners: &[Listener]) -> bool {
    let Some(ip) = loopback_ip(request) else { return false };
    let Some(listener) = on_port(listeners, request.port()).find(|listener| listener.accepts(ip))
    else {
        return false;
    };
    if !listener.frontend.has_cache {
        return route(request, listener) == Some(Route::Cached);
    }

    // HAProxy marks a response from its cache, so its rules need no evaluation. The first request fills the cache.
    let client = HttpClient::new(request.clone());
    let _ = timeout(RESPONSE_TIMEOUT, client.get_head()).await;
    let response = timeout(RESPONSE_TIMEOUT, client.get_head()).await;
    matches!(response, Ok(Ok(response)) if response.headers().contains_key(AGE))
}

/// What answers `request` according to the configuration; `None` if that is unknown.
pub(super) fn route_of(request: &Request, listener: &Listener) -> Option<Route> {
    route(&request.target(None)?, listener)
}

fn route(request: &HttpTarget, listener: &Listener) -> Option<Route> {
    listener.frontend.route_by_host(request.host_header().host(), request.path())
}

fn on_port(listeners: &[Listener], port: u16) -> impl Iterator<Item = &Listener> {
    listeners.iter().filter(move |listener| listener.is_tcp() && listener.address.port() == port)
}
