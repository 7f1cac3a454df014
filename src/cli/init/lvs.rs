//! The LVS services that `init` writes. They are part of `vipward.toml`, which the consistency check always compares.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;
use vipward_config::Config;
use vipward_manifest::toml_string as quoted;
use vipward_sys::http::{HttpClient, HttpOptions, HttpTarget};

use super::plan::Plan;
use super::service::Service;
use crate::blocking::block_on;
use crate::site::return_routes;

const HTTP_PORT: u16 = 80;
/// A login page or a slow home page is no reason to take a server out of use.
const HTTP_CHECK: &str = r#"http = "/", status = ["200-499"], timeout = "5s""#;
/// The timeout in [`HTTP_CHECK`].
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
             when the servers work, use `checks = [{{ {HTTP_CHECK} }}]`",
            others.join(", ")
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

    let http_servers = &plan.service.http_servers;
    let checks_http = port == HTTP_PORT && !http_servers.is_empty();
    let check = match &plan.health_url {
        Some(path) if path.starts_with('/') && port != plan.port => {
            format!("{}, port = {}", server_check(path, port), plan.port)
        }
        Some(url) => server_check(url, port),
        None if checks_http => HTTP_CHECK.to_owned(),
        None => TCP_CHECK.to_owned(),
    };
    lines.push(format!("checks = [{{ {check} }}]"));
    lines.extend(
        checks_http
            .then(|| "# A slow server keeps its connections.\non_down = \"quiesce\"".to_owned()),
    );

    lines.push("servers = [".to_owned());
    for server in &plan.real_servers {
        let is_exception = checks_http && !http_servers.contains(server);
        let own_check =
            if is_exception { format!(", checks = [{{ {TCP_CHECK} }}]") } else { String::new() };
        lines.push(format!("  {{ address = {}{own_check} }},", quoted(server)));
    }
    lines.join("\n") + "\n]"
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
