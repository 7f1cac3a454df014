//! Converts the checkers of a `real_server`.

use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::time::Duration;

use vipward_sys::quoting::toml_string;

use super::settings::{Keys, Report, Settings, inline};
use crate::tree::Entry;
use crate::write::span;

// The limits of `[[lvs.services]]`.
const MAX_CHECKS: usize = 8;
const MAX_STATUSES: usize = 32;
const MAX_RETRIES: u32 = 99;
const INTERVALS: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(3600);
const MAX_TIMEOUT: Duration = Duration::from_secs(600);
const TIMEOUTS: RangeInclusive<Duration> = Duration::from_millis(10)..=MAX_TIMEOUT;

// keepalived's defaults.
const DELAY_LOOP: Duration = Duration::from_secs(60);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A real server's address as keepalived checks it, and its port in the kernel's table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Target {
    pub(super) checked: SocketAddr,
    pub(super) port: u16,
}

/// The checks of a real server, as inline tables. Each `url` becomes one check.
pub(super) fn checks<'a>(
    server: &'a Entry,
    target: Target,
    service: &Settings<'a>,
    report: &mut Report,
) -> Vec<String> {
    let mut checks = Vec::new();
    let inherited = service.inside(server);
    for checker in &server.body {
        let settings = inherited.inside(checker);
        let (kinds, retries, pause) = match checker.keyword() {
            "TCP_CHECK" => (vec![vec![("tcp", "true".to_owned())]], 1, 1),
            "HTTP_GET" | "SSL_GET" => (urls(checker, &settings, report), 1, 3),
            "MISC_CHECK" => {
                let command = report.command(settings.get("misc_path"));
                (command.map(|it| vec![("command", it)]).into_iter().collect(), 0, 1)
            }
            _ => continue,
        };
        if kinds.is_empty() {
            report.block(checker, "it has nothing to check; add a url or misc_path, or remove it");
        }

        let mut common = Keys::new();
        let timeout = if checker.is("MISC_CHECK") {
            // The default is the virtual server's delay_loop, even if the checker has its own.
            let default = report.seconds(service.get("delay_loop"), INTERVALS);
            let timeout = report.seconds(settings.get("misc_timeout"), TIMEOUTS);
            timeout.or(default).unwrap_or(DELAY_LOOP).min(MAX_TIMEOUT)
        } else {
            common.extend(destination(checker, target, &settings, report));
            report.seconds(settings.get("connect_timeout"), TIMEOUTS).unwrap_or(CONNECT_TIMEOUT)
        };

        let interval = report.seconds(settings.get("delay_loop"), INTERVALS).unwrap_or(DELAY_LOOP);
        common.push(("interval", toml_string(&span(interval))));
        let retries = report.number(settings.get("retry"), 0..=MAX_RETRIES).unwrap_or(retries);
        if retries > 0 {
            let given = report.seconds(settings.get("delay_before_retry"), INTERVALS);
            let pause = given.unwrap_or(Duration::from_secs(pause));
            if pause != interval {
                common.push(("retry_interval", toml_string(&span(pause))));
            }
        }
        common.push(("timeout", toml_string(&span(timeout))));
        common.push(("rise", "1".to_owned()));
        common.push(("fall", (retries + 1).to_string()));

        for mut keys in kinds {
            keys.extend_from_slice(&common);
            checks.push(inline(&keys));
        }
    }

    if checks.len() > MAX_CHECKS {
        report.block(server, &format!("reduce its checkers and URLs to at most {MAX_CHECKS}"));
    }
    checks
}

/// `ip` and `port`, where they are not the server's.
fn destination(
    checker: &Entry,
    target: Target,
    settings: &Settings<'_>,
    report: &mut Report,
) -> Keys {
    let mut keys = Keys::new();
    let ip =
        report.value(settings.get("connect_ip"), "an IP address", |it| it.parse::<IpAddr>().ok());
    keys.extend(
        ip.filter(|ip| *ip != target.checked.ip()).map(|ip| ("ip", toml_string(&ip.to_string()))),
    );

    let port = report.number(settings.get("connect_port"), 1..=65_535);
    let port = port.unwrap_or_else(|| u32::from(target.checked.port()));
    if port == 0 {
        report.block(checker, "its real server has no port; add connect_port");
    } else if port != u32::from(target.port) {
        keys.push(("port", port.to_string()));
    }
    keys
}

fn urls<'a>(checker: &'a Entry, settings: &Settings<'a>, report: &mut Report) -> Vec<Keys> {
    let is_tls = checker.is("SSL_GET");
    let convert = |url: &'a Entry| {
        let settings = settings.inside(url);
        if settings.get("path").is_none() {
            report.block(url, "add a path");
        }
        let path = report.value(settings.get("path"), "a URL path that starts with /", |it| {
            (it.starts_with('/') && it.chars().all(|c| c.is_ascii_graphic()))
                .then(|| toml_string(it))
        });

        let mut keys = vec![(if is_tls { "https" } else { "http" }, path.unwrap_or_default())];
        if is_tls {
            // keepalived does not verify certificates.
            keys.push(("insecure", "true".to_owned()));
        }

        let host = report.value(settings.get("virtualhost"), "a host name", |it| {
            let is_valid = |c: char| c.is_ascii_alphanumeric() || ".-_:".contains(c);
            (!it.is_empty() && it.chars().all(is_valid)).then(|| toml_string(it))
        });
        keys.extend(host.map(|host| ("host", host)));
        keys.push(("status", statuses(&url.body, report)));

        let expected = "plain text (letters, digits, spaces and _-:,=/<>), or use a MISC_CHECK";
        let body = report.value(settings.get("regex"), expected, |it| {
            let is_plain = |c: char| c.is_ascii_alphanumeric() || " _-:,=/<>".contains(c);
            (!it.is_empty() && it.chars().all(is_plain)).then(|| toml_string(it))
        });
        keys.extend(body.map(|body| ("body", body)));
        keys
    };

    checker.body.iter().filter(|it| it.is("url")).map(convert).collect()
}

/// The accepted status codes, as a TOML array of numbers and ranges.
fn statuses(url: &[Entry], report: &mut Report) -> String {
    let code = |word: &str| word.parse::<u16>().ok().filter(|it| (200..=599).contains(it));
    let status = |word: &String| match word.split_once('-') {
        Some((low, high)) => {
            let (low, high) = (code(low)?, code(high)?);
            (low <= high).then(|| format!("\"{low}-{high}\""))
        }
        None => code(word).map(|it| it.to_string()),
    };

    let Some(entry) = url.iter().find(|it| it.is("status_code")) else {
        return "[\"200-299\"]".to_owned();
    };
    let codes: Option<Vec<String>> = entry.words.iter().skip(1).map(status).collect();
    let codes = codes.unwrap_or_default();

    if codes.is_empty() || codes.len() > MAX_STATUSES {
        report.block(
            entry,
            &format!("list up to {MAX_STATUSES} status codes or ranges between 200 and 599"),
        );
    }
    format!("[{}]", codes.join(", "))
}
