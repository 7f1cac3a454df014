//! Validates the constraints between keys, and converts a [`RawConfig`] to a [`Config`]. Every violation is reported.

mod alibaba;
mod arbiter;
mod checks;
mod consistency_section;
mod drills;
mod groups;
mod hooks;
mod http;
mod lvs;
mod lvs_defects;
mod lvs_servers;
mod lvs_services;
mod nodes;
mod prevention;
mod reserved;
mod site;
mod webhooks;

pub(crate) use checks::DEFAULT_CHECK_TIMEOUT;
use std::time::Duration;

use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};

use axum::http::Uri;
use rustls::pki_types::DnsName;
use vipward_core::{ClaimMode, OnStop, Timing};

use super::digest::shared;
use super::problem::Diagnostics;
use super::raw::{RawClaim, RawCloud, RawConfig, RawLevel, RawLog, RawOnStop, RawProvider};
use super::typed::{
    Address, Admin, Cloud, Config, Group, Level, Limits, LogFormat, Node, NodeChoice, Provider,
    State, Telemetry, Tls,
};

/// Runs all validation. Returns a configuration only if `diagnostics` contains no error.
pub(super) fn apply(raw: &RawConfig, diagnostics: &mut Diagnostics) -> Option<Config> {
    let nodes = nodes::nodes(raw, diagnostics);
    let node = choice(raw, diagnostics);
    let timing = timing(raw, diagnostics);
    alibaba::check(raw, diagnostics);
    let groups = groups::groups(raw, &nodes, diagnostics);
    let checks = checks::checks(raw, diagnostics);
    let hooks = hooks::hooks(raw, diagnostics);
    let webhooks = webhooks::webhooks(raw, diagnostics);
    let consistency = consistency_section::consistency(raw, diagnostics);
    let lvs = lvs::lvs(raw, &nodes, &groups, diagnostics);
    let ignored_facts = site::ignored_facts(&raw.site, diagnostics);
    let prevention = prevention::prevention(&raw.prevention, diagnostics);
    let drills = drills::drills(raw.drills.as_ref(), &groups, diagnostics);
    let cloud = cloud(&raw.cloud, &groups, diagnostics);
    let arbiter = arbiter::arbiter(raw, diagnostics);
    let admin = admin(raw, &nodes, diagnostics);
    let tls = tls(raw, &nodes, diagnostics);

    if !diagnostics.errors.is_empty() {
        return None;
    }

    let shared = shared(raw)
        .map_err(|error| {
            diagnostics.error("", format!("cannot compute the configuration digest: {error}"))
        })
        .ok();
    let (digest, canonical) = shared?;

    let mut config = Config {
        cluster: raw.cluster.clone()?,
        node,
        timing: timing?,
        probation: raw.timing.probation.0,
        restart_grace: raw.timing.restart_grace.0,
        on_stop: match raw.timing.on_stop {
            RawOnStop::Handover => OnStop::Handover,
            RawOnStop::Hold => OnStop::Hold,
        },
        key_file: raw.security.key_file.clone(),
        tls,
        nodes,
        first_group: groups.first().map(|group| group.name.clone()).unwrap_or_default(),
        groups,
        cloud: cloud?,
        arbiter,
        limits: Limits { moves_per_hour: raw.limits.moves_per_hour, repairs: raw.limits.repairs },
        checks,
        ignored_facts,
        consistency: consistency.unwrap_or_default().with_table_of(lvs.as_ref()),
        lvs,
        prevention,
        drills,
        hooks,
        webhooks,
        admin,
        state: State {
            directory: raw.state.directory.clone(),
            journal_size: raw.state.journal_size.0,
        },
        telemetry: telemetry(raw, diagnostics),
        digest,
        canonical,
        warnings: diagnostics.warnings.clone(),
        locations: diagnostics.locations.clone(),
        earlier_queues: Vec::new(),
        effective: serde_json::to_value(raw).ok()?,
    };

    drills::allow_for_slow_moves(raw.drills.as_ref(), &mut config);
    config.warn_about_checks_of_vips();
    Some(config)
}

/// Reports every value that duplicates an earlier entry.
fn unique<T: Display + PartialEq>(
    diagnostics: &mut Diagnostics,
    entries: impl IntoIterator<Item = (String, T)>,
    remedy: &str,
) {
    let mut seen: Vec<(String, T)> = Vec::new();
    for (path, value) in entries {
        if let Some((first, _)) = seen.iter().find(|(_, other)| *other == value) {
            let at = diagnostics
                .locations
                .line(first)
                .map_or_else(String::new, |l| format!(" (line {l})"));
            let message = format!("duplicate {value}: already used by {first}{at}; {remedy}");
            diagnostics.error(&path, message);
        } else {
            seen.push((path, value));
        }
    }
}

fn choice(raw: &RawConfig, diagnostics: &mut Diagnostics) -> NodeChoice {
    if raw.node == "auto" {
        return NodeChoice::Auto;
    }
    if let Some(names) = nodes::names(raw)
        && let Err(fault) = nodes::known(&raw.node, &names)
    {
        diagnostics.error("node", fault);
    }
    NodeChoice::Named(raw.node.clone())
}

fn timing(raw: &RawConfig, diagnostics: &mut Diagnostics) -> Option<Timing> {
    let timing = &raw.timing;
    Timing::new(
        timing.heartbeat_interval.0,
        timing.misses,
        timing.reconcile_interval.0,
        timing.crash_detection,
    )
    .map_err(|error| diagnostics.error("timing", error.to_string()))
    .ok()
}

/// Above the 3 s that the realistic cloud profile assumes.
const DEFAULT_PROPAGATION_DELAY: Duration = Duration::from_secs(5);

/// The default of `cloud.move_timeout` for clouds that move an address in two steps.
const TWO_STEP_MOVE_TIMEOUT: Duration = Duration::from_secs(120);

fn cloud(raw: &RawCloud, groups: &[Group], diagnostics: &mut Diagnostics) -> Option<Cloud> {
    let endpoint_url = raw.endpoint_url.clone();
    let is_alibaba = raw.provider == RawProvider::Alibaba;
    if raw.provider != RawProvider::Simulated && endpoint_url.as_deref().is_some_and(is_in_clear) {
        let role = if is_alibaba { "RAM" } else { "IAM" };
        diagnostics.warn(
            "cloud.endpoint_url",
            format!(
                "is not encrypted, which exposes the {role} role's session token on the \
                 network; use an https:// URL"
            ),
        );
    }

    let provider = match (raw.provider, endpoint_url) {
        (RawProvider::Aws, endpoint_url) => Provider::Aws { endpoint_url },
        (RawProvider::Alibaba, endpoint_url) => Provider::Alibaba { endpoint_url },
        (RawProvider::Simulated, Some(endpoint_url)) => {
            diagnostics.warn(
                "cloud.provider",
                "\"simulated\" is for testing and moves no real address; remove it before \
                 production use",
            );
            Provider::Simulated { endpoint_url }
        }
        (RawProvider::Simulated, None) => {
            if !diagnostics.locations.has("cloud.endpoint_url") {
                diagnostics.error(
                    "cloud.endpoint_url",
                    "is missing; provider \"simulated\" requires the URL of `vipward \
                     simulated-cloud`, such as \"http://127.0.0.1:4566\"",
                );
            }
            return None;
        }
    };

    let claim = match raw.claim {
        RawClaim::Fast => ClaimMode::Fast,
        RawClaim::Fenced => ClaimMode::Fenced,
    };

    let region = raw.region.as_deref().map(|region| region.trim().to_owned());
    if let Some(region) = region.as_ref().filter(|region| !is_region(region)) {
        let message = if is_alibaba {
            format!("{region:?} is not an Alibaba Cloud region ID, such as \"cn-hangzhou\"")
        } else {
            format!("{region:?} is not an AWS region name, such as \"eu-west-1\"")
        };
        // The region becomes part of a host name.
        let fits = region.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
        if !fits || region.is_empty() {
            diagnostics.error("cloud.region", message);
        } else if !is_alibaba {
            diagnostics.warn("cloud.region", message);
        }
    }

    let propagation_delay = match (raw.propagation_delay, raw.provider) {
        (Some(delay), _) => delay.0,
        (None, RawProvider::Aws | RawProvider::Alibaba) => DEFAULT_PROPAGATION_DELAY,
        (None, RawProvider::Simulated) => Duration::ZERO,
    };

    let mut addresses = groups.iter().flat_map(|group| &group.addresses);
    let two_steps =
        is_alibaba || addresses.any(|it| matches!(it, Address::Command { reassigns: false, .. }));
    let default = if two_steps { TWO_STEP_MOVE_TIMEOUT } else { raw.call_timeout.0 };
    let move_timeout = raw.move_timeout.map_or(default, |timeout| timeout.0);

    let throttle = vipward_core::Throttle {
        burst: raw.call_burst,
        per_minute: raw.calls_per_minute.unwrap_or(vipward_core::Throttle::EC2.per_minute),
        counts_reads: is_alibaba || raw.calls_per_minute.is_some(),
    };

    Some(Cloud {
        provider,
        region,
        call_timeout: raw.call_timeout.0,
        propagation_delay,
        move_timeout,
        preflight_interval: raw.preflight_interval.0,
        throttle,
        claim,
    })
}

/// Whether requests to that URL leave the machine unencrypted.
fn is_in_clear(url: &str) -> bool {
    let Ok(url) = url.trim().parse::<Uri>() else { return false };
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    let here = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|host| host.is_loopback());
    url.scheme_str() == Some("http") && !here
}

/// Whether `text` has the form of an AWS region's name.
#[must_use]
pub fn is_region(text: &str) -> bool {
    let mut parts = text.split('-');
    let letters = |part: &str| !part.is_empty() && part.chars().all(|c| c.is_ascii_lowercase());
    let digits = |part: &str| !part.is_empty() && part.chars().all(|c| c.is_ascii_digit());
    let last = parts.next_back().is_some_and(digits);
    let before: Vec<&str> = parts.collect();
    last && before.len() >= 2 && before.into_iter().all(letters)
}

fn tls(raw: &RawConfig, nodes: &[Node], diagnostics: &mut Diagnostics) -> Option<Tls> {
    let tls = raw.security.tls.as_ref()?;
    for node in nodes.iter().filter(|node| DnsName::try_from(node.name.as_str()).is_err()) {
        diagnostics.error(
            &node.path,
            format!(
                "{} is not a valid DNS name, which its TLS certificate requires; rename the \
                 node, or remove security.tls",
                node.name
            ),
        );
    }

    if !tls.required {
        diagnostics.warn(
            "security.tls.required",
            "is false, so nodes without TLS are accepted; remove this key once all nodes use TLS",
        );
    }

    Some(Tls {
        cert: tls.cert.clone()?,
        key: tls.key.clone()?,
        ca: tls.ca.clone()?,
        required: tls.required,
    })
}

/// The maximum length of a Unix socket path: `sun_path` has 108 bytes, including the final NUL (unix(7)).
const MAX_SOCKET_PATH_BYTES: usize = 107;

fn admin(raw: &RawConfig, nodes: &[Node], diagnostics: &mut Diagnostics) -> Admin {
    let Admin { socket, listen, hosts } = Admin {
        socket: raw.admin.socket.clone(),
        listen: raw.admin.listen,
        hosts: raw.admin.hosts.clone(),
    };

    for (index, host) in hosts.iter().enumerate() {
        if DnsName::try_from(host.as_str()).is_err() {
            diagnostics.error(
                &format!("admin.hosts[{index}]"),
                format!("{host:?} is not a valid host name; omit the scheme, port and path"),
            );
        }
    }

    // A group without addresses relies on external health checks of this port.
    let checked = raw.groups.iter().flatten().any(|group| group.addresses.is_empty());
    if nodes.iter().any(|node| listen.on(node).ip().is_unspecified()) && !checked {
        diagnostics.warn(
            "admin.listen",
            format!(
                "{listen} exposes the status, journal and metrics on every interface; bind the \
                 address that your monitoring uses (docs/monitoring.md), and restrict access \
                 with a security group or firewall"
            ),
        );
    }

    let length = socket.as_os_str().len();
    if length > MAX_SOCKET_PATH_BYTES {
        diagnostics.error(
            "admin.socket",
            format!(
                "has {length} bytes, but a Unix socket path is limited to \
                 {MAX_SOCKET_PATH_BYTES}; use a shorter path"
            ),
        );
    }

    for node in nodes {
        let ip = listen.on(node).ip();
        let clash = |link: &&SocketAddr| {
            let all = ip.is_unspecified() || link.ip().is_unspecified();
            link.port() == listen.port() && (all || link.ip() == ip)
        };
        if let Some(link) = node.bind_addresses().iter().find(clash) {
            diagnostics.error(
                "admin.listen",
                format!(
                    "{listen} conflicts with the link {link} of {}; choose a different port",
                    node.name
                ),
            );
        }
    }

    Admin { socket, listen, hosts }
}

fn telemetry(raw: &RawConfig, diagnostics: &mut Diagnostics) -> Telemetry {
    let endpoint = raw.telemetry.otlp_endpoint.as_deref();
    if endpoint.is_some_and(|url| url.to_ascii_lowercase().starts_with("https:")) {
        diagnostics.error(
            "telemetry.otlp_endpoint",
            "https is not supported; export to a local collector that forwards the data",
        );
    }

    Telemetry {
        log: match raw.telemetry.log {
            RawLog::Json => LogFormat::Json,
            RawLog::Text => LogFormat::Text,
        },
        level: match raw.telemetry.level {
            RawLevel::Error => Level::Error,
            RawLevel::Warn => Level::Warn,
            RawLevel::Info => Level::Info,
            RawLevel::Debug => Level::Debug,
            RawLevel::Trace => Level::Trace,
        },
        otlp_endpoint: raw.telemetry.otlp_endpoint.clone(),
    }
}
