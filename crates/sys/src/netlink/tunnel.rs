//! Point-to-point VXLAN tunnels. They use unicast UDP, so they work in clouds that drop multicast.

use std::io;
use std::net::IpAddr;

use netlink_packet_core::DefaultNla;
use netlink_packet_route::link::{
    AfSpecInet6, AfSpecUnspec, In6AddrGenMode, InfoData, InfoVxlan, LinkAttribute, LinkFlags,
    LinkInfo, LinkMessage,
};
use rtnetlink::{LinkMessageBuilder, LinkUnspec, LinkVxlan};
use rustix::io::Errno;

use super::Netlink;
use super::request::ignoring;

/// The settings of a tunnel whose neighbours are configured statically. It does not learn MAC addresses.
#[derive(Clone, Copy, Debug)]
pub struct TunnelOptions {
    /// The link's own MAC address.
    pub mac: [u8; 6],
    /// The link's MTU.
    pub mtu: u32,
}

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
        options: Option<TunnelOptions>,
    ) -> io::Result<u32> {
        let link = LinkVxlan::new(name, vni).port(endpoints.port);
        let link = match endpoints.from {
            IpAddr::V4(ip) => link.local(ip),
            IpAddr::V6(ip) => link.local6(ip),
        };
        let mut link = match endpoints.to {
            IpAddr::V4(ip) => link.remote(ip),
            IpAddr::V6(ip) => link.remote6(ip),
        };
        if let Some(TunnelOptions { mac, mtu }) = options {
            link = link.address(mac.into()).mtu(mtu).learning(false);
        }
        self.execute(self.handle.link().add(link.build()).execute()).await?;
        let index = self.link_message(name).await?.ok_or(Errno::NODEV)?.header.index;
        let no_address = AfSpecUnspec::Inet6(vec![AfSpecInet6::AddrGenMode(In6AddrGenMode::None)]);
        let link = || LinkUnspec::new_with_index(index);
        // This fails if IPv6 is disabled, and then the link gets no address either.
        let _ = self
            .set(link().append_extra_attribute(LinkAttribute::AfSpecUnspec(vec![no_address])))
            .await;
        self.set(link().up()).await?;
        Ok(index)
    }

    async fn set(&self, change: LinkMessageBuilder<LinkUnspec>) -> io::Result<()> {
        self.execute(self.handle.link().set(change.build()).execute()).await
    }

    /// Makes reverse path filtering on a link take firewall marks into account. Equivalent to the link's
    /// `src_valid_mark` sysctl, which a service with a read-only `/proc/sys` cannot write.
    pub async fn enable_src_valid_mark(&self, link: u32) -> io::Result<()> {
        const NESTED: u16 = 1 << 15;
        let nested = |kind: u16, inside: &[u8]| {
            let length = u16::try_from(inside.len() + 4).unwrap_or(u16::MAX);
            [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), inside].concat()
        };
        // Of IFLA_AF_SPEC: AF_INET, IFLA_INET_CONF, IPV4_DEVCONF_SRC_VMARK.
        let setting = nested(24, &1_u32.to_ne_bytes());
        let inet = nested(2 | NESTED, &nested(1 | NESTED, &setting));
        let attribute = LinkAttribute::Other(DefaultNla::new(26 | NESTED, inet));
        self.set(LinkUnspec::new_with_index(link).append_extra_attribute(attribute)).await
    }

    /// Sets a link's alias, which lasts as long as the link.
    pub async fn set_label(&self, link: u32, label: &str) -> io::Result<()> {
        self.set(LinkUnspec::new_with_index(link).alias(label)).await
    }

    /// Removes a tunnel. A missing link is not an error.
    pub async fn remove_tunnel(&self, link: u32) -> io::Result<()> {
        ignoring(&[Errno::NODEV], self.execute(self.handle.link().del(link).execute()).await)
    }
}

impl Tunnel {
    fn read(LinkMessage { header, attributes, .. }: &LinkMessage, vni: u32) -> Self {
        let label = attributes.iter().find_map(|it| {
            if let LinkAttribute::IfAlias(label) = it { Some(label.clone()) } else { None }
        });
        let info = attributes.iter().find_map(|it| {
            let LinkAttribute::LinkInfo(info) = it else { return None };
            info.iter().find_map(|it| {
                if let LinkInfo::Data(InfoData::Vxlan(data)) = it { Some(data) } else { None }
            })
        });
        Self {
            index: header.index,
            label: label.unwrap_or_default(),
            endpoints: info.and_then(|data| endpoints(data, vni)),
            up: header.flags.contains(LinkFlags::Up),
        }
    }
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
