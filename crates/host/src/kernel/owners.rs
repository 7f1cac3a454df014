//! Asks the local network which other hosts have an address. This finds a host that never announces its address.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::os::fd::IntoRawFd as _;
use std::time::Duration;

use pnet_datalink::{Channel, ChannelType, Config, MacAddr, NetworkInterface};
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use vipward_sys::clock;
use vipward_sys::netlink::{InterfaceAddress, Link, Netlink};

const REPLY_TIMEOUT: Duration = Duration::from_millis(250);
/// How often the neighbour table is read. The kernel takes up to 8 s to confirm or discard an outdated entry.
const MAX_TABLE_READS: usize = 40;
const DISCARD_PORT: u16 = 9;

const ARP: u16 = 0x0806;
/// The start of an ARP packet: Ethernet, IPv4, the lengths of their addresses, and the operation.
const REQUEST: [u8; 8] = [0, 1, 8, 0, 6, 4, 0, 1];
const REPLY: [u8; 8] = [0, 1, 8, 0, 6, 4, 0, 2];
const ETHERNET_HEADER_BYTES: usize = 14;

/// The MAC addresses of the other hosts that answer for `ip`, on `interface` or else in the subnet of `ip`.
///
/// For IPv6, or without `CAP_NET_RAW`, the kernel resolves the address. That finds at most one host, and none if this
/// host has the address itself.
///
/// # Errors
///
/// If the kernel cannot be queried.
pub async fn address_owners(ip: IpAddr, interface: Option<&str>) -> io::Result<BTreeSet<String>> {
    let netlink = Netlink::open()?;
    let view = netlink.snapshot().await?;
    let has_subnet = |link: &Link| {
        view.addresses
            .iter()
            .any(|it| it.shares_subnet(&InterfaceAddress::new(link.index, ip, it.prefix)))
    };
    let mut ethernet = view.links.iter().filter(|it| it.mac.is_some());
    let link = ethernet.find(|it| interface.map_or_else(|| has_subnet(it), |name| it.name == name));
    let Some(link) = link.cloned() else { return Ok(BTreeSet::new()) };

    let probed = match ip {
        IpAddr::V4(ip) => spawn_blocking(move || probe(&link, ip)).await?.ok(),
        IpAddr::V6(_) => None,
    };
    let owners = match probed {
        Some(owners) => owners,
        None if view.addresses.iter().any(|it| it.ip == ip) => Vec::new(),
        None => Vec::from_iter(resolve(&netlink, ip).await?),
    };

    // A second interface on the segment also receives the request.
    let others = owners.into_iter().filter(|mac| view.links.iter().all(|it| it.mac != Some(*mac)));
    Ok(others.map(|mac| MacAddr::from(mac).to_string()).collect())
}

/// Sends an ARP probe (RFC 5227). It has no sender address, so it changes no neighbour's cache.
fn probe(link: &Link, ip: Ipv4Addr) -> io::Result<Vec<[u8; 6]>> {
    let mac = link.mac.unwrap_or_default();
    let socket = socket_with(AddressFamily::PACKET, SocketType::RAW, SocketFlags::CLOEXEC, None)?;
    let config = Config {
        channel_type: ChannelType::Layer3(ARP),
        promiscuous: false,
        socket_fd: Some(socket.into_raw_fd()),
        read_timeout: Some(REPLY_TIMEOUT),
        write_timeout: Some(REPLY_TIMEOUT),
        ..Config::default()
    };
    let interface = NetworkInterface {
        name: link.name.clone(),
        description: String::new(),
        index: link.index,
        mac: Some(mac.into()),
        ips: Vec::new(),
        flags: 0,
    };
    let Channel::Ethernet(mut sender, mut receiver) = pnet_datalink::channel(&interface, config)?
    else {
        return Err(io::ErrorKind::Unsupported.into());
    };

    let frame =
        [&[0xff; 6][..], &mac, &ARP.to_be_bytes(), &REQUEST, &mac, &[0; 10], &ip.octets()].concat();
    sender.send_to(&frame, None).transpose()?;

    let (mut owners, deadline) = (Vec::new(), clock::now() + REPLY_TIMEOUT);
    while let Ok(frame) = receiver.next() {
        owners.extend(replying_host(frame, ip));
        if clock::now() >= deadline {
            break;
        }
    }
    Ok(owners)
}

fn replying_host(frame: &[u8], ip: Ipv4Addr) -> Option<[u8; 6]> {
    let (mac, rest) =
        frame.get(ETHERNET_HEADER_BYTES..)?.strip_prefix(&REPLY)?.split_first_chunk()?;
    rest.starts_with(&ip.octets()).then_some(*mac)
}

/// Makes the kernel resolve `ip`, by sending it an empty datagram.
async fn resolve(netlink: &Netlink, ip: IpAddr) -> io::Result<Option<[u8; 6]>> {
    let any: IpAddr =
        if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    UdpSocket::bind((any, 0))?.send_to(&[], (ip, DISCARD_PORT))?;

    for _ in 0..MAX_TABLE_READS {
        sleep(REPLY_TIMEOUT).await;
        let entry = netlink.neighbours().await?.into_iter().find(|it| it.ip == ip);
        if entry.is_none_or(|it| it.is_reachable) {
            return Ok(entry.map(|it| it.mac));
        }
    }
    Ok(None)
}
