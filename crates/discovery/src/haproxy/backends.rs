//! Collects the servers of one HAProxy section, and the backends to which it passes clients.

use std::collections::BTreeSet;

use crate::Pool;

/// The options after which a handshake from this host no longer takes the same path as HAProxy's connections.
const DETOURS: [&str; 3] = ["source", "namespace", "socks4"];

/// A section inherits this from its `defaults`.
#[derive(Clone, Default)]
pub(super) struct Backends {
    servers: Pool,
    has_detour: bool,
    pub(super) default: Option<String>,
    /// The backends of `use_backend` rules.
    chosen: BTreeSet<String>,
}

impl Backends {
    pub(super) fn line(&mut self, words: &[&str]) {
        let has_detour = |options: &[&str]| options.iter().any(|option| DETOURS.contains(option));
        match words {
            ["server", _, _, options @ ..] if options.contains(&"disabled") => {}
            ["server", _, address, options @ ..] if !has_detour(options) => {
                self.servers.add(&socket_address(address), None);
            }
            ["server" | "server-template", ..] => self.servers.has_untestable_server = true,
            ["source", ..] => self.has_detour = true,
            ["default-server", options @ ..] => self.has_detour |= has_detour(options),
            ["default_backend", name, ..] => self.default = Some((*name).to_owned()),
            ["use_backend", name, ..] => drop(self.chosen.insert((*name).to_owned())),
            _ => {}
        }
    }

    /// The section's own pool, if it has servers.
    pub(super) fn pool(&self) -> Option<Pool> {
        let pool = if self.has_detour { Pool::untestable() } else { self.servers.clone() };
        (self.servers.has_testable_server() || self.servers.has_untestable_server).then_some(pool)
    }

    /// Whether a rule can choose the backend `name`. An expression, such as a map's result, can choose any.
    pub(super) fn may_choose(&self, name: &str) -> bool {
        self.default.as_deref() == Some(name)
            || self.chosen.contains(name)
            || self.chosen.iter().any(|chosen| chosen.contains('%'))
    }
}

/// HAProxy accepts a prefix for the address family, and an IPv6 address without brackets.
fn socket_address(address: &str) -> String {
    let address = address.trim_start_matches("ipv4@").trim_start_matches("ipv6@");
    match address.rsplit_once(':') {
        Some((host, port)) if host.contains(':') && !host.starts_with('[') => {
            format!("[{host}]:{port}")
        }
        Some(_) | None => address.to_owned(),
    }
}
