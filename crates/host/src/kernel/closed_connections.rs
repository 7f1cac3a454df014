//! Makes a new master's kernel forget the connections that it closed on the VIPs earlier (rule: closed connections).
//!
//! A client may have reused the port of such a connection with the previous master. The kernel, or a stateful firewall,
//! would mistake that client's packets for late ones of the closed connection, and send no reset.
//!
//! Linux remembers a closed connection for one minute, and a stateful firewall for two. Open connections are not
//! affected: a master that was partitioned may still have one from the same port, and the client then waits at least
//! until the load balancer closes it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::sleep;
use vipward_config::{Address, Config};
use vipward_core::{GroupId, NodeId, RoleName, Status, Term};
use vipward_sys::sock_diag::SockDiag;

use super::local_addresses;
use crate::nftables::conntrack;

/// Listing the kernel's connections takes CPU time, which the claims need first.
const CLAIM_HEAD_START: Duration = Duration::from_millis(250);

/// Forgets each group's closed connections once in every term that this node wins. `status` returns the core's current
/// status, and `elected` is notified after each election.
pub async fn forget_closed_connections<F: Future<Output = Option<Status>>>(
    me: NodeId,
    config: watch::Receiver<Arc<Config>>,
    status: impl Fn() -> F,
    elected: &Notify,
) {
    let mut forgotten_in: BTreeMap<GroupId, Term> = BTreeMap::new();
    loop {
        elected.notified().await;
        sleep(CLAIM_HEAD_START).await;
        let Some(status) = status().await else { continue };

        let mut addresses = Vec::new();
        for group in status.groups.iter().filter(|it| it.role == RoleName::Master) {
            if forgotten_in.insert(group.group, group.term) != Some(group.term) {
                addresses.extend(destinations(&config.borrow(), me, group.group));
            }
        }

        if !addresses.is_empty() {
            let _ = tokio::task::spawn_blocking(move || forget(&addresses)).await;
        }
    }
}

/// The addresses that the packets of the group's clients have on this node.
fn destinations(config: &Config, me: NodeId, group: GroupId) -> Vec<IpAddr> {
    let local = local_addresses(config, me).into_iter().filter(|it| it.id.0 == group);
    let mut addresses: Vec<IpAddr> = local.map(|it| it.ip).collect();

    // By default, the cloud translates an Elastic IP to the node's own address.
    if let (Some(node), Some(group)) =
        (config.nodes.get(me.index()), config.groups.get(group.index()))
    {
        let uses_own_address = group.current_addresses().any(|(_, address)| {
            matches!(address, Address::ElasticIp { private_ip, .. } if !private_ip.contains_key(&node.name))
        });
        let own = node.links.iter().map(|link| link.ip()).filter(|ip| ip.is_ipv4());
        addresses.extend(own.filter(|ip| uses_own_address && !ip.is_loopback()));
    }
    addresses
}

/// A failure only delays some resets, and is normal with an older kernel or without `CAP_NET_ADMIN`.
fn forget(addresses: &[IpAddr]) {
    if let Err(error) = destroy_closed_sockets(addresses) {
        tracing::debug!(%error, "cannot destroy the closed sockets of the VIPs");
    }
    if let Err(error) = conntrack::delete_closed(addresses) {
        tracing::debug!(%error, "cannot delete the closed connections of the VIPs from connection tracking");
    }
}

/// Spares outgoing connections, such as those to backends.
fn destroy_closed_sockets(addresses: &[IpAddr]) -> io::Result<()> {
    let mut sockets = SockDiag::open()?;
    let ports: BTreeSet<u16> = sockets.listeners()?.iter().map(|it| it.local.port()).collect();

    sockets.destroy_closed(|local| addresses.contains(&local.ip()) && ports.contains(&local.port()))
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::net::{TcpListener, TcpStream};
    use std::process::Command;

    use vipward_test_support::namespace::{ip, isolated};

    use super::*;

    fn run(program: &str, arguments: &[&str]) -> String {
        let output = Command::new(program).args(arguments).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// The numbers of sockets in `TIME_WAIT`, and of tracked connections.
    fn remembered() -> (usize, usize) {
        let tracked =
            std::fs::read_to_string("/proc/sys/net/netfilter/nf_conntrack_count").unwrap();
        (
            run("ss", &["-Htn", "state", "time-wait"]).lines().count(),
            tracked.trim().parse().unwrap(),
        )
    }

    async fn wait_until_remembered(expected: (usize, usize)) {
        for _ in 0..500 {
            if remembered() == expected {
                return;
            }
            sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(remembered(), expected);
    }

    #[test]
    fn only_the_closed_connections_of_the_given_addresses_are_forgotten() {
        isolated(None, async {
            ip("link set lo up");
            run(
                "nft",
                &[
                    "table inet firewall { chain input { type filter hook input priority 0; ct state invalid drop; }; }",
                ],
            );
            let listener = TcpListener::bind("[::]:80").unwrap();
            let connect = |address| {
                (TcpStream::connect((address, 80)).unwrap(), listener.accept().unwrap().0)
            };

            let _open = connect("127.0.0.2");
            for address in ["127.0.0.2", "::1", "127.0.0.3"] {
                let (mut client, server) = connect(address);
                drop(server);
                assert_eq!(client.read(&mut [0]).unwrap(), 0);
            }
            wait_until_remembered((3, 4)).await;

            forget(&["127.0.0.2", "::1"].map(|it| it.parse().unwrap()));
            wait_until_remembered((1, 2)).await;
        });
    }
}
