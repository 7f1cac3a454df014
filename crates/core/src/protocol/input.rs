//! The inputs of the state machine.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::protocol::alarm::AlarmName;
use crate::protocol::arbiter::{ArbiterBinding, ArbiterOutcome};
use crate::protocol::assignment::Assignment;
use crate::protocol::call::CallOutcome;
use crate::protocol::certificate::{Handshakes, SiteCertificates};
use crate::protocol::command::Switchover;
use crate::protocol::comparison::RunOutcome;
use crate::protocol::config::{CheckConfig, Config};
use crate::protocol::discovered_inputs::DiscoveredInputs;
use crate::protocol::diversion::{Bridging, LoanRequest};
use crate::protocol::drill::DrillCommand;
use crate::protocol::facts::{Fact, FactPlan};
use crate::protocol::history::ChangeHistory;
use crate::protocol::host_facts::HostFacts;
use crate::protocol::message::{Answer, Request};
use crate::protocol::output::Presence;
use crate::protocol::reference::{Admission, InService, Loads, Reference};
use crate::protocol::response::ProbeOutcome;
use crate::protocol::types::{
    AddressId, BootId, CallId, CheckId, Digest, GroupId, LinkId, NodeId, OperatorId, RequestId,
    Term, Timestamp,
};
use crate::protocol::vitals::Vitals;
use crate::protocol::voters::{Membership, Voters};

/// An input to the state machine. Nothing else changes a node's state.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum Input {
    /// The deadline last returned by `Node::next_deadline` was reached.
    DeadlineReached,
    /// A peer's request arrived, authenticated by the transport. Every request gets one `Output::Answer` with its
    /// ID, immediately or later.
    Request {
        /// The sender.
        from: NodeId,
        /// The sender's boot ID.
        boot: BootId,
        /// The link on which the request arrived.
        link: LinkId,
        /// The ID to use in the answer.
        id: RequestId,
        /// The request's content.
        request: Request,
    },
    /// A peer answered a request from this node.
    Answer {
        /// The peer that answered.
        from: NodeId,
        /// The peer's boot ID.
        boot: BootId,
        /// The boot ID of this node that the answer is addressed to.
        to_boot: BootId,
        /// The link on which the answer arrived.
        link: LinkId,
        /// The answer's content.
        answer: Answer,
    },
    /// A peer answered with only its boot ID (HTTP 409). It does so when probed, and when a request is addressed to a
    /// different boot ID.
    BootAnswered {
        /// The peer that reported its boot ID.
        peer: NodeId,
        /// The peer's boot ID.
        boot: BootId,
        /// The link on which the answer arrived.
        link: LinkId,
    },
    /// A connection attempt to a peer was refused: nothing is listening there.
    ConnectRefused {
        /// The peer whose host refused the connection.
        peer: NodeId,
        /// The link on which the attempt was made.
        link: LinkId,
        /// When the attempt began, on this node's clock.
        tried_at: Timestamp,
    },
    /// A peer's silent connection ended with a FIN, which a daemon sends only by exiting (rule: crash evidence).
    SilentConnectionClosed {
        /// The peer at the other end.
        peer: NodeId,
        /// The process that had accepted the connection.
        boot: BootId,
    },
    /// Only for 0.6.0 peers: a process has announced a protocol without silent connections.
    NoSilentConnection {
        /// The peer that announced the protocol.
        peer: NodeId,
        /// The peer's boot ID.
        boot: BootId,
    },
    /// A peer rejected a request from this node. The rejection is not authenticated, so it never grants a vote or a
    /// lease. It affects messages to operators, and can block joining and bootstrapping.
    ///
    /// With [`Mismatch::Outdated`], this node has rejected the peer, which has the same effects.
    Refused {
        /// The peer that rejected the request.
        peer: NodeId,
        /// The reason for the rejection.
        differs: Mismatch,
    },
    /// The offset of a peer's clock changed. It only affects an alarm.
    Clock {
        /// The peer whose clock was compared with this node's.
        peer: NodeId,
        /// The offset from this node's clock; `None` if it is negligible.
        skew: Option<ClockSkew>,
    },
    /// A machine outside the cluster treats this node as a voter. Its message was authenticated by the cluster key.
    Stranger {
        /// The name that the machine claims.
        name: Arc<str>,
    },
    /// A machine claims to be `peer`, from an address that the membership does not list for that peer.
    /// Authenticated by the cluster key.
    Twin {
        /// The peer whose name is claimed.
        peer: NodeId,
        /// The listen address that the machine reports.
        at: Arc<str>,
    },
    /// The number of authenticated connections with a peer changed.
    Connections {
        /// The peer at the other end of the connections.
        peer: NodeId,
        /// The number of open connections, in both directions together.
        open: u16,
    },
    /// A health check ran once.
    CheckResult {
        /// The health check that ran.
        check: CheckId,
        /// Whether this run of the check passed.
        passed: bool,
    },
    /// A comparative check ran once.
    ComparativeResult {
        /// The health check that ran.
        check: CheckId,
        /// The result of this run.
        outcome: RunOutcome,
        /// The duration of this run.
        took: Duration,
    },
    /// The load balancer's pools and ports have been derived again. All earlier results are void.
    Facts(Arc<FactPlan>),
    /// A pool or a port was tested once.
    FactResult {
        /// The tested fact.
        fact: Fact,
        /// `None` if the test has shown nothing.
        passed: Option<bool>,
        /// The duration of the test.
        took: Duration,
    },
    /// The load balancer's expired certificates, under names that are the same on every node; `None` if they are unknown.
    ExpiredCertificates(Option<Vec<Arc<str>>>),
    /// What the peers need to know about this host.
    HostFacts(HostFacts),
    /// The load balancer's discovered inputs have changed; `None` if they are unknown.
    DiscoveredInputs(Option<Arc<DiscoveredInputs>>),
    /// The results of the latest handshakes with the load balancer.
    Handshakes(Handshakes),
    /// The certificates of the tested sites have changed (rule: unusable certificate).
    SiteCertificates(SiteCertificates),
    /// The files in HAProxy's certificate directories. Empty if there are none, or if they are unknown.
    CertificateFiles(Vec<Arc<str>>),
    /// A request of the group's VIP probe has ended.
    ProbeResult {
        /// The group whose VIP is probed.
        group: GroupId,
        /// `None` if the request does not show what clients get.
        outcome: Option<ProbeOutcome>,
    },
    /// The group's VIP probe has become silent, or is no longer silent (rule: silence after a move).
    ProbeSilence {
        /// The group whose VIP is probed.
        group: GroupId,
        /// Whether the requests have left this node for `probe.alarm_after`, and none has ever been answered.
        is_silent: bool,
    },
    /// A check suspects that the load balancer hangs, or no longer does. A suspicion affects no election, and must be
    /// repeated every [`crate::bridge::RENEW_INTERVAL`].
    CheckSuspicion {
        /// The health check.
        check: CheckId,
        /// The extent of the suspected hang, if there is one.
        suspicion: Option<Suspicion>,
    },
    /// The failure reason of a check changed. Used only in messages.
    CheckReason {
        /// The health check whose failure reason changed.
        check: CheckId,
        /// A short reason from the last run; `None` if the check passes.
        reason: Option<Arc<str>>,
        /// Whether the check's program could be started.
        is_runnable: bool,
    },
    /// A cloud call finished, or was not sent.
    CallFinished {
        /// The call's ID.
        call: CallId,
        /// The call's result.
        outcome: CallOutcome,
        /// The cloud's request ID, for support cases and CloudTrail.
        request_id: Option<Arc<str>>,
        /// The call's duration.
        took: Duration,
    },
    /// A request to the arbiter's storage finished, or was not sent.
    ArbiterFinished {
        /// The request's ID.
        call: CallId,
        /// The request's result.
        outcome: ArbiterOutcome,
        /// The request's duration.
        took: Duration,
    },
    /// A self-test has written to the arbiter's storage and read from it, without touching a group's record.
    ArbiterChecked {
        /// Why this node cannot use the storage, in one sentence with the remedy; `None` if it can.
        problem: Option<Arc<str>>,
        /// The duration of the fastest write in the last successful test of the arbiter's storage.
        write_time: Option<Duration>,
    },
    /// The state of an address in the kernel changed, or a [`crate::Output::Kernel`] action failed.
    Kernel {
        /// The group that the address belongs to.
        group: GroupId,
        /// The address whose state in the kernel is reported.
        address: AddressId,
        /// The new state.
        state: KernelState,
    },
    /// The nftables rule that allows traffic to layer 2 VIPs could not be installed, or expired before its renewal
    /// because this machine stalled.
    PermitRanOut {
        /// The group whose nftables allow rule expired or could not be installed.
        group: GroupId,
    },
    /// The preparation of a `seamless` group's tunnel ([`crate::Output::Prepare`]) finished, successfully or not. The
    /// switchover continues.
    Prepared {
        /// The group being switched over.
        group: GroupId,
    },
    /// A group's addresses may have moved, so their owners should be read from the cloud API now.
    OwnershipHint {
        /// The group whose addresses may have moved.
        group: GroupId,
    },
    /// The state of the default route for the address family of each VIP.
    DefaultRoutes(BTreeMap<(GroupId, AddressId), DefaultRoute>),
    /// How each VIP's traffic reaches this host.
    VipPaths(BTreeMap<(GroupId, AddressId), VipPath>),
    /// The preflight, a periodic test that this node could claim its VIPs, ran. It passed if there are no problems.
    Preflight {
        /// One sentence per problem, with the remedy.
        problems: Vec<Arc<str>>,
    },
    /// The problems that the daemon currently detects in one subsystem. They raise an alarm, but do not
    /// affect elections.
    Problems {
        /// The subsystem's alarm, which the core does not raise itself.
        with: AlarmName,
        /// One sentence per problem, with the remedy. An empty list clears the alarm.
        problems: Vec<Arc<str>>,
    },
    /// The state of LVS in this machine's kernel; `None` if vipward does not manage LVS. Reported repeatedly, as
    /// connections come and go.
    Director(Option<Director>),
    /// The events that the cloud has scheduled for this machine; empty if none remain.
    Notices(Vec<Notice>),
    /// This machine's resource measurements, reported every ten seconds; `None` if monitoring is disabled.
    Vitals(Option<Vitals>),
    /// A peer's message was rejected because a numeric field had a value that no correct node could send.
    Implausible {
        /// The peer that sent the rejected message.
        peer: NodeId,
        /// The name and value of the impossible number, for the alarm's message.
        what: Arc<str>,
    },
    /// The state from a [`crate::Output::Persist`] action is on disk.
    Persisted(Box<PersistentState>),
    /// The state from a [`crate::Output::Persist`] action could not be written.
    PersistFailed,
    /// A local operator requests a switchover.
    Switchover {
        /// The command's ID, repeated in `Output::OperatorDone`.
        id: OperatorId,
        /// The requested switchover.
        switchover: Switchover,
    },
    /// A scan found that this node's configuration changed.
    Manifest(ConfigScan),
    /// The result of comparing this node's configuration with a peer's, as requested by [`crate::Output::Compare`].
    Compared {
        /// The peer whose configuration was compared.
        with: NodeId,
        /// The configuration entries that differ between this node and the peer.
        differences: Differences,
    },
    /// An attempt to fetch and apply a peer's configuration ([`crate::Output::Pull`]) finished. If it changed anything,
    /// a new scan of the local configuration ([`Input::Manifest`]) preceded this input.
    PullFinished(PullOutcome),
    /// A local operator overrides the consistency check for a node's current configuration.
    Admit {
        /// The command's ID, repeated in `Output::OperatorDone`.
        id: OperatorId,
        /// The node that may become master despite its different configuration.
        node: NodeId,
    },
    /// A local operator sends a drill command to a voter.
    Drill {
        /// The command's ID, repeated in `Output::OperatorDone`.
        id: OperatorId,
        /// The receiving voter.
        to: NodeId,
        /// The drill command.
        order: DrillCommand,
    },
    /// A local operator forces the membership to be the nodes in this node's configuration file, regardless of any
    /// earlier membership.
    Bootstrap {
        /// The command's ID, repeated in `Output::OperatorDone`.
        id: OperatorId,
    },
    /// A local operator enables or disables maintenance mode on a node.
    Maintenance {
        /// The command's ID, repeated in `Output::OperatorDone`.
        id: OperatorId,
        /// The target node.
        node: NodeId,
        /// Whether to enable maintenance mode.
        on: bool,
    },
    /// The configuration was reloaded. The caller has already rejected changes that a reload cannot make
    /// ([`crate::reload_refusals`]).
    Reload(Arc<Config>),
    /// Replaces the result of a check's run, if a listener of the load balancer has refused the connection.
    ConnectionRefused {
        /// The check.
        check: CheckId,
        /// The listener's port.
        port: u16,
    },
    /// The bridge has changed how it treats a group's new connections.
    Bridging(GroupId, Bridging),
    /// An operator asks for the new connections, or with `None` returns them.
    Borrow(Option<LoanRequest>),
    /// The checks that the daemon supplies have changed. This is the new list of all checks.
    Checks(Vec<CheckConfig>),
    /// The machine is shutting down, so stopping the daemon causes a switchover regardless of [`crate::OnStop`].
    ShutsDown,
    /// Precedes `Stop` if systemd will start the daemon again immediately.
    Restarts,
    /// Precedes `Stop` if `vipward.toml` has an edit that was not reloaded: the [contents](ConfigScan::contents) that
    /// the next start will find.
    NextContents(Digest),
    /// The daemon is asked to stop. The node gives up its groups according to [`crate::OnStop`], then emits
    /// [`crate::Output::Stopped`].
    Stop,
    /// The cloud's ID of the network interface that receives this node's VIPs.
    OwnInterface(Arc<str>),
}

/// Why a node rejects a peer's messages.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Mismatch {
    /// The node's membership does not contain the peer with the peer's link addresses.
    List,
    /// The cluster keys differ.
    Key,
    /// The cluster names differ.
    Cluster,
    /// The two nodes run incompatible versions of vipward.
    Version,
    /// The peer runs a release older than 0.6.0.
    Outdated,
}

/// The state of an LVS director, the load balancer in the kernel.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct Director {
    /// The number of connections that the director tracks, if connection synchronization is in use.
    pub connections: Option<u32>,
    /// Problems that would break connections in a failover: one sentence each, with the remedy.
    pub missing: Vec<Arc<str>>,
    /// Which LVS services the director can forward; `None` if that cannot be observed.
    pub forwarding: Option<Forwarding>,
}

/// Which of its LVS services a director can forward (rule: forwarding). A service whose real servers have no current
/// check result counts as neither working nor failing.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Forwarding {
    /// The group whose master receives the services' traffic.
    pub group: GroupId,
    /// How many services have enough usable real servers.
    pub working: u16,
    /// For each service that cannot be forwarded, its name and the reason.
    pub failures: Vec<Arc<str>>,
    /// Whether a failing service has no real server left that clients could reach.
    pub is_down: bool,
    /// The duration of one round of real server checks, within which every director retests the failing services.
    pub check_round: Duration,
}

/// An event that the cloud has scheduled for a machine.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Notice {
    /// The effect on the machine.
    pub kind: NoticeKind,
    /// The time of the event, on this node's clock.
    pub at: Timestamp,
    /// A short description, with the date.
    pub what: Arc<str>,
}

/// The effect of a scheduled event on a machine.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum NoticeKind {
    /// The machine will go away, or its hardware is already failing.
    Ends,
    /// The machine will be temporarily unavailable.
    Restarts,
    /// The machine may go away, at an unknown time.
    Doubtful,
}

/// The offset of a peer's clock from this node's.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum ClockSkew {
    /// The peer's clock is ahead by this much.
    Ahead(Duration),
    /// The peer's clock is behind by this much.
    Behind(Duration),
}

impl ClockSkew {
    /// The absolute offset.
    #[must_use]
    pub fn by(self) -> Duration {
        match self {
            Self::Ahead(by) | Self::Behind(by) => by,
        }
    }
}

/// The result of a scan of this node's configuration.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct ConfigScan {
    /// The digest of the whole configuration, including `Config::shared`. An entry that is on disk but not loaded
    /// by the load balancer yields a different digest than the same entry once loaded.
    pub digest: Digest,
    /// The digest of what is on disk, loaded or not, in which an unreadable file is represented by its metadata. Equal
    /// to `digest` if every entry is loaded and readable.
    pub contents: Digest,
    /// `contents` without `Config::shared`, which takes effect independently of the load balancer's reloads.
    pub loadable: Digest,
    /// `loadable` with each unloaded file as it was last seen before the load. `None` if one of them was not seen then,
    /// or if all files are loaded.
    pub at_load: Option<Digest>,
    /// The `Config::shared` that this scan covers.
    pub shared: Digest,
    /// The names of a few entries on disk that the load balancer has not loaded; empty if all are loaded.
    pub unapplied: Vec<Arc<str>>,
    /// Whether the scan found no running load balancer. Detected only if the configuration key `applied` is set.
    pub stopped: bool,
    /// Identifies the load balancer's latest start or reload, but not the files that it loaded then. `None` if unknown.
    pub reload_id: Option<Digest>,
    /// One sentence for each file that the configuration scan could not read, or command that it could not run.
    pub problems: Vec<Arc<str>>,
}

impl ConfigScan {
    /// Whether the load balancer is running the configuration that is on disk.
    #[must_use]
    pub fn is_applied(&self) -> bool {
        self.unapplied.is_empty()
    }
}

/// The differences between two configurations. Used only in messages, never for decisions.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct Differences {
    /// At most five of the configuration entries that differ, each with a description of the difference.
    pub named: Vec<Arc<str>>,
    /// The total number of differing entries.
    pub total: u32,
    /// If only the targets of links to directories differ, the quoted patterns that exclude those links.
    pub exclusions: Option<Arc<str>>,
}

/// The result of an attempt to fetch and apply the master's configuration.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum PullOutcome {
    /// The differing entries were fetched, tested, applied and loaded.
    Applied {
        /// How many files and directories were changed.
        files: u32,
    },
    /// Fetching or applying the master's configuration failed, and the local configuration is unchanged.
    Failed {
        /// The reason, in one sentence with the remedy.
        what: Arc<str>,
    },
}

/// The state of an address in this machine's kernel.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum KernelState {
    /// Reports whether the address is currently configured in the kernel.
    Is(Presence),
    /// The state of a VIP's interface changed. Reported on every load balancer, whatever its role.
    Interface {
        /// Why the interface cannot carry traffic, or the VIP could not be added to it; `None` if there is no problem.
        problem: Option<Arc<str>>,
    },
    /// The address could not be added to or removed from the kernel. The adapter keeps retrying.
    Failed {
        /// The kernel's error, in one line with the remedy.
        what: Arc<str>,
    },
}

/// The state that a node stores on disk. Everything else is learned again after a restart.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct PersistentState {
    /// An upper bound on the election terms that this node has used or voted in. A restarted node uses
    /// only higher terms.
    pub ceiling: Term,
    /// For each group, the highest term in which a master is known to have been elected.
    pub elected: Vec<Term>,
    /// For each group that this node has been master of, the last term in which it was elected.
    pub won: BTreeMap<GroupId, Term>,
    /// The longest lease that this node may have granted and that may still be valid. It determines how long the node
    /// must not vote after a restart.
    pub longest_promise: Duration,
    /// The last known reference configuration of the cluster.
    pub reference: Option<Reference>,
    /// The last known [digest of the configuration files](ConfigScan::contents) on the first group's master. It is
    /// paired with the version that the reference configuration had at that time.
    pub master_contents: Option<Reference>,
    /// The hashes of this node's configuration and of the reference configuration, saved while the node is eligible to
    /// become master. The adapter discards them when the machine has rebooted.
    pub in_service: Option<InService>,
    /// What this node's load balancer and the master's have loaded.
    pub loads: Loads,
    /// The history of the three-way comparison.
    pub history: ChangeHistory,
    /// The last known operator overrides of the consistency check.
    pub admissions: Vec<Admission>,
    /// Whether this node is in maintenance mode.
    pub maintenance: bool,
    /// The active cluster membership; `None` until this node has joined or bootstrapped a cluster.
    pub membership: Option<Membership>,
    /// If `membership` is `None`, the peers that belong to a different cluster; otherwise, the peers that
    /// removed this node.
    pub elsewhere: Voters,
    /// The addresses that this node may claim, each with its group. `None` before the node has joined a cluster, on a
    /// witness, and in state written by a release that does not store them.
    pub addresses: Option<Arc<[Assignment]>>,
    /// The names of the Elastic IPs that this node has never seen on a member with passing checks. Stored with `addresses`.
    pub never_served: Vec<String>,
    /// The names of the added cloud VIPs that this node has never seen on a member. Stored with `addresses`.
    pub additions: Vec<String>,
    /// The arbiter that this node may use without asking its peer.
    pub arbiter: ArbiterBinding,
    /// The sequence number of this write since the daemon started; not stored. It distinguishes two writes of identical
    /// state.
    pub order: u64,
}

/// The state of a host's default route for one address family.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum DefaultRoute {
    /// The route exists.
    Present,
    /// The route has been missing since the daemon started.
    Absent,
    /// The route has disappeared.
    Lost,
}

/// How much of a load balancer seems to hang.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Suspicion {
    /// Other workers on the same addresses show no sign of a stall.
    SomeWorkers,
    /// No worker is known to accept connections.
    AllWorkers,
}

/// How a VIP's traffic reaches this host.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct VipPath {
    /// The heartbeat links that use the VIP's interface.
    pub links: Vec<LinkId>,
    /// Why the cloud drops the VIP's packets on their way to this host, if it is known to do so.
    pub obstacle: Option<Arc<str>>,
}
