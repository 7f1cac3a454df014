//! What the edges that look at this machine, or change it, get to know of the configuration.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use vipward_config::{self as config, Address, Config};
use vipward_core::{AddressId, GroupId, NodeId};
use vipward_host::checks;
use vipward_host::kernel;
use vipward_host::lvs;
use vipward_host::prevention;
use vipward_host::seamless;

use crate::drill;

/// The checks, or the sentence that says which one cannot be made.
pub(crate) fn checks(config: &Config, me: NodeId) -> Result<checks::Settings, String> {
    let checks = config.checks_of(me).map(|check| {
        let kind = match &check.kind {
            config::CheckKind::Http { url } => checks::CheckKind::Http(
                url.parse().map_err(|error| format!("check {:?}: {error}", check.name))?,
            ),
            config::CheckKind::Tcp { addr } => checks::CheckKind::Tcp(addr.to_string()),
            config::CheckKind::Command { argv, remark } => {
                checks::CheckKind::Command { argv: argv.clone(), remark: remark.clone() }
            }
            config::CheckKind::Process { name } => checks::CheckKind::Process(name.clone()),
            config::CheckKind::Interface { name } => checks::CheckKind::Interface(name.clone()),
            config::CheckKind::Unit { name } => checks::CheckKind::Unit {
                name: name.clone(),
                system_bus: vipward_sys::systemd::system_bus(),
            },
        };
        let (interval, timeout) = (check.interval, check.timeout);
        Ok(checks::Check { name: check.name.clone(), kind, interval, timeout })
    });
    Ok(checks::Settings { checks: checks.collect::<Result<_, String>>()? })
}

/// What the kernel may have: secondary addresses as the core orders, and the private addresses of
/// this node that elastic IPs are bound to, always.
pub(crate) fn kernel(config: &Config, me: NodeId, mac: kernel::Mac) -> kernel::Settings {
    let name = config.nodes.get(me.index()).map(|node| node.name.as_str());
    let mut addresses = Vec::new();
    for (id, group) in (0..).map(GroupId).zip(&config.groups) {
        if !group.priorities.get(me.index()).is_some_and(Option::is_some) {
            continue;
        }
        for (address, kind) in (0..).map(AddressId).zip(&group.addresses) {
            addresses.extend(match kind {
                Address::ElasticIp { private_ip, .. } => {
                    name.and_then(|name| private_ip.get(name)).map(|ip| kernel::Address {
                        ip: IpAddr::V4(*ip),
                        place: kernel::Place::Cloud,
                        keep: kernel::Keep::Always,
                        id: (id, address),
                    })
                }
                Address::SecondaryIp { ip, interface } => Some(kernel::Address {
                    ip: IpAddr::V4(*ip),
                    place: interface.clone().map_or(kernel::Place::Cloud, kernel::Place::Named),
                    keep: kernel::Keep::Ordered,
                    id: (id, address),
                }),
                Address::Announced { ip, interface } => Some(kernel::Address {
                    ip: *ip,
                    place: interface.clone().map_or(kernel::Place::Subnet, kernel::Place::Named),
                    keep: kernel::Keep::Announced,
                    id: (id, address),
                }),
                // Packets for it come to the interface; the loopback interface makes them ours.
                Address::Route { on_loopback, .. } => on_loopback.map(|ip| kernel::Address {
                    ip: IpAddr::V4(ip),
                    place: kernel::Place::Named("lo".to_owned()),
                    keep: kernel::Keep::Ordered,
                    id: (id, address),
                }),
                // All nodes have it, or none needs it: its cloud leads clients to the holder.
                Address::Command { .. } => None,
            });
        }
    }
    kernel::Settings { addresses, mac }
}

/// For which addresses this node's kernel answers only under a permit.
pub(crate) fn announced(config: &Config, me: NodeId) -> BTreeMap<GroupId, Vec<IpAddr>> {
    let mine =
        |group: &config::Group| group.priorities.get(me.index()).is_some_and(Option::is_some);
    let ip = |address: &Address| match address {
        Address::Announced { ip, .. } => Some(*ip),
        Address::ElasticIp { .. }
        | Address::SecondaryIp { .. }
        | Address::Route { .. }
        | Address::Command { .. } => None,
    };
    let groups = (0..).map(GroupId).zip(&config.groups).filter(|(_, group)| mine(group));
    let of = |(id, group): (GroupId, &config::Group)| {
        (id, group.addresses.iter().filter_map(ip).collect::<Vec<_>>())
    };
    groups.map(of).filter(|(_, addresses)| !addresses.is_empty()).collect()
}

/// What is to be done about LVS, where this node is a director.
pub(crate) fn lvs(config: &Config, me: NodeId) -> Option<lvs::Settings> {
    let wanted = config.lvs.as_ref()?;
    let group = config.groups.get(wanted.group.index())?;
    let directors = (0..).map(NodeId).zip(&config.nodes).zip(&group.priorities);
    let directors = directors.filter(|((_, node), priority)| priority.is_some() && !node.gone);
    let (own, others): (Vec<_>, Vec<_>) =
        directors.map(|(node, _)| node).partition(|(id, _)| *id == me);
    let at = |(_, node): &(NodeId, &config::Node)| node.links.first().map(SocketAddr::ip);
    // An address that others reach it by may be none of this machine's.
    let bound = |(_, node): &(NodeId, &config::Node)| {
        let own = node.own_links().first().map(SocketAddr::ip).filter(|ip| !ip.is_unspecified());
        own.or_else(|| node.links.first().map(SocketAddr::ip))
    };
    let from = own.first().and_then(bound)?;
    let to = others.first().and_then(at).filter(|_| wanted.sync);
    Some(lvs::Settings {
        sync: to.map(|to| lvs::Peer { from, to, port: wanted.port }),
        file: wanted.file.clone(),
        any_scheduler: wanted.any_scheduler,
    })
}

/// What is done for connections when a group moves as planned, where this node is one of its balancers.
pub(crate) fn seamless(config: &Config, me: NodeId) -> Option<seamless::Settings> {
    let groups = (0..).map(GroupId).zip(&config.groups);
    let mut groups = groups.filter_map(|(id, group)| Some((id, group, group.seamless.as_ref()?)));
    let (id, group, wanted) = groups.next()?;
    group.priorities.get(me.index()).copied().flatten()?;
    let members = (0..).map(NodeId).zip(&config.nodes).zip(&group.priorities);
    let mut others = members.filter(|((node, _), priority)| priority.is_some() && *node != me);
    let ((peer, other), _) = others.next()?;
    let own = config.nodes.get(me.index())?;
    let bound_to = group.addresses.iter().find_map(|address| match address {
        config::Address::ElasticIp { private_ip, .. } => private_ip.get(&own.name).copied(),
        config::Address::SecondaryIp { .. }
        | config::Address::Route { .. }
        | config::Address::Announced { .. }
        | config::Address::Command { .. } => None,
    });
    Some(seamless::Settings {
        group: id,
        peer,
        peer_name: other.name.clone(),
        ports: wanted.ports.clone(),
        drain: wanted.drain,
        bound_to,
    })
}

/// What is measured when another node suffers a drill.
pub(crate) fn drills(config: &Config, me: NodeId) -> Option<drill::Settings> {
    let drills = config.drills.as_ref()?;
    Some(drill::Settings {
        me,
        cluster: config.cluster.clone(),
        // What the rules admit can be read.
        probe: drills.probe.parse().ok()?,
        abort_after: drills.abort_after,
        alertmanagers: drills.alertmanagers.clone(),
    })
}

/// What this machine looks at, if it may hold a group.
pub(crate) fn prevention(config: &Config, me: NodeId) -> Option<prevention::Settings> {
    let config::Prevention { mode, balancer, connections, backends, rules, .. } =
        &config.prevention;
    let holds = config
        .groups
        .iter()
        .any(|group| group.priorities.get(me.index()).is_some_and(Option::is_some));
    let acts = match mode {
        config::PreventionMode::Off => return None,
        config::PreventionMode::Watch => false,
        config::PreventionMode::Act => true,
    };
    let state = &config.state.directory;
    holds.then(|| prevention::Settings {
        acts,
        rules: rules.clone(),
        places: prevention::Places {
            // What the schema admits can be read.
            balancer: balancer.as_ref().and_then(|balancer| balancer.parse().ok()),
            connections: *connections,
            backends: backends.clone(),
            directories: vec!["/".into(), "/var/log".into(), state.clone()],
        },
        recording: state.join(prevention::RECORDING),
    })
}
