//! Finds the files and listeners of a running load balancer that `vipward.toml` does not cover.

use std::path::{Path, PathBuf};

use vipward_config::{Config, Consistency, Group};
use vipward_core::NodeId;
use vipward_discovery::{Balancer, Files};
use vipward_manifest::{
    Patterns, exclusion, is_standard_exclusion, literal_pattern, printable, toml_string,
};

use super::container::unread_files_warning;
use super::service_unit::unlisted_certificates_warning;
use super::text::MAX_NAMED_FILES;
use super::{Ports, destinations, file_list, port_ranges};

const REMOVE_EXCLUSION: &str =
    "unless that is intended, remove the exclusion from `consistency.files` on every node";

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

    let compares_none = unknown.is_empty() && !files.parsed.iter().any(|path| is_compared(path));
    let (chosen, templates) = (chosen_exclusions(settings), templates(files));
    let uses: [(&str, Vec<&PathBuf>, &str, bool); 5] = [
        ("parses", files.parsed.iter().collect(), "", compares_none),
        ("is configured from", templates.iter().collect(), "", false),
        (
            "takes variables from",
            files.environment.iter().collect(),
            ", so the nodes can use different values",
            false,
        ),
        (
            "reads passwords from",
            files.referenced.iter().collect(),
            ", so a failover can restore a removed user's access",
            false,
        ),
        (
            "verifies clients with",
            files.client_trust.difference(&files.server_certificates).collect(),
            ", so the nodes can trust different clients",
            false,
        ),
    ];

    let mut gaps = Vec::new();
    for (verb, paths, consequence, is_ineffective) in uses {
        let missed = paths.into_iter().filter(|path| !is_compared(path));
        let (accepted, overlooked): (Vec<_>, Vec<_>) =
            missed.partition(|path| chosen.excludes(path));
        let advice = comparison_advice(&patterns, files, &overlooked);

        for (paths, usual_kind, fix) in [
            (overlooked, GapKind::Partial, advice.as_str()),
            (accepted, GapKind::Accepted, REMOVE_EXCLUSION),
        ] {
            let kind = match (settings.files.is_empty(), is_ineffective) {
                (true, _) => GapKind::Accepted,
                (false, true) => GapKind::Ineffective,
                (false, false) => usual_kind,
            };
            let Some(paths) = list(&paths) else { continue };
            gaps.push(kind.with(&format!(
                "{name} {verb} {paths}, which vipward does not compare{consequence}; {fix}"
            )));
        }
    }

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

/// The exclusions by which the operator has accepted that a file is not compared.
fn chosen_exclusions(settings: &Consistency) -> Patterns {
    let mut texts = settings.files.clone();
    texts.retain(|text| !is_standard_exclusion(text));
    Patterns::parse(&texts).unwrap_or_default()
}

/// How to compare the first few `paths`, or to accept that they are not compared.
fn comparison_advice(patterns: &Patterns, files: &Files, paths: &[&PathBuf]) -> String {
    let (mut additions, mut exclusions, mut private) = (Vec::new(), Vec::new(), Vec::new());
    for path in paths.iter().take(MAX_NAMED_FILES) {
        let literal = literal_pattern(path);
        exclusions.push(toml_string(&exclusion(path)));
        additions.extend((!patterns.includes(path)).then(|| toml_string(&literal)));
        additions.extend(patterns.excludes(path).then(|| toml_string(&format!("!!{literal}"))));

        let is_secret = files.referenced.contains(*path)
            || files.environment.contains(*path)
            || files.is_private(path);
        private.extend(is_secret.then(|| toml_string(&literal)));
    }

    let hashed = if private.is_empty() {
        String::new()
    } else {
        format!(" and {} to `consistency.digest_only`", private.join(", "))
    };
    format!(
        "on every node, add {} to `consistency.files`{hashed}, or accept this with {}",
        additions.join(", "),
        exclusions.join(", ")
    )
}

/// The templates that the official nginx image renders. Blocks.
fn templates(files: &Files) -> Vec<PathBuf> {
    let patterns =
        Patterns::parse(&files.template_patterns().collect::<Vec<_>>()).unwrap_or_default();
    patterns.with_links(files.links).existing_paths().filter(|path| path.is_file()).collect()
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
    let chosen = chosen_exclusions(settings);
    let paths: Vec<_> = files.unmounted.iter().filter(|path| !chosen.excludes(path)).collect();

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
