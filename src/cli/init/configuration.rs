//! Renders a plan as `vipward.toml`, omitting defaults.

use std::net::{IpAddr, SocketAddr};

use vipward_manifest::{Proxy, Recommendation, toml_string as quoted};
use vipward_sys::http::HttpTarget;

use super::plan::{GROUP, Node, Plan};
use super::values::{Arbiter, Vip};

/// Returns the file's text, which the caller must validate.
pub(super) fn render(plan: &Plan) -> String {
    let mut tables = vec![format!(
        "# Created by `vipward init`. Keep this file identical on all nodes.\ncluster = {}",
        quoted(&plan.cluster)
    )];
    if !plan.vip.is_ec2() {
        // The recommendation of docs/tuning.md for a LAN.
        tables.push("[timing]\nheartbeat_interval = \"50ms\"".to_owned());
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
    tables.push(group(plan));
    if let Some(region) = &plan.region {
        let endpoint = if plan.vip.is_ec2() { endpoint.as_str() } else { "" };
        tables.push(format!("[cloud]\nregion = {}{endpoint}", quoted(region)));
    }
    tables.extend(plan.balancer.proxy().map_or_else(|| lvs(plan), |it| proxy(plan, it)));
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

fn group(plan: &Plan) -> String {
    let ranked = plan.balancers.iter().zip((1..=200_u8).rev().step_by(10));
    let priorities: Vec<String> =
        ranked.map(|(node, priority)| format!("{} = {priority}", quoted(&node.name))).collect();
    let address = match &plan.vip {
        Vip::ElasticIp(id) => format!("kind = \"elastic-ip\", allocation_id = {}", quoted(id)),
        Vip::SecondaryIp(ip) => format!("kind = \"secondary-ip\", ip = \"{ip}\""),
        Vip::Announced(ip) => format!("kind = \"announced\", ip = \"{ip}\""),
        Vip::Route { destination, tables } => route(destination, tables),
    };
    let mut addresses = vec![address];
    if !plan.server_tables.is_empty() {
        let default = if plan.vip.is_ipv6() { "::/0" } else { "0.0.0.0/0" };
        let destinations =
            [default].into_iter().chain(plan.client_subnets.iter().map(String::as_str));
        addresses.extend(destinations.map(|it| route(it, &plan.server_tables)));
    }
    format!(
        "[[groups]]\nname = \"{GROUP}\"\npriority = {{ {} }}\naddresses = [{{ {} }}]",
        priorities.join(", "),
        addresses.join(" }, { ")
    )
}

fn route(destination: &str, tables: &[String]) -> String {
    let tables: Vec<String> = tables.iter().map(|table| quoted(table)).collect();
    let (destination, tables) = (quoted(destination), tables.join(", "));
    format!("kind = \"route\", destination = {destination}, route_tables = [{tables}]")
}

fn check(name: &str, keys: &str) -> String {
    format!("[[checks]]\nname = \"{name}\"\n{keys}\nfatal = true")
}

/// The checks and consistency settings of nginx or HAProxy, with the paths of the distributions' packages.
fn proxy(plan: &Plan, proxy: Proxy) -> Vec<String> {
    let program = proxy.name();
    let mut tables = Vec::new();
    // A request for an arbitrary path would test the backends, which a failover cannot repair.
    if let Some(url) = &plan.health_url {
        tables.push(check("health", &format!("http = {}", quoted(url))));
    } else {
        let host = if plan.vip.is_ipv6() && plan.vip.is_ec2() { "[::1]" } else { "127.0.0.1" };
        tables.push(check(&format!("{program}-port"), &format!("tcp = \"{host}:{}\"", plan.port)));
    }
    let keys = format!("process = \"{program}\"\ngrace = \"500ms\"");
    tables.push(check(&format!("{program}-process"), &keys));
    let files = plan.files.clone().unwrap_or_else(|| Recommendation::new(proxy));
    tables.push(format!("[consistency]\n{}", files.to_toml()));
    tables
}

/// The LVS service. It is part of `vipward.toml`, which the consistency check always compares.
fn lvs(plan: &Plan) -> Vec<String> {
    let mut tables = Vec::new();
    let address = match plan.vip.local_ip() {
        Some(ip) => SocketAddr::new(ip, plan.port).to_string(),
        None => format!("self:{}", plan.port),
    };
    // Synchronized connections match only if both directors have the same service address.
    if plan.balancers.len() == 2 && plan.vip.local_ip().is_some() {
        tables.push("[lvs]\nsync = true".to_owned());
    }
    let server = |address: &String| format!("  {{ address = {} }},\n", quoted(address));
    let servers: String = plan.real_servers.iter().map(server).collect();
    tables.push(format!(
        "[[lvs.services]]\naddress = \"{address}\"\nchecks = [{{ {} }}]\nservers = [\n{servers}]",
        plan.health_url
            .as_deref()
            .map_or("tcp = true".to_owned(), |url| server_check(url, plan.port))
    ));
    tables
}

/// The keys that request `url` from each real server. The service's port stands for the server's own port.
fn server_check(url: &str, service_port: u16) -> String {
    // A bare path is valid as it is, and the configuration parser reports anything else.
    let Ok(target) = url.parse::<HttpTarget>() else { return format!("http = {}", quoted(url)) };
    let scheme = if target.is_https() { "https" } else { "http" };
    let mut keys = vec![format!("{scheme} = {}", quoted(target.path()))];
    if target.port() != service_port {
        keys.push(format!("port = {}", target.port()));
    }
    let is_name = |host: &&str| *host != "localhost" && host.parse::<IpAddr>().is_err();
    keys.extend(target.host().filter(is_name).map(|host| format!("host = {}", quoted(host))));
    keys.join(", ")
}
