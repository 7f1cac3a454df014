//! Cluster-level alarms: whether clients are served, a standby is available and peers are reachable. Evaluated with
//! each round of heartbeats.
//!
//! Failing claims raise `claim-failing`. If the API is unreachable, `not-serving` is raised instead. The master must
//! look up the VIP's owner before it retries, so it never reaches three failed claims.
//!
//! `no-standby` is raised after two leases, but never in a group with one load balancer. `not-serving` has the same
//! delay if a fatal or built-in check fails on the node that has the VIP.

use std::time::Duration;

use super::{Node, text};
use crate::cluster::lvs::LVS_SYNC_TIMEOUT;
use crate::cluster::shared::Cx;
use crate::election::group::{Group, Role};
use crate::protocol::alarm::{AlarmName, Severity};
use crate::protocol::arbiter::WriteBudget;
use crate::protocol::input::{ClockSkew, Mismatch};
use crate::protocol::message::AlarmSummary;
use crate::protocol::output::Output;
use crate::protocol::status::LvsSyncProgress;
use crate::protocol::types::{GroupId, Holder, NodeId, Timestamp};
use crate::protocol::verdict::{Finding, Obstacle, Outage, Risk};

/// How many leases a link may be down, while another works, before an alarm is raised.
const LINK_DOWN_ALARM_LEASES: u32 = 5;

/// How long an LVS problem may last before an alarm. A brief problem may already be under repair, or be a
/// synchronization lag caused by connection churn.
const LVS_ALARM_DELAY: Duration = Duration::from_secs(10);

/// The `instance-event` alarm pages if the cloud takes this machine away within this time and no node can take over.
const NOTICE_PAGE_THRESHOLD: Duration = Duration::from_secs(3600);

/// How long a group may be down for any reason before `not-serving` is raised. It exceeds a normal failover.
const OUTAGE_ALARM_DELAY: Duration = Duration::from_secs(15);

/// The messages for a group's `not-serving` and `no-standby` alarms, where they apply.
#[derive(Default)]
struct ServiceProblems {
    /// The message of `not-serving`, and how long the outage must last before the alarm is raised.
    not_serving: Option<(String, Duration)>,
    no_standby: Option<(String, Severity)>,
}

impl Node {
    /// Whether this node started so recently that its peers may not have been reached yet.
    pub(super) fn is_new(&self, now: Timestamp) -> bool {
        now.since(self.shared.started) < self.shared.lease() * 3
    }

    /// Whether this node knows enough about the cluster to page for its quorum or its service.
    fn may_page(&self, now: Timestamp) -> bool {
        !self.is_new(now) && !self.shared.awaits_addition()
    }

    /// Updates the alarms about unreachable voters, and about groups without an eligible candidate.
    pub(super) fn update_redundancy_alarms(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        let settling = self.is_new(now);
        let silent: Vec<String> = self
            .shared
            .config
            .peers()
            .filter(|peer| {
                !self.shared.is_reachable(now, *peer)
                    || self.has_just_returned(*peer) && self.shared.is_not_answering(*peer)
            })
            .filter(|peer| self.shared.pending_addition() != Some(*peer))
            // A node that announced its restart does not count as lost yet.
            .filter(|peer| !self.groups.iter().any(|group| group.is_reserved_for(now, *peer)))
            .map(|peer| self.shared.config.name(peer).to_owned())
            .collect();
        let lost = self.redundancy_message(&silent).filter(|_| !settling);
        let may_page = self.may_page(now);
        let alone = !self.shared.has_quorum(now) && may_page;

        let groups = self.groups.iter().map(|group| {
            let no_candidate = self.why_no_candidate(group, now).filter(|_| may_page);
            // A returning node needs a moment to learn of the current master.
            let alarm_delay = self.shared.lease().max(self.rollout_delay(group.id));
            (group.id, no_candidate, alarm_delay, alone.then(|| self.is_cut_off(group, now)))
        });
        let groups: Vec<(GroupId, Option<String>, Duration, Option<bool>)> = groups.collect();

        let seen = self.groups.iter().map(|group| group.voter.seen).max().unwrap_or_default();
        let at_end = self.groups.iter().any(Group::are_terms_exhausted);

        let mut cx = Cx { now, shared: &mut self.shared, out };
        cx.alarm_after(AlarmName::RedundancyLost, Duration::ZERO, lost);
        let timed = WriteBudget::of(&cx.shared.config).zip(cx.shared.arbiter_write_time);
        let slow = timed.and_then(|(budget, write_time)| budget.warning(write_time));
        cx.alarm_after(AlarmName::ArbiterSlow, Duration::ZERO, slow);

        for (group, no_candidate, alarm_delay, cut_off) in groups {
            let alone = cut_off.map(|cut_off| text::alarms::no_quorum(cx.shared, &silent, cut_off));
            cx.alarm_after(AlarmName::NoMajority(group), Duration::ZERO, alone);
            cx.alarm_after(AlarmName::NoCandidate(group), alarm_delay, no_candidate);
        }

        let (me, apart) = (cx.shared.config.me, cx.shared.has_implausible_terms(now, seen));
        cx.alarm(AlarmName::ImplausibleNode(me), at_end || apart, || match at_end {
            true => text::alarms::TERMS_EXHAUSTED.into(),
            false => text::alarms::implausible_own_term(seen),
        });

        for group in &self.groups {
            let exhausted = group.moves_exhausted(cx.shared, now);
            cx.alarm(AlarmName::MovesExhausted(group.id), exhausted, || {
                text::alarms::MOVES_EXHAUSTED.into()
            });
        }
    }

    /// Raises `not-serving` and `no-standby`.
    pub(super) fn update_service_alarms(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        let may_page = self.may_page(now);
        let judged = self.groups.iter().map(|group| {
            let problems = match may_page {
                true => self.service_problems(group, now),
                false => ServiceProblems::default(),
            };
            (group.id, problems, self.rollout_delay(group.id))
        });
        let judged: Vec<(GroupId, ServiceProblems, Duration)> = judged.collect();
        let mut cx = Cx { now, shared: &mut self.shared, out };
        for (group, ServiceProblems { not_serving, no_standby }, least) in judged {
            let (message, delay) = not_serving.unzip();
            let delay = delay.unwrap_or_default().max(least);
            cx.alarm_after(AlarmName::NotServing(group), delay, message);

            let (message, severity) = no_standby.unzip();
            let name = AlarmName::NoStandby(group, severity.unwrap_or(Severity::Page));
            cx.alarm_with_severity(name, least.max(cx.shared.lease() * 2), message);
        }
    }

    fn service_problems(&self, group: &Group, now: Timestamp) -> ServiceProblems {
        let shared = &self.shared;
        let me = shared.config.me;
        let owner =
            matches!(group.role, Role::Master(_) | Role::Holding(_)) || group.ownership.holds_all();
        // Only the VIPs' owner computes the successor, which matters for `no-standby` but not for `not-serving`.
        let finding = self.assess(group, owner.then(|| self.next(group, now)).flatten(), now);

        let mut problems = ServiceProblems::default();
        let failing = matches!(
            &finding,
            Finding::Down(Outage::Failing { holder, .. } | Outage::NotConfigured { holder }) if *holder == me
        );
        if owner && (failing || group.is_refused_by_kernel(shared)) {
            let is_drilled = shared.is_expected_in_drill(AlarmName::NotServing(group.id));
            let delay = if is_drilled { OUTAGE_ALARM_DELAY } else { shared.lease() * 2 };
            problems.not_serving = Some((self.verdict_message(group, now), delay));
        } else if let Finding::Down(outage) = &finding {
            // Every node times the outage, so that a change of master does not reset the alarm's delay. Only the
            // affected node raises the alarm, and only if it has no other paging alarm for the group.
            let affected = match outage {
                Outage::NotMoved { master: node, .. }
                | Outage::Failing { holder: node, .. }
                | Outage::NotConfigured { holder: node }
                | Outage::ReturnsErrors { holder: node }
                | Outage::NotForwarding { holder: node } => *node,
                Outage::NoMaster { .. } | Outage::ProbeFails { .. } | Outage::SiteFails { .. } => {
                    me
                }
            };
            let pages = |name: &AlarmName| {
                name.group() == Some(group.id) && name.severity() == Severity::Page
            };
            let raises = affected == me && !shared.alarms.keys().any(pages);
            let delay = if raises { self.outage_alarm_delay(group, outage) } else { Duration::MAX };
            problems.not_serving = Some((self.verdict_message(group, now), delay));
        } else if owner && group.refuses_clients_alone(shared) {
            problems.not_serving = Some((self.verdict_message(group, now), OUTAGE_ALARM_DELAY));
        } else if owner
            && matches!(&finding, Finding::AtRisk { holder, risk: Risk::NoStandby, .. } if *holder == me)
        {
            let is_planned =
                |node| self.is_absence_planned(node) || shared.pending_addition() == Some(node);
            let planned =
                self.standby_readiness(group, Some(me)).iter().all(|it| match &it.obstacle {
                    Some(Obstacle::NoMajority { missing }) if !missing.is_empty() => {
                        is_planned(it.node) || missing.iter().copied().all(is_planned)
                    }
                    Some(_) | None => is_planned(it.node),
                });
            let is_drilled =
                shared.is_expected_in_drill(AlarmName::NoStandby(group.id, Severity::Page));
            let severity = if planned || is_drilled { Severity::Ticket } else { Severity::Page };
            problems.no_standby = Some((self.verdict_message(group, now), severity));
        }

        problems
    }

    /// Whether a peer is in maintenance, or announced its stop less than `restart_grace` ago.
    fn is_absence_planned(&self, node: NodeId) -> bool {
        let shared = &self.shared;
        shared.peer(node).is_some_and(|peer| {
            peer.maintenance.is_in_progress(shared.now)
                || peer
                    .stopping_at
                    .is_some_and(|at| shared.now.since(at) < shared.config.restart_grace)
        })
    }

    /// How long an outage may last before `not-serving` is raised. The maximum time to move the VIPs is added if a
    /// healthy former master still serves the clients, or if the group was just added.
    fn outage_alarm_delay(&self, group: &Group, outage: &Outage) -> Duration {
        let shared = &self.shared;
        let slow_move = OUTAGE_ALARM_DELAY + shared.config.max_claim_time(group.id);
        if let Outage::NotMoved { holder: Some(Holder::Node(holder)), .. } = outage
            && shared.is_reachable(shared.now, *holder)
            && !self.fails(group, *holder)
        {
            return slow_move;
        }
        let is_new = group.added_at.is_some_and(|at| shared.now.since(at) < slow_move);
        if is_new { slow_move } else { OUTAGE_ALARM_DELAY }
    }

    /// The active alarms for a heartbeat: one entry for each name and severity, however many groups have it.
    pub(super) fn alarm_summaries(&self) -> Vec<AlarmSummary> {
        let mut all: Vec<AlarmSummary> = Vec::new();
        for (alarm, (since, _)) in &self.shared.alarms {
            let (name, severity) = (alarm.as_str(), alarm.severity());
            let age = self.shared.now.since(*since);
            let is_probe =
                matches!(alarm, AlarmName::VipUnreachable(_) | AlarmName::ProbeUnanswered(_));
            let group =
                alarm.group().filter(|_| is_probe).and_then(|it| self.shared.config.group(it));
            let groups = Vec::from_iter(group.map(|it| it.name.as_str().into()));

            match all.iter_mut().find(|it| *it.name == *name && it.severity == severity) {
                Some(known) => {
                    known.age = known.age.max(age);
                    known.groups.extend(groups);
                }
                None => all.push(AlarmSummary { name: name.into(), severity, age, groups }),
            }
        }
        all
    }

    /// Updates the alarms about peers that are reachable but reject this node's messages.
    pub(super) fn update_refusal_alarms(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        let lasting = self.shared.lease();
        let differs: Vec<(NodeId, Mismatch)> = self.shared.refusals(lasting).collect();
        let peers: Vec<NodeId> = self.shared.config.peers().collect();
        for peer in peers {
            let differs =
                differs.iter().find(|(node, _)| *node == peer).map(|(_, differs)| *differs);
            // The `unlisted` alarm covers a membership mismatch.
            let differs = differs.filter(|differs| *differs != Mismatch::List);
            let sentence = differs.map(|differs| self.refusal_message(peer, differs));
            let mut cx = Cx { now, shared: &mut self.shared, out };
            cx.alarm_after(AlarmName::Refused(peer), Duration::ZERO, sentence);
        }
    }

    /// Clears the `implausible-node` alarm for each peer that has sent no implausible value for two leases.
    pub(super) fn clear_plausibility_alarms(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        let alarm_delay = self.shared.lease() * 2;
        let peers: Vec<NodeId> = self.shared.config.peers().collect();
        for peer in peers {
            let last = self.shared.peer(peer).and_then(|peer| peer.implausible_at);
            if last.is_some_and(|at| now.since(at) >= alarm_delay) {
                Cx { now, shared: &mut self.shared, out }.clear(AlarmName::ImplausibleNode(peer));
            }
        }
    }

    /// Updates the alarms about links that are down while their peer is reachable on another link.
    pub(super) fn update_link_alarms(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        let settling = self.is_new(now);
        let alarm_delay = self.shared.lease() * LINK_DOWN_ALARM_LEASES;
        let peers: Vec<NodeId> = self.shared.config.peers().collect();
        for peer in peers {
            let live = !settling && self.shared.is_reachable(now, peer);
            let links =
                self.shared.peer(peer).filter(|_| live).map(|it| it.links.iter().enumerate());
            let silent = links.into_iter().flatten().filter(|(_, link)| !link.up);
            let silent: Vec<String> = silent.map(|(number, _)| number.to_string()).collect();
            let sentence = (!silent.is_empty()).then(|| {
                let name = self.shared.config.name(peer);
                text::alarms::links_down(name, &silent)
            });
            let mut cx = Cx { now, shared: &mut self.shared, out };
            cx.alarm_after(AlarmName::LinkDown(peer), alarm_delay, sentence);
        }
    }

    /// Acts on interruptions that the cloud has scheduled for this machine: switches its groups over in time, and
    /// updates the `instance-event` alarm.
    pub(super) fn handle_notices(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        let mut cx = Cx { now, shared: &mut self.shared, out };
        self.groups.iter_mut().for_each(|group| group.evacuate(&mut cx));
        let serves = |group: &&Group| matches!(group.role, Role::Master(_) | Role::Holding(_));
        let serving = self.groups.iter().filter(serves).count();
        let leaving = self.groups.iter().any(|group| group.handover.is_some());
        let sentence = text::alarms::instance_event(cx.shared, serving, leaving);
        let is_stranded =
            !cx.shared.is_witness() && cx.shared.must_leave() && serving > 0 && !leaving;
        // The cloud may give days of notice, so the alarm escalates to a page only when the interruption is near.
        let soon = cx.shared.leaves_in().is_some_and(|within| within <= NOTICE_PAGE_THRESHOLD);
        let severity = if is_stranded && soon { Severity::Page } else { Severity::Ticket };
        cx.alarm_with_severity(AlarmName::InstanceEvent(severity), Duration::ZERO, sentence);
    }

    /// Updates the alarm about LVS connections that would not survive a failover.
    pub(super) fn update_lvs_alarm(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        let missing = self.shared.director.iter().flat_map(|director| &director.missing);
        let mut lacks: Vec<String> = missing.map(ToString::to_string).collect();
        let learning = now.since(self.shared.started) < LVS_SYNC_TIMEOUT;
        let raised = self.shared.alarms.contains_key(&AlarmName::Lvs);
        let lags = |it: &LvsSyncProgress| it.lags() || raised && it.lags_a_little();
        if let Some(followed) = self.lvs_sync_progress(now).filter(|it| !learning && lags(it)) {
            let master = self.shared.config.name(followed.master);
            lacks.push(text::alarms::lvs_sync_lags(master, &followed));
        }
        let sentence = (!lacks.is_empty()).then(|| lacks.join("; "));
        let mut cx = Cx { now, shared: &mut self.shared, out };
        cx.alarm_after(AlarmName::Lvs, LVS_ALARM_DELAY, sentence);
    }

    pub(super) fn on_clock(
        &mut self,
        now: Timestamp,
        peer: NodeId,
        skew: Option<ClockSkew>,
        out: &mut Vec<Output>,
    ) {
        let sentence = skew.filter(|_| self.shared.config.is_member(peer)).map(|skew| {
            let name = self.shared.config.name(peer);
            text::alarms::clock_skew(name, skew)
        });
        let mut cx = Cx { now, shared: &mut self.shared, out };
        cx.alarm_after(AlarmName::Clock(peer), Duration::ZERO, sentence);
    }
}
