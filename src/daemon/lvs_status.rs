//! Converts the state of LVS to status output and metrics.

use std::collections::BTreeSet;

use vipward_admin::api::{LvsDocument, LvsServerDocument, LvsServiceDocument};
use vipward_admin::telemetry::{LvsServiceLoad, Metrics};
use vipward_host::lvs::{LvsStatus, Service};

/// Builds the LVS section of `status --json`.
pub(super) fn document(view: &LvsStatus) -> LvsDocument {
    let server = |server: &vipward_host::lvs::Server| LvsServerDocument {
        address: server.at.to_string(),
        weight: server.weight,
        active: server.active,
        inactive: server.inactive,
    };
    let service = |service: &Service| LvsServiceDocument {
        name: service.name.to_string(),
        scheduler: service.scheduler.clone(),
        connections_per_second: service.connections_per_second,
        bytes_in_per_second: service.bytes_in_per_second,
        bytes_out_per_second: service.bytes_out_per_second,
        servers: service.servers.iter().map(server).collect(),
    };
    LvsDocument {
        connections: view.connections(),
        synced: view.synced,
        followed: None,
        remark: view.remark.clone(),
        services: view.services.iter().map(service).collect(),
    }
}

/// The LVS services that have metrics. The metrics of a removed service are set to zero.
#[derive(Default)]
pub(super) struct LvsMetrics(BTreeSet<String>);

impl LvsMetrics {
    /// Updates the metrics from `view`.
    pub(super) fn observe(&mut self, view: Option<&LvsStatus>, metrics: &Metrics) {
        let services = view.map_or(&[][..], |view| &view.services);
        let present = services.iter().map(|service| service.name.to_string()).collect();
        for gone in self.0.difference(&present) {
            metrics.lvs_service(gone, &LvsServiceLoad::default());
        }
        for service in services {
            let up = service.servers.iter().filter(|server| server.weight > 0).count();
            let count = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
            metrics.lvs_service(
                &service.name.to_string(),
                &LvsServiceLoad {
                    connections: service
                        .servers
                        .iter()
                        .map(|server| u64::from(server.active))
                        .sum(),
                    connections_per_second: service.connections_per_second,
                    bytes_in_per_second: service.bytes_in_per_second,
                    bytes_out_per_second: service.bytes_out_per_second,
                    servers: count(up),
                    drained: count(service.servers.len() - up),
                },
            );
        }
        self.0 = present;
    }
}
