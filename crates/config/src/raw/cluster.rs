//! The tables that define the cluster: timing, security, nodes and groups.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::scalars::{Command, HumanDuration, Kind};

/// `[timing]`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawTiming {
    /// The time between heartbeats (VRRP's advertisement interval).
    #[schemars(extend("x-minimum" = "10ms", "x-maximum" = "10s"))]
    pub heartbeat_interval: HumanDuration,
    /// The number of consecutive heartbeats that the master must miss to cause a failover. The master's lease lasts
    /// `misses * heartbeat_interval`.
    #[schemars(range(min = 2, max = 10))]
    pub misses: u32,
    /// How long a rejoining node must stay healthy to complete its probation. Healthy means that the node has quorum
    /// and no failing fatal check. During probation, the node ranks last in elections, and is not chosen for a
    /// switchover or failback.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1day"))]
    pub probation: HumanDuration,
    /// How often VIP ownership is verified with the cloud.
    #[schemars(extend("x-minimum" = "1s", "x-maximum" = "1h"))]
    pub reconcile_interval: HumanDuration,
    /// The time allowed for a daemon restart. A node that rejoins within this time skips `probation`. With
    /// `on_stop = "hold"`, a stopped master keeps its VIPs for this long.
    #[schemars(extend("x-minimum" = "1s", "x-maximum" = "1h"))]
    pub restart_grace: HumanDuration,
    /// Whether closed and refused heartbeat connections are taken as proof that the master's daemon has crashed. If
    /// true, a standby takes over without waiting for the master's lease to expire. Disable this option if the nodes
    /// connect through a TCP proxy, which can exit while the daemon is still running.
    pub crash_detection: bool,
    /// What a master does when its daemon stops.
    pub on_stop: RawOnStop,
}

impl Default for RawTiming {
    fn default() -> Self {
        Self {
            heartbeat_interval: HumanDuration::from_millis(200),
            misses: 3,
            probation: HumanDuration::from_secs(30),
            reconcile_interval: HumanDuration::from_secs(30),
            restart_grace: HumanDuration::from_secs(15),
            crash_detection: true,
            on_stop: RawOnStop::Handover,
        }
    }
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RawOnStop {
    /// Switch over immediately. With full NAT, `systemctl restart` is handled as with `hold`.
    Handover,
    /// Keep the VIPs for up to `restart_grace`, so that the daemon can restart without a switchover. A system shutdown
    /// still causes a switchover.
    Hold,
}

/// `[security]`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawSecurity {
    /// The file with the cluster keys, which `vipward keygen` generates. Each line has one base64 key of at least 32
    /// bytes. The node signs its messages with the first key, and accepts messages signed with any of the keys.
    #[schemars(extend("x-kind" = Kind::Path))]
    #[schemars(extend("x-change" = "restart"))]
    pub key_file: PathBuf,
    /// Mutual TLS between nodes.
    #[schemars(extend("x-change" = "reload"))]
    pub tls: Option<RawTls>,
}

/// `security.tls`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawTls {
    /// The node's certificate chain (PEM). The certificate must be valid for both server and client authentication, and
    /// must have the node's name as a DNS subjectAltName.
    #[schemars(required, extend("x-kind" = Kind::Path))]
    pub cert: Option<PathBuf>,
    /// The node's private key (PEM).
    #[schemars(required, extend("x-kind" = Kind::Path))]
    pub key: Option<PathBuf>,
    /// The CA certificate (PEM). The CA must issue certificates only to this cluster's nodes.
    #[schemars(required, extend("x-kind" = Kind::Path))]
    pub ca: Option<PathBuf>,
    /// Whether to reject nodes without TLS. Use false while enabling TLS in a running cluster.
    pub required: bool,
}

impl Default for RawTls {
    fn default() -> Self {
        Self { cert: None, key: None, ca: None, required: true }
    }
}

impl Default for RawSecurity {
    fn default() -> Self {
        Self { key_file: PathBuf::from("/etc/vipward/cluster.key"), tls: None }
    }
}

/// `[[nodes]]`
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawNode {
    /// The node name.
    #[schemars(required, extend("x-kind" = Kind::Name))]
    #[schemars(extend("x-change" = "reload; the node itself: restart"))]
    pub name: Option<String>,
    /// The node's role.
    #[schemars(extend("x-change" = "restart"))]
    pub role: RawRole,
    /// The node's heartbeat addresses, one per independent network path. List the paths in the same order for every
    /// node, because addresses are paired by position.
    #[schemars(required, length(min = 1, max = 8), extend("x-item-kind" = Kind::Socket))]
    #[schemars(extend("x-change" = "reload; the node itself: restart"))]
    pub links: Option<Vec<SocketAddr>>,
    /// The local address to bind for each entry of `links`. Set this key if the addresses in `links` are not local to
    /// the host, for example behind NAT or in a container. `0.0.0.0` binds all addresses.
    #[schemars(length(min = 1, max = 8), extend("x-item-kind" = Kind::Socket))]
    #[schemars(extend("x-change" = "reload; the node itself: restart"))]
    pub listen: Option<Vec<SocketAddr>>,
    /// The node's instance ID. Default on EC2: read from instance metadata (IMDS).
    #[schemars(extend("x-kind" = Kind::InstanceId))]
    #[schemars(extend("x-change" = "reload"))]
    pub instance_id: Option<String>,
    /// The network interface (ENI) that receives VIPs. Default: read from instance metadata (IMDS).
    #[schemars(extend("x-kind" = Kind::InterfaceId))]
    #[schemars(extend("x-change" = "reload; the node itself: restart"))]
    pub network_interface_id: Option<String>,
    /// The cloud's ID for this machine. The `program` of a VIP with `kind = "command"` must print this ID when this
    /// node owns the VIP.
    #[schemars(extend("x-kind" = Kind::Word))]
    #[schemars(extend("x-change" = "reload"))]
    pub cloud_id: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RawRole {
    /// Can own VIPs.
    #[default]
    Balancer,
    /// Only votes.
    Witness,
}

/// `[[groups]]`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawGroup {
    /// The group name.
    #[schemars(required, extend("x-kind" = Kind::Name))]
    #[schemars(extend("x-change" = "reload; the first group: restart"))]
    pub name: Option<String>,
    /// The priority of each node that may become the group's master. The highest priority wins an election; ties go to
    /// the lexicographically first name.
    #[schemars(required)]
    #[schemars(extend("x-change" = "reload"))]
    pub priority: Option<BTreeMap<String, RawPriority>>,
    /// Whether a higher-priority node takes over from a running master (failback).
    #[schemars(extend("x-change" = "reload"))]
    pub preempt: bool,
    /// With `preempt`, how long a higher-priority standby waits before taking over. It waits at least one heartbeat interval.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1day"))]
    #[schemars(extend("x-change" = "reload"))]
    pub preempt_delay: HumanDuration,
    /// What the master does when it loses quorum. A group of layer 2 VIPs (`kind = "announced"`) always uses `release`.
    #[schemars(extend("x-change" = "reload"))]
    pub on_isolation: RawOnIsolation,
    /// Whether the master forwards connections to other nodes through a tunnel (the bridge). With the bridge, a standby
    /// serves new connections while the master's load balancer is down. Established connections also survive a
    /// switchover.
    #[schemars(extend("x-change" = "reload"))]
    pub seamless: bool,
    /// With `seamless`, how long a node keeps its client connections after the VIP has moved, or after the node has
    /// entered maintenance or quarantine. Connections that were bridged to a standby have no other time limit.
    #[schemars(extend("x-minimum" = "1s", "x-maximum" = "1day"))]
    #[schemars(extend("x-change" = "reload"))]
    pub drain: HumanDuration,
    /// The TCP ports whose connections `seamless` forwards.
    #[schemars(length(min = 1, max = 16))]
    #[schemars(extend("x-change" = "reload"))]
    pub ports: Vec<u16>,
    /// An end-to-end probe, in which every node except the master sends HTTP requests to the VIP. It reports outages,
    /// but never moves a VIP.
    #[schemars(extend("x-change" = "reload"))]
    pub probe: Option<super::RawProbe>,
    /// The group's VIPs. A group without addresses still elects a master.
    #[schemars(length(max = 250))]
    #[schemars(extend("x-change" = "reload"))]
    pub addresses: Vec<RawAddress>,
}

impl Default for RawGroup {
    fn default() -> Self {
        Self {
            name: None,
            priority: None,
            preempt: false,
            preempt_delay: HumanDuration::from_secs(60),
            on_isolation: RawOnIsolation::Hold,
            seamless: false,
            drain: HumanDuration::from_secs(300),
            ports: crate::DEFAULT_PORTS.to_vec(),
            probe: None,
            addresses: Vec::new(),
        }
    }
}

/// 1 (least) to 254 (most), as in VRRP.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[schemars(extend("minimum" = 1, "maximum" = 254))]
pub(crate) struct RawPriority(pub u8);

#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RawOnIsolation {
    /// Keep serving, but change nothing in the cloud.
    Hold,
    /// Remove the VIPs from this host.
    Release,
}

/// One entry of `groups.addresses`.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) enum RawAddress {
    /// An Elastic IP (EIP).
    ElasticIp {
        /// The Elastic IP's allocation ID.
        #[schemars(required, extend("x-kind" = Kind::AllocationId))]
        allocation_id: Option<String>,
        /// For each node, the secondary private IP with which the Elastic IP is associated. Default: the primary
        /// private IP.
        #[schemars(extend("x-change" = "reload; the node itself: restart"))]
        private_ip: Option<BTreeMap<String, String>>,
    },
    /// A secondary private IPv4 address, or an IPv6 address, in the load balancers' subnet.
    SecondaryIp {
        /// The VIP.
        #[schemars(required, extend("x-kind" = Kind::Ip))]
        ip: Option<std::net::IpAddr>,
        /// The local interface for the VIP. Default: the interface that has the same MAC address as the node's ENI
        /// (`network_interface_id`).
        #[schemars(length(min = 1))]
        interface: Option<String>,
    },
    /// A VPC route to the master, for an overlay address outside the VPC's CIDR range. It works across
    /// Availability Zones without a public address.
    Route {
        /// An IPv4 or IPv6 prefix such as "192.168.255.1/32", or a managed prefix list. A whole prefix list moves with
        /// one API call per route table. If the destination is a single address (/32 or /128), vipward adds it to the
        /// master's loopback interface.
        #[schemars(required, extend("x-kind" = Kind::Destination))]
        destination: Option<String>,
        /// The route tables to update. The route must already exist in each.
        #[schemars(required, length(min = 1), extend("x-item-kind" = Kind::RouteTableId))]
        route_tables: Option<Vec<String>>,
    },
    /// A layer 2 VIP on a shared network segment, which the master announces without a cloud API.
    Announced {
        /// The VIP, IPv4 or IPv6.
        #[schemars(required, extend("x-kind" = Kind::Ip))]
        ip: Option<std::net::IpAddr>,
        /// The local interface for the VIP. Default: the one whose subnet contains the VIP.
        #[schemars(length(min = 1))]
        interface: Option<String>,
    },
    /// A VIP in any cloud, moved by an external program.
    Command {
        /// The cloud's ID for the address.
        #[schemars(required, extend("x-kind" = Kind::Word))]
        id: Option<String>,
        /// The program, run without a shell as `PROGRAM observe|claim|release|prove ID`.
        #[schemars(required)]
        program: Option<Command>,
        /// The cloud's protection against a delayed `claim`: a request from a former master that arrives after a
        /// failover.
        #[serde(default)]
        fence: RawFence,
        /// Whether the program prints an assignment ID: an ID that changes each time the VIP is assigned to a node,
        /// like an Elastic IP's association ID.
        #[serde(default)]
        marked: bool,
        /// Whether the program's `claim` operation can take the address directly from its current owner. If false,
        /// vipward runs `release` before `claim`, and you must set `fence = "two-calls"`.
        #[serde(default = "enabled")]
        reassigns: bool,
        /// A name of your choice. vipward moves VIPs with the same `queue` one at a time. Use a queue if the cloud
        /// rejects concurrent changes, for example to the routes of one route table.
        #[schemars(extend("x-kind" = Kind::Word))]
        queue: Option<String>,
    },
}

fn enabled() -> bool {
    true
}

#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RawFence {
    /// The cloud accepts a delayed claim, and the current master then takes the VIP back.
    #[default]
    None,
    /// The cloud rejects a `release` if the VIP was reassigned after vipward last read its owner. The cloud can also
    /// reject a `claim` if the VIP has an owner.
    TwoCalls,
    /// The cloud can reject a `claim` if the VIP was reassigned after vipward last read its owner.
    OneCall,
}
