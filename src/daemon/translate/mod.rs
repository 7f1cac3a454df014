//! Derives one node's settings from the cluster's configuration: those of the core, the links, the providers, the state
//! file, the journal and telemetry. The subsystems that read the configuration themselves have no entry here.

mod alibaba;
mod cloud;

use std::net::SocketAddr;
use std::time::Duration;

pub(crate) use cloud::{arbiter, cloud, record_names};
use tokio::sync::watch;
use vipward_admin::journal;
use vipward_admin::names::{AddressNames, GroupNames, Names, NodeNames};
use vipward_admin::telemetry;
use vipward_config::{self as config, Address, Config};
use vipward_core::{AddressId, BootId, NodeId};
use vipward_host::state;
use vipward_sys::redaction::command_name;
use vipward_transport as transport;

/// The version of the protocol between nodes. Nodes that are one minor version apart are compatible.
const PROTOCOL_VERSION: (u16, u16) = (1, 2);

/// Returns a node's link addresses, or none if the node has been removed from the configuration.
fn listed(node: &config::Node) -> &[SocketAddr] {
    if node.gone { &[] } else { &node.links }
}

/// Returns the display names of the nodes, groups, addresses and checks.
pub(crate) fn names(config: &Config, me: NodeId, boot: BootId) -> Names {
    Names {
        cluster: config.cluster.clone(),
        version: crate::VERSION.into(),
        me,
        boot,
        nodes: config
            .nodes
            .iter()
            .map(|node| NodeNames {
                name: node.name.clone(),
                witness: node.witness,
                links: listed(node).iter().map(ToString::to_string).collect(),
            })
            .collect(),
        groups: config
            .groups
            .iter()
            .map(|group| GroupNames {
                name: group.name.clone(),
                addresses: (0..=u8::MAX)
                    .map(AddressId)
                    .zip(&group.addresses)
                    .map(|(id, address)| address_names(address, group.removed.contains(&id)))
                    .collect(),
            })
            .collect(),
        checks: config.checks_of(me).map(|check| check.name.clone()).collect(),
        check_targets: config.checks_of(me).map(|check| check_target(&check.kind)).collect(),
    }
}

fn address_names(address: &Address, removed: bool) -> AddressNames {
    let kind = match address {
        Address::ElasticIp { .. } => "elastic-ip",
        Address::SecondaryIp { .. } => "secondary-ip",
        Address::Route { .. } => "route",
        Address::Announced { .. } => "announced",
        Address::Command { .. } => "command",
    };
    AddressNames { kind, id: address.name(), removed }
}

/// Describes what a check tests. The status is public, so queries and arguments, which may be secret, are omitted.
fn check_target(kind: &vipward_config::CheckKind) -> String {
    use vipward_config::CheckKind;
    match kind {
        CheckKind::Http { url, .. } => url.to_string(),
        CheckKind::Tcp { addr } => format!("tcp {addr}"),
        CheckKind::Command { argv, .. } => {
            format!("command {}", command_name(argv))
        }
        CheckKind::Process { name } => format!("process {name}"),
        CheckKind::Interface { name } => format!("interface {name}"),
        CheckKind::AcceptQueue { ports } => format!("accept_queue {ports:?}"),
        CheckKind::Unit { name } => format!("unit {name}"),
    }
}

/// Returns the timeouts for requests to peers.
pub(crate) fn timeouts(config: &Config) -> transport::Timeouts {
    let interval = config.timing.heartbeat_interval();
    // A slow response must not time out while it could still renew the lease.
    let heartbeat = config.timing.lease().max(Duration::from_millis(100));
    transport::Timeouts {
        interval,
        heartbeat,
        vote: heartbeat.max(interval * 3),
        operator: config.cloud.call_timeout + config.longest_claim() + config.timing.lease() * 6,
    }
}

pub(crate) fn links(
    config: &Config,
    me: NodeId,
    boot: BootId,
    keys: transport::Keys,
    listen: &[SocketAddr],
) -> transport::Settings {
    let own = config.nodes.get(me.index()).map_or(&[][..], config::Node::bind_addresses);
    let listen = if listen.is_empty() { own } else { listen };
    let links = |node: &config::Node| transport::NodeLinks {
        name: node.name.clone(),
        links: listed(node).to_vec(),
    };

    transport::Settings {
        cluster: config.cluster.clone(),
        version: PROTOCOL_VERSION,
        me,
        boot,
        nodes: config.nodes.iter().map(links).collect(),
        listen: listen.to_vec(),
        groups: group_names(config),
        keys,
        // TLS stays off, because the sender is dropped. Callers with a certificate replace this receiver.
        tls: watch::Sender::default().subscribe(),
        timeouts: timeouts(config),
    }
}

/// Returns the core's configuration for the node `name`. `VIPWARD_DRILL_SETTLES` overrides `drills.settle_time`.
pub(crate) fn core(
    config: &Config,
    name: &str,
) -> Result<vipward_core::Config, config::UnknownNodeError> {
    let mut core = config.core(name)?;
    let settles = std::env::var("VIPWARD_DRILL_SETTLES").ok();
    let settles = settles.and_then(|text| vipward_sys::duration::parse(&text).ok());
    core.drills = core.drills.map(|usual| settles.unwrap_or(usual));
    Ok(core)
}

pub(crate) fn state(
    config: &Config,
    name: &str,
    machine: Option<state::MachineId>,
    nodes: watch::Receiver<Vec<String>>,
    groups: watch::Receiver<Vec<String>>,
) -> state::Settings {
    let (cluster, node) = (config.cluster.clone(), name.to_owned());
    state::Settings {
        directory: config.state.directory.clone(),
        owner: state::StateOwner { cluster, node, machine },
        groups,
        nodes,
    }
}

/// Returns the node names, indexed by node ID.
pub(crate) fn node_names(config: &Config) -> Vec<String> {
    config.nodes.iter().map(|node| node.name.clone()).collect()
}

/// Returns the group names, indexed by group ID.
pub(crate) fn group_names(config: &Config) -> Vec<String> {
    config.groups.iter().map(|group| group.name.clone()).collect()
}

pub(crate) fn journal(config: &Config, node: &str, boot: BootId) -> journal::JournalSettings {
    journal::JournalSettings {
        directory: config.state.directory.clone(),
        size: config.state.journal_size,
        node: node.into(),
        boot,
    }
}

pub(crate) fn telemetry(config: &Config, node: &str) -> telemetry::TelemetrySettings {
    telemetry::TelemetrySettings {
        log: config.telemetry.log,
        level: config.telemetry.level.as_str().into(),
        otlp_endpoint: config.telemetry.otlp_endpoint.clone(),
        cluster: config.cluster.clone(),
        node: node.into(),
        version: crate::VERSION.into(),
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use vipward_aws::ec2;
    use vipward_core::GroupId;
    use vipward_host::kernel;

    use super::*;

    #[test]
    fn each_adapter_gets_its_settings_for_every_kind_of_address() {
        // Given a node that may own one address of each kind, and a group that excludes the node,
        let text = r#"cluster = "c"
nodes = [
  { name = "a", links = ["10.0.1.10:1"] },
  { name = "b", links = ["10.0.1.11:1"] },
  { name = "w", role = "witness", links = ["10.0.1.12:1"] },
]
[[groups]]
name = "g"
priority = { a = 2, b = 1 }
addresses = [
  { kind = "elastic-ip", allocation_id = "eipalloc-0a", private_ip = { a = "10.0.1.20" } },
  { kind = "secondary-ip", ip = "10.0.1.50", interface = "eth1" },
  { kind = "route", destination = "172.31.255.1/32", route_tables = ["rtb-1", "rtb-2"] },
]
[[groups]]
name = "h"
priority = { b = 1 }
addresses = [{ kind = "secondary-ip", ip = "10.0.1.51" }]
"#;
        let config = config::parse(text, "vipward.toml").unwrap();

        // then the kernel adapter gets only the node's own addresses, each with its policy,
        let addresses = kernel::local_addresses(&config, NodeId(0));
        let own = |ip: [u8; 4], interface: Option<&str>, keep, id| kernel::LocalAddress {
            ip: IpAddr::from(ip),
            interface_selector: interface.map_or(kernel::InterfaceSelector::Cloud, |it| {
                kernel::InterfaceSelector::Named(it.to_owned())
            }),
            policy: keep,
            id: (GroupId(0), AddressId(id)),
        };
        let ordered = kernel::AddressPolicy::OnDemand;
        let expected = [
            own([10, 0, 1, 20], None, kernel::AddressPolicy::Always, 0),
            own([10, 0, 1, 50], Some("eth1"), ordered, 1),
            // an overlay address once, for all tables of its route,
            own([172, 31, 255, 1], Some("lo"), ordered, 2),
        ];
        assert_eq!(addresses, expected);

        // and the cloud provider gets every group, with the node's eligibility.
        let groups = super::cloud::cluster(&config, NodeId(0)).groups;
        assert_eq!(groups.iter().map(|group| group.eligible).collect::<Vec<_>>(), [true, false]);
        let [
            ec2::AddressIds::ElasticIp { private_ip, .. },
            ec2::AddressIds::SecondaryIp { ip },
            ec2::AddressIds::Route(first),
            ec2::AddressIds::Route(second),
        ] = groups[0].addresses.as_slice()
        else {
            panic!("{groups:?}");
        };
        assert_eq!(private_ip.as_deref(), Some("10.0.1.20"));
        assert_eq!(ip.to_string(), "10.0.1.50");
        assert_eq!(first.to_string(), "rtb-1_172.31.255.1/32");

        // The provider and the status use the same name for an address.
        let names = names(&config, NodeId(0), BootId(1));
        assert_eq!(names.address(GroupId(0), AddressId(3)), second.to_string());
    }
}
