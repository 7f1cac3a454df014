//! The local part of `vipward check --cloud`: health checks, host metrics and egress routes.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use tokio::task::spawn_blocking;
use vipward_admin::api::CheckDocument;
use vipward_config::{Address, Config, Node};
use vipward_core::{CheckEffect, CheckState, NodeId, WarningName};
use vipward_discovery::{Balancer, Discovery};
use vipward_host::checks::{self, CheckOutcome};
use vipward_host::kernel;
use vipward_host::prevention::{ena_warning, is_available};

use super::super::print::err;
use super::Findings;
use crate::{daemon, site};

/// The directories that the systemd unit creates when the service starts.
const UNIT_DIRECTORIES: [&str; 2] = ["/var/lib/vipward", "/run/vipward"];
const FATAL_ADVICE: &str =
    "the check is fatal, so start the service that it tests, or correct the check";

/// Checks the key file and the directories of a node whose daemon is not running.
pub(super) fn check_stopped_node(config: &Config, findings: &mut Findings) {
    for problem in daemon::machine_problems(config, vipward_config::FullDisk::Reported) {
        let directory = match problem.path() {
            "state.directory" => Some(config.state.directory.as_path()),
            "admin.socket" => config.admin.socket.parent(),
            _ => None,
        };

        let of_unit = |it: &&Path| UNIT_DIRECTORIES.iter().any(|unit| *it == Path::new(unit));
        match directory.filter(of_unit).filter(|it| !it.exists()) {
            Some(it) => {
                findings.good(format_args!("{}: systemd creates it at startup", it.display()))
            }
            None => findings.problem(&problem.to_string()),
        }
    }
}

/// Tries every health check. A failure is an error if the check is fatal or cannot be run.
pub(super) async fn try_checks(config: &Config, me: NodeId, findings: &mut Findings) {
    let found = spawn_blocking(Discovery::run).await.unwrap_or_default();
    let balancer = site::monitored(config, me, &found).cloned().map(Arc::new);
    let config = &without_counted_checks(config, balancer.as_deref());
    let mut tried = checks::run_once(config, me, balancer.as_ref()).await;

    // The daemon also tolerates a single failure, such as a timeout on a busy machine.
    if tried.iter().any(|(_, outcome)| matches!(outcome, CheckOutcome::Failed(_))) {
        tried = checks::run_once(config, me, balancer.as_ref()).await;
    }

    if !tried.is_empty() && rustix::process::geteuid().is_root() {
        err(
            "warning: the checks ran as root, but the service runs them as its own user: test that with `sudo \
             -u vipward vipward check --cloud`",
        );
    }

    for ((name, tried), check) in tried.into_iter().zip(config.checks_of(me)) {
        match tried {
            CheckOutcome::Passed => findings.good(format_args!("check {name}: passes")),
            CheckOutcome::Limited => {
                if let Some(balancer) = &balancer {
                    findings.warning(site::rejection_warning(config, balancer.proxy, &name));
                }
            }
            CheckOutcome::Failed(why) if check.effect == CheckEffect::Fatal => {
                findings.problem(&format!("check {name}: fails: {}; {FATAL_ADVICE}", why.full()))
            }
            CheckOutcome::Failed(why) => {
                err(format_args!("warning: check {name}: fails: {}", why.full()))
            }
            CheckOutcome::NotRunnable(why) => {
                findings.problem(&format!("check {name}: {}", why.full()))
            }
        }
    }
}

/// Leaves the certificate checks to the daemon if they would count towards a limit.
fn without_counted_checks(config: &Config, balancer: Option<&Balancer>) -> Config {
    let mut config = config.clone();
    config
        .checks
        .retain(|check| !balancer.is_some_and(|balancer| checks::takes_turns(check, balancer)));
    config
}

/// Reports the health check results of a running daemon.
pub(super) fn report_checks(checks: &[CheckDocument], findings: &mut Findings) {
    for CheckDocument { name, state, reason, runs, fatal, .. } in checks {
        match (reason, runs) {
            (None, _) => findings.good(format_args!("check {name}: {state}")),
            (Some(why), true) if *fatal && *state != CheckState::Passing => {
                findings.problem(&format!("check {name}: {state}: {why}; {FATAL_ADVICE}"))
            }
            (Some(why), true) => err(format_args!("warning: check {name}: {state}: {why}")),
            (Some(why), false) => findings.problem(&format!("check {name}: {why}")),
        }
    }
}

/// Checks that this machine provides the metrics that `[prevention]` names.
pub(super) async fn check_signals(config: &Config, me: NodeId, findings: &mut Findings) {
    if !vipward_host::prevention::is_enabled(config, me) {
        return;
    }

    if let Some(balancer) = &config.prevention.balancer {
        match vipward_host::prevention::try_status_page(balancer).await {
            Ok(()) => findings.good("prevention.balancer: the status page reports connections"),
            Err(why) => {
                err(format_args!(
                    "warning: prevention.balancer: cannot read the connection count: {why}"
                ));
            }
        }
    }

    if let Some(warning) = ena_warning(&config.prevention).await {
        err(format_args!("warning: prevention: {warning}"));
    }

    for signal in &config.prevention.named {
        if is_available(*signal, &config.prevention).await {
            continue;
        }
        err(format_args!(
            "warning: prevention.signals.{}: this machine does not provide the metric, so the signal is never \
             raised",
            signal.as_str()
        ));
    }
}

/// Warns about host settings that would keep clients of an IPv6 VIP from being served.
pub(super) async fn check_ipv6(config: &Config, me: NodeId, findings: &mut Findings) {
    match kernel::ipv6_problems(config, me).await {
        Ok(problems) => {
            for problem in problems {
                findings.warning(WarningName::VipRouting.with(problem.to_string()));
            }
        }
        Err(error) => err(format_args!("warning: IPv6: cannot read the host's settings: {error}")),
    }
}

/// Checks that replies from each address leave through the interface that has the address, as clouds require.
pub(super) async fn check_egress_routes(config: &Config, me: &Node, findings: &mut Findings) {
    let ipv4 = |at: &SocketAddr| at.is_ipv4().then(|| at.ip());
    let mut addresses: Vec<IpAddr> = me.bind_addresses().iter().filter_map(ipv4).collect();
    let moving = config.groups.iter().flat_map(|group| &group.addresses);
    addresses.extend(moving.filter_map(|address| match address {
        Address::SecondaryIp { ip, .. } => Some(*ip),
        Address::Announced { ip, .. } if ip.is_ipv4() => Some(*ip),
        Address::ElasticIp { private_ip, .. } => private_ip.get(&me.name).copied().map(IpAddr::V4),
        Address::Announced { .. } | Address::Route { .. } | Address::Command { .. } => None,
    }));
    addresses.sort_unstable();
    addresses.dedup();

    let peers = config.nodes.iter().filter(|node| node.name != me.name && !node.gone);
    let peers: Vec<IpAddr> = peers.flat_map(|node| &node.links).filter_map(ipv4).collect();

    match kernel::egress_mismatches(&addresses, &peers).await {
        Ok(strays) if strays.is_empty() => {
            findings.good("routes: traffic from each address that this node has now leaves through its own interface");
        }
        Ok(strays) => {
            for stray in strays {
                findings.warning(WarningName::VipRouting.with(stray.to_string()));
            }
        }
        Err(error) => err(format_args!("warning: routes: cannot read the routing table: {error}")),
    }
}
