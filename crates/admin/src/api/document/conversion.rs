//! Converts the core's status to its JSON document.

use std::sync::Arc;
use std::time::Duration;

use vipward_core::{
    AddressStatus, AdvisedCommand, ArbiterStatus, ArbiterVote, Cause, CheckId, Digest, Failover,
    GroupStatus, LinkId, NodeId, OnIsolation, PeerStatus, Priority, ProbeOutcome, ProbeReport,
    StandbyReadiness, Standing, Status, Timestamp, Verdict, Warning,
};

use super::{
    ActiveDrillDocument, AddressDocument, AlarmDocument, ArbiterDocument, BridgeDocument,
    CheckDocument, CommandDocument, DrainingDocument, FailoverDocument, GroupDocument,
    LinkDocument, LvsDocument, PeerAlarmDocument, PeerDocument, PendingDocument, PreflightDocument,
    RELEASE, ReferenceDocument, ReservationDocument, StatusDocument, SuccessorDocument,
    TestedDocument, VerdictDocument,
};
use crate::names::Names;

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
    /// All warnings, including those of the core.
    pub warnings: &'a [Warning],
    /// Whether the cloud is simulated.
    pub is_simulated: bool,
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

        let mut document = Self {
            cluster: names.cluster.clone(),
            node: names.my_name().to_owned(),
            links: names.nodes.get(names.me.index()).map(|it| it.links.clone()).unwrap_or_default(),
            version: names.version.clone(),
            boot: names.boot.to_string(),
            verdict: status.verdict.first().map(|worst| around.verdict(worst)),
            standing: Standing::as_str(status.standing).to_owned(),
            standing_reason: status.standing_reason.as_deref().map(str::to_owned),
            needed: None,
            muted_ms: millis(status.muted),
            digest: status.digest.to_string(),
            reference: status.reference.map(|it| ReferenceDocument {
                digest: it.digest.to_string(),
                version: format!("{}.{}", it.version.term.0, it.version.count),
                consistent: status.consistent,
                changed: status.changed.map(|side| side.as_str().to_owned()),
                advice: status.drift_advice.as_deref().map(str::to_owned),
            }),
            reboot_warnings: Vec::new(),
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
                    fatal: false,
                    comparative: false,
                    passed_ms_ago: None,
                    certificate_expires: None,
                })
                .collect(),
            preflight: PreflightDocument {
                ok: status.preflight_problems.is_empty(),
                checked_ms_ago: around.preflight_checked_ago.map(millis),
                problems: status.preflight_problems.iter().map(ToString::to_string).collect(),
                unproven: Vec::new(),
                warnings: Vec::new(),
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
            warnings: Vec::new(),
            remarks: Vec::new(),
            ignored_facts: Vec::new(),
            site_warnings: Vec::new(),
            lvs: around.lvs.clone().map(|lvs| lvs.with_progress(status, |node| around.name(node))),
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
        };

        for warning in around.warnings {
            document.add_warning(warning.clone(), names);
        }
        document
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
            drain_s: None,
            verdict: None,
            probe: None,
            tested: group.probe.as_ref().map(|(node, report)| self.tested(*node, report)),
            addresses: addresses.map(|address| self.address(group, address)).collect(),
        }
    }

    fn tested(&self, node: NodeId, report: &ProbeReport) -> TestedDocument {
        let (status, failure) = match &report.outcome {
            ProbeOutcome::Passed(status) => (Some(status.code), None),
            ProbeOutcome::Failed(reason) => (None, Some(reason.to_string())),
        };
        TestedDocument { node: self.name(node), status, failure, ms_ago: millis(report.age) }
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
            defect: text(&able.defect),
        };

        let command = |command: &AdvisedCommand| CommandDocument {
            action: command.remedy,
            nodes: command.nodes.iter().map(|node| self.name(*node)).collect(),
            arguments: command.arguments.clone(),
        };

        VerdictDocument {
            group: self.names.group(verdict.group).to_owned(),
            level: verdict.finding.level().as_str().to_owned(),
            served_by: verdict.finding.served_by().map(|node| self.name(node)),
            clearance: verdict.clearance.as_str().to_owned(),
            sentence: verdict.sentence.to_string(),
            why: all(&verdict.why),
            remedy: all(&verdict.remedy),
            commands: verdict.commands.iter().map(command).collect(),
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
            changed: peer.changed.map(|side| side.as_str().to_owned()),
            advice: peer.drift_advice.as_deref().map(str::to_owned),
            unequal_inputs: (peer.unequal_inputs.iter())
                .map(|(name, state)| super::UnequalInputDocument {
                    name: name.to_string(),
                    state: state.as_str().to_owned(),
                })
                .collect(),
            own_failure: peer.own_failure.as_deref().map(str::to_owned),
            weakened: peer.is_weakened,
            failing: peer.failing.as_deref().map(str::to_owned),
            preflight_ok: peer.preflight_ok,
            preflight_reason: peer.preflight_reason.as_deref().map(str::to_owned),
            one_way: peer.one_way.as_deref().map(str::to_owned),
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

/// Milliseconds rounded to one decimal, the precision in which failover stages are reported.
fn tenths(duration: Duration) -> f64 {
    (duration.as_secs_f64() * 10_000.0).round() / 10.0
}
