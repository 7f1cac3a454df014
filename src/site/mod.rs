//! Relates `vipward.toml` to the load balancer that is really running. `init`, `import`, `check` and the daemon share
//! this view, so that they report the same gaps. `fit` derives settings from the load balancer.

pub(crate) mod certbot;
pub(crate) mod certificates;
mod conflicts;
pub(crate) mod container;
mod engine;
pub(crate) mod fit;
mod gaps;
mod limits;
pub(crate) mod names;
pub(crate) mod probe;
pub(crate) mod return_routes;
pub(crate) mod service_unit;
mod text;
mod traffic;
pub(crate) mod unlisted_inputs;
mod unloaded;
mod unverified;
pub(crate) mod validation;

use std::net::IpAddr;

pub(crate) use conflicts::{conflicts_as_owner, conflicts_on_lan};
pub(crate) use gaps::{accepted_gaps, gaps};
pub(crate) use limits::{limited_checks_warning, rejection_warning};
pub(crate) use text::{connection_count, error_log, file_list};
pub(crate) use traffic::{Ports, client_address, destinations, local_addresses, port_ranges};
pub(crate) use unloaded::{has_changed_since_load, may_need_reload};
pub(crate) use unverified::unverified;
use vipward_config::{Check, CheckKind, Config};
use vipward_core::NodeId;
use vipward_discovery::{Balancer, Discovery};

/// The running load balancer to which the configuration refers: by `applied`, its files or a check, or else by a VIP.
pub(crate) fn monitored<'a>(
    config: &Config,
    me: NodeId,
    found: &'a Discovery,
) -> Option<&'a Balancer> {
    let mut groups = config.groups.iter().filter(|it| it.includes(me)).peekable();
    groups.peek()?;
    let addresses: Vec<_> = groups.flat_map(|it| destinations(config, it, me)).collect();

    let files = config.consistency.patterns();
    let is_compared =
        |it: &&Balancer| it.files.main.as_ref().is_some_and(|main| files.matches(main));
    let applied = config.consistency.applied.as_ref();
    let is_checked = |balancer: &&Balancer| {
        // A check's name or port also fits an unrelated container.
        let is_candidate = balancer.container.is_none() || applied.is_none();
        let may_have_clients = balancer.container.is_some() && balancer.listeners.is_empty()
            || !Ports::of(&balancer.listeners, &addresses).tcp.is_empty();
        is_candidate
            && may_have_clients
            && config.checks_of(me).any(|check| monitors(check, balancer))
    };

    applied
        .and_then(|locator| found.find(locator))
        .or_else(|| found.balancers.iter().find(is_compared))
        .or_else(|| {
            found
                .balancers
                .iter()
                .filter(is_checked)
                .min_by_key(|balancer| balancer.has_own_network())
        })
        .or_else(|| {
            let is_wanted = config.allows_supplied_checks() && applied.is_none();
            found.balancers.iter().find(|balancer| is_wanted && listens_for(balancer, &addresses))
        })
}

/// Whether the load balancer is known to receive the clients of one of these addresses.
pub(crate) fn listens_for(balancer: &Balancer, destinations: &[IpAddr]) -> bool {
    let Ports { tcp, udp, .. } = Ports::of(&balancer.listeners, destinations);
    !balancer.has_own_network() && (!tcp.is_empty() || !udp.is_empty())
}

/// Whether a check names the load balancer, or one of its ports.
pub(crate) fn monitors(check: &Check, balancer: &Balancer) -> bool {
    let has_port = |port| balancer.listeners.iter().any(|it| it.address.port() == port);
    let is_named =
        |text: &String| text.contains(&balancer.name) || text.contains(balancer.proxy.name());

    match &check.kind {
        CheckKind::Http { url } => has_port(url.port()),
        CheckKind::Tcp { addr } => has_port(addr.port()),
        CheckKind::Process { name } | CheckKind::Unit { name } => is_named(name),
        CheckKind::Command { argv, .. } => argv.iter().any(is_named),
        CheckKind::AcceptQueue { ports } => ports.iter().copied().any(has_port),
        CheckKind::Interface { .. } => false,
    }
}
