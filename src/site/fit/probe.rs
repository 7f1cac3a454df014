//! Chooses a request for the VIP probe that passes on the running load balancer.

use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::time::Duration;

use vipward_config::VipProbe;
use vipward_discovery::{Listener, Protocol, Route, Site};
use vipward_sys::http::HttpTarget;

use super::choice::PUBLIC_PORTS;
use super::request::{BAD_REQUEST, Failure, Request};
use super::route::route_of;
use super::{Subject, may_speak_http};
use crate::site::{client_address, port_ranges};

/// The ports on which the backends of a TCP listener usually serve HTTP and HTTPS.
const HTTP_PORTS: [u16; 2] = [80, 8080];
const HTTPS_PORTS: [u16; 3] = [443, 6443, 8443];
/// The statuses that a probe of `/` accepts. An edit can make that page a redirect, a login or a 404, which is no outage.
const ROOT_STATUSES: RangeInclusive<u16> = 200..=499;
const DEFAULT_STATUSES: RangeInclusive<u16> = 200..=399;
/// The timeout for a page that has exceeded the default.
const LONG_TIMEOUT: Duration = Duration::from_secs(4);

/// The `probe` keys of a group.
#[derive(Clone, Debug)]
pub(crate) struct Probe {
    pub(super) request: Request,
    /// The timeout of the comparative check, within which the request has passed.
    pub(super) timeout: Duration,
    outcome: Outcome,
    pub(crate) port: u16,
    /// The listener that receives the request, if it is known.
    pub(super) listener: Option<Listener>,
    /// The rejected request that this redirect replaces.
    replaced: Option<Box<Probe>>,
}

impl Probe {
    /// The probe of `target`, without a test.
    pub(crate) fn assumed(target: &HttpTarget) -> Self {
        // A certificate rarely names an IP address.
        let insecure = target.is_https() && target.server_name().parse::<IpAddr>().is_ok();
        let status = Vec::from_iter((target.path() == "/").then_some(ROOT_STATUSES));
        Self {
            request: Request {
                url: target.url().full().to_owned(),
                insecure,
                status,
                ..Request::default()
            },
            timeout: VipProbe::DEFAULT_TIMEOUT,
            outcome: Outcome::Assumed,
            port: target.port(),
            listener: None,
            replaced: None,
        }
    }

    fn of(listener: &Listener, request: Request, outcome: Outcome) -> Self {
        let (timeout, port) = (VipProbe::DEFAULT_TIMEOUT, listener.address.port());
        Self { request, timeout, outcome, port, listener: Some(listener.clone()), replaced: None }
    }

    /// The request that tests the site best. A check may send a rejected one, because it connects from loopback.
    pub(super) fn for_check(&self) -> &Self {
        self.replaced.as_deref().unwrap_or(self)
    }

    pub(super) fn is_assumed(&self) -> bool {
        self.outcome == Outcome::Assumed
    }

    /// Whether this machine's load balancer has answered the request.
    pub(crate) fn has_passed(&self) -> bool {
        self.outcome < Outcome::Untested
    }

    /// Which site was chosen, if the listener has several.
    pub(super) fn describe_choice(&self) -> Option<String> {
        let sites = &self.for_check().listener.as_ref()?.frontend.sites;
        // The default backend is a site of its own if no name leads to it.
        let count = sites.len() + usize::from(sites.iter().all(|site| site.is_secondary));
        let site = self.request.host.as_deref().unwrap_or("the default server");

        (count > 1 && !self.request.names_site()).then(|| {
            format!(
                "site: chose {site} among {count} server names, so only its failure counts as an outage; to choose a \
                 different site, change `host` in the probe and its check"
            )
        })
    }

    /// The request, and what its response shows.
    pub(super) fn describe(&self) -> String {
        let scope = match self.outcome {
            Outcome::Forwarded => "tests the VIP and the route to a backend".to_owned(),
            Outcome::BackendError(status) => {
                format!(
                    "tests the VIP and the route to a backend, which answers with status {status}"
                )
            }
            Outcome::Passes => "tests the VIP; whether it reaches a backend is unknown".to_owned(),
            Outcome::Inconclusive(status) | Outcome::PlainRedirect(status) => {
                format!("tests the VIP, but status {status} may not come from a backend")
            }
            Outcome::LocalContent
            | Outcome::LocalStatus(_)
            | Outcome::Malformed
            | Outcome::Untested => {
                "tests the VIP but no backend, because the load balancer answers it".to_owned()
            }
            Outcome::Assumed => "was not tested".to_owned(),
        };
        format!("{}, which {scope}", self.request.describe())
    }

    pub(crate) fn to_toml(&self) -> String {
        format!(
            "probe.http = {}\nprobe.interval = \"auto\"\nprobe.timeout = \"{:?}\"",
            self.request.to_toml(),
            VipProbe::SLOW_PAGE_TIMEOUT
        )
    }
}

/// What the responses of a listener show, the best outcome first.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Outcome {
    /// A success on a route to a backend.
    Forwarded,
    /// A success that may come from a cache, or whose route is unknown.
    Passes,
    /// A client error that only a backend can have sent.
    BackendError(u16),
    /// A redirect or a client error on a route to a backend. A rule of the load balancer may have caused it.
    Inconclusive(u16),
    /// Like `Inconclusive`, but a redirect without TLS is usually the load balancer's redirect to HTTPS.
    PlainRedirect(u16),
    /// A success on a route without a backend, such as a default site.
    LocalContent,
    /// A redirect or a client error on a route without a backend. It still proves that the VIP works.
    LocalStatus(u16),
    /// No ordinary request has passed, or none is known to be harmless. The load balancer rejects a malformed one itself.
    Malformed,
    /// The listener is bound to a VIP that this node does not have.
    Untested,
    /// No listener is known.
    Assumed,
}

impl Outcome {
    /// The response's status, unless it was a success or is unknown.
    fn status(self) -> Option<u16> {
        match self {
            Self::BackendError(status)
            | Self::Inconclusive(status)
            | Self::PlainRedirect(status)
            | Self::LocalStatus(status) => Some(status),
            Self::Malformed => Some(BAD_REQUEST),
            Self::Forwarded
            | Self::Passes
            | Self::LocalContent
            | Self::Untested
            | Self::Assumed => None,
        }
    }

    /// Judges the result of a request that accepts only 2xx. Returns `None` if the request is unusable.
    fn of(result: &Result<(), Failure>, request: &Request, listener: &Listener) -> Option<Self> {
        let may_be_cached =
            listener.frontend.has_cache || route_of(request, listener) == Some(Route::Cached);

        Some(match (result, request.is_forwarded(listener)) {
            (Ok(()), _) if may_be_cached => Self::Passes,
            (Ok(()), Some(true)) => Self::Forwarded,
            (Ok(()), Some(false)) => Self::LocalContent,
            (Ok(()) | Err(Failure::Status(300..400)), None) => Self::Passes,
            (&Err(Failure::Status(status @ 300..500)), Some(false)) => Self::LocalStatus(status),
            (&Err(Failure::Status(status @ 300..400)), _) if !request.is_https() => {
                Self::PlainRedirect(status)
            }
            // The load balancer sends 400 for a wrong protocol, and 429 is a limit wherever it comes from.
            (&Err(Failure::Status(status @ 401..429)), Some(true))
                if !listener.frontend.may_intercept && !may_be_cached =>
            {
                Self::BackendError(status)
            }
            (&Err(Failure::Status(status @ 300..500)), _) => Self::Inconclusive(status),
            (Err(_), _) => return None,
        })
    }
}

impl Subject<'_> {
    /// The probe of `target`. If that is only `/` at an IP address, a different listener may replace its port and scheme.
    /// Returns `None`, with a warning, if the probe could never pass.
    pub(crate) fn probe(&mut self, target: &HttpTarget) -> Option<Probe> {
        let (wanted, port) = (Probe::assumed(target), target.port());
        let bare_ip = target.server_name().parse::<IpAddr>().ok().filter(|_| target.path() == "/");

        let vip = bare_ip.filter(|ip| self.destinations.contains(ip));
        let listeners = self.services().filter(|it| vip.is_none_or(|ip| it.accepts(ip)));
        let (same, others): (Vec<&Listener>, Vec<_>) =
            listeners.partition(|it| it.address.port() == port);

        // The port may belong to a different program, or be translated on the way.
        if same.is_empty() && (bare_ip.is_none() || others.is_empty() || self.balancer.is_none()) {
            self.warn(&format!(
                "the probe of {target} was not tested, because no listener was found for it"
            ));
            return Some(wanted);
        }

        let mut best: Option<Probe> = None;
        for listener in same.into_iter().chain(others) {
            let own = listener.address.port();

            // Once a request gets a response, an unusual port is no improvement: a firewall may reserve it for administrators.
            let is_answered = best.as_ref().is_some_and(|it| it.outcome < Outcome::Malformed);
            if is_answered && !PUBLIC_PORTS.contains(&own) {
                continue;
            }

            let is_suitable = own == port
                && (listener.frontend.protocol != Protocol::Http
                    || listener.frontend.tls == target.is_https());
            let request = match bare_ip {
                _ if is_suitable => Some(wanted.request.clone()),
                Some(ip) => uses_tls(listener).map(|tls| Request {
                    status: vec![ROOT_STATUSES],
                    ..Request::root(SocketAddr::new(ip, own), tls)
                }),
                None => None,
            };

            let Some(probe) = request.and_then(|request| self.try_probe(&request, listener)) else {
                continue;
            };
            let outcome = probe.outcome;
            if best.as_ref().is_none_or(|best| outcome < best.outcome) {
                best = Some(probe);
            }
            if outcome <= Outcome::Passes {
                break;
            }
        }

        let is_rejected = |probe: &&Probe| matches!(probe.outcome.status(), Some(BAD_REQUEST..));
        if let Some((rejected, ip)) = best.as_ref().filter(is_rejected).zip(bare_ip) {
            best = self.redirect_instead_of(rejected, ip).or(best);
        }

        self.warn_about_probe(best.as_ref());
        best
    }

    /// A request for the same site that gets a redirect, because fail2ban and similar tools ban a client that keeps
    /// getting errors. A default page is no substitute: its port may be closed to clients.
    fn redirect_instead_of(&self, rejected: &Probe, ip: IpAddr) -> Option<Probe> {
        let is_on_vip =
            |listener: &&Listener| !self.destinations.contains(&ip) || listener.accepts(ip);
        let redirect = self.services().filter(is_on_vip).find_map(|listener| {
            let port = listener.address.port();
            if port == rejected.port || !PUBLIC_PORTS.contains(&port) {
                return None;
            }

            let request = Request {
                host: rejected.request.host.clone(),
                proxy_protocol: listener.frontend.proxy_protocol,
                status: vec![ROOT_STATUSES],
                ..Request::root(SocketAddr::new(ip, port), uses_tls(listener)?)
            };
            let probe = test_request(request, listener, client_address(listener, &self.local)?)?;
            matches!(probe.outcome.status(), Some(300..400)).then_some(probe)
        })?;
        Some(Probe { replaced: Some(Box::new(rejected.clone())), ..redirect })
    }

    /// The best form of `request` on one listener.
    fn try_probe(&self, request: &Request, listener: &Listener) -> Option<Probe> {
        let mut variants = request.variants(listener);
        let Some(address) = client_address(listener, &self.local) else {
            // No default server, login or access rule changes the response to a malformed request.
            let named = variants.into_iter().min_by_key(|it| it.host.is_none())?;
            return may_speak_http(listener)
                .then(|| Probe::of(listener, named.malformed(), Outcome::Untested));
        };

        // HAProxy's default backend is the main site. Among the requests for one site, a name is best, because adding a
        // site can change the default server, but not the server that a name selects.
        variants.sort_by_key(|request| {
            let host = request.host.as_deref();
            let is_secondary = |site: &Site| site.is_secondary && Some(&*site.name) == host;
            (
                listener.frontend.sites.iter().any(is_secondary),
                host.is_none_or(|it| it == "localhost"),
            )
        });

        let mut results: Vec<Probe> = Vec::new();
        for request in self.in_time(variants) {
            let has_content = results.iter().any(|probe| probe.outcome <= Outcome::LocalContent);
            if has_content && request.is_forwarded(listener) == Some(false) {
                continue;
            }

            let Some(probe) = test_request(request, listener, address) else { continue };
            if probe.outcome <= Outcome::Passes {
                return Some(probe);
            }
            results.push(probe);
        }

        results.into_iter().min_by_key(|probe| probe.outcome).or_else(|| {
            let malformed =
                may_speak_http(listener).then(|| request.clone().malformed().variants(listener))?;
            Some(Probe::of(listener, self.first_rejected(malformed, address)?, Outcome::Malformed))
        })
    }

    fn warn_about_probe(&mut self, chosen: Option<&Probe>) {
        let Some(probe) = chosen else {
            let ports = port_ranges(&self.ports().tcp).join(", ");
            return self.warn(&format!(
                "the probe was omitted, because it requires HTTP, and no request has passed on TCP {ports}. Failover \
                 does not need the probe, but no alarm will report a firewall or route that blocks the VIP (docs/checks.md)"
            ));
        };

        if probe.outcome == Outcome::Untested {
            self.warn(
                "the probe cannot be tested without the VIP. It sends a malformed request, so it does not test the \
                 backends; to test them, set a working URL and `host` in `probe.http` (docs/checks.md)",
            );
        }
    }
}

/// Sends `request` with the timeout that the daemon would use. Returns `None` if the request is unusable.
fn test_request(mut request: Request, listener: &Listener, address: SocketAddr) -> Option<Probe> {
    // This node may have clients. The daemon tries such a route on a standby, unless the user has chosen a page on it.
    let is_chosen_page = request.target(None)?.path() != "/";
    match route_of(&request, listener) {
        Some(Route::Upgrade) if is_chosen_page => {}
        Some(route) if !route.tolerates_get() => return None,
        Some(_) | None => {}
    }

    let strict = Request { status: vec![200..=299], ..request.clone() };
    let send = |timeout| (timeout, strict.send_within(timeout, address, None).map(drop));
    let (timeout, result) = match send(VipProbe::DEFAULT_TIMEOUT) {
        (_, Err(Failure::Timeout(_))) => send(LONG_TIMEOUT),
        answered => answered,
    };

    let outcome = Outcome::of(&result, &request, listener)?;
    if let Err(Failure::Status(status @ 400..500)) = result
        && request.status.is_empty()
    {
        request.status = vec![DEFAULT_STATUSES, status..=status];
    } else if let Outcome::BackendError(status) = outcome {
        // The daemon does not warn about a status that is listed singly.
        request.status.push(status..=status);
    }
    Some(Probe { timeout, ..Probe::of(listener, request, outcome) })
}

/// Whether the listener's clients use HTTPS or HTTP; `None` if they probably use neither.
fn uses_tls(listener: &Listener) -> Option<bool> {
    match listener.address.port() {
        _ if listener.frontend.protocol == Protocol::Http => Some(listener.frontend.tls),
        port if HTTPS_PORTS.contains(&port) => Some(true),
        port => HTTP_PORTS.contains(&port).then_some(listener.frontend.tls),
    }
}
