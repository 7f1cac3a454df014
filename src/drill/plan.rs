//! What follows from the configuration and the cluster's state: how long a fault lasts, what it keeps back, who
//! measures.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use vipward_admin::api::StatusDocument;
use vipward_config::{Config, Drills};
use vipward_core::DrillKind;

use super::asked::Asked;
use super::fault::{Cut, Way};

/// How long a fault lasts.
const LASTS: Duration = Duration::from_secs(30);
/// Where a standby has to miss the cloud's API: it proves each minute that it could call it.
const MISSES: Duration = Duration::from_secs(90);
/// Where alerts are to fire.
const ALERTS: Duration = Duration::from_secs(300);

/// How long a fault lasts, unless somebody says otherwise.
pub(super) fn lasts(kind: DrillKind, drills: Option<&Drills>) -> Duration {
    let alerts = drills.is_some_and(|drills| !drills.alerts_of(kind).is_empty());
    match (alerts, kind) {
        (true, _) => ALERTS,
        (false, DrillKind::Api) => MISSES,
        (false, _) => LASTS,
    }
}

/// The groups that this node leads.
pub(super) fn led(status: &StatusDocument, only: Option<&str>) -> Vec<String> {
    let mine = status.groups.iter().filter(|group| group.role == "master");
    mine.filter(|group| only.is_none_or(|name| name == group.name))
        .map(|group| group.name.clone())
        .collect()
}

/// Who measures: a witness; else a balancer that neither leads nor is the next in line. Who has the address reaches it
/// without the network.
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

/// Which packets the fault keeps back, if any. `user`: the daemon's.
pub(super) fn cut(
    asked: &Asked,
    config: &Config,
    node: &str,
    user: u32,
    lasts: Duration,
) -> Result<Option<Cut>, String> {
    let Some(drills) = config.drills.as_ref() else { return Ok(None) };
    let ports = drills.ports.clone();
    let peers = |only: Option<&str>, link| peers(config, node, only, link);
    let nothing = Cut { lasts, ..Cut::default() };
    Ok(match asked.kind {
        DrillKind::Switchover | DrillKind::Crash | DrillKind::Busy => None,
        DrillKind::Silence => Some(Cut {
            peers: peers(None, None)?,
            silent_ports: ports,
            silent_for: lasts.min(drills.abort_after),
            // An arbiter hears nothing of it either.
            user: Some((user, None)),
            ..nothing
        }),
        DrillKind::Balancer => Some(Cut { refused_ports: ports, ..nothing }),
        DrillKind::Link => {
            let way = match asked.one_way {
                None => Way::Both,
                Some(true) => Way::In,
                Some(false) => Way::Out,
            };
            // All peers on one link, if there are several; else one peer.
            let several = config.nodes.iter().any(|node| node.links.len() > 1);
            let link = asked.link.or((several && asked.peer.is_none()).then_some(0));
            let first = others(config, node).next().map(|peer| peer.name.clone());
            let peer = asked.peer.clone().or(first.filter(|_| link.is_none()));
            Some(Cut { peers: peers(peer.as_deref(), link)?, way, ..nothing })
        }
        DrillKind::Api => {
            let url = config.cloud.endpoint_url().and_then(|url| url.parse::<hyper::Uri>().ok());
            let port = url.as_ref().and_then(|url| {
                url.port_u16().or((url.scheme_str() == Some("http")).then_some(80))
            });
            Some(Cut { user: Some((user, Some(port.unwrap_or(443)))), ..nothing })
        }
    })
}

fn others<'a>(config: &'a Config, me: &'a str) -> impl Iterator<Item = &'a vipward_config::Node> {
    config.nodes.iter().filter(move |node| node.name != me && !node.gone)
}

/// The addresses of peers: of that one, on that link, or all.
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
        (true, Some(link)) => Err(format!("no peer has a link {link}: they are numbered from 0")),
        (true, None) => Err("there is no peer to be cut off from".to_owned()),
        (false, _) => Ok(addresses),
    }
}
