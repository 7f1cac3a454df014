//! A VXLAN interface that reaches several peers, each by a static MAC address.

use std::io;
use std::net::{IpAddr, Ipv4Addr};

use netlink_packet_core::DefaultNla;
use netlink_packet_route::link::{InfoVxlan, LinkAttribute, LinkMessage};
use netlink_packet_route::neighbour::NeighbourFlags;
use netlink_packet_route::route::{RouteProtocol, RouteScope, RouteType};
use rtnetlink::{LinkUnspec, LinkVxlan, RouteMessageBuilder};
use rustix::io::Errno;

use super::request::ignoring;
use super::{Netlink, tunnel};

/// The name of the bridge's tunnel interface.
pub const BRIDGE_TUNNEL: &str = "vipward-bridge";

/// `RT_TABLE_LOCAL`.
pub(super) const LOCAL_TABLE: u32 = 255;
/// The IPv4 settings of the interface, by their `IPV4_DEVCONF_*` numbers: a loose `rp_filter`, `accept_local` and
/// `src_valid_mark`. Together they admit a marked packet from any source, including this host.
const IPV4_SETTINGS: [(u16, u32); 3] = [LOOSE_FILTER, (23, 1), (24, 1)];
pub(super) const LOOSE_FILTER: (u16, u32) = (8, 2);

/// The settings of the interface.
#[derive(Clone, Copy, Debug)]
pub struct MeshTunnel {
    /// The interface's name.
    pub name: &'static str,
    /// The VXLAN network identifier.
    pub vni: u32,
    /// The outer source address.
    pub local: Ipv4Addr,
    /// The destination UDP port.
    pub port: u16,
    /// The lowest and the highest source UDP port.
    pub source_ports: (u16, u16),
    /// The interface's MAC address.
    pub mac: [u8; 6],
    /// The interface's MTU.
    pub mtu: u32,
}

impl MeshTunnel {
    fn matches(&self, link: &LinkMessage) -> bool {
        let attributes = [LinkAttribute::Address(self.mac.into()), LinkAttribute::Mtu(self.mtu)];
        let settings = [InfoVxlan::Id(self.vni), InfoVxlan::Local(self.local)];
        attributes.iter().all(|it| link.attributes.contains(it))
            && settings.iter().all(|it| tunnel::settings(link).contains(it))
    }
}

impl Netlink {
    /// Creates the interface unless it exists with these settings, and returns its index. A new one is down.
    pub async fn ensure_mesh_tunnel(&self, wanted: &MeshTunnel) -> io::Result<u32> {
        let MeshTunnel { name, vni, local, port, source_ports: (lowest, highest), mac, mtu } =
            *wanted;
        if let Some(link) = self.link_message(name).await?.filter(|link| wanted.matches(link)) {
            return Ok(link.header.index);
        }
        self.remove_named_tunnel(name, vni).await?;
        let link = LinkVxlan::new(name, vni).local(local).port(port).learning(false);
        let link = link.port_range(lowest, highest).address(mac.into()).mtu(mtu);
        self.add_link(name, link.build()).await
    }

    /// Brings the interface up with its IPv4 settings, over netlink because the service cannot write to `/proc/sys`.
    /// The caller repeats this, because udev applies the host's sysctl files to a new interface a moment later.
    pub async fn start_mesh_tunnel(&self, link: u32) -> io::Result<()> {
        self.start_with_ipv4_settings(link, &IPV4_SETTINGS).await
    }

    pub(super) async fn start_with_ipv4_settings(
        &self,
        link: u32,
        settings: &[(u16, u32)],
    ) -> io::Result<()> {
        const NESTED: u16 = 1 << 15;
        let nested = |kind: u16, inside: &[u8]| {
            let length = u16::try_from(inside.len() + 4).unwrap_or(u16::MAX);
            [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), inside].concat()
        };
        let settings: Vec<_> =
            settings.iter().map(|(kind, value)| nested(*kind, &value.to_ne_bytes())).collect();
        // IFLA_AF_SPEC contains AF_INET, which contains IFLA_INET_CONF.
        let inet = nested(2 | NESTED, &nested(1 | NESTED, &settings.concat()));
        let attribute = LinkAttribute::Other(DefaultNla::new(26 | NESTED, inet));
        self.set(LinkUnspec::new_with_index(link).append_extra_attribute(attribute).up()).await
    }

    /// Adds or replaces a permanent neighbour entry.
    pub async fn set_neighbour(&self, link: u32, ip: IpAddr, mac: [u8; 6]) -> io::Result<()> {
        let request = self.handle.neighbours().add(link, ip).link_layer_address(&mac);
        self.execute(request.replace().execute()).await
    }

    /// Sends the frames for `mac` to the outer address `peer`.
    pub async fn set_tunnel_peer(&self, link: u32, mac: [u8; 6], peer: Ipv4Addr) -> io::Result<()> {
        let request = self.handle.neighbours().add_bridge(link, &mac).flags(NeighbourFlags::Own);
        self.execute(request.destination(peer.into()).replace().execute()).await
    }

    /// Lets this host send from exactly these additional IPv4 addresses. They are put on `link` without their local
    /// routes, so the host neither answers ARP requests for them nor delivers its own packets to them.
    pub async fn set_source_addresses(&self, link: u32, wanted: &[IpAddr]) -> io::Result<()> {
        let mut present = self.added_addresses(false).await?;
        present.retain(|address| address.link == link);
        for address in present.iter().filter(|address| !wanted.contains(&address.ip)) {
            self.remove_address(*address).await?;
        }

        for ip in wanted {
            let IpAddr::V4(ipv4) = *ip else { continue };
            if !present.iter().any(|address| address.ip == *ip) {
                self.add_address(link, *ip, None).await?;
            }

            let route = RouteMessageBuilder::<Ipv4Addr>::new().destination_prefix(ipv4, 32);
            let route = route.output_interface(link).table_id(LOCAL_TABLE).kind(RouteType::Local);
            let route = route.scope(RouteScope::Host).protocol(RouteProtocol::Kernel).build();
            ignoring(&[Errno::SRCH], self.execute(self.handle.route().del(route).execute()).await)?;
        }
        Ok(())
    }
}
