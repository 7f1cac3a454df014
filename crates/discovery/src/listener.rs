//! A listening socket, and what the configuration specifies for its connections.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;

use crate::{Route, Routes, TlsServer};

/// The name of the HAProxy frontend, or of the nginx server, that an operator adds for vipward's health checks.
pub const HEALTH_LISTENER: &str = "vipward-health";
/// The port on which a listener of an unknown kind is tested for TLS.
pub const HTTPS_PORT: u16 = 443;

/// An open socket of the load balancer.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Listener {
    /// The bound address, which may be a wildcard.
    pub address: SocketAddr,
    /// How the load balancer treats the socket's clients.
    pub frontend: Frontend,
}

impl Listener {
    /// Whether the socket receives the traffic for `ip`.
    #[must_use]
    pub fn accepts(&self, ip: IpAddr) -> bool {
        let own = self.address.ip();
        let has_family = own.is_ipv4() == ip.is_ipv4() || own.is_ipv6() && !self.frontend.ipv6_only;
        own == ip || own.is_unspecified() && has_family
    }

    /// Where a check can reach the socket. Only a loopback address is the same on every node, with or without the VIP.
    #[must_use]
    pub fn loopback_address(&self) -> Option<SocketAddr> {
        let candidates =
            [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into(), self.address.ip()];
        let ip = candidates.into_iter().find(|ip| ip.is_loopback() && self.accepts(*ip))?;
        Some(SocketAddr::new(ip, self.address.port()))
    }

    /// Whether this is a TCP socket.
    #[must_use]
    pub fn is_tcp(&self) -> bool {
        self.frontend.protocol != Protocol::Udp
    }
}

/// The settings of a listener.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Frontend {
    /// The protocol that the load balancer itself interprets.
    pub protocol: Protocol,
    /// The clients for which the listener is intended.
    pub purpose: Purpose,
    /// Whether the load balancer terminates TLS.
    pub tls: bool,
    /// Whether connections must start with a PROXY protocol header.
    pub proxy_protocol: bool,
    /// Whether an IPv6 wildcard excludes IPv4.
    pub ipv6_only: bool,
    /// The servers, in the order of the configuration.
    pub sites: Vec<Site>,
    /// All certificates and server names, if the listener terminates TLS.
    pub tls_servers: Vec<TlsServer>,
    /// Whether the listener is named [`HEALTH_LISTENER`].
    pub is_health_listener: bool,
    /// The routes of nginx for a request without a known server name.
    pub default_routes: Option<Routes>,
    /// Whether a listener without routes has any backend.
    pub has_backend: bool,
    /// The names of the pools to which any route leads.
    pub pools: BTreeSet<String>,
    /// The pool of HAProxy's clients that match no rule.
    pub default_pool: Option<String>,
    /// Whether HAProxy answers any requests from a cache.
    pub has_cache: bool,
    /// Whether HAProxy has no backend for a request that matches no rule, and responds with status 503.
    pub lacks_default_backend: bool,
    /// HAProxy's `maxconn`, if this frontend can be full while others still accept connections.
    pub connection_limit: Option<u64>,
    /// Whether every connection counts towards a limit for its client, even one without a valid request.
    pub counts_connections: bool,
    /// Whether valid requests count towards a limit for their client.
    pub counts_requests: bool,
    /// Whether HAProxy may reject a client because of what a stick table has recorded about it.
    pub limits_clients: bool,
    /// Whether a rule may answer a request for a backend with a client error, as a login or an access list does.
    pub may_intercept: bool,
}

impl Frontend {
    /// Whether nginx or HAProxy may treat a client differently because of its earlier requests.
    #[must_use]
    pub fn has_limits(&self) -> bool {
        self.limits_clients || self.counts_requests
    }

    /// The route of a request to `site`, or to the default server. An access rule may still intercept the request.
    #[must_use]
    pub fn route(&self, site: Option<&Site>, path: &str) -> Route {
        match site.map_or(&self.default_routes, |site| &site.routes) {
            Some(routes) => routes.of(path),
            None if self.has_backend => Route::Backend,
            None => Route::Local,
        }
    }

    /// The server with exactly this name.
    #[must_use]
    pub fn site(&self, host: &str) -> Option<&Site> {
        self.sites.iter().find(|site| site.name.eq_ignore_ascii_case(host))
    }

    /// The route of a request with this Host header. `None` for an unknown name, which a wildcard of any server may match.
    #[must_use]
    pub fn route_by_host(&self, host: &str, path: &str) -> Option<Route> {
        let site = self.site(host);
        let has_one_server = self.sites.iter().all(|site| site.routes == self.default_routes);
        let is_address = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();

        (site.is_some() || has_one_server || is_address).then(|| self.route(site, path))
    }

    /// The pool that probably receives a request with this Host header.
    #[must_use]
    pub fn pool_of(&self, host: &str, path: &str) -> Option<&str> {
        match self.site(host).map_or(&self.default_routes, |site| &site.routes) {
            Some(routes) => routes.pool(path),
            None => self.default_pool.as_deref(),
        }
    }

    /// Whether any server passes any request to a backend.
    #[must_use]
    pub fn has_any_backend(&self) -> bool {
        let mut routes =
            self.sites.iter().flat_map(|site| &site.routes).chain(&self.default_routes);
        self.has_backend || routes.any(Routes::has_backend)
    }

    /// Whether `site`, or the default server, passes a request for `/` to a backend.
    #[must_use]
    pub fn forwards(&self, site: Option<&Site>) -> bool {
        !matches!(self.route(site, "/"), Route::Local | Route::Redirect)
    }

    /// Whether any server passes a request for `/` to a backend.
    #[must_use]
    pub fn forwards_any_site(&self) -> bool {
        self.forwards(None) || self.sites.iter().any(|site| self.forwards(Some(site)))
    }
}

/// The protocol that the load balancer interprets on a listener.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub enum Protocol {
    /// HTTP, with or without TLS.
    Http,
    /// TCP, on a socket that the readable configuration does not declare.
    #[default]
    Unknown,
    /// TCP that is passed to the backends, or a mail protocol.
    Tcp,
    /// UDP, including QUIC.
    Udp,
}

/// The clients for which a listener is intended.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub enum Purpose {
    /// The service's clients.
    #[default]
    Service,
    /// Administrators and monitoring: statistics, a health endpoint or the runtime API.
    Status,
    /// The other load balancers, which replicate HAProxy's stick tables.
    Peers,
}

/// A virtual server.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Site {
    /// A valid DNS name that selects the server.
    pub name: String,
    /// The certificate as the configuration names it, if the server has its own.
    pub certificate: Option<String>,
    /// The server's routes, which are known only for nginx.
    pub routes: Option<Routes>,
    /// Whether HAProxy has a default backend, and a rule gives this name a different one.
    pub is_secondary: bool,
}

impl Site {
    /// Returns `None` for a regular expression or a placeholder. A leading wildcard is replaced with `www`.
    pub(crate) fn new(name: &str, certificate: Option<&str>) -> Option<Self> {
        let name = match name.trim_start_matches('*').strip_prefix('.') {
            Some(domain) => format!("www.{domain}"),
            None => name.to_owned(),
        };

        let is_label = |label: &str| {
            (1..64).contains(&label.len())
                && !label.starts_with('-')
                && label.chars().all(|it| it.is_ascii_alphanumeric() || it == '-')
        };
        (name.len() < 254 && name.split('.').all(is_label)).then(|| Self {
            name,
            certificate: certificate.map(str::to_owned),
            routes: None,
            is_secondary: false,
        })
    }
}

/// A `listen` or `bind` directive.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Declared {
    /// `None` for a host name, which is not resolved.
    pub(crate) ip: Option<IpAddr>,
    pub(crate) ports: RangeInclusive<u16>,
    pub(crate) frontend: Frontend,
    /// Whether the directive has nginx's `default_server`.
    pub(crate) is_default: bool,
}

impl Declared {
    /// Parses a host, which may be empty, and a port or a range of ports.
    pub(crate) fn new(host: &str, ports: &str, frontend: Frontend) -> Option<Self> {
        let ip = match host.trim_matches(['[', ']']) {
            "" | "*" => Some(IpAddr::from([0; 4])),
            host => host.parse().ok(),
        };
        let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
        Some(Self {
            ip,
            ports: first.parse().ok()?..=last.parse().ok()?,
            frontend,
            is_default: false,
        })
    }
}
