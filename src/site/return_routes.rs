//! Finds the traffic that the return routes of LVS capture besides the replies to clients.

use std::collections::BTreeSet;
use std::net::IpAddr;

use vipward_config::{Address, Config, Destination, Lvs, Node};

const DEFAULT_ROUTE: &str = "the return route replaces the real servers' default route, so their own connections to the internet \
    fail unless the directors translate them; add source NAT (docs/lvs.md, The real servers' own traffic), or remove the routes \
    and set up full NAT (docs/lvs.md, Setup)";

#[derive(Default)]
pub(crate) struct Captured {
    /// The routes that make a failover depend on the master.
    pub(crate) errors: BTreeSet<String>,
    pub(crate) warnings: BTreeSet<String>,
}

/// Judges by the configured addresses alone, because vipward does not read which subnets use a route table.
pub(crate) fn captured(config: &Config) -> Captured {
    let mut captured = Captured::default();
    let Some(lvs) = &config.lvs else { return captured };
    let Some(group) = config.groups.get(lvs.group.index()) else { return captured };

    for address in &group.addresses {
        let Address::Route { destination, .. } = address else { continue };
        let Destination::Prefix(prefix) = destination else { continue };
        if destination.is_default() {
            captured.warnings.insert(DEFAULT_ROUTE.to_owned());
        }
        if destination.is_default() || destination.host().is_some() {
            continue;
        }

        let (inside, outside): (Vec<_>, Vec<_>) = config
            .nodes
            .iter()
            .partition(|node| node.links.iter().all(|link| prefix.contains(&link.ip())));
        let sender =
            outside.into_iter().find(|node| is_beside_servers(node, lvs, prefix.prefix_len()));
        match (inside.first(), sender) {
            (Some(receiver), Some(sender)) => captured.errors.insert(format!(
                "the return route to {prefix} sends the heartbeats from {sender} to {} through the master, so its death would \
                 cause no failover; remove that route, or move {sender} out of the real servers' subnet",
                receiver.name,
                sender = sender.name
            )),
            (Some(receiver), None) => captured.warnings.insert(format!(
                "the return route to {prefix} includes {}, so no node's subnet may use the real servers' route tables: its \
                 heartbeats would pass through the master",
                receiver.name
            )),
            (None, _) => captured.warnings.insert(format!(
                "the real servers' own connections to {prefix} pass through the master; allow them in the directors' firewalls, \
                 and by address in that subnet's security groups"
            )),
        };
    }
    captured
}

/// Whether the node shares a real server's subnet, and therefore its route table, if subnets have this prefix length.
fn is_beside_servers(node: &Node, lvs: &Lvs, prefix_length: u8) -> bool {
    let subnet =
        |ip: IpAddr| ipnet::IpNet::new(ip, prefix_length).map(|subnet| subnet.trunc()).ok();
    let servers = lvs.services.iter().flat_map(|service| &service.servers);
    let mut subnets = servers.filter_map(|server| subnet(server.address.ip()));
    subnets.any(|subnet| node.links.iter().any(|link| subnet.contains(&link.ip())))
}
