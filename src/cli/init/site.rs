//! Compares a configuration with this node's load balancer and LAN, before the configuration is installed.

use vipward_discovery::{Balancer, Discovery};
use vipward_host::consistency::{Settings, UnreadableFile, unreadable_files};
use vipward_manifest::Manifest;

use super::files::NewFile;
use super::{Failure, pull_drop_in};
use crate::cli::block_on;
use crate::daemon::NodeIdentity;
use crate::site::service_unit::{ReadAccess, ServiceUnit, needs_access, unreadable_advice};
use crate::site::{self, fit};

const ORDERING_PATH: &str = "/etc/systemd/system/vipward.service.d/load-balancer.conf";
/// The units that the shipped unit lists in `After=`.
const ORDERED_UNITS: [&str; 2] = ["nginx.service", "haproxy.service"];
const MAX_NAMED_FILES: usize = 40;

#[derive(Default)]
pub(super) struct Examination {
    /// The drop-in that stops the load balancer after vipward, if the shipped unit does not.
    pub(super) ordering: Option<NewFile>,
    pub(super) warnings: Vec<String>,
}

/// Fails if the service could not read a compared file despite the `granted` access, unless that file is known to be
/// private configuration.
pub(super) fn examine(
    NodeIdentity { config, me, .. }: &NodeIdentity,
    granted: &ReadAccess,
) -> Result<Examination, Failure> {
    let settings = Settings::new(config, *me);
    let will_run_as_root = pull_drop_in::missing(config, Some(*me)).is_some();
    let private = if will_run_as_root || settings.wanted.files.is_empty() {
        Vec::new()
    } else {
        let manifest =
            ServiceUnit::read().with(granted).scan(&settings).map_err(Failure::Failed)?;
        unreadable_private_files(&settings, &manifest)?
    };

    let found = Discovery::run();
    let balancer = site::monitored(config, *me, &found);

    let mut warnings = Vec::from_iter(fit::access_warning(&private));
    if let Some(balancer) = balancer {
        warnings.extend(site::gaps(config, *me, balancer).into_iter().map(|gap| gap.message));
        warnings.extend(site::accepted_gaps(config, *me, balancer));
    }
    let conflicts = block_on(site::conflicts_on_lan(config, *me)).unwrap_or_default();
    warnings.extend(conflicts.into_iter().map(|conflict| conflict.message));

    let unit =
        balancer.and_then(stopping_unit).filter(|unit| !ORDERED_UNITS.contains(&unit.as_str()));
    let ordering = unit.map(|unit| {
        let text = format!("# At shutdown, the load balancer keeps serving until vipward has moved the traffic.\n[Unit]\nAfter={unit}\n");
        NewFile::public(ORDERING_PATH.into(), text)
    });
    Ok(Examination { ordering, warnings })
}

/// The unit whose end stops the load balancer.
fn stopping_unit(balancer: &Balancer) -> Option<String> {
    let engine = balancer.container.as_ref().and_then(|container| container.engine.as_ref());
    let is_docker = engine.is_some_and(|engine| engine.program == "docker");
    if is_docker { Some("docker.service".to_owned()) } else { balancer.unit() }
}

fn unreadable_private_files(
    settings: &Settings,
    manifest: &Manifest,
) -> Result<Vec<UnreadableFile>, Failure> {
    let (private, mut others): (Vec<_>, Vec<_>) = unreadable_files(manifest)
        .into_iter()
        .partition(|file| file.is_denied && needs_access(settings, &file.path));
    if others.is_empty() {
        return Ok(private);
    }

    others.truncate(MAX_NAMED_FILES);
    let messages: Vec<&str> = others.iter().map(|file| file.message.as_str()).collect();
    Err(Failure::Failed(format!(
        "{}\nnothing was written, because the service could not compare these files; {}; \
         then repeat this command",
        messages.join("\n"),
        unreadable_advice(&others)
    )))
}
