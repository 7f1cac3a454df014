//! Advises how to exempt vipward's own requests from the load balancer's limits for each client.

use std::collections::BTreeSet;
use std::time::Duration;

use vipward_config::Config;
use vipward_core::{CheckId, NodeId, Warning, WarningName};
use vipward_discovery::Proxy;
use vipward_host::checks::FailureReasons;
use vipward_sys::clock;

/// How long the warning outlasts a rejection. A limit often lets some runs pass, and a certificate check repeats a
/// rejected run after 10 s.
const WARNING_PERIOD: Duration = Duration::from_secs(20);

/// The warning about the checks of the node `me` that a limit has recently rejected.
pub(crate) fn limited_checks_warning(
    config: &Config,
    me: NodeId,
    results: &FailureReasons,
) -> Option<Warning> {
    let is_limited = |id| {
        let limited_at = results.last_run(id).and_then(|run| run.limited_at);
        limited_at.is_some_and(|at| clock::now().since(at) < WARNING_PERIOD)
    };
    let checks = (0..=u8::MAX).map(CheckId).zip(config.checks_of(me));
    let names = checks.filter(|(id, _)| is_limited(*id)).map(|(_, check)| &check.name);

    let (names, balancer) = (super::file_list(names)?, results.balancer()?);
    Some(rejection_warning(config, balancer.proxy, &names))
}

/// The warning that a limit rejects the checks with these `names`.
pub(crate) fn rejection_warning(config: &Config, proxy: Proxy, names: &str) -> Warning {
    WarningName::CheckLimited.with(format!(
        "{}'s rate limit for each client rejects these checks, which count as passed: {names}; {}",
        proxy.name(),
        exemption(config, proxy)
    ))
}

/// The change that exempts the checks and the probes.
fn exemption(config: &Config, proxy: Proxy) -> String {
    let nodes = config.nodes.iter().filter(|node| !node.gone);
    let own: BTreeSet<_> = nodes.flat_map(|node| &node.links).map(|link| link.ip()).collect();
    let own = own.iter().filter(|ip| !ip.is_loopback()).map(|ip| format!(" {ip}"));
    let addresses = format!("127.0.0.1 ::1{}", String::from_iter(own));

    let change = match proxy {
        Proxy::Haproxy => {
            format!("add `unless {{ src {addresses} }}` to each rule that counts a client")
        }
        Proxy::Nginx => {
            format!(
                "rename each `limit_req_zone`, and make its key empty for the addresses {addresses}"
            )
        }
    };
    format!(
        "on every node, {change}, and reload {} (docs/checks.md#limits-for-each-client)",
        proxy.name()
    )
}
