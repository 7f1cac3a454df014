//! Decides whether a drill passed, by comparing its results with the expected effects.

use std::time::Duration;

use vipward_core::{DrillKind, DrillVerdict};

use super::report::{EarlyEnd, Expected, Report};

/// The longest time that an alert may take to fire: a scrape, its `for` of two minutes, and an evaluation.
const MAX_ALERT_DELAY: Duration = Duration::from_secs(240);
/// An outage is reported as slower than usual if it exceeds the median by 50% and by this many milliseconds.
const MIN_SLOWDOWN_MS: u64 = 100;

/// What that fault should bring about on a node that leads so many groups.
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

/// The verdict, and why.
pub(super) fn judge(report: &Report) -> (DrillVerdict, Vec<String>) {
    let Report { expected, moves, after, ended_early, .. } = report;
    let mut faults = report.problems.clone();
    let cut_short = match ended_early {
        None => None,
        Some(EarlyEnd::Outage) => {
            faults.push("it ended early: clients were without service for too long".to_owned());
            None
        }
        Some(EarlyEnd::Stopped) => Some("it was stopped before its time"),
        Some(EarlyEnd::RulesGone) => Some("the fault was over early: somebody had ended its nft"),
    };
    if cut_short.is_none() && moves.len() != expected.moves {
        faults.push(format!(
            "{} moves were expected, and there were {}",
            expected.moves,
            moves.len()
        ));
    }
    let other =
        moves.iter().filter(|it| expected.cause.as_ref().is_some_and(|cause| *cause != it.cause));
    faults.extend(other.map(|it| format!("{} moved for another cause: {}", it.group, it.cause)));
    if let Some(seen) = &report.measured
        && seen.measured.lost > 0
        && seen.measured.at_most_ms > report.max_outage_ms
    {
        let (took, allowed) = (seen.measured.at_most_ms, report.max_outage_ms);
        faults.push(format!(
            "clients were not served for up to {took} ms, and {allowed} ms are allowed"
        ));
    }
    if !after.reverted {
        faults.push("something of the fault was left".to_owned());
    }
    if after.ready_after_ms.is_none() {
        faults.push(format!("{} was not well again within a minute", report.node));
    }
    let (missing, unsure) = alert_faults(report);
    faults.extend(missing);
    let unmeasured = match &report.measured {
        None => Some("nobody measured what clients noticed"),
        Some(seen) if seen.measured.is_unreliable() => Some("who measured was too busy itself"),
        Some(_) => None,
    };
    let unnoticed = (report.fault == DrillKind::Api.as_str() && !missed_the_api(report))
        .then_some("the daemon did not miss the API: it proves each minute that it could call it");
    let vague = [cut_short, unmeasured, unnoticed].into_iter().flatten().map(str::to_owned);
    let vague: Vec<String> = vague.chain(unsure).collect();
    match (faults.is_empty(), vague.is_empty()) {
        (false, _) => (DrillVerdict::Failed, faults),
        (true, false) => (DrillVerdict::Inconclusive, vague),
        (true, true) => (DrillVerdict::Passed, worse(report).into_iter().collect()),
    }
}

fn missed_the_api(report: &Report) -> bool {
    let mut happened = report.timeline.iter();
    happened.any(|it| {
        (it.event.as_str(), it.node.as_str(), it.detail.as_str())
            == ("alarm-raised", report.node.as_str(), "preflight")
    })
}

/// What is wrong with the alerts, and what cannot be told of them.
fn alert_faults(report: &Report) -> (Vec<String>, Vec<String>) {
    let wanted = &report.expected.alerts;
    let problem = match &report.alerts {
        None => Some("no Alertmanager was asked"),
        Some(alerts) => alerts.problem.as_deref(),
    };
    let alerts = match (problem, &report.alerts) {
        (None, Some(alerts)) => alerts,
        (problem, _) => {
            let unsure = problem.filter(|_| !wanted.is_empty());
            let unsure = unsure.map(|why| format!("whether the alerts fired is not known: {why}"));
            return (Vec::new(), unsure.into_iter().collect());
        }
    };
    let long = report.for_ms.is_some_and(|ms| Duration::from_millis(ms) >= MAX_ALERT_DELAY);
    let fired = |name: &String| alerts.seen.iter().any(|alert| alert.name == *name);
    let missing = wanted.iter().filter(|name| !fired(name));
    let missing = missing.map(|name| format!("the alert {name} did not fire")).collect();
    let (mut faults, unsure): (Vec<String>, Vec<String>) = match long {
        true => (missing, Vec::new()),
        false => {
            let short = |missing: String| {
                format!("{missing}: that may take {} min", MAX_ALERT_DELAY.as_secs() / 60)
            };
            (Vec::new(), missing.into_iter().map(short).collect())
        }
    };
    if report.expected.moves == 0 {
        let needless =
            alerts.seen.iter().filter(|alert| !report.expected.alerts.contains(&alert.name));
        faults.extend(
            needless.map(|alert| format!("the alert {} fired, and was not expected", alert.name)),
        );
    }
    (faults, unsure)
}

/// A passed drill that took longer than usual says so.
fn worse(report: &Report) -> Option<String> {
    let now = report.measured.as_ref()?.measured.at_most_ms;
    let mut before = report.trend.clone();
    before.sort_unstable();
    let usual = *before.get(before.len() / 2)?;
    (now * 2 > usual * 3 && now > usual + MIN_SLOWDOWN_MS).then(|| {
        format!(
            "it took longer than usual: {now} ms, where {usual} ms are the median of the last ones"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::super::alerts::{Alert, Alerts};
    use super::super::probe::ProbeResults;
    use super::super::report::{FinalState, GroupMove, Observation, TimelineEvent};
    use super::*;

    /// A crash as it should be.
    fn good() -> Report {
        Report {
            node: "lb-a".into(),
            expected: expected(DrillKind::Crash, 1, &[]),
            moves: vec![GroupMove {
                group: "web".into(),
                cause: "master-crashed".into(),
                ..GroupMove::default()
            }],
            measured: Some(Observation {
                by: "witness".into(),
                measured: ProbeResults {
                    due: 1_600,
                    lost: 3,
                    at_most_ms: 250,
                    ..ProbeResults::default()
                },
            }),
            max_outage_ms: 5_000,
            after: FinalState { reverted: true, ready_after_ms: Some(1_900), alarms: Vec::new() },
            trend: vec![230, 250, 240],
            ..Report::default()
        }
    }

    fn judged(change: impl FnOnce(&mut Report)) -> (DrillVerdict, String) {
        let mut report = good();
        change(&mut report);
        let (verdict, reasons) = judge(&report);
        (verdict, reasons.join("; "))
    }

    #[test]
    fn what_was_expected_passes_and_all_else_fails_with_its_reason() {
        assert_eq!(judged(|_| {}), (DrillVerdict::Passed, String::new()));
        type Fault = (&'static str, fn(&mut Report));
        let faults: [Fault; 5] = [
            ("1 moves were expected, and there were 0", |it| it.moves.clear()),
            ("web moved for another cause: check-failed", |it| {
                it.moves[0].cause = "check-failed".into()
            }),
            ("up to 250 ms, and 200 ms are allowed", |it| it.max_outage_ms = 200),
            ("something of the fault was left", |it| it.after.reverted = false),
            ("lb-a was not well again", |it| it.after.ready_after_ms = None),
        ];
        for (expected, change) in faults {
            let (verdict, reasons) = judged(change);
            assert!(
                verdict == DrillVerdict::Failed && reasons.contains(expected),
                "{expected}: {reasons}"
            );
        }
        // A fault under which nothing should move.
        let (verdict, _) = judged(|it| it.expected = expected(DrillKind::Api, 1, &[]));
        assert_eq!(verdict, DrillVerdict::Failed);
    }

    #[test]
    fn what_was_not_measured_is_not_known() {
        assert_eq!(judged(|it| it.measured = None).0, DrillVerdict::Inconclusive);
        let busy = |it: &mut Report| it.measured.as_mut().unwrap().measured.late = 17;
        assert_eq!(judged(busy).0, DrillVerdict::Inconclusive);
        let (verdict, said) = judged(|it| it.trend = vec![100, 110, 90]);
        assert_eq!(
            (verdict, said.starts_with("it took longer than usual: 250 ms")),
            (DrillVerdict::Passed, true)
        );
    }

    #[test]
    fn a_drill_that_ended_early_or_hit_nothing_has_not_passed() {
        let early = |early| judged(|it| it.ended_early = Some(early));
        assert_eq!(early(EarlyEnd::Stopped).0, DrillVerdict::Inconclusive);
        assert_eq!(early(EarlyEnd::RulesGone).0, DrillVerdict::Inconclusive);
        assert_eq!(early(EarlyEnd::Outage).0, DrillVerdict::Failed);
        let stopped = judged(|it| {
            it.ended_early = Some(EarlyEnd::Stopped);
            it.moves.clear();
        });
        assert_eq!(stopped.0, DrillVerdict::Inconclusive, "{}", stopped.1);
        let problem = judged(|it| it.problems = vec!["web was not handed over".into()]);
        assert_eq!(problem, (DrillVerdict::Failed, "web was not handed over".into()));
        let api = |noticed: bool| {
            judged(|it| {
                it.expected = expected(DrillKind::Api, 1, &[]);
                it.moves.clear();
                it.fault = "api".into();
                it.timeline.extend(noticed.then(|| TimelineEvent {
                    node: "lb-a".into(),
                    event: "alarm-raised".into(),
                    detail: "preflight".into(),
                    ..TimelineEvent::default()
                }));
            })
        };
        assert_eq!((api(true).0, api(false).0), (DrillVerdict::Passed, DrillVerdict::Inconclusive));
    }

    #[test]
    fn an_alert_that_was_to_fire_and_did_not_fails_where_there_was_time() {
        let silent = |lasts_ms| {
            judged(|it| {
                it.expected.alerts = vec!["VipwardAtRisk".into()];
                it.alerts = Some(Alerts::default());
                it.for_ms = Some(lasts_ms);
            })
        };
        assert_eq!(
            (silent(30_000).0, silent(300_000).0),
            (DrillVerdict::Inconclusive, DrillVerdict::Failed)
        );
        let (verdict, said) = judged(|it| {
            it.expected.alerts = vec!["VipwardAtRisk".into()];
            it.for_ms = Some(300_000);
            it.alerts = Some(Alerts { problem: Some("no answer".into()), ..Alerts::default() });
        });
        assert_eq!((verdict, said.ends_with("no answer")), (DrillVerdict::Inconclusive, true));
        let (verdict, reasons) = judged(|it| {
            it.expected = expected(DrillKind::Busy, 1, &[]);
            it.moves.clear();
            let alert = Alert {
                name: "VipwardDown".into(),
                seen_at: String::new(),
                state: "active".into(),
                receivers: vec![],
            };
            it.alerts = Some(Alerts { seen: vec![alert], ..Alerts::default() });
        });
        assert_eq!(
            (verdict, &*reasons),
            (DrillVerdict::Failed, "the alert VipwardDown fired, and was not expected")
        );
    }
}
