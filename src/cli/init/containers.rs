//! Asks for the options that replace what cannot be discovered about a container.

use std::net::{Ipv4Addr, SocketAddr};

use vipward_discovery::{Balancer, Discovery, Frontend, Listener};
use vipward_sys::terminal::printable;

use super::plan::Plan;
use crate::site::fit;

/// Finds the containers' published ports. One that cannot be traced belongs to the container that mounts `--config-dir`.
pub(super) fn add_published_ports(plan: &Plan, found: &mut Discovery) {
    fit::trace_published_ports(found, plan.given_port);

    let Some((port, directory)) = plan.given_port.zip(plan.given_directory()) else { return };
    for balancer in found.balancers.iter_mut().filter(|balancer| balancer.listeners.is_empty()) {
        if balancer.container.as_ref().is_some_and(|container| container.mounts.shows(directory)) {
            let address = SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), port);
            balancer.listeners.push(Listener { address, frontend: Frontend::default() });
        }
    }
}

/// Fails if the settings would depend on a guess about a container.
pub(super) fn require_options(
    plan: &Plan,
    found: &Discovery,
    chosen: Option<&Balancer>,
) -> Result<(), String> {
    let problem = match chosen {
        Some(balancer) => unknown_files(plan, balancer),
        None => unknown_port(plan, found),
    };
    problem.map_or(Ok(()), |problem| {
        Err(printable(&format!("nothing was written, because {problem}")))
    })
}

fn unknown_port(plan: &Plan, found: &Discovery) -> Option<String> {
    let is_wanted = |balancer: &&Balancer| {
        !plan.is_balancer_given || plan.balancer.proxy() == Some(balancer.proxy)
    };
    let balancer = fit::headline(found.balancers.iter().find(is_wanted)?);

    match (plan.given_port, &plan.config_dir) {
        (None, _) => Some(format!(
            "no published port was found for {balancer}; name the host's port with --port"
        )),
        (Some(port), None) => Some(format!(
            "port {port} cannot be traced to {balancer}; correct --port, or also name the host's directory with the \
             load balancer's configuration in --config-dir"
        )),
        (Some(_), Some(_)) => None,
    }
}

fn unknown_files(
    plan: &Plan,
    Balancer { name, files, container, .. }: &Balancer,
) -> Option<String> {
    let mounts = &container.as_ref()?.mounts;
    if let Some(directory) = plan.given_directory().filter(|directory| !mounts.shows(directory)) {
        return Some(format!(
            "the container of {name} does not mount {}; correct --config-dir",
            directory.display()
        ));
    }

    (files.main.is_none() && plan.config_dir.is_none()).then(|| {
        format!(
            "the configuration of {name} is part of its container's image, or is generated in the container; mount it \
             from the host, name the host's directory from which it is generated with --config-dir, or compare no files \
             with `--config-dir none`"
        )
    })
}
