//! The alarms about quorum, peers, links, cloud notices and LVS. They are evaluated with each round of heartbeats.

use std::time::Duration;

use super::{Node, text};
use crate::cluster::lvs::LVS_SYNC_TIMEOUT;
use crate::cluster::notices::NOTICE_RISK_THRESHOLD;
use crate::cluster::shared::Cx;
use crate::election::evacuation::EvacuationState;
use crate::election::group::Group;
use crate::protocol::alarm::{AlarmName, Severity};
use crate::protocol::arbiter::WriteBudget;
use crate::protocol::input::{ClockSkew, Mismatch};
use crate::protocol::message::AlarmSummary;
use crate::protocol::output::Output;
use crate::protocol::status::LvsSyncProgress;
use crate::protocol::types::{GroupId, NodeId, Timestamp};

/// How many leases a link may be down, while another works, before an alarm is raised.
const LINK_DOWN_ALARM_LEASES: u32 = 5;

/// How long an LVS problem may last before an alarm. A brief problem may already be under repair, or be a
/// synchronization lag caused by connection churn.
const LVS_ALARM_DELAY: Duration = Duration::from_secs(10);

impl Node {
    /// Whether this node started so recently that its peers may not have been reached yet.
    pub(super) fn is_new(&self, now: Timestamp) -> bool {
        now.since(self.shared.started) < self.shared.lease() * 3
    }

    /// Whether this node knows enough about the cluster to page for its quorum or its service.
    pub(super) fn may_page(&self, now: Timestamp) -> bool {
        !self.is_new(now) && !self.shared.awaits_addition()
    }

    /// Updates the alarms about unreachable voters, and about groups without an eligible candidate.
    pub(super) fn update_redundancy_alarms(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        let settling = self.is_new(now);
        let absent: Vec<NodeId> = self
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
            .collect();
        let is_planned = !absent.is_empty()
            && absent.iter().all(|peer| self.has_announced_absence(*peer))
            && self.shared.arbiter_problem_message().is_none();
        self.notifier.set_planned(AlarmName::RedundancyLost, is_planned);

        let silent: Vec<String> =
            absent.iter().map(|peer| self.shared.config.name(*peer).to_owned()).collect();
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

    /// Whether a peer is in maintenance, or announced its stop less than `restart_grace` ago.
    pub(super) fn is_absence_planned(&self, node: NodeId) -> bool {
        let shared = &self.shared;
        shared.peer(node).is_some_and(|peer| {
            peer.maintenance.is_in_progress(shared.now)
                || peer
                    .stopping_at
                    .is_some_and(|at| shared.now.since(at) < shared.config.restart_grace)
        })
    }

    /// Whether a peer is unreachable because of maintenance or a clean stop, however long ago that began.
    fn has_announced_absence(&self, node: NodeId) -> bool {
        let beat = self.shared.peer(node).and_then(|peer| peer.beat.as_ref());
        self.is_absence_planned(node)
            || beat.is_some_and(|(beat, ..)| beat.groups.iter().any(|group| group.stopping))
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
        let state = self.groups.iter().filter_map(|group| group.evacuation_state(cx.shared)).max();
        let sentence = text::alarms::instance_event(cx.shared, state);

        // The cloud may give days of notice, so the alarm escalates to a page only when the interruption is near.
        let soon = cx.shared.leaves_in().is_some_and(|within| within <= NOTICE_RISK_THRESHOLD);
        let is_stranded = state >= Some(EvacuationState::Retrying);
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
