//! From the configuration to the settings of each edge. Edges do not know the configuration, nor
//! one another.

mod cloud;

use std::net::SocketAddr;
use std::time::Duration;

pub(crate) use cloud::{arbiter, cloud, record_names};
use tokio::sync::watch;
use vipward_admin::journal;
use vipward_admin::names::{AddressNames, GroupNames, Names, NodeNames};
use vipward_admin::telemetry;
use vipward_config::{self as config, Address, Config};
use vipward_core::{BootId, NodeId, Throttle};
use vipward_host::state;
use vipward_transport as transport;

/// What may pass between neighbours one minor version apart.
const PROTOCOL: (u16, u16) = (1, 1);

/// Where a node listens: nowhere, as far as this one is concerned, once it is out of the file.
fn listed(node: &config::Node) -> &[SocketAddr] {
    if node.gone { &[] } else { &node.links }
}

/// The names of a configuration.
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
                addresses: group
                    .addresses
                    .iter()
                    .map(|address| match address {
                        Address::ElasticIp { allocation_id, .. } => {
                            AddressNames { kind: "elastic-ip", id: allocation_id.clone() }
                        }
                        Address::SecondaryIp { ip, .. } => {
                            AddressNames { kind: "secondary-ip", id: ip.to_string() }
                        }
                        Address::Route { destination, route_table, .. } => AddressNames {
                            kind: "route",
                            id: format!("{route_table}_{destination}"),
                        },
                        Address::Announced { ip, .. } => {
                            AddressNames { kind: "announced", id: ip.to_string() }
                        }
                        Address::Command { id, .. } => {
                            AddressNames { kind: "command", id: id.clone() }
                        }
                    })
                    .collect(),
            })
            .collect(),
        checks: config.checks_of(me).map(|check| check.name.clone()).collect(),
    }
}

/// How long exchanges with peers may take.
pub(crate) fn timeouts(config: &Config) -> transport::Timeouts {
    let interval = config.timing.heartbeat_interval();
    // One slow answer is not to be cut off sooner than the lease that it may still renew.
    let heartbeat = config.timing.lease().max(Duration::from_millis(100));
    let largest = config.groups.iter().map(|group| group.addresses.len()).max().unwrap_or(0);
    transport::Timeouts {
        interval,
        heartbeat,
        vote: heartbeat.max(interval * 3),
        operator: config.cloud.call_timeout * 2
            + config.timing.lease() * 6
            + Throttle::EC2.time_for(largest * 2),
    }
}

pub(crate) fn links(
    config: &Config,
    me: NodeId,
    boot: BootId,
    keys: transport::Keys,
    listen: &[SocketAddr],
) -> transport::Settings {
    let own = config.nodes.get(me.index()).map_or(&[][..], config::Node::own_links);
    let listen = if listen.is_empty() { own } else { listen };
    let links = |node: &config::Node| transport::NodeLinks {
        name: node.name.clone(),
        links: listed(node).to_vec(),
    };
    transport::Settings {
        cluster: config.cluster.clone(),
        version: PROTOCOL,
        me,
        boot,
        nodes: config.nodes.iter().map(links).collect(),
        listen: listen.to_vec(),
        groups: config.groups.iter().map(|group| group.name.clone()).collect(),
        keys,
        // Without a sender it stays so: who has a certificate says so by another.
        tls: watch::Sender::default().subscribe(),
        timeouts: timeouts(config),
    }
}

/// What the core of that node rests its decisions on. `VIPWARD_DRILL_SETTLES` overrides `drills.settle_time`.
pub(crate) fn core(
    config: &Config,
    name: &str,
) -> Result<vipward_core::Config, config::UnknownNode> {
    let mut core = config.core(name)?;
    let settles = std::env::var("VIPWARD_DRILL_SETTLES").ok();
    let settles = settles.and_then(|text| humantime::parse_duration(&text).ok());
    core.drills = core.drills.map(|usual| settles.unwrap_or(usual));
    Ok(core)
}

pub(crate) fn state(
    config: &Config,
    name: &str,
    machine: Option<state::Machine>,
    nodes: watch::Receiver<Vec<String>>,
) -> state::Settings {
    let (cluster, node) = (config.cluster.clone(), name.to_owned());
    state::Settings {
        directory: config.state.directory.clone(),
        owner: state::Owner { cluster, node, machine },
        groups: config.groups.iter().map(|group| group.name.clone()).collect(),
        nodes,
    }
}

/// What nodes are called, by id.
pub(crate) fn node_names(config: &Config) -> Vec<String> {
    config.nodes.iter().map(|node| node.name.clone()).collect()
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

/// Whether this node needs more than the core to hold its first address of a group: a part of the
/// kernel's, or the preflight that a node without any group does not have.
fn lacks_edges(config: &Config, group: &config::Group, me: NodeId) -> bool {
    let holds =
        |group: &config::Group| group.priorities.get(me.index()).is_some_and(Option::is_some);
    let elastic = |address: &Address| matches!(address, Address::ElasticIp { private_ip, .. } if private_ip.is_empty());
    let only_elastic = group.addresses.iter().all(elastic);
    let served = holds(group) || only_elastic && config.groups.iter().any(holds);
    !served
}

/// What a reload cannot change on the node of that name, one sentence each, naming the key.
pub(crate) fn fixed(current: &Config, new: &Config, name: &str) -> Vec<String> {
    let mut refusals = Vec::new();
    let mut refuse = |key: &str, same: bool| {
        if !same {
            refusals.push(format!("{key} cannot be changed by a reload; restart the daemon"));
        }
    };
    refuse("cluster", current.cluster == new.cluster);
    // To which address of each node an elastic IP is bound matters to that node: others come and go.
    let own = |address: &Address| {
        let mut address = address.clone();
        if let Address::ElasticIp { private_ip, .. } = &mut address {
            private_ip.retain(|node, _| node == name);
        }
        address
    };
    let addresses = |config: &Config| -> Vec<(String, Vec<Address>)> {
        let of = |group: &config::Group| group.addresses.iter().map(own).collect();
        config.groups.iter().map(|group| (group.name.clone(), of(group))).collect()
    };
    refuse("[[groups]] (their names and addresses)", addresses(current) == addresses(new));
    if let (Ok((me, before)), Ok((then, after))) = (current.node(name), new.node(name)) {
        refuse("`listen` of this node", before.listen == after.listen);
        for (before, after) in current.groups.iter().zip(&new.groups) {
            let first = after.priorities.get(then.index()).is_some_and(Option::is_some)
                && lacks_edges(current, before, me);
            refuse(&format!("the first priority of this node in {}", after.name), !first);
        }
    }
    refuse("security.key_file", current.key_file == new.key_file);
    refuse("cloud.provider, cloud.endpoint_url", current.cloud.provider == new.cloud.provider);
    refuse("cloud.region", current.cloud.region == new.cloud.region);
    refuse("[arbiter]", current.arbiter == new.arbiter);
    refuse("[admin]", current.admin == new.admin);
    refuse("[state]", current.state == new.state);
    refuse("[telemetry]", current.telemetry == new.telemetry);
    refusals
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use tokio::sync::watch;
    use vipward_aws::ec2;
    use vipward_core::{AddressId, GroupId};
    use vipward_host::kernel;

    use super::*;

    #[test]
    fn a_reload_changes_what_the_other_nodes_have_and_nothing_that_an_edge_got_at_the_start() {
        let text = r#"cluster = "c"
nodes = [
  { name = "a", links = ["10.0.1.10:1"] },
  { name = "b", links = ["10.0.1.11:1"] },
  { name = "d", links = ["10.0.1.12:1"] },
]
[[groups]]
name = "g"
priority = { a = 2, b = 1 }
addresses = [{ kind = "elastic-ip", allocation_id = "eipalloc-0a", private_ip = { a = "10.0.1.20", b = "10.0.1.21" } }]
[[groups]]
name = "h"
priority = { a = 2, b = 1 }
addresses = [{ kind = "elastic-ip", allocation_id = "eipalloc-0b" }]
"#;
        let config = |text: &str| config::parse(text, "vipward.toml").unwrap();
        let refusals = |text: &str, from: &str, to: &str, name: &str| {
            let changed = text.replace(from, to);
            assert_ne!(changed, text);
            fixed(&config(text), &config(&changed), name)
        };
        // Another node's address is its own business; this node's is not.
        assert_eq!(refusals(text, "10.0.1.21", "10.0.1.22", "a"), [""; 0]);
        assert_eq!(refusals(text, "10.0.1.21", "10.0.1.22", "b").len(), 1);
        // Who begins to hold addresses needs more than the core.
        let first =
            "b = 1 }\naddresses = [{ kind = \"elastic-ip\", allocation_id = \"eipalloc-0b\"";
        let with_d = first.replacen("b = 1", "b = 1, d = 3", 1);
        assert_eq!(refusals(text, first, &with_d, "a"), [""; 0]);
        let told = refusals(text, first, &with_d, "d");
        assert!(told[0].starts_with("the first priority of this node in h cannot"), "{told:?}");
    }

    #[test]
    fn the_edges_get_of_each_address_what_they_need() {
        // Given a node that may hold one address of each kind, and another that it may not,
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
        let mac = watch::channel(None).1;
        // then its kernel may have its own ones, each when it should,
        let settings = kernel::Settings::for_node(&config, NodeId(0), mac);
        let own = |ip: [u8; 4], interface: Option<&str>, keep, id| kernel::Address {
            ip: IpAddr::from(ip),
            place: interface.map_or(kernel::Place::Cloud, |it| kernel::Place::Named(it.to_owned())),
            keep,
            id: (GroupId(0), AddressId(id)),
        };
        let ordered = kernel::Keep::Ordered;
        let expected = [
            own([10, 0, 1, 20], None, kernel::Keep::Always, 0),
            own([10, 0, 1, 50], Some("eth1"), ordered, 1),
            // an overlay address once, for all tables of its route,
            own([172, 31, 255, 1], Some("lo"), ordered, 2),
        ];
        assert_eq!(settings.addresses, expected);
        // and the cloud knows every group, and which are its own.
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
        // By the same name everywhere.
        let names = names(&config, NodeId(0), BootId(1));
        assert_eq!(names.address(GroupId(0), AddressId(3)), second.to_string());
    }
}
