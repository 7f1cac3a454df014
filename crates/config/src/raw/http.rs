//! An HTTP request, as health checks, the VIP probe and drills configure it; and `groups.probe`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::scalars::{HumanDuration, Interval, Kind};
use crate::typed::VipProbe;

/// An HTTP request.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(untagged)]
pub(crate) enum RawHttp {
    /// The URL.
    Url(#[schemars(extend("x-kind" = Kind::Url))] String),
    /// The URL, with options.
    Request(Box<RawRequest>),
}

/// The table form of an HTTP request.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawRequest {
    /// The `http://` or `https://` URL to request. Required.
    #[schemars(extend("x-kind" = Kind::Url))]
    pub url: Option<String>,
    /// The Host header. Default: the URL's host.
    #[schemars(length(min = 1))]
    pub host: Option<String>,
    /// The name for SNI and certificate verification. Default: the name in the Host header.
    #[schemars(length(min = 1))]
    pub sni: Option<String>,
    /// Additional request headers.
    pub headers: Option<BTreeMap<String, String>>,
    /// The trusted CA certificates (PEM). Default: the system's trust store.
    #[schemars(extend("x-kind" = Kind::Path))]
    pub ca_file: Option<PathBuf>,
    /// Whether to accept any server certificate. A health check still reports the certificate's expiry date.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub insecure: bool,
    /// The accepted status codes or ranges of codes, such as `["200-299", 401]`. Default: any 2xx or 3xx.
    #[schemars(length(min = 1, max = 32))]
    pub status: Option<Vec<RawStatus>>,
    /// Text that the first 256 KiB of the response body must contain.
    #[schemars(length(min = 1, max = 1024))]
    pub body: Option<String>,
    /// The PROXY protocol header to send before the request.
    pub proxy_protocol: Option<RawProxyProtocol>,
    /// A Unix socket to connect to instead of the URL's host and port.
    #[schemars(extend("x-kind" = Kind::Path))]
    pub unix_socket: Option<PathBuf>,
}

/// Accepted HTTP status codes.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(untagged)]
pub(crate) enum RawStatus {
    /// One code.
    Code(#[schemars(range(min = 200, max = 599))] u16),
    /// A range, such as "200-299".
    Range(String),
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RawProxyProtocol {
    /// Text format.
    V1,
    /// Binary format.
    V2,
}

/// `groups.probe`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawProbe {
    /// The probe's request, which must reach the group's VIP.
    #[schemars(required)]
    pub http: Option<RawHttp>,
    /// The time between probe requests. A shorter interval measures outages more precisely. "auto" means 5s, and 500ms
    /// after a failure or during a move.
    #[schemars(extend("x-minimum" = "50ms", "x-maximum" = "1min"))]
    pub interval: Interval,
    /// The timeout of the probe's request. The TCP connection must also be established within 1s.
    #[schemars(extend("x-minimum" = "100ms", "x-maximum" = "10s"))]
    pub timeout: HumanDuration,
    /// The alarm `vip-unreachable` is raised when all probe requests have failed for this long.
    #[schemars(extend("x-minimum" = "1s", "x-maximum" = "1h"))]
    pub alarm_after: HumanDuration,
}

/// The default time between probe requests, which is also the shortest with "auto".
pub(crate) const PROBE_INTERVAL: HumanDuration = HumanDuration::from_millis(500);

impl Default for RawProbe {
    fn default() -> Self {
        Self {
            http: None,
            interval: Interval::Fixed(PROBE_INTERVAL),
            timeout: HumanDuration(VipProbe::DEFAULT_TIMEOUT),
            alarm_after: HumanDuration::from_secs(15),
        }
    }
}
