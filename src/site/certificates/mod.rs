//! Reads the certificates that the load balancer presents, whichever protocol follows the handshake.
//!
//! ```text
//!  Balancer ──> ports: listeners ──> plan: server names ──> handshakes ──> Survey, with the gaps from coverage
//! ```

mod coverage;
mod plan;
mod ports;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use vipward_config::{Check, CheckKind};
use vipward_core::{CertificateState, Handshakes};
use vipward_discovery::{Balancer, Listener};
use vipward_host::checks::expiry_warning;
use vipward_sys::http::{
    Certificate, HttpOptions, HttpTarget, Presented, ProxyProtocol, presented_certificate,
};

pub(crate) use self::plan::listeners;
use super::{client_address, local_addresses};

const MAX_HANDSHAKES: usize = 1024;
const CONCURRENT_HANDSHAKES: usize = 4;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
const SURVEY_TIMEOUT: Duration = Duration::from_secs(30);

/// The result of one handshake for each server name.
#[derive(Default)]
pub(crate) struct Survey {
    /// The ports that have presented a certificate.
    pub(crate) ports: BTreeSet<u16>,
    /// A warning for each certificate that is overdue for renewal, and that no check reports.
    pub(crate) expiring: Vec<String>,
    /// The same warnings for the certificates that a check reports.
    pub(crate) expiring_with_check: Vec<String>,
    /// The names of the expired certificates that every release examines.
    pub(crate) expired: Vec<String>,
    /// The known results, which the nodes compare.
    pub(crate) results: Handshakes,
    /// Warnings about the certificates that could not be read.
    pub(crate) unmonitored: Vec<String>,
    /// Whether a listener has presented no certificate at all.
    pub(crate) has_silent_listener: bool,
}

/// The port and the server name of an HTTPS check of this host.
type Checked = (u16, Option<String>);

struct Handshake<'a> {
    listener: &'a Listener,
    name: Option<String>,
    /// Whether release 0.4.0 makes this handshake too. It assumes that a peer lists no other certificate as expired.
    is_in_every_release: bool,
    response: Option<Presented>,
}

/// Surveys a discovered load balancer, including a container's published ports. `destinations` are the addresses at which
/// clients arrive.
pub(crate) async fn survey(
    balancer: Arc<Balancer>,
    destinations: &[IpAddr],
    checks: &[Check],
) -> Survey {
    let local = local_addresses().await;
    let checked: Vec<_> = checks.iter().filter_map(|check| checked(check, &local)).collect();

    let search = {
        let (balancer, checked) = (Arc::clone(&balancer), checked.clone());
        spawn_blocking(move || ports::further(&balancer, &local, &checked))
    };
    let further = search.await.unwrap_or_default();

    let mut survey = examine(&balancer.listeners, &further.listeners, destinations, &checked).await;
    survey.unmonitored.extend(further.warnings);
    survey
}

/// Surveys the listeners of a load balancer that has no checks yet.
pub(crate) async fn survey_listeners(listeners: &[Listener], destinations: &[IpAddr]) -> Survey {
    examine(listeners, &[], destinations, &[]).await
}

/// Identifies a certificate in the same way on every node. The result follows the words "the certificate".
pub(crate) fn name(server_name: Option<&str>, port: u16) -> String {
    match server_name.filter(|name| name.parse::<IpAddr>().is_err()) {
        Some(name) => format!("for {name} on port {port}"),
        None => format!("on port {port}"),
    }
}

async fn examine(
    own: &[Listener],
    further: &[Listener],
    destinations: &[IpAddr],
    checked: &[Checked],
) -> Survey {
    let mut survey = Survey::default();
    let mut handshakes = plan::handshakes(own, further, checked);
    if handshakes.len() > MAX_HANDSHAKES {
        handshakes.truncate(MAX_HANDSHAKES);
        survey.unmonitored.push(format!("only {MAX_HANDSHAKES} server names are tested for a wrong certificate (docs/certificates.md)"));
    }

    let local = local_addresses().await;
    let targets: Vec<_> = handshakes.iter().map(|handshake| handshake.target(&local)).collect();
    let responses = stream::iter(targets).map(read).buffered(CONCURRENT_HANDSHAKES);
    let responses: Vec<_> = responses.take_until(sleep(SURVEY_TIMEOUT)).collect().await;
    for (handshake, response) in handshakes.iter_mut().zip(responses) {
        handshake.response = response;
    }

    survey.add_expiry(&handshakes, checked);
    survey.add_results(&handshakes);
    survey.add_gaps(&handshakes, destinations, checked);
    survey
}

async fn read(target: Option<HttpTarget>) -> Option<Presented> {
    timeout(HANDSHAKE_TIMEOUT, presented_certificate(&target?)).await.ok()?
}

fn checked(check: &Check, local: &[IpAddr]) -> Option<Checked> {
    let CheckKind::Http { url } = &check.kind else { return None };
    let without_name = url.clone().with_options(HttpOptions::default());
    let ip: IpAddr = without_name.server_name().replace("localhost", "127.0.0.1").parse().ok()?;

    let name = Some(url.server_name()).filter(|name| name.parse::<IpAddr>().is_err());
    (url.is_https() && (ip.is_loopback() || local.contains(&ip)))
        .then(|| (url.port(), name.map(str::to_owned)))
}

impl Survey {
    /// Withholds the results for this node's own host name in any domain. Its clients never arrive at a peer.
    pub(crate) fn omit_host(&mut self, host: &str) {
        let first_label = host.split('.').next().unwrap_or_default().to_ascii_lowercase();
        let starts = ['.', ' '].map(|next| format!("for {first_label}{next}"));
        self.results.retain(|label, _| !starts.iter().any(|start| label.starts_with(start)));
    }

    /// Reports each certificate of a port once, however many names it has.
    fn add_expiry(&mut self, handshakes: &[Handshake<'_>], checked: &[Checked]) {
        let with_check: BTreeSet<_> = handshakes
            .iter()
            .filter(|handshake| checked.contains(&(handshake.port(), handshake.name.clone())))
            .filter_map(|handshake| Some((handshake.port(), &handshake.certificate()?.der)))
            .collect();

        let mut reported = BTreeSet::new();
        for handshake in handshakes {
            let Some(Certificate { validity, der, .. }) = handshake.certificate() else { continue };
            self.ports.insert(handshake.port());
            if handshake.is_in_every_release && validity.time_to_expiry().is_zero() {
                self.expired.push(handshake.label());
            }

            let identity = (handshake.port(), der);
            let warnings = if with_check.contains(&identity) {
                &mut self.expiring_with_check
            } else {
                &mut self.expiring
            };
            if reported.insert(identity) {
                warnings.extend(expiry_warning(&handshake.label(), *validity));
            }
        }
    }

    /// Of several listeners with one port and name, the first counts.
    fn add_results(&mut self, handshakes: &[Handshake<'_>]) {
        for handshake in handshakes {
            let Some(state) = handshake.state() else { continue };
            let is_irrelevant =
                state == CertificateState::Wrong && coverage::is_wrong_guess(handshake, handshakes);

            if !is_irrelevant {
                self.results.entry(handshake.label().into()).or_insert(state);
            }
        }
    }
}

impl Handshake<'_> {
    fn port(&self) -> u16 {
        self.listener.address.port()
    }

    fn label(&self) -> String {
        name(self.name.as_deref(), self.port())
    }

    fn target(&self, local: &[IpAddr]) -> Option<HttpTarget> {
        let listener = self.listener;
        let address = listener.loopback_address().or_else(|| client_address(listener, local))?;
        let options = HttpOptions {
            sni: self.name.clone(),
            proxy_protocol: listener.frontend.proxy_protocol.then_some(ProxyProtocol::V1),
            ..HttpOptions::default()
        };
        Some(format!("https://{address}/").parse::<HttpTarget>().ok()?.with_options(options))
    }

    fn certificate(&self) -> Option<&Certificate> {
        match self.response.as_ref()? {
            Presented::Certificate(certificate) => Some(certificate),
            Presented::UnknownName => None,
        }
    }

    fn state(&self) -> Option<CertificateState> {
        let Presented::Certificate(certificate) = self.response.as_ref()? else {
            return self.name.as_ref().map(|_| CertificateState::Wrong);
        };

        Some(if certificate.validity.time_to_expiry().is_zero() {
            CertificateState::Expired
        } else if self.name.is_some() && !certificate.matches_name {
            CertificateState::Wrong
        } else {
            CertificateState::Valid
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nodes_own_host_name_is_not_compared() {
        let results = |hosts: &[&str]| -> Handshakes {
            hosts
                .iter()
                .map(|host| (name(Some(*host), 443).into(), CertificateState::Valid))
                .collect()
        };
        let all = results(&["lb-a", "lb-a.example", "lb-api.example", "shop.example"]);
        let mut survey = Survey { results: all, ..Survey::default() };

        survey.omit_host("LB-A.internal");
        assert_eq!(survey.results, results(&["lb-api.example", "shop.example"]));
    }
}
