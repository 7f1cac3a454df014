//! Converts the state of LVS to status output and metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use tokio::time::Instant;
use vipward_admin::api::{LvsDocument, LvsServerDocument, LvsServiceDocument};
use vipward_admin::telemetry::{LvsServiceLoad, Metrics};
use vipward_host::lvs::{
    Health, LvsStatus, ManagedServer, ManagedService, Server, Service, ServiceName,
};

use super::directors::DrainedServers;

/// The kernel's services, each with its managed state if it has one.
fn services(view: &LvsStatus) -> impl Iterator<Item = (&Service, Option<&ManagedService>)> {
    let managed: BTreeMap<ServiceName, &ManagedService> =
        view.managed.iter().map(|it| (it.name, it)).collect();
    view.services.iter().map(move |service| (service, managed.get(&service.name).copied()))
}

/// Builds the LVS section of `status --json`. `on_master` is `None` if the master or its report is unknown.
pub(crate) fn document(view: &LvsStatus, on_master: Option<&DrainedServers>) -> LvsDocument {
    let services = services(view).map(|(service, managed)| LvsServiceDocument {
        name: service.name.to_string(),
        scheduler: service.scheduler.clone(),
        managed: managed.is_some(),
        too_few: managed.is_some_and(|it| it.health != Health::Up),
        connections_per_second: service.connections_per_second,
        bytes_in_per_second: service.bytes_in_per_second,
        bytes_out_per_second: service.bytes_out_per_second,
        servers: servers(service, managed, on_master),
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
    on_master: Option<&DrainedServers>,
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
        document.remaining = on_master
            .filter(|_| server.drained)
            .and_then(|master| master.remaining.get(&server.address).copied());
        document.checked = server.is_checked;
        document.passed_within_ms = passing_since(server, on_master)
            .and_then(|since| u64::try_from(since.elapsed().as_millis()).ok());
        document.http_status = server.http_status;
        document.reason = server.reason.as_ref().map(ToString::to_string);
    }

    servers.into_values().collect()
}

/// Before a drain ends, the master's checks must pass too, because they direct the clients.
fn passing_since(server: &ManagedServer, on_master: Option<&DrainedServers>) -> Option<Instant> {
    if !server.drained {
        return server.passing_since;
    }
    match &on_master?.passing_since {
        Some(passing) => server.passing_since.min(passing.get(&server.address).copied()),
        None => server.passing_since,
    }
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
pub(crate) struct LvsMetrics {
    services: BTreeSet<ServiceName>,
}

impl LvsMetrics {
    /// Updates the metrics from `view`.
    pub(crate) fn observe(&mut self, view: Option<&LvsStatus>, metrics: &Metrics) {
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
pub(crate) mod tests {
    use std::time::Duration;

    use vipward_config::LvsForward;

    use super::*;

    pub(in crate::daemon) fn managed_server(
        host: u8,
        health: Health,
        drained: bool,
    ) -> ManagedServer {
        ManagedServer {
            address: ([10, 0, 2, host], 80).into(),
            weight: 1,
            is_checked: true,
            health,
            passing_since: None,
            http_status: None,
            drained,
            reason: None,
        }
    }

    pub(in crate::daemon) fn managed_service(
        mark: u32,
        health: Health,
        servers: &[ManagedServer],
    ) -> ManagedService {
        let (name, servers) = (ServiceName::Mark(mark), servers.to_vec());
        ManagedService {
            name,
            declared_as: name,
            health,
            min_servers: 1,
            servers,
            sorry_server: None,
        }
    }

    #[test]
    fn a_drained_server_is_passing_only_if_it_also_passes_on_the_master() {
        let (earlier, later) = (Instant::now(), Instant::now() + Duration::from_secs(1));
        let server =
            ManagedServer { passing_since: Some(later), ..managed_server(1, Health::Up, true) };
        let with_report = |passing| {
            let report = DrainedServers { passing_since: passing, ..DrainedServers::default() };
            passing_since(&server, Some(&report))
        };

        assert_eq!(with_report(Some([(server.address, earlier)].into())), Some(earlier));
        assert_eq!(with_report(Some(BTreeMap::new())), None);
        assert_eq!(with_report(None), Some(later));
        assert_eq!(passing_since(&server, None), None);
    }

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
        let servers = servers.map(|(host, health)| managed_server(host, health, host == 3));
        let managed = ManagedService {
            sorry_server: Some(at(9)),
            ..managed_service(1, Health::Down, &servers)
        };

        assert_eq!(count_servers(&kernel, Some(&managed)), [0, 1, 3]);
        assert_eq!(count_servers(&kernel, None), [2, 2, 0]);
    }
}
