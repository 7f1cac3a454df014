//! Status snapshots of a node: plain data, built on request.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::protocol::alarm::AlarmName;
use crate::protocol::arbiter::{ArbiterStatus, WriteBudget};
use crate::protocol::config::OnIsolation;
use crate::protocol::discovered_inputs::InputState;
use crate::protocol::diversion::{Diversion, LoanState};
use crate::protocol::drill::Drill;
use crate::protocol::event::{CheckState, OwnershipName, RoleName};
use crate::protocol::history::ChangedSide;
use crate::protocol::host_facts::HostFacts;
use crate::protocol::message::AlarmSummary;
use crate::protocol::output::Presence;
use crate::protocol::reference::Reference;
use crate::protocol::response::ProbeReport;
use crate::protocol::supply::SupplyView;
use crate::protocol::timing::Timing;
use crate::protocol::types::{
    AddressId, BootId, Cause, CheckId, Digest, GroupId, Holder, NodeId, Priority, Standing, Term,
    Timestamp,
};
use crate::protocol::verdict::Verdict;
use crate::protocol::voters::Voters;
use crate::protocol::warning::Warning;

/// A snapshot of a node's state. Lists follow the order of the configuration.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Status {
    /// The time of the snapshot, on this node's clock.
    pub at: Timestamp,
    /// The active timing parameters.
    pub timing: Timing,
    /// The priority of the standby with the longest heartbeat timeout. Only each group's first-choice standby counts.
    pub slowest_standby: Option<Priority>,
    /// The node's eligibility state.
    pub standing: Standing,
    /// Why the node is ineligible or ranks behind others, and what would change that, in one sentence.
    pub standing_reason: Option<Arc<str>>,
    /// How much longer this node must wait after its restart before it may vote.
    pub muted: Duration,
    /// The digest of the node's configuration. Until the files have been scanned, it covers only vipward's own
    /// settings.
    pub digest: Digest,
    /// The cluster's reference configuration, if known.
    pub reference: Option<Reference>,
    /// Whether the node is in sync with the master; `None` if unknown.
    pub consistent: Option<bool>,
    /// Which side has changed, if the node differs from the master; `None` if unknown.
    pub changed: Option<ChangedSide>,
    /// What to do about the differences, if the node is a load balancer that is not in sync.
    pub drift_advice: Option<Arc<str>>,
    /// When the node's configuration began to differ from the reference configuration.
    pub drift_since: Option<Timestamp>,
    /// The warnings that follow from the nodes' reports.
    pub warnings: Vec<Warning>,
    /// Whether a certificate is expired or wrong on this node, but not on a peer.
    pub has_worse_certificate: bool,
    /// The status of each running group.
    pub groups: Vec<GroupStatus>,
    /// The status of every other node.
    pub peers: Vec<PeerStatus>,
    /// The state of each check, and when it entered that state.
    pub checks: Vec<(CheckState, Timestamp)>,
    /// The fatal checks that fail, built-in ones included, with their reasons.
    pub failing: Option<Arc<str>>,
    /// The longest that a write to the arbiter's storage may take without interrupting a VIP. `None` if slow writes
    /// cannot interrupt any VIP.
    pub arbiter_write_budget: Option<WriteBudget>,
    /// The problems that the last preflight found.
    pub preflight_problems: Vec<Arc<str>>,
    /// The active alarms, each with its start time and message.
    pub alarms: Vec<(AlarmName, Timestamp, Arc<str>)>,
    /// The alarms that only repeat what the health assessments in `verdict` report.
    pub explained: Vec<AlarmName>,
    /// The last failover that this node observed.
    pub last_failover: Option<Failover>,
    /// The health assessment of each group, worst first.
    pub verdict: Vec<Verdict>,
    /// This standby's progress in synchronizing the connections of another LVS director.
    pub followed: Option<LvsSyncProgress>,
    /// On a master, how many of its LVS connections the other director knows.
    pub delivered: Option<LvsSyncProgress>,
    /// The drill in progress, if any.
    pub drill: Option<Drill>,
    /// The progress of this node's `vipward divert`.
    pub loan: Option<LoanState>,
    /// The newly added groups and addresses that are not in use yet. `groups` lists only those that are in use.
    pub pending: Vec<Pending>,
    /// The membership, if it matches the configuration and no change is in progress.
    pub settled_voters: Option<Voters>,
}

/// A group or address that was added to the configuration, but is not used until other nodes confirm it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Pending {
    /// The added group, or the group of the added address.
    pub group: GroupId,
    /// The added address that awaits confirmation; `None` if the whole group is not in use yet.
    pub address: Option<AddressId>,
    /// The nodes that have yet to confirm the new group or address. This node lists itself while an earlier removal of
    /// the same address is unfinished. Empty if the only wait is for a membership change or a new reference
    /// configuration.
    pub waits_for: Vec<NodeId>,
}

/// How many of the connections through a master's LVS have been synchronized to a standby.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct LvsSyncProgress {
    /// The number of connections in the standby's LVS connection table.
    pub known: u32,
    /// The number of connections on the master.
    pub of: u32,
    /// The master whose connections are being synchronized.
    pub master: NodeId,
    /// The director that receives them.
    pub standby: NodeId,
    /// The time since the standby's daemon started.
    pub standby_uptime: Duration,
}

/// The status of one group.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct GroupStatus {
    /// The group that this status describes.
    pub group: GroupId,
    /// This node's role.
    pub role: RoleName,
    /// The highest term in which a master is known to have been elected.
    pub term: Term,
    /// The master, if known.
    pub master: Option<NodeId>,
    /// The last result of this node's probe, or else of a peer's, with the node that sent the request.
    pub probe: Option<(NodeId, ProbeReport)>,
    /// The remainder of this node's lease; zero if it is not master.
    pub lease_left: Duration,
    /// This node's configured priority.
    pub priority: Option<Priority>,
    /// This node's priority after subtracting the weights of its failing health checks.
    pub effective_priority: Option<Priority>,
    /// Whether a majority of voters is reachable, counting this node.
    pub quorum: bool,
    /// The state of the storage arbiter, if one is configured.
    pub arbiter: Option<ArbiterStatus>,
    /// The master whose role is reserved while its daemon restarts, if any, and how much longer the role stays
    /// reserved.
    pub held: Option<(NodeId, Duration)>,
    /// What this node does with the addresses if it loses quorum as master.
    pub on_isolation: OnIsolation,
    /// How long traffic may still reach the old master after a confirmed move.
    pub propagation_delay: Duration,
    /// Whether established connections stay on the old master after a planned move.
    pub seamless: bool,
    /// The state that determines how connections are tunnelled between the load balancers of a `seamless` group.
    pub bridge: BridgeView,
    /// The status of each of the group's addresses.
    pub addresses: Vec<AddressStatus>,
    /// Whether a weighted check of the master is failing or has not passed yet.
    pub is_master_weakened: bool,
    /// Which nodes would preempt the master; `None` without `preempt`.
    pub preemption: Option<Preemption>,
    /// The state that determines which GET the daemon supplies.
    pub supply: SupplyView,
}

/// The prospect of preemption in a group with `preempt`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Preemption {
    /// The reachable nodes outside maintenance that outrank the master when their checks pass, highest priority first.
    pub by: Vec<NodeId>,
    /// How long such a node must be eligible before it preempts.
    pub delay: Duration,
}

/// The group state that [`crate::bridge::Bridge`] needs to decide where to tunnel client connections.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct BridgeView {
    /// Whether this node is master, owns every VIP, and is not about to resign in a switchover.
    pub is_owner: bool,
    /// Whether the cloud may deliver the group's traffic to this node.
    pub may_receive: bool,
    /// Whether this node is eligible, and therefore accepts forwarded connections. A failing check does not change that:
    /// the master stops forwarding when it learns of the failure, and could have served the connections until then.
    pub is_willing: bool,
    /// Why new connections should go to a peer, if they should.
    pub diversion: Option<Diversion>,
    /// The established connections that should leave this node, if any.
    pub eviction: Option<EvictionScope>,
    /// Whether some workers of the load balancer hang, and the fatal checks show no other failure (rule: hung worker).
    pub is_partly_hung: bool,
    /// The reachable peers that are eligible and healthy. The most recently elected master comes first, and the others
    /// follow by rank.
    pub successors: Vec<NodeId>,
    /// The most recently elected master, if it is a peer that is not known to have failed. Its load balancer and its kernel
    /// may keep serving the VIPs while its daemon is down.
    pub serving_peer: Option<NodeId>,
}

/// The connections that a lasting failure concerns (rule: eviction).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum EvictionScope {
    /// All of the group's ports, because a fatal check fails.
    AllPorts,
    /// The HTTP listeners, and the port of the failing comparative check, unless the cause is a lost pool.
    Site(Option<CheckId>),
}

/// The status of one address.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct AddressStatus {
    /// The address that this status describes.
    pub address: AddressId,
    /// The public IP address, once it has been read.
    pub ip: Option<IpAddr>,
    /// Whether this node owns the address.
    pub ownership: OwnershipName,
    /// The owner, if known.
    pub holder: Option<Holder>,
    /// How long ago the cloud confirmed the ownership.
    pub verified_ago: Option<Duration>,
    /// Whether the address is configured in this machine's kernel; `None` if not applicable or not yet known.
    pub kernel: Option<Presence>,
}

/// The status of one peer.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct PeerStatus {
    /// The peer that this status describes.
    pub node: NodeId,
    /// The peer's boot ID, once known.
    pub boot: Option<BootId>,
    /// The peer's eligibility state, while it is reachable.
    pub standing: Option<Standing>,
    /// The digest of the peer's configuration, while it is reachable.
    pub digest: Option<Digest>,
    /// Whether the peer is in sync with the master; `None` if unknown.
    pub consistent: Option<bool>,
    /// Which side has changed, if the node differs from the master; `None` if unknown.
    pub changed: Option<ChangedSide>,
    /// What to do about the differences, if the peer is a load balancer that is not in sync.
    pub drift_advice: Option<Arc<str>>,
    /// The discovered inputs that are not known to be equal on the peer and on this node.
    pub unequal_inputs: Vec<(Arc<str>, InputState)>,
    /// What fails on the peer but not on this node, as a phrase that follows the peer's name.
    pub own_failure: Option<Arc<str>>,
    /// When this node saw the peer's configuration begin to differ from the reference configuration.
    pub drift_since: Option<Timestamp>,
    /// The peer's failing fatal or comparative checks; `None` if there are none or the peer is unreachable.
    pub failing: Option<Arc<str>>,
    /// Whether a weighted check of the reachable peer is failing or has not passed yet.
    pub is_weakened: bool,
    /// What the reachable peer reports about its host.
    pub host_facts: HostFacts,
    /// Whether the peer's last preflight passed, while it is reachable.
    pub preflight_ok: Option<bool>,
    /// A short reason, if the preflight failed.
    pub preflight_reason: Option<Arc<str>>,
    /// The peer's active alarms, while it is reachable.
    pub alarms: Vec<AlarmSummary>,
    /// Whether the peer is reachable.
    pub up: bool,
    /// Whether a heartbeat of the peer has arrived within the last lease period. Its replies do not count.
    pub is_heard: bool,
    /// Set if connections with the peer work in only one direction. The message names the blocked direction, the
    /// unreachable address and the remedy.
    pub one_way: Option<Arc<str>>,
    /// For each link: whether it is up, and the time since the last message.
    pub links: Vec<(bool, Option<Duration>)>,
}

/// The report of one failover. Stages that this node did not observe are absent.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Failover {
    /// The group that failed over.
    pub group: GroupId,
    /// The new master's term.
    pub term: Term,
    /// The previous master's term. `None` in the group's first election, and on nodes other than the new master.
    pub previous_term: Option<Term>,
    /// The previous master, if known.
    pub from: Option<NodeId>,
    /// The new master.
    pub to: NodeId,
    /// The cause of the election.
    pub cause: Option<Cause>,
    /// The time from the old master's last message to the start of the election.
    pub detect: Option<Duration>,
    /// The time from the start of the election to a quorum of votes.
    pub elect: Option<Duration>,
    /// The time from winning the election until the cloud acknowledged the claim of the last address.
    pub claim: Option<Duration>,
    /// The time from the cloud's acknowledgement of the last claim until an API read confirmed the new owner.
    pub verify: Option<Duration>,
    /// When the election was won, on this node's clock.
    pub at: Timestamp,
}
