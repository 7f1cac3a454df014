//! Completes an imported configuration from the running load balancer, if this machine is one of the nodes.

use std::net::SocketAddr;

use vipward_config::{Check, CheckKind, Config, Group};
use vipward_core::{GroupId, NodeId};
use vipward_discovery::{Balancer, Discovery};
use vipward_host::checks::{CheckOutcome, run_once};
use vipward_import::DiscoveredSettings;
use vipward_sys::quoting::toml_string;
use vipward_sys::terminal::printable;

use crate::cli::{block_on, print};
use crate::site::fit::{self, CheckTable, Subject};
use crate::site::{self, Ports};

/// Returns the settings to add to the imported `text`, and prints a summary of them on stderr.
pub(super) fn settings(text: &str) -> Option<DiscoveredSettings> {
    let config = vipward_config::parse(text, "vipward.toml").ok()?;
    let me = fit::local_node(&config)?;
    let found = Discovery::run();
    let Some(balancer) = choose(&config, me, &found) else {
        print::err(format_args!(
            "the load balancer was not examined, because {}",
            fit::why_unknown(&found)
        ));
        return None;
    };

    let groups = served_groups(&config, me, balancer);
    let destinations = groups.iter().flat_map(|it| site::destinations(&config, it, me)).collect();
    let mut subject = Subject::discovered(balancer, destinations, None);
    let checks = added_checks(&config, balancer, &mut subject);

    let names: Vec<String> = groups.iter().map(|it| toml_string(&it.name)).collect();
    let scope = if groups.len() < config.groups.len() {
        format!("\ngroups = [{}]", names.join(", "))
    } else {
        String::new()
    };
    let mut settings = DiscoveredSettings {
        checks: checks.iter().map(|it| it.to_toml() + &scope).collect(),
        files: subject.files(&config, me, None),
        ..DiscoveredSettings::default()
    };

    let (mut probes, mut rules) = (Vec::new(), subject.ports().firewall_rules());
    for group in groups {
        let is_served = |ip: &_| !Ports::of(&balancer.listeners, &[*ip]).tcp.is_empty();
        let vip = group.addresses.iter().filter_map(|it| it.ip()).find(is_served);
        let target = vip.and_then(|ip| format!("http://{}/", SocketAddr::new(ip, 80)).parse().ok());
        let Some(probe) = target.and_then(|it| subject.probe(&it)) else { continue };

        settings.group_lines.insert(group.name.clone(), vec![probe.to_toml()]);
        rules.push(format!("TCP {} from all nodes to the VIP (probe)", probe.port));
        probes.push(probe);
    }
    rules.dedup();

    subject.summary(&checks, &probes, &settings.files).into_iter().for_each(print::err);
    print::err(format_args!(
        "Besides the links between the nodes, allow this traffic:\n  {}",
        rules.join("\n  ")
    ));
    for warning in subject.warnings.iter().chain(&failing_checks(&config, me)) {
        print::err(format_args!("warning: {warning}"));
    }
    Some(settings)
}

/// The load balancer that keepalived tracks, or else the one that listens on a VIP. LVS takes precedence over a listener.
fn choose<'a>(config: &Config, me: NodeId, found: &'a Discovery) -> Option<&'a Balancer> {
    let destinations: Vec<_> =
        config.groups.iter().flat_map(|it| site::destinations(config, it, me)).collect();
    let listening =
        || fit::choose(found, None, None, &destinations).filter(|_| config.lvs.is_none());
    site::monitored(config, me, found)
        .or_else(listening)
        .filter(|it| !served_groups(config, me, it).is_empty())
}

/// The groups on whose VIPs the load balancer listens. If only some groups track it, the others are for different services.
fn served_groups<'a>(config: &'a Config, me: NodeId, balancer: &Balancer) -> Vec<&'a Group> {
    let tracking: Vec<&Check> =
        config.checks.iter().filter(|it| site::monitors(it, balancer)).collect();
    let tracks = |id| {
        tracking.is_empty()
            || tracking.iter().any(|it| it.groups.is_empty() || it.groups.contains(&id))
    };
    let is_served = |group: &&Group| {
        let Ports { tcp, udp, .. } =
            Ports::of(&balancer.listeners, &site::destinations(config, group, me));
        !tcp.is_empty() || !udp.is_empty()
    };

    let groups = (0..).map(GroupId).zip(&config.groups).filter(|(id, _)| tracks(*id));
    groups.map(|(_, group)| group).filter(is_served).collect()
}

/// The kinds of check that keepalived's configuration lacks.
fn added_checks(
    config: &Config,
    balancer: &Balancer,
    subject: &mut Subject<'_>,
) -> Vec<CheckTable> {
    let imported =
        || config.checks.iter().filter(|it| site::monitors(it, balancer)).map(|it| &it.kind);

    let mut checks = Vec::new();
    if !imported().any(|it| matches!(it, CheckKind::Http { .. })) {
        checks.extend(subject.port_check());
    }
    checks.extend(subject.certificate_checks());
    if !imported().any(|it| matches!(it, CheckKind::Process { .. } | CheckKind::Unit { .. })) {
        checks.push(CheckTable::process(balancer.proxy, &balancer.name, false));
    }

    for check in &mut checks {
        while config.checks.iter().any(|it| it.name == check.name) {
            check.name.push_str("-added");
        }
    }
    checks
}

/// Runs the imported checks, except scripts, which may restart services.
fn failing_checks(config: &Config, me: NodeId) -> Vec<String> {
    let mut config = config.clone();
    config.checks.retain(|it| !matches!(it.kind, CheckKind::Command { .. }));

    let outcomes = block_on(run_once(&config, me, None)).unwrap_or_default();
    let failures = outcomes.into_iter().filter_map(|(name, outcome)| match outcome {
        CheckOutcome::Passed | CheckOutcome::Limited => None,
        CheckOutcome::Failed(why) | CheckOutcome::NotRunnable(why) => Some(printable(&format!(
            "the imported check {name} fails on this node: {}",
            why.full()
        ))),
    });
    failures.collect()
}
