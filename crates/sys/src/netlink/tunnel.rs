//! Point-to-point VXLAN tunnels. They use unicast UDP, so they work in clouds that drop multicast.

use std::io;
use std::net::{IpAddr, Ipv4Addr};

use netlink_packet_route::link::{
    AfSpecInet6, AfSpecUnspec, In6AddrGenMode, InfoData, InfoVxlan, LinkAttribute, LinkFlags,
    LinkInfo, LinkMessage,
};
use rtnetlink::{LinkMessageBuilder, LinkUnspec, LinkVxlan};
use rustix::io::Errno;

use super::Netlink;
use super::mesh::LOOSE_FILTER;
use super::request::ignoring;

/// An address for a tunnel that no packet from outside can reach.
const PLACEHOLDER_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 74, 1);

/// The outer addresses and port of a tunnel.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct TunnelEndpoints {
    /// The local address.
    pub from: IpAddr,
    /// The remote address.
    pub to: IpAddr,
    /// The destination UDP port.
    pub port: u16,
}

/// A link found under a tunnel's name. It may have been created by another program.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Tunnel {
    /// The link's index.
    pub index: u32,
    /// The link's alias, as set by [`Netlink::set_label`]; empty if it has none.
    pub label: String,
    /// The endpoints; `None` if the link is not one of vipward's tunnels.
    pub endpoints: Option<TunnelEndpoints>,
    /// Whether the link is administratively up.
    pub up: bool,
}

impl Netlink {
    /// The link of that name, if there is one. It counts as ours only if it has the VXLAN network identifier `vni`.
    pub async fn tunnel(&self, name: &str, vni: u32) -> io::Result<Option<Tunnel>> {
        Ok(self.link_message(name).await?.map(|link| Tunnel::read(&link, vni)))
    }

    /// Creates a tunnel, brings it up, and returns its link index. It gets no address of its own, through which
    /// anyone who can send into the tunnel could reach this host's services.
    pub async fn create_tunnel(
        &self,
        name: &str,
        vni: u32,
        endpoints: TunnelEndpoints,
    ) -> io::Result<u32> {
        let link = LinkVxlan::new(name, vni).port(endpoints.port);
        let link = match endpoints.from {
            IpAddr::V4(ip) => link.local(ip),
            IpAddr::V6(ip) => link.local6(ip),
        };
        let link = match endpoints.to {
            IpAddr::V4(ip) => link.remote(ip),
            IpAddr::V6(ip) => link.remote6(ip),
        };

        let index = self.add_link(name, link.build()).await?;
        self.set(LinkUnspec::new_with_index(index).up()).await?;
        Ok(index)
    }

    /// Lets the tunnel's packets pass any reverse path filter. Even a loose one drops everything on an interface without an
    /// address. The caller repeats this, because udev and `sysctl --system` reset the filter.
    pub async fn admit_from_tunnel(&self, name: &str, link: u32) -> io::Result<()> {
        let filter = std::fs::read_to_string(format!("/proc/sys/net/ipv4/conf/{name}/rp_filter"));
        if !filter.is_ok_and(|value| value.trim().parse() == Ok(LOOSE_FILTER.1)) {
            self.start_with_ipv4_settings(link, &[LOOSE_FILTER]).await?;
        }
        self.add_address(link, PLACEHOLDER_ADDRESS.into(), None).await
    }

    /// Creates a link that gets no address, and returns its index.
    pub(super) async fn add_link(&self, name: &str, link: LinkMessage) -> io::Result<u32> {
        self.execute(self.handle.link().add(link).execute()).await?;
        let index = self.link_message(name).await?.ok_or(Errno::NODEV)?.header.index;
        let no_address = AfSpecUnspec::Inet6(vec![AfSpecInet6::AddrGenMode(In6AddrGenMode::None)]);
        let link = LinkUnspec::new_with_index(index);
        // This fails if IPv6 is disabled, and then the link gets no address either.
        let _ = self
            .set(link.append_extra_attribute(LinkAttribute::AfSpecUnspec(vec![no_address])))
            .await;
        Ok(index)
    }

    pub(super) async fn set(&self, change: LinkMessageBuilder<LinkUnspec>) -> io::Result<()> {
        self.execute(self.handle.link().set(change.build()).execute()).await
    }

    /// Sets a link's alias, which lasts as long as the link.
    pub async fn set_label(&self, link: u32, label: &str) -> io::Result<()> {
        self.set(LinkUnspec::new_with_index(link).alias(label)).await
    }

    /// Removes the link of that name if it has the VXLAN network identifier `vni`, and returns whether it did.
    pub async fn remove_named_tunnel(&self, name: &str, vni: u32) -> io::Result<bool> {
        let has_vni = |link: &LinkMessage| settings(link).contains(&InfoVxlan::Id(vni));
        let Some(link) = self.link_message(name).await?.filter(has_vni) else { return Ok(false) };
        self.remove_tunnel(link.header.index).await.map(|()| true)
    }

    /// Removes a tunnel. A missing link is not an error.
    pub async fn remove_tunnel(&self, link: u32) -> io::Result<()> {
        ignoring(&[Errno::NODEV], self.execute(self.handle.link().del(link).execute()).await)
    }
}

impl Tunnel {
    fn read(link: &LinkMessage, vni: u32) -> Self {
        let LinkMessage { header, attributes, .. } = link;
        let label = attributes.iter().find_map(|it| {
            if let LinkAttribute::IfAlias(label) = it { Some(label.clone()) } else { None }
        });
        Self {
            index: header.index,
            label: label.unwrap_or_default(),
            endpoints: endpoints(settings(link), vni),
            up: header.flags.contains(LinkFlags::Up),
        }
    }
}

/// The VXLAN settings of a link; empty if it is of a different kind.
pub(super) fn settings(link: &LinkMessage) -> &[InfoVxlan] {
    let found = link.attributes.iter().find_map(|it| {
        let LinkAttribute::LinkInfo(info) = it else { return None };
        info.iter().find_map(|it| {
            if let LinkInfo::Data(InfoData::Vxlan(data)) = it { Some(data) } else { None }
        })
    });
    found.map_or(&[], Vec::as_slice)
}

fn endpoints(data: &[InfoVxlan], vni: u32) -> Option<TunnelEndpoints> {
    let (mut from, mut to, mut port) = (None, None, None);
    if !data.contains(&InfoVxlan::Id(vni)) {
        return None;
    }

    for attribute in data {
        if let InfoVxlan::Local(ip) = attribute {
            from = Some(IpAddr::V4(*ip));
        } else if let InfoVxlan::Local6(ip) = attribute {
            from = Some(IpAddr::V6(*ip));
        } else if let InfoVxlan::Group(ip) = attribute {
            to = Some(IpAddr::V4(*ip));
        } else if let InfoVxlan::Group6(ip) = attribute {
            to = Some(IpAddr::V6(*ip));
        } else if let InfoVxlan::Port(number) = attribute {
            port = Some(*number);
        }
    }

    Some(TunnelEndpoints { from: from?, to: to?, port: port? })
}
