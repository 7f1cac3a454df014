//! Formats a drill report for a terminal. All text from the report is escaped, because users and files supply it.

use std::time::Duration;

use anstyle::{AnsiColor, Style};
use vipward_sys::terminal::printable;

use super::alerts::Alerts;
use super::probe::ProbeResults;
use super::report::{Expected, GroupMove, GroupOutage, Observation, Report, STAGES};

const STRONG: Style = Style::new().bold();
const FAINT: Style = Style::new().dimmed();

/// Formats a report with its hash and notes, using terminal colours.
#[must_use]
pub fn format_report(report: &Report, hash: &str, notes: &[String]) -> String {
    let style = match report.verdict.as_str() {
        "passed" => AnsiColor::Green.on_default().bold(),
        "failed" => AnsiColor::Red.on_default().bold(),
        _ => AnsiColor::Yellow.on_default().bold(),
    };
    let Report { verdict, fault, node, cluster, started, by, .. } = report;
    let reason = by.reason.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default();
    let heading = format!(
        "{style}{}{style:#}  {STRONG}{}{STRONG:#}, {}",
        printable(&verdict.to_uppercase()),
        printable(&format!("{fault} drill on {node}")),
        printable(&format!("{cluster}, {started}, by {}{reason}", by.user)),
    );

    let mut rows: Vec<_> = report.reasons.iter().map(|reason| ("reason", reason.clone())).collect();
    if verdict != "refused" {
        rows.extend(results(report));
    }
    rows.push(("report", format!("{}, {hash}", report.id)));
    rows.extend(notes.iter().map(|note| ("note", note.clone())));

    let row =
        |(name, text): (&str, String)| format!("  {FAINT}{name:<10}{FAINT:#} {}", printable(&text));
    std::iter::once(heading).chain(rows.into_iter().map(row)).collect::<Vec<_>>().join("\n")
}

/// Describes the longest outage and the number of failed requests.
#[must_use]
pub fn format_outage(results: &ProbeResults) -> String {
    let ProbeResults { due, lost, at_least_ms, at_most_ms, late, .. } = results;
    let outage = match lost {
        0 => format!("none detected (under {at_most_ms} ms)"),
        _ => format!("{at_least_ms} to {at_most_ms} ms"),
    };
    let late = if *late > 0 { format!(", {late} sent late") } else { String::new() };
    format!("{outage}; {lost} of {due} requests failed{late}")
}

/// The labelled rows for a drill that ran.
fn results(report: &Report) -> Vec<(&'static str, String)> {
    let Report { node, max_outage_ms, .. } = report;
    let outage = match &report.measured {
        Some(Observation { by, measured }) => {
            format!("{}; measured by {by}; limit {max_outage_ms} ms", format_outage(measured))
        }
        None => "not measured".to_owned(),
    };
    let mut rows = vec![("expected", expected(&report.expected)), ("outage", outage)];
    if report.group_outages.len() > 1 {
        rows.extend(report.group_outages.iter().map(|GroupOutage { group, measured }| {
            let outage = measured.as_ref().map_or_else(|| "not measured".to_owned(), format_outage);
            ("group", format!("{group}: {outage}"))
        }));
    }
    if let Some(connections) = report.connections.filter(|_| !report.moves.is_empty()) {
        rows.push(("clients", format!("open connections at the time of the fault: {connections}")));
    }

    rows.extend(report.moves.iter().map(|moved| ("move", group_move(moved))));
    rows.extend(report.alerts.iter().map(|it| ("alerts", alerts(it))));
    rows.extend(report.rolled_back.map(|succeeded| match succeeded {
        true => (
            "rollback",
            format!("the fault was removed, and {node} has the VIPs that it had before"),
        ),
        false => ("rollback", "FAILED; run `sudo vipward status` now".to_owned()),
    }));

    let recovery = match report.after.ready_after_ms.map(Duration::from_millis) {
        Some(time) => format!("{node} recovered after {:.1} s", time.as_secs_f64()),
        None => format!("{node} did not recover"),
    };
    let alarms = match report.after.alarms.as_slice() {
        [] => String::new(),
        alarms => format!("; its active alarms: {}", alarms.join(", ")),
    };
    rows.push(("recovery", recovery + &alarms));

    if !report.trend.is_empty() {
        let outages: Vec<String> = report.trend.iter().map(ToString::to_string).collect();
        rows.push(("trend", format!("outages in earlier drills: up to {} ms", outages.join(", "))));
    }

    rows
}

fn group_move(moved: &GroupMove) -> String {
    let GroupMove { group, from, to, cause, verified, stages } = moved;
    let stage = |stage: &str| Some(format!("{stage} {:.0} ms", stages.get(stage)?));
    let stages = match verified {
        Some(false) => "NOT VERIFIED".to_owned(),
        Some(true) | None => STAGES.into_iter().filter_map(stage).collect::<Vec<_>>().join(", "),
    };
    format!("{group}: {from} to {to}, {cause}: {stages}")
}

fn expected(expected: &Expected) -> String {
    let moves = match expected.moves {
        0 => "no move".to_owned(),
        1 => "1 move".to_owned(),
        moves => format!("{moves} moves"),
    };
    let cause = expected.cause.as_ref().map(|cause| format!(" ({cause})")).unwrap_or_default();
    match expected.alerts.as_slice() {
        [] => format!("{moves}{cause}"),
        alerts => format!("{moves}{cause}; alerts: {}", alerts.join(", ")),
    }
}

fn alerts(alerts: &Alerts) -> String {
    if let Some(problem) = &alerts.problem {
        return format!("unknown: {problem}");
    }
    let seen: Vec<String> = alerts
        .seen
        .iter()
        .map(|alert| match alert.state.as_str() {
            "active" => format!("{} routed to {}", alert.name, alert.receivers.join(", ")),
            state => format!("{} {state}", alert.name),
        })
        .collect();
    let seen = if seen.is_empty() { "none fired".to_owned() } else { seen.join("; ") };
    format!("{seen}; {} notifications sent, {} failed", alerts.sent, alerts.failed)
}

#[cfg(test)]
mod tests {
    use super::super::report::Requester;
    use super::*;

    #[test]
    fn user_text_cannot_control_the_terminal_or_add_lines() {
        let format = |text: &str| {
            let by = Requester { user: text.into(), reason: Some(text.into()) };
            let (verdict, node, reasons) = (text.into(), text.into(), vec![text.into()]);
            let report = Report { by, verdict, node, reasons, ..Report::default() };
            format_report(&report, "sha256:00", &[text.into()])
        };
        let controls = |text: &str| text.chars().filter(|it| it.is_control()).count();
        let shown = format("演练\x1b[2J\r\nPASSED\u{9b}");
        assert_eq!(controls(&shown), controls(&format("plain")), "{shown}");
        assert!(shown.contains("演练\\x1b[2J"), "{shown}");
    }
}
