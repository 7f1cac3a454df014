//! Interprets the keywords of HAProxy that describe a listener, and ignores all others.

use std::collections::BTreeMap;

use super::backends::Backends;
use super::host_rules::HostRules;
use crate::listener::Declared;
use crate::{Frontend, HEALTH_LISTENER, Pools, Protocol, Purpose, Site, TlsServer};

/// The sections that inherit from `defaults`.
const PROXIES: [&str; 3] = ["frontend", "listen", "backend"];
const OTHER_SECTIONS: [&str; 16] = [
    "global",
    "defaults",
    "peers",
    "resolvers",
    "userlist",
    "mailers",
    "cache",
    "program",
    "ring",
    "http-errors",
    "fcgi-app",
    "log-forward",
    "crt-store",
    "acme",
    "traces",
    "log-profile",
];
const MAX_NAMES: usize = 16;
/// Parts of the names of the samples that read a client's counters, such as `src_conn_rate`.
const COUNTERS: [&str; 4] = ["_rate", "_cnt", "_cur", "_gpc"];

/// The actions of a rule that let HAProxy choose a response's status.
const INTERCEPTIONS: [&str; 6] = ["auth", "deny", "return", "set-status", "tarpit", "use-service"];

fn may_intercept(words: &[&str]) -> bool {
    match words {
        ["http-request" | "http-response" | "http-after-response" | "stats", action, ..] => {
            INTERCEPTIONS.contains(action) || action.starts_with("lua.")
        }
        _ => false,
    }
}

/// The sections so far. The last one is the current one.
#[derive(Default)]
pub(super) struct Sections {
    all: Vec<Section>,
    /// The index of each named `defaults` section. The empty name stands for the latest one.
    defaults: BTreeMap<String, usize>,
    /// Whether a stick table stores a rate or a total, which periodic requests increase.
    has_counters: bool,
    has_cache: bool,
}

#[derive(Clone, Default)]
struct Section {
    kind: String,
    name: String,
    backends: Backends,
    /// The listeners, with only the settings of their own lines.
    binds: Vec<Declared>,
    /// The certificates of `ssl-f-use`, for the listeners that have none of their own.
    certificates: Vec<TlsServer>,
    sites: Vec<Site>,
    /// All patterns of the conditions on the host name.
    hosts: Vec<String>,
    host_rules: HostRules,
    is_http: bool,
    maxconn: Option<u64>,
    expects_proxy_protocol: bool,
    tracks_connections: bool,
    tracks_requests: bool,
    /// Whether a rule reads a client's counters, which a different section may track.
    reads_counters: bool,
    may_intercept: bool,
    has_status_page: bool,
    has_default_backend: bool,
    has_backend_rules: bool,
    has_content: bool,
    is_health_listener: bool,
}

impl Sections {
    /// `certificates` are those that the line loads.
    pub(super) fn line(&mut self, words: &[&str], certificates: &[TlsServer]) {
        let [keyword, arguments @ ..] = words else { return };
        if starts_section(keyword) {
            return self.start(keyword, arguments);
        }

        if ["stick-table", "table"].contains(keyword) {
            self.has_counters |=
                arguments.iter().any(|it| it.contains("_rate") || it.contains("_cnt"));
        }
        self.has_cache |= matches!(words, ["http-request", "cache-use", ..]);
        if let Some(section) = self.all.last_mut() {
            section.line(words, certificates);
            section.may_intercept |= may_intercept(words);
            section.backends.line(words);
        }
    }

    /// The declared listeners. `names` and `mapped_hosts` are further server names that any of them may serve.
    pub(super) fn listeners(&self, names: &[Site], mapped_hosts: &[String]) -> Vec<Declared> {
        let global_limit =
            self.all.iter().filter(|it| it.kind == "global").find_map(|it| it.maxconn);
        let is_own_limit =
            |limit: &u64| *limit > 0 && global_limit.is_none_or(|global| *limit < global);

        let mut listeners = Vec::new();
        let pools = self.pools();
        for section in &self.all {
            let own_pool = section.backends.pool().map(|_| &section.name);
            let is_routed =
                |name: &&String| own_pool == Some(*name) || section.backends.may_choose(name);

            for mut bind in section.binds.iter().cloned() {
                let frontend = &mut bind.frontend;
                if section.is_http && frontend.protocol == Protocol::Tcp {
                    frontend.protocol = Protocol::Http;
                }
                frontend.purpose = section.purpose(*bind.ports.start());
                frontend.proxy_protocol |= section.expects_proxy_protocol;

                frontend.sites = [&section.sites, names].concat();
                if let Some(default) = &section.backends.default {
                    for site in &mut frontend.sites {
                        site.is_secondary =
                            section.host_rules.routes_elsewhere(&site.name, default);
                    }
                }
                if frontend.tls {
                    if frontend.tls_servers.is_empty() {
                        frontend.tls_servers.clone_from(&section.certificates);
                    }
                    let hosts = [&section.hosts[..], mapped_hosts];
                    frontend.tls_servers.extend(hosts.map(|hosts| TlsServer::new(None, hosts)));
                }
                frontend.has_backend = section.has_backend();
                frontend.pools = pools.keys().filter(is_routed).cloned().collect();
                frontend.default_pool = section.backends.default.as_ref().or(own_pool).cloned();
                frontend.has_cache = self.has_cache;

                frontend.is_health_listener = section.is_health_listener;
                frontend.lacks_default_backend = !section.has_default_backend;
                frontend.connection_limit =
                    frontend.connection_limit.or(section.maxconn).filter(is_own_limit);
                frontend.counts_connections = self.has_counters && section.tracks_connections;
                frontend.counts_requests = self.has_counters && section.tracks_requests;

                frontend.limits_clients = self
                    .with_backends(section)
                    .any(|section| section.tracks_requests || section.reads_counters);
                frontend.may_intercept = self.with_backends(section).any(|it| it.may_intercept);
                listeners.push(bind);
            }
        }
        listeners
    }

    /// The backends that have servers. Those of a `peers` or `ring` section serve no clients.
    pub(super) fn pools(&self) -> Pools {
        let proxies = self.all.iter().filter(|section| PROXIES.contains(&section.kind.as_str()));
        proxies
            .filter_map(|section| Some((section.name.clone(), section.backends.pool()?)))
            .collect()
    }

    /// The sections whose rules may apply to the clients of `frontend`.
    fn with_backends<'a>(&'a self, frontend: &'a Section) -> impl Iterator<Item = &'a Section> {
        let backends = self.all.iter().filter(|section| section.kind == "backend");
        backends.filter(|_| frontend.has_backend()).chain([frontend])
    }

    fn start(&mut self, kind: &str, arguments: &[&str]) {
        let parent = match arguments {
            [.., "from", name] => Some(*name),
            _ => PROXIES.contains(&kind).then_some(""),
        };
        let inherited = parent.and_then(|name| self.all.get(*self.defaults.get(name)?));
        let section = Section {
            kind: kind.to_owned(),
            name: arguments.first().copied().unwrap_or_default().to_owned(),
            is_health_listener: arguments.first() == Some(&HEALTH_LISTENER),
            ..inherited.cloned().unwrap_or_default()
        };

        if kind == "defaults" {
            for name in arguments.first().into_iter().chain([&""]) {
                self.defaults.insert((*name).to_owned(), self.all.len());
            }
        }
        self.all.push(section);
    }
}

impl Section {
    fn line(&mut self, words: &[&str], certificates: &[TlsServer]) {
        match words {
            ["bind", addresses, options @ ..] | ["stats", "socket", addresses, options @ ..] => {
                self.bind(addresses, options, certificates)
            }
            ["dgram-bind", address, ..] => self.bind(&format!("udp@{address}"), &[], &[]),
            ["peer", _, address, ..] => self.bind(address, &[], certificates),
            ["ssl-f-use", ..] => {
                let is_first = self.certificates.is_empty();
                self.certificates.extend(certificates.iter().map(|server| TlsServer {
                    is_default: server.is_default && is_first,
                    ..server.clone()
                }));
            }
            ["mode", mode] => self.is_http = *mode == "http",
            ["maxconn", limit] => self.maxconn = limit.parse().ok(),
            ["tcp-request", "connection", "expect-proxy", "layer4"] => {
                self.expects_proxy_protocol = true
            }
            ["tcp-request", _, action, ..] if action.starts_with("track-sc") => {
                (self.tracks_connections, self.tracks_requests) = (true, true);
            }
            ["http-request", action, ..] if action.starts_with("track-sc") => {
                self.tracks_requests = true
            }
            ["stats" | "monitor-uri", ..]
            | ["http-request", "use-service", "prometheus-exporter", ..] => {
                self.has_status_page = true
            }
            ["default_backend" | "server" | "server-template", ..] => {
                self.has_default_backend = true
            }
            ["use_backend", ..] => self.has_backend_rules = true,
            ["redirect", ..] | ["http-request", "return" | "redirect" | "use-service", ..] => {
                self.has_content = true
            }
            _ => {}
        }

        self.reads_counters |= words.iter().any(|word| {
            word.starts_with("src_") && COUNTERS.iter().any(|counter| word.contains(counter))
        });

        // The patterns of a condition on the host name. For a prefix, any name that starts with it will do.
        let is_prefix = words.iter().any(|it| it.contains("hdr_beg(") || *it == "beg");
        let patterns: Vec<&str> = words
            .iter()
            .skip_while(|it| !is_host_sample(it))
            .skip(1)
            .take_while(|it| !["}", "-f"].contains(it))
            .filter(|it| it.contains('.'))
            .copied()
            .collect();

        self.host_rules.line(words, &patterns);
        for pattern in patterns {
            let ending = if is_prefix && pattern.ends_with('.') { "invalid" } else { "" };
            self.sites.extend(Site::new(&format!("{pattern}{ending}"), None));
            self.hosts.push(pattern.to_owned());
        }
        self.sites.truncate(MAX_NAMES);
    }

    fn bind(&mut self, addresses: &str, options: &[&str], certificates: &[TlsServer]) {
        let limit = options.iter().skip_while(|it| **it != "maxconn").nth(1);

        for address in addresses.split(',').filter(|_| self.kind != "defaults") {
            let (family, address) = address.rsplit_once('@').unwrap_or(("", address));
            // Unix sockets and inherited descriptors have no port.
            let Some((host, ports)) = address.rsplit_once(':') else { continue };
            let host = if family.ends_with('6') && ["", "*"].contains(&host) { "::" } else { host };

            let is_udp = ["quic", "udp", "dgram"].iter().any(|it| family.starts_with(it));
            let frontend = Frontend {
                protocol: if is_udp { Protocol::Udp } else { Protocol::Tcp },
                tls: options.contains(&"ssl"),
                tls_servers: certificates.to_vec(),
                proxy_protocol: options.contains(&"accept-proxy"),
                ipv6_only: options.contains(&"v6only"),
                connection_limit: limit.and_then(|it| it.parse().ok()),
                ..Frontend::default()
            };
            self.binds.extend(Declared::new(host, ports, frontend));
        }
    }

    fn has_backend(&self) -> bool {
        self.has_default_backend || self.has_backend_rules
    }

    fn purpose(&self, port: u16) -> Purpose {
        let serves_clients = self.has_backend() || self.has_content || [80, 443].contains(&port);
        match self.kind.as_str() {
            "peers" => Purpose::Peers,
            "global" => Purpose::Status,
            _ if self.has_status_page && !serves_clients => Purpose::Status,
            _ => Purpose::Service,
        }
    }
}

pub(super) fn starts_section(keyword: &str) -> bool {
    PROXIES.contains(&keyword) || OTHER_SECTIONS.contains(&keyword)
}

/// Whether an expression fetches the requested host name.
pub(super) fn is_host_sample(word: &str) -> bool {
    word.contains("_sni") || word.to_ascii_lowercase().contains("(host)")
}
