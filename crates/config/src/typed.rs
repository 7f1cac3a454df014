//! The validated configuration. Only [`parse`](super::parse) constructs a [`Config`].

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use vipward_core::{
    AddressId, CheckEffect, ClaimMode, Digest, DrillKind, Fencing, GroupId, NodeId, OnIsolation,
    OnStop, Priority, Timing,
};
use vipward_manifest::{Locator, Patterns};
use vipward_sys::http::HttpTarget;

use super::admin_listen::AdminListen;
use super::lvs::LvsService;
use super::problem::{ConfigProblem, KeyLocations};
use super::scalars::Destination;
use super::webhook::Webhook;
use super::window::Window;
use crate::prevention::{Signal, SignalRules, StatusPage};

/// A complete, validated configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// The cluster's name.
    pub cluster: String,
    /// Which node this host is.
    pub node: NodeChoice,
    /// The protocol's intervals and timeouts.
    pub timing: Timing,
    /// How long a returning node must be healthy before it is treated like the others again.
    pub probation: Duration,
    /// How long a node may be absent and still return without probation.
    pub restart_grace: Duration,
    /// What a master does with its groups when it is stopped.
    pub on_stop: OnStop,
    /// The file that contains the cluster's keys.
    pub key_file: PathBuf,
    /// The TLS settings, if peer links are encrypted.
    pub tls: Option<Tls>,
    /// All voters, indexed by [`NodeId`]. Sorted by name, unless reordered by [`Config::with_node_ids_of`].
    pub nodes: Vec<Node>,
    /// The groups, indexed by [`GroupId`]. In file order, unless reordered by [`Config::with_ids_of`].
    pub groups: Vec<Group>,
    /// The name of the file's first group, which determines the reference configuration (rule: reference).
    pub first_group: String,
    /// The cloud API settings.
    pub cloud: Cloud,
    /// The tiebreaker for two load balancers without a witness, if configured.
    pub arbiter: Option<Arbiter>,
    /// The rate limits that damp flapping.
    pub limits: Limits,
    /// The health checks of all load balancers; see [`Config::checks_of`].
    pub checks: Vec<Check>,
    /// The entries of `site.ignore`, such as `pool:canary`. Server names are in lower case.
    pub ignored_facts: Vec<String>,
    /// What must match on all load balancers, in addition to this file.
    pub consistency: Consistency,
    /// The LVS settings, if LVS is the load balancer.
    pub lvs: Option<Lvs>,
    /// The proactive failover settings.
    pub prevention: Prevention,
    /// The failover drill settings, if drills are enabled.
    pub drills: Option<Drills>,
    /// The commands to run on role changes and alarms.
    pub hooks: Hooks,
    /// The endpoints that are notified of failovers and alarms.
    pub webhooks: Vec<Webhook>,
    /// The admin API's endpoints.
    pub admin: Admin,
    /// The settings for persistent state.
    pub state: State,
    /// The logging and telemetry settings.
    pub telemetry: Telemetry,
    /// The SHA-256 digest of the canonical form of the settings that all nodes must share.
    pub digest: Digest,
    /// That canonical form as indented JSON, for comparing nodes.
    pub canonical: String,
    /// Problems that do not prevent the configuration from being used.
    pub warnings: Vec<ConfigProblem>,
    pub(super) locations: KeyLocations,
    /// The queue names that were in use before a reload, which keep their numbers.
    pub(super) earlier_queues: Vec<String>,
    /// Every key of the file, with defaults filled in.
    pub(super) effective: serde_json::Value,
}

/// How the local node is identified.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum NodeChoice {
    /// Detect it; see [`resolve_auto`](super::resolve_auto).
    Auto,
    /// The name of a configured node.
    Named(String),
}

/// Mutual TLS between nodes.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Tls {
    /// The path of this node's certificate.
    pub cert: PathBuf,
    /// The path of the certificate's private key.
    pub key: PathBuf,
    /// The path of the CA certificate that all nodes' certificates are verified against.
    pub ca: PathBuf,
    /// Whether peers without TLS are rejected.
    pub required: bool,
}

/// A voting member of the cluster.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Node {
    /// The node's name.
    pub name: String,
    /// Whether the node is a witness, which votes but never becomes master.
    pub witness: bool,
    /// The addresses at which peers reach the node, one per independent network path. There is at least one.
    pub links: Vec<SocketAddr>,
    /// The addresses that the node binds, if they differ from `links`; otherwise empty.
    pub listen: Vec<SocketAddr>,
    /// The node's EC2 instance ID, if configured.
    pub instance_id: Option<String>,
    /// The ID of the node's network interface (ENI), if configured.
    pub network_interface_id: Option<String>,
    /// The node's identifier for external address commands, if configured.
    pub cloud_id: Option<String>,
    /// Whether the node was removed from the file while this process was running. It keeps its [`NodeId`].
    pub gone: bool,
    /// The key of the node's entry in the file.
    pub(super) path: String,
}

/// A set of addresses that fail over together.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Group {
    /// The group's name.
    pub name: String,
    /// The priorities, indexed by [`NodeId`]; `None` for a node that cannot become master of the group.
    pub priorities: Vec<Option<Priority>>,
    /// Whether a node with a higher priority takes over from a running master.
    pub preempt: bool,
    /// How long a node must have had the higher priority before it preempts.
    pub preempt_delay: Duration,
    /// What a master does with the addresses when it loses quorum.
    pub on_isolation: OnIsolation,
    /// The connection draining settings for switchovers, if enabled.
    pub seamless: Option<ConnectionDraining>,
    /// The end-to-end probe of the group's VIP, if configured.
    pub probe: Option<VipProbe>,
    /// The group's addresses, indexed by [`AddressId`], including removed ones; see [`Group::current_addresses`].
    pub addresses: Vec<Address>,
    /// The addresses that were removed from the file while this process was running.
    pub removed: Vec<AddressId>,
    /// Whether the group was removed from the file while this process was running. It then has no priorities.
    pub gone: bool,
}

/// An end-to-end probe of a VIP, run by every node except the master.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct VipProbe {
    /// The request.
    pub target: HttpTarget,
    /// The time between requests.
    pub interval: Duration,
    /// Whether the requests are slower than `interval` while all is well.
    pub is_paced: bool,
    /// The time after which a request counts as failed.
    pub timeout: Duration,
    /// How long all requests must fail before the alarm is raised.
    pub alarm_after: Duration,
}

impl VipProbe {
    /// The default of `probe.timeout`.
    pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(1);
    /// The timeout that `init` writes. A page that responds within this time is slow, but not down.
    pub const SLOW_PAGE_TIMEOUT: Duration = Duration::from_secs(5);
}

/// The settings for keeping established connections alive after a switchover.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ConnectionDraining {
    /// How long connections are drained.
    pub drain: Duration,
    /// The TCP ports whose connections are drained.
    pub ports: Vec<u16>,
}

/// A virtual IP or route that belongs to a group.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Address {
    /// An Elastic IP (EIP).
    ElasticIp {
        /// The EIP's allocation ID.
        allocation_id: String,
        /// The private address to associate the EIP with, by node name. The default is the primary address.
        private_ip: BTreeMap<String, Ipv4Addr>,
    },
    /// A secondary private IPv4 address, or an IPv6 address, in the subnet that the load balancers share.
    SecondaryIp {
        /// The address.
        ip: IpAddr,
        /// The interface to configure the address on. The default is the one with the ENI's MAC address.
        interface: Option<String>,
    },
    /// A route in one route table. A route configured for several tables becomes one address per table.
    Route {
        /// The route's destination.
        destination: Destination,
        /// The route table's ID.
        route_table: String,
        /// The address to configure on the master's loopback interface: the destination, if it is a single address. Set
        /// for only one of the route's tables.
        on_loopback: Option<IpAddr>,
    },
    /// A layer 2 VIP, which the master announces on the local segment.
    Announced {
        /// The address.
        ip: IpAddr,
        /// The interface to configure the address on, if specified.
        interface: Option<String>,
    },
    /// An address that an external command moves.
    Command {
        /// The command's identifier for the address.
        id: String,
        /// The program and its leading arguments. Not empty.
        program: Vec<String>,
        /// How a delayed claim is rejected.
        fencing: Fencing,
        /// Whether each assignment has its own assignment ID.
        marked: bool,
        /// Whether a claim can take the address from its current owner.
        reassigns: bool,
        /// The name of the queue in which its changes wait for those of other addresses.
        queue: Option<String>,
    },
}

/// The settings for the cloud API that moves addresses.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Cloud {
    /// Which API is used.
    pub provider: Provider,
    /// The region, if configured.
    pub region: Option<String>,
    /// The timeout of one API call.
    pub call_timeout: Duration,
    /// How long traffic may still reach the old master after the cloud has confirmed a move.
    pub propagation_delay: Duration,
    /// The timeout of a claim or release by a program or a slow cloud.
    pub move_timeout: Duration,
    /// The time between preflights while they pass.
    pub preflight_interval: Duration,
    /// The rate limit of each node.
    pub throttle: vipward_core::Throttle,
    /// How addresses are claimed.
    pub claim: ClaimMode,
}

/// The cloud API that moves addresses.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Provider {
    /// EC2, or a compatible API.
    Aws {
        /// The API's URL. If absent, the SDK resolves it.
        endpoint_url: Option<String>,
    },
    /// Alibaba Cloud's VPC API.
    Alibaba {
        /// The API's URL. If absent, it is the region's private endpoint.
        endpoint_url: Option<String>,
    },
    /// The EC2 simulator.
    Simulated {
        /// The simulator's URL.
        endpoint_url: String,
    },
}

/// A tiebreaker vote that is kept in cloud storage.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Arbiter {
    /// Where the arbiter's record is stored.
    pub store: ArbiterStore,
    /// How long the arbiter's vote is valid.
    pub lease: Duration,
    /// The prefix of the object or item names.
    pub prefix: String,
    /// The API's URL. If absent, the SDK resolves it.
    pub endpoint_url: Option<String>,
}

/// The service that stores the arbiter's record.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ArbiterStore {
    /// Amazon S3.
    S3 {
        /// The bucket's name.
        bucket: String,
    },
    /// Amazon `DynamoDB`.
    DynamoDb {
        /// The table's name.
        table: String,
    },
}

/// The rate limits that damp flapping.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Limits {
    /// The maximum number of moves of a group per hour.
    pub moves_per_hour: u32,
    /// The maximum number of repairs of an address per minute.
    pub repairs: u32,
}

/// A health check.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Check {
    /// The check's name.
    pub name: String,
    /// What the check tests.
    pub kind: CheckKind,
    /// The time between runs.
    pub interval: Duration,
    /// Whether the runs are slower than `interval` while all is well.
    pub is_paced: bool,
    /// The time after which a run counts as failed. At most `interval`.
    pub timeout: Duration,
    /// The number of consecutive successes after which the check is healthy.
    pub rise: u32,
    /// The number of consecutive failures after which the check is unhealthy.
    pub fall: u32,
    /// If set, exits are detected by events, and the check is unhealthy once its process or unit has been gone for
    /// this long.
    pub grace: Option<crate::Grace>,
    /// The effect of the check being unhealthy.
    pub effect: CheckEffect,
    /// The groups that the check applies to; empty means all.
    pub groups: Vec<GroupId>,
}

/// The condition that a health check tests.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum CheckKind {
    /// A GET request gets the expected response.
    Http {
        /// The URL, with its options.
        url: HttpTarget,
    },
    /// A TCP connection is accepted.
    Tcp {
        /// The address to connect to.
        addr: SocketAddr,
    },
    /// A command exits with status 0.
    Command {
        /// The program and its arguments. Not empty.
        argv: Vec<String>,
        /// A warning, if the command is unlikely to work as intended.
        remark: Option<String>,
    },
    /// A process is running.
    Process {
        /// The process's name.
        name: String,
    },
    /// A network interface can pass packets.
    Interface {
        /// The interface's name.
        name: String,
    },
    /// The connections to some TCP ports are accepted by a process.
    AcceptQueue {
        /// The ports. Not empty.
        ports: Vec<u16>,
    },
    /// A systemd unit is active.
    Unit {
        /// The unit's name, including its type, such as `nginx.service`.
        name: String,
    },
}

/// The configuration consistency check: what must match on a load balancer for it to be eligible as master.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Consistency {
    /// Glob patterns of the files to compare.
    pub files: Vec<String>,
    /// Glob patterns of the files of which only the hash is transmitted.
    pub digest_only: Vec<String>,
    /// Regular expressions, with variables, for lines that may differ.
    pub ignore: Vec<String>,
    /// The commands whose output is compared, each a non-empty argument vector.
    pub commands: Vec<Vec<String>>,
    /// The packages whose versions are compared.
    pub packages: Vec<String>,
    /// How to find the load balancer. Changes made after it last loaded its files count as not applied.
    pub applied: Option<Locator>,
    /// Whether a quarantined node may become master when no other node is available.
    pub last_resort: bool,
    /// How a node repairs drift.
    pub repair: Repair,
}

impl Consistency {
    /// The compiled patterns of `files`. The last result is kept, because compiling takes milliseconds.
    #[must_use]
    pub fn patterns(&self) -> Arc<Patterns> {
        static LAST: Mutex<Option<(Consistency, Arc<Patterns>)>> = Mutex::new(None);

        let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
        last.take_if(|(settings, _)| settings != self);
        let (_, patterns) = last.get_or_insert_with(|| {
            let patterns = Patterns::parse(&self.files).unwrap_or_default();
            (self.clone(), Arc::new(patterns.with_links(Locator::links(self.applied.as_ref()))))
        });
        Arc::clone(patterns)
    }

    /// The load balancer's pid file, if `applied` names one.
    #[must_use]
    pub fn pid_file(&self) -> Option<&Path> {
        self.applied.as_ref()?.pid_file()
    }

    /// The mount of the load balancer's container, if `applied` names one.
    #[must_use]
    pub fn container_mount(&self) -> Option<&Path> {
        self.applied.as_ref()?.mount()
    }

    /// Adds the file that defines the LVS table to the compared files.
    pub(super) fn with_table_of(mut self, lvs: Option<&Lvs>) -> Self {
        let file = lvs.and_then(|lvs| lvs.file.as_ref()).map(|file| file.display().to_string());
        self.files.extend(file.filter(|file| !self.files.contains(file)));
        self
    }
}

/// The settings for using LVS as the load balancer.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Lvs {
    /// The group whose nodes are the directors.
    pub group: GroupId,
    /// Whether the directors synchronize their connections. This requires exactly two directors.
    pub sync: bool,
    /// The UDP port of the tunnel for connection synchronization.
    pub port: u16,
    /// The file that defines the LVS table.
    pub file: Option<PathBuf>,
    /// Whether to accept schedulers that may send an unknown connection to a different backend.
    pub any_scheduler: bool,
    /// The virtual services that vipward manages.
    pub services: Vec<LvsService>,
    /// Why the kernel cannot serve some of those services as they are declared. Each is also a warning of the file.
    pub defects: Vec<String>,
}

/// The settings for proactive failover.
#[derive(Clone, Debug, PartialEq)]
pub struct Prevention {
    /// How a node reacts when its host degrades.
    pub mode: PreventionMode,
    /// Whether to switch over when the cloud announces that the instance will go away.
    pub notices: bool,
    /// Where the load balancer reports its connection count.
    pub balancer: Option<StatusPage>,
    /// Nginx's connection limit.
    pub connections: Option<u32>,
    /// The backends whose reachability is monitored.
    pub backends: Vec<SocketAddr>,
    /// The rules that raise signals.
    pub rules: SignalRules,
    /// The signals that the file configures explicitly.
    pub named: Vec<Signal>,
}

/// The settings for failover drills.
#[derive(Clone, Debug, PartialEq)]
pub struct Drills {
    /// The client-facing URL that is probed during a drill, instead of the probe of the group that it reaches.
    pub probe: Option<HttpTarget>,
    /// The load balancer's ports.
    pub ports: Vec<u16>,
    /// When drills are allowed; `None` means at any time.
    pub window: Option<Window>,
    /// The longest acceptable client outage.
    pub max_outage: Duration,
    /// A drill is aborted if the client outage lasts this long.
    pub abort_after: Duration,
    /// How long a group must have kept its master before a drill may start.
    pub settle_time: Duration,
    /// The URLs of the Alertmanagers to query for alerts.
    pub alertmanagers: Vec<String>,
    /// The alerts that each kind of drill is expected to fire.
    pub alerts: Vec<(DrillKind, Vec<String>)>,
}

impl Drills {
    /// The alerts that a drill of this kind is expected to fire.
    #[must_use]
    pub fn alerts_of(&self, kind: DrillKind) -> &[String] {
        let found = self.alerts.iter().find(|(of, _)| *of == kind);
        found.map_or(&[], |(_, alerts)| alerts)
    }
}

/// How a node reacts when its host degrades.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PreventionMode {
    /// The host is not monitored.
    Off,
    /// Degradation is reported, but does not trigger a switchover.
    Watch,
    /// Degradation triggers a switchover.
    Act,
}

/// How a node repairs configuration drift.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub enum Repair {
    /// Drift is not repaired.
    #[default]
    Off,
    /// The node fetches the master's files.
    Pull {
        /// The command that validates the fetched files before they are kept.
        test: Option<Vec<String>>,
        /// The command to run afterwards.
        reload: Option<Vec<String>>,
    },
}

/// The commands to run on each event, each a non-empty argument vector.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Hooks {
    /// Run when this node becomes master.
    pub on_master: Vec<Vec<String>>,
    /// Run when this node becomes a standby of a different master.
    pub on_backup: Vec<Vec<String>>,
    /// Run when this node loses quorum or resigns as master, but keeps serving.
    pub on_holding: Vec<Vec<String>>,
    /// Run when a fatal check fails on a standby, or when an isolated master releases its VIPs.
    pub on_fault: Vec<Vec<String>>,
    /// Run when the daemon stops.
    pub on_stop: Vec<Vec<String>>,
    /// Run when an alarm is raised.
    pub on_alarm: Vec<Vec<String>>,
}

/// The admin API's endpoints.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Admin {
    /// The path of the Unix socket for operator commands.
    pub socket: PathBuf,
    /// The address of the read-only HTTP listener.
    pub listen: AdminListen,
    /// Additional host names that the HTTP listener accepts.
    pub hosts: Vec<String>,
}

/// The settings for a node's persistent state.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct State {
    /// The directory for the election terms and the journal.
    pub directory: PathBuf,
    /// The size in bytes at which the journal is rotated.
    pub journal_size: u64,
}

/// The logging and telemetry settings.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Telemetry {
    /// The log format.
    pub log: LogFormat,
    /// The minimum log level.
    pub level: Level,
    /// The OTLP endpoint for traces and metrics.
    pub otlp_endpoint: Option<String>,
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LogFormat {
    /// One JSON object per line.
    Json,
    /// Human-readable text.
    Text,
}

/// The minimum level that is logged.
#[derive(Clone, Copy, Debug, Eq, PartialEq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum Level {
    /// Failures only.
    Error,
    /// Warnings and above.
    Warn,
    /// Normal events and above.
    Info,
    /// Diagnostic details and above.
    Debug,
    /// All messages.
    Trace,
}

impl Level {
    /// The level's name in log filters.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

impl Group {
    /// Whether `node` has a priority in this group, and so may become its master.
    #[must_use]
    pub fn includes(&self, node: NodeId) -> bool {
        self.priorities.get(node.index()).is_some_and(Option::is_some)
    }
}

impl Cloud {
    /// The API's URL, if configured.
    #[must_use]
    pub fn endpoint_url(&self) -> Option<&str> {
        match &self.provider {
            Provider::Aws { endpoint_url } | Provider::Alibaba { endpoint_url } => {
                endpoint_url.as_deref()
            }
            Provider::Simulated { endpoint_url } => Some(endpoint_url),
        }
    }
}

impl Node {
    /// The addresses that the node binds, each with the key that configures it.
    pub(super) fn listens(&self) -> impl Iterator<Item = (String, SocketAddr)> {
        let key = if self.listen.is_empty() { "links" } else { "listen" };
        let own = self.bind_addresses().iter().enumerate();
        own.map(move |(index, at)| (format!("{}.{key}[{index}]", self.path), *at))
    }

    /// The addresses that the node binds: `listen` if set, otherwise `links`.
    #[must_use]
    pub fn bind_addresses(&self) -> &[SocketAddr] {
        if self.listen.is_empty() { &self.links } else { &self.listen }
    }

    /// The node's link addresses, which are part of its identity: the same name with different links is a different node.
    pub(super) fn at(&self) -> String {
        let links: Vec<String> = self.links.iter().map(ToString::to_string).collect();
        links.join(",")
    }

    /// The local and remote address of every link to `peer`. If one side has fewer addresses, its last is reused.
    pub fn links_to(&self, peer: &Self) -> impl Iterator<Item = (SocketAddr, SocketAddr)> {
        let of =
            |links: &[SocketAddr], index: usize| links.get(index).or_else(|| links.last()).copied();
        (0..self.links.len().max(peer.links.len()))
            .filter_map(move |index| Some((of(&self.links, index)?, of(&peer.links, index)?)))
    }
}
