//! A group of interchangeable backends.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

/// The limit on the servers that are kept for one pool.
const MAX_SERVERS: usize = 64;

/// The pools by their names: nginx's upstreams and the addresses in its `_pass` directives, or HAProxy's backends.
pub type Pools = BTreeMap<String, Pool>;

/// The servers of one pool, including backup servers.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Pool {
    /// The servers that a handshake from this host tests faithfully.
    pub servers: Vec<SocketAddr>,
    /// The host name and port of each server that has no fixed address.
    pub named_servers: Vec<(String, u16)>,
    /// Whether there are further servers, such as those with a variable, a Unix socket or a special source address.
    pub has_untestable_server: bool,
}

impl Pool {
    /// Adds a server by its `address` in the configuration. `default_port` applies if that has none.
    pub(crate) fn add(&mut self, address: &str, default_port: Option<u16>) {
        let with_default_port = || {
            Some(SocketAddr::new(
                address.trim_matches(['[', ']']).parse::<IpAddr>().ok()?,
                default_port?,
            ))
        };
        let server = address.parse::<SocketAddr>().ok().or_else(with_default_port);

        let has_room = self.servers.len() + self.named_servers.len() < MAX_SERVERS;
        match (server, named_server(address, default_port)) {
            (Some(server), _)
                if has_room && !server.ip().is_unspecified() && server.port() != 0 =>
            {
                self.servers.push(server);
            }
            (None, Some(named)) if has_room => self.named_servers.push(named),
            (Some(_) | None, _) => self.has_untestable_server = true,
        }
    }

    /// Whether a handshake can test any of the servers.
    #[must_use]
    pub fn has_testable_server(&self) -> bool {
        !self.servers.is_empty() || !self.named_servers.is_empty()
    }

    pub(crate) fn untestable() -> Self {
        Self { has_untestable_server: true, ..Self::default() }
    }
}

/// The host name and port in `address`, unless it has any other syntax.
fn named_server(address: &str, default_port: Option<u16>) -> Option<(String, u16)> {
    let (host, port) = match address.split_once(':') {
        Some((host, port)) if port.bytes().all(|it| it.is_ascii_digit()) => {
            (host, port.parse().ok()?)
        }
        Some(_) => return None,
        None => (address, default_port?),
    };

    let is_name =
        !host.is_empty() && host.chars().all(|it| it.is_ascii_alphanumeric() || ".-_".contains(it));
    (is_name && port != 0).then(|| (host.to_owned(), port))
}
