//! The script that prepares an AWS account. This module lists what a configuration needs, as calls of the functions in
//! `prepare-aws.sh`. Those functions find out what is missing.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::net::Ipv4Addr;

use serde_json::Value;
use vipward_config::{Address, ArbiterStore, Group, Node};
use vipward_sys::quoting::{shell_line, shell_word};

use super::firewall::BRIDGE_PORT;
use super::site_ports::Listeners;
use super::{Prerequisites, is_on_interface, policy};
use crate::site::Ports;

const TEMPLATE: &str = include_str!("prepare-aws.sh");
const BEGIN: &str = "# BEGIN CLUSTER\n";
const END: &str = "# END CLUSTER\n";

/// The Elastic IP that the user has identified as a node's current public IP.
#[derive(Clone, Debug)]
pub(in crate::cli) struct LiveVip {
    pub(in crate::cli) allocation_id: String,
    pub(in crate::cli) ip: Ipv4Addr,
}

/// What the script can use beyond the configuration.
#[derive(Default)]
pub(in crate::cli) struct SiteFacts<'a> {
    pub(in crate::cli) vpc: Option<&'a str>,
    pub(in crate::cli) live_vip: Option<&'a LiveVip>,
    pub(in crate::cli) listeners: Listeners,
}

/// One line of the script, with each word quoted.
fn call(function: &str, arguments: &[&dyn Display]) -> String {
    let arguments: Vec<String> = arguments.iter().map(ToString::to_string).collect();
    format!("{function} {}", shell_line(&arguments))
}

/// The definition of a function of the script, after a blank line.
fn function(name: &str, calls: &[String]) -> String {
    let body = if calls.is_empty() { ":".to_owned() } else { calls.join("\n    ") };
    format!("\n{name}() {{\n    {body}\n}}")
}

impl Prerequisites<'_> {
    /// The script's text, or `None` if the cluster does not use AWS.
    pub(in crate::cli) fn script(&self, service: &Ports, facts: &SiteFacts<'_>) -> Option<String> {
        let document = self.policy()?;
        let (head, rest) = TEMPLATE.split_once(BEGIN)?;
        let (_, functions) = rest.split_once(END)?;

        let probe = self.ec2_groups().find_map(|group| group.probe.as_ref());
        let variables = [
            ("cluster", self.config.cluster.as_str()),
            ("region", self.config.cloud.region.as_deref().unwrap_or_default()),
            ("vpc", facts.vpc.unwrap_or_default()),
            ("site_host", probe.map(|probe| probe.target.server_name()).unwrap_or_default()),
        ];
        let mut lines =
            variables.map(|(name, value)| format!("{name}={}", shell_word(value))).to_vec();
        let site_ports = facts.listeners.site_ports(self.config, service);
        lines.push(format!("site_ports=({})", shell_line(&site_ports)));
        let primary_listeners = facts.listeners.primary_listeners();
        lines.push(format!("primary_listeners=({})", shell_line(&primary_listeners)));

        // The delimiter cannot occur in the document, in which every string is on one line and in quotes.
        lines.push(format!("read -rd '' policy <<'END' || true\n{}END", policy::render(&document)));
        lines.push(format!("policy_terms=({})", shell_line(&policy_terms(&document))));

        let balancers: Vec<&Node> =
            self.owners(|address| is_on_interface(address) || is_route(address)).collect();
        lines.push(function("find_nodes", &self.find_nodes(&balancers, facts)));
        lines.push(function("plan", &self.plan(&balancers, service)));
        lines.push(function("plan_undo", &self.plan_undo(&balancers)));
        Some(format!("{head}{}\n{functions}", lines.join("\n")))
    }

    /// Looks up the load balancers and the Elastic IPs.
    fn find_nodes(&self, balancers: &[&Node], facts: &SiteFacts<'_>) -> Vec<String> {
        // The addresses of machines outside EC2 could also be those of unrelated instances.
        let Some(first) = balancers.first() else { return Vec::new() };

        let mut steps = vec![call("find_vpc", &[&self.identifier(first)])];
        steps.extend(
            balancers.iter().map(|node| call("find_node", &[&node.name, &self.identifier(node)])),
        );
        steps.extend(self.elastic_ips().map(|(_, allocation_id, _)| {
            let live = facts.live_vip.filter(|live| live.allocation_id == allocation_id);
            let expected = live.map(|live| live.ip.to_string()).unwrap_or_default();
            call("find_elastic_ip", &[&allocation_id, &expected])
        }));
        steps
    }

    /// The role comes last, so that a running daemon finds everything in place when it gets its permissions.
    fn plan(&self, balancers: &[&Node], service: &Ports) -> Vec<String> {
        if balancers.is_empty() {
            let note = "Grant the policy that `sudo vipward check --iam-policy` prints to the load balancers' credentials.";
            return [self.storage(), vec![call("note", &[&note])]].concat();
        }

        let mut plan = Vec::new();
        for group in self.ec2_groups() {
            plan.extend(group.addresses.iter().flat_map(|vip| self.vip_steps(group, vip)));
        }
        plan.extend(balancers.iter().map(|node| {
            call("plan_api_access", &[&node.name, &self.vip_on_primary(node).unwrap_or_default()])
        }));
        // After the addresses that the nodes cannot do without, because the quota may not cover all.
        let keeps_own_address = |node: &&&Node| {
            self.vip_on_primary(node).is_none()
                && self.elastic_ips().any(|(group, ..)| self.members(group).contains(node))
        };
        let with_own_address = balancers.iter().filter(keeps_own_address);
        plan.extend(with_own_address.map(|node| call("plan_lasting_address", &[&node.name])));
        plan.extend(self.owners(is_on_interface).map(|node| call("plan_tags", &[&node.name])));
        plan.extend(self.forwarders().map(|node| call("plan_forwarding", &[&node.name])));
        plan.extend(self.rules(balancers, service));
        plan.extend(self.storage());
        plan.extend(balancers.iter().map(|node| call("plan_role", &[&node.name])));
        plan
    }

    /// Returns the Elastic IPs to primary addresses, and lists what the script may have created.
    fn plan_undo(&self, balancers: &[&Node]) -> Vec<String> {
        let mut plan: Vec<String> =
            self.elastic_ips().map(|(_, id, _)| call("plan_return", &[&id])).collect();
        for Node { name, .. } in balancers {
            let mut arguments: Vec<&dyn Display> = vec![name];
            let private_ips = self.elastic_ips().filter_map(|(_, _, private)| private.get(name));
            arguments.extend(private_ips.map(|ip| ip as &dyn Display));
            plan.push(call("list_node_leftovers", &arguments));
        }
        plan.extend(balancers.first().map(|_| "list_orphaned_addresses".to_owned()));

        let routes = self.ec2_addresses().filter_map(|vip| {
            let Address::Route { destination, route_table, .. } = vip else { return None };
            Some(format!("The route for {destination} in {route_table}."))
        });
        let storage = self.config.arbiter.iter().map(|arbiter| match &arbiter.store {
            ArbiterStore::S3 { bucket } => format!("The S3 bucket {bucket}."),
            ArbiterStore::DynamoDb { table } => format!("The DynamoDB table {table}."),
        });
        plan.extend(routes.chain(storage).map(|text| call("leftover", &[&text])));
        plan
    }

    /// Each Elastic IP's group, its allocation ID, and its `private_ip` by node.
    fn elastic_ips(&self) -> impl Iterator<Item = (&Group, &str, &BTreeMap<String, Ipv4Addr>)> {
        self.ec2_groups().flat_map(|group| {
            group.addresses.iter().filter_map(move |vip| {
                let Address::ElasticIp { allocation_id, private_ip } = vip else { return None };
                Some((group, allocation_id.as_str(), private_ip))
            })
        })
    }

    /// The Elastic IP that the node would associate with its primary address.
    fn vip_on_primary(&self, node: &Node) -> Option<&str> {
        let is_primary = |ip: &Ipv4Addr| node.links.first().is_some_and(|link| link.ip() == *ip);
        let found = self.elastic_ips().find(|(group, _, private_ip)| {
            self.members(group).contains(&node) && private_ip.get(&node.name).is_none_or(is_primary)
        });
        found.map(|(_, allocation_id, _)| allocation_id)
    }

    /// The most precise ID of the node's machine that is known, or else its address.
    fn identifier(&self, node: &Node) -> String {
        let (instance, interface) = self.ids(node);
        let own = node.bind_addresses().iter().filter(|address| !address.ip().is_unspecified());
        let address = own.chain(&node.links).next().map(|address| address.ip().to_string());
        interface.or(instance).map(str::to_owned).or(address).unwrap_or_default()
    }

    /// A group's load balancers, highest priority first.
    fn members(&self, group: &Group) -> Vec<&Node> {
        let ranked = self.config.nodes.iter().zip(&group.priorities);
        let mut ranked: Vec<_> = ranked.filter(|(_, priority)| priority.is_some()).collect();
        ranked.sort_by(|(_, first), (_, second)| second.cmp(first));
        ranked.into_iter().map(|(node, _)| node).collect()
    }

    fn vip_steps(&self, group: &Group, vip: &Address) -> Vec<String> {
        let members = self.members(group);
        match vip {
            Address::ElasticIp { allocation_id, private_ip } => {
                let mut steps = vec![call("note_holder", &[allocation_id])];
                for Node { name, .. } in members {
                    let Some(ip) = private_ip.get(name) else { continue };
                    steps.push(call("plan_private_ip", &[name, ip]));
                    steps.push(call("plan_binding", &[allocation_id, name, ip]));
                }
                steps
            }
            Address::SecondaryIp { ip, .. } if ip.is_ipv4() => {
                let mut arguments: Vec<&dyn Display> = vec![ip];
                arguments.extend(members.iter().map(|node| &node.name as &dyn Display));
                vec![call("plan_secondary_vip", &arguments)]
            }
            Address::Route { destination, route_table, .. } => {
                let is_return_route = self.config.lvs.is_some() && destination.host().is_none();
                let section = if is_return_route { "return-routes" } else { "main" };
                let step = |node: &&Node| {
                    call("plan_route", &[&section, route_table, destination, &node.name])
                };
                Vec::from_iter(members.first().map(step))
            }
            Address::SecondaryIp { .. } | Address::Announced { .. } | Address::Command { .. } => {
                Vec::new()
            }
        }
    }

    /// The nodes whose source/destination check must be off. An LVS director forwards its clients' packets, whatever
    /// the kind of its VIP, unless it translates their source.
    fn forwarders(&self) -> impl Iterator<Item = &Node> {
        self.owners(match &self.config.lvs {
            Some(lvs) if !lvs.uses_only_full_nat() => |vip| is_route(vip) || is_on_interface(vip),
            Some(_) | None => is_route,
        })
    }

    /// The traffic between the nodes.
    fn rules(&self, balancers: &[&Node], service: &Ports) -> Vec<String> {
        let mut rules = Vec::new();
        for (from, to) in pairs(&Vec::from_iter(&self.config.nodes)) {
            rules.extend(from.links.iter().zip(&to.links).map(|(source, destination)| {
                call(
                    "plan_traffic",
                    &[&"tcp", &destination.port(), &source.ip(), &destination.ip()],
                )
            }));
        }

        for group in self.config.groups.iter().filter(|group| group.seamless.is_some()) {
            let mut members = self.members(group);
            members.retain(|member| balancers.contains(member));
            rules.extend(
                pairs(&members)
                    .map(|(from, to)| call("plan_tunnel", &[&BRIDGE_PORT, &from.name, &to.name])),
            );
        }

        for lvs in self.config.lvs.iter().filter(|lvs| lvs.sync) {
            let directors =
                self.config.groups.get(lvs.group.index()).map(|group| self.members(group));
            for (from, to) in pairs(&directors.unwrap_or_default()) {
                rules.extend(from.links.first().zip(to.links.first()).map(
                    |(source, destination)| {
                        call("plan_traffic", &[&"udp", &lvs.port, &source.ip(), &destination.ip()])
                    },
                ));
            }
        }

        for (from, to) in pairs(balancers) {
            let Some((source, destination)) = from.links.first().zip(to.links.first()) else {
                continue;
            };
            rules.extend(service.peers.iter().map(|port| {
                call("plan_traffic", &[&"tcp", port, &source.ip(), &destination.ip()])
            }));
        }

        let mut seen = BTreeSet::new();
        rules.retain(|rule| seen.insert(rule.clone()));
        rules
    }

    fn storage(&self) -> Vec<String> {
        let Some(arbiter) = &self.config.arbiter else { return Vec::new() };
        let (function, name) = match &arbiter.store {
            ArbiterStore::S3 { bucket } => ("plan_bucket", bucket),
            ArbiterStore::DynamoDb { table } => ("plan_table", table),
        };

        vec![match &arbiter.endpoint_url {
            Some(url) => call(function, &[name, &"--endpoint-url", url]),
            None => call(function, &[name]),
        }]
    }
}

fn is_route(address: &Address) -> bool {
    matches!(address, Address::Route { .. })
}

/// Each ordered pair of different nodes.
fn pairs<'a>(nodes: &[&'a Node]) -> impl Iterator<Item = (&'a Node, &'a Node)> {
    let all = nodes.iter().flat_map(move |from| nodes.iter().map(move |to| (*from, *to)));
    all.filter(|(from, to)| from.name != to.name)
}

/// The actions and resources that an existing policy must name to be sufficient. They omit the account, which only some
/// of vipward's policies specify, and the region, which the script compares with its own.
fn policy_terms(document: &Value) -> Vec<String> {
    let statements = document["Statement"].as_array().into_iter().flatten();
    let lists = statements.flat_map(|statement| [&statement["Action"], &statement["Resource"]]);
    let values = lists.filter_map(Value::as_array).flatten().filter_map(Value::as_str);

    let term = |value: &str| match value.splitn(6, ':').collect::<Vec<_>>()[..] {
        [_, _, "s3", _, _, resource] => format!(":s3:::{resource}"),
        [_, _, service, _, _, resource] => format!(":{service}:{resource}"),
        _ => value.to_owned(),
    };
    Vec::from_iter(values.map(term).collect::<BTreeSet<_>>())
}
