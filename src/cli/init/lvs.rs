//! The LVS services that `init` writes. They are part of `vipward.toml`, which the consistency check always compares.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;
use vipward_config::Config;
use vipward_sys::http::{HttpClient, HttpOptions, HttpTarget};
use vipward_sys::quoting::toml_string as quoted;

use super::plan::Plan;
use super::service::Service;
use crate::blocking::block_on;
use crate::site::return_routes;

const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;
/// A login page is no reason to take a server out of use.
const HOME_PAGE: &str = r#"http = "/", status = ["200-499"]"#;
/// Neither is a slow page.
const HTTP_TIMEOUT: Duration = Duration::from_secs(5);
const TCP_CHECK: &str = "tcp = true";
const FULL_NAT_PRICE: &str = "with full NAT, the real servers see every client as a director's internal address, which defeats their \
    allowlists, and a move ends all connections; to keep the clients' addresses, use --route-tables (docs/lvs.md)";

/// Tests the real servers if this machine is a director, and adds the warnings about the chosen mode.
pub(super) fn fit(service: &mut Service, plan: &Plan, config: &Config, is_director: bool) {
    let captured = return_routes::captured(config);
    service.warnings.extend(captured.errors.into_iter().chain(captured.warnings));
    service.warnings.extend(plan.uses_full_nat().then(|| FULL_NAT_PRICE.to_owned()));
    if plan.health_url.is_some() || !plan.lvs_ports.contains(&HTTP_PORT) {
        return;
    }

    let tested = plan.real_servers.iter().filter(|_| is_director);
    let tests =
        tested.map(|server| async move { serves_http(server).await.then(|| server.clone()) });
    service.http_servers = block_on(join_all(tests)).into_iter().flatten().flatten().collect();

    let others: Vec<_> = plan
        .real_servers
        .iter()
        .filter(|server| !service.http_servers.contains(*server))
        .cloned()
        .collect();
    if !others.is_empty() {
        service.warnings.push(format!(
            "no HTTP request from a director has succeeded on {}, so only a TCP check was written, which a hung server passes; \
             when the servers work, add the check `{{ {} }}`",
            others.join(", "),
            with_timeout(HOME_PAGE)
        ));
    }
}

async fn serves_http(server: &str) -> bool {
    let address = server
        .parse()
        .map_or_else(|_| server.to_owned(), |ip| SocketAddr::new(ip, HTTP_PORT).to_string());
    let Ok(target) = format!("http://{address}/").parse::<HttpTarget>() else { return false };

    let options = HttpOptions { status: (200..500).collect(), ..HttpOptions::default() };
    matches!(
        timeout(HTTP_TIMEOUT, HttpClient::new(target.with_options(options)).get()).await,
        Ok(Ok(()))
    )
}

/// The TOML tables `[lvs]` and `[[lvs.services]]`, with one service for each address and port.
pub(super) fn tables(plan: &Plan) -> Vec<String> {
    let mut tables =
        Vec::from_iter(plan.synchronizes_connections().then(|| "[lvs]\nsync = true".to_owned()));

    // `self` stands for all Elastic IPs.
    let mut written = BTreeSet::new();
    for ip in plan.vips().map(|vip| vip.local_ip()).filter(|ip| written.insert(*ip)) {
        tables.extend(plan.lvs_ports.iter().map(|port| service_table(plan, ip, *port)));
    }
    tables
}

fn service_table(plan: &Plan, ip: Option<IpAddr>, port: u16) -> String {
    let address =
        ip.map_or_else(|| format!("self:{port}"), |ip| SocketAddr::new(ip, port).to_string());
    let mut lines = vec![format!("[[lvs.services]]\naddress = \"{address}\"")];
    lines.extend(plan.uses_full_nat().then(|| "forward = \"full-nat\"".to_owned()));

    // Without `--health-url`, only the servers that have answered get the HTTP check.
    let http_servers = &plan.service.http_servers;
    let http_check = http_check(plan, port);
    lines.push(checks(http_check.as_deref()));
    if http_check.is_some() {
        lines.push("# A slow server keeps its connections.\non_down = \"quiesce\"".to_owned());
    }

    lines.push("servers = [".to_owned());
    for server in &plan.real_servers {
        let is_exception =
            http_check.is_some() && plan.health_url.is_none() && !http_servers.contains(server);
        let own_checks = if is_exception { format!(", {}", checks(None)) } else { String::new() };
        lines.push(format!("  {{ address = {}{own_checks} }},", quoted(server)));
    }
    lines.join("\n") + "\n]"
}

/// The key `checks`. The HTTP check judges the whole server. The TCP check tests this port, and notices a dead server sooner.
fn checks(http_check: Option<&str>) -> String {
    match http_check {
        None => format!("checks = [{{ {TCP_CHECK} }}]"),
        Some(http) => format!("checks = [{{ {http} }}, {{ {TCP_CHECK} }}]"),
    }
}

/// The keys of the HTTP check for the service on `port`, if it has one.
fn http_check(plan: &Plan, port: u16) -> Option<String> {
    // A bare path is requested with plain HTTP.
    let mut plain_ports = [plan.port].into_iter().chain(plan.lvs_ports.iter().copied());
    let plain_port = plain_ports.find(|port| *port != HTTPS_PORT).unwrap_or(plan.port);
    let on_port = |keys: String, checked: u16| {
        if checked == port { keys } else { format!("{keys}, port = {checked}") }
    };

    let is_web_port = [HTTP_PORT, HTTPS_PORT].contains(&port);
    let keys = match &plan.health_url {
        Some(path) if path.starts_with('/') => on_port(server_check(path, port), plain_port),
        Some(url) => server_check(url, port),
        None if is_web_port && !plan.service.http_servers.is_empty() => {
            on_port(HOME_PAGE.to_owned(), HTTP_PORT)
        }
        None => return None,
    };
    Some(with_timeout(&keys))
}

fn with_timeout(keys: &str) -> String {
    format!("{keys}, timeout = \"{}s\"", HTTP_TIMEOUT.as_secs())
}

/// The keys that request `url` from each real server. The service's port means each server's own port.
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
