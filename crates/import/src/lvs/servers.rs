//! Converts `real_server` and `sorry_server`.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use vipward_sys::quoting::toml_string;

use super::checks::{Target, checks};
use super::listeners::{Listener, address, is_group};
use super::settings::{Keys, Report, Settings};
use crate::tree::Entry;

/// A real server or the sorry server.
#[derive(Clone, Debug)]
pub(super) struct Server<'a> {
    pub(super) entry: &'a Entry,
    /// The address in the kernel's table.
    pub(super) address: SocketAddr,
    pub(super) weight: u32,
    pub(super) forward: &'static str,
    pub(super) on_down: &'static str,
    pub(super) checks: Vec<String>,
    pub(super) hooks: Keys,
}

impl Server<'_> {
    /// The keys that differ from vipward's defaults and from those of the service, except checks and hooks.
    pub(super) fn keys(&self, forward: &str, on_down: &str) -> Keys {
        let address = match self.address.port() {
            0 => self.address.ip().to_string(),
            _ => self.address.to_string(),
        };
        let mut keys = vec![("address", toml_string(&address))];
        if self.weight != 1 {
            keys.push(("weight", self.weight.to_string()));
        }
        if self.forward != forward {
            keys.push(("forward", toml_string(self.forward)));
        }
        if self.on_down != on_down {
            keys.push(("on_down", toml_string(self.on_down)));
        }
        keys
    }
}

/// The real servers of `service`, and its sorry server.
pub(super) fn servers<'a>(
    service: &'a Entry,
    listener: Listener,
    settings: &Settings<'a>,
    report: &mut Report,
) -> (Vec<Server<'a>>, Option<Server<'a>>) {
    // The real servers inherit this weight. Unlike their own, it cannot be 0.
    report.number(settings.get("weight"), 1..=65_535);

    let mut real = Vec::new();
    for entry in service.body.iter().filter(|it| it.is("real_server")) {
        let own = settings.inside(entry);
        let forward = forward(own.get("lvs_method"), report);
        let Some(target) = target(service, entry, listener, forward, report) else { continue };
        let hooks = [("on_server_up", "notify_up"), ("on_server_down", "notify_down")];
        real.push(Server {
            entry,
            address: SocketAddr::new(target.checked.ip(), target.port),
            weight: report.number(own.get("weight"), 0..=65_535).unwrap_or(1),
            forward,
            on_down: on_down(own.get("inhibit_on_failure"), report),
            checks: checks(entry, target, settings, report),
            hooks: self::hooks(hooks, &own, report),
        });
    }

    let sorry = settings.get("sorry_server").and_then(|entry| {
        let method = settings.get("sorry_server_lvs_method").or(settings.get("lvs_method"));
        let forward = forward(method, report);
        let target = target(service, entry, listener, forward, report)?;
        Some(Server {
            entry,
            address: SocketAddr::new(target.checked.ip(), target.port),
            weight: 1,
            forward,
            on_down: on_down(settings.get("sorry_server_inhibit"), report),
            checks: Vec::new(),
            hooks: Keys::new(),
        })
    });

    let mut seen = BTreeSet::new();
    for server in real.iter().chain(&sorry) {
        if !seen.insert(server.address) {
            report.block(server.entry, "its virtual_server already has this server; remove one");
        }
    }
    (real, sorry)
}

/// Converts scripts to hooks. `names` pairs vipward's keys with keepalived's keywords.
pub(super) fn hooks(
    names: [(&'static str, &str); 2],
    settings: &Settings<'_>,
    report: &mut Report,
) -> Keys {
    let mut keys = Keys::new();
    for (key, keyword) in names {
        keys.extend(report.command(settings.get(keyword)).map(|command| (key, command)));
    }
    if let Some(omega) = settings.get("omega").filter(|_| !keys.is_empty()) {
        report
            .block(omega, "vipward keeps the table and runs no LVS hooks when it stops; remove it");
    }
    keys
}

fn target(
    service: &Entry,
    server: &Entry,
    listener: Listener,
    forward: &str,
    report: &mut Report,
) -> Option<Target> {
    let written = address(server.words.get(1..).unwrap_or_default());
    let has_port = |it: &SocketAddr| it.port() != 0 || listener.port() == 0 || !is_group(service);
    let Some(checked) = written.filter(|it| has_port(it) && !it.ip().is_unspecified()) else {
        report.block(server, "name an IP address and a port");
        return None;
    };
    // Only NAT can change the port.
    let is_translated = forward == "nat" && checked.port() != 0;
    Some(Target { checked, port: if is_translated { checked.port() } else { listener.port() } })
}

fn forward(entry: Option<&Entry>, report: &mut Report) -> &'static str {
    let Some(entry) = entry else { return "nat" };
    let words: Vec<&str> = entry.words.iter().skip(1).map(String::as_str).collect();
    match words.as_slice() {
        ["NAT"] => "nat",
        ["DR"] => "direct",
        ["TUN"] | ["TUN", "type", "ipip"] => "tunnel",
        _ => {
            report.block(entry, "change its value to NAT, DR or TUN (IP in IP only)");
            "nat"
        }
    }
}

fn on_down(inhibit: Option<&Entry>, report: &mut Report) -> &'static str {
    if report.switch(inhibit) { "quiesce" } else { "remove" }
}
