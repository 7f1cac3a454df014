//! Finds the TLS ports that discovery does not list: those that a container publishes, and port 443 of a load balancer
//! whose configuration cannot be read.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};

use vipward_discovery::{Balancer, Frontend, HTTPS_PORT, Listener, Protocol};

use super::{Checked, HANDSHAKE_TIMEOUT, plan};

/// The port that an image without root usually publishes as 443.
const UNPRIVILEGED_HTTPS_PORT: u16 = 8443;
const MAX_TRACED_PORTS: usize = 16;

#[derive(Default)]
pub(super) struct Further {
    pub(super) listeners: Vec<Listener>,
    pub(super) warnings: Vec<String>,
}

/// `local` are this host's addresses. Blocks.
pub(super) fn further(balancer: &Balancer, local: &[IpAddr], checked: &[Checked]) -> Further {
    let inside = balancer.container.as_ref().map_or(&[][..], |container| &container.listeners);
    let mut further = published(balancer, inside, local, checked);

    let is_https_port =
        |listener: &Listener| listener.is_tcp() && listener.address.port() == HTTPS_PORT;
    let declared_inside =
        inside.iter().filter(|listener| listener.frontend.protocol != Protocol::Unknown);
    let is_known = balancer
        .listeners
        .iter()
        .chain(&further.listeners)
        .chain(declared_inside)
        .any(is_https_port);
    let may_be_open = || {
        balancer.network_has_port(HTTPS_PORT)
            || balancer.has_own_network() && balancer.network_has_port(UNPRIVILEGED_HTTPS_PORT)
    };

    if !is_known && !balancer.is_fully_known() && may_be_open() && accepts_connections(HTTPS_PORT) {
        let tls_servers = balancer.template_servers.clone();
        further
            .listeners
            .push(on_host(HTTPS_PORT, Frontend { tls_servers, ..Frontend::default() }));
    }
    further
}

/// Traces the likely ports of the host to the TLS listeners `inside` a container's network.
fn published(
    balancer: &Balancer,
    inside: &[Listener],
    local: &[IpAddr],
    checked: &[Checked],
) -> Further {
    let mut further = Further::default();
    let mut untraced = plan::listeners(inside);
    if untraced.is_empty() {
        return further;
    }

    let same_ports: BTreeSet<u16> =
        untraced.iter().map(|listener| listener.address.port()).collect();
    let other_ports = checked.iter().map(|(port, _)| *port).chain([HTTPS_PORT]);
    let ports: BTreeSet<u16> =
        same_ports.into_iter().take(MAX_TRACED_PORTS).chain(other_ports).collect();

    let ip = local.iter().find(|ip| ip.is_ipv4());
    for port in ports {
        if let Some(traced) = ip.and_then(|ip| balancer.published_at(SocketAddr::new(*ip, port))) {
            untraced.retain(|listener| listener.address.port() != traced.address.port());
            further.listeners.push(on_host(port, traced.frontend.clone()));
        }
    }

    for listener in untraced {
        let site = plan::server_name(&listener);
        if !checked.iter().any(|(_, name)| site.is_none() || site == name.as_deref()) {
            further.warnings.push(format!(
                "the container's certificate {} can expire unnoticed; add an HTTPS check of its published port \
                 (docs/certificates.md)",
                super::name(site, listener.address.port())
            ));
        }
    }
    further
}

fn accepts_connections(port: u16) -> bool {
    TcpStream::connect_timeout(&(Ipv4Addr::LOCALHOST, port).into(), HANDSHAKE_TIMEOUT).is_ok()
}

fn on_host(port: u16, frontend: Frontend) -> Listener {
    Listener { address: SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), port), frontend }
}
