//! Policy routing: rules, and the tables that lead into and out of a tunnel.
//!
//! All have the protocol `kernel`, because systemd-networkd deletes any others that it did not create when it reloads.
//! Whatever exists already is kept.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use netlink_packet_route::AddressFamily;
use netlink_packet_route::route::{
    RouteAttribute, RouteMessage, RouteMetric, RouteProtocol, RouteScope, RouteType,
};
use netlink_packet_route::rule::{RuleAction, RuleAttribute};
use rtnetlink::{RouteMessageBuilder, RuleAddRequest};
use rustix::io::Errno;

use super::Netlink;
use super::request::ignoring;

/// The bit of `RTAX_MTU` in a route's mask of locked metrics.
const LOCK_MTU: u32 = 1 << 2;
/// The largest MTU that a route can have.
const MAX_MTU: u32 = 65_520;

/// A rule that selects a routing table.
#[derive(Clone, Copy, Debug)]
pub struct RoutingRule {
    /// Any address of the rule's family.
    pub family: IpAddr,
    /// The packets that the rule applies to.
    pub selector: RuleSelector,
    /// The table's ID.
    pub table: u32,
    /// The rule's priority.
    pub priority: u32,
}

/// The packets that a [`RoutingRule`] applies to.
#[derive(Clone, Copy, Debug)]
pub enum RuleSelector {
    /// Those with this firewall mark.
    Mark(u32),
    /// Those that arrive on the interface of this name.
    InputLink(&'static str),
}

impl Netlink {
    /// Adds a rule.
    pub async fn add_rule(&self, entry: RoutingRule) -> io::Result<()> {
        let mut request = self.rule(entry);
        request.message_mut().attributes.push(RuleAttribute::Protocol(RouteProtocol::Kernel));
        ignoring(&[Errno::EXIST], self.execute(request.execute()).await)
    }

    /// Removes a rule, and returns whether it existed.
    pub async fn remove_rule(&self, entry: RoutingRule) -> bool {
        let (message, mut existed) = (self.rule(entry).message_mut().clone(), false);
        // Old kernels accept the same rule several times.
        while self.execute(self.handle.rule().del(message.clone()).execute()).await.is_ok() {
            existed = true;
        }
        existed
    }

    fn rule(
        &self,
        RoutingRule { family, selector, table, priority }: RoutingRule,
    ) -> RuleAddRequest {
        let rule = self.handle.rule().add().action(RuleAction::ToTable);
        let mut rule = match selector {
            RuleSelector::Mark(mark) => rule.fw_mark(mark),
            RuleSelector::InputLink(name) => rule.input_interface(name),
        };
        rule.message_mut().header.family =
            if family.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
        rule.priority(priority).table_id(table)
    }

    /// Makes `table` send every packet to `hop` on the tunnel `link`. The routes disappear with the link.
    ///
    /// The route accepts packets of any size, and the tunnel fragments its own packets if necessary. TCP treats a
    /// rejected packet as unsent. If a copy has reached the client, TCP then ignores the client's acknowledgements, and
    /// the connection hangs. The MTU is locked because the tunnel would otherwise lower it.
    pub async fn add_tunnel_table(&self, table: u32, link: u32, hop: IpAddr) -> io::Result<()> {
        // The route to the hop itself is for the copies that nftables sends there.
        let routes = match hop {
            IpAddr::V4(hop) => {
                let route = RouteMessageBuilder::<Ipv4Addr>::new;
                let to_hop = route().destination_prefix(hop, 32).scope(RouteScope::Link);
                [to_hop.build(), route().gateway(hop).onlink().table_id(table).build()]
            }
            IpAddr::V6(hop) => {
                let route = RouteMessageBuilder::<Ipv6Addr>::new;
                let to_hop = route().destination_prefix(hop, 128);
                [to_hop.build(), route().gateway(hop).table_id(table).build()]
            }
        };

        for mut route in routes {
            let metrics = vec![RouteMetric::Lock(LOCK_MTU), RouteMetric::Mtu(MAX_MTU)];
            route.attributes.push(RouteAttribute::Metrics(metrics));
            self.add_route(route, link).await?;
        }
        Ok(())
    }

    /// Routes one address to `link`, in the main table. The route disappears with `link`.
    pub async fn add_host_route(&self, ip: IpAddr, link: u32) -> io::Result<()> {
        let route = match ip {
            IpAddr::V4(ip) => {
                let route = RouteMessageBuilder::<Ipv4Addr>::new().destination_prefix(ip, 32);
                route.scope(RouteScope::Link).build()
            }
            IpAddr::V6(ip) => {
                RouteMessageBuilder::<Ipv6Addr>::new().destination_prefix(ip, 128).build()
            }
        };
        self.add_route(route, link).await
    }

    /// Makes `table` deliver every packet of the family locally. The route disappears with `link`.
    pub async fn add_local_table(&self, family: IpAddr, table: u32, link: u32) -> io::Result<()> {
        let mut route = match family {
            IpAddr::V4(_) => RouteMessageBuilder::<Ipv4Addr>::new().table_id(table).build(),
            IpAddr::V6(_) => RouteMessageBuilder::<Ipv6Addr>::new().table_id(table).build(),
        };
        (route.header.kind, route.header.scope) = (RouteType::Local, RouteScope::Host);
        self.add_route(route, link).await
    }

    async fn add_route(&self, mut route: RouteMessage, link: u32) -> io::Result<()> {
        route.header.protocol = RouteProtocol::Kernel;
        route.attributes.push(RouteAttribute::Oif(link));
        ignoring(&[Errno::EXIST], self.execute(self.handle.route().add(route).execute()).await)
    }
}
