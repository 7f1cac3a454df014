//! Finds the interface on which each VIP's traffic would arrive after a takeover, and what else uses that interface.

use std::io;
use std::net::IpAddr;

use vipward_config::{Address, Config, Node};
use vipward_core::{AddressId, GroupId, LinkId, NodeId};
use vipward_sys::netlink::{Link, Netlink, NetworkSnapshot};

use super::egress::{EgressMismatch, mismatch_after_takeover};
use super::interface::{cloud_interface, select_interface};
use super::{AddressPolicy, LocalAddress, local_addresses};

/// One VIP on this host.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct VipInterface {
    /// The VIP's group and address.
    pub id: (GroupId, AddressId),
    /// Whether the VIP is a route in a VPC.
    pub is_ec2_route: bool,
    /// The heartbeat links on the VIP's interface. Empty if that is unknown, or if the node has only one link.
    pub links: Vec<LinkId>,
    /// Present if the cloud would drop the replies, because they would leave through a different interface.
    pub mismatch: Option<EgressMismatch>,
}

/// Examines the VIPs of the node `me`, except those of external programs. `mac` identifies the cloud's interface.
///
/// # Errors
///
/// The netlink error, if the kernel cannot be queried.
pub async fn vip_interfaces(
    config: &Config,
    me: NodeId,
    mac: Option<[u8; 6]>,
) -> io::Result<Vec<VipInterface>> {
    let groups =
        (0..=u8::MAX).map(GroupId).zip(&config.groups).filter(|(_, group)| group.includes(me));
    let vips: Vec<_> = groups
        .flat_map(|(group_id, group)| {
            group.current_addresses().map(move |(id, vip)| ((group_id, id), vip))
        })
        .collect();
    let Some(node) = config.nodes.get(me.index()).filter(|_| !vips.is_empty()) else {
        return Ok(Vec::new());
    };

    let netlink = Netlink::open()?;
    let (view, local) = (netlink.snapshot().await?, local_addresses(config, me));
    let mut found = Vec::new();

    for (id, vip) in vips {
        let local = local.iter().find(|address| address.id == id);
        let is_ec2_route = matches!(vip, Address::Route { .. });
        let mut examined = VipInterface { id, is_ec2_route, links: Vec::new(), mismatch: None };

        if let Some(interface) = arrival_interface(vip, local, &view, mac) {
            examined.links = links_on(interface, node, &view);

            // On a LAN, replies may leave through any interface.
            if let Some(address) =
                local.filter(|address| address.policy != AddressPolicy::Announced)
            {
                examined.mismatch =
                    mismatch_after_takeover(&netlink, &view, address.ip, interface).await?;
            }
        }
        found.push(examined);
    }
    Ok(found)
}

fn arrival_interface<'a>(
    vip: &Address,
    local: Option<&LocalAddress>,
    view: &'a NetworkSnapshot,
    mac: Option<[u8; 6]>,
) -> Option<&'a Link> {
    match vip {
        Address::Announced { .. } | Address::SecondaryIp { .. } => {
            select_interface(local?, view, mac).ok()
        }
        Address::ElasticIp { .. } | Address::Route { .. } => cloud_interface(view, mac?),
        Address::Command { .. } => None,
    }
}

fn links_on(interface: &Link, node: &Node, view: &NetworkSnapshot) -> Vec<LinkId> {
    let links = (0..=u8::MAX).map(LinkId).zip(node.links.iter().zip(node.bind_addresses()));
    let on_interface = links.filter(|(_, (link, bound))| {
        node.links.len() > 1
            && [link, bound].iter().any(|address| has_address(interface, address.ip(), view))
    });
    on_interface.map(|(id, _)| id).collect()
}

fn has_address(interface: &Link, ip: IpAddr, view: &NetworkSnapshot) -> bool {
    view.addresses.iter().any(|held| held.link == interface.index && held.ip == ip)
}

#[cfg(test)]
mod tests {
    use vipward_test_support::namespace::{ip, isolated, veth_pair};

    use super::*;

    const CONFIG: &str = r#"cluster = "c"
nodes = [
  { name = "a", links = ["10.0.1.10:1", "10.0.9.10:1"] },
  { name = "b", links = ["10.0.1.11:1", "10.0.9.11:1"] },
  { name = "w", links = ["10.0.1.12:1", "10.0.9.12:1"], role = "witness" },
]
cloud = { provider = "aws", region = "eu-west-1" }
[[groups]]
name = "web"
priority = { a = 2, b = 1 }
addresses = [
  { kind = "secondary-ip", ip = "10.0.9.50" },
  { kind = "route", destination = "192.168.255.1/32", route_tables = ["rtb-1"] },
]
[[groups]]
name = "lan"
priority = { a = 2, b = 1 }
addresses = [{ kind = "announced", ip = "10.0.1.60" }, { kind = "announced", ip = "10.0.9.60" }]
"#;

    #[test]
    fn a_standby_finds_the_links_and_the_missing_rules_of_its_vips() {
        isolated(None, async {
            veth_pair("eth0", "far0");
            veth_pair("eth1", "far1");
            ip("link set eth1 address 02:00:00:00:00:09");
            ip("address add 10.0.1.10/24 dev eth0");
            ip("address add 10.0.9.10/24 dev eth1");
            ip("route add default via 10.0.1.1 dev eth0");
            ip("route add default via 10.0.9.1 dev eth1 table 1001");

            let config = vipward_config::parse(CONFIG, "vipward.toml").unwrap();
            let examine = || async {
                vip_interfaces(&config, NodeId(0), Some([2, 0, 0, 0, 0, 9])).await.unwrap()
            };
            let mismatches = || async {
                examine().await.iter().map(|vip| vip.mismatch.is_some()).collect::<Vec<_>>()
            };

            let links: Vec<_> = examine().await.into_iter().map(|vip| vip.links).collect();
            assert_eq!(links, [1, 1, 0, 1].map(|link| vec![LinkId(link)]));
            assert_eq!(mismatches().await, [true, true, false, false]);

            // None of these rules applies to a reply from a VIP.
            ip("rule add from 10.0.9.10 lookup 1001 pref 1000");
            ip("rule add from 10.0.9.50 lookup 1001 pref 40000");
            ip("rule add from 10.0.9.50 iif eth0 lookup 1001 pref 1000");
            ip("rule add from 10.0.9.50 lookup 1002 pref 999");
            assert_eq!(mismatches().await, [true, true, false, false]);

            ip("rule add from 10.0.9.0/24 lookup 1001 pref 1000");
            assert_eq!(mismatches().await, [false, true, false, false]);
            ip("rule add from 192.168.255.1 lookup 1001 pref 1000");
            assert_eq!(mismatches().await, [false; 4]);
        });
    }
}
