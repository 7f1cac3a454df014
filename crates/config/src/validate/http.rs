//! Validates HTTP requests, and the VIP probe.

use hyper::header::{HOST, HeaderName, HeaderValue};
use hyper::http::uri::Authority;
use rustls::pki_types::ServerName;
use vipward_sys::http::{HttpOptions, HttpTarget, ProxyProtocol, Trust};

use crate::problem::{Diagnostics, join, shown};
use crate::raw::{RawHttp, RawProbe, RawProxyProtocol, RawRequest, RawStatus};
use crate::typed::VipProbe;

pub(super) fn request(
    path: &str,
    raw: &RawHttp,
    diagnostics: &mut Diagnostics,
) -> Option<HttpTarget> {
    let raw = match raw {
        RawHttp::Url(text) => return url(path, text, diagnostics),
        RawHttp::Request(raw) => raw,
    };

    let mut error = |key: &str, message: &str| diagnostics.error(&format!("{path}.{key}"), message);
    let options = options(raw, &mut error);
    let Some(text) = &raw.url else {
        error("url", "is missing; for example, write \"http://127.0.0.1:80/healthz\"");
        return None;
    };
    let target = url(&join(path, "url"), text, diagnostics)?.with_options(options);

    let tls_keys = [
        ("sni", raw.sni.is_some()),
        ("ca_file", raw.ca_file.is_some()),
        ("insecure", raw.insecure),
    ];
    for (key, _) in tls_keys.iter().filter(|(_, set)| *set && !target.is_https()) {
        diagnostics
            .error(&join(path, key), "requires an https:// URL; change the URL or remove it");
    }
    if target.is_https() && ServerName::try_from(target.server_name()).is_err() {
        let name = target.server_name();
        diagnostics.error(path, format!("{name:?} is not a valid TLS server name; set `sni`"));
    }

    Some(target)
}

fn url(path: &str, text: &str, diagnostics: &mut Diagnostics) -> Option<HttpTarget> {
    let target = text.parse::<HttpTarget>();
    let example = "for example, write \"http://127.0.0.1:80/healthz\"";
    target.map_err(|error| diagnostics.error(path, format!("{error}; {example}"))).ok()
}

fn options(raw: &RawRequest, error: &mut dyn FnMut(&str, &str)) -> HttpOptions {
    let host = raw.host.as_ref().filter(|host| !host.contains('@'));
    let host = host.and_then(|host| host.parse::<Authority>().ok());
    if host.is_none() && raw.host.is_some() {
        error("host", "must be a host name with an optional port, such as \"www.example.com\"");
    }

    let mut headers = Vec::new();
    for (name, value) in raw.headers.iter().flatten() {
        let key = join("headers", name);
        match (name.parse::<HeaderName>(), value.parse::<HeaderValue>()) {
            (Ok(name), _) if name == HOST => error(&key, "set the Host header with the key `host`"),
            (Ok(name), Ok(value)) => headers.push((name, value)),
            (Err(_), _) => error(&key, "is not a valid header name; use letters, digits and `-`"),
            (_, Err(_)) => error(&key, "contains a control character; remove it"),
        }
    }

    if raw.insecure && raw.ca_file.is_some() {
        error("ca_file", "has no effect with `insecure = true`; remove one of them");
    }
    for (key, path) in [("ca_file", &raw.ca_file), ("unix_socket", &raw.unix_socket)] {
        if path.as_ref().is_some_and(|path| path.is_relative()) {
            error(key, "must be an absolute path");
        }
    }

    HttpOptions {
        host,
        sni: raw.sni.clone(),
        headers,
        trust: match &raw.ca_file {
            Some(path) => Trust::File(path.clone()),
            None if raw.insecure => Trust::Any,
            None => Trust::System,
        },
        unix_socket: raw.unix_socket.clone(),
        proxy_protocol: raw.proxy_protocol.map(|version| match version {
            RawProxyProtocol::V1 => ProxyProtocol::V1,
            RawProxyProtocol::V2 => ProxyProtocol::V2,
        }),
        status: status_codes(raw.status.as_deref().unwrap_or_default(), error),
        single_statuses: raw.status.iter().flatten().filter_map(single_code).collect(),
        body: raw.body.clone(),
    }
}

fn single_code(status: &RawStatus) -> Option<u16> {
    match status {
        RawStatus::Code(code) => Some(*code),
        RawStatus::Range(_) => None,
    }
}

fn status_codes(list: &[RawStatus], error: &mut dyn FnMut(&str, &str)) -> Vec<u16> {
    let code = |text: &str| text.parse::<u16>().ok().filter(|code| (200..600).contains(code));
    let mut codes = Vec::new();
    for status in list {
        match status {
            RawStatus::Code(code) => codes.push(*code),
            RawStatus::Range(text) => {
                let range =
                    text.split_once('-').and_then(|(from, to)| Some(code(from)?..=code(to)?));
                match range.filter(|range| !range.is_empty()) {
                    Some(range) => codes.extend(range),
                    None => error(
                        "status",
                        &format!(
                            "{} is not a range of codes from 200 to 599; write it like \"200-299\"",
                            shown(text)
                        ),
                    ),
                }
            }
        }
    }
    codes
}

/// A request that is sent to a VIP, which a Unix socket cannot reach.
pub(super) fn vip_request(
    path: &str,
    raw: &RawHttp,
    diagnostics: &mut Diagnostics,
) -> Option<HttpTarget> {
    let target = request(path, raw, diagnostics)?;
    if target.host().is_none() {
        diagnostics.error(&join(path, "unix_socket"), "cannot reach a VIP; remove it");
    }
    Some(target)
}

pub(super) fn probe(path: &str, raw: &RawProbe, diagnostics: &mut Diagnostics) -> Option<VipProbe> {
    Some(VipProbe {
        target: vip_request(&join(path, "http"), raw.http.as_ref()?, diagnostics)?,
        interval: raw.interval.shortest(crate::raw::PROBE_INTERVAL).0,
        is_paced: raw.interval == crate::scalars::Interval::Auto,
        timeout: raw.timeout.0,
        alarm_after: raw.alarm_after.0,
    })
}
