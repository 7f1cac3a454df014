//! Converts a `virtual_server` to one of `[[lvs.services]]` for each of its addresses or firewall marks.

use std::net::{IpAddr, Ipv4Addr};

use vipward_sys::quoting::toml_string;

use super::listeners::Listener;
use super::servers::{Server, hooks, servers};
use super::settings::{Keys, Report, Settings, inline};
use super::syntax::canonical;
use crate::note::Note;
use crate::plan::Annotated;
use crate::tree::Entry;
use crate::write::array;

const SCHEDULERS: &[&str] = &[
    "dh", "fo", "lblc", "lblcr", "lc", "mh", "nq", "ovf", "rr", "sed", "sh", "twos", "wlc", "wrr",
];
/// keepalived's default `persistence_timeout`.
const PERSISTENCE_SECONDS: u32 = 360;
const MAX_PERSISTENCE_SECONDS: u32 = 31 * 86_400;

/// One of `[[lvs.services]]`, as TOML text.
#[derive(Clone, Debug)]
pub(crate) struct Service {
    pub(crate) keys: Keys,
    /// The checks, if all servers have the same.
    pub(crate) checks: Vec<String>,
    pub(crate) servers: Vec<Annotated<String>>,
}

impl Service {
    /// Whether it has `mh-port` or `sh-port`, so that all directors choose the same server for a connection.
    pub(super) fn hashes_by_port(&self) -> bool {
        self.keys.iter().any(|(key, value)| *key == "flags" && value.contains("-port"))
    }

    /// Whether both behave the same, wherever their lines are and in whichever order they list their servers.
    pub(super) fn is_equivalent(&self, other: &Self) -> bool {
        let sorted = |service: &Self| {
            let mut servers: Vec<String> =
                service.servers.iter().map(|it| it.value.clone()).collect();
            servers.sort_unstable();
            servers
        };
        self.keys == other.keys && self.checks == other.checks && sorted(self) == sorted(other)
    }
}

/// The keys that identify a service. `own` is the node's own address.
pub(super) fn identity(
    entry: &Entry,
    listener: Listener,
    own: Option<IpAddr>,
    report: &mut Report,
) -> Keys {
    let address = match listener {
        Listener::Mark(mark) => return vec![("fwmark", mark.to_string())],
        Listener::Address(address) if Some(address.ip()) == own => {
            format!("self:{}", address.port())
        }
        Listener::Address(address) => address.to_string(),
    };

    let given = entry.body.iter().find(|it| it.is("protocol"));
    if given.is_none() {
        let text = "a virtual_server without `protocol` is a UDP service in keepalived, and so in \
                    the import. If you meant TCP, add `protocol TCP` and import again";
        report.note(Note::warning(&entry.at, text));
    }

    let protocol = report.value(given, "TCP, UDP or SCTP", |word| {
        ["tcp", "udp", "sctp"].into_iter().find(|it| it.eq_ignore_ascii_case(word))
    });
    vec![("address", toml_string(&address)), ("protocol", toml_string(protocol.unwrap_or("udp")))]
}

/// Converts `entry` for one listener, whose [`identity`] is `keys`.
///
/// keepalived runs a script once for a whole `virtual_server_group`, so only its first service is `with_hooks`.
pub(super) fn service(
    entry: &Entry,
    listener: Listener,
    mut keys: Keys,
    with_hooks: bool,
    report: &mut Report,
) -> Service {
    let settings = Settings::default().inside(entry);
    let (real, sorry) = servers(entry, listener, &settings, report);
    let Some(first) = real.first() else {
        report.block(entry, "it has no usable real_server; add one, or remove the block");
        return Service { keys, checks: Vec::new(), servers: Vec::new() };
    };

    let all: Vec<&Server<'_>> = real.iter().chain(&sorry).collect();
    let ipv6 = is_ipv6(listener, &all, &settings, report);
    if matches!(listener, Listener::Mark(_)) && ipv6 != first.address.is_ipv6() {
        keys.push(("ipv6", ipv6.to_string()));
    }
    keys.extend(scheduling(entry, &settings, report));
    keys.extend(persistence(listener, ipv6, &settings, report));
    keys.push(("forward", toml_string(first.forward)));
    keys.push(("on_down", toml_string(first.on_down)));

    let hooks = hooks(
        [("on_service_up", "quorum_up"), ("on_service_down", "quorum_down")],
        &settings,
        report,
    );
    let quorum = report.number(settings.get("quorum"), 1..=u32::MAX).unwrap_or(1);
    match min_servers(real.iter().map(|it| u64::from(it.weight)).collect(), u64::from(quorum)) {
        Some(1) => {}
        Some(count) => keys.push(("min_servers", count.to_string())),
        // Without a sorry server or a script, keepalived only logs the loss of quorum.
        None if sorry.is_none() && hooks.is_empty() => {}
        None => report.block(
            settings.get("quorum").unwrap_or(entry),
            "quorum is a sum of weights, and no number of servers (min_servers) is equivalent with \
             these weights; change the quorum or the weights",
        ),
    }

    keys.push(("fail_open", "false".to_owned()));
    keys.extend(
        sorry.iter().map(|it| ("sorry_server", inline(&it.keys(first.forward, first.on_down)))),
    );
    if with_hooks {
        keys.extend(hooks);
    }

    let are_shared = real.iter().all(|it| it.checks == first.checks);
    let row = |server: &Server<'_>| {
        let mut keys = server.keys(first.forward, first.on_down);
        if !are_shared {
            keys.push(("checks", format!("[{}]", server.checks.join(", "))));
        }
        if with_hooks {
            keys.extend_from_slice(&server.hooks);
        }
        Annotated::new(inline(&keys)).lines(&server.entry.at, server.entry.end)
    };
    let checks = if are_shared { first.checks.clone() } else { Vec::new() };
    Service { keys, checks, servers: real.iter().map(row).collect() }
}

/// The service's address family. Only tunnelled servers may have the other one.
fn is_ipv6(
    listener: Listener,
    servers: &[&Server<'_>],
    settings: &Settings<'_>,
    report: &mut Report,
) -> bool {
    let given = report.value(settings.get("ip_family"), "inet or inet6", |word| {
        ["inet", "inet6"].contains(&word).then_some(word == "inet6")
    });

    let mut untunnelled = servers.iter().filter(|it| it.forward != "tunnel");
    let ipv6 = match listener {
        Listener::Address(address) => address.is_ipv6(),
        Listener::Mark(_) => given
            .or_else(|| untunnelled.clone().next().map(|it| it.address.is_ipv6()))
            .unwrap_or_else(|| servers.iter().all(|it| it.address.is_ipv6())),
    };

    if let Some(other) = untunnelled.find(|it| it.address.is_ipv6() != ipv6) {
        report.block(other.entry, "its IP version differs from the service's; use TUN");
    }
    ipv6
}

fn scheduling(entry: &Entry, settings: &Settings<'_>, report: &mut Report) -> Keys {
    let expected = format!("one of {}", SCHEDULERS.join(", "));
    let known = |word: &str| SCHEDULERS.iter().copied().find(|it| *it == word);
    let scheduler = report.value(settings.get("lvs_sched"), &expected, known).unwrap_or("wlc");
    let is_hashing = matches!(scheduler, "mh" | "sh");

    let mut chosen = None;
    for line in &entry.body {
        match line.keyword().split_once('-') {
            Some((owner @ ("mh" | "sh"), _)) if chosen != Some(owner) => {
                report.block(
                    line,
                    &format!("it applies only after `lb_algo {owner}`; move or remove it"),
                );
            }
            None if canonical(line.keyword()) == "lvs_sched" => chosen = Some(scheduler),
            Some(_) | None => {}
        }
    }

    // The kernel has three flags, whose meaning depends on the scheduler.
    let mut flags = Vec::new();
    for (flag, meaning) in
        [("flag-1", Some("fallback")), ("flag-2", Some("port")), ("flag-3", None)]
    {
        let name = meaning
            .filter(|_| is_hashing)
            .map_or_else(|| flag.to_owned(), |it| format!("{scheduler}-{it}"));
        if settings.get(flag).or(settings.get(&name)).is_some() {
            flags.push(name);
        }
    }

    let mut keys = vec![("scheduler", toml_string(scheduler))];
    if is_hashing || !flags.is_empty() {
        keys.push(("flags", array(&flags)));
    }
    if let Some(ops) = settings.get("ops") {
        let protocol = settings.get("protocol").and_then(|it| it.words.get(1));
        if protocol.is_some_and(|it| !it.eq_ignore_ascii_case("udp")) {
            report.block(ops, "it applies only to UDP; remove it");
        }
        keys.push(("one_packet", "true".to_owned()));
    }
    keys
}

fn persistence(
    listener: Listener,
    ipv6: bool,
    settings: &Settings<'_>,
    report: &mut Report,
) -> Keys {
    let given = settings.get("persistence_timeout");
    let seconds = match given {
        Some(entry) if entry.words.len() == 1 => Some(PERSISTENCE_SECONDS),
        Some(_) | None => report.number(given, 0..=MAX_PERSISTENCE_SECONDS).filter(|it| *it > 0),
    };

    let granularity = settings.get("persistence_granularity");
    let prefix = if ipv6 {
        report.number(granularity, 1..=128)
    } else {
        report.value(granularity, "a netmask such as 255.255.255.0", |word| {
            let mask = word.parse::<Ipv4Addr>().ok()?.to_bits();
            (mask != 0 && mask.leading_ones() == mask.count_ones()).then_some(mask.leading_ones())
        })
    };

    let is_any_port = matches!(listener, Listener::Address(address) if address.port() == 0);
    let implied = (prefix.is_some() || is_any_port).then_some(PERSISTENCE_SECONDS);
    let mut keys = Keys::new();
    keys.extend(seconds.or(implied).map(|it| ("persistence", format!("\"{it}s\""))));
    keys.extend(prefix.map(|it| ("persistence_prefix", it.to_string())));
    keys
}

/// The number of servers that always have a total weight of at least `quorum`, while fewer never do.
fn min_servers(mut weights: Vec<u64>, quorum: u64) -> Option<usize> {
    weights.retain(|weight| *weight > 0);
    weights.sort_unstable();
    let mut lightest = 0_u64;
    let fewer = weights.iter().position(|weight| {
        lightest += weight;
        lightest >= quorum
    })?;
    let heaviest: u64 = weights.iter().rev().take(fewer).sum();
    (heaviest < quorum).then_some(fewer + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn min_servers_agrees_with_quorum_for_every_set_of_healthy_servers() {
        for digits in 0..4_u64.pow(4) {
            let weights: Vec<u64> = (0..4).map(|place| (digits >> (2 * place)) & 3).collect();
            for quorum in 1..=13 {
                let agrees = |count: &usize| {
                    (0..16_usize).all(|healthy| {
                        let up =
                            weights.iter().enumerate().filter(|(at, _)| (healthy >> at) & 1 == 1);
                        let up: Vec<u64> = up.map(|(_, it)| *it).filter(|it| *it > 0).collect();
                        (up.iter().sum::<u64>() >= quorum) == (up.len() >= *count)
                    })
                };
                let usable = weights.iter().filter(|it| **it > 0).count();
                let expected = (1..=usable).find(agrees);
                assert_eq!(min_servers(weights.clone(), quorum), expected, "{weights:?} {quorum}");
            }
        }
    }
}
