//! Chooses health checks that pass on the running load balancer.
//!
//! The kernel accepts TCP connections for a frozen process, and an ordinary request would test the backends, which a
//! failover cannot repair. The default check therefore sends a malformed request, which the load balancer rejects itself.

use std::net::{IpAddr, SocketAddr};

use tokio::time::timeout;
use vipward_config::CheckKind;
use vipward_discovery::{Balancer, HEALTH_LISTENER, Listener, Protocol, Proxy, Purpose};
use vipward_sys::clock;
use vipward_sys::http::HttpTarget;
use vipward_sys::quoting::toml_string;
use vipward_sys::socket::knock;

use super::request::{Request, TIMEOUT};
use super::{Subject, may_speak_http};
use crate::blocking::block_on;
use crate::site::certificates;

const FATAL: &str = "fatal = true";
/// The smallest effect that a check can have.
const REPORTING: &str = "weight = 1";
const MAX_CERTIFICATE_CHECKS: usize = 8;
/// The first port that is suggested for a health listener. SELinux lets both programs bind 10001 to 10010.
const HEALTH_PORT: u16 = 10001;

/// One `[[checks]]` table.
#[derive(Clone, Debug)]
pub(crate) struct CheckTable {
    pub(crate) name: String,
    /// What the check tests, for a summary.
    target: String,
    keys: String,
}

impl CheckTable {
    /// The check of the process `name`. If the bridge serves all clients during a restart, it can tolerate a longer one.
    pub(crate) fn process(proxy: Proxy, name: &str, is_bridged: bool) -> Self {
        let grace = if is_bridged { "auto" } else { "500ms" };
        let keys = format!("process = {}\ngrace = \"{grace}\"\n{FATAL}", toml_string(name));
        Self { name: format!("{}-process", proxy.name()), target: name.to_owned(), keys }
    }

    /// The check that lets the bridge take over from a hung nginx within a fraction of a second.
    pub(crate) fn accept_queue(ports: &[u16]) -> Self {
        let keys = format!("accept_queue = {ports:?}\n{FATAL}");
        Self { name: "nginx-queue".into(), target: "the accept queues".into(), keys }
    }

    /// The check of a load balancer that cannot be tested. TLS is often passed through, so only two ports imply HTTP.
    pub(crate) fn assumed(proxy: Proxy, address: SocketAddr, url: Option<&str>) -> Self {
        match (url, address.port()) {
            (Some(url), _) => Self {
                name: "health".into(),
                target: url.into(),
                keys: format!("http = {}\n{FATAL}", toml_string(url)),
            },
            (None, 80 | 8080) => Self::http(
                port_check_name(proxy),
                &Request::root(address, false).malformed(),
                FATAL,
            ),
            (None, _) => Self::tcp(proxy, address),
        }
    }

    /// What the check tests.
    pub(crate) fn target(&self) -> &str {
        &self.target
    }

    pub(crate) fn to_toml(&self) -> String {
        format!("[[checks]]\nname = {}\n{}", toml_string(&self.name), self.keys)
    }

    pub(super) fn http(name: String, request: &Request, effect: &str) -> Self {
        let comment = match request.is_malformed {
            true => {
                "# The load balancer rejects this malformed request itself, so the check does not depend on a backend.\n"
            }
            false => "",
        };
        Self {
            name,
            target: request.describe(),
            keys: format!("{comment}http = {}\n{effect}", request.to_toml()),
        }
    }

    fn tcp(proxy: Proxy, address: SocketAddr) -> Self {
        let target = format!("a connection to {address}, which cannot detect a frozen process");
        Self { name: port_check_name(proxy), target, keys: format!("tcp = \"{address}\"\n{FATAL}") }
    }
}

fn port_check_name(proxy: Proxy) -> String {
    format!("{}-port", proxy.name())
}

/// A test of whether the load balancer responds, which has passed.
enum PortTest {
    Request(Request),
    Handshake(SocketAddr),
}

impl Subject<'_> {
    /// The check that the load balancer responds. Warns unless that check can safely fail a frozen process over.
    pub(crate) fn port_check(&mut self) -> Option<CheckTable> {
        Some(match self.port_test()? {
            PortTest::Request(request) => {
                CheckTable::http(port_check_name(self.proxy), &request, FATAL)
            }
            PortTest::Handshake(address) => CheckTable::tcp(self.proxy, address),
        })
    }

    /// The same check, for the daemon to supply.
    pub(crate) fn port_check_kind(&mut self) -> Option<CheckKind> {
        Some(match self.port_test()? {
            PortTest::Request(request) => CheckKind::Http { url: request.target(None)? },
            PortTest::Handshake(addr) => CheckKind::Tcp { addr },
        })
    }

    fn port_test(&mut self) -> Option<PortTest> {
        let is_uncounted = |it: &&Listener| !it.frontend.counts_connections;
        let is_unlimited = |it: &&Listener| {
            // A status listener inherits `maxconn` from the defaults, but clients cannot fill it.
            it.frontend.connection_limit.is_none() || it.frontend.purpose == Purpose::Status
        };

        // The daemon tolerates a full frontend, but a response is better evidence.
        let mut listeners: Vec<_> = self.listeners.iter().filter(is_uncounted).collect();
        listeners.sort_by_key(|it| !is_unlimited(it));
        if let Some(request) = listeners.into_iter().find_map(|it| self.rejected_request(it)) {
            return Some(PortTest::Request(request));
        }

        self.warnings.push(format!(
            "the checks detect that {} has exited, but not that it is frozen or stopping, because {}. {}",
            self.proxy.name(),
            self.obstacle(),
            self.health_listener()
        ));

        // A handshake detects a closed listener while a process lingers. The load balancer never accepts it.
        let address = self.services().filter(is_unlimited).find_map(Listener::loopback_address)?;
        let handshake = block_on(async { timeout(TIMEOUT, knock(address)).await });
        matches!(handshake, Ok(Ok(Ok(())))).then_some(PortTest::Handshake(address))
    }

    /// The check of the user's own URL. Fails if the load balancer rejects every form of the request.
    pub(crate) fn health_check(&mut self, url: &str) -> Result<CheckTable, String> {
        let target = url.parse::<HttpTarget>().map_err(|error| format!("--health-url: {error}"))?;
        let request = Request { url: url.to_owned(), ..Request::default() };
        let table = |request: &Request| CheckTable::http("health".into(), request, FATAL);

        let ip = target.server_name().replace("localhost", "127.0.0.1").parse().ok();
        let Some(ip) = ip.filter(|ip: &IpAddr| ip.is_loopback() || self.local.contains(ip)) else {
            self.warn(&format!("--health-url {url} was not tested, because it does not name an address of this machine"));
            return Ok(table(&request));
        };

        let address = SocketAddr::new(ip, target.port());
        let Err(why) = request.send(address, None) else { return Ok(table(&request)) };

        // A different service may be started later.
        let mut on_port =
            self.listeners.iter().filter(|it| it.is_tcp() && it.address.port() == address.port());
        let Some(listener) = on_port.next() else {
            self.warn(&format!("--health-url {url} fails ({why}), and a node takes the VIP only after that check has passed"));
            return Ok(table(&request));
        };

        let adapted =
            self.in_time(request.variants(listener)).find(|it| it.send(address, None).is_ok());
        adapted.map(|it| table(&it)).ok_or_else(|| {
            let path = target.path().split('?').next().unwrap_or_default();
            let line = match (self.proxy, listener.accepts(ip)) {
                (Proxy::Nginx, true) => format!("location = {path} {{ return 200; }}"),
                (Proxy::Nginx, false) => format!("listen {address};"),
                (Proxy::Haproxy, true) => format!("monitor-uri {path}"),
                (Proxy::Haproxy, false) => format!("bind {address}"),
            };

            format!(
                "nothing was written, because --health-url {url} fails ({why}); omit the option, or add `{line}` where {} \
                 listens on {}",
                self.proxy.name(), listener.address
            )
        })
    }

    /// Checks that report the expiry of HTTPS certificates. They are not fatal, because sites come and go. The daemon
    /// monitors the remaining certificates without a check. The listeners that count connections share one check,
    /// because each would need a connection now, and delay `vipward wait` after every restart.
    pub(crate) fn certificate_checks(&mut self) -> Vec<CheckTable> {
        let (mut checks, mut has_counted) = (Vec::new(), false);
        for listener in certificates::listeners(&self.listeners) {
            if listener.frontend.counts_connections && std::mem::replace(&mut has_counted, true) {
                continue;
            }

            let has_room = checks.len() < MAX_CERTIFICATE_CHECKS;
            let Some(request) = has_room.then(|| self.named_request(&listener)).flatten() else {
                continue;
            };

            let number =
                if checks.is_empty() { String::new() } else { format!("-{}", checks.len() + 1) };
            let interval = if listener.frontend.counts_connections { "10m" } else { "10s" };
            let effect =
                format!("interval = \"{interval}\"\ntimeout = \"2s\"\nrise = 1\n{REPORTING}");
            checks.push(CheckTable::http(
                format!("{}-certificate{number}", self.proxy.name()),
                &request,
                &effect,
            ));
        }

        let survey = block_on(certificates::survey_listeners(&self.listeners, &self.destinations))
            .unwrap_or_default();
        self.warnings.extend(survey.expiring.into_iter().chain(survey.unmonitored));
        self.monitored_tls_ports = survey.ports;

        if self.monitored_tls_ports.is_empty()
            && self.listeners.iter().all(|it| !it.is_tcp() || !it.frontend.tls)
            && self.balancer.is_some_and(|it| !it.files.certificates.is_empty())
        {
            self.warn("the configuration names certificates that no TCP listener presents, so their expiry is not monitored (docs/certificates.md)");
        }

        checks
    }

    /// A malformed HTTPS request that passes, preferably with a server name, which selects the certificate.
    fn named_request(&self, listener: &Listener) -> Option<Request> {
        let address = listener.loopback_address().filter(|_| may_speak_http(listener))?;
        let mut variants = Request::root(address, true).malformed().variants(listener);
        variants.rotate_left(1);
        if listener.frontend.counts_connections {
            variants.truncate(1);
        }
        self.first_rejected(variants, address)
    }

    /// A malformed request that the load balancer itself answers on this listener.
    fn rejected_request(&self, listener: &Listener) -> Option<Request> {
        let address = listener.loopback_address().filter(|_| may_speak_http(listener))?;
        let request = |tls| Request::root(address, tls).malformed();
        let requests = match listener.frontend.protocol == Protocol::Http {
            true => request(listener.frontend.tls).variants(listener),
            // nginx also rejects plain HTTP on a TLS port, so TLS comes first.
            false => vec![request(true), request(false)],
        };

        // The built-in error page shows that the response is not a backend's, as nginx's `error_page` can be.
        let page = match (self.proxy, listener.frontend.protocol) {
            (Proxy::Haproxy, Protocol::Http) => return self.first_rejected(requests, address),
            (Proxy::Haproxy, _) => "Your browser sent an invalid request",
            (Proxy::Nginx, _) => "<hr><center>",
        };
        self.in_time(requests).find(|it| it.send(address, Some(page)).is_ok())
    }

    /// The first malformed request that the load balancer rejects. A custom error page may change the status.
    /// A server error shows that the page needs a backend.
    pub(super) fn first_rejected(
        &self,
        requests: Vec<Request>,
        address: SocketAddr,
    ) -> Option<Request> {
        self.in_time(requests)
            .find(|request| matches!(request.send_within(TIMEOUT, address, None), Ok(300..500)))
    }

    pub(super) fn in_time(&self, requests: Vec<Request>) -> impl Iterator<Item = Request> {
        requests.into_iter().take_while(|_| clock::now() < self.deadline)
    }

    /// Why the main listener does not suit a fatal HTTP check.
    fn obstacle(&self) -> String {
        let Some(listener) = self.listeners.iter().find(|it| it.is_tcp()) else {
            return "it has no TCP listener".to_owned();
        };
        let address = listener.address;

        if listener.loopback_address().is_none() {
            format!("a check cannot reach its listener {address} on every node")
        } else if listener.frontend.counts_connections {
            format!("a check of {address} would count towards its limits for each client")
        } else if !may_speak_http(listener) {
            format!("its listener {address} passes every connection to a backend")
        } else {
            format!(
                "it does not reject a malformed HTTP request with its built-in error page on {address}"
            )
        }
    }

    fn health_listener(&self) -> String {
        let is_free = |port: &u16| self.listeners.iter().all(|it| it.address.port() != *port);
        let address =
            format!("127.0.0.1:{}", (HEALTH_PORT..=u16::MAX).find(is_free).unwrap_or(HEALTH_PORT));

        let server = format!(
            "server {{ listen {address}; server_name {HEALTH_LISTENER}; access_log off; return 200; }}"
        );
        let listener = match self.proxy {
            Proxy::Nginx if self.listeners.iter().any(may_speak_http) => {
                format!("nginx's `http` block:\n  {server}")
            }
            Proxy::Nginx => format!(
                "nginx, inside the `http` block if there is one already:\n  http {{\n    {server}\n  }}"
            ),
            Proxy::Haproxy => format!(
                "HAProxy:\n  frontend {HEALTH_LISTENER}\n    mode http\n    bind {address}\n    monitor-uri /"
            ),
        };

        if self.balancer.is_some_and(Balancer::has_own_network) {
            return "Publish an HTTP port of the container on 127.0.0.1, and name it in --health-url".to_owned();
        }

        let next = match self.balancer {
            Some(_) => "and reload it. The process check then tests the listener, with no change to vipward.toml".to_owned(),
            None => format!(
                "and this check to vipward.toml on every node:\n  [[checks]]\n  name = \"health\"\n  \
                 http = \"http://{address}/\"\n  {FATAL}"
            ),
        };
        format!("On each load balancer, add this listener to {listener}\n{next}")
    }
}
