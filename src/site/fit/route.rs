//! Finds the cache, the redirect or the local page that keeps a comparative check from testing a backend. `init` asks before it writes the
//! check, and the daemon, `wait` and `check --cloud` ask again, because the load balancer's configuration changes.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use futures_util::future::join_all;
use hyper::header::{AGE, LOCATION};
use tokio::time::timeout;
use vipward_config::{Check, CheckKind, Config};
use vipward_core::{CheckEffect, NodeId};
use vipward_discovery::{Listener, Route, Site};
use vipward_sys::http::{HttpClient, HttpOptions, HttpTarget, ProxyProtocol, Trust};
use vipward_sys::redaction::Redacted;
use vipward_sys::terminal::printable;

use super::request::Request;
use crate::site::destinations;

const MAX_REDIRECTS: usize = 3;
/// A load balancer sends its own redirects and cached pages immediately.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a request that is meant for a backend does not reach one.
pub(super) enum Interception {
    Cache,
    /// A redirect, with the request that reaches the backend behind it, if that is known.
    Redirect(Option<HttpTarget>),
}

/// A warning, with its correction, for each comparative check of the node `me` that is intercepted.
pub(crate) async fn review_checks(
    config: &Config,
    me: NodeId,
    listeners: &[Listener],
) -> Vec<Redacted> {
    let is_limited = listeners.iter().any(|listener| listener.frontend.counts_requests);

    let mut reviews = Vec::new();
    for check in config.checks_of(me).filter(|check| check.effect == CheckEffect::Comparative) {
        if let CheckKind::Http { url } = &check.kind {
            reviews.push(async move {
                let found = interception(url, listeners).await?;
                Some(warning(config, check, url, found, is_limited))
            });
        }
    }

    // A redirect is a local page too, and its correction covers the probe.
    let warnings: Vec<Redacted> = join_all(reviews).await.into_iter().flatten().collect();
    if warnings.is_empty() {
        Vec::from_iter(local_page_warning(config, me, listeners).map(Redacted::from))
    } else {
        warnings
    }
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

/// Returns `None` if the request reaches a backend, the site is static, or the route is unknown.
pub(super) async fn interception(
    request: &HttpTarget,
    listeners: &[Listener],
) -> Option<Interception> {
    let ip = loopback_ip(request)?;
    let listener = on_port(listeners, request.port()).find(|listener| listener.accepts(ip))?;

    let mut current = LocalRequest { target: request.clone(), listener };
    for redirects in 0..=MAX_REDIRECTS {
        let Some(location) = current.redirect().await else {
            return match (redirects, current.is_cached().await) {
                (0, is_cached) => is_cached.then_some(Interception::Cache),
                _ if current.route() == Some(Route::Local) => None,
                _ if current.route() == Some(Route::Grpc) => Some(Interception::Redirect(None)),
                (_, is_cached) => {
                    Some(Interception::Redirect((!is_cached).then_some(current.target)))
                }
            };
        };
        let Some(next) = current.follow(location, listeners) else { break };
        current = next;
    }

    let has_backends = listeners.iter().any(|listener| listener.frontend.forwards_any_site());
    has_backends.then_some(Interception::Redirect(None))
}

/// What answers `request` according to the configuration; `None` if that is unknown.
pub(super) fn route_of(request: &Request, listener: &Listener) -> Option<Route> {
    LocalRequest { target: request.target(None)?, listener }.route()
}

/// A request to one of the load balancer's listeners.
struct LocalRequest<'a> {
    target: HttpTarget,
    listener: &'a Listener,
}

impl LocalRequest<'_> {
    fn site(&self) -> Option<&Site> {
        self.listener.frontend.site(self.target.host_header().host())
    }

    fn route(&self) -> Option<Route> {
        self.listener.frontend.route_by_host(self.target.host_header().host(), self.target.path())
    }

    async fn send(&self) -> Option<hyper::Response<()>> {
        if self.route() == Some(Route::Grpc) {
            return None;
        }
        timeout(RESPONSE_TIMEOUT, HttpClient::new(self.target.clone()).get_head()).await.ok()?.ok()
    }

    /// HAProxy marks a response from its cache, so its rules need no evaluation. An earlier request must fill the cache.
    async fn is_cached(&self) -> bool {
        self.route() == Some(Route::Cached)
            || self.listener.frontend.has_cache
                && self.send().await.is_some_and(|response| response.headers().contains_key(AGE))
    }

    /// Where the load balancer redirects this request. On a route to a backend, a redirect counts only if a rule names its
    /// destination, or if it keeps the path, as for HTTPS. Any other is probably the backend's own, such as to its login page.
    async fn redirect(&self) -> Option<HttpTarget> {
        let response = self.send().await.filter(|response| response.status().is_redirection())?;
        let location = response.headers().get(LOCATION)?.to_str().ok()?;

        let is_relative = location.starts_with('/');
        let origin = format!(
            "{}://{}:{}",
            scheme(&self.target),
            self.target.host_header().host(),
            self.target.port()
        );
        let location: HttpTarget =
            if is_relative { origin + location } else { location.to_owned() }.parse().ok()?;

        let keeps_path = !is_relative && location.path() == self.target.path();
        let url = location.url();
        let mut targets = self.listener.frontend.redirect_targets.iter();
        let has_rule = targets
            .any(|target| url.full().starts_with(target) || location.path().starts_with(target));
        (keeps_path || has_rule || self.route() == Some(Route::Local)).then_some(location)
    }

    /// The request for `location`, if this load balancer serves it. No request ever leaves this host.
    fn follow<'a>(
        &self,
        location: HttpTarget,
        listeners: &'a [Listener],
    ) -> Option<LocalRequest<'a>> {
        let (listener, address) = on_port(listeners, location.port())
            .find_map(|listener| Some((listener, listener.loopback_address()?)))?;
        let options = HttpOptions {
            host: None,
            sni: None,
            trust: if location.is_https() { Trust::Any } else { Trust::System },
            proxy_protocol: listener.frontend.proxy_protocol.then_some(ProxyProtocol::V1),
            ..self.target.options().clone()
        };

        let next =
            LocalRequest { target: location.with_options(options).sent_to(address)?, listener };
        (next.site().is_some() || next.target.server_name() == self.target.server_name())
            .then_some(next)
    }
}

fn on_port(listeners: &[Listener], port: u16) -> impl Iterator<Item = &Listener> {
    listeners.iter().filter(move |listener| listener.is_tcp() && listener.address.port() == port)
}

fn scheme(target: &HttpTarget) -> &'static str {
    if target.is_https() { "https" } else { "http" }
}

fn warning(
    config: &Config,
    check: &Check,
    request: &HttpTarget,
    found: Interception,
    is_limited: bool,
) -> Redacted {
    let problem = match found {
        Interception::Cache => {
            "requests a cached page, so it can miss a failure, or move the VIP to an empty cache"
        }
        Interception::Redirect(_) => "gets only a redirect, so it does not test the backends",
    };
    let advice = "set its `url`, and the probe's, to an uncached page that needs a backend";
    let correction = match found {
        // A redirect usually repeats the request's query.
        Interception::Redirect(Some(target)) if target.url().details().is_some() => {
            Redacted::new(advice, replacement(config, check, request, &target))
        }
        Interception::Redirect(Some(target)) => replacement(config, check, request, &target).into(),
        Interception::Redirect(None) | Interception::Cache => advice.into(),
    };

    let exemption = if is_limited {
        "exempt the nodes and the loopback address from rate limits, "
    } else {
        ""
    };
    correction.map(|correction| printable(&format!(
        "check {} {problem}; on every node, {exemption}{correction}, and run `sudo vipward reload`",
        check.name
    )))
}

/// The new request of the check, and of each of its groups' probes that has the same `old` request.
fn replacement(config: &Config, check: &Check, old: &HttpTarget, new: &HttpTarget) -> String {
    let mut changes = vec![format!("give the check `http = {}`", Request::of(new).to_toml())];

    for (index, group) in config.groups.iter().enumerate() {
        let is_checked =
            check.groups.is_empty() || check.groups.iter().any(|id| id.index() == index);
        let probed = group.probe.as_ref().map(|probe| &probe.target);
        let probed = probed.filter(|target| {
            is_checked && (target.port(), target.path()) == (old.port(), old.path())
        });
        let Some(vip) = probed.and_then(HttpTarget::host) else { continue };

        let vip = if vip.contains(':') { format!("[{vip}]") } else { vip.to_owned() };
        let url = format!("{}://{vip}:{}{}", scheme(new), new.port(), new.path());
        changes.push(format!(
            "group {} `probe.http = {}`",
            group.name,
            Request { url, ..Request::of(new) }.to_toml()
        ));
    }
    changes.join(" and ")
}
