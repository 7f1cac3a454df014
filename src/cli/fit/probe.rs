//! Chooses a request for the VIP probe that passes on the running load balancer.

use std::net::{IpAddr, SocketAddr};

use vipward_discovery::{Listener, Protocol};
use vipward_sys::http::HttpTarget;

use super::request::{Failure, Request};
use super::{Subject, client_address, may_speak_http};

/// The ports on which the backends of a TCP listener usually serve HTTP and HTTPS.
const HTTP_PORTS: [u16; 2] = [80, 8080];
const HTTPS_PORTS: [u16; 3] = [443, 6443, 8443];

/// The `probe` keys of a group.
#[derive(Clone, Debug)]
pub(in crate::cli) struct Probe {
    pub(super) request: Request,
    pub(in crate::cli) port: u16,
    /// Whether the load balancer limits the request rate of each client.
    is_rate_limited: bool,
}

impl Probe {
    /// The probe of `target`, without a test.
    pub(in crate::cli) fn assumed(target: &HttpTarget) -> Self {
        // A certificate rarely names an IP address.
        let insecure = target.is_https() && target.server_name().parse::<IpAddr>().is_ok();
        let request = Request { url: target.to_string(), insecure, ..Request::default() };
        Self { request, port: target.port(), is_rate_limited: false }
    }

    pub(in crate::cli) fn to_toml(&self) -> String {
        let interval = if self.is_rate_limited { "\nprobe.interval = \"5s\"" } else { "" };
        format!("probe.http = {}{interval}", self.request.to_toml())
    }
}

/// What the responses of a listener show, the best outcome first.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
enum Outcome {
    Passes,
    /// A client error, such as a demand for a login, also proves that the VIP works.
    ClientError,
    /// The request seems right, but the backends are failing.
    BackendsFail,
    /// Only a malformed request gets a response.
    Malformed,
    /// The listener is bound to a VIP that this node does not have.
    Untested,
}

impl Subject<'_> {
    /// The probe of `target`. If that is only `/` at an IP address, a different listener may replace its port and scheme.
    /// Returns `None`, with a warning, if the probe could never pass.
    pub(in crate::cli) fn probe(&mut self, target: &HttpTarget) -> Option<Probe> {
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

        let mut best: Option<(Outcome, Probe)> = None;
        for listener in same.into_iter().chain(others) {
            let (own, is_rate_limited) =
                (listener.address.port(), listener.frontend.counts_requests);
            let is_suitable = own == port
                && (listener.frontend.protocol != Protocol::Http
                    || listener.frontend.tls == target.is_https());
            let request = match bare_ip {
                _ if is_suitable => Some(wanted.request.clone()),
                Some(ip) => {
                    uses_tls(listener).map(|tls| Request::root(SocketAddr::new(ip, own), tls))
                }
                None => None,
            };

            let Some((outcome, request)) = request.and_then(|it| self.try_probe(&it, listener))
            else {
                continue;
            };
            if best.as_ref().is_none_or(|(best, _)| outcome < *best) {
                best = Some((outcome, Probe { request, port: own, is_rate_limited }));
            }
            if outcome <= Outcome::BackendsFail {
                break;
            }
        }

        self.warn_about_probe(target, best.as_ref());
        best.map(|(_, probe)| probe)
    }

    /// The best form of `request` on one listener.
    fn try_probe(&self, request: &Request, listener: &Listener) -> Option<(Outcome, Request)> {
        let variants = request.variants(listener);
        let Some(address) = client_address(listener, &self.local) else {
            // No default server, login or access rule changes the response to a malformed request.
            let named = variants.into_iter().min_by_key(|it| it.host.is_none())?;
            return may_speak_http(listener).then(|| (Outcome::Untested, named.malformed()));
        };

        let mut results = Vec::new();
        for request in self.in_time(variants) {
            match request.send(address, None) {
                Ok(()) => return Some((Outcome::Passes, request)),
                Err(Failure::Status(status @ 400..500)) => {
                    results.push((
                        Outcome::ClientError,
                        Request { status: vec![200, 301, 302, status], ..request },
                    ));
                }
                Err(Failure::Status(503)) if listener.frontend.lacks_default_backend => {}
                Err(Failure::Status(502..=504)) => results.push((Outcome::BackendsFail, request)),
                Err(Failure::Timeout) if may_speak_http(listener) => {
                    results.push((Outcome::BackendsFail, request))
                }
                Err(_) => {}
            }
        }

        // A site's own response says more than that of the default server.
        let best = results.into_iter().min_by_key(|(outcome, it)| (*outcome, it.host.is_none()));
        best.or_else(|| {
            let malformed =
                may_speak_http(listener).then(|| request.clone().malformed().variants(listener))?;
            Some((Outcome::Malformed, self.first_rejected(malformed, address)?))
        })
    }

    fn warn_about_probe(&mut self, target: &HttpTarget, chosen: Option<&(Outcome, Probe)>) {
        let Some((outcome, probe)) = chosen else {
            return self.warn(&format!(
                "the probe was omitted, because the request for {target} got no HTTP response; if the service uses HTTP, \
                 set the group's `probe.http` (docs/probe.md)"
            ));
        };

        let fix = "so it does not test the backends; to test them, set a working URL and `host` in `probe.http` (docs/probe.md)";
        let request = probe.request.describe();
        match outcome {
            Outcome::Passes | Outcome::ClientError => {}
            Outcome::BackendsFail => self.warn(&format!(
                "the probe of {request} is failing, apparently because of the backends, and will raise an alarm until they respond"
            )),
            Outcome::Malformed => self.warn(&format!("no ordinary request succeeded. The probe sends a malformed one, {fix}")),
            Outcome::Untested => self.warn(&format!("the probe cannot be tested without the VIP. It sends a malformed request, {fix}")),
        }

        if probe.is_rate_limited {
            self.warn("the load balancer limits the requests of each client, so each node probes only every 5 s; exempt the nodes from any stricter limit");
        }
    }
}

/// Whether the listener's clients use HTTPS or HTTP; `None` if they probably use neither.
fn uses_tls(listener: &Listener) -> Option<bool> {
    match listener.address.port() {
        _ if listener.frontend.protocol == Protocol::Http => Some(listener.frontend.tls),
        port if HTTPS_PORTS.contains(&port) => Some(true),
        port => HTTP_PORTS.contains(&port).then_some(listener.frontend.tls),
    }
}
