//! Derives the addresses that this node's kernel manages from the configuration.

use std::collections::BTreeMap;
use std::net::IpAddr;

use vipward_config::{self as config, Config, LvsServer, LvsServiceName};
use vipward_core::{AddressId, GroupId, NodeId};

use super::{AddressPolicy, AnnouncedAddresses, InterfaceSelector, LocalAddress};

/// The VIPs that the core adds and removes, and the private addresses that this node's Elastic IPs are bound to, which
/// are always present.
#[must_use]
pub fn local_addresses(config: &Config, me: NodeId) -> Vec<LocalAddress> {
    let name = config.nodes.get(me.index()).map(|node| node.name.as_str());
    let mut addresses = Vec::new();
    for (id, group) in (0..=u8::MAX).map(GroupId).zip(&config.groups) {
        if !group.includes(me) {
            continue;
        }

        for (address, kind) in group.current_addresses() {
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
                    ip: *ip,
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
                // The route delivers packets to the interface; the address on loopback makes the kernel accept them.
                config::Address::Route { on_loopback, .. } => on_loopback.map(|ip| LocalAddress {
                    ip,
                    interface_selector: InterfaceSelector::Named("lo".to_owned()),
                    policy: AddressPolicy::OnDemand,
                    id: (id, address),
                }),
                // Either all nodes have the address or none needs it, because the cloud routes clients to the holder.
                config::Address::Command { .. } => None,
            });
        }
    }

    addresses
}

/// The announced addresses of the groups that this node may hold. Its kernel answers for them only under a permit.
#[must_use]
pub fn announced_addresses(config: &Config, me: NodeId) -> BTreeMap<GroupId, Vec<IpAddr>> {
    announced_in(config, |group| group.includes(me))
}

fn announced_in(
    config: &Config,
    is_selected: impl Fn(&config::Group) -> bool,
) -> BTreeMap<GroupId, Vec<IpAddr>> {
    let groups = (0..=u8::MAX).map(GroupId).zip(&config.groups);
    let of = |(id, group): (GroupId, &config::Group)| {
        let ips = group.current_addresses().filter_map(|(_, address)| announced_ip(address));
        (id, ips.collect::<Vec<_>>())
    };
    let selected = groups.filter(|(_, group)| is_selected(group));
    selected.map(of).filter(|(_, addresses)| !addresses.is_empty()).collect()
}

/// The announced addresses of a reloaded configuration, for [`super::Permits::reload`].
#[must_use]
pub fn announced_at_reload(config: &Config, me: NodeId) -> AnnouncedAddresses {
    let mut by_id = BTreeMap::new();
    for (id, group) in (0..=u8::MAX).map(GroupId).zip(&config.groups) {
        for (address, entry) in (0..=u8::MAX).map(AddressId).zip(&group.addresses) {
            by_id.extend(announced_ip(entry).map(|ip| ((id, address), ip)));
        }
    }
    let without_priority = announced_in(config, |group| !group.includes(me));
    let (current, real_server) = (announced_addresses(config, me), real_server_vips(config, me));
    AnnouncedAddresses { current, without_priority, by_id, real_server }
}

/// The announced VIPs whose packets the master's LVS forwards to this node, because it is a real server.
#[must_use]
pub fn real_server_vips(config: &Config, me: NodeId) -> Vec<IpAddr> {
    let Some((lvs, node)) = config.lvs.as_ref().zip(config.nodes.get(me.index())) else {
        return Vec::new();
    };

    let is_me = |server: &LvsServer| {
        let mut own = node.links.iter().chain(node.bind_addresses());
        !server.forward.is_nat() && own.any(|it| it.ip() == server.address.ip())
    };
    let served =
        lvs.services.iter().filter(|it| it.servers.iter().chain(&it.sorry_server).any(is_me));
    let names: Vec<LvsServiceName> = served.map(|it| it.name).collect();

    let mut vips = announced_in(config, |_| true).remove(&lvs.group).unwrap_or_default();
    vips.retain(|vip| {
        names.iter().any(|name| match name {
            LvsServiceName::At(_, at) => at.ip() == *vip,
            LvsServiceName::Mark(_) | LvsServiceName::Mark6(_) => name.is_ipv6() == vip.is_ipv6(),
        })
    });
    vips
}

pub(crate) fn announced_ip(address: &config::Address) -> Option<IpAddr> {
    if let config::Address::Announced { ip, .. } = address { Some(*ip) } else { None }
}
