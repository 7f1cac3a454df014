//! Derives the addresses that this node's kernel manages from the configuration.

use std::collections::BTreeMap;
use std::net::IpAddr;

use vipward_config::{self as config, Config};
use vipward_core::{AddressId, GroupId, NodeId};

use super::{AddressPolicy, InterfaceSelector, LocalAddress, MacReceiver, Settings};

impl Settings {
    /// The VIPs that the core adds and removes, and the private addresses that this node's Elastic IPs are bound to,
    /// which are always present.
    #[must_use]
    pub fn for_node(config: &Config, me: NodeId, mac: MacReceiver) -> Self {
        let name = config.nodes.get(me.index()).map(|node| node.name.as_str());
        let mut addresses = Vec::new();
        for (id, group) in (0..).map(GroupId).zip(&config.groups) {
            if !group.includes(me) {
                continue;
            }
            for (address, kind) in (0..).map(AddressId).zip(&group.addresses) {
                addresses.extend(match kind {
                    config::Address::ElasticIp { private_ip, .. } => {
                        name.and_then(|name| private_ip.get(name)).map(|ip| LocalAddress {
                            ip: IpAddr::V4(*ip),
                            interface_selector: InterfaceSelector::Cloud,
                            policy: AddressPolicy::Always,
                            id: (id, address),
                        })
                    }
                    config::Address::SecondaryIp { ip, interface } => Some(LocalAddress {
                        ip: IpAddr::V4(*ip),
                        interface_selector: interface
                            .clone()
                            .map_or(InterfaceSelector::Cloud, InterfaceSelector::Named),
                        policy: AddressPolicy::OnDemand,
                        id: (id, address),
                    }),
                    config::Address::Announced { ip, interface } => Some(LocalAddress {
                        ip: *ip,
                        interface_selector: interface
                            .clone()
                            .map_or(InterfaceSelector::Subnet, InterfaceSelector::Named),
                        policy: AddressPolicy::Announced,
                        id: (id, address),
                    }),
                    // Packets for it come to the interface; the loopback interface makes them ours.
                    config::Address::Route { on_loopback, .. } => {
                        on_loopback.map(|ip| LocalAddress {
                            ip: IpAddr::V4(ip),
                            interface_selector: InterfaceSelector::Named("lo".to_owned()),
                            policy: AddressPolicy::OnDemand,
                            id: (id, address),
                        })
                    }
                    // All nodes have it, or none needs it: its cloud leads clients to the holder.
                    config::Address::Command { .. } => None,
                });
            }
        }
        Self { addresses, mac }
    }
}

/// The announced addresses of the groups that this node may hold. Its kernel answers for them only under a permit.
#[must_use]
pub fn announced_addresses(config: &Config, me: NodeId) -> BTreeMap<GroupId, Vec<IpAddr>> {
    let mine = |group: &config::Group| group.includes(me);
    let ip = |address: &config::Address| match address {
        config::Address::Announced { ip, .. } => Some(*ip),
        config::Address::ElasticIp { .. }
        | config::Address::SecondaryIp { .. }
        | config::Address::Route { .. }
        | config::Address::Command { .. } => None,
    };
    let groups = (0..).map(GroupId).zip(&config.groups).filter(|(_, group)| mine(group));
    let of = |(id, group): (GroupId, &config::Group)| {
        (id, group.addresses.iter().filter_map(ip).collect::<Vec<_>>())
    };
    groups.map(of).filter(|(_, addresses)| !addresses.is_empty()).collect()
}
