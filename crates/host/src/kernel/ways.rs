//! By which interface answers leave: a cloud drops what comes from another one's address.

use std::io;
use std::net::{IpAddr, Ipv4Addr};

use vipward_sys::netlink::{Netlink, View};

/// Somewhere else: nobody has an address of this range (RFC 5737), and nothing is sent.
const ELSEWHERE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);

/// An address of this machine whose packets leave by another interface than its own.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Stray {
    /// The address.
    pub ip: Ipv4Addr,
    /// The interface that has it.
    pub on: String,
    /// The one by which packets leave that come from it.
    pub leaves_by: String,
}

/// Which of these addresses answer by another interface, as far as this machine has them. Each is looked up towards
/// those of `peers`, and towards any other network.
///
/// # Errors
///
/// What the kernel says when it cannot be asked.
pub async fn strays(addresses: &[Ipv4Addr], peers: &[Ipv4Addr]) -> io::Result<Vec<Stray>> {
    let netlink = Netlink::open()?;
    let view = netlink.view().await?;
    let mut strays = Vec::new();
    for ip in addresses {
        let Some(held) = view.held.iter().find(|held| held.ip == IpAddr::V4(*ip)) else { continue };
        let lo = view.links.iter().any(|link| link.index == held.link && link.loopback);
        if lo {
            continue; // It belongs to the machine as a whole.
        }
        for to in peers.iter().chain([&ELSEWHERE]) {
            let out = netlink.way_out(*ip, *to).await?;
            if let Some(out) = out.filter(|out| *out != held.link) {
                let (on, leaves_by) = (name(&view, held.link), name(&view, out));
                strays.push(Stray { ip: *ip, on, leaves_by });
                break;
            }
        }
    }
    Ok(strays)
}

fn name(view: &View, link: u32) -> String {
    let found = view.links.iter().find(|it| it.index == link);
    found.map_or_else(|| format!("interface {link}"), |link| link.name.clone())
}

#[cfg(test)]
mod tests {
    use vipward_test_support::namespace::{ip, isolated, pair};

    use super::*;

    #[test]
    fn answers_that_leave_by_another_interface_are_found_until_there_is_a_rule() {
        let test = async {
            // Given two interfaces in one subnet, and the way out at the first,
            pair("eth0", "far0");
            pair("eth1", "far1");
            ip("address add 10.0.1.10/24 dev eth0");
            ip("address add 10.0.1.20/24 dev eth1");
            ip("route add default via 10.0.1.1 dev eth0");
            let (own, second) = (Ipv4Addr::new(10, 0, 1, 10), Ipv4Addr::new(10, 0, 1, 20));
            let absent = Ipv4Addr::new(10, 0, 1, 50);
            let stray = Stray { ip: second, on: "eth1".to_owned(), leaves_by: "eth0".to_owned() };
            // then the second's answers leave by the first,
            assert_eq!(strays(&[own, second, absent], &[]).await.unwrap(), [stray]);
            // until it has a table of its own.
            ip("route add default via 10.0.1.1 dev eth1 table 101");
            ip("rule add from 10.0.1.20 lookup 101");
            assert_eq!(strays(&[own, second], &[]).await.unwrap(), []);
        };
        isolated(None, test);
    }
}
