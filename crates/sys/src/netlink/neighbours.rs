//! Reads the kernel's neighbour table, which ARP and IPv6 neighbour discovery fill.

use std::io;
use std::net::IpAddr;

use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourMessage, NeighbourState,
};

use super::Netlink;

/// A host on a directly connected network.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Neighbour {
    /// The host's IP address.
    pub ip: IpAddr,
    /// The MAC address that last answered for `ip`.
    pub mac: [u8; 6],
    /// Whether the host has responded recently. Otherwise, the entry may be outdated.
    pub is_reachable: bool,
}

impl Netlink {
    /// The neighbours whose MAC address is known.
    pub async fn neighbours(&self) -> io::Result<Vec<Neighbour>> {
        let request = RouteNetlinkMessage::GetNeighbour(NeighbourMessage::default());
        Ok(self.dump(request).await?.iter().filter_map(read).collect())
    }
}

fn read(message: &RouteNetlinkMessage) -> Option<Neighbour> {
    let RouteNetlinkMessage::NewNeighbour(message) = message else { return None };

    let (mut ip, mut mac) = (None, None);
    for attribute in &message.attributes {
        if let NeighbourAttribute::Destination(NeighbourAddress::Inet(address)) = attribute {
            ip = Some(IpAddr::V4(*address));
        } else if let NeighbourAttribute::Destination(NeighbourAddress::Inet6(address)) = attribute
        {
            ip = Some(IpAddr::V6(*address));
        } else if let NeighbourAttribute::LinkLayerAddress(bytes) = attribute {
            mac = bytes.as_slice().try_into().ok();
        }
    }

    let is_reachable = message.header.state == NeighbourState::Reachable;
    Some(Neighbour { ip: ip?, mac: mac?, is_reachable })
}
