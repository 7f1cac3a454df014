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
    /// Time between two heartbeats: VRRP's advertisement interval.
    #[schemars(extend("x-minimum" = "10ms", "x-maximum" = "10s"))]
    pub heartbeat_interval: HumanDuration,
    /// So many heartbeats make the lease, `misses * heartbeat_interval`: how long a silent master
    /// is waited for.
    #[schemars(range(min = 2, max = 10))]
    pub misses: u32,
    /// How long a node that came back must be well, and stands behind all others.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1day"))]
    pub probation: HumanDuration,
    /// How often addresses are compared with the cloud when nothing happens.
    #[schemars(extend("x-minimum" = "1s", "x-maximum" = "1h"))]
    pub reconcile_interval: HumanDuration,
    /// How long a node may be away and be taken back without probation; and for how long
    /// `on_stop = "hold"` keeps its groups for it.
    #[schemars(extend("x-minimum" = "1s", "x-maximum" = "1h"))]
    pub restart_grace: HumanDuration,
    /// Whether refused connections are evidence of a crash, so that nobody waits for the lease.
    /// Switch it off where a proxy or firewall refuses connections in a node's name.
    pub crash_detection: bool,
    /// What a stopped master does with its groups.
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
    /// Hand them over, so that another node leads at once.
    Handover,
    /// Keep them over a restart, until `restart_grace` ends: nothing moves. At the shutdown of the
    /// machine it hands over.
    Hold,
}

/// `[security]`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawSecurity {
    /// File with the cluster's keys, one base64 key of 32 bytes or more a line (`vipward keygen`).
    /// The first signs, all verify, so that a key can be changed without an outage.
    #[schemars(extend("x-kind" = Kind::Path))]
    #[schemars(extend("x-change" = "restart"))]
    pub key_file: PathBuf,
    /// Mutual TLS between nodes. Each node's own: it is not compared.
    #[schemars(extend("x-change" = "reload"))]
    pub tls: Option<RawTls>,
}

/// `security.tls`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawTls {
    /// This node's certificate and those between it and the authority (PEM). It has the node's
    /// name as a DNS name (subjectAltName), and is for servers and clients.
    #[schemars(required, extend("x-kind" = Kind::Path))]
    pub cert: Option<PathBuf>,
    /// Its private key (PEM).
    #[schemars(required, extend("x-kind" = Kind::Path))]
    pub key: Option<PathBuf>,
    /// The authority that signed the nodes' certificates, and no others (PEM).
    #[schemars(required, extend("x-kind" = Kind::Path))]
    pub ca: Option<PathBuf>,
    /// Whether nodes without TLS are refused. False on all nodes is the first step of turning it on
    /// in a cluster that runs.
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
    /// Its name: letters, digits, `.`, `-` and `_`.
    #[schemars(required, extend("x-kind" = Kind::Name))]
    #[schemars(extend("x-change" = "reload; the node itself: restart"))]
    pub name: Option<String>,
    /// A balancer may hold addresses, a witness only votes.
    #[schemars(extend("x-change" = "restart"))]
    pub role: RawRole,
    /// Its `IP:port`, one for each independent network path. The node listens on its own; link i
    /// speaks to link i of a peer.
    #[schemars(required, length(min = 1, max = 8), extend("x-item-kind" = Kind::Socket))]
    #[schemars(extend("x-change" = "reload; the node itself: restart"))]
    pub links: Option<Vec<SocketAddr>>,
    /// Where it listens itself, one for each link, if the others reach it by other addresses: behind NAT, or in a
    /// container with published ports. `0.0.0.0` is every address of its machine.
    #[schemars(length(min = 1, max = 8), extend("x-item-kind" = Kind::Socket))]
    #[schemars(extend("x-change" = "reload; the node itself: restart"))]
    pub listen: Option<Vec<SocketAddr>>,
    /// Its EC2 instance. Read from instance metadata when absent.
    #[schemars(extend("x-kind" = Kind::InstanceId))]
    #[schemars(extend("x-change" = "reload"))]
    pub instance_id: Option<String>,
    /// The network interface that addresses are moved to. Read from instance metadata when absent.
    #[schemars(extend("x-kind" = Kind::InterfaceId))]
    #[schemars(extend("x-change" = "reload; the node itself: restart"))]
    pub network_interface_id: Option<String>,
    /// Its id in another cloud, as the programs of addresses with `kind = "command"` print it for the holder.
    #[schemars(extend("x-kind" = Kind::Word))]
    #[schemars(extend("x-change" = "reload"))]
    pub cloud_id: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RawRole {
    /// May hold addresses.
    #[default]
    Balancer,
    /// Only votes.
    Witness,
}

/// `[[groups]]`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawGroup {
    /// Its name: letters, digits, `.`, `-` and `_`.
    #[schemars(required, extend("x-kind" = Kind::Name))]
    #[schemars(extend("x-change" = "restart"))]
    pub name: Option<String>,
    /// Who may hold the group, and how much it is preferred: 1 (least) to 254 (most). A node that
    /// is not named cannot hold it. Among equals the lexicographically smaller name wins.
    #[schemars(required)]
    #[schemars(extend("x-change" = "reload; a node's first: restart"))]
    pub priority: Option<BTreeMap<String, RawPriority>>,
    /// Whether a better node takes a living master's place.
    #[schemars(extend("x-change" = "reload"))]
    pub preempt: bool,
    /// How long a node must have been better before it takes a living master's place.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1day"))]
    #[schemars(extend("x-change" = "reload"))]
    pub preempt_delay: HumanDuration,
    /// What a master without a majority does.
    #[schemars(extend("x-change" = "reload"))]
    pub on_isolation: RawOnIsolation,
    /// Keeps established connections alive during a planned move, and forwards new ones to the successor when the
    /// master's load balancer fails. Requires one Elastic IP and two load balancers.
    #[schemars(extend("x-change" = "reload"))]
    pub seamless: bool,
    /// How long established connections are drained after a move with `seamless`.
    #[schemars(extend("x-minimum" = "1s", "x-maximum" = "1day"))]
    #[schemars(extend("x-change" = "reload"))]
    pub drain: HumanDuration,
    /// The TCP ports whose connections `seamless` forwards.
    #[schemars(length(min = 1, max = 16))]
    #[schemars(extend("x-change" = "reload"))]
    pub ports: Vec<u16>,
    /// An end-to-end probe of the VIP, run by every node except the master. It raises an alarm and measures outages,
    /// but never moves a VIP.
    #[schemars(extend("x-change" = "reload"))]
    pub probe: Option<super::RawProbe>,
    /// What moves. A group without addresses still elects a master.
    #[schemars(length(max = 250))]
    #[schemars(extend("x-change" = "restart"))]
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
            ports: vec![80, 443],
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
    /// Keep the addresses and change nothing in the cloud.
    Hold,
    /// Give them up on this machine: for addresses that can be in two places.
    Release,
}

/// One entry of `groups.addresses`.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) enum RawAddress {
    /// An elastic IP.
    ElasticIp {
        /// Its allocation.
        #[schemars(required, extend("x-kind" = Kind::AllocationId))]
        allocation_id: Option<String>,
        /// By node, the secondary private address to bind it to; the primary one when absent.
        #[schemars(extend("x-change" = "restart; of other nodes: reload"))]
        private_ip: Option<BTreeMap<String, String>>,
    },
    /// A secondary private address of the subnet that the balancers share.
    SecondaryIp {
        /// The address.
        #[schemars(required, extend("x-kind" = Kind::Ip))]
        ip: Option<std::net::IpAddr>,
        /// The kernel's interface: the one with the MAC of `network_interface_id` when absent.
        #[schemars(length(min = 1))]
        interface: Option<String>,
    },
    /// A route that leads to the master, for an overlay address outside the VPC's range: the way
    /// across availability zones without a public address.
    Route {
        /// A prefix like "172.31.255.1/32", or the id of a managed prefix list, whose destinations
        /// move with one call. A single address is added to the master's loopback interface.
        #[schemars(required, extend("x-kind" = Kind::Destination))]
        destination: Option<String>,
        /// The tables that have the route; create it there once.
        #[schemars(required, length(min = 1), extend("x-item-kind" = Kind::RouteTableId))]
        route_tables: Option<Vec<String>>,
    },
    /// An address of a network that all balancers share. No cloud moves it: the master's kernel announces it.
    Announced {
        /// The address.
        #[schemars(required, extend("x-kind" = Kind::Ip))]
        ip: Option<std::net::IpAddr>,
        /// The kernel's interface: the one whose subnet has the address when absent.
        #[schemars(length(min = 1))]
        interface: Option<String>,
    },
    /// An address of any cloud, moved by a program of yours.
    Command {
        /// What the cloud calls the address: the program's second argument.
        #[schemars(required, extend("x-kind" = Kind::Word))]
        id: Option<String>,
        /// The program, run without a shell as `PROGRAM observe|claim|release|prove ID`.
        #[schemars(required)]
        program: Option<Command>,
        /// How the program refuses a claim that comes late.
        #[serde(default)]
        fence: RawFence,
        /// Whether it prints a mark with each hold, which the next hold does not have.
        #[serde(default)]
        marked: bool,
        /// Whether a claim can take the address from its current owner. If false, every move is a `release` followed by
        /// a `claim`, which requires `fence = "two-calls"`.
        #[serde(default = "enabled")]
        reassigns: bool,
        /// Addresses with the same queue name are changed one at a time, such as the routes of one table.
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
    /// It cannot: what such a claim does is seen and repaired.
    #[default]
    None,
    /// `release` ends the hold that it is told and no other, and `claim` can insist on a free address.
    TwoCalls,
    /// `claim` can insist on the hold that it is told.
    OneCall,
}
