//! Chooses the handshakes that reach every certificate and test every server name.

use std::collections::BTreeSet;
use std::net::IpAddr;

use vipward_discovery::{HTTPS_PORT, Listener, Protocol};

use super::{Checked, Handshake};

/// How many certificates without a check can be in [`super::Survey::expired`].
const MAX_LISTABLE: usize = 64;

/// The handshakes without their responses. Those that reach a further certificate come first.
pub(super) fn handshakes<'a>(
    own: &'a [Listener],
    further: &'a [Listener],
    checked: &[Checked],
) -> Vec<Handshake<'a>> {
    let mut planned = listable(own, checked);
    let mut other_names = Vec::new();

    for listener in distinct(own.iter().chain(further)) {
        let handshake = |name| Handshake::new(listener, name);
        let checks = checked.iter().filter(|(port, _)| *port == listener.address.port());
        planned.extend(checks.map(|(_, name)| handshake(name.clone())));

        let mut certificates = BTreeSet::new();
        for server in &listener.frontend.tls_servers {
            for name in &server.names {
                if certificates.insert(&server.certificate) {
                    planned.push(handshake(Some(name.clone())));
                } else if !listener.frontend.counts_connections {
                    other_names.push(handshake(Some(name.clone())));
                }
            }
        }
        planned.push(handshake(None));
    }

    let mut seen = BTreeSet::new();
    planned.append(&mut other_names);
    planned.retain(|handshake| seen.insert((handshake.listener.address, handshake.name.clone())));
    planned
}

/// The listeners that may terminate TLS. Of those with the same port and servers, one on loopback represents all.
fn distinct<'a>(all: impl Iterator<Item = &'a Listener>) -> Vec<&'a Listener> {
    let may_be_secure = |Listener { address, frontend }: &Listener| {
        frontend.tls || frontend.protocol == Protocol::Unknown && address.port() == HTTPS_PORT
    };
    let mut secure: Vec<_> =
        all.filter(|listener| listener.is_tcp() && may_be_secure(listener)).collect();
    secure.sort_by_key(|listener| listener.loopback_address().is_none());

    let mut found: Vec<&Listener> = Vec::new();
    for listener in secure {
        let is_alike = |known: &&Listener| {
            known.address.port() == listener.address.port()
                && known.frontend.tls_servers == listener.frontend.tls_servers
        };
        if !found.iter().any(is_alike) {
            found.push(listener);
        }
    }
    found
}

/// One handshake for each of [`listeners`] that has no check.
///
/// Only for 0.6.0 peers: they compare their list of expired certificates with this node's, and take every unlisted one
/// for valid. Both nodes must therefore list the same names.
fn listable<'a>(own: &'a [Listener], checked: &[Checked]) -> Vec<Handshake<'a>> {
    let unchecked = listeners(own).into_iter().filter_map(|reduced| {
        let name =
            server_name(&reduced).filter(|name| name.parse::<IpAddr>().is_err()).map(str::to_owned);
        let has_check = checked.iter().any(|(port, checked_name)| {
            *port == reduced.address.port() && (name.is_none() || name == *checked_name)
        });

        let listener =
            own.iter().find(|listener| listener.is_tcp() && listener.address == reduced.address)?;
        (!has_check).then(|| Handshake { is_listable: true, ..Handshake::new(listener, name) })
    });
    unchecked.take(MAX_LISTABLE).collect()
}

/// For each certificate, a TLS listener that is reduced to one site with that certificate.
pub(crate) fn listeners(all: &[Listener]) -> Vec<Listener> {
    let mut secure: Vec<_> = all.iter().filter(|it| it.is_tcp() && it.frontend.tls).collect();
    secure.sort_by_key(|it| it.loopback_address().is_none());

    let (mut ports, mut certificates, mut found) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    for listener in secure {
        let (port, sites) = (listener.address.port(), &listener.frontend.sites);
        let is_new_port = ports.insert(port);
        if sites.iter().all(|it| it.certificate.is_none()) {
            found.extend(is_new_port.then(|| listener.clone()));
            continue;
        }

        // Copying all servers for each certificate would take quadratic time and memory.
        let mut bare = listener.clone();
        (bare.frontend.sites, bare.frontend.tls_servers) = Default::default();

        // One name can select different certificates on different ports.
        for site in sites.iter().filter(|it| certificates.insert((port, &it.certificate))) {
            let mut reduced = bare.clone();
            reduced.frontend.sites = vec![site.clone()];
            found.push(reduced);
        }
    }
    found
}

pub(super) fn server_name(listener: &Listener) -> Option<&str> {
    listener.frontend.sites.first().map(|it| it.name.as_str())
}
