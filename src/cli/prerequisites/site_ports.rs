//! The ports on which the script that prepares AWS tests the site, and the listeners that its swap would cut off.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use vipward_config::{Config, DEFAULT_PORTS, LvsServiceName};
use vipward_core::NodeId;
use vipward_discovery::{Balancer, Discovery, Listener, Protocol, Purpose};
use vipward_sys::terminal::printable;

use crate::site::{self, Ports};

/// Each port that a firewall blocks delays the test of the site by some seconds.
const MAX_TESTED_PORTS: usize = 16;

/// What the running load balancer's listeners mean for the swap.
#[derive(Debug, Default)]
pub(in crate::cli) struct Listeners {
    /// How to test each TCP port whose protocol is known: `http`, `https` or `tcp`.
    protocols: BTreeMap<u16, &'static str>,
    /// The listeners that receive a VIP's traffic only while the VIP is on the node's primary address.
    on_primary: Vec<PrimaryListener>,
}

#[derive(Debug)]
struct PrimaryListener {
    is_tcp: bool,
    port: u16,
    /// The line of the configuration, or else the address.
    origin: String,
}

impl Listeners {
    /// The listeners of the node `me`, which must be this machine.
    pub(in crate::cli) fn discover(config: &Config, me: NodeId) -> Self {
        let found = Discovery::run();
        let balancer = site::monitored(config, me, &found).filter(|it| !it.has_own_network());
        let links = config.nodes.get(me.index()).into_iter().flat_map(|node| &node.links);
        let primary = links.map(|link| link.ip()).find(IpAddr::is_ipv4);
        let (Some(balancer), Some(primary)) = (balancer, primary) else { return Self::default() };

        let vips: Vec<IpAddr> =
            config.groups.iter().flat_map(|it| site::destinations(config, it, me)).collect();
        Self::of(&balancer.listeners, &lines_naming(balancer, primary), primary, &vips)
    }

    fn of(listeners: &[Listener], lines: &[Line], primary: IpAddr, vips: &[IpAddr]) -> Self {
        let mut result = Self::default();
        for listener in listeners.iter().filter(|it| it.frontend.purpose != Purpose::Peers) {
            let (is_tcp, port) = (listener.is_tcp(), listener.address.port());
            let is_reached = |it: &Listener| vips.iter().any(|vip| it.accepts(*vip));
            if is_tcp && (listener.accepts(primary) || is_reached(listener)) {
                result.protocols.extend(protocol(listener).map(|protocol| (port, protocol)));
            }
            if !listener.accepts(primary) || vips.contains(&primary) {
                continue;
            }

            // nginx serves a specific address through a wildcard's socket, so only the files show that case.
            let lines = lines.iter().filter(|line| line.port == port);
            let mut origins: Vec<String> = lines.map(|line| line.text.clone()).collect();
            if origins.is_empty() && !listener.address.ip().is_unspecified() {
                origins.push(listener.address.to_string());
            }

            let is_twin = |it: &Listener| {
                it.address.port() == port
                    && it.is_tcp() == is_tcp
                    && vips.contains(&it.address.ip())
            };
            if !listeners.iter().any(is_twin) {
                let entry = |origin| PrimaryListener { is_tcp, port, origin };
                result.on_primary.extend(origins.into_iter().map(entry));
            }
        }
        result
    }

    /// The script's `primary_listeners`: `tcp/PORT ORIGIN`.
    pub(super) fn primary_listeners(&self) -> Vec<String> {
        let describe = |PrimaryListener { is_tcp, port, origin }: &PrimaryListener| {
            format!("{}/{port} {origin}", if *is_tcp { "tcp" } else { "udp" })
        };
        self.on_primary.iter().map(describe).collect()
    }

    /// The script's `site_ports`: `PORT/PROTOCOL` for each TCP port on which the site may respond.
    pub(super) fn site_ports(&self, config: &Config, service: &Ports) -> Vec<String> {
        let mut ports = service.tcp.clone();
        for group in &config.groups {
            ports.extend(group.probe.iter().map(|probe| probe.target.port()));
            ports.extend(group.seamless.iter().flat_map(|seamless| &seamless.ports));
        }
        for service in config.lvs.iter().flat_map(|lvs| &lvs.services) {
            if let LvsServiceName::At(_, address) = service.name {
                ports.insert(address.port());
            }
        }
        if service.tcp.is_empty() {
            ports.extend(DEFAULT_PORTS);
        }

        // The limit never applies to the ports that the swap endangers.
        let mut ports: BTreeSet<u16> =
            ports.into_iter().filter(|port| *port != 0).take(MAX_TESTED_PORTS).collect();
        ports.extend(self.on_primary.iter().filter(|it| it.is_tcp).map(|it| it.port));

        let protocol = |port| match (self.protocols.get(&port), port) {
            (Some(known), _) => *known,
            (None, 80 | 8080) => "http",
            (None, 443 | 8443) => "https",
            (None, _) => "tcp",
        };
        ports.into_iter().map(|port| format!("{port}/{}", protocol(port))).collect()
    }
}

/// `None` if the load balancer passes the bytes on, so that only the port's number suggests a protocol.
fn protocol(listener: &Listener) -> Option<&'static str> {
    match listener.frontend.protocol {
        _ if listener.frontend.proxy_protocol => Some("tcp"),
        Protocol::Http if listener.frontend.tls => Some("https"),
        Protocol::Http => Some("http"),
        Protocol::Unknown | Protocol::Tcp | Protocol::Udp => None,
    }
}

/// A `listen` or `bind` directive that names an address.
#[derive(Debug, Eq, PartialEq)]
struct Line {
    port: u16,
    /// The file, the line's number, the directive and its address.
    text: String,
}

fn lines_naming(balancer: &Balancer, ip: IpAddr) -> Vec<Line> {
    let lines = balancer.files.parsed.iter().flat_map(|path| {
        let text = vipward_sys::file::read_to_string(path).unwrap_or_default();
        directives(&printable(&path.to_string_lossy()), &text, ip)
    });
    lines.collect()
}

fn directives(file: &str, text: &str, ip: IpAddr) -> Vec<Line> {
    let (ip, mut found) = (ip.to_string(), Vec::new());
    for (number, line) in (1..).zip(text.lines()) {
        let code = line.split('#').next().unwrap_or_default();
        let separates = |c: char| c.is_whitespace() || "{};\"'".contains(c);
        let words: Vec<&str> = code.split(separates).filter(|word| !word.is_empty()).collect();

        for pair in words.windows(2) {
            let [directive @ ("listen" | "bind"), addresses] = pair else { continue };
            for address in addresses.split(',') {
                let (host, port) = address.rsplit_once(':').unwrap_or((address, "80"));
                if let Ok(port) = port.parse()
                    && host.rsplit('@').next() == Some(&ip)
                {
                    let text = format!("{file}, line {number}: {directive} {ip}:{port}");
                    found.push(Line { port, text });
                }
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use vipward_discovery::Frontend;

    use super::*;

    const PRIMARY: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 1, 10));

    fn listener(address: &str, protocol: Protocol) -> Listener {
        let frontend = Frontend { protocol, ..Frontend::default() };
        Listener { address: address.parse().unwrap(), frontend }
    }

    #[test]
    fn the_ports_that_the_swap_endangers_are_tested_and_named() {
        let text = "server { listen 80; }\nserver { listen 10.0.1.10; }\n# listen 10.0.1.10:8443;\n\
                    listen 10.0.1.100:8443;\n  bind :81,ipv4@10.0.1.10:8443 ssl";
        let listeners = [
            listener("0.0.0.0:80", Protocol::Http),
            listener("10.0.1.10:8443", Protocol::Http),
            listener("10.0.1.10:53", Protocol::Udp),
            listener("10.0.1.10:25", Protocol::Tcp),
            listener("10.0.1.20:25", Protocol::Tcp),
            listener("127.0.0.1:9000", Protocol::Http),
        ];
        let vips = ["10.0.1.20".parse().unwrap()];
        let found = Listeners::of(&listeners, &directives("f", text, PRIMARY), PRIMARY, &vips);

        let named = [
            "tcp/80 f, line 2: listen 10.0.1.10:80",
            "tcp/8443 f, line 5: bind 10.0.1.10:8443",
            "udp/53 10.0.1.10:53",
        ];
        assert_eq!(found.primary_listeners(), named);

        let text = include_str!("../../../config/no-addresses.toml");
        let config = vipward_config::parse(text, "vipward.toml").unwrap();
        let ports = found.site_ports(&config, &Ports::of(&listeners, &vips));
        assert_eq!(ports, ["25/tcp", "80/http", "8443/http"]);
    }
}
