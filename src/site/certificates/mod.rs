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
use vipward_config::{Check, CheckKind, Config};
use vipward_core::{CertificateState, CheckEffect, GroupId, Handshakes, NodeId, SiteCertificates};
use vipward_discovery::{Balancer, HTTPS_PORT, Listener};
use vipward_host::checks::{HandshakeTurns, TURN_INTERVAL, TurnTaker, expiry_warning};
use vipward_sys::http::{
    Certificate, HttpOptions, HttpTarget, Presented, ProxyProtocol, TrustStore,
    presented_certificate,
};

pub(crate) use self::plan::listeners;
use super::{client_address, local_addresses, port_ranges};

const MAX_HANDSHAKES: usize = 1024;
const CONCURRENT_HANDSHAKES: usize = 4;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
const SURVEY_TIMEOUT: Duration = Duration::from_secs(30);
/// A certificate that expires sooner may have expired before the next survey has ended, or by a peer's clock.
const MIN_REMAINING_VALIDITY: Duration = Duration::from_secs(3600);

/// The result of one handshake for each server name.
#[derive(Default)]
pub(crate) struct Survey {
    /// The ports that have presented a certificate.
    pub(crate) ports: BTreeSet<u16>,
    /// A warning for each certificate that is overdue for renewal, and that no check reports.
    pub(crate) expiring: Vec<String>,
    /// The same warnings for the certificates that a check reports.
    pub(crate) expiring_with_check: Vec<String>,
    /// The expired certificates, with one name for each; `None` unless the list is complete. A peer takes
    /// every other certificate for valid.
    pub(crate) expired: Option<Vec<String>>,
    /// The known results, which the nodes compare.
    pub(crate) results: Handshakes,
    /// Warnings about the certificates that could not be read.
    pub(crate) unmonitored: Vec<String>,
    /// Whether a listener has presented no certificate at all, or has rejected a handshake.
    pub(crate) has_silent_listener: bool,
}

/// The port and the server name of an HTTPS check of this host.
type Checked = (u16, Option<String>);

struct Handshake<'a> {
    listener: &'a Listener,
    name: Option<String>,
    /// Whether an expired certificate is reported in [`Survey::expired`].
    is_listable: bool,
    response: Option<Presented>,
    /// Whether a limit for each client may have prevented a response.
    was_rejected: bool,
}

/// Surveys a discovered load balancer, including a container's published ports. `destinations` are the addresses at which
/// clients arrive. Without the daemon's `turns`, the listeners that count connections are omitted.
pub(crate) async fn survey(
    balancer: Arc<Balancer>,
    destinations: &[IpAddr],
    checks: &[Check],
    turns: Option<&HandshakeTurns>,
) -> Survey {
    let local = local_addresses().await;
    let checked: Vec<_> = checks.iter().filter_map(|check| checked(check, &local)).collect();

    let search = {
        let (balancer, checked) = (Arc::clone(&balancer), checked.clone());
        spawn_blocking(move || ports::further(&balancer, &local, &checked))
    };
    let further = search.await.unwrap_or_default();

    let mut survey =
        examine(&balancer.listeners, &further.listeners, destinations, &checked, turns).await;
    survey.unmonitored.extend(further.warnings);
    survey
}

/// Surveys the listeners of a load balancer that has no checks yet.
pub(crate) async fn survey_listeners(listeners: &[Listener], destinations: &[IpAddr]) -> Survey {
    examine(listeners, &[], destinations, &[], None).await
}

/// How long the daemon's survey waits for its turns at least; zero unless a listener counts connections.
pub(crate) fn paced_duration(balancer: &Balancer) -> Duration {
    let listeners: Vec<_> = balancer.all_listeners().cloned().collect();
    let handshakes = plan::handshakes(&listeners, &[], &[]);

    let counted = handshakes.iter().take(MAX_HANDSHAKES).filter(|handshake| handshake.is_counted());
    counted.map(|_| TURN_INTERVAL).sum()
}

/// Identifies a certificate in the same way on every node. The result follows the words "the certificate".
pub(crate) fn name(server_name: Option<&str>, port: u16) -> String {
    match server_name.filter(|name| name.parse::<IpAddr>().is_err()) {
        Some(name) => format!("for {name} on port {port}"),
        None => format!("on port {port}"),
    }
}

/// The certificates of the sites that the comparative checks and the probes of this node's groups request.
pub(crate) fn of_tested_sites(config: &Config, me: NodeId) -> SiteCertificates {
    let mut found = SiteCertificates::new();
    let groups = (0..=u8::MAX).map(GroupId).zip(&config.groups);
    for (id, group) in groups.filter(|(_, group)| group.includes(me)) {
        let checks = config.checks.iter().filter(|check| {
            check.effect == CheckEffect::Comparative
                && (check.groups.is_empty() || check.groups.contains(&id))
        });
        let of_checks = checks.filter_map(|check| {
            if let CheckKind::Http { url } = &check.kind { Some(url) } else { None }
        });
        let targets = of_checks.chain(group.probe.as_ref().map(|probe| &probe.target));
        found.extend(targets.filter_map(of_site).map(|name| (id, name.into())));
    }
    found
}

/// A request without TLS stands for its server name's site on the HTTPS port, to which it usually redirects.
fn of_site(target: &HttpTarget) -> Option<String> {
    let server_name = target.server_name();
    if target.is_https() {
        return Some(name(Some(server_name), target.port()));
    }
    server_name.parse::<IpAddr>().is_err().then(|| name(Some(server_name), HTTPS_PORT))
}

/// The first labels of the names that belong to this machine, and not to a VIP.
pub(crate) fn own_host_names(config: &Config, me: NodeId) -> Vec<String> {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let node = config.nodes.get(me.index()).map(|node| node.name.as_str());
    ["localhost", &host].into_iter().chain(node).map(first_label).collect()
}

/// The server names in `site.ignore`.
pub(crate) fn ignored_names(config: &Config) -> impl Iterator<Item = &str> {
    config.ignored_facts.iter().filter_map(|fact| fact.strip_prefix("name:"))
}

pub(crate) fn first_label(host: &str) -> String {
    host.split('.').next().unwrap_or_default().to_ascii_lowercase()
}

async fn examine(
    own: &[Listener],
    further: &[Listener],
    destinations: &[IpAddr],
    checked: &[Checked],
    turns: Option<&HandshakeTurns>,
) -> Survey {
    let mut survey = Survey::default();
    let mut handshakes = plan::handshakes(own, further, checked);
    if handshakes.len() > MAX_HANDSHAKES {
        handshakes.truncate(MAX_HANDSHAKES);
        survey.unmonitored.push(format!("only {MAX_HANDSHAKES} server names are tested for a wrong certificate (docs/certificates.md)"));
    }

    let local = local_addresses().await;
    let has_finished = read_uncounted(&mut handshakes, &local).await;
    match turns {
        Some(turns) => read_counted(&mut handshakes, &local, turns).await,
        None => survey.omit_counted(&mut handshakes),
    }

    let is_complete = has_finished && !handshakes.iter().any(|handshake| handshake.was_rejected);
    survey.expired = is_complete.then(|| expired(&handshakes));
    survey.add_expiry(&handshakes, checked);
    let trust = spawn_blocking(TrustStore::load).await.ok().flatten();
    survey.add_results(&handshakes, trust.as_ref());
    survey.add_gaps(&handshakes, destinations, checked);
    survey
}

/// Makes the handshakes that need no turn. Returns whether all have ended within the time limit.
async fn read_uncounted(handshakes: &mut [Handshake<'_>], local: &[IpAddr]) -> bool {
    let mut uncounted: Vec<_> =
        handshakes.iter_mut().filter(|handshake| !handshake.is_counted()).collect();
    let targets: Vec<_> = uncounted.iter().map(|handshake| handshake.target(local)).collect();

    // A limit can also apply to a client's concurrent connections.
    let is_limited = uncounted.iter().any(|handshake| handshake.listener.frontend.limits_clients);
    let concurrency = if is_limited { 1 } else { CONCURRENT_HANDSHAKES };
    let responses = stream::iter(targets).map(read).buffered(concurrency);
    let responses: Vec<_> = responses.take_until(sleep(SURVEY_TIMEOUT)).collect().await;

    let has_finished = responses.len() == uncounted.len();
    for (handshake, response) in uncounted.iter_mut().zip(responses) {
        handshake.record(response, local);
    }
    has_finished
}

/// Makes the handshakes with the listeners that count connections, one in each turn.
async fn read_counted(handshakes: &mut [Handshake<'_>], local: &[IpAddr], turns: &HandshakeTurns) {
    for handshake in handshakes {
        let Some(target) = handshake.target(local).filter(|_| handshake.is_counted()) else {
            continue;
        };
        turns.take(TurnTaker::Survey).await;
        handshake.record(read(Some(target)).await, local);
    }
}

fn expired(handshakes: &[Handshake<'_>]) -> Vec<String> {
    let expired = handshakes.iter().filter(|handshake| {
        handshake.is_listable && handshake.state(None) == Some(CertificateState::Expired)
    });
    expired.map(Handshake::label).collect()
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
        let starts = ['.', ' '].map(|next| format!("for {}{next}", first_label(host)));
        self.results.retain(|label, _| !starts.iter().any(|start| label.starts_with(start)));
    }

    /// Withholds the results for a name that differs between the nodes on purpose.
    pub(crate) fn omit_name(&mut self, name: &str) {
        let start = format!("for {name} ");
        self.results.retain(|label, _| !label.starts_with(&start));
        self.expired
            .iter_mut()
            .for_each(|labels| labels.retain(|label| !label.starts_with(&start)));
    }

    /// Makes the results that the nodes compare unknown, because the load balancer may have loaded other certificates.
    pub(crate) fn withdraw_results(&mut self) {
        self.results.clear();
        self.expired = None;
    }

    /// Leaves the listeners that count connections to the daemon.
    fn omit_counted(&mut self, handshakes: &mut Vec<Handshake<'_>>) {
        let counted = handshakes.extract_if(.., |handshake| handshake.is_counted());
        let ports = port_ranges(&counted.map(|handshake| handshake.port()).collect()).join(", ");

        self.unmonitored.extend((!ports.is_empty()).then(|| {
            format!(
                "this command has not examined the certificates on TCP {ports}, because HAProxy counts each client's \
                 connections there; the daemon examines one every {TURN_INTERVAL:?} (docs/certificates.md)"
            )
        }));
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
    fn add_results(&mut self, handshakes: &[Handshake<'_>], trust: Option<&TrustStore>) {
        for handshake in handshakes {
            let Some(state) = handshake.state(trust) else { continue };
            let is_irrelevant =
                state == CertificateState::Wrong && coverage::is_wrong_guess(handshake, handshakes);

            if !is_irrelevant {
                self.results.entry(handshake.label().into()).or_insert(state);
            }
        }
    }
}

impl<'a> Handshake<'a> {
    fn new(listener: &'a Listener, name: Option<String>) -> Self {
        Self { listener, name, is_listable: false, response: None, was_rejected: false }
    }

    fn is_counted(&self) -> bool {
        self.listener.frontend.counts_connections
    }

    fn record(&mut self, response: Option<Presented>, local: &[IpAddr]) {
        let may_be_rejected = self.listener.frontend.limits_clients && self.target(local).is_some();
        self.was_rejected = response.is_none() && may_be_rejected;
        self.response = response;
    }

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
            Presented::UnknownName | Presented::Unreadable => None,
        }
    }

    fn state(&self, trust: Option<&TrustStore>) -> Option<CertificateState> {
        let certificate = match self.response.as_ref()? {
            Presented::Certificate(certificate) => certificate,
            Presented::UnknownName => return self.name.as_ref().map(|_| CertificateState::Wrong),
            Presented::Unreadable => return None,
        };

        let remaining = certificate.validity.time_to_expiry();
        if remaining.is_zero() {
            Some(CertificateState::Expired)
        } else if self.name.is_some() && !certificate.matches_name {
            Some(CertificateState::Wrong)
        } else if remaining < MIN_REMAINING_VALIDITY {
            None
        } else {
            Some(match trust.map(|trust| trust.trusts(certificate)) {
                Some(true) => CertificateState::Valid,
                Some(false) => CertificateState::Untrusted,
                None => CertificateState::Unverified,
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tested_sites_are_those_of_the_comparative_checks_and_the_probe() {
        let text = r#"cluster = "c"
nodes = [
  { name = "a", links = ["10.0.1.10:1"] },
  { name = "b", links = ["10.0.1.11:1"] },
  { name = "w", links = ["10.0.1.12:1"], role = "witness" },
]
checks = [
  { name = "plain", comparative = true, http = { url = "http://127.0.0.1/", host = "www.example" } },
  { name = "nameless", comparative = true, http = "http://127.0.0.1:81/" },
  { name = "report", weight = 1, http = { url = "https://127.0.0.1/", host = "old.example" } },
]
[[groups]]
name = "web"
priority = { a = 2, b = 1 }
addresses = []
probe.http = "https://10.0.1.50:8443/"
"#;
        let config = vipward_config::parse(text, "vipward.toml").unwrap();
        let expected = ["for www.example on port 443", "on port 8443"];
        let expected = expected.map(|name| (GroupId(0), name.into()));
        assert_eq!(of_tested_sites(&config, NodeId(0)), expected.into());
    }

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
