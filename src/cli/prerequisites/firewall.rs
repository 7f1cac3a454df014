//! The traffic that firewalls must allow.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use vipward_config::{LvsForward, LvsProbe, LvsProtocol, LvsServiceName};
use vipward_sys::http::HttpTarget;

use super::Prerequisites;
use crate::site::{Ports, port_ranges};

pub(super) const BRIDGE_PORT: u16 = 7601;
const FROM_DIRECTORS: &str = "from the load balancers to the real servers";
const FROM_CLIENTS: &str =
    "from the clients' addresses to the real servers, also in the load balancers' OUTPUT chain";
const REPLIES: &str =
    "in replies from the real servers to any address, through the load balancers' FORWARD chain";
const PATH_MTU: &str = "ICMP \"fragmentation needed\" or \"packet too big\" to the load balancers and the real servers";

impl Prerequisites<'_> {
    /// The instruction with all required traffic. `service` has the load balancer's ports, if they are known.
    pub(in crate::cli) fn firewall_step(&self, service: &Ports) -> String {
        let is_cloud = self.ec2_addresses().next().is_some() || self.config.cloud.is_alibaba();
        let heading = if self.ec2_addresses().next().is_some() {
            "Allow this traffic in host firewalls and security groups. The script below adds only the security \
             groups' rules between the nodes"
        } else if is_cloud {
            "Allow this traffic in security groups and host firewalls"
        } else {
            "Allow this traffic in your firewalls"
        };

        let mut rules = [
            self.peer_rules(),
            self.client_rules(service),
            self.real_server_rules(),
            self.api_rules(is_cloud),
        ]
        .concat();
        let mut seen = BTreeSet::new();
        rules.retain(|rule| seen.insert(rule.clone()));
        format!("{heading}:\n  {}", rules.join("\n  "))
    }

    /// The ports that vipward itself uses between the machines, such as `TCP 7400`, with one entry for each protocol.
    pub(in crate::cli) fn peer_ports(&self) -> Vec<String> {
        let links = self.config.nodes.iter().flat_map(|node| &node.links);
        let tcp: BTreeSet<u16> = links.map(SocketAddr::port).collect();

        let is_bridged = self.config.groups.iter().any(|group| group.seamless.is_some());
        let synchronization = self.config.lvs.iter().filter(|lvs| lvs.sync).map(|lvs| lvs.port);
        let udp = synchronization.chain(is_bridged.then_some(BRIDGE_PORT)).collect();

        let used = [("TCP", tcp), ("UDP", udp)].into_iter().filter(|(_, ports)| !ports.is_empty());
        used.map(|(protocol, ports)| format!("{protocol} {}", port_ranges(&ports).join(", ")))
            .collect()
    }

    fn peer_rules(&self) -> Vec<String> {
        let links = self.config.nodes.iter().flat_map(|it| &it.links);
        let mut rules: Vec<String> = links
            .map(|it| {
                format!("TCP {} between all nodes, in both directions (heartbeats)", it.port())
            })
            .collect();

        if self.config.groups.iter().any(|it| it.seamless.is_some()) {
            rules.push(format!("UDP {BRIDGE_PORT} between the load balancers (seamless)"));
        }
        if let Some(lvs) = self.config.lvs.as_ref().filter(|it| it.sync) {
            rules.push(format!(
                "UDP {} between the load balancers (LVS connection synchronization)",
                lvs.port
            ));
            rules.push(
                "UDP 8848 in and out of the interface vipward-sync (the same, inside its tunnel)"
                    .to_owned(),
            );
        }
        rules
    }

    fn client_rules(&self, service: &Ports) -> Vec<String> {
        let mut rules = service.firewall_rules();
        for service in self.config.lvs.iter().flat_map(|it| &it.services) {
            let traffic = match service.name {
                LvsServiceName::At(LvsProtocol::Tcp, at) if at.port() != 0 => {
                    format!("TCP {}", at.port())
                }
                LvsServiceName::At(LvsProtocol::Udp, at) if at.port() != 0 => {
                    format!("UDP {}", at.port())
                }
                LvsServiceName::At(..) | LvsServiceName::Mark(_) | LvsServiceName::Mark6(_) => {
                    format!("The LVS service `{}`", service.name)
                }
            };
            rules.push(format!("{traffic} from clients to the load balancers"));
        }

        if rules.is_empty() {
            rules.push("Your service's ports from clients to the load balancers".to_owned());
        }

        let (listen, port) = (self.config.admin.listen, self.config.admin.listen.port());
        if self.config.groups.iter().any(|it| it.addresses.is_empty()) {
            rules.push(format!("TCP {port} from the external health checks to the load balancers"));
        } else if self.config.nodes.iter().any(|node| !listen.on(node).ip().is_loopback()) {
            rules.push(format!(
                "TCP {port} from your monitoring hosts to all nodes (metrics, status page)"
            ));
        }

        let probes = self.config.groups.iter().flat_map(|it| &it.probe);
        rules.extend(
            probes.map(|it| format!("TCP {} from all nodes to the VIP (probe)", it.target.port())),
        );
        rules
    }

    fn real_server_rules(&self) -> Vec<String> {
        let mut ports: BTreeMap<(&str, &str), BTreeSet<u16>> = BTreeMap::new();
        let mut allow =
            |protocol, port, path| ports.entry((path, protocol)).or_default().insert(port);

        for service in self.config.lvs.iter().flat_map(|lvs| &lvs.services) {
            let protocol = match service.name {
                LvsServiceName::At(LvsProtocol::Udp, _) => "UDP",
                LvsServiceName::At(LvsProtocol::Sctp, _) => "SCTP",
                LvsServiceName::At(LvsProtocol::Tcp, _)
                | LvsServiceName::Mark(_)
                | LvsServiceName::Mark6(_) => "TCP",
            };

            for server in service.servers.iter().chain(&service.sorry_server) {
                let port = server.address.port();
                allow(
                    protocol,
                    port,
                    if server.forward == LvsForward::FullNat {
                        FROM_DIRECTORS
                    } else {
                        FROM_CLIENTS
                    },
                );
                if server.forward.is_nat() {
                    allow(protocol, port, REPLIES);
                }

                for check in &server.checks {
                    match &check.probe {
                        LvsProbe::Tcp(address) => allow("TCP", address.port(), FROM_DIRECTORS),
                        LvsProbe::Http(target) => allow("TCP", target.port(), FROM_DIRECTORS),
                        LvsProbe::Command(..) => continue,
                    };
                }
            }
        }

        let mut rules = Vec::new();
        for ((path, protocol), ports) in ports {
            let ports = if ports.contains(&0) {
                "on the service's ports".to_owned()
            } else {
                port_ranges(&ports).join(", ")
            };
            rules.push(format!("{protocol} {ports} {path}"));
        }
        rules.extend((!rules.is_empty()).then(|| PATH_MTU.to_owned()));
        rules
    }

    fn api_rules(&self, is_cloud: bool) -> Vec<String> {
        let config = self.config;
        let cloud = is_cloud.then(|| config.cloud.endpoint_url());
        let arbiter = config.arbiter.as_ref().map(|it| it.endpoint_url.as_deref());
        let api = if config.cloud.is_alibaba() { "the Alibaba Cloud API" } else { "the AWS API" };

        let rule = |endpoint: Option<&str>| {
            let target = endpoint.and_then(|url| url.parse::<HttpTarget>().ok());
            let port = target.as_ref().map_or(443, HttpTarget::port);
            let host = target.as_ref().and_then(HttpTarget::host).unwrap_or(api);
            format!("TCP {port} from the load balancers to {host}, also without the VIP")
        };
        let mut rules: Vec<String> = cloud.into_iter().chain(arbiter).map(rule).collect();

        if self.ec2_addresses().next().is_some() {
            rules.push(
                "DNS, and TCP 80 to instance metadata, if the nodes filter their output".to_owned(),
            );
        }
        if !config.webhooks.is_empty() {
            rules.push("TCP from all nodes to the port of each webhook's URL".to_owned());
        }
        rules
    }
}
