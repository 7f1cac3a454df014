//! Closes the sockets that remain on an announced VIP after it has moved (rule: dead sockets).
//!
//! No packet reaches them any more, so the load balancer would count them against its connection limit until they time out.
//!
//! Connections are kept while there is no successor, while the VIP is on any local interface, and on an LVS real
//! server.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use vipward_config::Config;
use vipward_core::{Holder, NodeId, Status, Term};
use vipward_sys::netlink::Netlink;
use vipward_sys::tick;

use super::{AddressPolicy, LocalAddress, local_addresses, real_server_vips};
use crate::resets::{Reset, ResetReason, with_sockets};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Closes each VIP's sockets once in every term in which a peer serves it. `status` returns the core's current status.
pub async fn close_dead_sockets<F: Future<Output = Option<Status>>>(
    me: NodeId,
    config: watch::Receiver<Arc<Config>>,
    status: impl Fn() -> F,
    record: impl Fn(Reset),
) {
    let mut closed_in: BTreeMap<IpAddr, Term> = BTreeMap::new();
    loop {
        tick::sleep(POLL_INTERVAL).await;
        let vips = exclusive_vips(&config.borrow(), me);
        if vips.is_empty() {
            continue;
        }
        let Some(status) = status().await else { continue };

        for vip in vips {
            let term = successor_term(&status, &vip, me);
            let Some(term) = term.filter(|it| closed_in.get(&vip.ip) != Some(it)) else { continue };

            match close(vip.ip).await {
                Ok(None) => continue,
                Ok(Some(connections)) => {
                    let reason = ResetReason::VipMoved;
                    record(Reset { group: vip.id.0, connections, reason, served_by: None });
                }
                Err(error) => tracing::warn!(
                    ip = %vip.ip,
                    %error,
                    "cannot close the connections of a VIP that has moved; they remain until they time out"
                ),
            }
            closed_in.insert(vip.ip, term);
        }
    }
}

/// The announced VIPs that this node serves only as master.
fn exclusive_vips(config: &Config, me: NodeId) -> Vec<LocalAddress> {
    let shared = real_server_vips(config, me);
    let mut vips = local_addresses(config, me);
    vips.retain(|it| it.policy == AddressPolicy::Announced && !shared.contains(&it.ip));
    vips
}

/// The current term, if a peer is master and reports that it serves the VIP.
fn successor_term(status: &Status, vip: &LocalAddress, me: NodeId) -> Option<Term> {
    let group = status.groups.iter().find(|it| it.group == vip.id.0)?;
    let address = group.addresses.iter().find(|it| it.address == vip.id.1)?;
    let successor = group.master.filter(|master| *master != me)?;
    (address.holder == Some(Holder::Node(successor))).then_some(group.term)
}

/// Returns the number of closed sockets, or `None` if the VIP is on an interface.
async fn close(vip: IpAddr) -> io::Result<Option<u32>> {
    let is_present = || async {
        let snapshot = Netlink::open()?.snapshot().await?;
        io::Result::Ok(snapshot.addresses.iter().any(|it| it.ip == vip))
    };
    if is_present().await? {
        return Ok(None);
    }

    let dead = with_sockets(move |sockets| sockets.connections(|it| it.local.ip() == vip)).await?;
    if is_present().await? {
        return Ok(None); // This node has become master again.
    }
    with_sockets(move |sockets| sockets.destroy(&dead)).await.map(Some)
}
