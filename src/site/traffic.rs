//! Finds the listeners that receive the traffic of a group's VIPs.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use vipward_config::{Address, Config, Group};
use vipward_core::NodeId;
use vipward_discovery::{Listener, Purpose};
use vipward_sys::netlink::Netlink;

/// The addresses at which the group's clients arrive on the node `me`. A cloud translates an Elastic IP to a private
/// address, which by default is the node's own.
pub(crate) fn destinations(config: &Config, group: &Group, me: NodeId) -> Vec<IpAddr> {
    let Some(node) = config.nodes.get(me.index()) else { return Vec::new() };
    let own = node
        .links
        .iter()
        .map(|it| it.ip())
        .find(IpAddr::is_ipv4)
        .unwrap_or(Ipv4Addr::UNSPECIFIED.into());

    let destination = |address: &Address| {
        let Address::ElasticIp { private_ip, .. } = address else { return address.ip() };
        private_ip.get(&node.name).copied().map(IpAddr::V4)
    };
    group.current_addresses().map(|(_, address)| destination(address).unwrap_or(own)).collect()
}

/// The ports that other machines use. Statistics pages and loopback listeners are omitted.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ports {
    pub(crate) tcp: BTreeSet<u16>,
    pub(crate) udp: BTreeSet<u16>,
    /// The TCP ports between HAProxy's peers.
    pub(crate) peers: BTreeSet<u16>,
}

impl Ports {
    pub(crate) fn of(listeners: &[Listener], destinations: &[IpAddr]) -> Self {
        let mut ports = Self::default();
        for listener in listeners.iter().filter(|it| !it.address.ip().is_loopback()) {
            let has_clients = destinations.iter().any(|ip| listener.accepts(*ip));
            let set = match listener.frontend.purpose {
                Purpose::Peers => &mut ports.peers,
                Purpose::Service if has_clients && listener.is_tcp() => &mut ports.tcp,
                Purpose::Service if has_clients => &mut ports.udp,
                Purpose::Service | Purpose::Status => continue,
            };
            set.insert(listener.address.port());
        }
        ports
    }

    /// The traffic that firewalls must allow, one rule each.
    pub(crate) fn firewall_rules(&self) -> Vec<String> {
        let clients = "from clients to the load balancers";
        let peers = "between the load balancers (HAProxy peers)";

        let mut rules = Vec::new();
        for (protocol, ports, path) in
            [("TCP", &self.tcp, clients), ("UDP", &self.udp, clients), ("TCP", &self.peers, peers)]
        {
            rules.extend(port_ranges(ports).iter().map(|it| format!("{protocol} {it} {path}")));
        }
        rules
    }
}

/// The ports as text. Three or more consecutive ports form a range.
pub(crate) fn port_ranges(ports: &BTreeSet<u16>) -> Vec<String> {
    let ports: Vec<u16> = ports.iter().copied().collect();
    let runs = ports.chunk_by(|previous, next| next - previous == 1);
    runs.flat_map(|run| match run {
        [first, _, .., last] => vec![format!("{first}-{last}")],
        _ => run.iter().map(u16::to_string).collect(),
    })
    .collect()
}

/// This host's addresses, except those that only it or its link can reach.
pub(crate) async fn local_addresses() -> Vec<IpAddr> {
    let snapshot = async { Netlink::open()?.snapshot().await }.await.unwrap_or_default();
    let is_link_local = |ip: &IpAddr| matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
    snapshot
        .addresses
        .iter()
        .map(|it| it.ip)
        .filter(|ip| !ip.is_loopback() && !is_link_local(ip))
        .collect()
}

/// Where this host can reach a listener as a client would. Access rules often treat loopback differently.
pub(crate) fn client_address(listener: &Listener, local: &[IpAddr]) -> Option<SocketAddr> {
    let own = local.iter().find(|ip| listener.accepts(**ip));
    own.map(|ip| SocketAddr::new(*ip, listener.address.port()))
        .or_else(|| listener.loopback_address())
}
