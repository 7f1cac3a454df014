//! The JSON document of `vipward status --json`. Its keys are a stable interface, and all are always written.
//!
//! The command line also parses the documents of the previous and the next release. A new field therefore needs
//! `#[serde(default)]` for one release, and enumerated values are strings so that unknown ones parse.

mod bridge;
mod conversion;
mod lvs;
mod pending;
#[cfg(test)]
pub(super) mod tests;
mod warning;

pub use bridge::{BridgeDocument, DiversionDocument, DrainingDocument};
pub use conversion::StatusContext;
pub use lvs::*;
pub use pending::PendingDocument;
use serde::{Deserialize, Serialize};
pub use warning::{RebootWarningDocument, WarningDocument};

/// The `on_isolation` value with which a master that loses quorum releases its addresses.
pub(super) const RELEASE: &str = "release";

/// The status of a node, and its view of the cluster.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StatusDocument {
    /// The cluster name.
    pub cluster: String,
    /// This node's name.
    pub node: String,
    /// This node's address on each link.
    pub links: Vec<String>,
    /// The daemon's version.
    pub version: String,
    /// The daemon's boot ID, new at every start.
    pub boot: String,
    /// The health status of the least healthy group.
    pub verdict: Option<VerdictDocument>,
    /// This node's eligibility to become master: `joining`, `probation`, `ready`, `quarantined` or `maintenance`.
    pub standing: String,
    /// The reason and the fix, if this node cannot become master or ranks behind other candidates.
    pub standing_reason: Option<String>,
    /// Why a group needs this node or its load balancer; null if none does. Draining connections do not count.
    pub needed: Option<String>,
    /// The time until this node may vote. A restarted daemon must wait briefly before voting.
    pub muted_ms: u64,
    /// This node's configuration digest.
    pub digest: String,
    /// The reference configuration. The master sets it, and the other nodes are compared with it.
    pub reference: Option<ReferenceDocument>,
    /// The entries of `warnings` that are named `reboot-quarantine` or `settings-unloaded`.
    pub reboot_warnings: Vec<RebootWarningDocument>,
    /// The groups, in configuration order. Groups added by a reload come last.
    pub groups: Vec<GroupDocument>,
    /// New groups and addresses that this node does not serve yet.
    pub pending: Vec<PendingDocument>,
    /// All other nodes, in configuration order.
    pub peers: Vec<PeerDocument>,
    /// This node's health checks.
    pub checks: Vec<CheckDocument>,
    /// The fatal health checks that fail on this node, and why. Includes vipward's built-in checks.
    pub failing: Option<String>,
    /// Whether this node can make the API calls that a failover requires.
    pub preflight: PreflightDocument,
    /// The active alarms.
    pub alarms: Vec<AlarmDocument>,
    /// The active warnings: gaps in the protection that change no level and raise no alarm.
    #[serde(default)]
    pub warnings: Vec<WarningDocument>,
    /// `simulated` with the simulated cloud provider. In every other case the value is `aws`, even if the cluster does
    /// not run on AWS.
    pub cloud: String,
    /// The messages of the warning `consistency-unmatched`.
    pub remarks: Vec<String>,
    /// The messages of the `warnings` that are in none of `reboot_warnings`, `remarks` and `preflight`.
    pub site_warnings: Vec<String>,
    /// The entries of `site.ignore`: the pools, ports and server names that are excluded from the comparison.
    #[serde(default)]
    pub ignored_facts: Vec<String>,
    /// The state of LVS in this node's kernel.
    pub lvs: Option<LvsDocument>,
    /// The active drill.
    pub drill: Option<ActiveDrillDocument>,
    /// The state of each `seamless` group's bridge on this node. A bridge is a tunnel that passes new connections to a
    /// standby if the master's load balancer fails.
    pub bridges: Vec<BridgeDocument>,
    /// The standbys that still have open client connections, such as a former master after a switchover. Only the
    /// master reports this list.
    pub drains: Vec<DrainingDocument>,
    /// The entry of `drains` with the most connections.
    pub draining: Option<DrainingDocument>,
    /// The last failover or switchover that this node has observed since its daemon started.
    pub last_failover: Option<FailoverDocument>,
}

/// A drill in progress.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ActiveDrillDocument {
    /// The drill ID.
    pub id: String,
    /// The injected fault.
    pub fault: String,
    /// The fault's target node.
    pub node: String,
}

/// The health status of a group, as assessed by this node.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct VerdictDocument {
    /// The group name.
    pub group: String,
    /// The health level. `ok`: healthy. `down`: clients are not served. `at-risk`: the master's cloud API calls are
    /// failing, or no standby could take over promptly. `cut-off`: this node has no quorum. `refused`: the other nodes
    /// reject this node's messages.
    pub level: String,
    /// The node that serves the VIPs; null unless the level is `ok` or `at-risk`. It can differ from the master, for
    /// example while a new master's claims fail.
    pub served_by: Option<String>,
    /// Whether a rolling change may continue: `granted`, or else `awaits-checks`, `awaits-standby` or `awaits-master`.
    pub clearance: String,
    /// The health status as text.
    pub sentence: String,
    /// The reasons for the health status.
    pub why: Vec<String>,
    /// Suggested actions, most urgent first.
    #[serde(rename = "do")]
    pub remedy: Vec<String>,
    /// The vipward commands that the suggested actions name, in the same order.
    pub commands: Vec<CommandDocument>,
    /// Advice on what the operator should leave alone, such as "do not move the VIPs by hand".
    pub safe: Option<String>,
    /// The group's standbys, in the order in which they would take over.
    pub able: Vec<SuccessorDocument>,
}

/// A vipward command in a suggested action.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CommandDocument {
    /// The index of the action in `do`. Its text states any condition for running the command.
    pub action: usize,
    /// The nodes on which to run the command; empty if the action names none.
    pub nodes: Vec<String>,
    /// The arguments that follow `vipward`.
    pub arguments: Vec<String>,
}

/// Whether a node can take over a group.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SuccessorDocument {
    /// The node name.
    pub node: String,
    /// Whether the node can take over.
    pub able: bool,
    /// What prevents a takeover: `not-running`, `unreachable`, `refused` (messages are rejected), `check` (a fatal
    /// check fails), `joining`, `quarantined`, `maintenance`, `membership-change`, `stopping`, `reserved` (the master
    /// is restarting and keeps its role), `no-quorum`, or `preflight` (the node would be elected, but may be unable to
    /// move the VIPs).
    pub obstacle: Option<String>,
    /// Why the node cannot take over. Prefix the text with the node's name to get a full sentence.
    pub why: Option<String>,
    /// How to make the node able to take over.
    #[serde(rename = "do")]
    pub remedy: Option<String>,
    /// Why a planned move to the node requires `--force`: a comparative check, a certificate or a link that is worse than the
    /// master's. Prefix the text with the node's name to get a full sentence.
    pub defect: Option<String>,
}

/// The reference configuration. The master sets it, and the other nodes are compared with it.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReferenceDocument {
    /// The reference configuration's digest.
    pub digest: String,
    /// The reference configuration's version, which consists of an election term and a counter, such as `42.1`. A
    /// higher version supersedes a lower one.
    pub version: String,
    /// Whether this node is in sync: it would serve what the master serves. Null if that is unknown, as while a file is
    /// unreadable.
    pub consistent: Option<bool>,
    /// If the node differs from the master, which of the two has changed since they were last the same: `node`,
    /// `master` or `both`. Null if that is unknown.
    pub changed: Option<String>,
    /// What to do about the differences, if this node is not in sync.
    pub advice: Option<String>,
}

/// The state of one group.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GroupDocument {
    /// The group name.
    pub name: String,
    /// This node's role: `master`, `backup` (standby), `candidate`, `holding` (former master without quorum), or `none`
    /// if it can never be the group's master.
    pub role: String,
    /// The term (election number) of the latest successful election that this node knows of.
    pub term: u64,
    /// The master's name.
    pub master: Option<String>,
    /// This node's remaining lease time; 0 unless it is master.
    pub lease_left_ms: u64,
    /// This node's configured priority.
    pub priority: Option<u8>,
    /// This node's priority minus the weights of its failing checks.
    pub effective_priority: Option<u8>,
    /// Whether a majority of voters is reachable.
    pub quorum: bool,
    /// Set while the master's daemon is restarting and the other nodes reserve its role.
    pub held: Option<ReservationDocument>,
    /// What this node does with the VIPs if it loses quorum as master: `hold` (keep) or `release`.
    pub on_isolation: String,
    /// The configured `drain` time; null without `seamless`.
    pub drain_s: Option<u64>,
    /// The state of the arbiter, which is the tiebreaker record in S3 or DynamoDB.
    pub arbiter: Option<ArbiterDocument>,
    /// The group's health status.
    pub verdict: Option<VerdictDocument>,
    /// The result of this node's test requests to the VIP.
    pub probe: Option<ProbeDocument>,
    /// The last known result of the probe on any node. Null without a probe, or if no node reports a result.
    pub tested: Option<TestedDocument>,
    /// The group's VIPs and routes.
    pub addresses: Vec<AddressDocument>,
}

/// The result of the last request of a VIP probe.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ProbeDocument {
    /// `passing`, `failing`, or `unknown` if this node cannot probe the VIP.
    pub state: String,
    /// Why the probe fails or its state is unknown.
    pub reason: Option<String>,
    /// The requested URL, without its query.
    pub url: Option<String>,
}

/// The last request for a group's VIP whose result is known.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TestedDocument {
    /// The node whose probe sent the request: this node if it can probe, and otherwise a peer.
    pub node: String,
    /// The response's HTTP status, if the probe accepts it.
    pub status: Option<u16>,
    /// Why the request failed, if it did.
    pub failure: Option<String>,
    /// The time since the request ended.
    pub ms_ago: u64,
}

/// The arbiter: a tiebreaker in cloud storage for a cluster of two load balancers.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ArbiterDocument {
    /// The last known state of the arbiter's tiebreaker vote: `free`, or `held` by a node. The value is not refreshed
    /// while the load balancers can reach each other.
    pub vote: Option<String>,
    /// The node that holds the arbiter's vote.
    pub holder: Option<String>,
    /// How much longer this node may count the arbiter's vote towards its quorum; 0 if it is not using that vote.
    pub lease_left_ms: u64,
    /// Why the arbiter is unavailable.
    pub problem: Option<String>,
    /// Text that explains who holds the arbiter's tiebreaker vote, and how the group is affected.
    pub reason: String,
}

/// The master role, reserved for a master that is restarting.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReservationDocument {
    /// The restarting master.
    pub node: String,
    /// How much longer the master role stays reserved for the node whose daemon is restarting.
    pub left_ms: u64,
}

/// One virtual IP or route.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AddressDocument {
    /// The kind: `elastic-ip`, `secondary-ip`, `route`, `announced` or `command`.
    pub kind: String,
    /// The address's ID. An Elastic IP uses its allocation ID, and a `command` address uses its configured `id`. A
    /// route uses its table and destination, such as `rtb-0aaa_192.168.255.1/32`. Other kinds use the IP address.
    pub id: String,
    /// The IP address; null for a route to a network or prefix list.
    pub address: Option<String>,
    /// The cloud's view: `owned` by this node, `not-owned` or `unknown`.
    pub ownership: String,
    /// The name of the node that owns the address. An owner outside the cluster is shown by its instance ID or network
    /// interface ID. Null if the address is unassigned or its owner is unknown.
    pub holder: Option<String>,
    /// Time since the cloud last confirmed the ownership.
    pub verified_ms_ago: Option<u64>,
    /// The address's state on this node's interface: `present` or `absent`.
    pub kernel: Option<String>,
}

/// The state of one peer.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PeerDocument {
    /// The peer's name.
    pub name: String,
    /// The role: `balancer` or `witness`.
    pub role: String,
    /// The peer's eligibility to become master.
    pub standing: Option<String>,
    /// The peer's configuration digest.
    pub digest: Option<String>,
    /// Whether the peer is in sync: it would serve what the master serves. Null if that is unknown, as while a file is
    /// unreadable.
    pub consistent: Option<bool>,
    /// If the node differs from the master, which of the two has changed since they were last the same: `node`,
    /// `master` or `both`. Null if that is unknown.
    pub changed: Option<String>,
    /// What to do about the differences, if the peer is not in sync.
    pub advice: Option<String>,
    /// The files outside `consistency.files` that a load balancer uses, and that are not known to be equal on the peer
    /// and on this node.
    #[serde(default)] // Only for 0.6.0 peers: their daemon omits the key.
    pub unequal_inputs: Vec<UnequalInputDocument>,
    /// A check or certificate that fails on the peer, but not on this node. Prefix the text with the peer's name to get
    /// a full sentence.
    pub own_failure: Option<String>,
    /// The peer's failing fatal checks, with their reasons, or else a comparative check that is not passing there.
    pub failing: Option<String>,
    /// Whether a weighted check of the peer is failing or has not passed yet.
    pub weakened: bool,
    /// Whether the peer passes its preflight, which tests the API calls that a failover requires.
    pub preflight_ok: Option<bool>,
    /// Why the peer's preflight fails.
    pub preflight_reason: Option<String>,
    /// The peer's active alarms; empty if the peer is unreachable, or if its vipward version does not report alarms.
    pub alarms: Vec<PeerAlarmDocument>,
    /// Set if connections between this node and the peer can be opened in only one direction. The message gives the
    /// blocked direction, the unreachable address and the fix.
    pub one_way: Option<String>,
    /// The links to the peer.
    pub links: Vec<LinkDocument>,
}

/// A discovered input that is not known to be equal on two load balancers.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UnequalInputDocument {
    /// The file's path, or a wildcard include, which stands for the names that match it.
    pub name: String,
    /// `drifted` if the input differs after having been equal, `differs` if it has never been equal, or `unknown`.
    pub state: String,
}

/// An active alarm on a peer. The peer's own status has the message.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PeerAlarmDocument {
    /// The alarm name.
    pub name: String,
    /// The urgency: `page`, `ticket` or `note`.
    pub severity: String,
    /// Approximately when the alarm was raised, on this node's clock.
    pub since: String,
}

/// The state of one link to a peer.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LinkDocument {
    /// The peer's address on this link.
    pub address: String,
    /// Whether the peer is reachable on this link.
    pub up: bool,
    /// The last round-trip time.
    pub rtt_us: Option<u64>,
    /// Time since the last message on this link.
    pub last_heard_ms: Option<u64>,
}

/// The state of one health check.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CheckDocument {
    /// The check's name.
    pub name: String,
    /// What the check tests, such as a URL or a program. Query strings and program arguments are omitted.
    pub target: String,
    /// `passing`, `failing` or `unknown`. A new check is `unknown` until it passes once or fails `fall` times.
    pub state: String,
    /// When the check entered its current state.
    pub since: String,
    /// Why the check's last run failed.
    pub reason: Option<String>,
    /// Whether a failure of the check makes this node ineligible to be master.
    pub fatal: bool,
    /// Whether a failure of the check counts against this node only while an eligible peer passes it.
    pub comparative: bool,
    /// Time since the start of the check's last run, if that run passed.
    pub passed_ms_ago: Option<u64>,
    /// False if the check's program cannot be started.
    pub runs: bool,
    /// For an HTTPS check, the expiry time of the most recently received server certificate.
    pub certificate_expires: Option<String>,
}

/// Whether this node can make the API calls that a failover requires.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PreflightDocument {
    /// Whether the preflight passes; true if there is nothing to test.
    pub ok: bool,
    /// Time since the last preflight.
    pub checked_ms_ago: Option<u64>,
    /// The problems that the preflight found, each with its fix.
    pub problems: Vec<String>,
    /// Cloud write permissions that the preflight could not verify. They do not affect `preflight.ok`.
    pub unproven: Vec<String>,
    /// The messages of the warnings `cloud-setup` and `vip-routing`. They do not affect `preflight.ok`.
    pub warnings: Vec<String>,
}

/// An active alarm.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AlarmDocument {
    /// The alarm name.
    pub name: String,
    /// When the alarm was raised.
    pub since: String,
    /// The problem.
    pub message: String,
    /// The urgency: `page`, `ticket` or `note`.
    pub severity: String,
    /// Whether a group's health status (`verdict`) already describes the alarm's problem.
    pub explained: bool,
    /// The affected group.
    pub group: Option<String>,
}

/// The last failover or switchover.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FailoverDocument {
    /// The group name.
    pub group: String,
    /// The term (election number) in which the new master was elected.
    pub term: u64,
    /// The previous master.
    pub from: Option<String>,
    /// The new master.
    pub to: String,
    /// The failover's cause.
    pub cause: Option<String>,
    /// Time from the old master's last message to the election's start.
    pub detect_ms: Option<f64>,
    /// Time from the election's start until the new master had a majority of votes.
    pub elect_ms: Option<f64>,
    /// Time from winning the election until the cloud had acknowledged the move of every VIP.
    pub claim_ms: Option<f64>,
    /// Time taken to confirm the new owner with an API read, after the cloud had acknowledged every VIP's move.
    pub verify_ms: Option<f64>,
    /// When the election was won.
    pub at: String,
}
