//! The document of `status --json`: its keys are kept, and each is always present.

mod lvs;
#[cfg(test)]
pub(super) mod tests;

use std::sync::Arc;
use std::time::Duration;

pub use lvs::*;
use serde::{Deserialize, Serialize};
use vipward_core::{
    Able, AddressStatus, ArbiterStatus, ArbiterVote, Cause, CheckId, Digest, Failover, GroupStatus,
    LinkId, NodeId, OnIsolation, PeerStatus, Priority, Standing, Status, Timestamp, Verdict,
};

use crate::names::Names;

/// A master without a majority gives the addresses up (`on_isolation`).
pub(super) const RELEASE: &str = "release";

/// What a node says of itself.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StatusDocument {
    /// The cluster's name.
    pub cluster: String,
    /// This node's name.
    pub node: String,
    /// vipward's version.
    pub version: String,
    /// The life of its process: another after each start.
    #[serde(default)]
    pub boot: String,
    /// Of the group that is worst off: whether clients are served, and what to do. Null of a daemon that is older
    /// than the command.
    #[serde(default)]
    pub verdict: Option<VerdictDocument>,
    /// This node's right to lead: `joining`, `probation`, `ready`, `quarantined` or `maintenance`.
    pub standing: String,
    /// Why it may not lead, or only behind others, and what would change that; null when there is
    /// nothing to say.
    pub standing_reason: Option<String>,
    /// How long this node still votes for nobody, because it restarted.
    #[serde(default)]
    pub muted_ms: u64,
    /// The digest of this node's configuration.
    pub digest: String,
    /// What a node's configuration must be before it may lead; null while none is known.
    #[serde(default)]
    pub reference: Option<ReferenceDocument>,
    /// The groups, in the order of the file.
    pub groups: Vec<GroupDocument>,
    /// Every other node, in the order of the file.
    pub peers: Vec<PeerDocument>,
    /// This node's health checks.
    pub checks: Vec<CheckDocument>,
    /// This node's failing fatal checks, built-in ones included, with their reasons; null if none fails.
    #[serde(default)]
    pub failing: Option<String>,
    /// Whether this node could make the calls of a takeover.
    pub preflight: PreflightDocument,
    /// What needs a person now.
    pub alarms: Vec<AlarmDocument>,
    /// Whose addresses move: `aws` or `simulated`.
    #[serde(default)]
    pub cloud: String,
    /// What is no alarm, but worth knowing of `[consistency]`: a pattern that matches nothing.
    #[serde(default)]
    pub remarks: Vec<String>,
    /// What LVS in this machine's kernel does; null where `[lvs]` is not this node's.
    #[serde(default)]
    pub lvs: Option<LvsDocument>,
    /// The drill that is open; null if there is none.
    #[serde(default)]
    pub drill: Option<OpenDrillDocument>,
    /// Connections of before a planned move, which the other node still has; null if there are none.
    #[serde(default)]
    pub draining: Option<DrainingDocument>,
    /// The last takeover that this node saw; null if it saw none since it started.
    pub last_failover: Option<FailoverDocument>,
}

/// Connections that outlive a planned move.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DrainingDocument {
    /// Which node has them.
    pub node: String,
    /// How many.
    pub connections: u32,
    /// How many seconds they may go on.
    pub left_s: u64,
}

/// A drill that is open.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct OpenDrillDocument {
    /// What it goes by.
    pub id: String,
    /// What is done.
    pub fault: String,
    /// To which node.
    pub node: String,
}

/// What this node makes of what it knows of a group.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct VerdictDocument {
    /// The group's name.
    pub group: String,
    /// `down`: clients are not served; `at-risk`: a failover is impossible or delayed, or the master's cloud calls
    /// fail; `cut-off`: this node hears no majority; `refused`: the others refuse what it says; `ok`.
    pub level: String,
    /// The same for a person.
    pub sentence: String,
    /// The reasons, one sentence each.
    pub why: Vec<String>,
    /// What helps, the most urgent first.
    #[serde(rename = "do")]
    pub remedy: Vec<String>,
    /// What may be left alone, and what must be; null where there is nothing to say.
    pub safe: Option<String>,
    /// Every balancer of the group but its master, the next one first.
    pub able: Vec<AbleDocument>,
}

/// Whether a node could take a group over.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AbleDocument {
    /// Its name.
    pub node: String,
    /// Whether it could.
    pub able: bool,
    /// Why not, as it goes on after its name; null if it could.
    pub why: Option<String>,
    /// What helps; null if it could.
    #[serde(rename = "do")]
    pub remedy: Option<String>,
}

/// What a node's configuration must be before it may lead.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReferenceDocument {
    /// Its digest.
    pub digest: String,
    /// Term and count, as `42.1`; the highest counts.
    pub version: String,
    /// Whether this node's configuration is the same; null while that is not known.
    pub consistent: Option<bool>,
}

/// One group.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GroupDocument {
    /// Its name.
    pub name: String,
    /// This node's role: `master`, `backup`, `candidate`, `holding`, or `none` for one that never
    /// leads the group.
    pub role: String,
    /// The highest term known to have been elected.
    pub term: u64,
    /// The master's name; null while none is known.
    pub master: Option<String>,
    /// How long this node's own lease lasts; 0 off the master.
    pub lease_left_ms: u64,
    /// This node's priority in the file; null where it has none, as a witness.
    pub priority: Option<u8>,
    /// The same, less the weights of checks that fail.
    pub effective_priority: Option<u8>,
    /// Whether a majority of voters is heard.
    #[serde(default)]
    pub quorum: bool,
    /// The master that restarts and whose place is kept; null when there is none.
    #[serde(default)]
    pub held: Option<HeldDocument>,
    /// What this node does with the addresses when it leads and loses its majority: `hold` or
    /// `release`.
    #[serde(default)]
    pub on_isolation: String,
    /// The third vote in storage; null where there is none.
    #[serde(default)]
    pub arbiter: Option<ArbiterDocument>,
    /// Whether its clients are served, and what to do; null as above.
    #[serde(default)]
    pub verdict: Option<VerdictDocument>,
    /// What moves with the mastership.
    pub addresses: Vec<AddressDocument>,
}

/// The third vote of two balancers, in storage.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ArbiterDocument {
    /// `free` or `held`, as last read: it is not read while the balancers hear each other. Null: it
    /// was never read.
    pub vote: Option<String>,
    /// By whom it is held.
    pub holder: Option<String>,
    /// How long this node's lease may still rest on it; 0 while it does not.
    pub lease_left_ms: u64,
    /// Why it cannot be asked; null if it can.
    pub problem: Option<String>,
    /// Whose vote it is and what follows from that, in one sentence.
    pub reason: String,
}

/// The place of a master that restarts.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct HeldDocument {
    /// For whom it is kept.
    pub node: String,
    /// How long yet: then another may lead.
    pub left_ms: u64,
}

/// One address.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AddressDocument {
    /// `elastic-ip`, `secondary-ip`, `route`, `announced` or `command`.
    pub kind: String,
    /// Its allocation id, its IP address, `ROUTE_TABLE_DESTINATION`, or the `id` of the file.
    pub id: String,
    /// Its IP address; null until it was read, and for a route to a network or a prefix list.
    pub address: Option<String>,
    /// What the cloud shows: `owned` by this node, `not-owned`, or `unknown`.
    pub ownership: String,
    /// The node that has it, or the id of an instance or interface outside the cluster; null if
    /// nobody has it, or that is not known.
    pub holder: Option<String>,
    /// How long ago the cloud said so; null if it never did.
    pub verified_ms_ago: Option<u64>,
    /// What this machine's kernel has of it, `present` or `absent`; null where it is not asked.
    pub kernel: Option<String>,
}

/// One peer.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PeerDocument {
    /// Its name.
    pub name: String,
    /// `balancer` or `witness`.
    pub role: String,
    /// Its standing; null while it is not heard.
    pub standing: Option<String>,
    /// The digest of its configuration; null while it is not heard.
    pub digest: Option<String>,
    /// Whether its configuration is the reference's; null while that is not known.
    #[serde(default)]
    pub consistent: Option<bool>,
    /// Which of its fatal checks fail, and why; null: none does, or it is not heard.
    #[serde(default)]
    pub failing: Option<String>,
    /// Whether it could make the calls of a takeover; null while it is not heard.
    #[serde(default)]
    pub preflight_ok: Option<bool>,
    /// If not, why.
    #[serde(default)]
    pub preflight_reason: Option<String>,
    /// The links to it.
    pub links: Vec<LinkDocument>,
}

/// One link to a peer.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LinkDocument {
    /// Where the peer listens.
    pub address: String,
    /// Whether the peer is heard there.
    pub up: bool,
    /// The last round trip, in microseconds; null before the first.
    pub rtt_us: Option<u64>,
    /// How long ago it was last heard; null if it never was.
    pub last_heard_ms: Option<u64>,
}

/// One health check.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CheckDocument {
    /// Its name.
    pub name: String,
    /// `passing`, `failing`, or `unknown` until it has run often enough to tell.
    pub state: String,
    /// Since when.
    pub since: String,
    /// Why its last run failed; null if it passed.
    #[serde(default)]
    pub reason: Option<String>,
    /// False: its program cannot be started, so that it never passes.
    #[serde(default = "yes")]
    pub runs: bool,
}

fn yes() -> bool {
    true
}

/// Whether this node could take over.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PreflightDocument {
    /// Whether it could; true where there is nothing to try.
    pub ok: bool,
    /// How long ago that was tried; null before the first time.
    pub checked_ms_ago: Option<u64>,
    /// What is in the way, one sentence each, with its remedy.
    pub problems: Vec<String>,
}

/// Something that needs a person.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AlarmDocument {
    /// Its name, as in `vipward_alarm`.
    pub name: String,
    /// Since when.
    pub since: String,
    /// What is wrong, in one sentence.
    pub message: String,
    /// Who has to hear of it: `page` somebody, a `ticket`, or a `note`.
    #[serde(default)]
    pub severity: String,
    /// Whether the verdicts say the same.
    #[serde(default)]
    pub explained: bool,
    /// The group that it is about, if one.
    #[serde(default)]
    pub group: Option<String>,
}

/// The last takeover.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FailoverDocument {
    /// The group's name.
    pub group: String,
    /// The term that was won.
    pub term: u64,
    /// The master before; null if none was known.
    pub from: Option<String>,
    /// The master since.
    pub to: String,
    /// Why; null if this node did not learn it.
    pub cause: Option<String>,
    /// From the last message heard of the old master to the candidacy. This and the next three are
    /// null where this node did not see it.
    pub detect_ms: Option<f64>,
    /// From the candidacy to the majority.
    pub elect_ms: Option<f64>,
    /// From the majority to the cloud's answer for the last address.
    pub claim_ms: Option<f64>,
    /// From there to the read that confirmed it.
    pub verify_ms: Option<f64>,
    /// When it was won.
    pub at: String,
}

/// What the core does not know and the document shows.
pub struct Surroundings<'a> {
    /// The names of the configuration that the status was made under.
    pub names: &'a Names,
    /// The wall time at the moment of the status: ages become times of day by it.
    pub wall: jiff::Timestamp,
    /// The last round trip measured on a link.
    pub round_trip: &'a dyn Fn(NodeId, LinkId) -> Option<Duration>,
    /// Why a check's last run failed, if it did.
    pub check_reason: &'a dyn Fn(CheckId) -> Option<String>,
    /// Whether a check can be run at all.
    pub check_runs: &'a dyn Fn(CheckId) -> bool,
    /// How long ago the preflight ran; `None` before the first.
    pub preflight_checked_ago: Option<Duration>,
    /// Whether no address of a real cloud moves.
    pub is_simulated: bool,
    /// What the last scan of the configuration had to say, beside its problems.
    pub remarks: &'a [String],
    /// What LVS does, where it is guarded.
    pub lvs: Option<LvsDocument>,
    /// Connections that outlive a planned move.
    pub draining: Option<DrainingDocument>,
}

impl StatusDocument {
    /// Translates the core's account of itself.
    #[must_use]
    pub fn new(status: &Status, around: &Surroundings<'_>) -> Self {
        let Surroundings { names, .. } = around;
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
            groups: status
                .groups
                .iter()
                .map(|group| {
                    let verdict = status.verdict.iter().find(|it| it.group == group.group);
                    let verdict = verdict.map(|verdict| around.verdict(verdict));
                    GroupDocument { verdict, ..around.group(group) }
                })
                .collect(),
            peers: status.peers.iter().map(|peer| around.peer(peer)).collect(),
            failing: status.failing.as_deref().map(str::to_owned),
            checks: checks
                .map(|(((state, since), name), id)| CheckDocument {
                    name: name.clone(),
                    state: state.as_str().to_owned(),
                    since: time(*since),
                    reason: (around.check_reason)(id),
                    runs: (around.check_runs)(id),
                })
                .collect(),
            preflight: PreflightDocument {
                ok: status.preflight_problems.is_empty(),
                checked_ms_ago: around.preflight_checked_ago.map(millis),
                problems: status.preflight_problems.iter().map(ToString::to_string).collect(),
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
                followed: status.followed.map(|it| FollowedDocument {
                    known: it.known,
                    of: it.of,
                    master: around.name(it.master),
                }),
                ..lvs
            }),
            drill: status.drill.map(|drill| OpenDrillDocument {
                id: vipward_config::drill_id(drill.asked_at, drill.kind),
                fault: drill.kind.as_str().to_owned(),
                node: names.node(drill.node).to_owned(),
            }),
            draining: around.draining.clone(),
            last_failover: status
                .last_failover
                .as_ref()
                .map(|last| around.failover(last, status.at)),
        }
    }

    /// The group of that name.
    #[must_use]
    pub fn group(&self, name: &str) -> Option<&GroupDocument> {
        self.groups.iter().find(|group| group.name == name)
    }

    /// Whether this node could take over now; of a witness, whether it can vote.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        let witness = self.groups.iter().all(|group| group.priority.is_none());
        if witness {
            return self.muted_ms == 0;
        }
        self.standing == Standing::Ready.as_str() && self.preflight.ok
    }
}

impl Surroundings<'_> {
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
            held: group
                .held
                .map(|(node, left)| HeldDocument { node: self.name(node), left_ms: millis(left) }),
            on_isolation: match group.on_isolation {
                OnIsolation::Hold => "hold".to_owned(),
                OnIsolation::Release => RELEASE.to_owned(),
            },
            verdict: None,
            addresses: addresses.map(|address| self.address(group, address)).collect(),
        }
    }

    fn verdict(&self, verdict: &Verdict) -> VerdictDocument {
        let all = |texts: &[Arc<str>]| texts.iter().map(ToString::to_string).collect();
        let text = |text: &Option<Arc<str>>| text.as_deref().map(str::to_owned);
        let able = |able: &Able| AbleDocument {
            node: self.name(able.node),
            able: able.obstacle.is_none(),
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
        PeerDocument {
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
