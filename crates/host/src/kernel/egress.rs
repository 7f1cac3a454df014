//! Detects replies that leave through the wrong interface. Clouds drop packets with another interface's source address.

use std::io;
use std::net::{IpAddr, Ipv4Addr};

use vipward_sys::netlink::{Netlink, NetworkSnapshot};

/// Stands for any remote host in route lookups. The range is unassigned (RFC 5737), and nothing is sent.
const REMOTE_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);

/// A local address whose packets leave through a different interface than the one it is configured on.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct EgressMismatch {
    /// The local address.
    pub ip: Ipv4Addr,
    /// The interface that the address is configured on.
    pub interface: String,
    /// The interface through which packets from the address leave.
    pub egress_interface: String,
}

/// Finds those of `addresses` that are configured locally but reply through a different interface. Routes are checked
/// towards each of `peers` and towards a remote network.
///
/// # Errors
///
/// The netlink error, if the kernel cannot be queried.
pub async fn egress_mismatches(
    addresses: &[Ipv4Addr],
    peers: &[Ipv4Addr],
) -> io::Result<Vec<EgressMismatch>> {
    let netlink = Netlink::open()?;
    let view = netlink.snapshot().await?;
    let mut mismatches = Vec::new();
    for ip in addresses {
        let Some(held) = view.addresses.iter().find(|held| held.ip == IpAddr::V4(*ip)) else {
            continue;
        };
        let lo = view.links.iter().any(|link| link.index == held.link && link.loopback);
        if lo {
            continue; // It belongs to the machine as a whole.
        }
        for to in peers.iter().chain([&REMOTE_ADDRESS]) {
            let out = netlink.egress_link(*ip, *to).await?;
            if let Some(out) = out.filter(|out| *out != held.link) {
                let (interface, egress_interface) = (name(&view, held.link), name(&view, out));
                mismatches.push(EgressMismatch { ip: *ip, interface, egress_interface });
                break;
            }
        }
    }
    Ok(mismatches)
}

fn name(view: &NetworkSnapshot, link: u32) -> String {
    let found = view.links.iter().find(|it| it.index == link);
    found.map_or_else(|| format!("interface {link}"), |link| link.name.clone())
}

#[cfg(test)]
mod tests {
    use vipward_test_support::namespace::{ip, isolated, veth_pair};

    use super::*;

    #[test]
    fn answers_that_leave_by_another_interface_are_found_until_there_is_a_rule() {
        let test = async {
            // Given two interfaces in one subnet, and the way out at the first,
            veth_pair("eth0", "far0");
            veth_pair("eth1", "far1");
            ip("address add 10.0.1.10/24 dev eth0");
            ip("address add 10.0.1.20/24 dev eth1");
            ip("route add default via 10.0.1.1 dev eth0");
            let (own, second) = (Ipv4Addr::new(10, 0, 1, 10), Ipv4Addr::new(10, 0, 1, 20));
            let absent = Ipv4Addr::new(10, 0, 1, 50);
            let stray = EgressMismatch {
                ip: second,
                interface: "eth1".to_owned(),
                egress_interface: "eth0".to_owned(),
            };
            // then the second's answers leave by the first,
            assert_eq!(egress_mismatches(&[own, second, absent], &[]).await.unwrap(), [stray]);
            // until it has a table of its own.
            ip("route add default via 10.0.1.1 dev eth1 table 101");
            ip("rule add from 10.0.1.20 lookup 101");
            assert_eq!(egress_mismatches(&[own, second], &[]).await.unwrap(), []);
        };
        isolated(None, test);
    }
}
