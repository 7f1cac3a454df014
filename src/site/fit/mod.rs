//! Derives settings from the load balancer on this node, and tests them before `init` or `import` writes them.
//!
//! ```text
//!  Discovery ──> Subject ──┬──> checks, probe, comparative: requests that have passed
//!                          └──> files: [consistency]
//! ```

mod checks;
mod choice;
mod comparative;
mod files;
mod node_lines;
mod node_variables;
mod probe;
mod request;
mod route;
mod summary;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::time::Duration;

pub(crate) use checks::CheckTable;
pub(crate) use choice::{PUBLIC_PORTS, choose, second_program, trace_published_ports};
pub(crate) use files::access_warning;
pub(crate) use probe::Probe;
pub(crate) use route::{is_cached, review_checks};
pub(crate) use summary::{headline, incomplete, second_program_warning, why_unknown};
use vipward_config::Config;
use vipward_core::{NodeId, Timestamp};
use vipward_discovery::{Balancer, Frontend, Listener, Protocol, Proxy, Purpose};
use vipward_sys::clock;
use vipward_sys::terminal::printable;

use crate::blocking::block_on;
use crate::site::{Ports, local_addresses};

/// After this time, no further variants of a failing request are tried.
const TIME_LIMIT: Duration = Duration::from_secs(30);

/// The load balancer for which settings are chosen.
pub(crate) struct Subject<'a> {
    proxy: Proxy,
    /// `None` if only a port is known.
    balancer: Option<&'a Balancer>,
    /// The listeners, the most representative one first.
    listeners: Vec<Listener>,
    /// The addresses at which the VIPs' clients arrive.
    destinations: Vec<IpAddr>,
    /// This host's addresses.
    local: Vec<IpAddr>,
    deadline: Timestamp,
    /// The ports on which a certificate has been seen.
    monitored_tls_ports: BTreeSet<u16>,
    pub(crate) warnings: Vec<String>,
    /// Whether the caller will let the service read the compared files, so that the operator does not have to.
    pub(crate) grants_access: bool,
}

impl<'a> Subject<'a> {
    /// A discovered load balancer. `port` is the service's main port, if the user has named one.
    pub(crate) fn discovered(
        balancer: &'a Balancer,
        destinations: Vec<IpAddr>,
        port: Option<u16>,
    ) -> Self {
        let mut listeners = balancer.listeners.clone();
        listeners.sort_by_key(|it| {
            let (own, frontend) = (it.address.port(), &it.frontend);
            let has_clients = destinations.iter().any(|ip| it.accepts(*ip));
            (
                Some(own) != port,
                !has_clients,
                frontend.purpose,
                frontend.protocol,
                ![80, 443].contains(&own),
            )
        });

        let mut subject =
            Self { balancer: Some(balancer), ..Self::new(balancer.proxy, listeners, destinations) };
        subject.warnings.extend(incomplete(balancer));
        subject.warn_about_missing_listeners(port);
        subject
    }

    /// A second program on the VIP. The daemon does not examine it, and relies on the written checks.
    pub(crate) fn second(balancer: &'a Balancer, destinations: Vec<IpAddr>) -> Self {
        Self { balancer: None, ..Self::discovered(balancer, destinations, None) }
    }

    /// A load balancer of which only a loopback address is known.
    pub(crate) fn behind(proxy: Proxy, mut address: SocketAddr, destinations: Vec<IpAddr>) -> Self {
        if TcpStream::connect_timeout(&address, request::TIMEOUT).is_err() {
            return Self::new(proxy, Vec::new(), destinations);
        }

        address.set_ip(if address.is_ipv4() {
            Ipv4Addr::UNSPECIFIED.into()
        } else {
            Ipv6Addr::UNSPECIFIED.into()
        });
        let frontend = Frontend { ipv6_only: true, ..Frontend::default() };
        Self::new(proxy, vec![Listener { address, frontend }], destinations)
    }

    fn new(proxy: Proxy, listeners: Vec<Listener>, destinations: Vec<IpAddr>) -> Self {
        let local = block_on(local_addresses()).unwrap_or_default();
        let deadline = clock::now() + TIME_LIMIT;
        Self {
            proxy,
            balancer: None,
            listeners,
            destinations,
            local,
            deadline,
            monitored_tls_ports: BTreeSet::new(),
            warnings: Vec::new(),
            grants_access: false,
        }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.balancer.is_some() || !self.listeners.is_empty()
    }

    pub(crate) fn ports(&self) -> Ports {
        Ports::of(&self.listeners, &self.destinations)
    }

    /// The TCP listeners that serve the clients of a VIP.
    fn services(&self) -> impl Iterator<Item = &Listener> {
        let services = self
            .listeners
            .iter()
            .filter(|it| it.is_tcp() && it.frontend.purpose == Purpose::Service);
        services.filter(|it| self.destinations.iter().any(|ip| it.accepts(*ip)))
    }

    fn warn(&mut self, message: &str) {
        self.warnings.push(printable(message));
    }

    fn warn_about_missing_listeners(&mut self, port: Option<u16>) {
        for ip in self.destinations.clone() {
            let Ports { tcp, udp, .. } = Ports::of(&self.listeners, &[ip]);
            if port.map_or(!tcp.is_empty() || !udp.is_empty(), |port| tcp.contains(&port)) {
                continue;
            }

            let port = port
                .or(self
                    .listeners
                    .iter()
                    .find(|it| it.frontend.purpose == Purpose::Service)
                    .map(|it| it.address.port()))
                .unwrap_or(80);
            let line = match (self.proxy, ip) {
                (Proxy::Nginx, IpAddr::V4(_)) => format!("listen {port};"),
                (Proxy::Nginx, IpAddr::V6(_)) => format!("listen [::]:{port};"),
                (Proxy::Haproxy, IpAddr::V4(_)) => format!("bind :{port}"),
                (Proxy::Haproxy, IpAddr::V6(_)) => format!("bind :::{port} v6only"),
            };

            let (program, address) = (self.proxy.name(), SocketAddr::new(ip, port));
            self.warn(&format!("{program} is not listening on {address}, so the VIP's clients would be refused; add `{line}`"));
        }
    }
}

/// The load balancer of `config` that has one of this machine's addresses.
pub(crate) fn local_node(config: &Config) -> Option<NodeId> {
    let local = block_on(local_addresses()).ok()?;
    let mut balancers = (0..).map(NodeId).zip(&config.nodes).filter(|(_, it)| !it.witness);
    balancers
        .find(|(_, it)| it.links.iter().any(|link| local.contains(&link.ip())))
        .map(|(id, _)| id)
}

/// Whether the load balancer may answer HTTP requests itself, instead of passing them on.
fn may_speak_http(listener: &Listener) -> bool {
    matches!(listener.frontend.protocol, Protocol::Http | Protocol::Unknown)
}
