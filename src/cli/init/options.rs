//! The options that describe a new cluster, and the constraints between them.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use vipward_sys::http::HttpTarget;

use super::groups;
use super::host::HostFacts;
use super::values::{self, Arbiter, Balancer, ConfigDir, Host, NodeArg, ProbeArg, Vip};
use crate::cli::prerequisites::script::LiveVip;

pub(super) const DEFAULT_PORT: u16 = 80;
const MAX_NODES: usize = 9;

#[derive(Clone, Debug, clap::Args)]
pub(super) struct ClusterArgs {
    /// The load balancers, highest priority first: IP addresses or EC2 instance IDs, each with an optional `NAME=`.
    #[arg(long, value_name = "NODE,...", value_delimiter = ',')]
    pub(super) nodes: Vec<NodeArg>,
    /// The witness. Two load balancers require a witness or an arbiter.
    #[arg(long, value_name = "NODE")]
    pub(super) witness: Option<NodeArg>,
    /// The arbiter: `s3=BUCKET` or `dynamodb=TABLE`.
    #[arg(long, value_name = "KIND=NAME", conflicts_with = "witness")]
    pub(super) arbiter: Option<Arbiter>,
    /// A VIP: `announced=IP`, `elastic-ip=eipalloc-ID`, `secondary-ip=IP` or `route=IP,rtb-ID,...`. Repeat for more.
    ///
    /// `elastic-ip=eipalloc-ID,IP,...` binds the Elastic IP to a secondary private address of each load balancer, in the
    /// order of `--nodes`. The nodes then keep their own public IPs, as a default VPC requires.
    #[arg(long = "vip", value_name = "KIND=VALUE")]
    pub(super) vips: Vec<Vip>,
    /// Give each VIP its own group and preferred load balancer, with failback, and print the DNS records. When a host
    /// fails, the other VIPs keep serving without the cloud's API.
    #[arg(long)]
    pub(super) active_active: bool,
    /// Let the standby accept the connections that the master would refuse. This is the default for nginx or HAProxy
    /// with a cloud VIP.
    #[arg(long)]
    pub(super) seamless: bool,
    /// Do not let the standby accept the master's connections.
    #[arg(long, conflicts_with = "seamless")]
    pub(super) no_seamless: bool,
    /// Request this URL from the other nodes, to detect outages of the VIP. Default: `/` on the first VIP, if that
    /// request passes on this machine. An Elastic IP, or an undiscovered port other than 80, 443, 8080 and 8443,
    /// requires the URL.
    ///
    /// If the request passes on the local load balancer, it also becomes a comparative check, which fails over when
    /// only the master returns errors.
    ///
    /// With `--active-active`, each VIP has its own probe. To specify URLs, repeat the option in the order of `--vip`.
    #[arg(long = "probe", value_name = "URL", num_args = 0..=1, default_missing_value = ProbeArg::AUTO)]
    pub(super) probes: Vec<ProbeArg>,
    /// Write no probe.
    #[arg(long, conflicts_with = "probes")]
    pub(super) no_probe: bool,
    /// The load balancer software. Default: each one that is accepting clients, or else nginx.
    #[arg(long, value_name = "SOFTWARE", ignore_case = true)]
    pub(super) balancer: Option<Balancer>,
    /// The load balancer's main TCP port on the host. Default: one on which it is listening, or else 80. With
    /// `--balancer lvs`, all TCP ports, separated by commas.
    #[arg(long = "port", value_name = "PORT", value_delimiter = ',', value_parser = clap::value_parser!(u16).range(1..))]
    pub(super) ports: Vec<u16>,
    /// The host's directory with the load balancer's configuration, or `none` to compare no files. Default: the files
    /// that the running load balancer uses.
    #[arg(long, value_name = "DIR")]
    pub(super) config_dir: Option<ConfigDir>,
    /// The URL for the load balancer's health check. It must not depend on a backend. Default: a request that the
    /// load balancer answers itself. With `--balancer lvs`, the URL's path is requested from each real server.
    #[arg(long, value_name = "URL")]
    pub(super) health_url: Option<String>,
    /// With `--balancer lvs`, the real servers, each as IP or IP:PORT.
    #[arg(long, value_name = "SERVER,...", value_delimiter = ',', value_parser = values::real_server)]
    pub(super) real_servers: Vec<String>,
    /// With `--balancer lvs` on EC2, the real servers' route tables. Their default route will point to the master, and
    /// the servers see the clients' addresses. Default: full NAT, which needs no route, and supports only IPv4.
    #[arg(long, value_name = "rtb-ID,...", value_delimiter = ',', value_parser = values::route_table)]
    pub(super) route_tables: Vec<String>,
    /// With `--route-tables`, the VPC's subnets that have clients. Their routes will also point to the master.
    #[arg(long, value_name = "CIDR,...", value_delimiter = ',', value_parser = values::subnet)]
    pub(super) client_subnets: Vec<String>,
    /// Serve the metrics and the status page on each node's address, port 7401, instead of only on localhost. They
    /// require no login.
    #[arg(long)]
    pub(super) expose_metrics: bool,
    /// The cluster's name.
    #[arg(long, value_name = "NAME", default_value = "web")]
    pub(super) cluster: String,
    /// The AWS region, if the cluster uses AWS. Default on a node: the region in instance metadata.
    #[arg(long)]
    pub(super) region: Option<String>,
    /// Use this API instead of AWS, for both EC2 and the arbiter: LocalStack, MinIO or `vipward simulated-cloud`.
    #[arg(long, value_name = "URL")]
    pub(super) endpoint_url: Option<String>,
    #[arg(skip)]
    pub(super) live_vip: Option<LiveVip>,
}

impl ClusterArgs {
    /// The required options that have no value.
    pub(super) fn missing(&self) -> Vec<&'static str> {
        let options = [
            (self.nodes.is_empty(), "--nodes"),
            (self.lacks_tiebreaker(), "--witness or --arbiter"),
            (self.vips.is_empty(), "--vip"),
            (self.lacks_region(), "--region"),
            (self.lacks_real_servers(), "--real-servers"),
            (self.lacks_route_tables(), "--route-tables"),
        ];
        options.into_iter().filter_map(|(is_missing, name)| is_missing.then_some(name)).collect()
    }

    fn has_ec2_vip(&self) -> bool {
        self.vips.iter().any(Vip::is_ec2)
    }

    pub(super) fn lacks_tiebreaker(&self) -> bool {
        self.nodes.len() < 3 && self.witness.is_none() && self.arbiter.is_none()
    }

    pub(super) fn lacks_region(&self) -> bool {
        let uses_aws = self.has_ec2_vip()
            || !self.instances().is_empty()
            || (self.arbiter.is_some() && self.endpoint_url.is_none());
        uses_aws && self.region.is_none()
    }

    /// Uses the region of this machine, if one is needed.
    pub(super) fn assume_region(&mut self, host: &HostFacts) {
        if self.lacks_region() {
            self.region = host.instance.as_ref().and_then(|instance| instance.region.clone());
        }
    }

    /// The main port, if `init` will examine the load balancer on this machine, and thereby find all of its ports.
    pub(super) fn discovered_port(&self, host: &HostFacts) -> Option<u16> {
        let is_load_balancer = self.nodes.iter().any(|node| host.is_this_machine(&node.host));
        let is_running = self.balancer.is_none() || self.balancer == host.balancer;
        host.port.filter(|_| is_load_balancer && is_running)
    }

    pub(super) fn lacks_real_servers(&self) -> bool {
        self.balancer == Some(Balancer::Lvs) && self.real_servers.is_empty()
    }

    /// Full NAT, which needs no return routes, does not support IPv6.
    pub(super) fn lacks_route_tables(&self) -> bool {
        self.is_lvs_on_ec2() && self.route_tables.is_empty() && self.vips.iter().any(Vip::is_ipv6)
    }

    pub(super) fn is_lvs_on_ec2(&self) -> bool {
        self.balancer == Some(Balancer::Lvs) && self.has_ec2_vip()
    }

    /// Clients of a private VIP are usually in the VPC, whose local route overrides the default route.
    pub(super) fn lacks_client_subnets(&self) -> bool {
        let is_private = self.vips.iter().any(|vip| vip.local_ip().is_some());
        !self.route_tables.is_empty() && is_private && self.client_subnets.is_empty()
    }

    pub(super) fn instances(&self) -> Vec<String> {
        let id = |node: &NodeArg| match &node.host {
            Host::Instance(id) => Some(id.clone()),
            Host::Address(_) => None,
        };
        self.nodes.iter().chain(&self.witness).filter_map(id).collect()
    }

    /// Whether `seamless` would cover any VIP.
    pub(super) fn can_bridge(&self) -> bool {
        self.balancer != Some(Balancer::Lvs) && self.vips.iter().any(Vip::can_be_bridged)
    }

    pub(super) fn vips_by_group(&self) -> impl Iterator<Item = &[Vip]> {
        self.vips.chunk_by(|_, _| !self.active_active)
    }

    /// The URL of a group's probe, if the address of one of its `vips` is known and the port is a usual one for HTTP.
    pub(super) fn default_probe(&self, vips: &[Vip]) -> Option<HttpTarget> {
        let address = |vip: &Vip| {
            let live = self.live_vip.as_ref();
            let live = live.filter(|live| vip.allocation_id() == Some(&live.allocation_id));
            vip.local_ip().or(live.map(|live| live.ip.into()))
        };
        self.service_url(vips.iter().find_map(address)?)
    }

    pub(super) fn has_default_probes(&self) -> bool {
        self.vips_by_group().all(|vips| self.default_probe(vips).is_some())
    }

    pub(super) fn service_url(&self, ip: IpAddr) -> Option<HttpTarget> {
        let port = self.ports.first().copied().unwrap_or(DEFAULT_PORT);
        let scheme = match port {
            80 | 8080 => "http",
            443 | 8443 => "https",
            _ => return None,
        };
        format!("{scheme}://{}/", SocketAddr::new(ip, port)).parse().ok()
    }

    /// The load balancers and then the witness, each with its name.
    pub(super) fn named_nodes(&self) -> impl Iterator<Item = (String, &Host)> {
        let balancers = self.nodes.iter().zip(('a'..='z').map(|letter| format!("lb-{letter}")));
        let all = balancers.chain(self.witness.iter().map(|it| (it, "witness".to_owned())));
        all.map(|(node, default)| (node.name.clone().unwrap_or(default), &node.host))
    }

    /// Checks the options that have a value so far against each other.
    pub(super) fn validate(&self) -> Result<(), String> {
        if self.nodes.len() == 1 || self.nodes.len() > MAX_NODES {
            return Err(format!("specify 2 to {MAX_NODES} load balancers, separated by commas"));
        }
        if let Some(name) = duplicate(self.named_nodes().map(|(name, _)| name)) {
            return Err(format!("two nodes are named {name:?}; give each node its own name"));
        }

        let ips = self.named_nodes().filter_map(|(_, host)| match host {
            Host::Address(link) => Some(link.ip()),
            Host::Instance(_) => None,
        });
        self.require_distinct_addresses(ips)?;
        let allocations = self.vips.iter().filter_map(Vip::allocation_id).map(str::to_owned);
        if let Some(id) = duplicate(allocations.chain(self.instances())) {
            return Err(format!("{id} is listed twice"));
        }

        let region = self.region.as_ref().filter(|_| self.endpoint_url.is_none());
        if let Some(region) = region.filter(|it| !vipward_config::is_region(it)) {
            return Err(format!(
                "{region:?} is not an AWS region, such as eu-west-1; for a zone, omit the last letter"
            ));
        }

        groups::validate(self)?;
        self.validate_vips()
    }

    /// Checks that the nodes' own addresses and those of the VIPs are all different.
    pub(super) fn require_distinct_addresses(
        &self,
        nodes: impl Iterator<Item = IpAddr>,
    ) -> Result<(), String> {
        let bound = self.vips.iter().flat_map(Vip::private_ips).copied().map(IpAddr::V4);
        match duplicate(nodes.chain(self.vips.iter().filter_map(Vip::local_ip)).chain(bound)) {
            Some(ip) => Err(format!(
                "{ip} is used twice; each node needs its own machine, and each VIP an unused address"
            )),
            None => Ok(()),
        }
    }

    fn validate_vips(&self) -> Result<(), String> {
        let vips = || self.vips.iter();
        let is_incomplete = |vip: &Vip| ![0, self.nodes.len()].contains(&vip.private_ips().len());

        let problem = if self.has_ec2_vip() && !vips().all(Vip::is_ec2) {
            "init cannot combine announced VIPs and cloud VIPs; add a separate group to vipward.toml later"
        } else if !self.nodes.is_empty() && vips().any(is_incomplete) {
            "an Elastic IP takes one private address for each load balancer, in the same order"
        } else if vips().filter(|it| it.uses_primary_address()).count() > 1 {
            "each further Elastic IP needs a private address on each load balancer: elastic-ip=eipalloc-ID,IP,IP"
        } else if self.balancer != Some(Balancer::Lvs) {
            return Ok(());
        } else if vips().any(Vip::is_range) {
            "with LVS, a route's destination must be a single address"
        } else if vips().any(Vip::uses_primary_address)
            && vips().any(|vip| !vip.private_ips().is_empty())
        {
            "with LVS, several Elastic IPs must all have private addresses: elastic-ip=eipalloc-ID,IP,IP"
        } else if vips().any(Vip::is_ipv6) && !vips().all(Vip::is_ipv6) {
            "with LVS, all VIPs must have the address family of the real servers"
        } else {
            return Ok(());
        };
        Err(problem.to_owned())
    }
}

pub(super) fn duplicate<T: Clone + Ord>(mut values: impl Iterator<Item = T>) -> Option<T> {
    let mut seen = BTreeSet::new();
    values.find(|it| !seen.insert(it.clone()))
}
