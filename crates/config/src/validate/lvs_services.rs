//! Validates `[[lvs.services]]`: each service's identity and scheduling.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::lvs_servers::{self, argv};
use super::unique;
use crate::lvs::{LvsForward, LvsOnDown, LvsProtocol, LvsService, LvsServiceName};
use crate::problem::{Diagnostics, either, join, shown};
use crate::raw::{RawLvs, RawLvsService};

/// The valid services. `own_ipv6` is the family of the directors' own addresses.
pub(super) fn services(
    lvs: &RawLvs,
    own_ipv6: bool,
    diagnostics: &mut Diagnostics,
) -> Vec<LvsService> {
    let (mut services, mut names) = (Vec::new(), Vec::new());
    for (index, raw) in lvs.services.iter().enumerate() {
        let path = format!("lvs.services[{index}]");
        let Some(name) = name(&path, raw, own_ipv6, diagnostics) else { continue };
        let own = matches!(name, LvsServiceName::At(_, at) if at.ip().is_unspecified());
        if lvs.sync && own {
            diagnostics.warn(
                &join(&path, "address"),
                "differs between the directors, so synchronized connections do not survive a \
                 failover; use a shared address, as docs/lvs.md describes",
            );
        }

        let service = service(&path, raw, name, diagnostics);
        let mut servers = service.servers.iter().chain(&service.sorry_server);
        if lvs.sync && servers.any(|server| server.address.is_ipv6() != name.is_ipv6()) {
            diagnostics.error(
                &path,
                "mixes IPv4 and IPv6, which the kernel cannot synchronize; use one family, or \
                 disable lvs.sync",
            );
        }

        if service.uses(LvsForward::FullNat) {
            full_nat(&join(&path, "forward"), &service, lvs.sync, diagnostics);
        }

        services.push(service);
        names.push((path, name));
    }

    unique(diagnostics, names, "declare each service once");
    services
}

fn full_nat(key: &str, service: &LvsService, has_sync: bool, diagnostics: &mut Diagnostics) {
    let has_port = matches!(service.name, LvsServiceName::At(LvsProtocol::Tcp | LvsProtocol::Udp, at) if at.port() != 0);
    let is_mixed = [LvsForward::Nat, LvsForward::Direct, LvsForward::Tunnel]
        .into_iter()
        .any(|other| service.uses(other));

    if service.name.is_ipv6() {
        diagnostics.error(key, "\"full-nat\" supports only IPv4; use \"nat\" with return routes");
    } else if !has_port {
        diagnostics.error(key, "\"full-nat\" requires an address with one TCP or UDP port; declare a service for each port");
    } else if is_mixed {
        diagnostics.error(key, "\"full-nat\" applies to a whole service; set it there, and remove `forward` from its servers");
    } else if has_sync {
        diagnostics.warn(key, "\"full-nat\" connections do not survive a move, even with lvs.sync");
    }
}

fn name(
    path: &str,
    raw: &RawLvsService,
    own_ipv6: bool,
    diagnostics: &mut Diagnostics,
) -> Option<LvsServiceName> {
    let (key, message) = match (&raw.address, raw.fwmark) {
        (Some(_), Some(_)) => ("fwmark", "cannot be combined with address; remove one".to_owned()),
        (Some(_), None) if raw.ipv6.is_some() => {
            ("ipv6", "applies only to fwmark; remove it".to_owned())
        }
        (Some(text), None) => match address(text, own_ipv6) {
            Some(at) => return Some(LvsServiceName::At(raw.protocol, at)),
            None => (
                "address",
                format!(
                    "{} is not a service address; write it like \"10.0.1.50:80\", \
                     \"[2001:db8::50]:80\" or \"self:80\"",
                    shown(text)
                ),
            ),
        },
        (None, Some(mark)) => {
            let first = raw.servers.iter().flatten().next();
            let first = first.and_then(|it| lvs_servers::address(it.address.as_deref()?, 0));
            let ipv6 = raw.ipv6.unwrap_or(first.is_some_and(|at| at.is_ipv6()));
            return Some(if ipv6 {
                LvsServiceName::Mark6(mark)
            } else {
                LvsServiceName::Mark(mark)
            });
        }
        (None, None) => {
            if ["address", "fwmark"].iter().any(|key| diagnostics.has_error(&join(path, key))) {
                return None;
            }
            ("address", "is missing; set address or fwmark".to_owned())
        }
    };

    diagnostics.error(&join(path, key), message);
    None
}

fn address(text: &str, own_ipv6: bool) -> Option<SocketAddr> {
    let Some(port) = text.strip_prefix("self:") else {
        let at = text.parse::<SocketAddr>().ok().filter(|at| !at.ip().is_unspecified())?;
        return Some(SocketAddr::new(at.ip(), at.port()));
    };
    let own: IpAddr =
        if own_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
    Some(SocketAddr::new(own, port.parse().ok()?))
}

fn service(
    path: &str,
    raw: &RawLvsService,
    name: LvsServiceName,
    diagnostics: &mut Diagnostics,
) -> LvsService {
    let mut require = |holds: bool, key: &str, message: &str| {
        if !holds {
            diagnostics.error(&join(path, key), message);
        }
    };

    let host_prefix = if name.is_ipv6() { 128 } else { 32 };
    let persistence = raw.persistence.map(|it| it.0).unwrap_or_default();
    let persistence_prefix = raw.persistence_prefix.unwrap_or(host_prefix);
    let persistent = raw.persistence.is_some();
    let min_servers = usize::from(raw.min_servers);

    require(
        raw.scheduler.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit()),
        "scheduler",
        "is not a scheduler's name; write it like \"mh\", \"rr\" or \"wlc\"",
    );
    require(persistence.subsec_nanos() == 0, "persistence", "must be a whole number of seconds");
    require(persistence_prefix <= host_prefix, "persistence_prefix", "must be at most 32 for IPv4");
    require(
        persistent || raw.persistence_prefix.is_none(),
        "persistence_prefix",
        "has no effect without persistence; set persistence, or remove it",
    );
    require(
        persistent || raw.fwmark.is_some() || name.port() != 0,
        "address",
        "has port 0, which matches all ports and requires persistence; set persistence or a port",
    );
    require(
        !raw.one_packet || raw.fwmark.is_some() || raw.protocol == LvsProtocol::Udp,
        "one_packet",
        "applies only to UDP; set protocol = \"udp\", or remove it",
    );
    require(
        raw.servers.as_ref().is_none_or(|servers| min_servers <= servers.len()),
        "min_servers",
        "exceeds the number of servers, so the service would always be down; decrease it",
    );

    let (mut servers, sorry_server) = lvs_servers::servers(path, raw, name, diagnostics);
    if raw.scheduler == "dh" && servers.iter().any(|it| it.when_unused == LvsOnDown::Quiesce) {
        servers.iter_mut().for_each(|it| it.when_unused = LvsOnDown::Remove);
        diagnostics.warn(
            &join(path, "scheduler"),
            "refuses the clients of a quiesced server, so failed servers are removed instead; use \"mh\"",
        );
    }

    LvsService {
        name,
        scheduler: raw.scheduler.clone(),
        flags: flags(path, raw, diagnostics),
        persistence_seconds: u32::try_from(persistence.as_secs()).unwrap_or(u32::MAX),
        persistence_prefix,
        one_packet: raw.one_packet,
        min_servers,
        fail_open: raw.fail_open,
        sorry_server,
        servers,
        on_up: argv(path, "on_service_up", raw.on_service_up.as_ref(), diagnostics),
        on_down: argv(path, "on_service_down", raw.on_service_down.as_ref(), diagnostics),
    }
}

fn flags(path: &str, raw: &RawLvsService, diagnostics: &mut Diagnostics) -> [bool; 3] {
    let scheduler = raw.scheduler.as_str();
    let hashes = matches!(scheduler, "mh" | "sh");
    let Some(given) = &raw.flags else { return [hashes, hashes, false] };

    let mut names = ["flag-1", "flag-2", "flag-3"].map(str::to_owned).to_vec();
    if hashes {
        // Other names of flags 1 and 2.
        names.extend([format!("{scheduler}-fallback"), format!("{scheduler}-port")]);
    }

    let mut flags = [false; 3];
    for flag in given {
        match names.iter().position(|name| name == flag) {
            Some(index) => flags[index % 3] = true,
            None => diagnostics.error(
                &join(path, "flags"),
                format!("{} is not a flag of this scheduler; use {}", shown(flag), either(&names)),
            ),
        }
    }
    flags
}
