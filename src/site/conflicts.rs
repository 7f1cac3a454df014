//! Reports hosts outside the cluster that answer for an announced VIP.
//!
//! `check --cloud` recognizes a peer by the MAC addresses of its `links`. A peer that serves the VIP on a different
//! interface is reported like any other host.

use std::collections::BTreeSet;
use std::net::IpAddr;

use futures_util::{StreamExt as _, stream};
use vipward_config::{Address, Config};
use vipward_core::{NodeId, Warning, WarningName};
use vipward_host::kernel::address_owners;

/// How many addresses a command queries at a time.
const CONCURRENT_QUERIES: usize = 16;

/// Queries every announced VIP of the node `me`. A peer is recognized by the MAC addresses of its links.
pub(crate) async fn conflicts_on_lan(config: &Config, me: NodeId) -> Vec<Warning> {
    let query = |(ip, interface)| async move {
        let mut owners = match address_owners(ip, interface).await {
            Ok(owners) => owners,
            Err(error) => {
                let message = format!("cannot test whether the VIP {ip} is in use: {error}");
                return Some(WarningName::VipInUse.with(message));
            }
        };

        for link in config.nodes.iter().filter(|it| !it.witness).flat_map(|it| &it.links) {
            if !owners.is_empty() {
                owners = &owners - &address_owners(link.ip(), None).await.unwrap_or_default();
            }
        }
        describe(ip, owners)
    };

    let results = stream::iter(announced(config, me)).map(query).buffered(CONCURRENT_QUERIES);
    results.collect::<Vec<_>>().await.into_iter().flatten().collect()
}

/// Queries the announced VIPs among `owned`. This node serves them, so every reply is a conflict.
pub(crate) async fn conflicts_as_owner(
    config: &Config,
    me: NodeId,
    owned: &[IpAddr],
) -> Vec<Warning> {
    let mut conflicts = Vec::new();
    for (ip, interface) in announced(config, me) {
        if owned.contains(&ip) {
            let owners = address_owners(ip, interface).await.unwrap_or_default();
            conflicts.extend(describe(ip, owners));
        }
    }
    conflicts
}

fn announced(config: &Config, me: NodeId) -> Vec<(IpAddr, Option<&str>)> {
    let addresses =
        config.groups.iter().filter(|it| it.includes(me)).flat_map(|it| it.current_addresses());
    let announced = addresses.filter_map(|(_, address)| {
        let Address::Announced { ip, interface } = address else { return None };
        Some((*ip, interface.as_deref()))
    });
    announced.collect()
}

fn describe(ip: IpAddr, owners: BTreeSet<String>) -> Option<Warning> {
    let owners = Vec::from_iter(owners).join(" and ");
    (!owners.is_empty())
        .then(|| {
        WarningName::VipInUse.with(format!(
            "the VIP {ip} is already in use at the MAC address {owners}; unless that is the group's master, remove the \
             address there"
        ))
    })
}
