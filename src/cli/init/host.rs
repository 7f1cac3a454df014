//! What `vipward init` finds on the machine where it runs.

use std::net::Ipv4Addr;
use std::path::Path;

use vipward_aws::ec2;
use vipward_config::Address;
use vipward_discovery::{Discovery, Proxy};

use super::install::Target;
use super::values::Balancer;
use crate::cli::block_on;
use crate::daemon::NodeIdentity;
use crate::site::{Ports, fit};

/// The facts that determine the dialogue's defaults and the warnings. Empty if the machine is not a node, and
/// runs no load balancer.
#[derive(Debug, Default)]
pub(super) struct HostFacts {
    /// The load balancer that is running.
    pub(super) balancer: Option<Balancer>,
    /// Whether nginx and HAProxy both accept clients.
    pub(super) has_two_programs: bool,
    /// The main TCP port of that load balancer.
    pub(super) port: Option<u16>,
    /// The public IP of the primary private address. It comes from instance metadata, because the node has no IAM
    /// permissions yet.
    pub(super) public_ip: Option<String>,
}

impl HostFacts {
    pub(super) fn read(target: &Target, has_dialogue: bool) -> Self {
        if !target.is_node() && !has_dialogue {
            return Self::default();
        }

        let (mut found, any) = (Discovery::run(), [Ipv4Addr::UNSPECIFIED.into()]);
        fit::trace_published_ports(&mut found, None);
        let running = fit::choose(&found, None, None, &any);
        if !target.is_node() && running.is_none() {
            return Self::default();
        }

        let has_two_programs =
            running.is_some_and(|first| fit::second_program(&found, first, &any).is_some());

        let ports = running.into_iter().flat_map(|it| Ports::of(&it.listeners, &any).tcp);
        let port = ports.min_by_key(|it| ![80, 443].contains(it));
        let balancer = running.map(|it| match it.proxy {
            Proxy::Nginx => Balancer::Nginx,
            Proxy::Haproxy => Balancer::Haproxy,
        });

        let public_ip = block_on(ec2::primary_public_ip()).ok().flatten();
        Self { balancer, has_two_programs, port, public_ip }
    }

    /// What would keep this node from serving as configured, with the fix.
    pub(super) fn warnings(&self, NodeIdentity { config, name, me }: &NodeIdentity) -> Vec<String> {
        let groups = || config.groups.iter().filter(|it| it.includes(*me));
        let mut warnings = Vec::new();

        let uses_primary = |vip: &&Address| matches!(vip, Address::ElasticIp { private_ip, .. } if !private_ip.contains_key(name));
        let vip = groups().flat_map(|it| &it.addresses).find(uses_primary);
        if let Some((vip, public_ip)) = vip.zip(self.public_ip.as_ref()) {
            warnings.push(format!(
                "the Elastic IP {} would displace this node's public IP {public_ip}, unless they are the same; the \
                 first claim waits if the node depends on that IP. Assign a secondary private address to each load \
                 balancer, and set it as the VIP's private_ip on every node (docs/addresses.md, Keeping a node's own \
                 public IP)",
                vip.name()
            ));
        }

        let has_nft =
            ["/usr/sbin", "/sbin", "/usr/bin"].iter().any(|it| Path::new(it).join("nft").exists());
        if groups().any(|it| it.seamless.is_some()) && !has_nft {
            warnings
                .push("seamless requires the program nft; install the package nftables".to_owned());
        }
        warnings
    }
}
