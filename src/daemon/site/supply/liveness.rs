//! Derives the fatal checks that `init` would write, for the groups that have no check at all.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use tokio::task::spawn_blocking;
use vipward_config::{Check, CheckKind, Config, Grace, Group};
use vipward_core::{GroupId, NodeId};
use vipward_discovery::{Balancer, Listener, Protocol, Proxy};

use super::record::{self, Record};
use super::unchecked_groups;
use crate::site::fit::Subject;
use crate::site::{Ports, destinations, listens_for};

/// The settings of a listener that determine whether it suits the port check.
#[derive(PartialEq)]
struct Handling {
    address: SocketAddr,
    protocol: Protocol,
    tls: bool,
    proxy_protocol: bool,
    counts_connections: bool,
}

impl Handling {
    fn of(Listener { address, frontend }: &Listener) -> Self {
        Self {
            address: *address,
            protocol: frontend.protocol,
            tls: frontend.tls,
            proxy_protocol: frontend.proxy_protocol,
            counts_connections: frontend.counts_connections,
        }
    }
}

/// What is known about the load balancer. It outlasts the process.
#[derive(Default)]
pub(super) struct Liveness {
    record: Option<Record>,
    /// The record in the state directory.
    saved: Option<Record>,
    balancer: Option<Arc<Balancer>>,
    /// The listeners for which `port_check` was chosen.
    listeners: Vec<Handling>,
    port_check: Option<CheckKind>,
    has_tried: bool,
}

impl Liveness {
    pub(super) async fn restored(config: &Config) -> Self {
        let record = record::load(config).await;
        Self { saved: record.clone(), record, ..Self::default() }
    }

    pub(super) fn allow_trial(&mut self) {
        self.has_tried = false;
    }

    /// Follows the description of the load balancer.
    pub(super) async fn update(&mut self, config: &Config, me: NodeId, balancer: &Arc<Balancer>) {
        // A process that is starting or stopping does not show whom it serves.
        if !balancer.is_listening() {
            return;
        }

        let served: Vec<(&Group, Vec<IpAddr>)> = unchecked_groups(config, me)
            .map(|(_, group)| (group, destinations(config, group, me)))
            .filter(|(_, addresses)| listens_for(balancer, addresses))
            .collect();
        let groups = served.iter().map(|(group, _)| group.name.clone()).collect();
        self.record = Some(Record { process: balancer.name.clone(), groups });
        self.balancer = Some(Arc::clone(balancer));

        if !served.is_empty() {
            let addresses = served.into_iter().flat_map(|(_, addresses)| addresses).collect();
            self.choose_port_check(Arc::clone(balancer), addresses).await;
        }
    }

    /// A check stays while the listeners do, because a trial fails just when the check is needed.
    async fn choose_port_check(&mut self, balancer: Arc<Balancer>, addresses: Vec<IpAddr>) {
        let listeners: Vec<_> = balancer.listeners.iter().map(Handling::of).collect();
        if listeners != self.listeners {
            (self.listeners, self.port_check, self.has_tried) = (listeners, None, false);
        }
        if self.has_tried || matches!(self.port_check, Some(CheckKind::Http { .. })) {
            return;
        }

        self.has_tried = true;
        let trial = move || Subject::discovered(&balancer, addresses, None).port_check_kind();
        if let Ok(Some(kind)) = spawn_blocking(trial).await {
            self.port_check = Some(kind);
        }
    }

    /// The recorded groups that still have no check in the file.
    fn groups<'a>(&self, config: &'a Config, me: NodeId) -> Vec<(GroupId, &'a Group)> {
        let is_recorded =
            |group: &Group| self.record.iter().any(|record| record.groups.contains(&group.name));
        unchecked_groups(config, me).filter(|(_, group)| is_recorded(group)).collect()
    }

    pub(super) fn checks(&self, config: &Config, me: NodeId) -> Vec<Check> {
        let groups = self.groups(config, me);
        let Some(Record { process, .. }) = self.record.as_ref().filter(|_| !groups.is_empty())
        else {
            return Vec::new();
        };
        let check = |name: &str, kind| {
            Check::supplied_fatal(name, kind, groups.iter().map(|(id, _)| *id).collect())
        };

        // A restart may take longer if the bridge serves all clients meanwhile.
        let bridged_ports = self.bridged_ports(config, me, &groups);
        let grace = if bridged_ports.is_some() {
            Grace::Auto
        } else {
            Grace::Fixed(Grace::Auto.period(false))
        };
        let process = CheckKind::Process { name: process.clone() };
        let mut checks = vec![Check { grace: Some(grace), ..check("process", process) }];

        checks.extend(self.port_check.clone().map(|kind| check("port", kind)));

        // HAProxy stops accepting connections on purpose at `maxconn`.
        let is_nginx = self.balancer.iter().any(|balancer| balancer.proxy == Proxy::Nginx);
        let ports = bridged_ports.filter(|_| is_nginx);
        checks.extend(ports.map(|ports| check("queue", CheckKind::AcceptQueue { ports })));
        checks
    }

    /// The client ports, if the bridge covers all of them in every group.
    fn bridged_ports(
        &self,
        config: &Config,
        me: NodeId,
        groups: &[(GroupId, &Group)],
    ) -> Option<Vec<u16>> {
        let balancer = self.balancer.as_ref()?;
        let mut all = Vec::new();

        for (_, group) in groups {
            let bridged = &group.seamless.as_ref()?.ports;
            let Ports { tcp, udp, .. } =
                Ports::of(&balancer.listeners, &destinations(config, group, me));
            if !udp.is_empty() || tcp.iter().any(|port| !bridged.contains(port)) {
                return None;
            }
            all.extend(tcp);
        }

        all.sort_unstable();
        all.dedup();
        Some(all)
    }

    pub(super) async fn save(&mut self, config: &Config, me: NodeId) {
        let record = self.record.clone().filter(|_| !self.groups(config, me).is_empty());
        if record != self.saved {
            record::save(config, record.as_ref()).await;
            self.saved = record;
        }
    }
}
