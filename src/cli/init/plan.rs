//! The cluster that the options describe, with every node named and every instance ID resolved.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use vipward_aws::ec2::PrimaryInterface;

use super::groups::{self, Group};
use super::options::{ClusterArgs, DEFAULT_PORT};
use super::service::Service;
use super::values::{Arbiter, Balancer, ConfigDir, Host, Vip, default_link};

pub(super) struct Plan {
    pub(super) cluster: String,
    /// The load balancers, in the order of `--nodes`.
    pub(super) balancers: Vec<Node>,
    pub(super) witness: Option<Node>,
    pub(super) arbiter: Option<Arbiter>,
    pub(super) groups: Vec<Group>,
    /// `None` if the bridge would cover no VIP.
    pub(super) seamless: Option<bool>,
    /// Whether the user has asked for the probe. Otherwise, it is written only after a successful test.
    pub(super) is_probe_given: bool,
    pub(super) is_probe_declined: bool,
    pub(super) balancer: Balancer,
    /// Whether the user has named the software. Otherwise, the running one replaces the default.
    pub(super) is_balancer_given: bool,
    pub(super) port: u16,
    pub(super) given_port: Option<u16>,
    pub(super) lvs_ports: BTreeSet<u16>,
    pub(super) config_dir: Option<ConfigDir>,
    pub(super) service: Service,
    pub(super) health_url: Option<String>,
    pub(super) real_servers: Vec<String>,
    /// The real servers' route tables, whose default route moves with the VIP.
    pub(super) server_tables: Vec<String>,
    /// The subnets whose routes in `server_tables` also move.
    pub(super) client_subnets: Vec<String>,
    pub(super) exposes_metrics: bool,
    pub(super) region: Option<String>,
    pub(super) endpoint_url: Option<String>,
}

pub(super) struct Node {
    pub(super) name: String,
    pub(super) link: SocketAddr,
    /// The IDs to store in the configuration, if any.
    pub(super) interface: Option<PrimaryInterface>,
}

impl Plan {
    /// The directory that `--config-dir` names.
    pub(super) fn given_directory(&self) -> Option<&Path> {
        self.config_dir.as_ref()?.0.as_deref()
    }

    /// Checks the constraints that the configuration parser could not explain in terms of options. `interfaces` are
    /// those that EC2 reports for the instance IDs in `args`.
    pub(super) fn new(args: ClusterArgs, interfaces: &[PrimaryInterface]) -> Result<Self, String> {
        if !args.route_tables.is_empty() && !args.is_lvs_on_ec2() {
            return Err("--route-tables requires --balancer lvs and a cloud VIP".to_owned());
        }
        if !args.client_subnets.is_empty() && args.route_tables.is_empty() {
            return Err("--client-subnets requires --balancer lvs and --route-tables".to_owned());
        }
        if args.seamless && !args.can_bridge() {
            return Err(
                "--seamless requires nginx or HAProxy, and an Elastic IP, a secondary IP or a route to one address"
                    .to_owned(),
            );
        }

        let nodes = args.named_nodes().map(|(name, host)| node(name, host, interfaces));
        let mut balancers = nodes.collect::<Result<Vec<_>, _>>()?;
        args.require_distinct_addresses(balancers.iter().map(|it| it.link.ip()))?;
        let witness = balancers.pop_if(|_| args.witness.is_some());

        let balancer = args.balancer.unwrap_or(Balancer::Nginx);
        if balancer == Balancer::Lvs && args.config_dir.is_some() {
            return Err("--config-dir does not apply to --balancer lvs".to_owned());
        }
        if balancer != Balancer::Lvs && !args.real_servers.is_empty() {
            return Err("--real-servers requires --balancer lvs".to_owned());
        }

        if args.ports.len() > 1 && balancer != Balancer::Lvs {
            return Err(
                "--port takes several ports only with --balancer lvs; the others are discovered"
                    .to_owned(),
            );
        }
        if args.ports.len() > 1
            && args.real_servers.iter().any(|server| server.parse::<SocketAddr>().is_ok())
        {
            return Err("with several ports, give --real-servers without a port".to_owned());
        }

        let given_port = args.ports.first().copied();
        let port = given_port.unwrap_or(DEFAULT_PORT);
        let plan = Self {
            seamless: args.can_bridge().then_some(!args.no_seamless),
            is_probe_given: !args.probes.is_empty(),
            is_probe_declined: args.no_probe,
            groups: groups::plan(&args)?,
            cluster: args.cluster,
            balancers,
            witness,
            arbiter: args.arbiter,
            balancer,
            is_balancer_given: args.balancer.is_some(),
            port,
            given_port,
            lvs_ports: args.ports.into_iter().chain([port]).collect(),
            config_dir: args.config_dir,
            service: Service::default(),
            health_url: args.health_url,
            real_servers: args.real_servers,
            server_tables: args.route_tables,
            client_subnets: args.client_subnets,
            exposes_metrics: args.expose_metrics,
            region: args.region,
            endpoint_url: args.endpoint_url,
        };
        Ok(Self { service: Service::assumed(&plan), ..plan })
    }

    pub(super) fn vips(&self) -> impl Iterator<Item = &Vip> {
        self.groups.iter().flat_map(|it| &it.vips)
    }

    pub(super) fn is_active_active(&self) -> bool {
        self.groups.len() > 1
    }

    /// Whether the EC2 API moves the VIPs.
    pub(super) fn is_ec2(&self) -> bool {
        self.vips().any(Vip::is_ec2)
    }

    pub(super) fn has_ipv6(&self) -> bool {
        self.vips().any(Vip::is_ipv6)
    }

    pub(super) fn uses_full_nat(&self) -> bool {
        self.balancer == Balancer::Lvs && self.is_ec2() && self.server_tables.is_empty()
    }

    /// LVS connections can be synchronized only between two directors that have the same service addresses.
    pub(super) fn synchronizes_connections(&self) -> bool {
        self.balancer == Balancer::Lvs
            && !self.uses_full_nat()
            && self.balancers.len() == 2
            && self.vips().all(|it| it.local_ip().is_some())
    }

    /// The loopback address and port of the load balancer.
    pub(super) fn local_service(&self) -> SocketAddr {
        let ip = if self.has_ipv6() && self.is_ec2() {
            Ipv6Addr::LOCALHOST.into()
        } else {
            Ipv4Addr::LOCALHOST.into()
        };
        SocketAddr::new(ip, self.port)
    }
}

fn node(name: String, host: &Host, interfaces: &[PrimaryInterface]) -> Result<Node, String> {
    match host {
        Host::Address(link) => Ok(Node { name, link: *link, interface: None }),
        Host::Instance(id) => {
            let interface = interfaces.iter().find(|it| it.instance_id == *id).ok_or_else(|| {
                format!(
                    "EC2 has no instance {id}; check the ID, --region and the credentials' account"
                )
            })?;
            let link = default_link(IpAddr::V4(interface.private_ip));
            Ok(Node { name, link, interface: Some(interface.clone()) })
        }
    }
}
