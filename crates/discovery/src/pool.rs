//! A group of interchangeable backends.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

/// The limit on the servers that are kept for one pool.
const MAX_SERVERS: usize = 64;
/// How the address of a Unix socket begins in nginx or HAProxy.
const UNIX_PREFIXES: [&str; 4] = ["unix:", "unix@", "abns", "/"];

/// The pools by their names: nginx's upstreams and the addresses in its `_pass` directives, or HAProxy's backends.
pub type Pools = BTreeMap<String, Pool>;

/// The servers of one pool, including backup servers.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Pool {
    /// The servers that a handshake from this host tests faithfully.
    pub servers: Vec<SocketAddr>,
    /// Whether there are further servers, such as those with a DNS name, a Unix socket or a special source address.
    pub has_untestable_server: bool,
    /// Whether the kernel's counters do not show which client's traffic a server gets, because it has a Unix socket, or
    /// clients share its connections.
    pub hides_traffic: bool,
}

impl Pool {
    /// Adds a server by its `address` in the configuration. `default_port` applies if that has none.
    pub(crate) fn add(&mut self, address: &str, default_port: Option<u16>) {
        self.hides_traffic |= UNIX_PREFIXES.iter().any(|prefix| address.starts_with(prefix));

        let with_default_port = || {
            Some(SocketAddr::new(
                address.trim_matches(['[', ']']).parse::<IpAddr>().ok()?,
                default_port?,
            ))
        };
        let server = address.parse::<SocketAddr>().ok().or_else(with_default_port);

        match server.filter(|server| !server.ip().is_unspecified() && server.port() != 0) {
            Some(server) if self.servers.len() < MAX_SERVERS => self.servers.push(server),
            Some(_) | None => self.has_untestable_server = true,
        }
    }

    pub(crate) fn untestable(&self) -> Self {
        Self { servers: Vec::new(), has_untestable_server: true, ..*self }
    }
}
