//! Finds the configured certificates that no handshake has returned. The files are not read, because they are often private.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use vipward_discovery::{Listener, TlsServer};
use vipward_sys::terminal::printable;

use super::{Checked, Handshake, Survey};
use crate::site::{file_list, port_ranges};

const NEEDS_VIP: &str = "its listener is bound only to the VIP; let the load balancer also listen on 127.0.0.1 with that port";
const NO_RESPONSE: &str = "a TLS handshake returned none; if the listener requires a server name, add an HTTPS check with that `host`";
const REJECTED: &str = "HAProxy has not answered a TLS handshake; exempt the loopback address from its limits for each client";

/// The certificates that one listener has presented.
struct Observation<'a> {
    listener: &'a Listener,
    presented: BTreeSet<&'a [u8]>,
    /// Those that are known to come from a particular file.
    identified: BTreeSet<&'a [u8]>,
    has_rejected: bool,
}

impl Survey {
    pub(super) fn add_gaps(
        &mut self,
        handshakes: &[Handshake<'_>],
        destinations: &[IpAddr],
        checked: &[Checked],
    ) {
        let (observations, observed_files) = observe(handshakes);
        let mut silent: BTreeMap<&str, BTreeSet<u16>> = BTreeMap::new();
        let mut unobserved = BTreeSet::new();

        for Observation { listener, presented, identified, has_rejected } in observations.values() {
            let port = listener.address.port();
            let servers =
                listener.frontend.tls_servers.iter().filter(|server| server.is_selectable());
            let files = servers.filter_map(|server| server.certificate.as_deref());
            let missed: BTreeSet<_> = files.filter(|file| !observed_files.contains(file)).collect();

            let is_unknown = !listener.frontend.tls
                && checked.iter().all(|(checked_port, _)| *checked_port != port);
            if *has_rejected {
                silent.entry(REJECTED).or_default().insert(port);
            } else if presented.is_empty() && (is_unknown || !missed.is_empty()) {
                let reason = if destinations.contains(&listener.address.ip()) {
                    NEEDS_VIP
                } else {
                    NO_RESPONSE
                };
                silent.entry(reason).or_default().insert(port);
            } else if missed.len() > presented.difference(identified).count() {
                unobserved.extend(missed);
            }
        }

        self.has_silent_listener = !silent.is_empty();
        for (reason, ports) in silent {
            let ports = port_ranges(&ports).join(", ");
            self.unmonitored.push(format!(
                "a certificate on TCP {ports} can expire unnoticed on a standby, because {reason} (docs/certificates.md)"
            ));
        }

        self.unmonitored.extend(file_list(unobserved.iter()).map(|files| {
            printable(&format!(
                "no handshake has identified the certificate in {files}, so it can expire unnoticed; add an HTTPS check \
                 whose `host` selects it (docs/certificates.md)"
            ))
        }));
    }
}

/// The observation of each listener, and the files whose certificates have been presented.
fn observe<'a>(
    handshakes: &'a [Handshake<'_>],
) -> (BTreeMap<SocketAddr, Observation<'a>>, BTreeSet<&'a str>) {
    let (mut observations, mut files) = (BTreeMap::new(), BTreeSet::new());

    for handshake in handshakes {
        let listener = handshake.listener;
        let observation = observations.entry(listener.address).or_insert_with(|| Observation {
            listener,
            presented: BTreeSet::new(),
            identified: BTreeSet::new(),
            has_rejected: false,
        });
        observation.has_rejected |= handshake.was_rejected;

        let Some(certificate) = handshake.certificate() else { continue };
        observation.presented.insert(&certificate.der);

        for file in
            selected(handshake).into_iter().filter_map(|server| server.certificate.as_deref())
        {
            observation.identified.insert(&certificate.der);
            files.insert(file);
        }
    }
    (observations, files)
}

/// The servers whose certificate the handshake has returned. A guessed name counts only if the certificate matches it.
fn selected<'a>(handshake: &Handshake<'a>) -> Vec<&'a TlsServer> {
    let listener = handshake.listener;
    let mut servers = listener.frontend.tls_servers.iter();
    let Some(name) = &handshake.name else {
        return servers.filter(|server| server.is_default).collect();
    };

    let mut named: Vec<_> = servers.clone().filter(|server| server.names.contains(name)).collect();
    if named.is_empty() {
        named.extend(servers.find(|server| server.has_expression_for(name)));
    }
    named.retain(|server| !server.is_guessed || is_match(handshake));
    named
}

/// Whether the handshake's name was only guessed for a certificate that has turned out to have a different name.
pub(super) fn is_wrong_guess(handshake: &Handshake<'_>, all: &[Handshake<'_>]) -> bool {
    let has_name = |server: &TlsServer, handshake: &Handshake<'_>| {
        handshake.name.as_ref().is_some_and(|name| server.names.contains(name))
    };
    let has_match = |server| all.iter().any(|other| has_name(server, other) && is_match(other));

    let servers = handshake.listener.frontend.tls_servers.iter();
    let named: Vec<_> = servers.filter(|server| has_name(server, handshake)).collect();
    !named.is_empty() && named.into_iter().all(|server| server.is_guessed && has_match(server))
}

fn is_match(handshake: &Handshake<'_>) -> bool {
    handshake.certificate().is_some_and(|certificate| certificate.matches_name)
}
