//! Derives `not-serving` and `no-standby` from each group's verdict (rule: verdict alarms).
//!
//! The node that a verdict is about raises the alarm. Every other node raises it after twice the delay, unless that node
//! has done so. All nodes time the problem, so a change of master does not reset the delay.

use std::time::Duration;

use vipward_faults::fault;

use super::Node;
use crate::cluster::shared::Cx;
use crate::election::group::{Group, Role};
use crate::protocol::alarm::{AlarmName, Severity};
use crate::protocol::history::ChangedSide;
use crate::protocol::output::Output;
use crate::protocol::types::{Holder, NodeId, Timestamp};
use crate::protocol::verdict::{Finding, Obstacle, Outage, Risk};

/// How long a group may be down for any reason before `not-serving` is raised. It exceeds a normal failover.
const OUTAGE_ALARM_DELAY: Duration = Duration::from_secs(15);

/// How long a group may be at risk for any reason before `no-standby` is raised.
const RISK_ALARM_DELAY: Duration = Duration::from_secs(60);

/// How `no-standby` reports a risk. Sorts most urgent first.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
struct RiskAlarm {
    severity: Severity,
    is_planned: bool,
    delay: Duration,
}

impl RiskAlarm {
    fn unplanned(severity: Severity, delay: Duration) -> Self {
        Self { severity, is_planned: false, delay }
    }
}

/// What a group's verdict requires of this node's alarms.
#[derive(Default)]
struct ServiceAlarms {
    is_served: bool,
    /// How long the outage must last before `not-serving` is raised.
    outage: Option<Duration>,
    risk: Option<RiskAlarm>,
}

impl Node {
    /// Raises and clears `not-serving` and `no-standby`.
    pub(super) fn update_service_alarms(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        let may_page = self.may_page(now);
        let judged = self.groups.iter().map(|group| {
            let alarms =
                if may_page { self.service_alarms(group, now) } else { ServiceAlarms::default() };
            let has_problem = alarms.outage.is_some() || alarms.risk.is_some();
            (group.id, alarms, has_problem.then(|| self.verdict_message(group, now)))
        });

        for (group, ServiceAlarms { is_served, outage, risk }, message) in Vec::from_iter(judged) {
            let least = self.rollout_delay(group);
            let mut cx = Cx { now, shared: &mut self.shared, out };
            let delay = outage.unwrap_or_default().max(least);
            cx.alarm_after(AlarmName::NotServing(group), delay, outage.and(message.clone()));

            let name = AlarmName::NoStandby(group, risk.map_or(Severity::Page, |it| it.severity));
            let delay = risk.map_or(least, |it| it.delay.max(least));
            cx.alarm_with_severity(name, delay, risk.and(message));

            let ticket = AlarmName::NoStandby(group, Severity::Ticket);
            self.notifier.set_planned(ticket, risk.is_some_and(|it| it.is_planned));
            self.notifier.note_service(group, is_served, &self.shared);
        }
    }

    #[fault(SiteFailureIsSilent: site_outage = None)]
    fn service_alarms(&self, group: &Group, now: Timestamp) -> ServiceAlarms {
        let next = self.next(group, now);
        let finding = self.assess(group, next, now);
        let site_outage: Option<Outage> =
            finding.served_by().and_then(|holder| self.site_outage(group, holder));
        let (outage, risk) = match &finding {
            Finding::Down(outage) => (Some(outage), None),
            Finding::AtRisk { holder, risk, .. } => {
                (site_outage.as_ref(), self.risk_alarm(group, *holder, *risk, next))
            }
            Finding::Ok { .. } | Finding::CutOff { .. } | Finding::Refused { .. } => {
                (site_outage.as_ref(), None)
            }
        };

        ServiceAlarms {
            is_served: self.is_served(group, &finding),
            outage: self.outage_delay(group, outage),
            risk,
        }
    }

    fn owns_vips(group: &Group) -> bool {
        matches!(group.role, Role::Master(_) | Role::Holding(_)) || group.ownership.holds_all()
    }

    /// How long the group's outage may last before this node raises `not-serving`; `None` if there is no outage.
    fn outage_delay(&self, group: &Group, outage: Option<&Outage>) -> Option<Duration> {
        let (shared, me) = (&self.shared, self.shared.config.me);
        let fails_here = matches!(
            outage,
            Some(Outage::Failing { holder, .. } | Outage::NotConfigured { holder }) if *holder == me
        );
        if Self::owns_vips(group) && (fails_here || group.is_refused_by_kernel(shared)) {
            let is_drilled = shared.is_expected_in_drill(AlarmName::NotServing(group.id));
            return Some(if is_drilled { OUTAGE_ALARM_DELAY } else { shared.lease() * 2 });
        }

        let outage = outage?;
        let is_about_me = match outage {
            Outage::NotMoved { master: node, .. }
            | Outage::Failing { holder: node, .. }
            | Outage::NotConfigured { holder: node }
            | Outage::ReturnsErrors { holder: node }
            | Outage::SiteFails { holder: node }
            | Outage::NotForwarding { holder: node } => *node == me,
            Outage::NoMaster { .. } => true,
            // This verdict follows from `vip-unreachable`, which pages.
            Outage::ProbeFails { .. } => false,
        };

        let delay = OUTAGE_ALARM_DELAY + self.time_for_move(group, outage);
        Some(match is_about_me {
            true => delay,
            false if self.does_any_node_page() => Duration::MAX,
            false => delay * 2,
        })
    }

    /// The maximum time to move the VIPs, if a healthy former master still serves the clients or the group was just added.
    fn time_for_move(&self, group: &Group, outage: &Outage) -> Duration {
        let shared = &self.shared;
        let slow_move = shared.config.max_claim_time(group.id);
        let is_still_served = matches!(
            outage,
            Outage::NotMoved { holder: Some(Holder::Node(holder)), .. }
                if shared.is_reachable(shared.now, *holder) && !self.fails(group, *holder)
        );
        let is_new =
            group.added_at.is_some_and(|at| shared.now.since(at) < OUTAGE_ALARM_DELAY + slow_move);

        if is_still_served || is_new { slow_move } else { Duration::ZERO }
    }

    fn does_any_node_page(&self) -> bool {
        let shared = &self.shared;
        let mut beats = shared.config.peers().filter_map(|peer| shared.live_beat(peer));
        shared.alarms.keys().any(|name| name.severity() == Severity::Page)
            || beats.any(|beat| beat.alarms.iter().any(|alarm| alarm.severity == Severity::Page))
    }

    /// How this node reports a risk to the clients of `holder`, whose successor is `next`.
    #[fault(LastingRiskIsSilent: lasting = None)]
    fn risk_alarm(
        &self,
        group: &Group,
        holder: NodeId,
        risk: Risk,
        next: Option<NodeId>,
    ) -> Option<RiskAlarm> {
        let shared = &self.shared;
        group.standbys(shared, Some(holder)).next()?;

        // These risks follow from an alarm of their own.
        let has_own_alarm =
            matches!(risk, Risk::TooFewServers | Risk::Unverified | Risk::Unanswered { .. });
        let lasting: Option<RiskAlarm> = (!has_own_alarm).then_some(RiskAlarm {
            severity: Severity::Ticket,
            is_planned: risk == Risk::Restarts,
            delay: RISK_ALARM_DELAY,
        });
        if holder != shared.config.me || !Self::owns_vips(group) {
            let mut of_holder = shared.live_beat(holder).into_iter().flat_map(|beat| &beat.alarms);
            let name = AlarmName::NoStandby(group.id, Severity::Ticket).as_str();
            let is_reported = self.does_any_node_page() || of_holder.any(|it| *it.name == *name);
            return lasting
                .filter(|_| !is_reported)
                .map(|alarm| RiskAlarm { delay: alarm.delay * 2, ..alarm });
        }

        let of_standbys = match (next, risk) {
            (Some(next), _) if !self.has_sound_standby(group, holder, next) => {
                self.weaker_standbys_alarm(group, next)
            }
            (None, Risk::NoStandby | Risk::ClaimsFail { .. }) => self.unable_standbys_alarm(group),
            (Some(_) | None, _) => None,
        };

        let alarm = of_standbys.or(lasting)?;
        let is_drilled =
            shared.is_expected_in_drill(AlarmName::NoStandby(group.id, alarm.severity));
        Some(if is_drilled { RiskAlarm { severity: Severity::Ticket, ..alarm } } else { alarm })
    }

    /// The alarm for a master that no standby can replace. The standby with the most urgent problem decides.
    fn unable_standbys_alarm(&self, group: &Group) -> Option<RiskAlarm> {
        let shared = &self.shared;
        let promptly = shared.lease() * 2;
        let is_planned =
            |node| self.is_absence_planned(node) || shared.pending_addition() == Some(node);

        let standbys = self.standby_readiness(group, Some(shared.config.me));
        let alarms = standbys.iter().map(|standby| {
            let lacks_planned_votes = matches!(
                &standby.obstacle,
                Some(Obstacle::NoMajority { missing })
                    if !missing.is_empty() && missing.iter().copied().all(is_planned)
            );

            if is_planned(standby.node) || lacks_planned_votes {
                RiskAlarm { severity: Severity::Ticket, is_planned: true, delay: promptly }
            } else if standby.obstacle == Some(Obstacle::Check) {
                self.failing_standby_alarm(group, standby.node, true)
            } else {
                RiskAlarm::unplanned(Severity::Page, promptly)
            }
        });
        alarms.min()
    }

    /// The alarm for a master whose electable standbys are all worse. The standby with the least urgent problem decides.
    fn weaker_standbys_alarm(&self, group: &Group, next: NodeId) -> Option<RiskAlarm> {
        let (shared, me) = (&self.shared, self.shared.config.me);
        let is_electable =
            |node: &NodeId| *node == next || group.obstacle(shared, *node, Some(me)).is_none();

        let standbys = group.standbys(shared, Some(me)).filter(is_electable);
        standbys
            .map(|node| {
                self.failing_standby_alarm(group, node, group.fails_whole_site(shared, node, me))
            })
            .max()
    }

    /// A standby may be restarting its load balancer, or may have a faulty change that its operator is still testing.
    /// A change does not explain a failure that has paged already.
    #[fault(RestartOfStandbyPages: delay = Duration::ZERO)]
    #[fault(FailedDeploymentPages: has_own_change = false)]
    fn failing_standby_alarm(
        &self,
        group: &Group,
        node: NodeId,
        fails_whole_site: bool,
    ) -> RiskAlarm {
        let shared = &self.shared;
        let changed = shared.side_changed_between(node, shared.config.me);
        let has_own_change = matches!(changed, Some(ChangedSide::Node | ChangedSide::Both));
        let has_paged = shared.alarms.contains_key(&AlarmName::NoStandby(group.id, Severity::Page));
        let delay = shared.config.restart_grace.max(shared.lease() * 2);

        match fails_whole_site && (has_paged || !has_own_change) {
            true => RiskAlarm::unplanned(Severity::Page, delay),
            false => RiskAlarm::unplanned(Severity::Ticket, delay),
        }
    }
}
