//! The drill report, which is archived as JSON. New fields must have defaults, so that stored reports still parse.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::alerts::Alerts;
use super::probe::ProbeResults;

/// The stages of a failover, in order.
pub(super) const STAGES: [&str; 4] = ["detect", "elect", "claim", "verify"];

/// The report of one drill.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Report {
    /// The report format's version.
    pub schema: u32,
    /// The drill ID, such as `20261215-100312-crash`.
    pub id: String,
    /// The cluster name.
    pub cluster: String,
    /// The injected fault.
    pub fault: String,
    /// The fault's target node.
    pub node: String,
    /// The groups under test. The fault's target node was their master before the drill.
    pub groups: Vec<String>,
    /// The result: `passed`, `failed`, `refused` or `inconclusive`.
    pub verdict: String,
    /// The reasons for the verdict.
    pub reasons: Vec<String>,
    /// A code for each reason, such as `outage`, `move-unverified` or `active-alarm`.
    pub codes: Vec<String>,
    /// Who requested the drill, and why.
    pub by: Requester,
    /// When the drill was requested.
    pub started: String,
    /// When the drill ended.
    pub ended: String,
    /// The target node's vipward version.
    pub version: String,
    /// The target node's configuration digest.
    pub digest: String,
    /// The longest allowed client outage.
    pub max_outage_ms: u64,
    /// The fault's duration; null for a switchover or a crash.
    pub for_ms: Option<u64>,
    /// How long the fault had lasted when the drill paused it to fetch the outage measurements. A pause is needed only
    /// if the fault makes the measuring node unreachable.
    pub interrupted_at_ms: Option<u64>,
    /// Why the drill ended early: `stopped` (on request), `rules-gone` (its firewall rules were removed) or `outage`
    /// (the client outage exceeded `drills.abort_after`).
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub ended_early: Option<EarlyEnd>,
    /// Whether the VIPs were moved back to their original master after the drill failed.
    pub rolled_back: Option<bool>,
    /// Errors in injecting the fault or in moving the VIPs back.
    pub problems: Vec<String>,
    /// The expected effects of the fault.
    pub expected: Expected,
    /// The checks that ran before the fault.
    pub preconditions: Vec<Condition>,
    /// The client outage of the group that had the longest.
    pub measured: Option<Observation>,
    /// The client outage of each affected group.
    pub group_outages: Vec<GroupOutage>,
    /// Established connections on the load balancer's ports when the fault began.
    pub connections: Option<usize>,
    /// The failovers and switchovers that followed the fault, in order. The drill's own switchovers back to the
    /// original master are omitted.
    pub moves: Vec<GroupMove>,
    /// Always empty in a new report. `timeline` has the alarms that were raised during the drill.
    pub unexpected_alarms: Vec<NodeAlarm>,
    /// Nodes whose alarms are unknown because of missing or incomplete event logs.
    pub unchecked_nodes: Vec<String>,
    /// The alerts that Alertmanager reported.
    pub alerts: Option<Alerts>,
    /// The relevant journal events of all nodes, in order.
    pub timeline: Vec<TimelineEvent>,
    /// The cluster's state after the drill.
    pub after: FinalState,
    /// The ID of this node's previous report.
    pub previous_id: Option<String>,
    /// The hash of this node's previous report.
    pub previous: Option<String>,
    /// The results of the last five passed drills of this kind, oldest first. Each value is that drill's longest client
    /// outage, in milliseconds.
    pub trend: Vec<u64>,
}

/// The reason why a drill ended early.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum EarlyEnd {
    /// An operator stopped the drill.
    Stopped,
    /// The drill's firewall rules were removed.
    RulesGone,
    /// The client outage exceeded `drills.abort_after`.
    Outage,
}

/// The user who requested a drill, and the reason.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Requester {
    /// The requester's login name.
    pub user: String,
    /// The requester's reason.
    pub reason: Option<String>,
}

/// The expected effects of a fault.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Expected {
    /// How many groups should move.
    pub moves: usize,
    /// The `cause` that the drill's failovers or switchovers are expected to report, such as `master-crashed`.
    pub cause: Option<String>,
    /// The alerts that should fire.
    pub alerts: Vec<String>,
}

/// The result of checking one precondition of a drill.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Condition {
    /// The precondition's name. A node name, such as `lb-b`, stands for that node's approval of the drill.
    pub name: String,
    /// Whether the precondition was met.
    pub ok: bool,
    /// The check's finding.
    pub detail: String,
}

impl Condition {
    /// Creates a precondition that is met if `finding` is `Ok`.
    pub(super) fn new(name: &str, finding: Result<String, String>) -> Self {
        let ok = finding.is_ok();
        Self { name: name.to_owned(), ok, detail: finding.unwrap_or_else(|detail| detail) }
    }
}

/// The client outage, and where it was measured.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Observation {
    /// The node that measured the outage. A measurement imported with `vipward drill report --with` shows
    /// `another machine`.
    pub by: String,
    /// The results of probing the service.
    #[serde(flatten)]
    pub measured: ProbeResults,
}

/// The client outage of one group.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GroupOutage {
    /// The affected group.
    pub group: String,
    /// The results of probing the group's VIP; null if the group has no probe.
    pub measured: Option<ProbeResults>,
}

/// A failover or switchover during a drill.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GroupMove {
    /// The group that moved.
    pub group: String,
    /// The previous master.
    pub from: String,
    /// The new master.
    pub to: String,
    /// The move's cause.
    pub cause: String,
    /// Whether the new master confirmed that it owns every VIP.
    pub verified: Option<bool>,
    /// The duration of each recorded failover stage, in milliseconds.
    pub stages: BTreeMap<String, f64>,
}

/// One event in the timeline of a drill.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TimelineEvent {
    /// The event's time, by the recording node's clock.
    pub at: String,
    /// The node that recorded the event.
    pub node: String,
    /// The journal event name.
    pub event: String,
    /// The event's main fields, such as group, peer and cause, separated by spaces.
    pub detail: String,
}

/// The state of the cluster after a drill.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FinalState {
    /// Whether the fault was removed completely.
    pub reverted: bool,
    /// Time from the fault's end until the target node recovered; null if it did not.
    pub ready_after_ms: Option<u64>,
    /// Alarms still active on the target node.
    pub alarms: Vec<String>,
    /// Alarms still active on any node, except those with severity `note`.
    pub cluster_alarms: Vec<NodeAlarm>,
}

/// An alarm on one node.
#[derive(Clone, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeAlarm {
    /// The node that raised the alarm.
    pub node: String,
    /// The alarm name.
    pub name: String,
}

/// Formats alarms as a comma-separated list.
pub(super) fn list_alarms(alarms: &[NodeAlarm]) -> String {
    let alarms = alarms.iter().map(|alarm| format!("{} on {}", alarm.name, alarm.node));
    alarms.collect::<Vec<_>>().join(", ")
}
