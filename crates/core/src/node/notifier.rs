//! Decides which alarms reach the webhooks and `on_alarm`, and when. The status, the metrics and the event log show
//! every alarm immediately.
//!
//! A ticket about an expected state waits (rule: quiet ticket), and an incident has one page (rule: one page). The end
//! of an alarm is reported only if its start was.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use vipward_faults::fault;

use super::Node;
use crate::cluster::shared::Shared;
use crate::protocol::alarm::{AlarmName, AlarmNotification, Severity};
use crate::protocol::output::{Hook, HookPoint, Output};
use crate::protocol::types::{GroupId, Timestamp};

/// How long an expected state may last before its ticket is reported.
const QUIET_PERIOD: Duration = Duration::from_secs(15 * 60);

/// How soon after the start or the end of a reported page a further page belongs to the same incident.
const INCIDENT_SPREAD: Duration = Duration::from_secs(2 * 60);

/// What the receivers of notifications have been told, and what is withheld from them.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(super) struct Notifier {
    /// The alarms whose start has been reported, but not their end.
    reported: BTreeMap<AlarmName, Report>,
    /// The tickets that a planned absence explains.
    planned: BTreeSet<AlarmName>,
    quiet_tickets: BTreeMap<AlarmName, QuietTicket>,
    /// The active pages that belong to the incident of a reported one.
    further_pages: BTreeSet<AlarmName>,
    /// The groups that have not been served since a page was reported.
    paged_outages: BTreeSet<GroupId>,
}

#[derive(Clone, Debug, Eq, Hash, PartialEq)]
struct Report {
    message: Arc<str>,
    peak: Severity,
    at: Timestamp,
    /// When the alarm ended, or lost the reported severity.
    ended_at: Option<Timestamp>,
}

#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
struct QuietTicket {
    since: Timestamp,
    last_expected_at: Timestamp,
}

fn is_page(name: AlarmName) -> bool {
    name.severity() == Severity::Page
}

impl Notifier {
    pub(super) fn set_planned(&mut self, ticket: AlarmName, is_planned: bool) {
        match is_planned {
            true => self.planned.insert(ticket),
            false => self.planned.remove(&ticket),
        };
    }

    /// Ends the group's outage once it is served, so that the next one is a new incident. An outage that begins just after
    /// a page has the same cause: a master that has lost its quorum keeps serving until its lease ends.
    pub(super) fn note_service(&mut self, group: GroupId, is_served: bool, shared: &Shared) {
        let has_just_paged = self.reported.iter().any(|(name, report)| {
            is_page(*name) && shared.now.since(report.at) <= shared.lease() * 2
        });

        if !is_served {
            self.paged_outages.extend(has_just_paged.then_some(group));
        } else if !shared.alarms.keys().any(|name| name.unserved_group() == Some(group)) {
            self.paged_outages.remove(&group);
        }
    }

    /// When a reported page last began or ended; `None` if there is no incident.
    fn incident_changed_at(&self) -> Option<Timestamp> {
        let pages = self.reported.iter().filter(|(name, _)| is_page(**name));
        pages.map(|(_, report)| report.ended_at.unwrap_or(report.at)).max()
    }

    fn is_incident_recent(&self, now: Timestamp) -> bool {
        self.incident_changed_at().is_some_and(|at| now.since(at) < INCIDENT_SPREAD)
    }

    fn note_ends(&mut self, shared: &Shared) {
        let is_active = |name: &AlarmName| shared.alarms.contains_key(name);
        for (name, report) in &mut self.reported {
            report.ended_at = report.ended_at.or(Some(shared.now)).filter(|_| !is_active(name));
        }

        let has_incident = self.incident_changed_at().is_some();
        let is_recent = self.is_incident_recent(shared.now);
        // A page that has become a ticket may be a page again in a moment.
        let may_return =
            |name: &AlarmName| is_recent && name.other_severities().any(|it| is_active(&it));
        self.further_pages.retain(|name| has_incident && (is_active(name) || may_return(name)));
        self.quiet_tickets.retain(|name, _| is_active(name));
    }

    #[fault(EveryPageIsSent: is_same_incident = false)]
    #[fault(EarlierPageHidesOutage: is_new_outage = false)]
    fn is_page_due(&mut self, name: AlarmName, now: Timestamp) -> bool {
        let group = name.unserved_group();
        let is_new_outage = group.is_some_and(|group| !self.paged_outages.contains(&group));
        if is_new_outage {
            return true;
        }
        if self.reported.contains_key(&name) || self.further_pages.contains(&name) {
            return false;
        }

        let is_same_incident = self
            .incident_changed_at()
            .is_some_and(|at| group.is_some() || now.since(at) < INCIDENT_SPREAD);
        self.further_pages.extend(is_same_incident.then_some(name));
        !is_same_incident
    }

    /// A ticket also waits for `restart_grace` after its expected state has ended, or after it has replaced a page.
    /// Both normally precede the alarm's end by a moment.
    #[fault(ExpectedStateIsSent: is_expected = false)]
    #[fault(ExpectedStateIsNeverSent: is_overdue = false)]
    fn is_ticket_due(&mut self, name: AlarmName, shared: &Shared) -> bool {
        if self.reported.contains_key(&name) {
            return false;
        }

        let now = shared.now;
        let is_expected = matches!(name, AlarmName::ConfigDrift(_) | AlarmName::ConfigUnreadable)
            || self.planned.contains(&name)
            || shared.is_in_quiet_drill();
        if is_expected || name.other_severities().any(|other| self.reported.contains_key(&other)) {
            let new = QuietTicket { since: now, last_expected_at: now };
            self.quiet_tickets.entry(name).or_insert(new);
        }

        let Some(ticket) = self.quiet_tickets.get_mut(&name) else { return true };
        if is_expected {
            ticket.last_expected_at = now;
        }
        let is_overdue = now.since(ticket.since) >= QUIET_PERIOD;
        is_overdue || now.since(ticket.last_expected_at) >= shared.config.restart_grace
    }

    fn report_start(&mut self, name: AlarmName, message: Arc<str>, now: Timestamp) -> Severity {
        let earlier = name.other_severities().filter_map(|other| self.reported.remove(&other));
        // The most urgent severity sorts first.
        let peak = earlier.map(|report| report.peak).fold(name.severity(), Severity::min);

        self.further_pages.remove(&name);
        self.reported.insert(name, Report { message, peak, at: now, ended_at: None });
        peak
    }

    /// Removes the reports of the alarms that have ended. A page remains until its incident is over, and while an outage
    /// of its group hides it. A stopping daemon reports no end, because it loses its alarms together with its role.
    #[fault(PageEndsBeforeIncident: incident_lasts = false)]
    fn take_ended(&mut self, shared: &Shared) -> Vec<(AlarmName, Report)> {
        let is_recent = self.is_incident_recent(shared.now);
        let may_become_page =
            |name: &AlarmName| is_page(*name) || name.other_severities().any(is_page);
        let incident_lasts = !self.further_pages.is_empty()
            || is_recent && shared.delayed_alarms.keys().any(may_become_page);

        let has_ended = |name: &AlarmName, report: &mut Report| {
            let mut outages = shared.alarms.keys().filter_map(|alarm| alarm.unserved_group());
            let is_hidden = outages.any(|group| name.group() == Some(group));
            report.ended_at.is_some()
                && shared.stopping.is_none()
                && !(is_page(*name) && (incident_lasts || is_hidden))
                && !name.other_severities().any(|other| shared.alarms.contains_key(&other))
        };
        self.reported.extract_if(.., has_ended).collect()
    }
}

impl Node {
    /// Reports the starts and ends of alarms that are due.
    pub(super) fn notify(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        let shared = &self.shared;
        let drill = shared.drill.map(|(drill, _)| drill);
        self.notifier.note_ends(shared);

        for (&name, (_, message)) in &shared.alarms {
            let is_due = match is_page(name) {
                true => self.notifier.is_page_due(name, now),
                false => self.notifier.is_ticket_due(name, shared),
            };
            if !is_due {
                continue;
            }

            if is_page(name) {
                let unserved = self.groups.iter().filter(|group| {
                    !self.is_served(group, &self.assess(group, self.next(group, now), now))
                });
                let unserved = unserved.map(|group| group.id).chain(name.unserved_group());
                self.notifier.paged_outages.extend(Vec::from_iter(unserved));
            }
            let message = Arc::clone(message);
            let peak = self.notifier.report_start(name, Arc::clone(&message), now);
            let point = HookPoint::Alarm { name, message: Arc::clone(&message) };
            let hook =
                Hook { point, group: name.group(), role: None, term: None, cause: None, drill };
            out.push(Output::Notify(AlarmNotification {
                name,
                message,
                peak,
                has_ended: false,
                drill,
            }));
            out.push(Output::Hook(hook));
        }

        for (name, Report { message, peak, .. }) in self.notifier.take_ended(shared) {
            out.push(Output::Notify(AlarmNotification {
                name,
                message,
                peak,
                has_ended: true,
                drill,
            }));
        }
    }
}
