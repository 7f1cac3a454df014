//! The DNS records of an active-active cluster. They follow from the configuration, so that `--join` can print them too.

use std::net::Ipv4Addr;

use vipward_config::{Address, Config, Group};
use vipward_sys::quoting::shell_word;

use super::groups;

/// The placeholder for the unknown address of an Elastic IP.
const PUBLIC_IP: &str = "PUBLIC_IP";
const TTL_SECONDS: u32 = 10;

/// The instructions, if `config` has the groups that `--active-active` writes. Other groups may be separate services.
pub(super) fn step(config: &Config) -> Option<String> {
    let is_generated = |(index, group): (usize, &Group)| {
        group.preempt && group.name == groups::numbered_name(index)
    };
    if config.groups.len() < 2 || !config.groups.iter().enumerate().all(is_generated) {
        return None;
    }

    let mut lines =
        vec!["Publish all VIPs under your service's DNS name (docs/zones.md):".to_owned()];
    for group in &config.groups {
        lines.push(record(config, group)?);
    }
    lines.extend(lookup(config));

    lines.push("Each load balancer must be able to carry the whole load.".to_owned());
    if addresses(config).any(|it| matches!(it, Address::SecondaryIp { .. })) {
        lines.push("A secondary IP cannot leave its subnet, so this cluster does not survive the loss of its zone.".to_owned());
    }
    Some(lines.join("\n"))
}

fn addresses(config: &Config) -> impl Iterator<Item = &Address> {
    config.groups.iter().flat_map(|it| &it.addresses)
}

/// The line of a zone file for a group's VIP.
fn record(config: &Config, group: &Group) -> Option<String> {
    let address = group.addresses.first()?;
    let kind = if address.is_ipv6() { "AAAA" } else { "A" };
    let (value, allocation) = if let Address::ElasticIp { allocation_id, .. } = address {
        let value = probed_public_ip(group).map_or(PUBLIC_IP.to_owned(), |it| it.to_string());
        (value, format!("{allocation_id}, "))
    } else {
        (address.ip()?.to_string(), String::new())
    };

    let ranked = config.nodes.iter().zip(&group.priorities);
    let (preferred, _) = ranked.max_by_key(|(_, priority)| **priority)?;
    Some(format!(
        "  NAME {TTL_SECONDS} IN {kind} {value}  ; {allocation}group {}, normally on {}",
        group.name, preferred.name
    ))
}

/// The configuration contains the address of an Elastic IP only in the probe's URL.
fn probed_public_ip(group: &Group) -> Option<Ipv4Addr> {
    let ip: Ipv4Addr = group.probe.as_ref()?.target.host()?.parse().ok()?;
    (!ip.is_private() && !ip.is_loopback()).then_some(ip)
}

/// The command that lists the Elastic IPs. `init` may have no credentials with which to read them.
fn lookup(config: &Config) -> Option<String> {
    let allocation = |address: &Address| {
        let Address::ElasticIp { allocation_id, .. } = address else { return None };
        Some(shell_word(allocation_id))
    };
    let allocations: Vec<String> = addresses(config).filter_map(allocation).collect();
    if allocations.is_empty() {
        return None;
    }

    let purpose = match config.groups.iter().find_map(probed_public_ip) {
        Some(_) => {
            "The public IPs come from the probes' URLs. Confirm that each belongs to the allocation ID beside it"
        }
        None => "Look up the public IPs",
    };
    let region = config.cloud.region.as_ref().map(|it| format!(" --region {}", shell_word(it)));
    Some(format!(
        "{purpose}:\n  aws ec2 describe-addresses{} --allocation-ids {} --output text \
         --query 'Addresses[].[PublicIp,AllocationId]'",
        region.unwrap_or_default(),
        allocations.join(" ")
    ))
}
