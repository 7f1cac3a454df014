//! `[lvs]`: LVS as the load balancer.

use std::net::IpAddr;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::RawStatus;
use crate::lvs::{LvsForward, LvsOnDown, LvsProtocol};
use crate::scalars::{Command, HumanDuration, Kind};

/// `[lvs]`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawLvs {
    /// The group whose nodes are the LVS directors. Default: the first group.
    #[schemars(extend("x-kind" = Kind::Name))]
    pub group: Option<String>,
    /// Whether the two LVS directors synchronize their connection tables, so that connections survive a failover.
    pub sync: bool,
    /// The VXLAN (UDP) port for connection synchronization.
    #[schemars(range(min = 1, max = 65535))]
    pub port: u16,
    /// The keepalived or `ipvsadm-restore` file that defines the LVS table. vipward checks that this file is the same
    /// on all directors, and that it matches the kernel's table.
    #[schemars(extend("x-kind" = Kind::Path))]
    pub file: Option<PathBuf>,
    /// Whether to allow schedulers that do not pick the same real server on every director (LVS node). With these
    /// schedulers, a failover can break connections that are not yet synchronized to the standby.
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
    /// The virtual service's address: `IP:PORT`, or `self:PORT` for the address at which the Elastic IP arrives on each
    /// director. Without `private_ip`, that is the director's first link address.
    pub address: Option<String>,
    /// The firewall mark that selects the service's packets. Set either `fwmark` or `address`.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub fwmark: Option<u32>,
    /// Whether `fwmark` matches IPv6 packets instead of IPv4. Default: the first real server's address family.
    pub ipv6: Option<bool>,
    /// The protocol of `address`.
    pub protocol: LvsProtocol,
    /// The LVS scheduler that selects a real server for each new connection, as in `ipvsadm -s`.
    #[schemars(length(min = 1, max = 15))]
    pub scheduler: String,
    /// The scheduler's flags, as in `ipvsadm -b`. Default: `mh-port` for the `mh` scheduler, and `sh-port` for `sh`.
    /// vipward always adds `mh-fallback` for `mh`, and `sh-fallback` for `sh`.
    #[schemars(length(max = 3))]
    pub flags: Option<Vec<String>>,
    /// How long a client's new connections keep going to the same real server. Default: no persistence.
    #[schemars(extend("x-minimum" = "1s", "x-maximum" = "744h"))]
    pub persistence: Option<HumanDuration>,
    /// With `persistence`, the prefix length by which clients are grouped. For example, 24 sends all clients in the
    /// same /24 network to the same real server.
    #[schemars(range(min = 1, max = 128))]
    pub persistence_prefix: Option<u8>,
    /// Whether each UDP datagram is scheduled separately.
    pub one_packet: bool,
    /// How packets are forwarded to the real servers.
    pub forward: LvsForward,
    /// How a real server that fails its checks is taken out of service.
    pub on_down: LvsOnDown,
    /// The minimum number of usable real servers. With fewer, the service counts as down.
    #[schemars(range(min = 1, max = 4096))]
    pub min_servers: u16,
    /// Whether real servers that fail their checks receive traffic anyway when fewer than `min_servers` are usable.
    /// Drained servers stay unused. A service with a `sorry_server` ignores this key.
    pub fail_open: bool,
    /// A fallback server that receives all new connections while fewer than `min_servers` real servers are usable.
    pub sorry_server: Option<RawLvsSorryServer>,
    /// The health checks that each real server must pass. A server without checks is always up.
    #[schemars(length(max = 8))]
    pub checks: Vec<RawLvsCheck>,
    /// The real servers.
    #[schemars(required, length(min = 1, max = 4096))]
    pub servers: Option<Vec<RawLvsServer>>,
    /// Runs when a real server comes up.
    pub on_server_up: Option<Command>,
    /// Runs when a real server goes down.
    pub on_server_down: Option<Command>,
    /// Runs when the number of usable real servers reaches `min_servers`.
    pub on_service_up: Option<Command>,
    /// Runs when the number of usable real servers falls below `min_servers`.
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
    /// The server's address: `IP:PORT`, or `IP` to use the service's port.
    #[schemars(required)]
    pub address: Option<String>,
    /// The scheduling weight. Default: 1.
    #[schemars(range(min = 0, max = 65535))]
    pub weight: Option<u16>,
    /// Overrides the service's `forward` for this server.
    pub forward: Option<LvsForward>,
    /// Overrides the service's `on_down` for this server.
    pub on_down: Option<LvsOnDown>,
    /// Overrides the service's `checks` for this server.
    #[schemars(length(max = 8))]
    pub checks: Option<Vec<RawLvsCheck>>,
    /// Overrides the service's `on_server_up` for this server.
    pub on_server_up: Option<Command>,
    /// Overrides the service's `on_server_down` for this server.
    pub on_server_down: Option<Command>,
}

/// `lvs.services.sorry_server`
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawLvsSorryServer {
    /// The server's address: `IP:PORT`, or `IP` to use the service's port.
    #[schemars(required)]
    pub address: Option<String>,
    /// The scheduling weight. Default: 1.
    #[schemars(range(min = 1, max = 65535))]
    pub weight: Option<u16>,
    /// Overrides the service's `forward` for this server.
    pub forward: Option<LvsForward>,
    /// How the fallback server is taken out of service while it is not needed. Default: the service's `on_down`.
    pub on_down: Option<LvsOnDown>,
}

/// `lvs.services.checks`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawLvsCheck {
    /// If true, the check passes when the real server accepts a TCP connection.
    pub tcp: bool,
    /// Passes when an HTTP request for this path gets the expected response.
    pub http: Option<String>,
    /// Passes when an HTTPS request for this path gets the expected response.
    pub https: Option<String>,
    /// Passes when this command exits with status 0. `VIPWARD_LVS_IP` and `VIPWARD_LVS_PORT` contain the address to
    /// check.
    pub command: Option<Command>,
    /// The IP address to check. Default: the real server's address.
    #[schemars(extend("x-kind" = Kind::Ip))]
    pub ip: Option<IpAddr>,
    /// The port to check. Default: the real server's port.
    #[schemars(range(min = 1, max = 65535))]
    pub port: Option<u16>,
    /// The Host header. An `https` check also uses this name for SNI and certificate verification.
    #[schemars(length(min = 1))]
    pub host: Option<String>,
    /// The accepted HTTP status codes or ranges of codes. Default: `"200-399"`.
    #[schemars(length(min = 1, max = 32))]
    pub status: Option<Vec<RawStatus>>,
    /// Text that the response body must contain.
    #[schemars(length(min = 1, max = 1024))]
    pub body: Option<String>,
    /// The trusted CA certificates (PEM) for `https`. Default: the system's trust store.
    #[schemars(extend("x-kind" = Kind::Path))]
    pub ca_file: Option<PathBuf>,
    /// Whether `https` accepts any server certificate.
    pub insecure: bool,
    /// The time between runs.
    #[schemars(extend("x-minimum" = "100ms", "x-maximum" = "1h"))]
    pub interval: HumanDuration,
    /// The delay before a failed check is retried. It applies only until the real server is marked down. Default:
    /// `interval`.
    #[schemars(extend("x-minimum" = "100ms", "x-maximum" = "1h"))]
    pub retry_interval: Option<HumanDuration>,
    /// The timeout of one run. Default: 1s, or `interval` if that is shorter.
    #[schemars(extend("x-minimum" = "10ms", "x-maximum" = "10min"))]
    pub timeout: Option<HumanDuration>,
    /// Consecutive successes that mark the check as passing.
    #[schemars(range(min = 1, max = 100))]
    pub rise: u32,
    /// Consecutive failures that mark the check as failing, and the real server as down.
    #[schemars(range(min = 1, max = 100))]
    pub fall: u32,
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
