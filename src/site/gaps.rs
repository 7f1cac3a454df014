//! Finds the files and listeners of a running load balancer that `vipward.toml` does not cover.

use std::collections::BTreeSet;
use std::path::PathBuf;

use vipward_config::{Config, Consistency};
use vipward_core::{NodeId, Warning, WarningName};
use vipward_discovery::Balancer;
use vipward_manifest::exclusion;
use vipward_sys::quoting::toml_string;
use vipward_sys::terminal::printable;

use super::container::unread_files_warning;
use super::service_unit::unlisted_certificates_warning;
use super::unlisted_inputs::{Coverage, all_inputs};
use super::{Ports, destinations, file_list, port_ranges};

/// The gaps on the node `me` that the operator should close. Blocks.
pub(crate) fn gaps(config: &Config, me: NodeId, balancer: &Balancer) -> Vec<Warning> {
    let settings = &config.consistency;
    let mut gaps = Vec::new();
    let mut add = |name: WarningName, message: Option<String>| {
        gaps.extend(message.map(|message| name.with(printable(&message))));
    };

    if !settings.files.is_empty() {
        add(WarningName::ConsistencyIneffective, unlisted(settings, balancer));
    }
    add(WarningName::ConsistencyIneffective, applied(settings, balancer));
    add(WarningName::FilesWritten, written(settings, balancer));
    match unread_files_warning(balancer, &settings.patterns()) {
        None => add(WarningName::FilesUncompared, unmounted(settings, balancer)),
        unread => add(WarningName::ReloadIneffective, unread),
    }
    add(WarningName::ReloadIneffective, replaced_mounts(settings, balancer));
    for directory in &balancer.files.unlisted_certificates {
        add(WarningName::CertificateUnmonitored, Some(unlisted_certificates_warning(directory)));
    }

    for (group, Ports { tcp, .. }) in unbridged(config, me, balancer) {
        let fix = "list up to 16 ports in the group's `ports` on every node";
        add(WarningName::PortUnbridged, describe_unbridged(balancer, group, "TCP", &tcp, fix));
    }
    gaps
}

/// The gaps that the operator has chosen, or cannot close. A permanent warning would not help, so only `init` and
/// `check` mention them. Blocks.
pub(crate) fn accepted_gaps(config: &Config, me: NodeId, balancer: &Balancer) -> Vec<String> {
    let settings = &config.consistency;
    let mut gaps = Vec::new();
    if settings.files.is_empty() {
        gaps.extend(unlisted(settings, balancer));
    }
    gaps.extend(excluded(settings, balancer));

    for (group, Ports { udp, .. }) in unbridged(config, me, balancer) {
        let fix = "the bridge carries only TCP, so keep the process check's `grace` short";
        gaps.extend(describe_unbridged(balancer, group, "UDP", &udp, fix));
    }
    gaps.iter().map(|gap| printable(gap)).collect()
}

/// The daemon compares the inputs outside `consistency.files` by their hashes, so one listed file is enough.
fn unlisted(
    settings: &Consistency,
    Balancer { name, files, unknown, .. }: &Balancer,
) -> Option<String> {
    let coverage = Coverage::of(settings);
    let is_unlisted = settings.files.is_empty()
        || unknown.is_empty() && !files.parsed.iter().any(|path| coverage.lists(path));
    let paths = list(&Vec::from_iter(&files.parsed)).filter(|_| is_unlisted)?;

    Some(format!(
        "{name} parses {paths}, which `consistency.files` does not list, so a node that misses a change is not \
         quarantined; add the files there on every node"
    ))
}

fn excluded(settings: &Consistency, Balancer { name, files, .. }: &Balancer) -> Option<String> {
    let (coverage, inputs) = (Coverage::of(settings), all_inputs(files));
    let excluded: Vec<_> =
        inputs.iter().filter(|path| coverage.excludes(path) && !coverage.lists(path)).collect();

    Some(format!(
        "{name} uses {}, which vipward does not compare; unless that is intended, remove the exclusion from \
         `consistency.files` on every node",
        list(&excluded)?
    ))
}

fn written(settings: &Consistency, Balancer { name, files, .. }: &Balancer) -> Option<String> {
    let coverage = Coverage::of(settings);
    let written: Vec<PathBuf> = files.written.iter().map(PathBuf::from).collect();
    let compared: Vec<_> = written.iter().filter(|it| it.is_file() && coverage.lists(it)).collect();

    Some(format!(
        "{name} writes to {}, which vipward compares, so the nodes will differ; add an exclusion to \
         `consistency.files` on every node",
        list(&compared)?
    ))
}

fn applied(settings: &Consistency, balancer: &Balancer) -> Option<String> {
    let (configured, actual) = settings.applied.as_ref().zip(balancer.locator())?;
    let is_same = configured.path().canonicalize().ok() == actual.path().canonicalize().ok()
        && actual.pid_file().is_some()
        || configured.find().is_some_and(|process| process.pid == balancer.pid);

    (!is_same).then(|| {
        format!(
            "{} does not identify the running {}; set `consistency.applied.{}` to {} on every node",
            configured.path().display(),
            balancer.name,
            actual.key(),
            toml_string(&actual.path().to_string_lossy())
        )
    })
}

fn unmounted(settings: &Consistency, Balancer { name, files, .. }: &Balancer) -> Option<String> {
    let coverage = Coverage::of(settings);
    let paths: Vec<_> = files.unmounted.iter().filter(|path| !coverage.excludes(path)).collect();

    Some(format!(
        "{name} reads {} from its container's image, which vipward does not compare; mount the configuration from the \
         host and list it in `consistency.files`, or accept this with {} there",
        list(&paths)?,
        toml_string(&exclusion(paths.first()?))
    ))
}

fn replaced_mounts(settings: &Consistency, balancer: &Balancer) -> Option<String> {
    let container = balancer.container.as_ref()?;
    let deleted =
        container.volumes().find(|mount| mount.is_deleted).map(|mount| mount.source.as_path());
    let path =
        settings.container_mount().filter(|path| !container.mounts.shows(path)).or(deleted)?;

    Some(format!(
        "the container of {} has an earlier copy of {}, so a reload cannot load changes to it; restart the container",
        balancer.name,
        path.display()
    ))
}

/// For each of this node's groups with a bridge, the ports that the bridge does not cover.
fn unbridged<'a>(config: &'a Config, me: NodeId, balancer: &Balancer) -> Vec<(&'a str, Ports)> {
    let groups = config.groups.iter().filter(|group| group.includes(me));
    let uncovered = groups.filter_map(|group| {
        let bridged = &group.seamless.as_ref()?.ports;
        let mut ports = Ports::of(&balancer.listeners, &destinations(config, group, me));
        ports.tcp.retain(|port| !bridged.contains(port));
        Some((group.name.as_str(), ports))
    });
    uncovered.collect()
}

fn describe_unbridged(
    Balancer { name, .. }: &Balancer,
    group: &str,
    protocol: &str,
    ports: &BTreeSet<u16>,
    fix: &str,
) -> Option<String> {
    let ports = port_ranges(ports).join(", ");
    (!ports.is_empty()).then(|| {
        format!("{name} listens on {protocol} {ports}, which the bridge of group {group} does not cover; {fix}")
    })
}

/// Returns `None` for an empty list.
fn list(paths: &[&PathBuf]) -> Option<String> {
    file_list(paths.iter().map(|path| path.display()))
}
