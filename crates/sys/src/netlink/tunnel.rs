//! A tunnel to one other machine: VXLAN over UDP, which clouds carry where they drop multicast.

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

/// From where to where a tunnel leads.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Way {
    pub from: IpAddr,
    pub to: IpAddr,
    pub port: u16,
}

/// A link that has the name of a tunnel.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Tunnel {
    pub index: u32,
    /// What was written on it since it was made.
    pub label: String,
    /// `None`: it is none of ours.
    pub way: Option<Way>,
    pub up: bool,
}

impl Netlink {
    /// The link of that name, if there is one. It counts as ours only if it has the VXLAN network identifier `vni`.
    pub async fn tunnel(&self, name: &str, vni: u32) -> io::Result<Option<Tunnel>> {
        Ok(self.link_message(name).await?.map(|link| Tunnel::read(&link, vni)))
    }

    /// Creates a tunnel, brings it up, and returns its link index. It gets no address of its own, through which
    /// anyone who can send into the tunnel could reach this host's services.
    pub async fn make_tunnel(
        &self,
        name: &str,
        vni: u32,
        way: Way,
        options: Option<TunnelOptions>,
    ) -> io::Result<u32> {
        let link = LinkVxlan::new(name, vni).port(way.port);
        let link = match way.from {
            IpAddr::V4(ip) => link.local(ip),
            IpAddr::V6(ip) => link.local6(ip),
        };
        let mut link = match way.to {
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

    /// Lets the check of source addresses on a link heed marks: what comes by it for a marked way passes. The same as
    /// its sysctl `src_valid_mark`, which a service whose /proc/sys is read-only cannot write.
    pub async fn check_marked_sources(&self, link: u32) -> io::Result<()> {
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

    /// Writes something on it, which goes with it.
    pub async fn label(&self, link: u32, label: &str) -> io::Result<()> {
        self.set(LinkUnspec::new_with_index(link).alias(label)).await
    }

    /// Removes it. That it is gone already is no error.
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
            way: info.and_then(|data| way(data, vni)),
            up: header.flags.contains(LinkFlags::Up),
        }
    }
}

fn way(data: &[InfoVxlan], vni: u32) -> Option<Way> {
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
    Some(Way { from: from?, to: to?, port: port? })
}
