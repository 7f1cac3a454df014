//! Renders a plan as `vipward.toml`, omitting defaults.

use vipward_sys::quoting::toml_string as quoted;

use super::groups::Group;
use super::plan::{Node, Plan};
use super::values::{Arbiter, Vip};
use crate::site::fit::{CheckTable, Probe};

/// Returns the file's text, which the caller must validate.
pub(super) fn render(plan: &Plan) -> String {
    let mut tables = vec![format!(
        "# Created by `vipward init`. Keep this file identical on all nodes.\ncluster = {}",
        quoted(&plan.cluster)
    )];
    if !plan.is_ec2() {
        // The recommendation of docs/tuning.md for a LAN: the lease outlasts an ordinary firewall reload.
        tables.push("[timing]\nheartbeat_interval = \"100ms\"\nmisses = 10".to_owned());
    }

    tables.extend(plan.balancers.iter().map(node));
    tables.extend(plan.witness.iter().map(|it| format!("{}\nrole = \"witness\"", node(it))));

    let endpoint = optional("endpoint_url", plan.endpoint_url.as_deref());
    tables.extend(plan.arbiter.iter().map(|arbiter| match arbiter {
        Arbiter::S3(bucket) => {
            format!("[arbiter]\nkind = \"s3\"\nbucket = {}{endpoint}", quoted(bucket))
        }
        Arbiter::DynamoDb(table) => {
            format!("[arbiter]\nkind = \"dynamodb\"\ntable = {}{endpoint}", quoted(table))
        }
    }));

    tables.extend(plan.groups.iter().map(|it| group(plan, it)));
    if let Some(region) = &plan.region {
        let endpoint = if plan.is_ec2() { endpoint.as_str() } else { "" };
        tables.push(format!("[cloud]\nregion = {}{endpoint}", quoted(region)));
    }

    if plan.exposes_metrics {
        tables.push("[admin]\nlisten = \"self:7401\"".to_owned());
    }

    tables.extend(plan.service.checks.iter().map(CheckTable::to_toml));
    match &plan.service.files {
        Some(files) => tables.push(format!("[consistency]\n{}", files.to_toml())),
        None => tables.extend(super::lvs::tables(plan)),
    }

    format!("{}\n", tables.join("\n\n"))
}

fn optional(key: &str, value: Option<&str>) -> String {
    value.map(|value| format!("\n{key} = {}", quoted(value))).unwrap_or_default()
}

fn node(node: &Node) -> String {
    let interface = node.interface.as_ref();
    format!(
        "[[nodes]]\nname = {}\nlinks = [\"{}\"]{}{}",
        quoted(&node.name),
        node.link,
        optional("instance_id", interface.map(|it| it.instance_id.as_str())),
        optional("network_interface_id", interface.map(|it| it.interface_id.as_str())),
    )
}

fn group(plan: &Plan, group: &Group) -> String {
    // The step exceeds the total weight of the certificate checks, which therefore cannot cause a preemption.
    let ranked = group
        .ranking
        .iter()
        .map(|index| &plan.balancers[*index])
        .zip((1..=200_u8).rev().step_by(10));
    let priorities: Vec<String> =
        ranked.map(|(node, priority)| format!("{} = {priority}", quoted(&node.name))).collect();

    let mut addresses: Vec<String> = group.vips.iter().map(|vip| address(plan, vip)).collect();
    if !plan.server_tables.is_empty() {
        let default = if plan.has_ipv6() { "::/0" } else { "0.0.0.0/0" };
        let destinations =
            [default].into_iter().chain(plan.client_subnets.iter().map(String::as_str));
        addresses.extend(destinations.map(|it| route(it, &plan.server_tables)));
    }

    let mut lines = vec![
        format!("[[groups]]\nname = {}", quoted(&group.name)),
        format!("priority = {{ {} }}", priorities.join(", ")),
        format!("addresses = [{{ {} }}]", addresses.join(" }, { ")),
    ];
    if plan.is_active_active() {
        lines.push(
            "# Failback keeps the VIPs on different load balancers.\npreempt = true".to_owned(),
        );
    }
    if plan.seamless == Some(true) {
        lines.push("seamless = true".to_owned());
        lines.extend(plan.service.bridged_ports().map(|ports| format!("ports = {ports:?}")));
    }
    lines.extend(plan.service.probes.get(&group.name).map(Probe::to_toml));
    lines.join("\n")
}

fn address(plan: &Plan, vip: &Vip) -> String {
    match vip {
        Vip::ElasticIp { id, private_ips } => {
            let keys = format!("kind = \"elastic-ip\", allocation_id = {}", quoted(id));
            let bound = plan.balancers.iter().zip(private_ips);
            let bound: Vec<String> =
                bound.map(|(node, ip)| format!("{} = \"{ip}\"", quoted(&node.name))).collect();
            if bound.is_empty() {
                keys
            } else {
                format!("{keys}, private_ip = {{ {} }}", bound.join(", "))
            }
        }
        Vip::SecondaryIp(ip) => format!("kind = \"secondary-ip\", ip = \"{ip}\""),
        Vip::Announced(ip) => format!("kind = \"announced\", ip = \"{ip}\""),
        Vip::Route { destination, tables } => route(destination, tables),
    }
}

fn route(destination: &str, tables: &[String]) -> String {
    let tables: Vec<String> = tables.iter().map(|table| quoted(table)).collect();
    let (destination, tables) = (quoted(destination), tables.join(", "));
    format!("kind = \"route\", destination = {destination}, route_tables = [{tables}]")
}
