//! Derives the addresses that this node's kernel manages from the configuration.

use std::collections::BTreeMap;
use std::net::IpAddr;

use vipward_config::{self as config, Config};
use vipward_core::{AddressId, GroupId, NodeId};

use super::{Address, Keep, Mac, Place, Settings};

impl Settings {
    /// The VIPs that the core adds and removes, and the private addresses that this node's Elastic IPs are bound to,
    /// which are always present.
    #[must_use]
    pub fn for_node(config: &Config, me: NodeId, mac: Mac) -> Self {
        let name = config.nodes.get(me.index()).map(|node| node.name.as_str());
        let mut addresses = Vec::new();
        for (id, group) in (0..).map(GroupId).zip(&config.groups) {
            if !group.includes(me) {
                continue;
            }
            for (address, kind) in (0..).map(AddressId).zip(&group.addresses) {
                addresses.extend(match kind {
                    config::Address::ElasticIp { private_ip, .. } => {
                        name.and_then(|name| private_ip.get(name)).map(|ip| Address {
                            ip: IpAddr::V4(*ip),
                            place: Place::Cloud,
                            keep: Keep::Always,
                            id: (id, address),
                        })
                    }
                    config::Address::SecondaryIp { ip, interface } => Some(Address {
                        ip: IpAddr::V4(*ip),
                        place: interface.clone().map_or(Place::Cloud, Place::Named),
                        keep: Keep::Ordered,
                        id: (id, address),
                    }),
                    config::Address::Announced { ip, interface } => Some(Address {
                        ip: *ip,
                        place: interface.clone().map_or(Place::Subnet, Place::Named),
                        keep: Keep::Announced,
                        id: (id, address),
                    }),
                    // Packets for it come to the interface; the loopback interface makes them ours.
                    config::Address::Route { on_loopback, .. } => on_loopback.map(|ip| Address {
                        ip: IpAddr::V4(ip),
                        place: Place::Named("lo".to_owned()),
                        keep: Keep::Ordered,
                        id: (id, address),
                    }),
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
pub fn announced(config: &Config, me: NodeId) -> BTreeMap<GroupId, Vec<IpAddr>> {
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
