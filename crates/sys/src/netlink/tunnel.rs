//! A tunnel to one other machine: VXLAN over UDP, which clouds carry where they drop multicast.

use std::io;
use std::net::IpAddr;

use netlink_packet_core::{DefaultNla, NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::link::{
    AfSpecInet6, AfSpecUnspec, In6AddrGenMode, InfoData, InfoKind, InfoVxlan, LinkAttribute,
    LinkExtentMask, LinkFlags, LinkInfo, LinkMessage,
};
use rustix::io::Errno;

use super::{Netlink, is};

/// Names the network inside of the tunnel, and tells ours from others'.
const NETWORK: u32 = 7400;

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
    /// The link of that name, if there is one.
    pub async fn tunnel(&self, name: &str) -> io::Result<Option<Tunnel>> {
        let mut message = LinkMessage::default();
        message.attributes.push(LinkAttribute::IfName(name.to_owned()));
        message.attributes.push(LinkAttribute::ExtMask(vec![LinkExtentMask::SkipStats]));
        match self.ask(RouteNetlinkMessage::GetLink(message), NLM_F_ACK).await {
            Ok((answers, _)) => Ok(answers.iter().find_map(Tunnel::read)),
            Err(error) if is(&error, Errno::NODEV) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Makes one and takes it up. It gets no address of its own, by which whoever can write into it might reach
    /// what listens on this machine.
    pub async fn make_tunnel(&self, name: &str, way: Way) -> io::Result<()> {
        let mut message = LinkMessage::default();
        let mut data = vec![InfoVxlan::Id(NETWORK), InfoVxlan::Port(way.port)];
        data.push(match way.from {
            IpAddr::V4(ip) => InfoVxlan::Local(ip),
            IpAddr::V6(ip) => InfoVxlan::Local6(ip),
        });
        data.push(match way.to {
            IpAddr::V4(ip) => InfoVxlan::Group(ip),
            IpAddr::V6(ip) => InfoVxlan::Group6(ip),
        });
        message.attributes = vec![
            LinkAttribute::IfName(name.to_owned()),
            LinkAttribute::LinkInfo(vec![
                LinkInfo::Kind(InfoKind::Vxlan),
                LinkInfo::Data(InfoData::Vxlan(data)),
            ]),
        ];
        let flags = NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL;
        self.ask(RouteNetlinkMessage::NewLink(message), flags).await?;
        let named = || {
            let mut message = LinkMessage::default();
            message.attributes.push(LinkAttribute::IfName(name.to_owned()));
            message
        };
        let (mut mute, mut up) = (named(), named());
        let none = AfSpecInet6::AddrGenMode(In6AddrGenMode::None);
        mute.attributes.push(LinkAttribute::AfSpecUnspec(vec![AfSpecUnspec::Inet6(vec![none])]));
        // Where IPv6 is switched off there is nothing to mute.
        let _ = self.ask(RouteNetlinkMessage::SetLink(mute), NLM_F_ACK).await;
        (up.header.flags, up.header.change_mask) = (LinkFlags::Up, LinkFlags::Up);
        self.ask(RouteNetlinkMessage::SetLink(up), NLM_F_ACK).await.map(drop)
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
        let mut message = LinkMessage::default();
        message.header.index = link;
        message.attributes.push(LinkAttribute::Other(DefaultNla::new(26 | NESTED, inet)));
        self.ask(RouteNetlinkMessage::SetLink(message), NLM_F_ACK).await.map(drop)
    }

    /// Writes something on it, which goes with it.
    pub async fn label(&self, link: u32, label: &str) -> io::Result<()> {
        let mut message = LinkMessage::default();
        message.header.index = link;
        message.attributes.push(LinkAttribute::IfAlias(label.to_owned()));
        self.ask(RouteNetlinkMessage::SetLink(message), NLM_F_ACK).await.map(drop)
    }

    /// Removes it. That it is gone already is no error.
    pub async fn remove_tunnel(&self, link: u32) -> io::Result<()> {
        let mut message = LinkMessage::default();
        message.header.index = link;
        match self.ask(RouteNetlinkMessage::DelLink(message), NLM_F_ACK).await {
            Err(error) if !is(&error, Errno::NODEV) => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }
}

impl Tunnel {
    fn read(message: &RouteNetlinkMessage) -> Option<Self> {
        let RouteNetlinkMessage::NewLink(LinkMessage { header, attributes, .. }) = message else {
            return None;
        };
        let label = attributes.iter().find_map(|it| {
            if let LinkAttribute::IfAlias(label) = it { Some(label.clone()) } else { None }
        });
        let info = attributes.iter().find_map(|it| {
            let LinkAttribute::LinkInfo(info) = it else { return None };
            info.iter().find_map(|it| {
                if let LinkInfo::Data(InfoData::Vxlan(data)) = it { Some(data) } else { None }
            })
        });
        Some(Self {
            index: header.index,
            label: label.unwrap_or_default(),
            way: info.and_then(|data| way(data)),
            up: header.flags.contains(LinkFlags::Up),
        })
    }
}

fn way(data: &[InfoVxlan]) -> Option<Way> {
    let (mut from, mut to, mut port) = (None, None, None);
    if !data.contains(&InfoVxlan::Id(NETWORK)) {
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
