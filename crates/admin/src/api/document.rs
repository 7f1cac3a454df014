//! The JSON document of `vipward status --json`. Its keys are a stable interface, and all are always written.
//!
//! The command line also parses the documents of older and newer daemons. A new field therefore needs
//! `#[serde(default)]`, and enumerated values are strings so that unknown ones parse.

mod bridge;
mod lvs;
mod pending;
#[cfg(test)]
pub(super) mod tests;

use std::sync::Arc;
use std::time::Duration;

pub use bridge::{BridgeDocument, DrainingDocument};
pub use lvs::*;
pub use pending::PendingDocument;
use serde::{Deserialize, Serialize};
use vipward_core::{
    AddressStatus, ArbiterStatus, ArbiterVote, Cause, CheckId, Digest, Failover, GroupStatus,
    LinkId, NodeId, OnIsolation, PeerStatus, Priority, StandbyReadiness, Standing, Status,
    Timestamp, Verdict,
};

use crate::names::Names;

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
    /// The daemon's version.
    pub version: String,
    /// The daemon's boot ID, new at every start.
    #[serde(default)]
    pub boot: String,
    /// The health status of the least healthy group.
    #[serde(default)]
    pub verdict: Option<VerdictDocument>,
    /// This node's eligibility to become master: `joining`, `probation`, `ready`, `quarantined` or `maintenance`.
    pub standing: String,
    /// Why this node is ineligible or ranked behind others, and how to change that.
    pub standing_reason: Option<String>,
    /// The remaining voting delay after a restart.
    #[serde(default)]
    pub muted_ms: u64,
    /// This node's configuration digest.
    pub digest: String,
    /// The reference configuration, which a node must match to become master.
    #[serde(default)]
    pub reference: Option<ReferenceDocument>,
    /// The load balancers in service that their next reboot would quarantine.
    #[serde(default)]
    pub reboot_warnings: Vec<RebootWarningDocument>,
    /// The groups, in configuration order. Those that a reload added come last.
    pub groups: Vec<GroupDocument>,
    /// New groups and addresses that this node does not serve yet.
    #[serde(default)]
    pub pending: Vec<PendingDocument>,
    /// All other nodes, in configuration order.
    pub peers: Vec<PeerDocument>,
    /// This node's health checks.
    pub checks: Vec<CheckDocument>,
    /// This node's failing fatal checks, built-in ones included, with their reasons.
    #[serde(default)]
    pub failing: Option<String>,
    /// Whether this node can make the API calls that a failover requires.
    pub preflight: PreflightDocument,
    /// The active alarms.
    pub alarms: Vec<AlarmDocument>,
    /// The cloud in which addresses move: `aws` or `simulated`.
    #[serde(default)]
    pub cloud: String,
    /// Notes about `[consistency]`, such as a pattern that matches no file.
    #[serde(default)]
    pub remarks: Vec<String>,
    /// The state of LVS in this node's kernel.
    #[serde(default)]
    pub lvs: Option<LvsDocument>,
    /// The active drill.
    #[serde(default)]
    pub drill: Option<ActiveDrillDocument>,
    /// The bridge of each of this node's `seamless` groups.
    #[serde(default)]
    pub bridges: Vec<BridgeDocument>,
    /// On the master: the nodes that have connections from before a failover or switchover, or bridged ones.
    #[serde(default)]
    pub drains: Vec<DrainingDocument>,
    /// The entry of `drains` with the most connections.
    #[serde(default)]
    pub draining: Option<DrainingDocument>,
    /// The last failover or switchover that this node observed since it started.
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
    /// `down`: clients are not served; `at-risk`: a failover is impossible or delayed, or the master's cloud API calls
    /// fail; `cut-off`: this node has no quorum; `refused`: the other nodes reject this node's messages; or `ok`.
    pub level: String,
    /// The health status as text.
    pub sentence: String,
    /// The reasons for the health status.
    pub why: Vec<String>,
    /// Suggested actions, most urgent first.
    #[serde(rename = "do")]
    pub remedy: Vec<String>,
    /// What needs no action, and what must not be touched.
    pub safe: Option<String>,
    /// The group's standbys, in order of succession.
    pub able: Vec<SuccessorDocument>,
}

/// Whether a node can take over a group.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SuccessorDocument {
    /// The node name.
    pub node: String,
    /// Whether the node can take over.
    pub able: bool,
    /// What prevents a takeover: `not-running`, `unreachable`, `refused`, `check`, `joining`, `quarantined`,
    /// `maintenance`, `membership-change`, `stopping`, `reserved`, `no-quorum`, or `preflight` (the node would be
    /// elected, but its claim may fail).
    #[serde(default)]
    pub obstacle: Option<String>,
    /// Why the node cannot take over, as a phrase that follows its name.
    pub why: Option<String>,
    /// How to make the node able to take over.
    #[serde(rename = "do")]
    pub remedy: Option<String>,
}

/// A load balancer that its next reboot would quarantine.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RebootWarningDocument {
    /// The node's name.
    pub node: String,
    /// The reason, and the command that shows the differences.
    pub message: String,
}

/// The reference configuration, which a node must match to become master.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReferenceDocument {
    /// The reference configuration's digest.
    pub digest: String,
    /// The reference's version as term and counter, such as `42.1`. The highest version applies.
    pub version: String,
    /// Whether this node's configuration matches the reference.
    pub consistent: Option<bool>,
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
    /// The highest known term with an elected master.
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
    #[serde(default)]
    pub quorum: bool,
    /// The master role's reservation for a restarting master.
    #[serde(default)]
    pub held: Option<ReservationDocument>,
    /// What this node does if it loses quorum as master: `hold` or `release`.
    #[serde(default)]
    pub on_isolation: String,
    /// The storage arbiter's state.
    #[serde(default)]
    pub arbiter: Option<ArbiterDocument>,
    /// The group's health status.
    #[serde(default)]
    pub verdict: Option<VerdictDocument>,
    /// The result of this node's VIP probe.
    #[serde(default)]
    pub probe: Option<ProbeDocument>,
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
}

/// The arbiter: a tiebreaker in cloud storage for a cluster of two load balancers.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ArbiterDocument {
    /// The arbiter's vote as last read, `free` or `held`. It is not read while the load balancers reach each other.
    pub vote: Option<String>,
    /// The node that holds the arbiter's vote.
    pub holder: Option<String>,
    /// How much longer this node's lease can rely on the arbiter's vote; 0 while it does not.
    pub lease_left_ms: u64,
    /// Why the arbiter is unavailable.
    pub problem: Option<String>,
    /// Which node has the arbiter's vote and with what effect.
    pub reason: String,
}

/// The master role, reserved for a master that is restarting.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReservationDocument {
    /// The restarting master.
    pub node: String,
    /// Time until the reservation expires.
    pub left_ms: u64,
}

/// One virtual IP or route.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AddressDocument {
    /// The kind: `elastic-ip`, `secondary-ip`, `route`, `announced` or `command`.
    pub kind: String,
    /// The allocation ID, the IP address, `ROUTE_TABLE_DESTINATION`, or the configured `id`.
    pub id: String,
    /// The IP address; null for a route to a network or prefix list.
    pub address: Option<String>,
    /// The cloud's view: `owned` by this node, `not-owned` or `unknown`.
    pub ownership: String,
    /// The owning node, or a foreign instance or network interface ID; null if unassigned or unknown.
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
    /// Whether the peer's configuration matches the reference.
    #[serde(default)]
    pub consistent: Option<bool>,
    /// The peer's failing fatal checks, with their reasons.
    #[serde(default)]
    pub failing: Option<String>,
    /// Whether the peer's preflight passes.
    #[serde(default)]
    pub preflight_ok: Option<bool>,
    /// Why the peer's preflight fails.
    #[serde(default)]
    pub preflight_reason: Option<String>,
    /// The peer's active alarms; empty if it is unreachable or too old.
    #[serde(default)]
    pub alarms: Vec<PeerAlarmDocument>,
    /// The links to the peer.
    pub links: Vec<LinkDocument>,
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
    /// What the check tests, such as a URL or a program, without query or arguments.
    #[serde(default)]
    pub target: String,
    /// `passing`, `failing`, or `unknown` until the check has run often enough.
    pub state: String,
    /// When the check entered its current state.
    pub since: String,
    /// Why the check's last run failed.
    #[serde(default)]
    pub reason: Option<String>,
    /// False if the check's program cannot be started.
    #[serde(default = "yes")]
    pub runs: bool,
    /// When the last certificate that an HTTPS check saw expires.
    #[serde(default)]
    pub certificate_expires: Option<String>,
}

fn yes() -> bool {
    true
}

/// Whether this node can make the API calls that a failover requires.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PreflightDocument {
    /// Whether the preflight passes; true if there is nothing to test.
    pub ok: bool,
    /// Time since the last preflight.
    pub checked_ms_ago: Option<u64>,
    /// The preflight's problems, with the fix.
    pub problems: Vec<String>,
    /// Write permissions that the preflight could not prove. They do not affect `ok`.
    #[serde(default)]
    pub unproven: Vec<String>,
    /// Harmful side effects of a claim, missing IPv6 connectivity, and checks that could not run. They do not affect `ok`.
    #[serde(default)]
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
    #[serde(default)]
    pub severity: String,
    /// Whether a `verdict` already describes the problem.
    #[serde(default)]
    pub explained: bool,
    /// The affected group.
    #[serde(default)]
    pub group: Option<String>,
}

/// The last failover or switchover.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FailoverDocument {
    /// The group name.
    pub group: String,
    /// The term that the new master won.
    pub term: u64,
    /// The previous master.
    pub from: Option<String>,
    /// The new master.
    pub to: String,
    /// The failover's cause.
    pub cause: Option<String>,
    /// Time from the old master's last message to the election's start.
    pub detect_ms: Option<f64>,
    /// Time from the election's start to a majority of votes.
    pub elect_ms: Option<f64>,
    /// Time from the majority of votes to the cloud's last response.
    pub claim_ms: Option<f64>,
    /// Time from the cloud's last response to the confirming read.
    pub verify_ms: Option<f64>,
    /// When the election was won.
    pub at: String,
}

/// The data for a [`StatusDocument`] that does not come from the core.
pub struct StatusContext<'a> {
    /// The names of the configuration that was active when the status was taken.
    pub names: &'a Names,
    /// The wall-clock time of the status, used to convert ages to timestamps.
    pub wall: jiff::Timestamp,
    /// Returns the last round-trip time measured on a link.
    pub round_trip: &'a dyn Fn(NodeId, LinkId) -> Option<Duration>,
    /// Returns why a check's last run failed, if it did.
    pub check_reason: &'a dyn Fn(CheckId) -> Option<String>,
    /// Returns whether a check can be started.
    pub check_runs: &'a dyn Fn(CheckId) -> bool,
    /// The time since the last preflight; `None` before the first.
    pub preflight_checked_ago: Option<Duration>,
    /// The write permissions that the last preflight could not prove.
    pub preflight_unproven: &'a [String],
    /// The warnings of the last preflight.
    pub preflight_warnings: &'a [String],
    /// Whether the cloud is simulated.
    pub is_simulated: bool,
    /// Notes from the last configuration scan that are not problems.
    pub remarks: &'a [String],
    /// The state of LVS, if vipward monitors it on this node.
    pub lvs: Option<LvsDocument>,
    /// The bridge of each `seamless` group.
    pub bridges: Vec<BridgeDocument>,
    /// The nodes with draining connections, the one with the most first.
    pub drains: Vec<DrainingDocument>,
}

impl StatusDocument {
    /// Converts the core's status.
    #[must_use]
    pub fn new(status: &Status, around: &StatusContext<'_>) -> Self {
        let StatusContext { names, .. } = around;
        let time = |at| around.time_of_day(status.at.since(at));
        let checks = status.checks.iter().zip(&names.checks).zip((0..=u8::MAX).map(CheckId));
        let mut alarms: Vec<_> = status.alarms.iter().collect();
        alarms.sort_by_key(|(name, since, _)| (name.severity(), *since));
        Self {
            cluster: names.cluster.clone(),
            node: names.my_name().to_owned(),
            version: names.version.clone(),
            boot: names.boot.to_string(),
            verdict: status.verdict.first().map(|worst| around.verdict(worst)),
            standing: Standing::as_str(status.standing).to_owned(),
            standing_reason: status.standing_reason.as_deref().map(str::to_owned),
            muted_ms: millis(status.muted),
            digest: status.digest.to_string(),
            reference: status.reference.map(|it| ReferenceDocument {
                digest: it.digest.to_string(),
                version: format!("{}.{}", it.version.term.0, it.version.count),
                consistent: status.consistent,
            }),
            reboot_warnings: (status.reboot_warnings.iter())
                .map(|(node, message)| RebootWarningDocument {
                    node: names.node(*node).to_owned(),
                    message: message.to_string(),
                })
                .collect(),
            groups: status
                .groups
                .iter()
                .map(|group| {
                    let verdict = status.verdict.iter().find(|it| it.group == group.group);
                    let verdict = verdict.map(|verdict| around.verdict(verdict));
                    GroupDocument { verdict, ..around.group(group) }
                })
                .collect(),
            pending: status.pending.iter().map(|it| PendingDocument::new(it, names)).collect(),
            peers: status.peers.iter().map(|peer| around.peer(peer)).collect(),
            failing: status.failing.as_deref().map(str::to_owned),
            checks: checks
                .map(|(((state, since), name), id)| CheckDocument {
                    name: name.clone(),
                    target: names.check_targets.get(id.index()).cloned().unwrap_or_default(),
                    state: state.as_str().to_owned(),
                    since: time(*since),
                    reason: (around.check_reason)(id),
                    runs: (around.check_runs)(id),
                    certificate_expires: None,
                })
                .collect(),
            preflight: PreflightDocument {
                ok: status.preflight_problems.is_empty(),
                checked_ms_ago: around.preflight_checked_ago.map(millis),
                problems: status.preflight_problems.iter().map(ToString::to_string).collect(),
                unproven: around.preflight_unproven.to_vec(),
                warnings: around.preflight_warnings.to_vec(),
            },
            alarms: alarms
                .into_iter()
                .map(|(name, since, message)| AlarmDocument {
                    severity: name.severity().as_str().to_owned(),
                    name: name.as_str().to_owned(),
                    since: time(*since),
                    message: message.to_string(),
                    explained: status.explained.contains(name),
                    group: name.group().map(|group| names.group(group).to_owned()),
                })
                .collect(),
            cloud: if around.is_simulated { "simulated" } else { "aws" }.to_owned(),
            remarks: around.remarks.to_vec(),
            lvs: around.lvs.clone().map(|lvs| LvsDocument {
                followed: status.followed.map(|it| LvsSyncDocument {
                    known: it.known,
                    of: it.of,
                    master: around.name(it.master),
                }),
                ..lvs
            }),
            drill: status.drill.map(|drill| ActiveDrillDocument {
                id: vipward_config::drill_id(drill.asked_at, drill.kind),
                fault: drill.kind.as_str().to_owned(),
                node: names.node(drill.node).to_owned(),
            }),
            bridges: around.bridges.clone(),
            drains: around.drains.clone(),
            draining: around.drains.first().cloned(),
            last_failover: status
                .last_failover
                .as_ref()
                .map(|last| around.failover(last, status.at)),
        }
    }

    /// Looks up a group by name.
    #[must_use]
    pub fn group(&self, name: &str) -> Option<&GroupDocument> {
        self.groups.iter().find(|group| group.name == name)
    }

    /// Whether this node can take over now or, for a witness, whether it can vote.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        let witness = self.groups.iter().all(|group| group.priority.is_none());
        if witness {
            return self.muted_ms == 0;
        }
        self.standing == Standing::Ready.as_str() && self.preflight.ok
    }
}

impl StatusContext<'_> {
    fn time_of_day(&self, ago: Duration) -> String {
        let at = self.wall.checked_sub(jiff::SignedDuration::try_from(ago).unwrap_or_default());
        format!("{:.3}", at.unwrap_or(self.wall))
    }

    fn name(&self, node: NodeId) -> String {
        self.names.node(node).to_owned()
    }

    fn group(&self, group: &GroupStatus) -> GroupDocument {
        let addresses = group.addresses.iter();
        GroupDocument {
            name: self.names.group(group.group).to_owned(),
            role: group.role.as_str().to_owned(),
            term: group.term.0,
            master: group.master.map(|node| self.name(node)),
            lease_left_ms: millis(group.lease_left),
            priority: group.priority.map(Priority::into),
            effective_priority: group.effective_priority.map(Priority::into),
            quorum: group.quorum,
            arbiter: group.arbiter.as_ref().map(arbiter),
            held: group.held.map(|(node, left)| ReservationDocument {
                node: self.name(node),
                left_ms: millis(left),
            }),
            on_isolation: match group.on_isolation {
                OnIsolation::Hold => "hold".to_owned(),
                OnIsolation::Release => RELEASE.to_owned(),
            },
            verdict: None,
            probe: None,
            addresses: addresses.map(|address| self.address(group, address)).collect(),
        }
    }

    fn verdict(&self, verdict: &Verdict) -> VerdictDocument {
        let all = |texts: &[Arc<str>]| texts.iter().map(ToString::to_string).collect();
        let text = |text: &Option<Arc<str>>| text.as_deref().map(str::to_owned);
        let able = |able: &StandbyReadiness| SuccessorDocument {
            node: self.name(able.node),
            able: able.obstacle.is_none(),
            obstacle: able.obstacle.as_ref().map(|it| it.as_str().to_owned()),
            why: text(&able.why),
            remedy: text(&able.remedy),
        };
        VerdictDocument {
            group: self.names.group(verdict.group).to_owned(),
            level: verdict.finding.level().as_str().to_owned(),
            sentence: verdict.sentence.to_string(),
            why: all(&verdict.why),
            remedy: all(&verdict.remedy),
            safe: text(&verdict.safe),
            able: verdict.able.iter().map(able).collect(),
        }
    }

    fn address(&self, group: &GroupStatus, address: &AddressStatus) -> AddressDocument {
        let holder = address.holder.as_ref();
        AddressDocument {
            kind: self.names.address_kind(group.group, address.address).to_owned(),
            id: self.names.address(group.group, address.address).to_owned(),
            address: address.ip.map(|ip| ip.to_string()),
            ownership: address.ownership.as_str().to_owned(),
            holder: holder.map(|holder| self.names.holder(holder).to_owned()),
            verified_ms_ago: address.verified_ago.map(millis),
            kernel: address.kernel.map(|it| it.as_str().into()),
        }
    }

    fn peer(&self, peer: &PeerStatus) -> PeerDocument {
        let link = |(link, (up, heard_ago)): (u8, &(bool, Option<Duration>))| LinkDocument {
            address: self.names.link(peer.node, LinkId(link)).to_owned(),
            up: *up,
            rtt_us: (self.round_trip)(peer.node, LinkId(link)).map(micros),
            last_heard_ms: heard_ago.map(millis),
        };
        let role = if self.names.is_witness(peer.node) { "witness" } else { "balancer" };
        let mut alarms: Vec<_> = peer.alarms.iter().collect();
        alarms.sort_by_key(|alarm| alarm.severity);
        let alarms = alarms.into_iter().map(|alarm| PeerAlarmDocument {
            name: alarm.name.to_string(),
            severity: alarm.severity.as_str().to_owned(),
            since: self.time_of_day(alarm.age),
        });
        PeerDocument {
            alarms: alarms.collect(),
            name: self.name(peer.node),
            role: role.to_owned(),
            standing: peer.standing.map(|standing| Standing::as_str(standing).to_owned()),
            digest: peer.digest.as_ref().map(Digest::to_string),
            consistent: peer.consistent,
            failing: peer.failing.as_deref().map(str::to_owned),
            preflight_ok: peer.preflight_ok,
            preflight_reason: peer.preflight_reason.as_deref().map(str::to_owned),
            links: (0..=u8::MAX).zip(&peer.links).map(link).collect(),
        }
    }

    fn failover(&self, last: &Failover, now: Timestamp) -> FailoverDocument {
        let stage = |stage: Option<Duration>| stage.map(tenths);
        FailoverDocument {
            group: self.names.group(last.group).to_owned(),
            term: last.term.0,
            from: last.from.map(|node| self.name(node)),
            to: self.name(last.to),
            cause: last.cause.map(|cause| Cause::as_str(cause).to_owned()),
            detect_ms: stage(last.detect),
            elect_ms: stage(last.elect),
            claim_ms: stage(last.claim),
            verify_ms: stage(last.verify),
            at: self.time_of_day(now.since(last.at)),
        }
    }
}

fn arbiter(arbiter: &ArbiterStatus) -> ArbiterDocument {
    let (vote, holder) = match &arbiter.vote {
        None => (None, None),
        Some(ArbiterVote::Free) => (Some("free"), None),
        Some(ArbiterVote::Held { node, .. }) => (Some("held"), Some(node.to_string())),
    };
    ArbiterDocument {
        vote: vote.map(str::to_owned),
        holder,
        lease_left_ms: millis(arbiter.counts),
        problem: arbiter.problem.as_deref().map(str::to_owned),
        reason: arbiter.reason.to_string(),
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Milliseconds to one decimal: what a failover's stages are told in.
fn tenths(duration: Duration) -> f64 {
    (duration.as_secs_f64() * 10_000.0).round() / 10.0
}
