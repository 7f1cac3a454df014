//! Asks the local network which other hosts have an address. This finds a host that never announces its address.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddrV6, UdpSocket};
use std::os::fd::IntoRawFd as _;
use std::time::Duration;

use pnet_datalink::{Channel, ChannelType, Config, MacAddr, NetworkInterface};
use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, socket_with};
use socket2::SockRef;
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

/// The start of a neighbour solicitation. The kernel computes the checksum.
const SOLICITATION: [u8; 8] = [135, 0, 0, 0, 0, 0, 0, 0];
const ADVERTISEMENT: u8 = 136;
/// The types and lengths of the options that contain a MAC address.
const SOURCE_MAC: [u8; 2] = [1, 1];
const TARGET_MAC: [u8; 2] = [2, 1];
const SOLICITED_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0);
/// Neighbours discard a solicitation with any other hop limit.
const HOP_LIMIT: u32 = 255;

/// The MAC addresses of the other hosts that answer for `ip`, on `interface` or else in the subnet of `ip`.
///
/// For an IPv6 address that this host lacks, or without `CAP_NET_RAW`, the kernel resolves the address. That finds at
/// most one host, and none if this host has the address itself.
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

    let is_local = view.addresses.iter().any(|it| it.ip == ip);
    let probed = match ip {
        IpAddr::V4(ip) => spawn_blocking(move || probe(&link, ip)).await?.ok(),
        IpAddr::V6(ip) if is_local => spawn_blocking(move || solicit(&link, ip)).await?.ok(),
        IpAddr::V6(_) => None,
    };
    let owners = match probed {
        Some(owners) => owners,
        None if is_local => Vec::new(),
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

/// Sends a neighbour solicitation from the link-local address (RFC 4861). Unlike duplicate address detection, it gets
/// unicast replies, which do not redirect the clients.
fn solicit(link: &Link, ip: Ipv6Addr) -> io::Result<Vec<[u8; 6]>> {
    let raw = socket_with(
        AddressFamily::INET6,
        SocketType::RAW,
        SocketFlags::CLOEXEC,
        Some(ipproto::ICMPV6),
    )?;
    let socket = UdpSocket::from(raw);
    SockRef::from(&socket).set_multicast_hops_v6(HOP_LIMIT)?;
    socket.set_multicast_loop_v6(false)?;
    socket.set_read_timeout(Some(REPLY_TIMEOUT))?;

    let group = SOLICITED_NODES | Ipv6Addr::from_bits(ip.to_bits() & 0xff_ffff);
    let message =
        [&SOLICITATION[..], &ip.octets(), &SOURCE_MAC, &link.mac.unwrap_or_default()].concat();
    socket.send_to(&message, SocketAddrV6::new(group, 0, 0, link.index))?;

    let (mut owners, deadline) = (Vec::new(), clock::now() + REPLY_TIMEOUT);
    let mut buffer = [0; 64];
    while let Ok(length) = socket.recv(&mut buffer) {
        owners.extend(buffer.get(..length).and_then(|it| advertising_host(it, ip)));
        if clock::now() >= deadline {
            break;
        }
    }
    Ok(owners)
}

fn advertising_host(message: &[u8], ip: Ipv6Addr) -> Option<[u8; 6]> {
    let ([ADVERTISEMENT, ..], rest) = message.split_first_chunk::<8>()? else { return None };
    rest.strip_prefix(&ip.octets())?.strip_prefix(&TARGET_MAC)?.first_chunk().copied()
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
