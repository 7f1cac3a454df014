//! Assesses whether each group is served, and whether the next failure would cause an outage.
//!
//! The assessment has no side effects, and elections do not use it.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use vipward_faults::fault;

use super::Node;
use crate::election::group::Group;
use crate::protocol::alarm::AlarmName;
use crate::protocol::check_failure::{BuiltInCheck, CheckFailure};
use crate::protocol::clearance::Clearance;
use crate::protocol::event::{CheckState, OwnershipName};
use crate::protocol::input::Mismatch;
use crate::protocol::message::{AlarmSummary, GroupBeat};
use crate::protocol::types::{GroupId, Holder, NodeId, Timestamp};
use crate::protocol::verdict::{Finding, Outage, Risk, ServiceHealth, StandbyReadiness, Verdict};

impl Node {
    /// The health assessment of each group, worst first.
    pub(super) fn verdicts(&self, now: Timestamp) -> Vec<Verdict> {
        let mut all: Vec<Verdict> =
            self.groups.iter().map(|group| self.verdict_on(group, now)).collect();
        all.sort_by_key(|verdict| verdict.finding.level());
        all
    }

    pub(super) fn verdict_on(&self, group: &Group, now: Timestamp) -> Verdict {
        let able = self.standby_readiness(group, self.master(group, now));
        let next = able.first().filter(|it| it.obstacle.is_none()).map(|it| it.node);
        let mut finding = self.assess(group, next, now);
        let departing = self.departing_nodes(group);
        let mut clearance =
            if departing.is_empty() { finding.clearance() } else { Clearance::AwaitsMaster };

        let outage = finding.served_by().and_then(|holder| self.site_outage(group, holder));
        let cause = outage.map(|outage| std::mem::replace(&mut finding, Finding::Down(outage)));
        clearance = clearance.max(finding.clearance());

        let cause = cause.filter(explains_failed_requests);
        let mut advice = self.advice(group, cause.as_ref().unwrap_or(&finding), &able, now);
        advice.safe.take_if(|_| cause.is_some());

        let mut required = Vec::new();
        if let Some(holder) = finding.served_by().filter(|_| clearance != Clearance::Granted) {
            required = self.required_nodes(group, holder, &departing);
            advice.safe =
                Some(self.caution_against_stop(group, holder, &departing, &required).into());
        }

        let sentence = self.sentence(group, &finding, now).into();
        let remedies = advice.remedy.iter().enumerate();
        let commands = remedies.flat_map(|(index, remedy)| remedy.commands(index)).collect();
        let remedy = advice.remedy.iter().map(|remedy| remedy.to_string().into()).collect();
        let (why, safe) = (advice.why, advice.safe);
        Verdict {
            group: group.id,
            finding,
            clearance,
            departing,
            required,
            sentence,
            why,
            remedy,
            commands,
            safe,
            able,
        }
    }

    /// Whether a finding shows that clients are served, by a node whose daemon currently confirms that.
    pub(super) fn is_served(&self, group: &Group, finding: &Finding) -> bool {
        finding.served_by().is_some_and(|holder| {
            self.shared.standing_of(holder).is_some() && self.site_outage(group, holder).is_none()
        })
    }

    /// The outage that requests for the site show, although `holder` is otherwise able to serve.
    pub(super) fn site_outage(&self, group: &Group, holder: NodeId) -> Option<Outage> {
        // A failing check locates the fault, whereas the probe shows only its symptom.
        let report = group.comparison_of(&self.shared, holder);
        if report.diverted_pool.is_none() && report.checks.iter().any(|check| check.is_failing) {
            return Some(Outage::SiteFails { holder });
        }

        let probe_fails = self.shared.alarms.contains_key(&AlarmName::VipUnreachable(group.id))
            || self.all_probes_fail(group, holder);
        probe_fails.then_some(Outage::ProbeFails { holder })
    }

    /// Whether every reachable node that can probe reports `vip-unreachable`. The other nodes depend on those reports.
    fn all_probes_fail(&self, group: &Group, holder: NodeId) -> bool {
        let shared = &self.shared;
        let fails = |node| self.has_alarm(node, AlarmName::VipUnreachable(group.id));
        let cannot_probe = |node| {
            node == holder
                || self.has_alarm(node, AlarmName::ProbeUnanswered(group.id))
                || shared.lvs_report(node, group.id).is_some()
        };

        let peers = || shared.config.peers().filter(|peer| shared.live_beat(*peer).is_some());
        peers().any(fails)
            && cannot_probe(shared.config.me)
            && peers().all(|peer| fails(peer) || cannot_probe(peer))
    }

    /// Assesses a group's health, given that `next` is the standby that would take over if the master failed.
    pub(super) fn assess(&self, group: &Group, next: Option<NodeId>, now: Timestamp) -> Finding {
        let refusals = || self.shared.refusals(Duration::ZERO);
        let is_unlisted = self.shared.awaits_addition() && refusals().next().is_some();
        if is_unlisted || self.is_cut_off(group, now) {
            let Some((_, differs)) = refusals().next() else {
                return Finding::CutOff { holder: self.holder(group, None) };
            };
            let same = refusals().filter(|(_, other)| *other == differs);
            return Finding::Refused { by: same.map(|(node, _)| node).collect(), differs };
        }

        let finding = match self.master(group, now) {
            Some(master) => self.assess_with_master(group, master, next),
            None => self.assess_without_master(group, next, now),
        };
        // The members may have a master that this node cannot hear, which is also why it does not page.
        if matches!(finding, Finding::Down(_)) && self.shared.awaits_addition() {
            let by = self.shared.peers_with_other_members().collect();
            return Finding::Refused { by, differs: Mismatch::List };
        }
        finding
    }

    /// The group's master; `None` if there is none, or if it is unreachable, even while its lease is still valid.
    pub(super) fn master(&self, group: &Group, now: Timestamp) -> Option<NodeId> {
        let shared = &self.shared;
        group
            .current_master(shared, now)
            .filter(|it| *it == shared.config.me || shared.is_reachable(now, *it))
    }

    fn assess_with_master(&self, group: &Group, master: NodeId, next: Option<NodeId>) -> Finding {
        if !self.has_addresses(group, master) {
            return self.assess_unclaimed(group, master);
        }
        if self.fails(group, master) {
            return Finding::Down(Outage::Failing { holder: master, next });
        }
        if !self.has_vips_configured(group, master) {
            return Finding::Down(Outage::NotConfigured { holder: master });
        }
        if self.shared.lvs_report(master, group.id).is_some_and(|it| it.is_down) {
            return Finding::Down(Outage::NotForwarding { holder: master });
        }
        let report = group.comparison_of(&self.shared, master);
        if report.failure.is_some() && report.diverted_pool.is_none() {
            return Finding::Down(Outage::ReturnsErrors { holder: master });
        }

        let (holder, service) = (master, self.service(group, master));
        match (self.strictest_risk(group, master, next), next) {
            (None, Some(next)) => Finding::Ok { holder, service, next },
            (risk, _) => Finding::AtRisk { holder, service, risk: risk.unwrap_or(Risk::NoStandby) },
        }
    }

    /// Of the risks for a group that `master` serves, the one that most restricts the operator. The lack of a standby
    /// hides all others, because it is what pages.
    fn strictest_risk(&self, group: &Group, master: NodeId, next: Option<NodeId>) -> Option<Risk> {
        let shared = &self.shared;
        let Some(next) = next else { return Some(self.risk_without_standby(group, master)) };

        let is_unverified =
            group.ownership.cloud_addresses() > 0 && self.are_calls_failing(group, master);
        let has_sound_standby = self.has_sound_standby(group, master, next);
        let bad_certificate = shared.certificate_worse_on(master, next);

        let risks = [
            self.is_stalled(group, master).then_some(Risk::StalledWorkers),
            is_unverified.then_some(Risk::Unverified),
            (group.damping.until() > shared.now).then_some(Risk::Damped),
            (!has_sound_standby).then_some(Risk::WeakerStandby { next }),
            self.has_alarm(master, AlarmName::LvsTooFew).then_some(Risk::TooFewServers),
            bad_certificate.map(|_| Risk::BadCertificate { next }),
            group.fact_lost_on(shared, master, next).map(|_| Risk::LostFact { next }),
            group.healthier_standby(shared, master).map(|to| Risk::FailoverDue { to }),
            self.unanswered_former_master(group).map(|prober| Risk::Unanswered { prober }),
        ];
        risks.into_iter().flatten().min_by_key(|risk| Reverse(risk.clearance()))
    }

    /// A former master whose probe gets no answer, unless a different node's probe passes (rule: silence after a move).
    fn unanswered_former_master(&self, group: &Group) -> Option<NodeId> {
        let shared = &self.shared;
        let lacks_answer = |node: &NodeId| {
            if *node == shared.config.me {
                return group.lacks_answer_after_move();
            }
            shared.live_beat(*node).is_some()
                && self.group_beat(group, *node).is_some_and(|beat| beat.lacks_answer)
        };
        shared.config.members().find(lacks_answer).filter(|_| !shared.passes_any_probe(group.id))
    }

    /// Whether `next`, or any other standby that can take over, would serve as well as `master`.
    pub(super) fn has_sound_standby(&self, group: &Group, master: NodeId, next: NodeId) -> bool {
        let shared = &self.shared;
        group.standbys(shared, Some(master)).any(|node| {
            !group.is_weaker(shared, node, master)
                && (node == next || group.obstacle(shared, node, Some(master)).is_none())
        })
    }

    fn risk_without_standby(&self, group: &Group, holder: NodeId) -> Risk {
        match group.standbys(&self.shared, Some(holder)).next() {
            Some(_) => Risk::NoStandby,
            None if self.master(group, self.shared.now).is_some() => Risk::SingleBalancer,
            None => Risk::NoMaster,
        }
    }

    pub(super) fn is_stalled(&self, group: &Group, node: NodeId) -> bool {
        match node == self.shared.config.me {
            true => self.shared.is_stalled(group.id),
            false => self.group_beat(group, node).is_some_and(|beat| beat.stalled),
        }
    }

    /// Whether there is evidence that `node` answers the clients that the cloud delivers to it.
    fn answers_clients(&self, group: &Group, node: NodeId) -> bool {
        let shared = &self.shared;
        let built_in = self.failing(group.id, node).and_then(|failure| failure.built_in());

        !group.allow_rule.is_used()
            && (node == shared.config.me || shared.is_reachable(shared.now, node))
            && (!self.fails(group, node) || built_in == Some(BuiltInCheck::Claim))
            && group.comparison_of(shared, node).failure.is_none()
            && self.has_vips_configured(group, node)
    }

    /// A last known owner of the cloud VIPs, preferably not `master`, if every such owner answers its clients.
    fn serving_owner(&self, group: &Group, master: Option<NodeId>) -> Option<NodeId> {
        let owners = group.ownership.last_holders().map(|holder| match holder? {
            Holder::Node(node) => self.answers_clients(group, *node).then_some(*node),
            Holder::Outside(_) => None,
        });
        owners.collect::<Option<Vec<_>>>()?.into_iter().min_by_key(|node| Some(*node) == master)
    }

    /// Assesses a group whose master does not own all VIPs. Their last known owner may still serve the clients.
    #[fault(MoveIsDown: has_lost_vip = true)]
    fn assess_unclaimed(&self, group: &Group, master: NodeId) -> Finding {
        let ownership = &group.ownership;
        let is_stuck = ownership.cloud_addresses() > 0 && self.are_calls_failing(group, master);
        // A master that withdraws its own report of ownership knows more than this node does.
        let has_lost_vip = ownership.reported_term == Some(group.term());

        let server = if is_stuck && ownership.is_claim_unrefuted(master) {
            self.answers_clients(group, master).then_some(master)
        } else {
            self.serving_owner(group, Some(master)).filter(|_| is_stuck || !has_lost_vip)
        };
        if let Some(holder) = server {
            let risk = if is_stuck { Risk::ClaimsFail { master } } else { Risk::Moving { master } };
            return Finding::AtRisk { holder, service: self.service(group, holder), risk };
        }

        let mut last_known = group.ownership.last_holders().flatten();
        let holder = self
            .holder(group, Some(master))
            .or_else(|| last_known.find(|it| **it != Holder::Node(master)).cloned());
        Finding::Down(Outage::NotMoved { master, holder })
    }

    /// Whether a node's kernel has every VIP that belongs there, as far as this node knows.
    #[fault(VerdictIgnoresKernel = true)]
    fn has_vips_configured(&self, group: &Group, node: NodeId) -> bool {
        match node == self.shared.config.me {
            true => group.has_vips_configured(),
            false => self.group_beat(group, node).is_none_or(GroupBeat::has_vips_configured),
        }
    }

    fn assess_without_master(
        &self,
        group: &Group,
        next: Option<NodeId>,
        now: Timestamp,
    ) -> Finding {
        if let Some(reserved_role) = group.active_reservation(now) {
            let (holder, service) = (reserved_role.node, self.service(group, reserved_role.node));
            return Finding::AtRisk { holder, service, risk: Risk::Restarts };
        }

        // That master reports its own outages, and this node's last heartbeat from it is outdated.
        if let Some(holder) = group.master_of_other_voters(&self.shared) {
            let (service, risk) = (ServiceHealth::Unknown, Risk::MasterUnreachable);
            return Finding::AtRisk { holder, service, risk };
        }

        // During an election, the former master stops reporting that it owns the VIPs.
        let last_owner = || next.and(self.serving_owner(group, None)).map(Holder::Node);
        let shown = self.holder(group, None).or_else(last_owner);
        let reachable =
            |node: NodeId| node == self.shared.config.me || self.shared.is_reachable(now, node);
        match shown {
            Some(Holder::Node(holder)) if reachable(holder) && self.fails(group, holder) => {
                Finding::Down(Outage::Failing { holder, next })
            }
            Some(Holder::Node(holder)) if reachable(holder) && self.has_released(group, holder) => {
                Finding::Down(Outage::NoMaster { holder: None, next })
            }
            Some(Holder::Node(holder))
                if reachable(holder) && !self.has_vips_configured(group, holder) =>
            {
                Finding::Down(Outage::NotConfigured { holder })
            }
            Some(Holder::Node(holder)) if reachable(holder) => {
                let risk = match next {
                    Some(_) => Risk::NoMaster,
                    None => self.risk_without_standby(group, holder),
                };
                Finding::AtRisk { holder, service: self.service(group, holder), risk }
            }
            holder => Finding::Down(Outage::NoMaster { holder, next }),
        }
    }

    /// In a group without a master, whether the former master has stopped serving the VIPs
    /// (rule: release on isolation).
    fn has_released(&self, group: &Group, holder: NodeId) -> bool {
        group.allow_rule.is_used()
            || group.releases(&self.shared) && !self.has_quorum_without(holder, &[])
    }

    /// Whether the unreachable nodes may have a quorum, among themselves or with the arbiter's vote.
    pub(super) fn is_cut_off(&self, group: &Group, now: Timestamp) -> bool {
        let shared = &self.shared;
        if shared.has_quorum(now) {
            let alone =
                shared.config.peers().next().is_some() && shared.reachable_peers(now).is_empty();
            return alone
                && self.master(group, now).is_none()
                && group.record.is_held_by_other(shared);
        }
        let may_live = |voter: NodeId| {
            voter != shared.config.me && !shared.is_reachable(now, voter) && !shared.is_down(voter)
        };
        shared.electorate.is_majority(may_live, !shared.has_arbiter())
    }

    /// Whether an alarm is active on this node, or in a peer's last heartbeat.
    pub(super) fn has_alarm(&self, node: NodeId, name: AlarmName) -> bool {
        if node == self.shared.config.me {
            return self.shared.alarms.contains_key(&name);
        }

        let group = name.group().and_then(|it| self.shared.config.group(it));
        let concerns_group = |alarm: &AlarmSummary| match group {
            None => true,
            Some(_) if alarm.groups.is_empty() => self.groups.len() == 1,
            Some(group) => alarm.groups.iter().any(|it| **it == *group.name.as_str()),
        };

        let beat = self.shared.peer(node).and_then(|peer| peer.beat.as_ref());
        let mut alarms = beat.into_iter().flat_map(|(beat, ..)| &beat.alarms);
        alarms.any(|it| *it.name == *name.as_str() && concerns_group(it))
    }

    fn group_beat(&self, group: &Group, node: NodeId) -> Option<&GroupBeat> {
        Some(self.shared.peer(node)?.group(group.id)?.1)
    }

    /// Whether `master` owns every VIP of the group.
    pub(super) fn has_addresses(&self, group: &Group, master: NodeId) -> bool {
        match master == self.shared.config.me {
            true => group.ownership.holds_all(),
            false => self.group_beat(group, master).is_none_or(|beat| beat.holds),
        }
    }

    /// A machine other than `except` that owns one of the group's VIPs, according to the cloud API or a
    /// peer's heartbeat.
    fn holder(&self, group: &Group, except: Option<NodeId>) -> Option<Holder> {
        let me = self.shared.config.me;
        let read = group.ownership.addresses.values().filter_map(|address| {
            let (ownership, holder) = address.known.name();
            if ownership == OwnershipName::Owned { Some(Holder::Node(me)) } else { holder }
        });
        let peers = self.shared.config.peers();
        let reported =
            peers.filter(|node| group.reports_ownership(&self.shared, *node)).map(Holder::Node);
        read.chain(reported).find(|holder| except.is_none_or(|node| *holder != Holder::Node(node)))
    }

    /// Whether a fatal check fails on `node`. A peer whose daemon is stopping or restarting reports itself as
    /// unhealthy, but keeps serving.
    pub(super) fn fails(&self, group: &Group, node: NodeId) -> bool {
        if node == self.shared.config.me {
            return !self.shared.is_healthy(group.id);
        }
        self.group_beat(group, node).is_some_and(|beat| {
            let is_leaving = beat.stopping || beat.hold.is_some_and(|hold| hold.node == node);
            !beat.healthy && (beat.failing.is_some() || !is_leaving)
        })
    }

    /// The health of the load balancer on `node`, given that no fatal check fails. All load balancers have the same
    /// checks.
    fn service(&self, group: &Group, node: NodeId) -> ServiceHealth {
        let shared = &self.shared;
        let me = node == shared.config.me;
        let checks = shared.config.checks.iter().zip(&shared.checks);
        let mut of_group = checks.filter(|(config, _)| config.concerns(group.id)).peekable();
        if of_group.peek().is_none() {
            if shared.lvs_report(node, group.id).is_some_and(|it| it.working > 0) {
                return ServiceHealth::Passes;
            }
            return match shared.is_witness() {
                true if self.group_beat(group, node).is_some_and(|beat| beat.passes_checks) => {
                    ServiceHealth::Passes
                }
                true => ServiceHealth::Unknown,
                false => ServiceHealth::Unchecked,
            };
        }

        let passes = match me {
            true => of_group.all(|(_, check)| check.state == CheckState::Passing),
            false => self
                .group_beat(group, node)
                .is_some_and(|beat| beat.priority.is_some() && !shared.is_weakened(group.id, node)),
        };
        if passes && group.passes_comparative_checks(shared, node) {
            ServiceHealth::Passes
        } else {
            ServiceHealth::Unknown
        }
    }

    /// Every standby of the group, the next master first.
    pub(super) fn standby_readiness(
        &self,
        group: &Group,
        master: Option<NodeId>,
    ) -> Vec<StandbyReadiness> {
        let shared = &self.shared;
        let dead = self.assumed_dead(group, master);
        let mut all: Vec<StandbyReadiness> = group
            .standbys(shared, master)
            .map(|node| {
                let obstacle = group.obstacle(shared, node, dead);
                let why = obstacle.as_ref().map(|it| self.why_unable(group.id, node, it).into());
                let remedy =
                    obstacle.as_ref().map(|it| self.remedy(group.id, node, it).to_string().into());
                let defect = master.and_then(|master| group.defect(shared, node, master));
                let defect = defect.map(|defect| defect.to_string().into());
                let objections = master.map(|master| group.objections(shared, node, master));
                let objections = objections.unwrap_or_default();
                StandbyReadiness { node, obstacle, why, remedy, defect, objections }
            })
            .collect();
        all.sort_by_key(|able| (able.obstacle.is_some(), Reverse(group.rank(shared, able.node))));
        all
    }

    /// The node that would take over from the master.
    pub(super) fn next(&self, group: &Group, now: Timestamp) -> Option<NodeId> {
        let master = self.master(group, now);
        group.successor(&self.shared, master, self.assumed_dead(group, master))
    }

    /// The voter to leave out when predicting a failover: the master, unless it is failing a fatal check, in which case
    /// it resigns and still votes.
    fn assumed_dead(&self, group: &Group, master: Option<NodeId>) -> Option<NodeId> {
        master.filter(|master| !self.fails(group, *master))
    }

    /// The failing fatal checks of a node, as it last reported them.
    pub(super) fn failing(&self, group: GroupId, node: NodeId) -> Option<CheckFailure> {
        if node == self.shared.config.me {
            return self.shared.fatal_failure(group);
        }
        self.shared.peer(node)?.group(group)?.1.failing.clone()
    }

    pub(super) fn has_quorum_without(&self, master: NodeId, dead: &[NodeId]) -> bool {
        let votes = |voter| self.shared.can_get_vote(master, voter) && !dead.contains(&voter);
        self.shared.electorate_of(master).is_majority(votes, self.shared.has_arbiter())
    }

    /// Whether the master's cloud API calls are failing, either in its preflight test or when it claims a VIP.
    pub(super) fn are_calls_failing(&self, group: &Group, master: NodeId) -> bool {
        let is_preflight_failing = match master == self.shared.config.me {
            true => !self.shared.preflight_ok(),
            false => self.shared.live_beat(master).is_some_and(|beat| !beat.preflight_ok),
        };
        is_preflight_failing || self.are_claims_failing(group, master)
    }

    pub(super) fn are_claims_failing(&self, group: &Group, master: NodeId) -> bool {
        if master == self.shared.config.me {
            return self.claims_failing(group).next().is_some();
        }
        let report = self.shared.vip_report(master, group.id);
        report.is_some_and(|report| report.configured && report.able < report.total)
    }

    pub(super) fn claims_failing(&self, group: &Group) -> impl Iterator<Item = Arc<str>> + '_ {
        let id = group.id;
        let failing =
            move |name: &AlarmName| matches!(name, AlarmName::ClaimFailing(of, _) if *of == id);
        let alarms = self.shared.alarms.iter().filter(move |(name, _)| failing(name));
        alarms.map(|(_, (_, message))| Arc::clone(message))
    }
}

/// Whether the finding is a fault that makes requests fail. Its advice then replaces that for the mere symptom.
fn explains_failed_requests(finding: &Finding) -> bool {
    matches!(
        finding,
        Finding::AtRisk {
            risk: Risk::StalledWorkers | Risk::TooFewServers | Risk::BadCertificate { .. },
            ..
        }
    )
}
