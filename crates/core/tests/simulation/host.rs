//! One machine: its clock, its disk, its connections, and the process that runs on it.

use std::sync::Arc;

use vipward_core::{Answer, CallId, Config, Node, PersistentState, Request};

use crate::alarms::VisibleService;
use crate::announced::{AllowRules, ClockStop};
use crate::bridge::BridgeState;
use crate::clock::{Clock, Nanos};
use crate::firewall_lock::FirewallLock;
use crate::kernel::{AdapterState, Kernel};
use crate::network::Route;
use crate::oracle::Files;
use crate::plan::{ADDRESSES, GROUPS, MACHINES};
use crate::self_test::SelfTests;
use crate::world::Event;

/// The most links between two nodes.
pub(crate) const LINKS: usize = 3;

/// A simulated machine, whose state outlives the daemon processes that run on it.
#[derive(Clone)]
pub(crate) struct Host {
    pub(crate) clock: Clock,
    /// Connections to a machine that is down time out. One that is up refuses them while no daemon is running.
    pub(crate) up: bool,
    pub(crate) process: Option<Process>,
    /// The number of the latest daemon process (incarnation), which increases with each start.
    pub(crate) incarnation: u32,
    /// The delay from a stopping daemon's exit to its restart.
    pub(crate) returns: Option<Nanos>,
    /// Set while the whole machine is paused, like a suspended VM. Its clock may or may not stop as well.
    pub(crate) frozen: Option<Freeze>,
    /// Events deferred until the freeze ends.
    pub(crate) backlog: Vec<Event>,
    pub(crate) disk: Option<PersistentState>,
    /// The disk's contents before the last write.
    pub(crate) disk_before: Option<PersistentState>,
    pub(crate) disk_fails: bool,
    /// Since when the node has been using an election term above the highest one saved on its disk.
    pub(crate) short_since: Option<Nanos>,
    /// The current contents of vipward's configuration file.
    pub(crate) config: Arc<Config>,
    /// The load balancer's configuration files, and their state as last reported to the current daemon.
    pub(crate) files: Files,
    pub(crate) reported_files: Option<Files>,
    /// Whether each health check fails: the weighted one, then the fatal one.
    pub(crate) failing_checks: [bool; 2],
    /// Whether the fatal check fails because the load balancer refuses connections.
    pub(crate) is_listener_closed: bool,
    /// Whether the bridge's tunnel to the peers works.
    pub(crate) has_tunnel: bool,
    /// By group: when this node could last see that clients are served.
    pub(crate) visible_service: [VisibleService; GROUPS],
    /// Whether the load balancer reaches no server of a pool.
    pub(crate) has_lost_pool: bool,
    pub(crate) preflight_bad: bool,
    pub(crate) kernel: Kernel,
    pub(crate) allow_rules: AllowRules,
    pub(crate) frozen_clock: Option<ClockStop>,
    /// By address, in every group: whether the kernel refuses changes.
    pub(crate) kernel_fails: [bool; ADDRESSES],
    /// Whether nftables refuses the rules that let this machine answer for layer 2 VIPs.
    pub(crate) refuses_allow_rules: bool,
    /// By address index, for all groups: whether the interface of that layer 2 VIP has lost carrier.
    pub(crate) no_carrier: [bool; ADDRESSES],
    /// Whether the VIPs' interface has carrier, but passes no packets, not even those of clients.
    pub(crate) drops_clients: bool,
    /// When the machine last started, died or resumed, or its checks, interfaces or kernel changed.
    pub(crate) changed_at: Nanos,
    /// When the machine last resumed after a freeze.
    pub(crate) thawed_at: Nanos,
    /// When a cloud call of this machine last failed.
    pub(crate) call_failed_at: Nanos,
    /// The time of the scheduled wake-up, and a generation number that invalidates earlier ones.
    pub(crate) wake_at: Nanos,
    pub(crate) wake: u32,
    /// The open connections with each peer, indexed by node.
    pub(crate) connections: [Connections; MACHINES],
    /// By peer: the last request and the last answer sent, which may yet arrive when their sender
    /// is dead.
    pub(crate) last: [Option<(Route, Request)>; MACHINES],
    pub(crate) last_answer: [Option<(Route, Answer)>; MACHINES],
    /// By peer and link: which run of the peer's daemon (incarnation) the transport last saw.
    pub(crate) known: [[Option<u32>; LINKS]; MACHINES],
}

/// A pause of a whole machine, as when a VM is suspended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Freeze {
    pub(crate) until: Nanos,
}

/// A running daemon: the core, and the state of its simulated I/O adapters.
#[derive(Clone)]
pub(crate) struct Process {
    pub(crate) node: Node,
    /// Cloud calls that the adapter has not sent yet, with their deadlines.
    pub(crate) unsent: Vec<(CallId, Option<vipward_core::Timestamp>)>,
    /// The state that is being written to disk, and the state that is queued to be written next.
    pub(crate) writing: Option<PersistentState>,
    pub(crate) write_next: Option<PersistentState>,
    /// A failed write, which is retried when the disk recovers.
    pub(crate) unwritten: Option<PersistentState>,
    /// When the daemon was asked to stop.
    pub(crate) stopping: Option<Nanos>,
    /// How many results of the fatal check in a row were failures; `None` until the check has passed once.
    pub(crate) fatal_failures: Option<u32>,
    pub(crate) firewall: FirewallLock,
    pub(crate) self_tests: SelfTests,
    pub(crate) bridge: BridgeState,
    /// The kernel adapter's state for each address.
    pub(crate) adapter_states: [[AdapterState; ADDRESSES]; GROUPS],
}

/// The connections with a peer, as this host's transport sees them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Connections {
    /// The run of the peer's daemon (incarnation) that these connections are with.
    pub(crate) incarnation: u32,
    /// One bit per link, which is set while the link has open connections.
    pub(crate) open: u8,
    /// One bit per link, which is set while the link has a silent connection.
    pub(crate) silent: u8,
}

impl Host {
    pub(crate) fn new(clock: Clock, config: Arc<Config>) -> Self {
        Self {
            clock,
            up: true,
            process: None,
            incarnation: 0,
            returns: None,
            frozen: None,
            backlog: Vec::new(),
            disk: None,
            disk_before: None,
            disk_fails: false,
            short_since: None,
            config,
            files: Files::default(),
            reported_files: None,
            failing_checks: [false; 2],
            is_listener_closed: false,
            has_tunnel: true,
            visible_service: Default::default(),
            has_lost_pool: false,
            preflight_bad: false,
            kernel: Kernel::default(),
            allow_rules: AllowRules::default(),
            frozen_clock: None,
            kernel_fails: [false; ADDRESSES],
            refuses_allow_rules: false,
            no_carrier: [false; ADDRESSES],
            drops_clients: false,
            changed_at: 0,
            thawed_at: 0,
            call_failed_at: 0,
            wake_at: Nanos::MAX,
            wake: 0,
            connections: [Connections::default(); MACHINES],
            last: [const { None }; MACHINES],
            last_answer: [const { None }; MACHINES],
            known: [[None; LINKS]; MACHINES],
        }
    }

    /// Whether the daemon process numbered `incarnation` is running, frozen or not.
    pub(crate) fn runs(&self, incarnation: u32) -> bool {
        self.process.is_some() && self.incarnation == incarnation
    }
}
