//! `[lvs]`: LVS as the load balancer.

use std::net::IpAddr;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::lvs::{LvsForward, LvsOnDown, LvsProtocol};
use crate::scalars::{Command, HumanDuration, Kind};

/// `[lvs]`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawLvs {
    /// The group whose nodes are the LVS directors. Default: the first group.
    #[schemars(extend("x-kind" = Kind::Name))]
    pub group: Option<String>,
    /// Whether the two directors synchronize connections, which then survive failover.
    pub sync: bool,
    /// The VXLAN (UDP) port for connection synchronization.
    #[schemars(range(min = 1, max = 65535))]
    pub port: u16,
    /// The keepalived or `ipvsadm-restore` file that defines the LVS table. It is compared between nodes, and with the
    /// kernel's table.
    #[schemars(extend("x-kind" = Kind::Path))]
    pub file: Option<PathBuf>,
    /// Whether to allow schedulers that may send an unsynchronized connection to a different real server.
    pub any_scheduler: bool,
    /// The virtual services that vipward manages.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 1024))]
    pub services: Vec<RawLvsService>,
}

impl Default for RawLvs {
    fn default() -> Self {
        Self {
            group: None,
            sync: false,
            port: 4789,
            file: None,
            any_scheduler: false,
            services: Vec::new(),
        }
    }
}

/// `[[lvs.services]]`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawLvsService {
    /// `IP:PORT`, or `self:PORT` for each director's own address.
    pub address: Option<String>,
    /// A firewall mark, instead of `address`.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub fwmark: Option<u32>,
    /// Whether `fwmark` matches IPv6. Default: the first server's family.
    pub ipv6: Option<bool>,
    /// The protocol of `address`.
    pub protocol: LvsProtocol,
    /// The kernel's scheduler.
    #[schemars(length(min = 1, max = 15))]
    pub scheduler: String,
    /// Scheduler flags, as in `ipvsadm -b`. `mh` and `sh` always have fallback, and by default port.
    #[schemars(length(max = 3))]
    pub flags: Option<Vec<String>>,
    /// How long a client keeps its server.
    #[schemars(extend("x-minimum" = "1s", "x-maximum" = "744h"))]
    pub persistence: Option<HumanDuration>,
    /// The prefix length of clients that share a server.
    #[schemars(range(min = 1, max = 128))]
    pub persistence_prefix: Option<u8>,
    /// Whether each UDP datagram is scheduled separately.
    pub one_packet: bool,
    /// The forwarding method.
    pub forward: LvsForward,
    /// What happens to a failed server.
    pub on_down: LvsOnDown,
    /// The service is down with fewer usable servers.
    #[schemars(range(min = 1, max = 4096))]
    pub min_servers: u16,
    /// Whether every server that is not drained is used below `min_servers`, if there is no `sorry_server`.
    pub fail_open: bool,
    /// Replaces all servers below `min_servers`.
    pub sorry_server: Option<RawLvsSorryServer>,
    /// Checks that each server must pass.
    #[schemars(length(max = 8))]
    pub checks: Vec<RawLvsCheck>,
    /// The real servers.
    #[schemars(required, length(min = 1, max = 4096))]
    pub servers: Option<Vec<RawLvsServer>>,
    /// Runs when a server comes up.
    pub on_server_up: Option<Command>,
    /// Runs when a server goes down.
    pub on_server_down: Option<Command>,
    /// Runs when the service reaches `min_servers`.
    pub on_service_up: Option<Command>,
    /// Runs when it falls below `min_servers`.
    pub on_service_down: Option<Command>,
}

impl Default for RawLvsService {
    fn default() -> Self {
        Self {
            address: None,
            fwmark: None,
            ipv6: None,
            protocol: LvsProtocol::Tcp,
            scheduler: "mh".to_owned(),
            flags: None,
            persistence: None,
            persistence_prefix: None,
            one_packet: false,
            forward: LvsForward::Nat,
            on_down: LvsOnDown::Remove,
            min_servers: 1,
            fail_open: true,
            sorry_server: None,
            checks: Vec::new(),
            servers: None,
            on_server_up: None,
            on_server_down: None,
            on_service_up: None,
            on_service_down: None,
        }
    }
}

/// `lvs.services.servers`
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawLvsServer {
    /// `IP:PORT`, or `IP` for the service's port.
    #[schemars(required)]
    pub address: Option<String>,
    /// The scheduling weight. Default: 1.
    #[schemars(range(min = 0, max = 65535))]
    pub weight: Option<u16>,
    /// Overrides the service's.
    pub forward: Option<LvsForward>,
    /// Overrides the service's.
    pub on_down: Option<LvsOnDown>,
    /// Overrides the service's.
    #[schemars(length(max = 8))]
    pub checks: Option<Vec<RawLvsCheck>>,
    /// Overrides the service's.
    pub on_server_up: Option<Command>,
    /// Overrides the service's.
    pub on_server_down: Option<Command>,
}

/// `lvs.services.sorry_server`
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawLvsSorryServer {
    /// `IP:PORT`, or `IP` for the service's port.
    #[schemars(required)]
    pub address: Option<String>,
    /// The scheduling weight. Default: 1.
    #[schemars(range(min = 1, max = 65535))]
    pub weight: Option<u16>,
    /// Overrides the service's.
    pub forward: Option<LvsForward>,
    /// Applies while it is unused. Default: the service's.
    pub on_down: Option<LvsOnDown>,
}

/// `lvs.services.checks`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawLvsCheck {
    /// Opens a TCP connection.
    pub tcp: bool,
    /// Requests this path over HTTP.
    pub http: Option<String>,
    /// Requests this path over HTTPS.
    pub https: Option<String>,
    /// Runs this command.
    pub command: Option<Command>,
    /// Default: the server's.
    #[schemars(extend("x-kind" = Kind::Ip))]
    pub ip: Option<IpAddr>,
    /// Default: the server's.
    #[schemars(range(min = 1, max = 65535))]
    pub port: Option<u16>,
    /// The Host header and TLS name.
    #[schemars(length(min = 1))]
    pub host: Option<String>,
    /// Accepted codes or ranges. Default: `"200-399"`.
    #[schemars(length(min = 1, max = 32))]
    pub status: Option<Vec<RawStatus>>,
    /// Text that the body must contain.
    #[schemars(length(min = 1, max = 1024))]
    pub body: Option<String>,
    /// Trusted CA certificates. Default: the system's.
    #[schemars(extend("x-kind" = Kind::Path))]
    pub ca_file: Option<PathBuf>,
    /// Accept any certificate.
    pub insecure: bool,
    /// The time between runs.
    #[schemars(extend("x-minimum" = "100ms", "x-maximum" = "1h"))]
    pub interval: HumanDuration,
    /// The pause after a failure while the server is up. Default: `interval`.
    #[schemars(extend("x-minimum" = "100ms", "x-maximum" = "1h"))]
    pub retry_interval: Option<HumanDuration>,
    /// Default: 1s, or `interval` if shorter.
    #[schemars(extend("x-minimum" = "10ms", "x-maximum" = "10min"))]
    pub timeout: Option<HumanDuration>,
    /// Consecutive successes to come up.
    #[schemars(range(min = 1, max = 100))]
    pub rise: u32,
    /// Consecutive failures to go down.
    #[schemars(range(min = 1, max = 100))]
    pub fall: u32,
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

impl Default for RawLvsCheck {
    fn default() -> Self {
        Self {
            tcp: false,
            http: None,
            https: None,
            command: None,
            ip: None,
            port: None,
            host: None,
            status: None,
            body: None,
            ca_file: None,
            insecure: false,
            interval: HumanDuration::from_secs(1),
            retry_interval: None,
            timeout: None,
            rise: 2,
            fall: 3,
        }
    }
}
