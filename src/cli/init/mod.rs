//! `vipward init`: creates the files of a new cluster on its first node, and installs them on the others.
//!
//! ```text
//!  options, questions ──> plan ──> configuration, key ──> install
//!                          └─> policy       └─> token ──> install, on each other node
//! ```

mod configuration;
mod consistency;
mod files;
mod install;
mod next_steps;
mod plan;
mod policy;
mod questions;
mod system;
#[cfg(test)]
mod tests;
mod token;
mod values;

use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};

use vipward_aws::ec2::{self, PrimaryInterface};
use vipward_transport::Keys;

use self::install::{CONFIG_FILE, KEY_FILE, POLICY_FILE, SYSTEM_DIRECTORY, Target};
use self::plan::Plan;
use self::token::Token;
use self::values::{Arbiter, Balancer, Host, NodeArg, Vip};
use super::{Exit, block_on, print};
use crate::daemon::NodeIdentity;

#[derive(Debug, clap::Args)]
pub(super) struct InitArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Install the configuration and key of a join token, which is read from stdin.
    #[arg(long, conflicts_with = "ClusterArgs")]
    join: bool,
    /// Print the join token of the existing configuration. It contains the cluster key.
    #[arg(long, conflicts_with_all = ["ClusterArgs", "join", "start"])]
    print_token: bool,
    /// Also enable and start the systemd service. On an LVS director, first apply the kernel settings.
    #[arg(long, conflicts_with = "dir")]
    start: bool,
    /// Use this directory for all files, instead of configuring this machine as a node.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
struct ClusterArgs {
    /// The load balancers, highest priority first: IP addresses or EC2 instance IDs, each with an optional `NAME=`.
    #[arg(long, value_name = "NODE,...", value_delimiter = ',')]
    nodes: Vec<NodeArg>,
    /// The witness. Two load balancers require a witness or an arbiter.
    #[arg(long, value_name = "NODE")]
    witness: Option<NodeArg>,
    /// The arbiter: `s3=BUCKET` or `dynamodb=TABLE`.
    #[arg(long, value_name = "KIND=NAME", conflicts_with = "witness")]
    arbiter: Option<Arbiter>,
    /// The VIP: `announced=IP`, `elastic-ip=eipalloc-ID`, `secondary-ip=IP` or `route=IP,rtb-ID,...`.
    #[arg(long, value_name = "KIND=VALUE")]
    vip: Option<Vip>,
    /// The load balancer software. Default: nginx.
    #[arg(long, value_name = "SOFTWARE")]
    balancer: Option<Balancer>,
    /// The load balancer's TCP port.
    #[arg(long, default_value_t = 80, value_parser = clap::value_parser!(u16).range(1..))]
    port: u16,
    /// Check this URL instead of the port, which also detects a hung load balancer. It must not depend on a backend.
    /// With `--balancer lvs`, its path is requested from each real server.
    #[arg(long, value_name = "URL")]
    health_url: Option<String>,
    /// With `--balancer lvs`, the real servers, each as IP or IP:PORT.
    #[arg(long, value_name = "SERVER,...", value_delimiter = ',', value_parser = values::real_server)]
    real_servers: Vec<String>,
    /// With `--balancer lvs` on EC2, the real servers' route tables. Their default route will point to the master.
    #[arg(long, value_name = "rtb-ID,...", value_delimiter = ',')]
    route_tables: Vec<String>,
    /// With `--route-tables`, the VPC's subnets that have clients. Their routes will also point to the master.
    #[arg(long, value_name = "CIDR,...", value_delimiter = ',', value_parser = values::subnet)]
    client_subnets: Vec<String>,
    /// The cluster's name.
    #[arg(long, value_name = "NAME", default_value = "web")]
    cluster: String,
    /// The AWS region. Required if the cluster uses AWS.
    #[arg(long)]
    region: Option<String>,
    /// Use this API instead of AWS, for both EC2 and the arbiter: LocalStack, MinIO or `vipward simulated-cloud`.
    #[arg(long, value_name = "URL")]
    endpoint_url: Option<String>,
}

impl ClusterArgs {
    /// The required options that have no value.
    fn missing(&self) -> Vec<&'static str> {
        let options = [
            (self.nodes.is_empty(), "--nodes"),
            (self.lacks_tiebreaker(), "--witness or --arbiter"),
            (self.vip.is_none(), "--vip"),
            (self.lacks_region(), "--region"),
            (self.lacks_real_servers(), "--real-servers"),
            (self.needs_route_tables() && self.route_tables.is_empty(), "--route-tables"),
        ];
        options.into_iter().filter_map(|(is_missing, name)| is_missing.then_some(name)).collect()
    }

    fn lacks_tiebreaker(&self) -> bool {
        self.nodes.len() < 3 && self.witness.is_none() && self.arbiter.is_none()
    }

    fn lacks_region(&self) -> bool {
        let uses_aws = self.vip.as_ref().is_some_and(Vip::is_ec2)
            || !self.instances().is_empty()
            || (self.arbiter.is_some() && self.endpoint_url.is_none());
        uses_aws && self.region.is_none()
    }

    fn lacks_real_servers(&self) -> bool {
        self.balancer == Some(Balancer::Lvs) && self.real_servers.is_empty()
    }

    /// With NAT, the real servers' replies must pass through the master, so their route moves with the VIP.
    fn needs_route_tables(&self) -> bool {
        self.balancer == Some(Balancer::Lvs) && self.vip.as_ref().is_some_and(Vip::is_ec2)
    }

    /// Clients of a private VIP are usually in the VPC, whose local route overrides the default route.
    fn lacks_client_subnets(&self) -> bool {
        let is_private = self.vip.as_ref().is_some_and(|vip| vip.local_ip().is_some());
        self.needs_route_tables() && is_private && self.client_subnets.is_empty()
    }

    fn instances(&self) -> Vec<String> {
        let id = |node: &NodeArg| match &node.host {
            Host::Instance(id) => Some(id.clone()),
            Host::Address(_) => None,
        };
        self.nodes.iter().chain(&self.witness).filter_map(id).collect()
    }
}

/// Why the command failed. Each line of the message is one error.
enum Failure {
    Usage(String),
    Failed(String),
}

pub(super) fn init(args: InitArgs) -> Exit {
    let outcome = if args.print_token {
        print_token(args.dir.as_deref().unwrap_or(Path::new(SYSTEM_DIRECTORY)))
    } else if args.join {
        join(args)
    } else {
        create(args)
    };
    outcome.unwrap_or_else(|failure| {
        let (message, exit) = match failure {
            Failure::Usage(message) => (message, Exit::Usage),
            Failure::Failed(message) => (message, Exit::Failed),
        };
        for line in message.lines() {
            print::err(format_args!("error: {line}"));
        }
        exit
    })
}

fn create(InitArgs { mut cluster, start, dir, .. }: InitArgs) -> Result<Exit, Failure> {
    let is_interactive = io::stdin().is_terminal() && io::stderr().is_terminal();
    let missing = cluster.missing();
    if !is_interactive && !missing.is_empty() {
        let missing = missing.join(", ");
        return Err(Failure::Usage(format!(
            "missing options: {missing}; see `vipward init --help`"
        )));
    }
    let target = Target::new(dir.clone())?;
    for file in [CONFIG_FILE, KEY_FILE] {
        files::require_absent(&target.path(file)).map_err(Failure::Failed)?;
    }
    questions::complete(&mut cluster, &mut io::stdin().lock(), &mut io::stderr())
        .map_err(Failure::Usage)?;
    if cluster.lacks_client_subnets() {
        print::err(
            "warning: without --client-subnets, clients inside the VPC are not served, because the real servers' \
             replies to them bypass the director (docs/lvs.md, NAT)",
        );
    }
    let interfaces = look_up(&cluster)?;
    let mut plan = Plan::new(cluster, &interfaces).map_err(Failure::Usage)?;
    let key = Keys::generate()
        .map_err(|error| Failure::Failed(format!("cannot generate random numbers: {error}")))?;
    let mut token = Token { configuration: configuration::render(&plan), key: format!("{key}\n") };
    consistency::adapt(&mut plan, &mut token, &target)?;
    let policy = policy::document(&plan).map(|document| format!("{document:#}\n"));
    let policy_path = policy.is_some().then(|| target.path(POLICY_FILE));
    let me = target.install(&token, policy)?;

    let mut steps = next_steps::preparations(&plan, policy_path.as_deref());
    // Redirected output often ends in a log, which must not contain the key.
    let shown = io::stdout().is_terminal().then(|| token.encode());
    let name = me.as_ref().map(|it| it.name.as_str());
    steps.push(next_steps::join(&plan, name, dir.as_deref(), shown.as_deref()));
    finish(steps, me.as_ref(), start)
}

fn join(InitArgs { start, dir, .. }: InitArgs) -> Result<Exit, Failure> {
    let target = Target::new(dir)?;
    let token = Token::from_stdin().map_err(Failure::Usage)?;
    let me = target.install(&token, None)?;
    finish(Vec::new(), me.as_ref(), start)
}

/// Prints the next steps, which remain valid if the service then fails to start.
fn finish(mut steps: Vec<String>, me: Option<&NodeIdentity>, start: bool) -> Result<Exit, Failure> {
    let commands = me.map(|it| system::start_commands(&it.config, it.me)).unwrap_or_default();
    steps.extend(me.map(|it| next_steps::on_this_node(&it.name, &commands, start)));
    let printed = print::out(format_args!("\n{}", steps.join("\n\n")));
    if start {
        system::run(&commands)?;
    }
    Ok(printed)
}

fn print_token(directory: &Path) -> Result<Exit, Failure> {
    let read = |file: &str| {
        let path = directory.join(file);
        vipward_sys::file::read_to_string(&path).map_err(|error| {
            Failure::Failed(format!(
                "cannot read {}: {error}; run this command with sudo on a configured node",
                path.display()
            ))
        })
    };
    let token = Token { configuration: read(CONFIG_FILE)?, key: read(KEY_FILE)? };
    install::validate(&token).map_err(Failure::Usage)?;
    Ok(print::out(token.encode()))
}

/// Looks up the nodes that are specified by instance ID. Without such nodes, AWS is not contacted.
fn look_up(cluster: &ClusterArgs) -> Result<Vec<PrimaryInterface>, Failure> {
    let instances = cluster.instances();
    let Some(region) = cluster.region.as_deref().filter(|_| !instances.is_empty()) else {
        return Ok(Vec::new());
    };
    let lookup = ec2::primary_interfaces(region, cluster.endpoint_url.as_deref(), instances);
    block_on(lookup).unwrap_or_else(|error| Err(error.to_string())).map_err(|why| {
        Failure::Failed(format!(
            "cannot look up the instances: {why}; use credentials that allow \
             ec2:DescribeNetworkInterfaces, or specify IP addresses, which need no credentials"
        ))
    })
}
