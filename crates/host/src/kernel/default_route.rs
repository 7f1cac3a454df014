//! Reports whether this host has the default routes that it needs to answer remote clients.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use vipward_config::Config;
use vipward_core::{DefaultRoute, GroupId, Input};
use vipward_sys::netlink::{ChangeMonitor, Netlink};
use vipward_sys::tick;

use super::egress::remote_address;
use crate::Context;

/// The shortest time between two lookups.
const INTERVAL: Duration = Duration::from_secs(1);
/// The longest time between two lookups, for changes that the kernel does not report.
const QUIET_INTERVAL: Duration = Duration::from_secs(10);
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

    /// Whether a route that counts as present was missing at the last lookup.
    fn is_undecided(&self) -> bool {
        self.state == Some(DefaultRoute::Present) && self.misses > 0
    }
}

/// Sends [`Input::DefaultRoutes`] after each change. Never returns while the core runs.
pub async fn watch_default_routes(context: Context, mut configs: watch::Receiver<Arc<Config>>) {
    let (mut ipv4, mut ipv6) = (RouteHistory::default(), RouteHistory::default());
    let mut reported = BTreeMap::new();
    let mut changes = ChangeMonitor::with_routing().ok();

    loop {
        let config = Arc::clone(&configs.borrow_and_update());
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

        let quiet = tick::sleep(QUIET_INTERVAL);
        tick::sleep(INTERVAL).await;
        if let Some(changes) = &mut changes
            && !ipv4.is_undecided()
            && !ipv6.is_undecided()
        {
            tokio::select! {
                _ = changes.next() => {}
                Ok(()) = configs.changed() => {}
                () = quiet => {}
            }
        }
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
