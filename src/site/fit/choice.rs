//! Decides which of the running instances receive the VIP's clients.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use vipward_discovery::{Balancer, Discovery, Frontend, Listener, Proxy};

use crate::blocking::block_on;
use crate::site::{Ports, local_addresses};

pub(crate) const PUBLIC_PORTS: [u16; 2] = [80, 443];
/// How many of a container's own port numbers are tried on the host.
const MAX_TRACED_PORTS: usize = 16;

/// The instance that is most likely to serve the clients. One that has backends precedes one that only redirects.
pub(crate) fn choose<'a>(
    found: &'a Discovery,
    proxy: Option<Proxy>,
    port: Option<u16>,
    destinations: &[IpAddr],
) -> Option<&'a Balancer> {
    let candidates = found.balancers.iter().filter(|balancer| {
        let is_unreachable = balancer.has_own_network() && balancer.listeners.is_empty();
        proxy.is_none_or(|proxy| proxy == balancer.proxy) && !is_unreachable
    });

    candidates.min_by_key(|balancer| {
        let ports = Ports::of(&balancer.listeners, destinations).tcp;
        let has_backends =
            balancer.listeners.iter().any(|listener| listener.frontend.forwards_any_site());

        let lacks_given = port.is_some_and(|port| !ports.contains(&port));
        let lacks_public = PUBLIC_PORTS.map(|port| !ports.contains(&port));
        (lacks_given, ports.is_empty(), lacks_public == [true; 2], !has_backends, lacks_public)
    })
}

/// An instance of the other software that also accepts TCP connections to a VIP.
pub(crate) fn second_program<'a>(
    found: &'a Discovery,
    first: &Balancer,
    destinations: &[IpAddr],
) -> Option<&'a Balancer> {
    let other = Proxy::ALL.into_iter().find(|proxy| *proxy != first.proxy);
    choose(found, other, None, destinations)
        .filter(|second| !Ports::of(&second.listeners, destinations).tcp.is_empty())
}

/// Gives each container with its own network the listeners through which the host reaches it. The candidates are the
/// `given` port, the public ones, and those that the container uses inside. Blocks.
pub(crate) fn trace_published_ports(found: &mut Discovery, given: Option<u16>) {
    for balancer in found.balancers.iter_mut().filter(|balancer| balancer.has_own_network()) {
        let inside = balancer.container.iter().flat_map(|container| &container.listeners);
        let inside = inside.map(|listener| listener.address.port()).take(MAX_TRACED_PORTS);
        let ports: BTreeSet<u16> = inside.chain(PUBLIC_PORTS).chain(given).collect();

        let local = block_on(local_addresses()).unwrap_or_default();
        for wildcard in [IpAddr::from(Ipv4Addr::UNSPECIFIED), Ipv6Addr::UNSPECIFIED.into()] {
            let Some(ip) = local.iter().find(|ip| ip.is_ipv4() == wildcard.is_ipv4()) else {
                continue;
            };

            for port in &ports {
                let Some(listener) = balancer.published_at(SocketAddr::new(*ip, *port)) else {
                    continue;
                };
                let frontend = Frontend { ipv6_only: true, ..listener.frontend.clone() };
                balancer
                    .listeners
                    .push(Listener { address: SocketAddr::new(wildcard, *port), frontend });
            }
        }
    }
}
