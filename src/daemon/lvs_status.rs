//! Converts the state of LVS to status output and metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use vipward_admin::api::{LvsDocument, LvsServerDocument, LvsServiceDocument};
use vipward_admin::telemetry::{LvsServiceLoad, Metrics};
use vipward_host::lvs::{Health, LvsStatus, ManagedService, Server, Service, ServiceName};

use super::lvs_directors::Remaining;

/// The kernel's services, each with its managed state if it has one.
fn services(view: &LvsStatus) -> impl Iterator<Item = (&Service, Option<&ManagedService>)> {
    let managed: BTreeMap<ServiceName, &ManagedService> =
        view.managed.iter().map(|it| (it.name, it)).collect();
    view.services.iter().map(move |service| (service, managed.get(&service.name).copied()))
}

/// Builds the LVS section of `status --json`.
pub(super) fn document(view: &LvsStatus, remaining: &Remaining) -> LvsDocument {
    let services = services(view).map(|(service, managed)| LvsServiceDocument {
        name: service.name.to_string(),
        scheduler: service.scheduler.clone(),
        managed: managed.is_some(),
        too_few: managed.is_some_and(|it| it.health != Health::Up),
        connections_per_second: service.connections_per_second,
        bytes_in_per_second: service.bytes_in_per_second,
        bytes_out_per_second: service.bytes_out_per_second,
        servers: servers(service, managed, remaining),
    });

    LvsDocument {
        connections: view.connections(),
        synced: view.synced,
        followed: None,
        failure: view.failure.clone(),
        delivered: None,
        remark: view.remark.clone(),
        services: services.collect(),
    }
}

/// The servers in the kernel, and the declared ones that are not.
fn servers(
    service: &Service,
    managed: Option<&ManagedService>,
    remaining: &Remaining,
) -> Vec<LvsServerDocument> {
    let blank =
        |at: SocketAddr| LvsServerDocument { address: at.to_string(), ..Default::default() };
    let mut servers: BTreeMap<SocketAddr, LvsServerDocument> = BTreeMap::new();

    for server in &service.servers {
        let (weight, active, inactive) = (server.weight, server.active, server.inactive);
        let sorry = managed.is_some_and(|it| it.sorry_server == Some(server.at));
        let state = sorry.then(|| "sorry".to_owned());
        let document = LvsServerDocument { weight, active, inactive, state, ..blank(server.at) };
        servers.insert(server.at, document);
    }

    for server in managed.into_iter().flat_map(|it| &it.servers) {
        let document = servers.entry(server.address).or_insert_with(|| blank(server.address));
        document.state = Some(server.health.as_str().to_owned());
        document.drained = server.drained;
        document.remaining = remaining.get(&server.address).copied().filter(|_| server.drained);
        document.reason = server.reason.as_deref().map(str::to_owned);
    }

    servers.into_values().collect()
}

/// How many servers are up, drained and down. A failed server that is still in the kernel counts only as down, and the
/// sorry server does not count, so that an outage shows no server as up.
fn count_servers(kernel: &[Server], managed: Option<&ManagedService>) -> [u64; 3] {
    let declared = managed.into_iter().flat_map(|it| &it.servers);
    let down: BTreeSet<SocketAddr> =
        declared.filter(|it| it.health == Health::Down).map(|it| it.address).collect();
    let sorry = managed.and_then(|it| it.sorry_server);
    let others = || kernel.iter().filter(|it| !down.contains(&it.at) && sorry != Some(it.at));
    let up = others().filter(|it| it.weight > 0).count();
    [up, others().count() - up, down.len()].map(|count| u64::try_from(count).unwrap_or(u64::MAX))
}

/// The LVS services that have metrics. The metrics of removed ones are set to zero.
#[derive(Default)]
pub(super) struct LvsMetrics {
    services: BTreeSet<ServiceName>,
}

impl LvsMetrics {
    /// Updates the metrics from `view`.
    pub(super) fn observe(&mut self, view: Option<&LvsStatus>, metrics: &Metrics) {
        let mut gone = std::mem::take(self);
        for (service, managed) in view.into_iter().flat_map(services) {
            let name = service.name.to_string();
            let [up, drained, down] = count_servers(&service.servers, managed);
            let load = LvsServiceLoad {
                connections: service.servers.iter().map(|server| u64::from(server.active)).sum(),
                connections_per_second: service.connections_per_second,
                bytes_in_per_second: service.bytes_in_per_second,
                bytes_out_per_second: service.bytes_out_per_second,
                servers: up,
                drained,
                down,
            };
            metrics.lvs_service(&name, &load);

            self.services.insert(service.name);
            gone.services.remove(&service.name);
        }

        for service in gone.services {
            metrics.lvs_service(&service.to_string(), &LvsServiceLoad::default());
        }

        let managed = view.into_iter().flat_map(|view| &view.managed);
        metrics.lvs_servers(managed.flat_map(|service| {
            let name = service.name.to_string();
            let servers = service.servers.iter();
            servers.map(move |it| (name.clone(), it.address.to_string(), it.health == Health::Up))
        }));
    }
}

#[cfg(test)]
mod tests {
    use vipward_config::LvsForward;
    use vipward_host::lvs::ManagedServer;

    use super::*;

    #[test]
    fn neither_a_failed_server_nor_the_sorry_server_counts_as_up() {
        let at = |host: u8| SocketAddr::from(([10, 0, 2, host], 80));
        let kernel = [(1, 1), (2, 0), (3, 0), (9, 1)].map(|(host, weight)| Server {
            at: at(host),
            weight,
            forward: LvsForward::Nat,
            active: 0,
            inactive: 0,
        });
        let servers = [(1, Health::Down), (2, Health::Down), (3, Health::Up), (4, Health::Down)];
        let servers = servers.map(|(host, health)| ManagedServer {
            address: at(host),
            health,
            drained: host == 3,
            reason: None,
        });
        let managed = ManagedService {
            name: ServiceName::Mark(1),
            declared_as: ServiceName::Mark(1),
            health: Health::Down,
            servers: servers.to_vec(),
            sorry_server: Some(at(9)),
        };

        assert_eq!(count_servers(&kernel, Some(&managed)), [0, 1, 3]);
        assert_eq!(count_servers(&kernel, None), [2, 2, 0]);
    }
}
