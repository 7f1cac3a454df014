//! Validates the real servers of an LVS service, and their checks.

use std::net::{IpAddr, SocketAddr};

use super::unique;
use crate::lvs::{LvsCheck, LvsForward, LvsProbe, LvsServer, LvsServiceName};
use crate::problem::{Diagnostics, join, shown};
use crate::raw::{RawHttp, RawLvsCheck, RawLvsServer, RawLvsService, RawRequest};
use crate::scalars::{Command, HumanDuration};

const DEFAULT_TIMEOUT: HumanDuration = HumanDuration::from_secs(1);

/// The valid real servers of the service at `path`, and its sorry server.
pub(super) fn servers(
    path: &str,
    service: &RawLvsService,
    name: LvsServiceName,
    diagnostics: &mut Diagnostics,
) -> (Vec<LvsServer>, Option<LvsServer>) {
    let on_up = argv(path, "on_server_up", service.on_server_up.as_ref(), diagnostics);
    let on_down = argv(path, "on_server_down", service.on_server_down.as_ref(), diagnostics);

    let (mut servers, mut addresses) = (Vec::new(), Vec::new());
    // An error in the service's checks is reported once, not for every server.
    let mut shared = service.checks.as_slice();
    for (index, raw) in service.servers.iter().flatten().enumerate() {
        let own = format!("{path}.servers[{index}]");
        let Some((mut server, written)) = server(&own, raw, service, name, diagnostics) else {
            continue;
        };

        server.checks = match &raw.checks {
            Some(list) => checks(&own, list, written, diagnostics),
            None => {
                let before = diagnostics.errors.len();
                let checks = checks(path, shared, written, diagnostics);
                if diagnostics.errors.len() > before {
                    shared = &[];
                }
                checks
            }
        };

        server.on_up = server.on_up.or_else(|| on_up.clone());
        server.on_down = server.on_down.or_else(|| on_down.clone());
        addresses.push((join(&own, "address"), server.address));
        servers.push(server);
    }

    let sorry = service.sorry_server.as_ref().and_then(|sorry| {
        let own = join(path, "sorry_server");
        let raw = RawLvsServer {
            address: sorry.address.clone(),
            weight: sorry.weight,
            forward: sorry.forward,
            on_down: sorry.on_down,
            ..RawLvsServer::default()
        };
        let (server, _) = server(&own, &raw, service, name, diagnostics)?;
        addresses.push((join(&own, "address"), server.address));
        Some(server)
    });

    unique(diagnostics, addresses, "list each server once");
    (servers, sorry)
}

/// Parses `IP:PORT`, or `IP` with `default_port`.
pub(super) fn address(text: &str, default_port: u16) -> Option<SocketAddr> {
    let (ip, port) = match text.parse::<SocketAddr>() {
        Ok(at) => (at.ip(), at.port()),
        Err(_) => (text.parse::<IpAddr>().ok()?, default_port),
    };
    (!ip.is_unspecified()).then_some(SocketAddr::new(ip, port))
}

/// The server without its checks, and the address as written, which the checks use.
fn server(
    path: &str,
    raw: &RawLvsServer,
    service: &RawLvsService,
    name: LvsServiceName,
    diagnostics: &mut Diagnostics,
) -> Option<(LvsServer, SocketAddr)> {
    let (key, text) = (join(path, "address"), raw.address.as_deref()?);
    let Some(written) = address(text, name.port()) else {
        let example = "write it like \"10.0.2.11:80\" or \"[2001:db8::11]:80\" (no host names)";
        diagnostics.error(&key, format!("{} is not IP:port; {example}", shown(text)));
        return None;
    };

    let forward = raw.forward.unwrap_or(service.forward);
    if written.is_ipv6() != name.is_ipv6() && forward != LvsForward::Tunnel {
        diagnostics.error(
            &key,
            "has a different IP family than the service; correct it, or set forward = \"tunnel\"",
        );
    }

    let mut address = written;
    if !forward.is_nat() && service.fwmark.is_none() && written.port() != name.port() {
        address.set_port(name.port());
        diagnostics.warn(
            &key,
            "has a different port than the service, which only NAT can translate; only checks use it",
        );
    }

    let server = LvsServer {
        address,
        weight: raw.weight.map_or(1, u32::from),
        forward,
        when_unused: raw.on_down.unwrap_or(service.on_down),
        checks: Vec::new(),
        on_up: argv(path, "on_server_up", raw.on_server_up.as_ref(), diagnostics),
        on_down: argv(path, "on_server_down", raw.on_server_down.as_ref(), diagnostics),
    };
    Some((server, written))
}

/// The arguments of the command at `key` of the table `path`, if it is present and valid.
pub(super) fn argv(
    path: &str,
    key: &str,
    command: Option<&Command>,
    diagnostics: &mut Diagnostics,
) -> Option<Vec<String>> {
    command?.argv().map_err(|fault| diagnostics.error(&join(path, key), fault)).ok()
}

fn checks(
    owner: &str,
    list: &[RawLvsCheck],
    server: SocketAddr,
    diagnostics: &mut Diagnostics,
) -> Vec<LvsCheck> {
    let checks = list.iter().enumerate().filter_map(|(index, raw)| {
        Some(LvsCheck {
            probe: probe(&format!("{owner}.checks[{index}]"), raw, server, diagnostics)?,
            interval: raw.interval.0,
            retry_interval: raw.retry_interval.map(|it| it.0),
            timeout: raw.timeout.unwrap_or(DEFAULT_TIMEOUT.min(raw.interval)).0,
            rise: raw.rise,
            fall: raw.fall,
        })
    });
    checks.collect()
}

fn probe(
    path: &str,
    raw: &RawLvsCheck,
    server: SocketAddr,
    diagnostics: &mut Diagnostics,
) -> Option<LvsProbe> {
    let kinds = [raw.tcp, raw.http.is_some(), raw.https.is_some(), raw.command.is_some()];
    if kinds.into_iter().filter(|present| *present).count() != 1 {
        diagnostics.error(path, "must have exactly one of tcp = true, http, https and command");
        return None;
    }

    let at = SocketAddr::new(raw.ip.unwrap_or(server.ip()), raw.port.unwrap_or(server.port()));
    if at.port() == 0 && raw.command.is_none() {
        let message = format!("is missing, and the server {} has no port; set one", server.ip());
        diagnostics.error(&join(path, "port"), message);
        return None;
    }

    let request = match (&raw.http, &raw.https) {
        (Some(target), _) => Some(("http", target)),
        (None, Some(target)) => Some(("https", target)),
        (None, None) => None,
    };
    let Some((scheme, target)) = request else {
        let options = [
            ("host", raw.host.is_some()),
            ("status", raw.status.is_some()),
            ("body", raw.body.is_some()),
            ("ca_file", raw.ca_file.is_some()),
            ("insecure", raw.insecure),
        ];
        for (key, _) in options.into_iter().filter(|(_, set)| *set) {
            diagnostics.error(&join(path, key), "applies only to http and https; remove it");
        }

        if raw.tcp {
            return Some(LvsProbe::Tcp(at));
        }
        let argv = argv(path, "command", raw.command.as_ref(), diagnostics)?;
        return Some(LvsProbe::Command(argv, at));
    };

    let url = format!("{scheme}://{at}{target}");
    if !target.starts_with('/') || url.parse::<hyper::Uri>().is_err() {
        let message = format!("{} is not a path; write it like \"/healthz\"", shown(target));
        diagnostics.error(&join(path, scheme), message);
        return None;
    }

    let request = RawHttp::Request(Box::new(RawRequest {
        url: Some(url),
        host: raw.host.clone(),
        ca_file: raw.ca_file.clone(),
        insecure: raw.insecure,
        status: raw.status.clone(),
        body: raw.body.clone(),
        ..RawRequest::default()
    }));
    super::http::request(path, &request, diagnostics).map(LvsProbe::Http)
}
