//! Relates `vipward.toml` to the load balancer that is really running. `init`, `import`, `check` and the daemon share
//! this view, so that they report the same gaps. `fit` derives settings from the load balancer, and `sync` repairs its files.

pub(crate) mod certificates;
pub(crate) mod config_test;
mod conflicts;
pub(crate) mod fit;
mod gaps;
pub(crate) mod probe;
pub(crate) mod service_unit;
pub(crate) mod sync;
mod text;
mod traffic;

pub(crate) use conflicts::{conflicts_as_owner, conflicts_on_lan};
pub(crate) use gaps::{GapKind, gaps};
pub(crate) use text::{error_log, file_list};
pub(crate) use traffic::{Ports, client_address, destinations, local_addresses, port_ranges};
use vipward_config::{Check, CheckKind, Config};
use vipward_core::NodeId;
use vipward_discovery::{Balancer, Discovery};
use vipward_manifest::Patterns;

/// The running load balancer to which the configuration refers: by its pid file, its files, or a check.
pub(crate) fn monitored<'a>(
    config: &Config,
    me: NodeId,
    found: &'a Discovery,
) -> Option<&'a Balancer> {
    let mut groups = config.groups.iter().filter(|it| it.includes(me)).peekable();
    groups.peek()?;
    let addresses: Vec<_> = groups.flat_map(|it| destinations(config, it, me)).collect();

    let files = Patterns::parse(&config.consistency.files).unwrap_or_default();
    let is_compared =
        |it: &&Balancer| it.files.main.as_ref().is_some_and(|main| files.matches(main));
    let is_checked = |it: &&Balancer| {
        !Ports::of(&it.listeners, &addresses).tcp.is_empty()
            && config.checks_of(me).any(|check| monitors(check, it))
    };

    let by_pid_file = config.consistency.pid_file.as_ref().and_then(|it| found.by_pid_file(it));
    by_pid_file
        .or_else(|| found.balancers.iter().find(is_compared))
        .or_else(|| found.balancers.iter().find(is_checked))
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
