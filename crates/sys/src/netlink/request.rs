//! Questions and orders to the kernel, each with a deadline.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL, NLM_F_REPLACE};
use netlink_packet_route::address::{
    AddressAttribute, AddressHeaderFlags, AddressMessage, AddressScope, CacheInfo,
};
use netlink_packet_route::link::{LinkAttribute, LinkExtentMask, LinkMessage};
use netlink_packet_route::route::{RouteAddress, RouteAttribute, RouteMessage};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use netlink_proto::sys::protocols::NETLINK_ROUTE;
use rustix::io::Errno;

use super::{Held, Link, Talk, View};

/// A list that changed while it was read is read again so often.
const READS: usize = 5;

/// Links, addresses and routes.
pub struct Netlink(Talk<RouteNetlinkMessage>);

impl Netlink {
    pub fn open() -> io::Result<Self> {
        Talk::open(NETLINK_ROUTE).map(Self)
    }

    /// All links and addresses.
    pub async fn view(&self) -> io::Result<View> {
        let mut links = LinkMessage::default();
        links.attributes.push(LinkAttribute::ExtMask(vec![LinkExtentMask::SkipStats]));
        let mut addresses = AddressMessage::default();
        addresses.header.family = AddressFamily::Unspec;
        let links = self.list(RouteNetlinkMessage::GetLink(links)).await?;
        let held = self.list(RouteNetlinkMessage::GetAddress(addresses)).await?;
        Ok(View {
            links: links.iter().filter_map(link).collect(),
            held: held.iter().filter_map(held_by).collect(),
        })
    }

    /// One link, if there is one of that name.
    pub async fn link(&self, name: &str) -> io::Result<Option<Link>> {
        let mut message = LinkMessage::default();
        message.attributes.push(LinkAttribute::IfName(name.to_owned()));
        message.attributes.push(LinkAttribute::ExtMask(vec![LinkExtentMask::SkipStats]));
        match self.ask(RouteNetlinkMessage::GetLink(message), NLM_F_ACK).await {
            Ok((answers, _)) => Ok(answers.iter().find_map(link)),
            Err(error) if is(&error, Errno::NODEV) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Adds an address, without a route and never to be chosen as the source of other traffic: of IPv4
    /// scope "host" does that, of IPv6 an age. That it is there already is no error. With `lasts` it goes by itself then,
    /// unless it is added again.
    pub async fn add(&self, link: u32, ip: IpAddr, lasts: Option<Duration>) -> io::Result<()> {
        let mut message = address(link, ip, if ip.is_ipv4() { 32 } else { 128 });
        if ip.is_ipv4() {
            message.header.scope = AddressScope::Host;
        } else {
            // Who has it was decided: nobody is asked for two seconds whether it is free.
            message.header.flags = AddressHeaderFlags::Nodad;
        }
        let mut aged = CacheInfo::default();
        aged.ifa_valid =
            lasts.map_or(u32::MAX, |it| u32::try_from(it.as_secs()).unwrap_or(u32::MAX));
        aged.ifa_preferred = if ip.is_ipv4() { aged.ifa_valid } else { 0 };
        message.attributes.push(AddressAttribute::CacheInfo(aged));
        let again = if lasts.is_some() { NLM_F_REPLACE } else { NLM_F_EXCL };
        let flags = NLM_F_ACK | NLM_F_CREATE | again;
        match self.ask(RouteNetlinkMessage::NewAddress(message), flags).await {
            Err(error) if !is(&error, Errno::EXIST) => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Removes an address. That it is gone already is no error.
    pub async fn remove(&self, held: Held) -> io::Result<()> {
        let message = address(held.link, held.ip, held.prefix);
        let gone = |error: &io::Error| is(error, Errno::ADDRNOTAVAIL) || is(error, Errno::NODEV);
        match self.ask(RouteNetlinkMessage::DelAddress(message), NLM_F_ACK).await {
            Err(error) if !gone(&error) => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// By which link a packet would leave that goes from one address to another; `None` if nowhere.
    pub async fn way_out(&self, from: Ipv4Addr, to: Ipv4Addr) -> io::Result<Option<u32>> {
        let mut message = RouteMessage::default();
        message.header.address_family = AddressFamily::Inet;
        (message.header.source_prefix_length, message.header.destination_prefix_length) = (32, 32);
        message.attributes = vec![
            RouteAttribute::Source(RouteAddress::Inet(from)),
            RouteAttribute::Destination(RouteAddress::Inet(to)),
        ];
        let unreachable =
            |error: &io::Error| is(error, Errno::NETUNREACH) || is(error, Errno::HOSTUNREACH);
        match self.ask(RouteNetlinkMessage::GetRoute(message), NLM_F_ACK).await {
            Ok((answers, _)) => Ok(answers.iter().find_map(leaves_by)),
            Err(error) if unreachable(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Whether this process may change addresses: it is found out by removing one of no link.
    pub async fn may_change(&self) -> io::Result<bool> {
        let nowhere =
            Held { link: 0, ip: Ipv4Addr::LOCALHOST.into(), prefix: 32, secondary: false };
        match self.remove(nowhere).await {
            Ok(()) => Ok(true),
            Err(error) if is_refusal(&error) => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn list(&self, question: RouteNetlinkMessage) -> io::Result<Vec<RouteNetlinkMessage>> {
        for _ in 1..READS {
            let (answers, whole) = self.ask(question.clone(), NLM_F_DUMP).await?;
            if whole {
                return Ok(answers);
            }
        }
        // Each change of it is an event too, with which it is read again.
        Ok(self.ask(question, NLM_F_DUMP).await?.0)
    }

    /// The answers, and whether nothing changed while they were gathered.
    pub(super) async fn ask(
        &self,
        question: RouteNetlinkMessage,
        flags: u16,
    ) -> io::Result<(Vec<RouteNetlinkMessage>, bool)> {
        self.0.ask(question, flags).await
    }
}

/// Whether the kernel answered with that error.
pub fn is(error: &io::Error, errno: Errno) -> bool {
    error.raw_os_error() == Some(errno.raw_os_error())
}

/// Whether the kernel answered that this process may not do so.
pub fn is_refusal(error: &io::Error) -> bool {
    is(error, Errno::PERM) || is(error, Errno::ACCESS)
}

fn address(link: u32, ip: IpAddr, prefix: u8) -> AddressMessage {
    let mut message = AddressMessage::default();
    message.header.family = if ip.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    message.header.index = link;
    message.header.prefix_len = prefix;
    message.attributes = vec![AddressAttribute::Local(ip), AddressAttribute::Address(ip)];
    message
}

fn link(message: &RouteNetlinkMessage) -> Option<Link> {
    if let RouteNetlinkMessage::NewLink(message) = message { Link::read(message) } else { None }
}

fn leaves_by(message: &RouteNetlinkMessage) -> Option<u32> {
    let RouteNetlinkMessage::NewRoute(route) = message else { return None };
    let mut attributes = route.attributes.iter();
    attributes.find_map(|it| if let RouteAttribute::Oif(link) = it { Some(*link) } else { None })
}

fn held_by(message: &RouteNetlinkMessage) -> Option<Held> {
    if let RouteNetlinkMessage::NewAddress(message) = message { Held::read(message) } else { None }
}
