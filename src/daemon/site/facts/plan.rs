//! Derives a node's pools and ports from its load balancer.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use vipward_config::{CheckKind, Config, Group};
use vipward_core::{CheckEffect, Fact, FactScope, GroupId, NodeId};
use vipward_discovery::{Balancer, Frontend, Listener, Pool, Purpose};
use vipward_sys::terminal::printable;

use crate::site::destinations;

/// A longer name would be truncated in heartbeats.
const MAX_NAME_BYTES: usize = 200;
/// The limit on the ports that are tested on each peer. A range can have thousands.
const MAX_PORTS: usize = 32;

/// How one fact is tested.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Test {
    pub(super) scope: FactScope,
    /// The fact passes if any of these servers is reachable.
    pub(super) pool: Pool,
}

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Plan {
    pub(super) tests: BTreeMap<Fact, Test>,
    /// The facts that no handshake can test faithfully.
    pub(super) untestable: BTreeSet<Fact>,
    /// The server names of the clients' listeners.
    pub(super) names: BTreeSet<String>,
    /// The ports of the clients' listeners.
    pub(super) ports: BTreeSet<u16>,
}

impl Plan {
    /// `local` are this host's addresses. Unless the description `is_loaded`, its pools may not be in effect.
    pub(super) fn new(
        config: &Config,
        me: NodeId,
        balancer: &Balancer,
        local: &[IpAddr],
        is_loaded: bool,
    ) -> Self {
        let mut plan = Self::default();
        let groups = (0..=u8::MAX).map(GroupId).zip(&config.groups);

        for (id, group) in groups.filter(|(_, group)| group.includes(me)) {
            let listeners = client_listeners(balancer, &destinations(config, group, me));
            plan.add_ports(config, me, (id, group), &listeners);

            let has_get = config.checks_of(me).any(|check| {
                check.effect == CheckEffect::Comparative
                    && (check.groups.is_empty() || check.groups.contains(&id))
            });

            for Listener { frontend, address } in listeners {
                plan.ports.insert(address.port());
                plan.names.extend(frontend.sites.iter().map(|site| site.name.clone()));
                for name in &frontend.pools {
                    // A container resolves addresses in its own network.
                    let pool = balancer
                        .pools
                        .get(name)
                        .filter(|_| is_loaded && !balancer.has_own_network());
                    plan.add_pool(name, pool, id, local);
                }

                // Without a GET that could confirm its loss, the pool of a front page is taken for the site itself.
                for name in front_pools(frontend).filter(|_| !has_get) {
                    plan.tests
                        .entry(pool_fact(name))
                        .and_modify(|test| test.scope.may_be_helper = false);
                }
            }
        }

        for name in main_pools(config, me, balancer) {
            plan.tests.entry(pool_fact(name)).and_modify(|test| test.scope.is_main = true);
        }
        plan.tests.retain(|fact, _| !config.ignored_facts.contains(&fact.to_string()));
        plan.untestable.retain(|fact| !config.ignored_facts.contains(&fact.to_string()));
        plan
    }

    fn add_pool(&mut self, name: &str, pool: Option<&Pool>, group: GroupId, local: &[IpAddr]) {
        let testable =
            pool.filter(|pool| pool.has_testable_server() && name.len() <= MAX_NAME_BYTES);
        let Some(pool) = testable else {
            self.untestable.insert(pool_fact(name));
            return;
        };

        let is_local =
            |server: &SocketAddr| server.ip().is_loopback() || local.contains(&server.ip());
        let has_local_names = pool.named_servers.iter().all(|(host, _)| host == "localhost");
        self.add(
            pool_fact(name),
            pool,
            group,
            has_local_names && pool.servers.iter().all(is_local),
        );
    }

    /// A peer can be asked only about a port that is open on all of its addresses, because it lacks the VIP.
    fn add_ports(
        &mut self,
        config: &Config,
        me: NodeId,
        (id, group): (GroupId, &Group),
        listeners: &[&Listener],
    ) {
        let nodes = (0..=u8::MAX).map(NodeId).zip(&config.nodes);
        for (_, peer) in
            nodes.filter(|(node, peer)| *node != me && group.includes(*node) && !peer.gone)
        {
            for (index, listener) in listeners.iter().enumerate() {
                let port = listener.address.port();
                let fact = Fact::Port { port, node: peer.name.as_str().into() };

                let is_testable = |ip: &IpAddr| {
                    index < MAX_PORTS
                        && listener.address.ip().is_unspecified()
                        && listener.accepts(*ip)
                };
                match peer.links.iter().map(SocketAddr::ip).find(is_testable) {
                    Some(ip) => {
                        let pool =
                            Pool { servers: vec![SocketAddr::new(ip, port)], ..Pool::default() };
                        self.add(fact, &pool, id, false);
                    }
                    None => self.untestable.extend([fact]),
                }
            }
        }

        // Another listener may have the same port in a different address family.
        self.untestable.retain(|fact| !self.tests.contains_key(fact));
    }

    fn add(&mut self, fact: Fact, pool: &Pool, group: GroupId, is_local: bool) {
        let scope = FactScope { is_local, may_be_helper: is_local, ..FactScope::default() };
        let test = self.tests.entry(fact).or_insert_with(|| Test { scope, pool: pool.clone() });
        if !test.scope.groups.contains(&group) {
            test.scope.groups.push(group);
        }
    }
}

fn pool_fact(name: &str) -> Fact {
    Fact::Pool(printable(name).into())
}

/// The TCP listeners that serve the clients of `destinations`. Those of a container may be published on any address.
fn client_listeners<'a>(balancer: &'a Balancer, destinations: &[IpAddr]) -> Vec<&'a Listener> {
    let has_clients = |listener: &&Listener| {
        listener.is_tcp()
            && listener.frontend.purpose == Purpose::Service
            && destinations.iter().any(|ip| listener.accepts(*ip))
    };
    balancer.all_listeners().filter(has_clients).collect()
}

/// The pools to which the frontend's servers pass a request for `/`.
fn front_pools(frontend: &Frontend) -> impl Iterator<Item = &str> {
    let hosts = frontend.sites.iter().map(|site| site.name.as_str()).chain([""]);
    hosts.filter_map(|host| frontend.pool_of(host, "/"))
}

/// The pools to which the comparative checks are routed.
fn main_pools<'a>(config: &Config, me: NodeId, balancer: &'a Balancer) -> Vec<&'a str> {
    let comparative = config.checks_of(me).filter(|check| check.effect == CheckEffect::Comparative);
    let pools = comparative.filter_map(|check| {
        let CheckKind::Http { url } = &check.kind else { return None };
        let listener = balancer
            .listeners
            .iter()
            .find(|listener| listener.is_tcp() && listener.address.port() == url.port())?;
        listener.frontend.pool_of(url.host_header().host(), url.path())
    });
    pools.collect()
}
