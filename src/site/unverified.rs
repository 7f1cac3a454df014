//! Finds the reasons for which "in sync" says nothing about a part of the load balancer's configuration.

use std::path::{Path, PathBuf};

use vipward_config::{CheckKind, Config};
use vipward_core::{NodeId, Warning, WarningName};
use vipward_discovery::{Balancer, Discovery};
use vipward_sys::terminal::printable;

use super::fit::second_program_warning;
use super::service_unit::ServiceUnit;

/// The daemon's warnings in addition to the gaps of the `monitored` load balancer. Blocks.
pub(crate) fn unverified(
    config: &Config,
    me: NodeId,
    found: &Discovery,
    monitored: Option<&Balancer>,
) -> Vec<Warning> {
    let patterns = config.consistency.patterns();
    if patterns.roots().is_empty() || !config.groups.iter().any(|group| group.includes(me)) {
        return Vec::new();
    }

    let compared: Vec<PathBuf> = patterns.existing_paths().collect();
    let mut expected = patterns.roots().to_vec();
    match monitored.map(|balancer| &balancer.files) {
        Some(files) => {
            expected.extend(files.missing.iter().cloned().chain(files.included_directories()))
        }
        None => expected.extend_from_slice(&compared),
    }

    let absent = expected.iter().filter(|path| !path.exists() && !patterns.excludes(path));
    let mut warnings = ServiceUnit::read().sandbox_warnings(absent.map(PathBuf::as_path));
    if compared.is_empty() && warnings.is_empty() {
        warnings.push(
            "`consistency.files` matches no file, so the load balancer's configuration is not compared; list its paths \
             on the host there, on every node"
                .to_owned(),
        );
    }

    let is_decided = |path: &Path| patterns.matches(path) || patterns.excludes(path);
    let is_checked = |balancer: &Balancer| {
        config.checks_of(me).any(
            |check| matches!(&check.kind, CheckKind::Process { name } if *name == balancer.name),
        )
    };
    let second = found.balancers.iter().find(|other| {
        monitored.is_some_and(|monitored| monitored.proxy != other.proxy)
            && is_checked(other)
            && !other.files.main.as_deref().is_some_and(is_decided)
    });

    warnings.extend(second.and_then(second_program_warning));
    warnings.iter().map(|warning| WarningName::FilesUncompared.with(printable(warning))).collect()
}
