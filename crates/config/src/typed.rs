//! The configuration that the program runs on: only [`parse`](super::parse) makes one, so it
//! cannot be wrong.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use vipward_core::{
    CheckEffect, ClaimMode, Digest, DrillKind, Fencing, GroupId, NodeId, OnIsolation, OnStop,
    Priority, Timing,
};
use vipward_sys::http::HttpTarget;

use super::leaf::Destination;
use super::problem::{Places, Problem, did_you_mean, either};
use super::window::Window;
use crate::prevention::{Rules, Signal, StatusPage};

/// A whole configuration file, checked.
#[derive(Clone, Debug)]
pub struct Config {
    /// Name of the cluster.
    pub cluster: String,
    /// Which node this machine is.
    pub node: NodeChoice,
    /// The protocol's durations.
    pub timing: Timing,
    /// How long a node that came back must be well before it is like the others again.
    pub probation: Duration,
    /// How long a node may be away and be taken back without probation.
    pub restart_grace: Duration,
    /// What a stopped master does with its groups.
    pub on_stop: OnStop,
    /// File with the cluster's keys.
    pub key_file: PathBuf,
    /// This node's certificate, if the links are encrypted.
    pub tls: Option<Tls>,
    /// Every voter, by [`NodeId`]: sorted by name, unless [`Config::in_places_of`] says otherwise.
    pub nodes: Vec<Node>,
    /// The groups, in the order of the file: the first keeps the reference (rule: reference).
    pub groups: Vec<Group>,
    /// The cloud.
    pub cloud: Cloud,
    /// The third vote of two balancers without a third machine.
    pub arbiter: Option<Arbiter>,
    /// Budgets against moving to and fro.
    pub limits: Limits,
    /// The health checks of every balancer; see [`Config::checks_of`].
    pub checks: Vec<Check>,
    /// What must be equal on all balancers beside this file.
    pub consistency: Consistency,
    /// LVS, if it is the balancer.
    pub lvs: Option<Lvs>,
    /// Moves in good time.
    pub prevention: Prevention,
    /// Faults made on purpose, if they are allowed.
    pub drills: Option<Drills>,
    /// The operator's commands.
    pub hooks: Hooks,
    /// Where operators and tools ask.
    pub admin: Admin,
    /// What this node keeps on disk.
    pub state: State,
    /// What it tells of itself.
    pub telemetry: Telemetry,
    /// SHA-256 of the shared part, in its canonical form.
    pub digest: Digest,
    /// The same as text, for people who compare it.
    pub canonical: String,
    /// What is accepted, but has no effect.
    pub warnings: Vec<Problem>,
    pub(super) places: Places,
}

/// Which node this machine is.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum NodeChoice {
    /// To be found out; see [`resolve_auto`](super::resolve_auto).
    Auto,
    /// This one, which is in the list of nodes.
    Named(String),
}

/// Mutual TLS between nodes.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Tls {
    /// This node's certificate.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The authority of all nodes' certificates.
    pub ca: PathBuf,
    /// Whether nodes without TLS are refused.
    pub required: bool,
}

/// One voter.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Node {
    /// Its name.
    pub name: String,
    /// Whether it only votes.
    pub witness: bool,
    /// Where others reach it, one for each independent path: at least one.
    pub links: Vec<SocketAddr>,
    /// Where it listens, if that is elsewhere; else empty.
    pub listen: Vec<SocketAddr>,
    /// Its instance, if the file names it.
    pub instance_id: Option<String>,
    /// Its network interface, if the file names it.
    pub network_interface_id: Option<String>,
    /// What the operator's programs call it, if the file says so.
    pub cloud_id: Option<String>,
    /// Whether it was taken out of the file while this process runs, and keeps its id.
    pub gone: bool,
    /// Its key in the file.
    pub(super) path: String,
}

/// Addresses that move together.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Group {
    /// Its name.
    pub name: String,
    /// By [`NodeId`]; `None` where the node cannot hold the group.
    pub priorities: Vec<Option<Priority>>,
    /// Whether a better node takes a living master's place.
    pub preempt: bool,
    /// For how long it must have been better.
    pub preempt_delay: Duration,
    /// What a master without a majority does with the addresses.
    pub on_isolation: OnIsolation,
    /// How connections live on when it moves as planned, if they do.
    pub seamless: Option<Seamless>,
    /// What moves.
    pub addresses: Vec<Address>,
}

/// How connections outlive a planned move.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Seamless {
    /// For how long.
    pub drain: Duration,
    /// Those of these TCP ports.
    pub ports: Vec<u16>,
}

/// One address of a group.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Address {
    /// An elastic IP.
    ElasticIp {
        /// Its allocation.
        allocation_id: String,
        /// By node's name, the private address that it is bound to; the primary one if absent.
        private_ip: BTreeMap<String, Ipv4Addr>,
    },
    /// A secondary private address of the subnet that the balancers share.
    SecondaryIp {
        /// The address.
        ip: Ipv4Addr,
        /// The kernel's interface; the one with the network interface's MAC if absent.
        interface: Option<String>,
    },
    /// A destination in one route table; each table of a route is an address of the group.
    Route {
        /// Where it leads to.
        destination: Destination,
        /// The table.
        route_table: String,
        /// What the master's loopback interface has: the destination, if it is a single address,
        /// once for all of its tables.
        on_loopback: Option<Ipv4Addr>,
    },
    /// One that the holder's kernel announces.
    Announced {
        /// The address.
        ip: IpAddr,
        /// The kernel's interface, if the file names it.
        interface: Option<String>,
    },
    /// One that an operator's program moves.
    Command {
        /// What the program calls it.
        id: String,
        /// The program and its first arguments: not empty.
        program: Vec<String>,
        /// How a claim that lands late is refused.
        fencing: Fencing,
        /// Whether each hold has a mark of its own.
        marked: bool,
    },
}

/// The cloud that holds the addresses.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Cloud {
    /// Who is asked.
    pub provider: Provider,
    /// The region, if the file names it.
    pub region: Option<String>,
    /// How long one call may take.
    pub call_timeout: Duration,
    /// How addresses are claimed.
    pub claim: ClaimMode,
}

/// Who is asked to move addresses.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Provider {
    /// EC2, or what speaks its API.
    Aws {
        /// The API's URL; the SDK's own rules when absent.
        endpoint_url: Option<String>,
    },
    /// A simulated cloud.
    Simulated {
        /// Its URL.
        endpoint_url: String,
    },
}

/// A third vote in storage.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Arbiter {
    /// What keeps the record.
    pub store: ArbiterStore,
    /// How long its vote lasts.
    pub lease: Duration,
    /// What the names of the objects or items begin with.
    pub prefix: String,
    /// The API's URL; the SDK's own rules when absent.
    pub endpoint_url: Option<String>,
}

/// What keeps the arbiter's record.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ArbiterStore {
    /// S3.
    S3 {
        /// The bucket.
        bucket: String,
    },
    /// `DynamoDB`.
    DynamoDb {
        /// The table.
        table: String,
    },
}

/// Budgets against moving to and fro.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Limits {
    /// Moves of a group in an hour.
    pub moves_per_hour: u32,
    /// Repairs of an address in a minute.
    pub repairs: u32,
}

/// One health check.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Check {
    /// Its name.
    pub name: String,
    /// What is tried.
    pub kind: CheckKind,
    /// Time from one run to the next.
    pub interval: Duration,
    /// When a run counts as failed: at most `interval`.
    pub timeout: Duration,
    /// So many passes in a row make it pass.
    pub rise: u32,
    /// So many failures in a row make it fail.
    pub fall: u32,
    /// What failing does.
    pub effect: CheckEffect,
    /// For which groups; empty means all.
    pub groups: Vec<GroupId>,
}

/// What a health check tries.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum CheckKind {
    /// A GET answers 2xx or 3xx.
    Http {
        /// Plain `http://`.
        url: HttpTarget,
    },
    /// A connection is accepted.
    Tcp {
        /// By this address.
        addr: SocketAddr,
    },
    /// A command exits with 0.
    Command {
        /// Program and arguments: not empty.
        argv: Vec<String>,
        /// Why it can hardly do what was meant, if so.
        remark: Option<String>,
    },
    /// A process runs.
    Process {
        /// Its name.
        name: String,
    },
    /// A network interface can pass packets.
    Interface {
        /// Its name.
        name: String,
    },
    /// A systemd unit is active.
    Unit {
        /// Its name, with its type: `nginx.service`.
        name: String,
    },
}

/// What must be equal on all balancers, for one to be elected.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Consistency {
    /// Files, as shell patterns.
    pub files: Vec<String>,
    /// Those of which only the hash travels, as shell patterns.
    pub digest_only: Vec<String>,
    /// Lines that may differ, as regular expressions with variables.
    pub ignore: Vec<String>,
    /// Commands whose output counts, each a program and its arguments: not empty.
    pub commands: Vec<Vec<String>>,
    /// Packages whose version counts.
    pub packages: Vec<String>,
    /// The balancer's: what is newer than its last load is not applied.
    pub pid_file: Option<PathBuf>,
    /// Whether a quarantined node may lead when nobody else is left.
    pub last_resort: bool,
    /// What a node that differs does about it.
    pub repair: Repair,
}

impl Consistency {
    /// The same, with the file that LVS's table is made from.
    pub(super) fn with_table_of(mut self, lvs: Option<&Lvs>) -> Self {
        let file = lvs.and_then(|lvs| lvs.file.as_ref()).map(|file| file.display().to_string());
        self.files.extend(file.filter(|file| !self.files.contains(file)));
        self
    }
}

/// LVS, where it is the balancer.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Lvs {
    /// Whose nodes are the directors.
    pub group: GroupId,
    /// Whether they tell each other of their connections: there are two then.
    pub sync: bool,
    /// The UDP port by which they do.
    pub port: u16,
    /// What the table is made from.
    pub file: Option<PathBuf>,
    /// Whether any scheduler is welcome.
    pub any_scheduler: bool,
}

/// Moves in good time.
#[derive(Clone, Debug, PartialEq)]
pub struct Prevention {
    /// What a node does when its machine declines.
    pub mode: PreventionMode,
    /// Whether it hands over when the cloud announces that its machine goes.
    pub notices: bool,
    /// Where the balancer tells of its connections.
    pub balancer: Option<StatusPage>,
    /// The most that Nginx can have.
    pub connections: Option<u32>,
    /// What is behind the balancer.
    pub backends: Vec<SocketAddr>,
    /// When a signal is raised.
    pub rules: Rules,
    /// Those that the file names.
    pub named: Vec<Signal>,
}

/// Faults made on purpose.
#[derive(Clone, Debug, PartialEq)]
pub struct Drills {
    /// What clients ask.
    pub probe: HttpTarget,
    /// The balancer's ports.
    pub ports: Vec<u16>,
    /// When they are allowed.
    pub window: Option<Window>,
    /// For how long clients may be without service.
    pub max_outage: Duration,
    /// After so long a drill ends early.
    pub abort_after: Duration,
    /// How long a group must have kept its master before a drill may start.
    pub settle_time: Duration,
    /// Who is asked for alerts.
    pub alertmanagers: Vec<String>,
    /// Those that should fire.
    pub alerts: Vec<(DrillKind, Vec<String>)>,
}

impl Drills {
    /// The alerts that a fault should fire.
    #[must_use]
    pub fn alerts_of(&self, kind: DrillKind) -> &[String] {
        let found = self.alerts.iter().find(|(of, _)| *of == kind);
        found.map_or(&[], |(_, alerts)| alerts)
    }
}

/// What a node does when its machine declines.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PreventionMode {
    /// It does not look.
    Off,
    /// It says what it would have done.
    Watch,
    /// It hands over.
    Act,
}

/// What a node that differs does about it.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub enum Repair {
    /// Nothing.
    #[default]
    Off,
    /// Fetches the master's files.
    Pull {
        /// Run before they are kept.
        test: Option<Vec<String>>,
        /// Run after.
        reload: Option<Vec<String>>,
    },
}

/// The operator's commands, each a program and its arguments: not empty. By when they are run.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Hooks {
    /// This node became Master.
    pub on_master: Vec<Vec<String>>,
    /// Another leads.
    pub on_backup: Vec<Vec<String>>,
    /// This node lost its majority, or gave its mastership up, and serves on.
    pub on_holding: Vec<Vec<String>>,
    /// An alarm was raised.
    pub on_alarm: Vec<Vec<String>>,
}

/// Where operators and tools ask.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Admin {
    /// Unix socket for operators.
    pub socket: PathBuf,
    /// Read-only HTTP.
    pub listen: SocketAddr,
    /// Further names of the node, to which that answers.
    pub hosts: Vec<String>,
}

/// What a node keeps on disk.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct State {
    /// Directory of the terms and the journal.
    pub directory: PathBuf,
    /// Bytes at which the journal is rotated.
    pub journal_size: u64,
}

/// What a node tells of itself.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Telemetry {
    /// The form of log lines.
    pub log: LogFormat,
    /// The least level that is logged.
    pub level: Level,
    /// Where traces and metrics are sent.
    pub otlp_endpoint: Option<String>,
}

/// The form of log lines.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LogFormat {
    /// One JSON object a line.
    Json,
    /// For reading.
    Text,
}

/// The least level that is logged.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Level {
    /// Only what failed.
    Error,
    /// And what is odd.
    Warn,
    /// And what happened.
    Info,
    /// And why.
    Debug,
    /// Everything.
    Trace,
}

impl Level {
    /// The name, as filters of log lines spell it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warn => "warn",
            Self::Info => "info",
            Self::Debug => "debug",
            Self::Trace => "trace",
        }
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
    /// The API's URL, if the file names it.
    #[must_use]
    pub fn endpoint_url(&self) -> Option<&str> {
        match &self.provider {
            Provider::Aws { endpoint_url } => endpoint_url.as_deref(),
            Provider::Simulated { endpoint_url } => Some(endpoint_url),
        }
    }
}

impl Node {
    /// Where it listens on its own machine, each with the key that says so.
    pub(super) fn listens(&self) -> impl Iterator<Item = (String, SocketAddr)> {
        let key = if self.listen.is_empty() { "links" } else { "listen" };
        let own = self.own_links().iter().enumerate();
        own.map(move |(index, at)| (format!("{}.{key}[{index}]", self.path), *at))
    }

    /// Where it listens on its own machine.
    #[must_use]
    pub fn own_links(&self) -> &[SocketAddr] {
        if self.listen.is_empty() { &self.links } else { &self.listen }
    }

    /// Where others reach it: who is elsewhere is another node, though it has the same name.
    pub(super) fn at(&self) -> String {
        let links: Vec<String> = self.links.iter().map(ToString::to_string).collect();
        links.join(",")
    }

    /// Every link to a peer: the own address, which is bound, and the peer's. Where one side has
    /// fewer, its last is used.
    pub fn links_to(&self, peer: &Self) -> impl Iterator<Item = (SocketAddr, SocketAddr)> {
        let of =
            |links: &[SocketAddr], index: usize| links.get(index).or_else(|| links.last()).copied();
        (0..self.links.len().max(peer.links.len()))
            .filter_map(move |index| Some((of(&self.links, index)?, of(&peer.links, index)?)))
    }
}

/// A name that no node of the file has.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("no node is named {name:?}{hint}; the nodes are {nodes}")]
pub struct UnknownNode {
    name: String,
    hint: String,
    nodes: String,
}

impl Config {
    /// The node of that name.
    ///
    /// # Errors
    ///
    /// [`UnknownNode`] if there is none.
    pub fn node(&self, name: &str) -> Result<(NodeId, &Node), UnknownNode> {
        let mut nodes = (0..).map(NodeId).zip(&self.nodes).filter(|(_, node)| !node.gone);
        let found = nodes.find(|(_, node)| node.name == name);
        found.ok_or_else(|| UnknownNode {
            name: name.to_owned(),
            hint: did_you_mean(name, self.nodes.iter().map(|node| node.name.as_str())),
            nodes: self.node_names(),
        })
    }

    /// Something wrong with what a key of the file names, like `security.tls.cert`.
    #[must_use]
    pub fn problem(&self, key: &str, message: impl Into<String>) -> Problem {
        self.places.problem(key, message)
    }

    pub(super) fn node_names(&self) -> String {
        let nodes = self.nodes.iter().filter(|node| !node.gone);
        let names: Vec<_> = nodes.map(|node| node.name.clone()).collect();
        either(&names).replace(" or ", " and ")
    }

    /// The same configuration, with each node in the place that it has in `before`: places are ids,
    /// and those last as long as the process. Who comes is put after all others; who is gone leaves
    /// its place taken.
    #[must_use]
    pub fn in_places_of(mut self, before: &Self) -> Self {
        let same = |a: &Node, b: &Node| (&a.name, &a.links) == (&b.name, &b.links);
        let mut left: Vec<(usize, Node)> =
            std::mem::take(&mut self.nodes).into_iter().enumerate().collect();
        // Each with its place in the file, if it is there.
        let mut placed: Vec<(Option<usize>, Node)> = Vec::new();
        for old in &before.nodes {
            let kept = left.iter().position(|(_, node)| same(node, old)).map(|it| left.remove(it));
            placed.push(match kept {
                Some((place, node)) => (Some(place), node),
                None => (None, Node { gone: true, ..old.clone() }),
            });
        }
        placed.extend(left.into_iter().map(|(place, node)| (Some(place), node)));
        for group in &mut self.groups {
            let of = |place: &Option<usize>| group.priorities.get((*place)?).copied().flatten();
            group.priorities = placed.iter().map(|(place, _)| of(place)).collect();
        }
        self.nodes = placed.into_iter().map(|(_, node)| node).collect();
        self
    }

    /// The same configuration, for the node of that name (`--node`).
    ///
    /// # Errors
    ///
    /// [`UnknownNode`] if there is none.
    pub fn for_node(mut self, name: &str) -> Result<Self, UnknownNode> {
        self.node(name)?;
        self.node = NodeChoice::Named(name.to_owned());
        Ok(self)
    }

    /// Whether `node` may become the master of any group.
    #[must_use]
    pub fn is_candidate(&self, node: NodeId) -> bool {
        self.groups.iter().any(|group| group.includes(node))
    }

    /// Whether files, commands or packages of `node` are compared beside this file.
    #[must_use]
    pub fn scans(&self, node: &Node) -> bool {
        let Consistency { files, commands, packages, .. } = &self.consistency;
        let nothing = files.is_empty() && commands.is_empty() && packages.is_empty();
        !(node.witness || nothing)
    }

    /// The health checks that a node runs of itself: those of the groups that it may hold. A witness has nothing
    /// to check.
    pub fn checks_of(&self, id: NodeId) -> impl Iterator<Item = &Check> {
        let holds = move |group: &GroupId| {
            let group = self.groups.get(group.index());
            group.is_some_and(|it| it.priorities.get(id.index()).is_some_and(Option::is_some))
        };
        let balancer = self.nodes.get(id.index()).is_some_and(|node| !node.witness);
        let concerns =
            move |check: &&Check| check.groups.is_empty() || check.groups.iter().any(holds);
        self.checks.iter().filter(move |check| balancer && concerns(check))
    }
}
