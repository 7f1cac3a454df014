//! Checks invariant I14: a lasting problem has an alarm, and one failure sends at most one page from each node.

use vipward_core::{AlarmName, Finding, GroupId, Severity, Standing, Status, Verdict};

use crate::clock::{MS, Nanos, SEC, on_slowest_clock};
use crate::coverage::Period;
use crate::observer::letter;
use crate::world::World;

/// The usual delay of `not-serving`.
const OUTAGE_DELAY: Nanos = 15 * SEC;
/// The longest delays of `not-serving` and `no-standby`, with a margin for slow clocks.
const OUTAGE_BOUND: Nanos = 35 * SEC;
const RISK_BOUND: Nanos = 130 * SEC;

/// When a node could see that a group is served.
#[derive(Clone, Copy, Default)]
pub(crate) struct VisibleService {
    /// The start of the current period of service.
    since: Option<Nanos>,
    /// The end of the last period that was too long to miss. Any later outage is a new one.
    confirmed_at: Nanos,
}

impl World {
    /// Notes for each node and group whether a master that the node can reach is serving the clients.
    pub(crate) fn note_visible_service(&mut self) {
        let (now, noticed_within) = (self.now, self.propagation_bound());
        for group in 0..self.plan.groups() {
            let master = self.master_of(group).filter(|master| {
                self.server(group) == Some(*master)
                    && (0..self.plan.addresses(group))
                        .all(|address| self.observer.owns(*master, group, address))
            });

            for node in 0..self.plan.voters() {
                let is_visible = master.is_some_and(|master| self.connects(node, master));
                let service = &mut self.hosts[node].visible_service[group];
                service.since = service.since.or(Some(now)).filter(|_| is_visible);
                if service.since.is_some_and(|since| now > since + noticed_within) {
                    service.confirmed_at = now;
                }
            }
        }
    }

    /// Whether `node` has an open page that names the group's outage, or that it sent when the outage had begun or was
    /// imminent (rule: one page). An older page concerns a different problem.
    fn has_paged_for_outage(&self, node: usize, group: GroupId) -> bool {
        let served_at = self.hosts[node].visible_service[group.index()].confirmed_at;
        let imminent = on_slowest_clock(2 * self.plan.longest_lease);
        let mut pages = self.observer.open_pages(node);
        pages.any(|(sent_at, name)| {
            name == AlarmName::NotServing(group) || sent_at + imminent >= served_at
        })
    }

    /// EXEMPTION: I14. The checks run only with heartbeat intervals of at least 100 ms. Reason: They simulate minutes,
    /// and the alarms' delays do not depend on the interval.
    fn can_check_alarms(&self) -> bool {
        self.plan.heartbeat >= 100 * MS
    }

    /// In a copy of a world whose faults are permanent, waits for an alarm about each `DOWN` and `AT RISK`.
    pub(crate) fn check_lasting_problems(&mut self) {
        let problems = self.unreported_problems();
        if problems.is_empty() || !self.can_check_alarms() {
            return;
        }

        let mut fork = self.clone();
        fork.period = Period::Alarms;
        let slack = 2 * self.plan.call_bound() + 4 * self.plan.longest_lease;
        let mut lasting = problems;
        while !lasting.is_empty() && fork.observer.violation.is_none() {
            fork.run_for(self.plan.heartbeat);
            let current = fork.unreported_problems();
            lasting.retain(|problem| current.contains(problem));

            let is_overdue =
                |(.., bound): &&(usize, usize, Nanos)| fork.now > self.now + bound + slack;
            if let Some((node, group, _)) = lasting.iter().find(is_overdue) {
                fork.trace_status();
                fork.observer.violate("I14", || {
                    format!("no alarm reports the status of group {group} on {}", letter(*node))
                });
            }
        }
        self.adopt_violation(fork);
    }

    /// The node and group of each verdict that lacks its alarm, and how long that may last.
    ///
    /// EXEMPTION: I14. `voters-changing` reports the `AT RISK` of a node that is still joining. Reason: That node
    /// cannot join until the change has ended, and the members do not count it as their standby.
    fn unreported_problems(&self) -> Vec<(usize, usize, Nanos)> {
        let running = (0..self.plan.voters()).filter_map(|node| {
            let (core, now) = self.core(node)?;
            Some((node, core.status(now)))
        });
        let running: Vec<_> = running.collect();

        let has_paged =
            |group| running.iter().any(|(node, _)| self.has_paged_for_outage(*node, group));
        let reports_risk = |name: AlarmName| {
            name.severity() == Severity::Page
                || matches!(name, AlarmName::NoStandby(..) | AlarmName::Preflight)
        };
        let mut alarms = running.iter().flat_map(|(_, status)| &status.alarms);
        let has_risk_alarm = alarms.any(|(name, ..)| reports_risk(*name));

        let mut alarms = running.iter().flat_map(|(_, status)| &status.alarms);
        let is_change_reported = alarms.any(|(name, ..)| *name == AlarmName::VotersChanging);
        let awaits_change = |node: usize| {
            let is_joining = |(it, status): &(usize, Status)| {
                *it == node && status.standing == Standing::Joining
            };
            is_change_reported && running.iter().any(is_joining)
        };

        let bound = |node: usize, verdict: &Verdict| {
            let config = &self.hosts[node].config;
            let balancers = config.members().filter_map(|it| config.priority(verdict.group, it));
            match verdict.finding {
                Finding::Down(_) if !has_paged(verdict.group) => Some(OUTAGE_BOUND),
                Finding::AtRisk { .. } if awaits_change(node) => None,
                Finding::AtRisk { .. } if !has_risk_alarm && balancers.count() > 1 => {
                    Some(RISK_BOUND)
                }
                _ => None,
            }
        };
        let verdicts =
            running.iter().flat_map(|(node, status)| status.verdict.iter().map(|it| (*node, it)));
        verdicts
            .filter_map(|(node, verdict)| {
                Some((node, verdict.group.index(), bound(node, verdict)?))
            })
            .collect()
    }

    /// Counts the pages in a copy of the world in which the single failure that has just begun is permanent.
    pub(crate) fn check_pages_of_failure(&mut self) {
        if !self.can_check_alarms() || !self.plan.permanent_faults.is_empty() {
            return;
        }

        let mut fork = self.clone();
        fork.make_faults_permanent();
        fork.period = Period::Alarms;
        fork.run_for(OUTAGE_BOUND + 4 * self.plan.longest_lease);
        fork.check_one_page_since(self.now);
        fork.check_lasting_problems();
        self.adopt_violation(fork);
    }

    /// EXEMPTION: I14. `not-serving` is not counted if one step of a move outlasts that alarm's delay. Reason: The VIP is
    /// then on no node for that long, which is an outage of its own.
    pub(crate) fn check_one_page_since(&mut self, since: Nanos) {
        let is_move_an_outage = self.plan.mix.cloud.profile.step > OUTAGE_DELAY;
        for node in 0..self.plan.voters() {
            let mut pages = self.observer.pages_since(node, since);
            pages.retain(|name| !(is_move_an_outage && matches!(name, AlarmName::NotServing(_))));
            if pages.len() > 1 {
                self.observer
                    .violate("I14", || format!("{} sent {pages:?} for one incident", letter(node)));
            }
        }
    }
}
