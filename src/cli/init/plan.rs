//! The cluster that the options describe, with every node named and every instance ID resolved.

use std::net::{IpAddr, SocketAddr};

use vipward_aws::ec2::PrimaryInterface;

use super::ClusterArgs;
use super::values::{Arbiter, Balancer, Host, NodeArg, Vip, default_link};

/// The name of the cluster's only group.
pub(super) const GROUP: &str = "web";
const MAX_NODES: usize = 9;

pub(super) struct Plan {
    pub(super) cluster: String,
    /// The load balancers, highest priority first.
    pub(super) balancers: Vec<Node>,
    pub(super) witness: Option<Node>,
    pub(super) arbiter: Option<Arbiter>,
    pub(super) vip: Vip,
    pub(super) balancer: Balancer,
    /// The files of Nginx or HAProxy that are compared, if they differ from the usual ones.
    pub(super) files: Option<vipward_manifest::Recommendation>,
    pub(super) port: u16,
    pub(super) health_url: Option<String>,
    pub(super) real_servers: Vec<String>,
    /// The real servers' route tables, whose default route moves with the VIP.
    pub(super) server_tables: Vec<String>,
    /// The subnets whose routes in `server_tables` also move.
    pub(super) client_subnets: Vec<String>,
    pub(super) region: Option<String>,
    pub(super) endpoint_url: Option<String>,
}

pub(super) struct Node {
    pub(super) name: String,
    pub(super) link: SocketAddr,
    /// Known if the node was specified by its instance ID.
    pub(super) interface: Option<PrimaryInterface>,
}

impl Plan {
    /// Checks the constraints that the configuration parser could not explain in terms of options. `interfaces` are
    /// those that EC2 reports for the instance IDs in `args`.
    pub(super) fn new(args: ClusterArgs, interfaces: &[PrimaryInterface]) -> Result<Self, String> {
        if !args.route_tables.is_empty() && !args.needs_route_tables() {
            return Err("--route-tables requires --balancer lvs and a cloud VIP".to_owned());
        }
        if !args.client_subnets.is_empty() && !args.needs_route_tables() {
            return Err("--client-subnets requires --balancer lvs and a cloud VIP".to_owned());
        }
        let vip = args.vip.ok_or("--vip is required")?;
        if !(2..=MAX_NODES).contains(&args.nodes.len()) {
            return Err(format!(
                "--nodes: specify 2 to {MAX_NODES} load balancers, separated by commas"
            ));
        }
        let named = args.nodes.into_iter().zip('a'..='z');
        let balancers = named.map(|(arg, letter)| node(arg, &format!("lb-{letter}"), interfaces));
        let balancers = balancers.collect::<Result<Vec<_>, _>>()?;
        let witness = args.witness.map(|arg| node(arg, "witness", interfaces)).transpose()?;
        let nodes: Vec<&Node> = balancers.iter().chain(&witness).collect();
        for (index, Node { name, link, .. }) in nodes.iter().enumerate() {
            let (earlier, ip) = (&nodes[..index], link.ip());
            if earlier.iter().any(|other| other.name == *name) {
                return Err(format!("two nodes are named {name:?}; give each node its own name"));
            }
            if earlier.iter().any(|other| other.link.ip() == ip) {
                return Err(format!(
                    "two nodes have the address {ip}; each node needs its own machine"
                ));
            }
            if vip.local_ip() == Some(ip) {
                return Err(format!(
                    "--vip: {ip} is a node's own address; choose an unused address"
                ));
            }
        }
        let balancer = args.balancer.unwrap_or(Balancer::Nginx);
        if balancer != Balancer::Lvs && !args.real_servers.is_empty() {
            return Err("--real-servers requires --balancer lvs".to_owned());
        }
        if balancer == Balancer::Lvs && matches!(vip, Vip::Route { .. }) && vip.local_ip().is_none()
        {
            return Err(
                "--vip: with LVS, the route's destination must be a single address".to_owned()
            );
        }
        Ok(Self {
            cluster: args.cluster,
            balancers,
            witness,
            arbiter: args.arbiter,
            vip,
            balancer,
            files: None,
            port: args.port,
            health_url: args.health_url,
            real_servers: args.real_servers,
            server_tables: args.route_tables,
            client_subnets: args.client_subnets,
            region: args.region,
            endpoint_url: args.endpoint_url,
        })
    }

    /// All route tables in which the cluster replaces a route.
    pub(super) fn route_tables(&self) -> impl Iterator<Item = &String> {
        let of_vip: &[String] = match &self.vip {
            Vip::Route { tables, .. } => tables,
            Vip::ElasticIp(_) | Vip::SecondaryIp(_) | Vip::Announced(_) => &[],
        };
        of_vip.iter().chain(&self.server_tables)
    }

    /// The interfaces of the load balancers, if all are known.
    pub(super) fn interfaces(&self) -> Option<Vec<&PrimaryInterface>> {
        self.balancers.iter().map(|node| node.interface.as_ref()).collect()
    }
}

fn node(arg: NodeArg, default_name: &str, interfaces: &[PrimaryInterface]) -> Result<Node, String> {
    let name = arg.name.unwrap_or_else(|| default_name.to_owned());
    match arg.host {
        Host::Address(link) => Ok(Node { name, link, interface: None }),
        Host::Instance(id) => {
            let interface = interfaces.iter().find(|it| it.instance_id == id).ok_or_else(|| {
                format!(
                    "EC2 has no instance {id}; check the ID, --region and the credentials' account"
                )
            })?;
            let link = default_link(IpAddr::V4(interface.private_ip));
            Ok(Node { name, link, interface: Some(interface.clone()) })
        }
    }
}
