//! What a configuration requires outside vipward: open ports, an IAM policy and AWS resources. `init` prints these for
//! a new cluster, and `check` for any file.

mod firewall;
pub(super) mod policy;
pub(super) mod script;
pub(super) mod site_ports;
#[cfg(test)]
mod tests;

use std::path::Path;

use vipward_aws::ec2::PrimaryInterface;
use vipward_config::{self as config, Address, Config, Group, Node};
use vipward_core::NodeId;
use vipward_discovery::Discovery;
use vipward_sys::quoting::shell_word;

use self::script::SiteFacts;
use self::site_ports::Listeners;
use super::{Exit, print, report_run_error};
use crate::site::{self, Ports};

pub(super) const POLICY_FILE: &str = "iam-policy.json";
pub(super) const SCRIPT_FILE: &str = "prepare-aws.sh";

/// A configuration, and what is known about its machines.
pub(super) struct Prerequisites<'a> {
    pub(super) config: &'a Config,
    /// The interfaces that `init` has looked up.
    pub(super) interfaces: &'a [PrimaryInterface],
}

impl Prerequisites<'_> {
    /// The instructions for the cloud, one paragraph each. `script_file` is the path of the script that prepares AWS.
    pub(super) fn cloud_steps(&self, script_file: &Path) -> Vec<String> {
        let mut steps = Vec::from_iter(self.policy().map(|_| {
            format!(
                "Copy {} to AWS CloudShell, and run it there:\n  bash {SCRIPT_FILE}",
                script_file.display()
            )
        }));

        if self.ec2_addresses().any(Address::is_ipv6) {
            let balancer = match self.config.lvs {
                Some(_) => "enable IPv6 forwarding",
                None => "make it listen on [::]",
            };
            steps.push(format!(
                "Give each load balancer an IPv6 address of its own, and {balancer} (docs/addresses.md, IPv6)."
            ));
        }

        if self.config.cloud.is_alibaba() {
            steps.push(
                "Grant the permissions to the load balancers' RAM role (docs/alibaba.md)."
                    .to_owned(),
            );
        }

        steps
    }

    /// The groups whose VIPs the EC2 API could move.
    fn ec2_groups(&self) -> impl Iterator<Item = &Group> {
        self.config.groups.iter().filter(|_| !self.config.cloud.is_alibaba())
    }

    /// The VIPs that the EC2 API moves.
    fn ec2_addresses(&self) -> impl Iterator<Item = &Address> {
        let addresses = self.ec2_groups().flat_map(|it| &it.addresses);
        addresses.filter(|it| !matches!(it, Address::Announced { .. } | Address::Command { .. }))
    }

    /// The nodes that may own a VIP of the selected kind on EC2.
    fn owners(&self, is_selected: fn(&Address) -> bool) -> impl Iterator<Item = &Node> {
        let may_own = move |id| {
            self.ec2_groups().any(|it| it.includes(id) && it.addresses.iter().any(is_selected))
        };
        let nodes = (0..=u8::MAX).map(NodeId).zip(&self.config.nodes);
        nodes.filter(move |(id, _)| may_own(*id)).map(|(_, node)| node)
    }

    /// A node's instance ID and interface ID, as far as they are known.
    fn ids<'a>(&'a self, node: &'a Node) -> (Option<&'a str>, Option<&'a str>) {
        let is_linked =
            |it: &&PrimaryInterface| node.links.iter().any(|link| link.ip() == it.private_ip);
        match self.interfaces.iter().find(is_linked) {
            Some(found) => (Some(&found.instance_id), Some(&found.interface_id)),
            None => (node.instance_id.as_deref(), node.network_interface_id.as_deref()),
        }
    }
}

/// Whether moving the VIP requires permissions on the load balancers' interfaces.
fn is_on_interface(address: &Address) -> bool {
    matches!(address, Address::ElasticIp { .. } | Address::SecondaryIp { .. })
}

/// `vipward check --prerequisites`
pub(super) fn print_steps(path: &Path) -> Exit {
    let config = match config::load(path) {
        Ok(config) => config,
        Err(errors) => return report_run_error(&errors.into()),
    };
    let prerequisites = Prerequisites { config: &config, interfaces: &[] };

    let service = discovered_ports(&config).unwrap_or_default();
    let mut steps = vec![prerequisites.firewall_step(&service)];
    if prerequisites.policy().is_some() {
        let path = shell_word(&path.to_string_lossy());
        let command =
            format!("sudo vipward check --config {path} --prerequisites --script > {SCRIPT_FILE}");
        steps.push(format!("Write the script that prepares AWS:\n  {command}"));
    }
    steps.extend(prerequisites.cloud_steps(Path::new(SCRIPT_FILE)));
    print::out(steps.join("\n\n"))
}

/// `vipward check --prerequisites --script`
pub(super) fn print_script(path: &Path) -> Exit {
    let config = match config::load(path) {
        Ok(config) => config,
        Err(errors) => return report_run_error(&errors.into()),
    };

    let service = discovered_ports(&config).unwrap_or_default();
    let prerequisites = Prerequisites { config: &config, interfaces: &[] };
    let listeners = site::fit::local_node(&config).map(|me| Listeners::discover(&config, me));
    let facts = SiteFacts { listeners: listeners.unwrap_or_default(), ..SiteFacts::default() };
    match prerequisites.script(&service, &facts) {
        Some(script) => print::out(script.trim_end()),
        None => print::failure(
            false,
            "this configuration needs no script, because it uses no AWS service",
            Exit::Failed,
        ),
    }
}

/// `vipward check --iam-policy`
pub(super) fn print_policy(path: &Path) -> Exit {
    let config = match config::load(path) {
        Ok(config) => config,
        Err(errors) => return report_run_error(&errors.into()),
    };
    let Some(document) = (Prerequisites { config: &config, interfaces: &[] }).policy() else {
        return print::failure(
            false,
            "this configuration needs no IAM policy, because it uses no AWS service",
            Exit::Failed,
        );
    };

    if config.cloud.region.is_none() {
        print::err(
            "warning: the policy applies to every commercial region; to restrict it, or in China or GovCloud, set \
             cloud.region",
        );
    }
    print::out(policy::render(&document).trim_end())
}

/// The ports of the running load balancer, if this machine is one of the nodes.
fn discovered_ports(config: &Config) -> Option<Ports> {
    let me = site::fit::local_node(config)?;
    let found = Discovery::run();
    let balancer =
        site::monitored(config, me, &found).filter(|balancer| !balancer.has_own_network())?;

    let destinations = config.groups.iter().flat_map(|it| site::destinations(config, it, me));
    Some(Ports::of(&balancer.listeners, &destinations.collect::<Vec<_>>()))
}
