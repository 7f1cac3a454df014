//! Reads the certificates that the load balancer presents, whichever protocol follows the handshake.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use tokio::time::timeout;
use vipward_config::{Check, CheckKind};
use vipward_discovery::Listener;
use vipward_host::checks::expiry_warning;
use vipward_sys::http::{
    CertificateValidity, HttpOptions, HttpTarget, ProxyProtocol, presented_certificate,
};

use super::{client_address, local_addresses, port_ranges};

const MAX_CERTIFICATES: usize = 64;
const CONCURRENT_HANDSHAKES: usize = 4;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of one handshake for each certificate.
#[derive(Default)]
pub(crate) struct Survey {
    /// The ports that have presented a certificate.
    pub(crate) ports: BTreeSet<u16>,
    /// A warning for each certificate that is overdue for renewal.
    pub(crate) expiring: Vec<String>,
    /// The names of the certificates that have expired.
    pub(crate) expired: Vec<String>,
    /// Warnings about the certificates that could not be read.
    pub(crate) unmonitored: Vec<String>,
}

/// Reads the certificates that none of `checks` reports. `destinations` are the addresses at which clients arrive.
pub(crate) async fn survey(all: &[Listener], destinations: &[IpAddr], checks: &[Check]) -> Survey {
    let mut unchecked = listeners(all);
    unchecked.retain(|listener| !checks.iter().any(|it| reports(it, listener)));

    let mut survey = Survey::default();
    if unchecked.len() > MAX_CERTIFICATES {
        unchecked.truncate(MAX_CERTIFICATES);
        survey.unmonitored.push(format!(
            "only {MAX_CERTIFICATES} certificates are monitored without a check (docs/certificates.md)"
        ));
    }

    let local = &local_addresses().await;
    let handshake = |listener| async move { (read(&listener, local).await, listener) };
    let results: Vec<_> =
        stream::iter(unchecked).map(handshake).buffered(CONCURRENT_HANDSHAKES).collect().await;

    let (mut needs_vip, mut unanswered) = (BTreeSet::new(), BTreeSet::new());
    for (validity, listener) in results {
        let port = listener.address.port();
        if let Some(validity) = validity {
            let name = name(server_name(&listener), port);
            survey.expiring.extend(expiry_warning(&name, validity));
            survey.expired.extend(validity.time_to_expiry().is_zero().then_some(name));
        }

        match validity {
            Some(_) => survey.ports.insert(port),
            None if destinations.contains(&listener.address.ip()) => needs_vip.insert(port),
            None => unanswered.insert(port),
        };
    }

    for (ports, reason) in [
        (
            needs_vip,
            "its listener is bound only to the VIP; let the load balancer also listen on 127.0.0.1 with that port",
        ),
        (unanswered, "a TLS handshake returned none"),
    ] {
        let ports = port_ranges(&ports).join(", ");
        survey.unmonitored.extend((!ports.is_empty()).then(|| {
            format!("a certificate on TCP {ports} can expire unnoticed on a standby, because {reason} (docs/certificates.md)")
        }));
    }

    survey
}

/// Identifies a certificate in the same way on every node. The result follows the words "the certificate".
pub(crate) fn name(server_name: Option<&str>, port: u16) -> String {
    match server_name.filter(|name| name.parse::<IpAddr>().is_err()) {
        Some(name) => format!("for {name} on port {port}"),
        None => format!("on port {port}"),
    }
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

        // One name can select different certificates on different ports.
        for site in sites.iter().filter(|it| certificates.insert((port, &it.certificate))) {
            let mut reduced = listener.clone();
            reduced.frontend.sites = vec![site.clone()];
            found.push(reduced);
        }
    }
    found
}

pub(super) fn server_name(listener: &Listener) -> Option<&str> {
    listener.frontend.sites.first().map(|it| it.name.as_str())
}

fn reports(check: &Check, listener: &Listener) -> bool {
    let CheckKind::Http { url } = &check.kind else { return false };
    url.is_https()
        && url.port() == listener.address.port()
        && server_name(listener).is_none_or(|it| it == url.server_name())
}

async fn read(listener: &Listener, local: &[IpAddr]) -> Option<CertificateValidity> {
    let address = listener.loopback_address().or_else(|| client_address(listener, local))?;
    let options = HttpOptions {
        sni: server_name(listener).map(str::to_owned),
        proxy_protocol: listener.frontend.proxy_protocol.then_some(ProxyProtocol::V1),
        ..HttpOptions::default()
    };

    let target = format!("https://{address}/").parse::<HttpTarget>().ok()?.with_options(options);
    timeout(HANDSHAKE_TIMEOUT, presented_certificate(&target)).await.ok()?
}
