//! Derives a node's settings for the cloud providers and the storage arbiter.

use std::net::{IpAddr, SocketAddr};

use vipward_aws::arbiter;
use vipward_aws::ec2;
use vipward_cloud::command;
use vipward_config::{self as config, Address, Config, Destination};
use vipward_core::{AddressId, NodeId};
use vipward_sys::redaction::public_url;

use super::listed;
use crate::daemon::cloud::providers;

pub(super) fn cluster(config: &Config, me: NodeId) -> ec2::Cluster {
    let services = config.lvs_of(me).into_iter().flat_map(|lvs| &lvs.services);
    let mut servers = services.flat_map(|it| &it.servers);

    ec2::Cluster {
        me: Some(me),
        routes_directly: servers.any(|it| it.forward == config::LvsForward::Direct),
        nodes: config
            .nodes
            .iter()
            .map(|node| ec2::NodeIds {
                name: node.name.clone(),
                may_hold: !node.witness && !node.gone,
                // A removed node's instance may now belong to a different node.
                instance_id: node.instance_id.clone().filter(|_| !node.gone),
                network_interface_id: node.network_interface_id.clone().filter(|_| !node.gone),
                links: listed(node).iter().map(SocketAddr::ip).collect(),
                bound_ips: bound_ips(config, node),
            })
            .collect(),
        groups: config
            .groups
            .iter()
            .map(|group| ec2::GroupAddresses {
                name: group.name.clone(),
                eligible: group.includes(me),
                addresses: (0..=u8::MAX)
                    .map(AddressId)
                    .zip(&group.addresses)
                    .map(|(id, address)| match address {
                        _ if group.removed.contains(&id) => {
                            ec2::AddressIds::Unmanaged(address.name())
                        }
                        Address::ElasticIp { allocation_id, private_ip } => {
                            ec2::AddressIds::ElasticIp {
                                allocation_id: allocation_id.clone(),
                                private_ip: config
                                    .nodes
                                    .get(me.index())
                                    .and_then(|node| private_ip.get(&node.name))
                                    .map(ToString::to_string),
                            }
                        }
                        Address::SecondaryIp { ip, .. } => ec2::AddressIds::SecondaryIp { ip: *ip },
                        Address::Route { destination, route_table, .. } => {
                            ec2::AddressIds::Route(ec2::RouteIds {
                                route_table: route_table.clone(),
                                destination: match destination {
                                    Destination::Prefix(prefix) => {
                                        ec2::Destination::Prefix(*prefix)
                                    }
                                    Destination::PrefixList(id) => {
                                        ec2::Destination::PrefixList(id.clone())
                                    }
                                },
                            })
                        }
                        Address::Command { .. } | Address::Announced { .. } => {
                            ec2::AddressIds::Unmanaged(address.name())
                        }
                    })
                    .collect(),
            })
            .collect(),
    }
}

/// Returns the private addresses of `node` to which Elastic IPs are bound.
fn bound_ips(config: &Config, node: &config::Node) -> Vec<IpAddr> {
    let addresses = config.groups.iter().flat_map(config::Group::current_addresses);
    let bound = addresses.filter(|_| !node.gone).filter_map(|(_, address)| {
        let Address::ElasticIp { private_ip, .. } = address else { return None };
        private_ip.get(&node.name).copied()
    });
    bound.map(IpAddr::V4).collect()
}

pub(crate) fn cloud(config: &Config, me: NodeId) -> providers::Settings {
    let alibaba = super::alibaba::settings(config, me);
    providers::Settings { ec2: ec2(config, me), alibaba, programs: programs(config, me) }
}

/// Returns the settings for addresses that external programs move.
fn programs(config: &Config, me: NodeId) -> command::Settings {
    let node = |node: &config::Node| command::NodeIds {
        name: node.name.clone(),
        // A removed node's ID may now belong to a different node.
        cloud_id: node.cloud_id.clone().filter(|_| !node.gone),
    };

    let address = |address: &Address| match address {
        Address::Command { id, program, fencing, marked, reassigns, .. } => {
            Some(command::Address {
                id: id.clone(),
                program: program.clone(),
                fencing: *fencing,
                marked: *marked,
                reassigns: *reassigns,
            })
        }
        Address::ElasticIp { .. }
        | Address::SecondaryIp { .. }
        | Address::Route { .. }
        | Address::Announced { .. } => None,
    };

    let group = |group: &config::Group| command::Group {
        name: group.name.clone(),
        eligible: group.includes(me),
        addresses: (0..=u8::MAX)
            .map(AddressId)
            .zip(&group.addresses)
            .map(|(id, entry)| address(entry).filter(|_| !group.removed.contains(&id)))
            .collect(),
    };

    command::Settings {
        me,
        nodes: config.nodes.iter().map(node).collect(),
        groups: config.groups.iter().map(group).collect(),
        call_timeout: config.cloud.call_timeout,
        move_timeout: config.cloud.move_timeout,
    }
}

/// Returns the EC2 settings, or `None` if neither an address nor the arbiter is in AWS. With any arbiter, an EC2
/// instance keeps the provider for its region, credentials and notices.
/// Removed addresses count, so that removing one neither starts nor abandons a client.
fn ec2(config: &Config, me: NodeId) -> Option<ec2::Settings> {
    let provider = match config.cloud.provider {
        config::Provider::Aws { .. } => ec2::Provider::Aws,
        config::Provider::Simulated { .. } => ec2::Provider::Simulated,
        config::Provider::Alibaba { .. } => return None,
    };

    let mut addresses = config.groups.iter().flat_map(|group| &group.addresses).peekable();
    let elsewhere =
        |address: &Address| matches!(address, Address::Announced { .. } | Address::Command { .. });
    let may_omit = match &config.arbiter {
        Some(it) => {
            matches!(config.cloud.provider, config::Provider::Aws { .. })
                && it.endpoint_url.as_deref().is_some_and(arbiter::is_outside_aws)
                && !ec2::has_metadata()
        }
        None => addresses.peek().is_some(),
    };
    if may_omit && addresses.all(elsewhere) {
        return None;
    }

    Some(ec2::Settings {
        provider,
        region: config.cloud.region.clone(),
        endpoint_url: config.cloud.endpoint_url().map(public_url),
        call_timeout: config.cloud.call_timeout,
        keep_warm_interval: ec2::KEEP_WARM_INTERVAL,
        cluster: cluster(config, me),
    })
}

/// Returns the settings of the storage arbiter, if one is configured.
pub(crate) fn arbiter(config: &Config, node: &str) -> Option<arbiter::Settings> {
    let arbiter = config.arbiter.as_ref()?;
    Some(arbiter::Settings {
        location: match &arbiter.store {
            config::ArbiterStore::S3 { bucket } => {
                arbiter::StoreLocation::S3 { bucket: bucket.clone() }
            }
            config::ArbiterStore::DynamoDb { table } => {
                arbiter::StoreLocation::DynamoDb { table: table.clone() }
            }
        },
        // The SDK uses neither the credentials nor the query, but its errors quote them.
        endpoint_url: arbiter.endpoint_url.as_deref().map(public_url),
        // On Alibaba Cloud, the store is elsewhere, so `cloud.region` is not its region.
        region: config.cloud.region.clone().filter(|_| !config.cloud.is_alibaba()),
        environment_key_only: config.cloud.is_alibaba(),
        prefix: arbiter.prefix.clone(),
        request_timeout: config.cloud.call_timeout,
        keep_warm_interval: arbiter::KEEP_WARM_INTERVAL,
        names: record_names(config, node),
    })
}

/// Returns the names that identify the arbiter's records.
pub(crate) fn record_names(config: &Config, node: &str) -> arbiter::RecordNames {
    arbiter::RecordNames {
        cluster: config.cluster.clone(),
        node: node.into(),
        groups: super::group_names(config),
    }
}
