//! Finds the files and listeners of a running load balancer that `vipward.toml` does not cover.

use std::path::PathBuf;

use vipward_config::{Config, Consistency, Group};
use vipward_core::NodeId;
use vipward_discovery::Balancer;
use vipward_manifest::exclusion;
use vipward_sys::quoting::toml_string;
use vipward_sys::terminal::printable;

use super::container::unread_files_warning;
use super::service_unit::unlisted_certificates_warning;
use super::unlisted_inputs::{Coverage, all_inputs};
use super::{Ports, destinations, file_list, port_ranges};

#[derive(Debug)]
pub(crate) struct Gap {
    pub(crate) kind: GapKind,
    /// The problem and its fix, as printable text.
    pub(crate) message: String,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum GapKind {
    /// A configured feature cannot take effect at all.
    Ineffective,
    /// A configured feature misses a part of the site.
    Partial,
    /// The operator has chosen the gap, or cannot close it, so a permanent warning would not help.
    Accepted,
}

impl GapKind {
    fn with(self, message: &str) -> Gap {
        Gap { kind: self, message: printable(message) }
    }
}

/// The gaps on the node `me`. Blocks.
pub(crate) fn gaps(config: &Config, me: NodeId, balancer: &Balancer) -> Vec<Gap> {
    let mut gaps = files(&config.consistency, balancer);
    gaps.extend(applied(&config.consistency, balancer));
    let unread = unread_files_warning(balancer, &config.consistency.patterns());
    let unread = unread.map(|warning| GapKind::Partial.with(&warning));
    gaps.extend(unread.or_else(|| unmounted(&config.consistency, balancer)));
    gaps.extend(replaced_mounts(&config.consistency, balancer));
    gaps.extend(unlisted_certificates(balancer));

    for group in config.groups.iter().filter(|it| it.includes(me)) {
        let ports = Ports::of(&balancer.listeners, &destinations(config, group, me));
        gaps.extend(bridge(group, ports, &balancer.name));
    }
    gaps
}

/// The daemon compares the inputs outside `consistency.files` by their hashes, so those are no gap.
fn files(settings: &Consistency, Balancer { name, files, unknown, .. }: &Balancer) -> Vec<Gap> {
    let coverage = Coverage::of(settings);
    let inputs = all_inputs(files);
    let is_disabled = settings.files.is_empty();
    let mut gaps = Vec::new();

    if is_disabled || unknown.is_empty() && !files.parsed.iter().any(|path| coverage.lists(path)) {
        let kind = if is_disabled { GapKind::Accepted } else { GapKind::Ineffective };
        gaps.extend(list(&Vec::from_iter(&files.parsed)).map(|paths| {
            kind.with(&format!(
                "{name} parses {paths}, which `consistency.files` does not list, so a node that misses a change is not \
                 quarantined; add the files there on every node"
            ))
        }));
    }

    let excluded: Vec<_> =
        inputs.iter().filter(|path| coverage.excludes(path) && !coverage.lists(path)).collect();
    gaps.extend(list(&excluded).map(|paths| {
        GapKind::Accepted.with(&format!(
            "{name} uses {paths}, which vipward does not compare; unless that is intended, remove the exclusion from \
             `consistency.files` on every node"
        ))
    }));

    let written: Vec<PathBuf> = files.written.iter().map(PathBuf::from).collect();
    let compared: Vec<_> = written.iter().filter(|it| it.is_file() && coverage.lists(it)).collect();
    gaps.extend(list(&compared).map(|paths| {
        GapKind::Partial.with(&format!(
            "{name} writes to {paths}, which vipward compares, so the nodes will differ; add an exclusion to \
             `consistency.files` on every node"
        ))
    }));

    gaps
}

fn applied(settings: &Consistency, balancer: &Balancer) -> Option<Gap> {
    let (configured, actual) = settings.applied.as_ref().zip(balancer.locator())?;
    let is_same = configured.path().canonicalize().ok() == actual.path().canonicalize().ok()
        && actual.pid_file().is_some()
        || configured.find().is_some_and(|process| process.pid == balancer.pid);

    (!is_same).then(|| {
        GapKind::Ineffective.with(&format!(
            "{} does not identify the running {}; set `consistency.applied.{}` to {} on every node",
            configured.path().display(),
            balancer.name,
            actual.key(),
            toml_string(&actual.path().to_string_lossy())
        ))
    })
}

fn unmounted(settings: &Consistency, Balancer { name, files, .. }: &Balancer) -> Option<Gap> {
    let coverage = Coverage::of(settings);
    let paths: Vec<_> = files.unmounted.iter().filter(|path| !coverage.excludes(path)).collect();

    Some(GapKind::Partial.with(&format!(
        "{name} reads {} from its container's image, which vipward does not compare; mount the configuration from the \
         host and list it in `consistency.files`, or accept this with {} there",
        list(&paths)?,
        toml_string(&exclusion(paths.first()?))
    )))
}

fn replaced_mounts(settings: &Consistency, balancer: &Balancer) -> Option<Gap> {
    let container = balancer.container.as_ref()?;
    let deleted =
        container.volumes().find(|mount| mount.is_deleted).map(|mount| mount.source.as_path());
    let path =
        settings.container_mount().filter(|path| !container.mounts.shows(path)).or(deleted)?;

    Some(GapKind::Partial.with(&format!(
        "the container of {} has an earlier copy of {}, so a reload cannot load changes to it; restart the container",
        balancer.name,
        path.display()
    )))
}

fn unlisted_certificates(balancer: &Balancer) -> impl Iterator<Item = Gap> {
    let directories = balancer.files.unlisted_certificates.iter();
    directories.map(|path| GapKind::Partial.with(&unlisted_certificates_warning(path)))
}

fn bridge(group: &Group, Ports { mut tcp, udp, .. }: Ports, name: &str) -> Vec<Gap> {
    let Some(seamless) = &group.seamless else { return Vec::new() };
    tcp.retain(|port| !seamless.ports.contains(port));

    let cases = [
        ("TCP", tcp, GapKind::Partial, "list up to 16 ports in the group's `ports` on every node"),
        (
            "UDP",
            udp,
            GapKind::Accepted,
            "the bridge carries only TCP, so keep the process check's `grace` short",
        ),
    ];
    let uncovered = cases.into_iter().filter(|(_, ports, ..)| !ports.is_empty());
    uncovered
        .map(|(protocol, ports, kind, fix)| {
            let (ports, group) = (port_ranges(&ports).join(", "), &group.name);
            kind.with(&format!("{name} listens on {protocol} {ports}, which the bridge of group {group} does not cover; {fix}"))
        })
        .collect()
}

/// Returns `None` for an empty list.
fn list(paths: &[&PathBuf]) -> Option<String> {
    file_list(paths.iter().map(|path| path.display()))
}
