//! Translates the core's plans into changes to set elements.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use vipward_core::bridge::{Action, Bridge, ELEMENT_TIMEOUT, PathState, Plan, SETTLED_TIMEOUT};
use vipward_core::{Bridging, CHALLENGE_PORT, DivertedPorts, NodeId};

use super::elements::Changes;
use super::layout::{Group, Layout};
use super::rules;
use super::wire::Report;

/// Expands a group's plan to its addresses and ports, and returns what the changes will bridge.
pub(super) fn add_plan(
    changes: &mut Changes,
    plan: &Plan,
    group: &Group,
    layout: &Layout,
    reports: &BTreeMap<NodeId, Report>,
    bridge: &Bridge,
) -> Bridging {
    let addresses: BTreeSet<_> = group.vips.iter().map(|vip| vip.local(layout.address)).collect();
    let mut add = |set: &str, action: Action, timeout: Duration| {
        addresses.iter().for_each(|address| changes.add(set, *address, action, timeout));
    };
    add("settled", plan.settled, SETTLED_TIMEOUT);
    add("moving", plan.moving, ELEMENT_TIMEOUT);
    add("elsewhere", plan.elsewhere, ELEMENT_TIMEOUT);
    add("willing", plan.willing, ELEMENT_TIMEOUT);
    add("divert", Action::renew_if(plan.diverted == DivertedPorts::All), ELEMENT_TIMEOUT);
    add("suspected", plan.suspected, ELEMENT_TIMEOUT);

    let peers =
        || plan.peers.iter().filter_map(|(id, plan)| Some((layout.settings.peer(*id)?, plan)));
    for (peer, plan) in peers() {
        add(&format!("holds_{}", peer.key), plan.holds, ELEMENT_TIMEOUT);
        add(&format!("mirror_{}", peer.key), plan.mirror, rules::mirror_timeout(layout));
    }

    for (vip, service) in group.services(layout.address) {
        let is_blocked =
            |peer: &NodeId| bridge.is_undrainable(group.path(*peer, vip, service.port()));
        // Such a peer drops the packets, as after a reboot at which its load balancer did not start.
        let lacks_service = |peer: &NodeId| {
            let report = reports.get(peer).and_then(|it| it.groups.get(&group.name));
            report.is_some_and(|it| {
                !it.services.contains(&SocketAddr::new(vip.alias, service.port()))
            })
        };

        let is_undrainable =
            group.peers.iter().any(is_blocked) || group.peers.iter().all(lacks_service);
        let action = Action::renew_if(is_undrainable && layout.services.contains(&service));
        changes.add("undrainable", service, action, ELEMENT_TIMEOUT);

        if service.port() == CHALLENGE_PORT {
            let action = Action::renew_if(plan.diverted == DivertedPorts::Challenge);
            changes.add("lent", service, action, ELEMENT_TIMEOUT);
        }
    }

    let (mut next, mut bridged) = (None, BTreeSet::new());
    for (peer, plan) in peers() {
        let report = reports.get(&peer.id).and_then(|it| it.groups.get(&group.name));
        for (vip, service) in group.services(layout.address) {
            let in_tunnel = SocketAddr::new(vip.alias, service.port());
            let action = match report.map(|it| it.services.contains(&in_tunnel)) {
                // The peer would drop the connection.
                Some(false) => Action::Remove,
                None if plan.next == Action::Renew => Action::Leave,
                Some(true) | None => plan.next,
            };

            let action = match bridge.path_state(group.path(peer.id, vip, service.port())) {
                PathState::Blocked(_) => Action::Remove,
                PathState::Pending if action == Action::Renew => Action::Leave,
                PathState::Pending | PathState::Usable => action,
            };

            changes.add(&format!("next_{}", peer.key), service, action, ELEMENT_TIMEOUT);
            if action == Action::Renew && layout.services.contains(&service) {
                next = Some(peer.id);
                bridged.insert(service);
            }
        }
    }

    let services = || group.services(layout.address).map(|(_, service)| service);
    let is_bridged = |port: &u16| {
        group.other_addresses.is_empty()
            && services().all(|service| service.port() != *port || bridged.contains(&service))
    };
    let ports = services().map(|service| service.port()).filter(is_bridged).collect();
    Bridging { to: next, ports, covers_all_clients: false, diverted: plan.diverted }
}
