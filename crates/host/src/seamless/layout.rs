//! Derives the bridged groups, peers and addresses from the configuration.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use vipward_config::{self as config, Config};
use vipward_core::bridge::Path;
use vipward_core::{GroupId, NodeId, VipSet};

use crate::Owner;

/// The reserved network 240.0.0.0/5, from which IPv4 VIPs get their addresses in the tunnel.
const ALIAS_NETWORK: u32 = 0xf000_0000;
const ALIAS_HOST_BITS: u32 = 0x07ff_ffff;
/// The discard-only network `100::/64`, which does the same for IPv6.
const ALIAS_NETWORK_IPV6: u128 = 0x0100 << 112;
/// The bit that turns an alias into a control address.
const CONTROL_BIT: u32 = ALIAS_HOST_BITS + 1;
const CONTROL_BIT_IPV6: u128 = 1 << 32;

/// The configuration of the bridge on this node.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Settings {
    pub(super) owner: Owner,
    pub(super) me: NameKey,
    /// This node's name.
    pub(super) name: String,
    pub(super) groups: Vec<Group>,
    /// The other load balancers of all groups.
    pub(super) peers: Vec<Peer>,
}

/// A hash of a name. It identifies kernel objects, which outlive the IDs of one process.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct NameKey(u32);

#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Peer {
    pub(super) id: NodeId,
    pub(super) name: String,
    pub(super) key: NameKey,
    /// The position among the peers, which selects the next hop, the mark and the routing table.
    pub(super) slot: u8,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Group {
    pub(super) id: GroupId,
    pub(super) name: String,
    pub(super) key: NameKey,
    pub(super) drain: Duration,
    pub(super) ports: Vec<u16>,
    pub(super) vips: Vec<Vip>,
    pub(super) peers: Vec<NodeId>,
    /// The names of the addresses that cannot be bridged.
    pub(super) other_addresses: Vec<String>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Vip {
    pub(super) name: String,
    /// The address in the tunnel, which is the same on all nodes. It is never the VIP itself, because a node whose
    /// rules were flushed would then reset the connections of which it receives copies.
    pub(super) alias: IpAddr,
    /// Whether the cloud translates the VIP to a private address of the node.
    pub(super) is_elastic: bool,
    /// The address that clients' packets have on this node; `None` for the node's primary address.
    local: Option<IpAddr>,
}

/// Everything that the rules and routes depend on.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Layout {
    pub(super) settings: Settings,
    /// This node's primary address, which is also its end of the tunnel.
    pub(super) address: Ipv4Addr,
    /// The index of the tunnel interface.
    pub(super) link: u32,
    /// The smallest MTU of this node and its peers.
    pub(super) mtu: u32,
    /// The bridged ports, at their local addresses.
    pub(super) services: BTreeSet<SocketAddr>,
    /// Whether the rules of `ufw.nft` are needed.
    pub(super) adapts_to_ufw: bool,
}

impl NameKey {
    fn of(name: &str) -> Self {
        Self(VipSet::of(name).0)
    }

    /// A VIP's address in the tunnel.
    fn alias(self, family: IpAddr) -> IpAddr {
        match family {
            IpAddr::V4(_) => Ipv4Addr::from(ALIAS_NETWORK | self.0 & ALIAS_HOST_BITS).into(),
            IpAddr::V6(_) => Ipv6Addr::from(ALIAS_NETWORK_IPV6 | u128::from(self.0)).into(),
        }
    }

    /// The MAC address of a node's tunnel interface.
    pub(super) fn mac(self) -> [u8; 6] {
        let [a, b, c, d] = self.0.to_be_bytes();
        [0x02, 0x76, a, b, c, d]
    }
}

impl std::fmt::Display for NameKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

impl Vip {
    fn new(address: &config::Address, node: &str) -> Option<Self> {
        let name = address.name();
        match address {
            config::Address::ElasticIp { private_ip, .. } => {
                let alias = NameKey::of(&name).alias(Ipv4Addr::UNSPECIFIED.into());
                let local = private_ip.get(node).map(|ip| IpAddr::V4(*ip));
                Some(Self { name, alias, is_elastic: true, local })
            }
            config::Address::SecondaryIp { ip, .. }
            | config::Address::Route { on_loopback: Some(ip), .. } => {
                let name = ip.to_string();
                let alias = NameKey::of(&name).alias(*ip);
                Some(Self { name, alias, is_elastic: false, local: Some(*ip) })
            }
            config::Address::Route { on_loopback: None, .. }
            | config::Address::Announced { .. }
            | config::Address::Command { .. } => None,
        }
    }

    pub(super) fn local(&self, primary: Ipv4Addr) -> IpAddr {
        self.local.unwrap_or(primary.into())
    }

    /// The address that stands for the VIP in the daemon's own packets: renewals and path tests.
    pub(super) fn control(&self) -> IpAddr {
        match self.alias {
            IpAddr::V4(alias) => Ipv4Addr::from(alias.to_bits() | CONTROL_BIT).into(),
            IpAddr::V6(alias) => Ipv6Addr::from(alias.to_bits() | CONTROL_BIT_IPV6).into(),
        }
    }

    /// A number that identifies the VIP across reloads.
    pub(super) fn number(&self) -> u32 {
        NameKey::of(&self.name).0
    }
}

/// The network of a family's control addresses, in CIDR notation.
pub(super) fn control_network(family: IpAddr) -> String {
    match family {
        IpAddr::V4(_) => format!("{}/5", Ipv4Addr::from(ALIAS_NETWORK | CONTROL_BIT)),
        IpAddr::V6(_) => format!("{}/96", Ipv6Addr::from(ALIAS_NETWORK_IPV6 | CONTROL_BIT_IPV6)),
    }
}

/// A route's VIP is listed once, but covers the route in every table.
fn is_bridged(address: &config::Address) -> bool {
    matches!(address, config::Address::Route { destination, .. } if destination.host().is_some())
        || Vip::new(address, "").is_some()
}

impl Group {
    fn new(id: GroupId, group: &config::Group, me: NodeId, node: &str) -> Option<Self> {
        let section = group.seamless.as_ref().filter(|_| group.includes(me))?;
        let addresses = || group.current_addresses().map(|(_, address)| address);
        let nodes = (0..=u8::MAX).map(NodeId).take(group.priorities.len());

        Some(Self {
            id,
            name: group.name.clone(),
            key: NameKey::of(&group.name),
            drain: section.drain,
            ports: section.ports.clone(),
            vips: addresses().filter_map(|address| Vip::new(address, node)).collect(),
            peers: nodes.filter(|it| *it != me && group.includes(*it)).collect(),
            other_addresses: addresses().filter(|it| !is_bridged(it)).map(|it| it.name()).collect(),
        })
    }

    pub(super) fn path(&self, peer: NodeId, vip: &Vip, port: u16) -> Path {
        Path { group: self.id, peer, vip: vip.number(), port }
    }

    /// Every combination of a VIP and a port, with its local address.
    pub(super) fn services(&self, primary: Ipv4Addr) -> impl Iterator<Item = (&Vip, SocketAddr)> {
        self.vips.iter().flat_map(move |vip| {
            self.ports.iter().map(move |port| (vip, SocketAddr::new(vip.local(primary), *port)))
        })
    }
}

impl Settings {
    /// The settings of the node `me`. They have no groups if it is in no seamless group.
    pub(super) fn new(config: &Config, me: NodeId) -> Self {
        let name = config.nodes.get(me.index()).map_or("", |node| node.name.as_str());
        let groups = (0..=u8::MAX).map(GroupId).zip(&config.groups);
        let groups: Vec<Group> =
            groups.filter_map(|(id, group)| Group::new(id, group, me, name)).collect();

        let nodes = (0..=u8::MAX).map(NodeId).zip(&config.nodes);
        let members = nodes.filter(|(id, _)| groups.iter().any(|it| it.peers.contains(id)));
        let peers = members.zip(0..).map(|((id, node), slot)| Peer {
            id,
            name: node.name.clone(),
            key: NameKey::of(&node.name),
            slot,
        });

        Self {
            owner: Owner::of(config),
            me: NameKey::of(name),
            name: name.into(),
            peers: peers.collect(),
            groups,
        }
    }

    pub(super) fn vips(&self) -> impl Iterator<Item = &Vip> {
        self.groups.iter().flat_map(|group| &group.vips)
    }

    pub(super) fn peer(&self, id: NodeId) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.id == id)
    }

    /// Whether some VIP belongs to the address family of `ip`. The tunnel itself always uses IPv4.
    pub(super) fn uses_family(&self, ip: IpAddr) -> bool {
        ip.is_ipv4() || self.vips().any(|vip| vip.alias.is_ipv6())
    }
}
