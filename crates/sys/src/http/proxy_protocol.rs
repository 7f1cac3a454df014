//! The header of HAProxy's PROXY protocol.

use std::net::{IpAddr, SocketAddr};

use super::ProxyProtocol;

const V2_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// Version 2 with the LOCAL command, no address family, and no address block.
const V2_LOCAL: [u8; 4] = [0x20, 0, 0, 0];
/// Version 2 with the PROXY command, TCP over IPv4, and 12 bytes of addresses.
const V2_TCP4: [u8; 4] = [0x21, 0x11, 0, 12];
/// Version 2 with the PROXY command, TCP over IPv6, and 36 bytes of addresses.
const V2_TCP6: [u8; 4] = [0x21, 0x21, 0, 36];

/// The header for a connection with this source and destination. A Unix socket has neither.
pub(super) fn header(version: ProxyProtocol, ends: Option<(SocketAddr, SocketAddr)>) -> Vec<u8> {
    match (version, ends) {
        (ProxyProtocol::V1, None) => b"PROXY UNKNOWN\r\n".to_vec(),
        (ProxyProtocol::V1, Some((from, to))) => {
            let family = if to.is_ipv4() { "TCP4" } else { "TCP6" };
            let (from_port, to_port) = (from.port(), to.port());
            format!("PROXY {family} {} {} {from_port} {to_port}\r\n", from.ip(), to.ip()).into()
        }
        (ProxyProtocol::V2, None) => [V2_SIGNATURE, &V2_LOCAL].concat(),
        (ProxyProtocol::V2, Some((from, to))) => [
            V2_SIGNATURE,
            if to.is_ipv4() { &V2_TCP4 } else { &V2_TCP6 },
            &octets(from.ip()),
            &octets(to.ip()),
            &from.port().to_be_bytes(),
            &to.port().to_be_bytes(),
        ]
        .concat(),
    }
}

fn octets(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    }
}
