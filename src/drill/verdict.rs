//! Decides whether a drill passed, by comparing its results with the expected effects.

use std::time::Duration;

use vipward_core::{DrillKind, DrillVerdict};

use super::measurement::GroupResults;
use super::probe::ProbeResults;
use super::report::{EarlyEnd, Expected, GroupMove, GroupOutage, Report, list_alarms};

/// The longest time that an alert may take to fire: a scrape, its `for` of two minutes, and an evaluation.
const MAX_ALERT_DELAY: Duration = Duration::from_secs(240);
/// An outage is reported as slower than usual if it exceeds the median by 50% and by this many milliseconds.
const MIN_SLOWDOWN_MS: u64 = 100;

/// The expected effects of a fault on a node that is master of `groups` groups.
pub(super) fn expected(kind: DrillKind, groups: usize, alerts: &[String]) -> Expected {
    let cause = match kind {
        DrillKind::Switchover => Some("switchover"),
        DrillKind::Crash => Some("master-crashed"),
        DrillKind::Silence => Some("master-silent"),
        DrillKind::Balancer => Some("check-failed"),
        DrillKind::Link | DrillKind::Api | DrillKind::Busy => None,
    };
    let moves = if cause.is_some() { groups } else { 0 };
    let cause = cause.filter(|_| moves > 0).map(str::to_owned);
    Expected { moves, cause, alerts: alerts.to_vec() }
}

/// Checks the requests before the fault, none of which may have failed.
pub(super) fn check_baseline(baseline: &GroupResults) -> Result<String, String> {
    for (group, ProbeResults { due, lost, .. }) in baseline {
        if *due == 0 {
            return Err("the observer sent no requests before the fault".to_owned());
        }
        if *lost > 0 {
            return Err(format!(
                "{lost} of {due} requests to {group} failed before the fault; check that the observer can reach its \
                 probe's URL, and may request it 20 times a second"
            ));
        }
    }
    Ok(format!("0 of {} requests failed", baseline.values().map(|it| it.due).sum::<usize>()))
}

/// Whether the last requests to any group failed.
pub(super) fn is_service_down(report: &Report) -> bool {
    measurements(report).any(|(_, measured)| measured.serving_at_end == Some(false))
}

/// Every measurement in a report, with its group if that is known.
fn measurements(report: &Report) -> impl Iterator<Item = (Option<&str>, &ProbeResults)> {
    let of_groups = || {
        let outages = report.group_outages.iter();
        outages.filter_map(|it| Some((Some(it.group.as_str()), it.measured.as_ref()?)))
    };
    // `measured` repeats one group's results, unless they are from another machine.
    let other = report.measured.iter().map(|it| (None, &it.measured));
    of_groups().chain(other.filter(move |(_, other)| of_groups().all(|(_, it)| it != *other)))
}

/// The reasons for one verdict, each with its code.
#[derive(Default)]
struct Findings(Vec<(&'static str, String)>);

impl Findings {
    fn add(&mut self, code: &'static str, reason: impl Into<String>) {
        self.0.push((code, reason.into()));
    }
}

/// Sets the verdict of `report`, with its reasons and their codes.
pub(super) fn judge(report: &mut Report) {
    let (mut failures, mut doubts) = (Findings::default(), Findings::default());
    check_run(report, &mut failures, &mut doubts);
    check_moves(report, &mut failures);
    check_service(report, &mut failures, &mut doubts);
    check_nodes(report, &mut failures, &mut doubts);
    check_alerts(report, &mut failures, &mut doubts);

    let (verdict, findings) = match (failures.0.is_empty(), doubts.0.is_empty()) {
        (false, _) => (DrillVerdict::Failed, failures.0),
        (true, false) => (DrillVerdict::Inconclusive, doubts.0),
        (true, true) => {
            (DrillVerdict::Passed, slowdown(report).map(|it| ("slower", it)).into_iter().collect())
        }
    };
    verdict.as_str().clone_into(&mut report.verdict);
    (report.codes, report.reasons) =
        findings.into_iter().map(|(code, reason)| (code.to_owned(), reason)).unzip();
}

fn check_run(report: &Report, failures: &mut Findings, doubts: &mut Findings) {
    for problem in &report.problems {
        failures.add("error", problem);
    }

    match report.ended_early {
        None => {}
        Some(EarlyEnd::Outage) => {
            failures.add("aborted", "the client outage exceeded drills.abort_after");
        }
        Some(EarlyEnd::Stopped) => doubts.add("stopped", "the drill was stopped early"),
        Some(EarlyEnd::RulesGone) => {
            doubts.add("stopped", "the fault ended early because its nft process was killed");
        }
    }

    if !report.after.reverted {
        failures.add(
            "rules-left",
            "firewall rules of the drill remain; run `sudo vipward drill revert`",
        );
    }

    let preflight_failed = report
        .timeline
        .iter()
        .any(|it| it.event == "alarm-raised" && it.node == report.node && it.detail == "preflight");
    if report.fault == DrillKind::Api.as_str() && !preflight_failed {
        let reason = "the daemon did not detect the fault: its preflight runs only once a minute";
        doubts.add("undetected", reason);
    }
}

fn check_moves(report: &Report, failures: &mut Findings) {
    let Report { expected, moves, .. } = report;
    let was_stopped = matches!(report.ended_early, Some(EarlyEnd::Stopped | EarlyEnd::RulesGone));
    let has_moved = |group: &String| moves.iter().any(|it| it.group == *group);
    let is_as_expected = moves.len() == expected.moves
        && (expected.moves == 0 || report.groups.iter().all(has_moved));
    // A drill that was stopped may not have had time for its moves.
    let is_excused = was_stopped && moves.len() < expected.moves;
    if !is_as_expected && !is_excused {
        let moved: Vec<&str> = moves.iter().map(|it| it.group.as_str()).collect();
        let moved = if moved.is_empty() { "none".to_owned() } else { moved.join(", ") };
        let reason = format!("expected moves: {}; groups that moved: {moved}", expected.moves);
        failures.add("move-count", reason);
    }

    for GroupMove { group, to, cause, verified, .. } in moves {
        if let Some(wanted) = expected.cause.as_ref().filter(|wanted| *wanted != cause) {
            failures.add("move-cause", format!("{group} moved because of {cause}, not {wanted}"));
        }
        if *verified == Some(false) {
            let reason =
                format!("{to} became master of {group} but never confirmed owning its VIPs");
            failures.add("move-unverified", reason);
        }
    }
}

fn check_service(report: &Report, failures: &mut Findings, doubts: &mut Findings) {
    for GroupOutage { group, .. } in report.group_outages.iter().filter(|it| it.measured.is_none())
    {
        let reason =
            format!("the outage of {group} was not measured; give that group a `probe.http`");
        doubts.add("unmeasured", reason);
    }
    if report.measured.is_none() && report.group_outages.is_empty() {
        doubts.add("unmeasured", "no node measured the client outage");
    }

    for (group, measured) in measurements(report) {
        let of_group = group.map(|group| format!(" of {group}")).unwrap_or_default();
        check_outage(report, measured, &of_group, failures, doubts);
    }
    if measurements(report).any(|(_, measured)| measured.is_unreliable()) {
        doubts.add("observer-busy", "the observer was too busy to send its requests on time");
    }
}

fn check_outage(
    report: &Report,
    measured: &ProbeResults,
    of_group: &str,
    failures: &mut Findings,
    doubts: &mut Findings,
) {
    // These faults affect the target's own requests differently from those of clients.
    let blocks_clients = [DrillKind::Silence, DrillKind::Balancer].map(DrillKind::as_str);
    let is_partial = measured.local > 0 && blocks_clients.contains(&report.fault.as_str());
    if is_partial {
        let reason = format!(
            "the outage{of_group} was not measured while the VIP was on the measuring node; measure from a \
             different machine (docs/drills.md)"
        );
        doubts.add("unmeasured", reason);
    }

    let outage = if is_partial { measured.at_least_ms } else { measured.at_most_ms };
    let limit = report.max_outage_ms;
    if measured.lost > 0 && outage > limit {
        let reason = format!(
            "the client outage{of_group} lasted up to {outage} ms; the limit is {limit} ms"
        );
        failures.add("outage", reason);
    }

    if measured.serving_at_end == Some(false) {
        let reason = format!("the service{of_group} was unavailable when the measurement ended");
        failures.add("service-down", reason);
    }
}

fn check_nodes(report: &Report, failures: &mut Findings, doubts: &mut Findings) {
    let Report { node, after, unexpected_alarms, unchecked_nodes, .. } = report;
    if after.ready_after_ms.is_none() {
        failures.add("not-recovered", format!("{node} did not recover after the fault"));
    }

    // Only a stored report has such alarms. It is judged again when it has measurements from another machine.
    if !unexpected_alarms.is_empty() {
        let alarms = list_alarms(unexpected_alarms);
        failures.add("unexpected-alarm", format!("unexpected alarms were raised: {alarms}"));
    }
    if !after.cluster_alarms.is_empty() {
        let alarms = list_alarms(&after.cluster_alarms);
        failures.add("active-alarm", format!("alarms are still active: {alarms}"));
    }

    if !unchecked_nodes.is_empty() {
        let nodes = unchecked_nodes.join(", ");
        doubts.add(
            "unchecked-node",
            format!("the event log is unavailable or incomplete on {nodes}"),
        );
    }
}

fn check_alerts(report: &Report, failures: &mut Findings, doubts: &mut Findings) {
    let wanted = &report.expected.alerts;
    let Some(alerts) = report.alerts.as_ref().filter(|alerts| alerts.problem.is_none()) else {
        if !wanted.is_empty() {
            let problem = report.alerts.as_ref().and_then(|alerts| alerts.problem.as_deref());
            let problem = problem.unwrap_or("no Alertmanager was queried");
            doubts.add("alerts-unknown", format!("the alerts could not be checked: {problem}"));
        }
        return;
    };

    let interrupted_at = report.interrupted_at_ms.unwrap_or_default();
    let uninterrupted = report.for_ms.unwrap_or_default().saturating_sub(interrupted_at);
    for name in wanted.iter().filter(|name| !alerts.seen.iter().any(|it| it.name == **name)) {
        let reason = format!("alert {name} did not fire");
        if Duration::from_millis(uninterrupted) >= MAX_ALERT_DELAY {
            failures.add("alert-missing", reason);
        } else {
            let minutes = MAX_ALERT_DELAY.as_secs() / 60;
            doubts.add(
                "alert-missing",
                format!("{reason}, but the fault was shorter than {minutes} min"),
            );
        }
    }

    if report.expected.moves == 0 {
        for alert in alerts.seen.iter().filter(|alert| !wanted.contains(&alert.name)) {
            failures.add("unexpected-alert", format!("alert {} fired unexpectedly", alert.name));
        }
    }
}

/// Describes an outage that was notably longer than in earlier drills.
fn slowdown(report: &Report) -> Option<String> {
    let now = report.measured.as_ref()?.measured.at_most_ms;
    let mut earlier = report.trend.clone();
    earlier.sort_unstable();
    let median = *earlier.get(earlier.len() / 2)?;
    (now.saturating_mul(2) > median.saturating_mul(3) && now - median > MIN_SLOWDOWN_MS).then(
        || {
            format!(
                "the outage of {now} ms was longer than usual: the recent median is {median} ms"
            )
        },
    )
}

#[cfg(test)]
mod tests {
    use super::super::alerts::{Alert, Alerts};
    use super::super::probe::ProbeResults;
    use super::super::report::{FinalState, NodeAlarm, Observation, TimelineEvent};
    use super::*;

    /// Changes the report of a successful crash drill. Returns the verdict and its codes.
    fn judged(change: impl FnOnce(&mut Report)) -> String {
        let (group, cause) = ("web".into(), "master-crashed".into());
        let measured = ProbeResults {
            due: 1_600,
            lost: 3,
            at_most_ms: 250,
            serving_at_end: Some(true),
            ..ProbeResults::default()
        };
        let mut report = Report {
            node: "lb-a".into(),
            groups: vec!["web".into()],
            expected: expected(DrillKind::Crash, 1, &[]),
            moves: vec![GroupMove { group, cause, verified: Some(true), ..GroupMove::default() }],
            measured: Some(Observation { by: "witness".into(), measured }),
            max_outage_ms: 5_000,
            after: FinalState { reverted: true, ready_after_ms: Some(9), ..FinalState::default() },
            trend: vec![230, 250, 240],
            ..Report::default()
        };

        change(&mut report);
        judge(&mut report);
        assert_eq!(report.codes.len(), report.reasons.len());
        [vec![report.verdict], report.codes].concat().join(" ")
    }

    fn probe(report: &mut Report) -> &mut ProbeResults {
        &mut report.measured.as_mut().unwrap().measured
    }

    /// Adds a second affected group, whose results are those of the first after `change`, or which has no probe.
    fn add_group(report: &mut Report, change: Option<fn(&mut ProbeResults)>) {
        let first = probe(report).clone();
        let second = change.map(|change| {
            let mut second = first.clone();
            change(&mut second);
            second
        });
        report.group_outages = vec![
            GroupOutage { group: "web".into(), measured: Some(first) },
            GroupOutage { group: "mail".into(), measured: second },
        ];
    }

    fn without_moves(report: &mut Report, kind: DrillKind) {
        (report.fault, report.expected) = (kind.as_str().into(), expected(kind, 1, &[]));
        report.moves.clear();
    }

    #[test]
    fn each_deviation_has_its_verdict_and_code() {
        type Case = (&'static str, fn(&mut Report));
        let cases: [Case; 27] = [
            ("passed", |_| {}),
            ("passed slower", |it| it.trend = vec![100, 110, 90]),
            ("failed move-count", |it| it.moves.clear()),
            ("failed move-count", |it| it.moves[0].group = "mail".into()),
            ("failed move-count", |it| it.expected = expected(DrillKind::Busy, 1, &[])),
            ("failed move-count", |it| {
                (it.ended_early, it.expected.moves) = (Some(EarlyEnd::Stopped), 0);
            }),
            ("failed move-cause", |it| it.moves[0].cause = "check-failed".into()),
            ("failed move-unverified", |it| it.moves[0].verified = Some(false)),
            ("failed outage", |it| it.max_outage_ms = 200),
            ("failed service-down", |it| probe(it).serving_at_end = Some(false)),
            ("failed rules-left", |it| it.after.reverted = false),
            ("failed not-recovered", |it| it.after.ready_after_ms = None),
            ("inconclusive unmeasured", |it| add_group(it, None)),
            ("passed", |it| add_group(it, Some(|other| other.lost = 0))),
            ("failed outage", |it| add_group(it, Some(|other| other.at_most_ms = 5_001))),
            ("failed service-down", |it| {
                add_group(it, Some(|other| other.serving_at_end = Some(false)))
            }),
            ("inconclusive observer-busy", |it| add_group(it, Some(|other| other.late = 17))),
            ("failed active-alarm", |it| it.after.cluster_alarms.push(NodeAlarm::default())),
            ("failed aborted", |it| it.ended_early = Some(EarlyEnd::Outage)),
            ("failed error", |it| it.problems.push("refused".into())),
            ("inconclusive unmeasured", |it| it.measured = None),
            ("inconclusive unmeasured", |it| (it.fault, probe(it).local) = ("balancer".into(), 1)),
            ("inconclusive observer-busy", |it| probe(it).late = 17),
            ("inconclusive unchecked-node", |it| it.unchecked_nodes.push("lb-b".into())),
            ("inconclusive undetected", |it| without_moves(it, DrillKind::Api)),
            ("inconclusive stopped", |it| it.ended_early = Some(EarlyEnd::RulesGone)),
            ("inconclusive stopped", |it| {
                (it.ended_early, it.moves) = (Some(EarlyEnd::Stopped), Vec::new());
            }),
        ];

        for (expected, change) in cases {
            assert_eq!(judged(change), expected);
        }
    }

    #[test]
    fn a_measurement_from_another_machine_replaces_only_that_of_a_single_group() {
        let unmeasured = |groups: &'static [&str], outage| {
            judged(|it| {
                let external = ProbeResults { at_most_ms: outage, ..probe(it).clone() };
                let outage = |group: &&str| GroupOutage { group: (*group).into(), measured: None };
                (it.measured, it.group_outages) = (None, groups.iter().map(outage).collect());
                *it = super::super::with_measured(it.clone(), external);
            })
        };
        assert_eq!(unmeasured(&["web"], 250), "passed");
        assert_eq!(unmeasured(&["web", "mail"], 250), "inconclusive unmeasured unmeasured");
        assert_eq!(unmeasured(&["web", "mail"], 5_001), "failed outage");
    }

    #[test]
    fn a_report_of_an_earlier_version_keeps_its_verdict() {
        let earlier = |it: &mut Report| {
            (it.moves[0].verified, probe(it).serving_at_end) = (None, None);
        };
        assert_eq!(judged(earlier), "passed");
        let with_alarm = |it: &mut Report| it.unexpected_alarms.push(NodeAlarm::default());
        assert_eq!(judged(with_alarm), "failed unexpected-alarm");
    }

    #[test]
    fn an_api_drill_passes_if_the_preflight_detected_the_fault() {
        let detected = |it: &mut Report| {
            without_moves(it, DrillKind::Api);
            let (node, event, detail) = ("lb-a".into(), "alarm-raised".into(), "preflight".into());
            it.timeline.push(TimelineEvent { node, event, detail, ..TimelineEvent::default() });
        };
        assert_eq!(judged(detected), "passed");
    }

    #[test]
    fn a_missing_alert_fails_the_drill_only_if_it_had_time_to_fire() {
        let missing = |interrupted_at_ms, problem| {
            judged(|it| {
                it.expected.alerts = vec!["VipwardAtRisk".into()];
                it.alerts = Some(Alerts { problem, ..Alerts::default() });
                (it.for_ms, it.interrupted_at_ms) = (Some(300_000), interrupted_at_ms);
            })
        };
        assert_eq!(missing(Some(30_000), None), "failed alert-missing");
        assert_eq!(missing(Some(90_000), None), "inconclusive alert-missing");
        assert_eq!(missing(None, Some("timeout".into())), "inconclusive alerts-unknown");
    }

    #[test]
    fn an_alert_fails_a_drill_in_which_nothing_should_move() {
        let fired = |it: &mut Report| {
            without_moves(it, DrillKind::Busy);
            let (name, state) = ("VipwardDown".into(), "active".into());
            let alert = Alert { name, seen_at: String::new(), state, receivers: vec![] };
            it.alerts = Some(Alerts { seen: vec![alert], ..Alerts::default() });
        };
        assert_eq!(judged(fired), "failed unexpected-alert");
    }
}
