//! Sets up the bridge's tunnel, and the routes into and out of it.
//!
//! One VXLAN interface reaches all peers. Each peer has a next hop on it, and a mark that routes replies to that hop.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

use socket2::SockRef;
use vipward_core::NodeId;
use vipward_sys::netlink::{BRIDGE_TUNNEL, MeshTunnel, Netlink, RoutingRule, RuleSelector};

use super::layout::{Layout, NameKey};

/// The tunnel's UDP port, which is also the destination port of a probe inside the tunnel.
pub(super) const TUNNEL_PORT: u16 = 7601;
/// The destination port of a probe that the peer's kernel has returned.
pub(super) const RETURNED_PROBE_PORT: u16 = 7602;
/// The VXLAN network identifier.
pub(super) const TUNNEL_ID: u32 = 7602;
/// The range of the tunnel's source ports, which only privileged users can bind.
pub(super) const SOURCE_PORTS: (u16, u16) = (512, 1023);
/// The bytes that the tunnel adds to a packet.
pub(super) const TUNNEL_OVERHEAD: u32 = 50;
/// The IPv4 and UDP headers of a probe.
const PROBE_HEADERS: u32 = 28;

/// The routing table that delivers the packets from the tunnel locally.
const LOCAL_TABLE: u32 = 7600;
/// The routing table and the mark of the first peer.
const FIRST_PEER_TABLE: u32 = 7610;
const FIRST_PEER_MARK: u32 = 0x7610;
/// More than the number of peers in the largest cluster.
const SLOTS: u8 = 16;
const RULE_PRIORITY: u32 = 100;

const FAMILIES: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::UNSPECIFIED), IpAddr::V6(Ipv6Addr::UNSPECIFIED)];

/// The address that stands for a peer on the tunnel interface.
pub(super) fn next_hop(slot: u8, family: IpAddr) -> IpAddr {
    match family {
        IpAddr::V4(_) => Ipv4Addr::new(169, 254, 76, slot.saturating_add(1)).into(),
        IpAddr::V6(_) => Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0x76, u16::from(slot) + 1).into(),
    }
}

pub(super) fn mark(slot: u8) -> u32 {
    FIRST_PEER_MARK + u32::from(slot)
}

fn peer_rule(slot: u8, family: IpAddr) -> RoutingRule {
    let (selector, table) = (RuleSelector::Mark(mark(slot)), FIRST_PEER_TABLE + u32::from(slot));
    RoutingRule { family, selector, table, priority: RULE_PRIORITY }
}

/// This rule precedes those of the peers, because packets from the tunnel have a peer's mark.
fn local_rule(family: IpAddr) -> RoutingRule {
    let selector = RuleSelector::InputLink(BRIDGE_TUNNEL);
    RoutingRule { family, selector, table: LOCAL_TABLE, priority: RULE_PRIORITY - 1 }
}

/// Creates the tunnel interface if necessary, and returns its index. It stays down until [`ensure`].
pub(super) async fn ensure_tunnel(
    netlink: &Netlink,
    me: NameKey,
    address: Ipv4Addr,
    mtu: u32,
) -> io::Result<u32> {
    let tunnel = MeshTunnel {
        name: BRIDGE_TUNNEL,
        vni: TUNNEL_ID,
        local: address,
        port: TUNNEL_PORT,
        source_ports: SOURCE_PORTS,
        mac: me.mac(),
        mtu,
    };
    netlink.ensure_mesh_tunnel(&tunnel).await
}

/// Opens the tunnel, and adds whatever routing is missing. `endpoints` are the peers' known addresses.
pub(super) async fn ensure(
    netlink: &Netlink,
    layout: &Layout,
    endpoints: &BTreeMap<NodeId, Ipv4Addr>,
) -> io::Result<()> {
    let (settings, link) = (&layout.settings, layout.link);
    netlink.start_mesh_tunnel(link).await?;
    add_control_routes(netlink, layout).await?;

    for family in FAMILIES.into_iter().filter(|family| settings.uses_family(*family)) {
        netlink.add_local_table(family, LOCAL_TABLE, link).await?;
        netlink.add_rule(local_rule(family)).await?;
        for peer in &settings.peers {
            let (hop, rule) = (next_hop(peer.slot, family), peer_rule(peer.slot, family));
            netlink.set_neighbour(link, hop, peer.key.mac()).await?;
            netlink.add_tunnel_table(rule.table, link, hop).await?;
            netlink.add_rule(rule).await?;
        }
    }

    for peer in &settings.peers {
        if let Some(endpoint) = endpoints.get(&peer.id) {
            netlink.set_tunnel_peer(link, peer.key.mac(), *endpoint).await?;
        }
    }

    // A standby replies from the VIP, but its own connections to the VIP must still reach the master.
    let vips = settings.vips().filter(|vip| !vip.is_elastic && vip.alias.is_ipv4());
    let sources: Vec<IpAddr> = vips.map(|vip| vip.local(layout.address)).collect();
    netlink.set_source_addresses(link, &sources).await
}

/// Routes the control addresses into the tunnel, which must be up. The rules forward nothing without these routes.
async fn add_control_routes(netlink: &Netlink, layout: &Layout) -> io::Result<()> {
    for vip in layout.settings.vips() {
        netlink.add_host_route(vip.control(), layout.link).await?;
    }
    Ok(())
}

/// Sends a peer the largest packet that the rules allow in the tunnel.
pub(super) fn send_probe(layout: &Layout, slot: u8) -> io::Result<()> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    socket.set_nonblocking(true)?;
    SockRef::from(&socket).bind_device(Some(BRIDGE_TUNNEL.as_bytes()))?;
    let payload = vec![0; layout.mtu.saturating_sub(TUNNEL_OVERHEAD + PROBE_HEADERS) as usize];
    socket.send_to(&payload, (next_hop(slot, layout.address.into()), TUNNEL_PORT)).map(drop)
}

/// The name of the cluster that the tunnel belongs to; `None` without a tunnel. It is empty until it has been set.
pub(super) async fn tunnel_label(netlink: &Netlink) -> io::Result<Option<String>> {
    Ok(netlink.tunnel(BRIDGE_TUNNEL, TUNNEL_ID).await?.map(|tunnel| tunnel.label))
}

/// Removes the tunnel, with its routes, and the routing rules. Returns whether anything existed.
pub(crate) async fn remove(netlink: &Netlink) -> io::Result<bool> {
    let mut existed = netlink.remove_named_tunnel(BRIDGE_TUNNEL, TUNNEL_ID).await?;
    for family in FAMILIES {
        for rule in (0..SLOTS).map(|slot| peer_rule(slot, family)).chain([local_rule(family)]) {
            existed |= netlink.remove_rule(rule).await;
        }
    }
    Ok(existed)
}
