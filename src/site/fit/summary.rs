//! Describes a discovered load balancer, and the settings that were chosen for it.

use std::collections::{BTreeMap, BTreeSet};

use vipward_discovery::{Balancer, Discovery, Listener, Protocol, Purpose};
use vipward_manifest::{Patterns, Recommendation, exclusion};
use vipward_sys::quoting::toml_string;
use vipward_sys::terminal::printable;

use super::{CheckTable, Probe, Subject};
use crate::site::{container, port_ranges};

pub(crate) fn headline(Balancer { name, pid, files, container, .. }: &Balancer) -> String {
    let main =
        files.main.as_ref().map_or("an unknown configuration".into(), |it| it.to_string_lossy());
    let place = if container.is_some() { ", in a container" } else { "" };
    printable(&format!("{name} (process {pid}{place}) with {main}"))
}

/// A warning if parts of the load balancer are unknown.
pub(crate) fn incomplete(Balancer { name, unknown, .. }: &Balancer) -> Option<String> {
    let reasons = unknown.join("; ");
    (!reasons.is_empty())
        .then(|| printable(&format!("{name} may have further files and listeners: {reasons}")))
}

/// The warning about a checked program beside the one whose reloads `consistency.applied` follows.
pub(crate) fn second_program_warning(Balancer { name, files, .. }: &Balancer) -> Option<String> {
    Some(printable(&format!(
        "{name} is checked too, but its files are not compared; add them to `consistency.files` on every node, and reload \
         both programs after a change, or accept this with {}",
        toml_string(&exclusion(files.main.as_ref()?))
    )))
}

/// Why no suitable load balancer was discovered.
pub(crate) fn why_unknown(found: &Discovery) -> String {
    match found.unknown.is_empty() {
        true => "no matching nginx or HAProxy is running".to_owned(),
        false => found.unknown.join("; "),
    }
}

impl Subject<'_> {
    /// Returns `None` unless the load balancer was discovered.
    pub(crate) fn summary(
        &self,
        checks: &[CheckTable],
        probes: &[Probe],
        files: &Recommendation,
    ) -> Option<String> {
        let balancer = self.balancer?;
        let mut ports: BTreeMap<String, BTreeSet<u16>> = BTreeMap::new();
        for listener in &self.listeners {
            ports.entry(self.describe(listener)).or_default().insert(listener.address.port());
        }

        let mut lines = vec![format!("Found {}", headline(balancer))];
        lines.extend(balancer.unit().map(|it| format!("unit: {it}")));
        lines.extend(files.applied.iter().map(|locator| {
            format!("{}: {}", locator.key().replace('_', " "), locator.path().display())
        }));
        lines.extend(
            ports
                .iter()
                .map(|(kind, ports)| format!("port {}: {kind}", port_ranges(ports).join(", "))),
        );

        let compared = if files.compared.is_empty() {
            "no files".to_owned()
        } else {
            files.compared.join(", ")
        };
        lines.push(format!("compared: {compared}"));
        lines.extend(container::sync_summary(
            balancer,
            &Patterns::parse(&files.patterns()).unwrap_or_default(),
        ));
        lines.extend(checks.iter().map(|it| format!("check {}: {}", it.name, it.target())));
        if !self.monitored_tls_ports.is_empty() {
            lines.push(format!(
                "certificates: monitored on port {}",
                port_ranges(&self.monitored_tls_ports).join(", ")
            ));
        }
        lines.extend(probes.iter().map(|it| format!("probe: {}", it.describe())));
        lines.extend(probes.iter().filter_map(Probe::describe_choice).collect::<BTreeSet<_>>());

        Some(lines.iter().map(|it| printable(it)).collect::<Vec<_>>().join("\n  "))
    }

    fn describe(&self, Listener { address, frontend }: &Listener) -> String {
        let protocol = match (frontend.protocol, frontend.tls) {
            (Protocol::Http, false) => "HTTP",
            (Protocol::Http, true) => "HTTPS",
            (Protocol::Tcp, false) => "TCP",
            (Protocol::Tcp, true) => "TLS",
            (Protocol::Unknown, _) => "TCP of an unknown kind",
            (Protocol::Udp, _) => "UDP",
        };
        let proxy = if frontend.proxy_protocol { " with the PROXY protocol" } else { "" };

        let has_vip = address.ip().is_unspecified() || self.destinations.contains(&address.ip());
        let purpose = match frontend.purpose {
            Purpose::Service if has_vip => "",
            Purpose::Service => ", not on a VIP",
            Purpose::Status => ", for monitoring",
            Purpose::Peers => ", for peers",
        };
        format!("{protocol}{proxy}{purpose}")
    }
}
