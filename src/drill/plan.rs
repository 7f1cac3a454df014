//! Plans a drill from the configuration and the cluster's status: the duration of the fault, the packets to block, and
//! the observer.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use vipward_admin::api::StatusDocument;
use vipward_config::{Config, Drills, LvsProbe};
use vipward_core::{DrillKind, RoleName};

use super::fault::{Direction, PacketBlock};
use super::options::DrillOptions;
use super::targets;

/// The default duration of a fault.
const DEFAULT_FAULT_DURATION: Duration = Duration::from_secs(30);
/// The default duration of an API fault. A standby must notice it, and checks its API access once a minute.
const API_FAULT_DURATION: Duration = Duration::from_secs(90);
/// The default duration of a fault that is expected to trigger alerts.
const ALERTING_FAULT_DURATION: Duration = Duration::from_secs(300);

/// The default duration of a fault.
pub(super) fn lasts(kind: DrillKind, drills: Option<&Drills>) -> Duration {
    let alerts = drills.is_some_and(|drills| !drills.alerts_of(kind).is_empty());
    match (alerts, kind) {
        (true, _) => ALERTING_FAULT_DURATION,
        (false, DrillKind::Api) => API_FAULT_DURATION,
        (false, _) => DEFAULT_FAULT_DURATION,
    }
}

/// The groups of which this node is master.
pub(super) fn led(status: &StatusDocument, only: Option<&str>) -> Vec<String> {
    let mine = status.groups.iter().filter(|group| group.role == RoleName::Master);
    mine.filter(|group| only.is_none_or(|name| name == group.name))
        .map(|group| group.name.clone())
        .collect()
}

/// Selects the observer: a witness, or else a load balancer that is neither master nor first standby. A node that owns a
/// VIP would reach it without using the network.
pub(super) fn observer(status: &StatusDocument) -> Option<String> {
    let witness = status.peers.iter().find(|peer| peer.role == "witness");
    let next = status
        .groups
        .iter()
        .filter_map(|group| group.verdict.as_ref()?.able.iter().find(|able| able.able))
        .map(|able| able.node.as_str());
    let masters = status.groups.iter().filter_map(|group| group.master.as_deref());
    let involved: Vec<&str> = next.chain(masters).collect();
    let others = || status.peers.iter().find(|peer| !involved.contains(&peer.name.as_str()));
    witness.or_else(others).map(|peer| peer.name.clone())
}

/// The packets that the fault blocks, if any. `user` is the daemon's user ID.
pub(super) fn packet_block(
    options: &DrillOptions,
    config: &Config,
    status: &StatusDocument,
    user: u32,
    lasts: Duration,
) -> Result<Option<PacketBlock>, String> {
    let Some(drills) = config.drills.as_ref() else { return Ok(None) };
    let (node, ports) = (status.node.as_str(), drills.ports.clone());
    let peers = |only: Option<&str>, link| peers(config, node, only, link);

    // The daemon or the drill may probe a VIP while the daemon's user is blocked.
    let vips = status.groups.iter().flat_map(|group| &group.addresses);
    let vips = vips.filter_map(|it| it.address.as_ref()?.parse::<IpAddr>().ok());
    let nothing = PacketBlock { lasts, ..PacketBlock::default() };

    Ok(match options.kind {
        DrillKind::Switchover | DrillKind::Crash | DrillKind::Busy => None,
        DrillKind::Silence => Some(PacketBlock {
            peers: peers(None, None)?,
            silent_ports: ports,
            silent_for: lasts.min(drills.abort_after),
            // This also disconnects the daemon from an arbiter.
            user: Some((user, None)),
            spared_addresses: vips.collect(),
            ..nothing
        }),
        DrillKind::Balancer => Some(PacketBlock { refused_ports: ports, ..nothing }),
        DrillKind::Link => {
            let direction = match options.one_way {
                None => Direction::Both,
                Some(true) => Direction::In,
                Some(false) => Direction::Out,
            };

            // By default, block the first link to all peers. With only one link, block the first peer.
            let several = config.nodes.iter().any(|node| node.links.len() > 1);
            let link = options.link.or((several && options.peer.is_none()).then_some(0));
            let first = others(config, node).next().map(|peer| peer.name.clone());
            let peer = options.peer.clone().or(first.filter(|_| link.is_none()));

            // The observer is a peer too, and its requests must still reach the service.
            let probed = targets::select(config, &[]).into_values().map(|target| target.port());
            let spared_ports = ports.into_iter().chain(probed).collect();
            let peers = peers(peer.as_deref(), link)?;
            Some(PacketBlock { peers, direction, spared_ports, ..nothing })
        }
        DrillKind::Api => {
            let url = config.cloud.endpoint_url().and_then(|url| url.parse::<hyper::Uri>().ok());
            let port = url.as_ref().and_then(|url| {
                url.port_u16().or((url.scheme_str() == Some("http")).then_some(80))
            });
            let port = port.unwrap_or(443);

            let spared_addresses = vips.chain(checked_servers(config, port)).collect();
            let user = Some((user, Some(port)));
            Some(PacketBlock { user, spared_addresses, ..nothing })
        }
    })
}

/// The addresses that LVS checks may contact on `port`. Blocking them would take healthy servers out of service.
fn checked_servers(config: &Config, port: u16) -> BTreeSet<IpAddr> {
    let services = config.lvs.iter().flat_map(|lvs| &lvs.services);
    let checks = services.flat_map(|it| &it.servers).flat_map(|it| &it.checks);
    let addresses = checks.filter_map(|check| match &check.probe {
        LvsProbe::Tcp(at) => (at.port() == port).then_some(at.ip()),
        LvsProbe::Http(target) => {
            target.host().filter(|_| target.port() == port)?.parse::<IpAddr>().ok()
        }
        LvsProbe::Command(_, at) => Some(at.ip()),
    });
    addresses.collect()
}

/// Whether `block` cuts every link to `peer`.
pub(super) fn isolates(block: &PacketBlock, config: &Config, peer: &str) -> bool {
    config
        .node(peer)
        .is_ok_and(|(_, peer)| peer.links.iter().all(|at| block.peers.contains(&at.ip())))
}

fn others<'a>(config: &'a Config, me: &'a str) -> impl Iterator<Item = &'a vipward_config::Node> {
    config.nodes.iter().filter(move |node| node.name != me && !node.gone)
}

/// The link addresses of the peers, optionally restricted to one peer and one link.
fn peers(
    config: &Config,
    me: &str,
    only: Option<&str>,
    link: Option<usize>,
) -> Result<Vec<IpAddr>, String> {
    if let Some(name) = only {
        config.node(name).map_err(|error| error.to_string())?;
    }

    let chosen = others(config, me).filter(|node| only.is_none_or(|name| name == node.name));
    let of = |links: &[SocketAddr]| -> Vec<IpAddr> {
        let links = links.iter().enumerate();
        let links = links.filter(|(index, _)| link.is_none_or(|link| link == *index));
        links.map(|(_, at)| at.ip()).collect()
    };
    let addresses: Vec<IpAddr> = chosen.flat_map(|node| of(&node.links)).collect();

    match (addresses.is_empty(), link) {
        (true, Some(link)) => Err(format!("no peer has link {link}; links are numbered from 0")),
        (true, None) => Err("this drill requires at least one peer".to_owned()),
        (false, _) => Ok(addresses),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: &str = r#"cluster = "c"
nodes = [
  { name = "a", links = ["10.0.1.10:1"] },
  { name = "b", links = ["10.0.1.11:1"] },
  { name = "d", links = ["10.0.1.12:1"] },
]
[[groups]]
name = "web"
priority = { a = 2, b = 1 }
addresses = []
[[lvs.services]]
address = "10.0.1.50:443"
servers = [
  { address = "10.0.2.1", checks = [{ tcp = true }] },
  { address = "10.0.2.2", checks = [{ https = "/", ip = "10.0.3.2" }] },
  { address = "10.0.2.3", checks = [{ command = "/bin/true" }] },
  { address = "10.0.2.4", checks = [{ tcp = true, port = 80 }, { http = "/", port = 80 }] },
  { address = "10.0.2.5" },
]
"#;

    #[test]
    fn an_api_drill_spares_the_addresses_that_lvs_checks_on_its_port() {
        let config = vipward_config::parse(CONFIG, "vipward.toml").unwrap();
        let spared: Vec<String> =
            checked_servers(&config, 443).iter().map(ToString::to_string).collect();
        assert_eq!(spared, ["10.0.2.1", "10.0.2.3", "10.0.3.2"]);
    }
}
