//! Decides what a service's entry in the kernel should be, and which changes lead there. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use vipward_config::{LvsForward, LvsOnDown, LvsServer, LvsService};

use super::health::Health;
use crate::lvs::ipvs::{Service, ServiceOptions};

/// A service in the kernel's table, without its counters.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Entry {
    pub(super) scheduling: Scheduling,
    pub(super) servers: BTreeMap<SocketAddr, Destination>,
}

/// How a service selects a server.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(in crate::lvs) struct Scheduling {
    pub(in crate::lvs) scheduler: String,
    pub(in crate::lvs) options: ServiceOptions,
}

/// The settings of a real server in the kernel.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::lvs) struct Destination {
    pub(in crate::lvs) weight: u32,
    pub(in crate::lvs) forward: LvsForward,
}

/// One request to the kernel about a service.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(in crate::lvs) enum Change {
    AddService(Scheduling),
    EditService(Scheduling),
    DeleteService,
    AddServer(SocketAddr, Destination),
    EditServer(SocketAddr, Destination),
    DeleteServer(SocketAddr),
}

/// What is known about a declared server.
#[derive(Clone, Copy, Debug)]
pub(super) struct Condition {
    pub(super) health: Health,
    pub(super) drained: bool,
    /// Whether one of its checks has completed no handshake in a run, and has not passed since.
    pub(super) is_silent: bool,
    /// Whether the server was in use so recently that the other servers' checks may not have caught up.
    pub(super) was_just_used: bool,
}

impl Entry {
    pub(super) fn of(service: &Service) -> Self {
        let servers = service.servers.iter();
        Self {
            scheduling: Scheduling {
                scheduler: service.scheduler.clone(),
                options: service.options,
            },
            servers: servers
                .map(|it| (it.at, Destination { weight: it.weight, forward: it.forward }))
                .collect(),
        }
    }

    /// Whether the server receives new connections.
    pub(super) fn uses(&self, server: SocketAddr) -> bool {
        self.servers.get(&server).is_some_and(|it| it.weight > 0)
    }
}

/// Whether the service has `min_servers` usable servers; `Pending` if it does not, but a first result is outstanding.
/// `conditions` is in the order of `service.servers`.
pub(super) fn service_health(service: &LvsService, conditions: &[Condition]) -> Health {
    let count = |health: Health| {
        let servers = service.servers.iter().zip(conditions);
        servers
            .filter(|(server, it)| it.health == health && !it.drained && server.weight > 0)
            .count()
    };
    if count(Health::Up) >= service.min_servers {
        Health::Up
    } else if count(Health::Pending) > 0 {
        Health::Pending
    } else {
        Health::Down
    }
}

/// The silent servers that get weight 0 although they are still up. One run is weak evidence, so they keep their
/// connections, and most of the usable servers stay in use.
pub(super) fn suspended(
    service: &LvsService,
    conditions: &[Condition],
    current: Option<&Entry>,
) -> BTreeSet<SocketAddr> {
    if binds_clients(service) {
        return BTreeSet::new();
    }

    let servers = service.servers.iter().zip(conditions);
    let usable =
        servers.filter(|(server, it)| it.health == Health::Up && !it.drained && server.weight > 0);
    let count = usable.clone().count();
    let share = if count == 2 { 1 } else { count / 3 };
    let limit = share.min(count.saturating_sub(service.min_servers));

    let mut silent: Vec<SocketAddr> =
        usable.filter(|(_, it)| it.is_silent).map(|(server, _)| server.address).collect();
    // A server that is already suspended stays so, because its silence has lasted longest.
    silent.sort_by_key(|server| current.is_some_and(|it| it.uses(*server)));
    silent.into_iter().take(limit).collect()
}

/// Whether all of a client's connections go to one server, which may hold its session. Weight 0 would move the client.
fn binds_clients(service: &LvsService) -> bool {
    let [_, hashes_port, _] = service.flags;
    service.persistence_seconds > 0
        || service.scheduler == "dh"
        || hashes_source(service) && !hashes_port
}

fn hashes_source(service: &LvsService) -> bool {
    matches!(service.scheduler.as_str(), "mh" | "sh")
}

/// The entry that the service should have, given the one that it has.
pub(super) fn desired(
    service: &LvsService,
    conditions: &[Condition],
    current: Option<&Entry>,
) -> Entry {
    let in_use = |server: &LvsServer| current.is_some_and(|it| it.uses(server.address));
    let sorry_server = service.sorry_server.as_ref();
    let health = service_health(service, conditions);
    let sorry = match health {
        Health::Up => false,
        Health::Pending => sorry_server.is_some_and(in_use),
        Health::Down => sorry_server.is_some(),
    };
    let is_used_unchecked = |server: &LvsServer| match health {
        Health::Up => false,
        Health::Pending => in_use(server),
        Health::Down => service.fail_open,
    };

    let mut servers: BTreeMap<SocketAddr, Destination> = BTreeMap::new();
    if let Some(current) = current.filter(|_| health == Health::Pending && !sorry) {
        // Servers that a reload has replaced serve until their successors have been checked.
        servers.extend(current.servers.iter().filter(|(_, it)| it.weight > 0));
    }

    let mut place = |server: &LvsServer, serves: bool, stays: bool| {
        if serves || stays || server.when_unused == LvsOnDown::Quiesce {
            let weight = if serves { server.weight } else { 0 };
            // The kernel's table does not distinguish the two kinds of NAT.
            let forward = if server.forward.is_nat() { LvsForward::Nat } else { server.forward };
            servers.insert(server.address, Destination { weight, forward });
        } else {
            servers.remove(&server.address);
        }
    };

    let suspended = suspended(service, conditions, current);
    for (server, condition) in service.servers.iter().zip(conditions) {
        let is_suspended = suspended.contains(&server.address);
        let held = server.weight > 0 && is_used_unchecked(server);
        let is_trusted = condition.health == Health::Up && !is_suspended;
        let serves = !sorry && !condition.drained && (is_trusted || held);
        // Deleting a server would break the connections that it still has.
        let stays = match condition.health {
            Health::Up => condition.drained || is_suspended,
            // A new service gets all servers at once. The result of `mh` and `sh` depends on the order in which they
            // were added, which would otherwise differ between the directors.
            Health::Pending => current.is_none_or(|it| it.servers.contains_key(&server.address)),
            // Servers that fail or recover together do so at different moments, and `fail_open` uses them in between.
            Health::Down => {
                condition.drained
                    || condition.was_just_used && service.fail_open && sorry_server.is_none()
            }
        };
        place(server, serves, stays);
    }
    if let Some(server) = sorry_server {
        place(server, sorry, false);
    }

    let mut flags = service.flags;
    // Without the fallback flag, these schedulers refuse the clients of a server that has weight 0.
    flags[0] |= hashes_source(service);
    let options = ServiceOptions {
        flags,
        persistence_seconds: service.persistence_seconds,
        persistence_prefix: service.persistence_prefix,
        one_packet: service.one_packet,
    };
    Entry { scheduling: Scheduling { scheduler: service.scheduler.clone(), options }, servers }
}

/// The changes from `current` to `wanted`. Servers are put into use before others are taken out.
pub(super) fn changes(current: Option<&Entry>, wanted: &Entry) -> Vec<Change> {
    let (mut first, mut last) = (Vec::new(), Vec::new());
    match current {
        None => first.push(Change::AddService(wanted.scheduling.clone())),
        Some(current) if current.scheduling != wanted.scheduling => {
            first.push(Change::EditService(wanted.scheduling.clone()));
        }
        Some(_) => {}
    }

    for (&address, &destination) in &wanted.servers {
        let change = match current.and_then(|it| it.servers.get(&address)) {
            None => Change::AddServer(address, destination),
            Some(present) if *present != destination => Change::EditServer(address, destination),
            Some(_) => continue,
        };
        if destination.weight > 0 || current.is_none() {
            first.push(change)
        } else {
            last.push(change)
        }
    }

    let present = current.into_iter().flat_map(|it| it.servers.keys().copied());
    last.extend(present.filter(|it| !wanted.servers.contains_key(it)).map(Change::DeleteServer));
    first.append(&mut last);
    first
}
