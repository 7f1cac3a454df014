//! Finds the files and listeners of a running load balancer that `vipward.toml` does not cover.

use std::path::{Path, PathBuf};

use vipward_config::{CheckKind, Config, Consistency, Group};
use vipward_core::NodeId;
use vipward_discovery::Balancer;
use vipward_manifest::{exclusion, printable, toml_string};

use super::service_unit::unlisted_certificates_warning;
use super::{Ports, certificates, destinations, file_list, port_ranges};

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
    gaps.extend(unmounted(&config.consistency, balancer));
    gaps.extend(replaced_mounts(&config.consistency, balancer));
    gaps.extend(unmonitored_certificates(config, me, balancer));

    for group in config.groups.iter().filter(|it| it.includes(me)) {
        let ports = Ports::of(&balancer.listeners, &destinations(config, group, me));
        gaps.extend(bridge(group, ports, &balancer.name));
    }
    gaps
}

fn files(settings: &Consistency, Balancer { name, files, unknown, .. }: &Balancer) -> Vec<Gap> {
    let patterns = settings.patterns();
    let aliases: Vec<_> =
        patterns.roots().iter().filter_map(|it| Some((it.canonicalize().ok()?, it))).collect();
    let is_linked = |real: PathBuf| {
        let mut paths = aliases
            .iter()
            .filter_map(|(target, root)| Some(root.join(real.strip_prefix(target).ok()?)));
        paths.any(|it| patterns.matches(it.components().as_path()))
    };
    let is_compared =
        |path: &Path| patterns.matches(path) || path.canonicalize().is_ok_and(is_linked);

    let missed = files.parsed.iter().filter(|it| !is_compared(it));
    let (excluded, unlisted): (Vec<_>, Vec<_>) = missed.partition(|it| patterns.excludes(it));
    let compares_none = excluded.len() + unlisted.len() == files.parsed.len() && unknown.is_empty();

    let mut gaps = Vec::new();
    for (paths, usual_kind, fix) in [
        (unlisted, GapKind::Partial, "add a pattern to"),
        (excluded, GapKind::Accepted, "unless that is intended, remove the exclusion from"),
    ] {
        let kind = match (settings.files.is_empty(), compares_none) {
            (true, _) => GapKind::Accepted,
            (false, true) => GapKind::Ineffective,
            (false, false) => usual_kind,
        };
        gaps.extend(list(&paths).map(|paths| {
            kind.with(&format!("{name} parses {paths}, which vipward does not compare; {fix} `consistency.files` on every node"))
        }));
    }

    let passwords: Vec<_> = files.referenced.iter().filter(|it| !is_compared(it)).collect();
    let is_chosen = settings.files.is_empty() || passwords.iter().all(|it| patterns.excludes(it));
    gaps.extend(list(&passwords).map(|paths| {
        let kind = if is_chosen { GapKind::Accepted } else { GapKind::Partial };
        kind.with(&format!(
            "{name} reads passwords from {paths}, which vipward does not compare, so a failover can restore a removed \
             user's access; list it in `consistency.files` and `consistency.digest_only` on every node"
        ))
    }));

    let trusted: Vec<_> = files.client_verification().filter(|it| !is_compared(it)).collect();
    gaps.extend(list(&trusted).map(|paths| {
        GapKind::Accepted.with(&format!(
            "{name} verifies clients with {paths}, which vipward does not compare, so the nodes can trust different \
             clients; on every node, make `consistency.files` match it, and add \"!!PATH\" if an exclusion applies"
        ))
    }));

    let written: Vec<PathBuf> = files.written.iter().map(PathBuf::from).collect();
    let compared: Vec<_> = written.iter().filter(|it| it.is_file() && is_compared(it)).collect();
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
    let patterns = settings.patterns();
    let paths: Vec<_> = files.unmounted.iter().filter(|path| !patterns.excludes(path)).collect();

    Some(GapKind::Partial.with(&format!(
        "{name} reads {} from its container's image, which vipward does not compare; mount the configuration from the \
         host and list it in `consistency.files`, or accept this with {} there",
list(&paths)?, toml_string(&exclusion(paths.first()?))
)))
}

fn replaced_mounts(settings: &Consistency, balancer: &Balancer) -> Option<Gap> {
    let container = balancer.container.as_ref()?;
    let deleted =
        container.volumes().find(|mount| mount.is_deleted).map(|mount| mount.source.as_path());
    let path =
        settings.container_mount().filter(|path| !container.mounts.shows(path)).or(deleted)?;

    Some(GapKind::Partial.with(&format!(
        "the container of {} does not have the current {}, so a reload cannot load it; restart the container",
balancer.name, path.display()
)))
}

fn unmonitored_certificates(config: &Config, me: NodeId, balancer: &Balancer) -> Vec<Gap> {
    let unlisted = balancer.files.unlisted_certificates.iter();
    let mut messages: Vec<_> = unlisted.map(|path| unlisted_certificates_warning(path)).collect();

    // The daemon does not know the published ports, so only a check can reach these listeners.
    for listener in balancer
        .container
        .iter()
        .flat_map(|container| certificates::listeners(&container.listeners))
    {
        let site = certificates::server_name(&listener);
        let is_checked = config.checks_of(me).any(|check| {
            let CheckKind::Http { url } = &check.kind else { return false };
            url.is_https() && site.is_none_or(|site| site == url.server_name())
        });

        if !is_checked {
            messages.push(format!(
                "the container's certificate {} can expire unnoticed; add an HTTPS check of its published port \
                 (docs/certificates.md)",
certificates::name(site, listener.address.port())
));
        }
    }
    messages.iter().map(|message| GapKind::Partial.with(message)).collect()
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
