//! One machine: its clock, its disk, its connections, and the process that runs on it.

use std::sync::Arc;

use vipward_core::{Answer, CallId, Config, Node, PersistentState, Request};

use crate::clock::{Clock, Nanos};
use crate::gate::Files;
use crate::kernel::{Edge, Kernel};
use crate::network::Route;
use crate::plan::{ADDRESSES, GROUPS, MACHINES};
use crate::wire::{Passes, Slept};
use crate::world::Event;

/// The most links between two nodes.
pub(crate) const LINKS: usize = 3;

/// A machine.
#[derive(Clone)]
pub(crate) struct Host {
    pub(crate) clock: Clock,
    /// A machine that is not up is silent; one that is up refuses for a process that is not.
    pub(crate) up: bool,
    pub(crate) process: Option<Process>,
    /// Counts the processes that ran here.
    pub(crate) life: u32,
    /// How long after its end a daemon that is stopped starts again.
    pub(crate) returns: Option<Nanos>,
    /// Frozen, with its clock or without.
    pub(crate) frozen: Option<Freeze>,
    /// What waits until it thaws.
    pub(crate) backlog: Vec<Event>,
    pub(crate) disk: Option<PersistentState>,
    /// What it held before the last write.
    pub(crate) disk_before: Option<PersistentState>,
    pub(crate) disk_fails: bool,
    /// Since when a term is in use that the disk does not know.
    pub(crate) short_since: Option<Nanos>,
    /// As an operator left it.
    pub(crate) config: Arc<Config>,
    /// The rest of its configuration, and what of it this life was told.
    pub(crate) files: Files,
    pub(crate) told: Option<Files>,
    /// Which of its checks fail.
    pub(crate) sick: [bool; 2],
    pub(crate) preflight_bad: bool,
    pub(crate) kernel: Kernel,
    pub(crate) passes: Passes,
    pub(crate) slept: Option<Slept>,
    /// By address, in every group: whether the kernel refuses changes.
    pub(crate) kernel_fails: [bool; ADDRESSES],
    /// Whether nftables refuses the allow rules of announced VIPs.
    pub(crate) refuses_permits: bool,
    /// By address, in every group: whether the interface of an announced VIP has lost carrier.
    pub(crate) no_carrier: [bool; ADDRESSES],
    /// When the machine last started, died or resumed, or its checks, interfaces or kernel changed.
    pub(crate) changed_at: Nanos,
    /// When the machine last resumed after a freeze.
    pub(crate) thawed_at: Nanos,
    /// When a cloud call of this machine last failed.
    pub(crate) call_failed_at: Nanos,
    /// The deadline told to the queue, and the number of that telling.
    pub(crate) wake_at: Nanos,
    pub(crate) wake: u32,
    /// By peer.
    pub(crate) connections: [Connections; MACHINES],
    /// By peer: the last request and the last answer sent, which may yet arrive when their sender
    /// is dead.
    pub(crate) last: [Option<(Route, Request)>; MACHINES],
    pub(crate) last_answer: [Option<(Route, Answer)>; MACHINES],
    /// By peer and link: in which life the transport believes it to be.
    pub(crate) known: [[Option<u32>; LINKS]; MACHINES],
}

/// A freeze.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Freeze {
    pub(crate) until: Nanos,
}

/// A process.
#[derive(Clone)]
pub(crate) struct Process {
    pub(crate) node: Node,
    /// Cloud calls that were ordered and have not left yet.
    pub(crate) unsent: Vec<(CallId, Option<vipward_core::Timestamp>)>,
    /// A write under way, and the one after it.
    pub(crate) writing: Option<PersistentState>,
    pub(crate) write_next: Option<PersistentState>,
    /// What could not be written, and is tried again when the disk mends.
    pub(crate) unwritten: Option<PersistentState>,
    /// Since when it was asked to stop.
    pub(crate) stopping: Option<Nanos>,
    /// How many results of the fatal check in a row were failures.
    pub(crate) fatal_failures: u32,
    /// What its edge knows of the kernel.
    pub(crate) edges: [[Edge; ADDRESSES]; GROUPS],
}

/// The connections with a peer, as this host's transport sees them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Connections {
    /// With which life of it.
    pub(crate) life: u32,
    /// One bit a link.
    pub(crate) open: u8,
}

impl Host {
    pub(crate) fn new(clock: Clock, config: Arc<Config>) -> Self {
        Self {
            clock,
            up: true,
            process: None,
            life: 0,
            returns: None,
            frozen: None,
            backlog: Vec::new(),
            disk: None,
            disk_before: None,
            disk_fails: false,
            short_since: None,
            config,
            files: Files::default(),
            told: None,
            sick: [false; 2],
            preflight_bad: false,
            kernel: Kernel::default(),
            passes: Passes::default(),
            slept: None,
            kernel_fails: [false; ADDRESSES],
            refuses_permits: false,
            no_carrier: [false; ADDRESSES],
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

    /// Whether that life's process runs, frozen or not.
    pub(crate) fn runs(&self, life: u32) -> bool {
        self.process.is_some() && self.life == life
    }
}
