//! Reports whether this host has the default routes that it needs to answer remote clients.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use vipward_config::Config;
use vipward_core::{DefaultRoute, GroupId, Input};
use vipward_sys::netlink::Netlink;

use super::egress::remote_address;
use crate::Context;

const INTERVAL: Duration = Duration::from_secs(1);
/// Reconfiguring an interface removes its routes briefly, so only this many misses in a row count.
const MISSES: u32 = 3;

/// The lookups of one address family's default route.
#[derive(Default)]
struct RouteHistory {
    /// `None` until a lookup has succeeded.
    state: Option<DefaultRoute>,
    misses: u32,
}

impl RouteHistory {
    fn note(&mut self, lookup: &io::Result<bool>) {
        let Ok(exists) = *lookup else { return };
        self.misses = if exists { 0 } else { self.misses.saturating_add(1) };
        self.state = Some(match self.state {
            _ if exists => DefaultRoute::Present,
            Some(DefaultRoute::Present) if self.misses >= MISSES => DefaultRoute::Lost,
            state => state.unwrap_or(DefaultRoute::Absent),
        });
    }
}

/// Sends [`Input::DefaultRoutes`] after each change. Never returns while the core runs.
pub async fn watch_default_routes(context: Context, config: watch::Receiver<Arc<Config>>) {
    let (mut ipv4, mut ipv6) = (RouteHistory::default(), RouteHistory::default());
    let mut reported = BTreeMap::new();

    loop {
        let config = Arc::clone(&config.borrow());
        let groups = (0..=u8::MAX).map(GroupId).zip(&config.groups);
        let groups: Vec<_> = groups.filter(|(_, it)| it.includes(context.me)).collect();
        if !groups.is_empty()
            && let Ok(netlink) = Netlink::open()
        {
            ipv4.note(&has_route(&netlink, Ipv4Addr::UNSPECIFIED.into()).await);
            ipv6.note(&has_route(&netlink, Ipv6Addr::UNSPECIFIED.into()).await);
        }

        let mut routes = BTreeMap::new();
        for (id, group) in groups {
            for (address, vip) in group.current_addresses() {
                let state = if vip.is_ipv6() { ipv6.state } else { ipv4.state };
                routes.extend(state.map(|state| ((id, address), state)));
            }
        }

        if routes != reported {
            reported.clone_from(&routes);
            if context.inputs.send(Input::DefaultRoutes(routes)).await.is_err() {
                return;
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn has_route(netlink: &Netlink, any: IpAddr) -> io::Result<bool> {
    Ok(netlink.egress_link(any, remote_address(any)).await?.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_route_that_existed_and_stays_missing_is_lost() {
        let mut route = RouteHistory::default();
        for exists in [false, false, false, true, false, false, true, false, false] {
            route.note(&Ok(exists));
            route.note(&Err(io::ErrorKind::TimedOut.into()));
            assert_ne!(route.state, Some(DefaultRoute::Lost));
        }
        route.note(&Ok(false));
        assert_eq!(route.state, Some(DefaultRoute::Lost));
    }
}
