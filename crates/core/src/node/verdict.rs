//! Assesses whether each group is served, and whether the next failure would cause an outage.
//!
//! The assessment has no side effects, and elections do not use it.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use vipward_faults::fault;

use super::Node;
use crate::cluster::health;
use crate::election::ability::VIP_CLAIM;
use crate::election::group::Group;
use crate::protocol::alarm::AlarmName;
use crate::protocol::event::{CheckState, OwnershipName};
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
        if let Finding::Ok { holder, .. } | Finding::AtRisk { holder, .. } = finding
            && (self.shared.alarms.contains_key(&AlarmName::VipUnreachable(group.id))
                || holder == self.shared.config.me && self.all_peer_probes_fail(group))
        {
            finding = Finding::Down(Outage::ProbeFails { holder });
        }
        let advice = self.advice(group, &finding, &able, now);
        let sentence = self.sentence(group, &finding, now).into();
        let (why, remedy, safe) = (advice.why, advice.remedy, advice.safe);
        Verdict { group: group.id, finding, sentence, why, remedy, safe, able }
    }

    /// Whether every reachable peer that can probe reports `vip-unreachable`. The master cannot probe its own VIP.
    fn all_peer_probes_fail(&self, group: &Group) -> bool {
        let fails = |peer| self.has_alarm(peer, AlarmName::VipUnreachable(group.id));
        let cannot_probe = |peer| {
            self.has_alarm(peer, AlarmName::ProbeUnanswered(group.id))
                || self.shared.lvs_report(peer, group.id).is_some()
        };

        let peers = || self.shared.config.peers().filter(|it| self.shared.live_beat(*it).is_some());
        peers().any(fails) && peers().all(|peer| fails(peer) || cannot_probe(peer))
    }

    /// Assesses a group's health, given that `next` is the standby that would take over if the master failed.
    pub(super) fn assess(&self, group: &Group, next: Option<NodeId>, now: Timestamp) -> Finding {
        if self.is_cut_off(group, now) {
            let refusals = || self.shared.refusals(Duration::ZERO);
            let Some((_, differs)) = refusals().next() else {
                return Finding::CutOff { holder: self.holder(group, None) };
            };
            let same = refusals().filter(|(_, other)| *other == differs);
            return Finding::Refused { by: same.map(|(node, _)| node).collect(), differs };
        }
        match self.master(group, now) {
            Some(master) => self.assess_with_master(group, master, next),
            None => self.assess_without_master(group, next, now),
        }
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
        if group.comparison_of(&self.shared, master).failure.is_some() {
            return Finding::Down(Outage::ReturnsErrors { holder: master });
        }

        let (holder, service) = (master, self.service(group, master));
        match next {
            Some(_) if master == self.shared.config.me && self.has_stalled_workers(group) => {
                Finding::AtRisk { holder, service, risk: Risk::StalledWorkers }
            }
            Some(_) if self.has_alarm(master, AlarmName::LvsTooFew) => {
                Finding::AtRisk { holder, service, risk: Risk::TooFewServers }
            }
            Some(_) if group.damping.until() > self.shared.now => {
                Finding::AtRisk { holder, service, risk: Risk::Damped }
            }
            Some(_)
                if group.ownership.cloud_addresses() > 0
                    && self.are_calls_failing(group, master) =>
            {
                Finding::AtRisk { holder, service, risk: Risk::Unverified }
            }
            Some(next) if self.shared.certificate_expired_only_on(master, next).is_some() => {
                Finding::AtRisk { holder, service, risk: Risk::ExpiredCertificate { next } }
            }
            Some(next) => match self.weighted_risk(group, master, next) {
                Some(risk) => Finding::AtRisk { holder, service, risk },
                None => Finding::Ok { holder, service, next },
            },
            None => Finding::AtRisk { holder, service, risk: Risk::NoStandby },
        }
    }

    /// Whether a stall on this node continues, and has lasted long enough to raise an alarm (rule: hung worker).
    fn has_stalled_workers(&self, group: &Group) -> bool {
        let shared = &self.shared;
        shared.alarms.contains_key(&AlarmName::CheckBlind)
            && health::suspicion(&shared.config, &shared.checks, group.id, shared.now).is_some()
    }

    /// The risk from a weighted check that does not pass on the master, or from weaker standbys.
    fn weighted_risk(&self, group: &Group, master: NodeId, next: NodeId) -> Option<Risk> {
        let shared = &self.shared;
        if let Some(to) = group.healthier_standby(shared, master) {
            return Some(Risk::FailoverDue { to });
        }

        let is_sound = |node| {
            !group.is_weaker(shared, node, master)
                && (node == next || group.obstacle(shared, node, Some(master)).is_none())
        };
        (!group.standbys(shared, Some(master)).any(is_sound))
            .then_some(Risk::WeakerStandby { next })
    }

    /// Assesses a group whose master does not own all VIPs. While the master's claims fail, the last known owner may
    /// still serve the clients.
    fn assess_unclaimed(&self, group: &Group, master: NodeId) -> Finding {
        let shared = &self.shared;
        let is_last_owner = |node| match group.ownership.is_claim_unrefuted(master) {
            true => node == master,
            false => group.ownership.was_last_seen_at(node),
        };
        let serves = |node: &NodeId| {
            let only_claims_fail =
                self.failing(group.id, *node).is_some_and(|it| it.starts_with(VIP_CLAIM));
            is_last_owner(*node)
                && (*node == shared.config.me || shared.is_reachable(shared.now, *node))
                && (!self.fails(group, *node) || only_claims_fail)
                && group.comparison_of(shared, *node).failure.is_none()
                && self.has_vips_configured(group, *node)
        };
        let is_stuck = group.ownership.cloud_addresses() > 0
            && !group.allow_rule.is_used()
            && self.are_calls_failing(group, master);
        if let Some(holder) = shared.config.members().filter(|_| is_stuck).find(serves) {
            let (service, risk) = (self.service(group, holder), Risk::ClaimsFail { master });
            return Finding::AtRisk { holder, service, risk };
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

        let shown = self.holder(group, None);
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
                let risk = if next.is_some() { Risk::NoMaster } else { Risk::NoStandby };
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
    fn has_addresses(&self, group: &Group, master: NodeId) -> bool {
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

    /// Whether a fatal check fails on `node`. Returns `false` for a peer that is restarting its daemon as master: it
    /// reports itself as unhealthy, but keeps serving.
    pub(super) fn fails(&self, group: &Group, node: NodeId) -> bool {
        if node == self.shared.config.me {
            return !self.shared.is_healthy(group.id);
        }
        self.group_beat(group, node)
            .is_some_and(|beat| !beat.healthy && beat.hold.is_none_or(|hold| hold.node != node))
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
            return if shared.is_witness() {
                ServiceHealth::Unknown
            } else {
                ServiceHealth::Unchecked
            };
        }

        let passes = match me {
            true => of_group.all(|(_, check)| check.state == CheckState::Passing),
            false => self
                .group_beat(group, node)
                .is_some_and(|beat| beat.priority >= shared.config.priority(group.id, node)),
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
                let remedy = obstacle.as_ref().map(|it| self.remedy(group.id, node, it).into());
                let defect = master.and_then(|master| group.defect(shared, node, master));
                let defect = defect.map(|defect| defect.to_string().into());
                StandbyReadiness { node, obstacle, why, remedy, defect }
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
    pub(super) fn failing(&self, group: GroupId, node: NodeId) -> Option<Arc<str>> {
        if node == self.shared.config.me {
            return self.shared.fatal_reasons(group);
        }
        self.shared.peer(node)?.group(group)?.1.failing.clone()
    }

    pub(super) fn has_quorum_without(&self, master: NodeId, dead: &[NodeId]) -> bool {
        let votes = |voter| self.shared.can_get_vote(master, voter) && !dead.contains(&voter);
        self.shared.electorate_of(master).is_majority(votes, self.shared.has_arbiter())
    }

    /// Whether the master's cloud API calls are failing, either in its preflight test or when it claims a VIP.
    pub(super) fn are_calls_failing(&self, group: &Group, master: NodeId) -> bool {
        if master == self.shared.config.me {
            return !self.shared.preflight_ok() || self.claims_failing(group).next().is_some();
        }
        let report = self.shared.vip_report(master, group.id);
        self.shared.live_beat(master).is_some_and(|beat| !beat.preflight_ok)
            || report.is_some_and(|it| it.configured && it.able < it.total)
    }

    pub(super) fn claims_failing(&self, group: &Group) -> impl Iterator<Item = Arc<str>> + '_ {
        let id = group.id;
        let failing =
            move |name: &AlarmName| matches!(name, AlarmName::ClaimFailing(of, _) if *of == id);
        let alarms = self.shared.alarms.iter().filter(move |(name, _)| failing(name));
        alarms.map(|(_, (_, message))| Arc::clone(message))
    }
}
