//! The drill report: its JSON document, which is archived, and its text form.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use anstyle::{AnsiColor, Style};
use serde::{Deserialize, Serialize};

use super::alerts::Alerts;
use super::probe::ProbeResults;

const STRONG: Style = Style::new().bold();
const FAINT: Style = Style::new().dimmed();

/// The report of one drill.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Report {
    /// The version of the report format.
    pub schema: u32,
    /// The ID of the drill, such as `20261215-100312-crash`.
    pub id: String,
    /// The name of the cluster.
    pub cluster: String,
    /// The fault that was injected.
    pub fault: String,
    /// The target node, on which the fault was injected.
    pub node: String,
    /// The groups in the drill of which the target node was master.
    pub groups: Vec<String>,
    /// The result: `passed`, `failed`, `refused` or `inconclusive`.
    pub verdict: String,
    /// The reasons for the verdict, one sentence each.
    pub reasons: Vec<String>,
    /// The user who requested the drill, and the reason.
    pub by: Requester,
    /// The time at which the drill was requested.
    pub started: String,
    /// The time at which the drill ended.
    pub ended: String,
    /// The version of vipward on the target node.
    pub version: String,
    /// The digest of the target node's configuration.
    pub digest: String,
    /// The longest client outage that is allowed, in milliseconds.
    pub max_outage_ms: u64,
    /// The duration of the fault in milliseconds; null for a switchover or a crash.
    pub for_ms: Option<u64>,
    /// The reason why the fault ended early, if it did: `stopped`, `rules-gone` or `outage`.
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub ended_early: Option<EarlyEnd>,
    /// Errors that occurred while the fault was injected, one sentence each.
    pub problems: Vec<String>,
    /// The expected effects of the fault.
    pub expected: Expected,
    /// The checks that ran before the fault.
    pub preconditions: Vec<Condition>,
    /// The client outage; null if it was not measured.
    pub measured: Option<Observation>,
    /// The number of established connections on the load balancer's ports at the time of the fault. A failover breaks
    /// them.
    pub connections: Option<usize>,
    /// The failovers and switchovers during the drill, in order.
    pub moves: Vec<GroupMove>,
    /// The alerts that Alertmanager reported; null if no Alertmanager is configured.
    pub alerts: Option<Alerts>,
    /// The relevant journal events of all nodes, in order.
    pub timeline: Vec<TimelineEvent>,
    /// The state of the target node after the drill.
    pub after: FinalState,
    /// The ID of the previous report on this node.
    pub previous_id: Option<String>,
    /// The hash of the previous report on this node.
    pub previous: Option<String>,
    /// The longest outage in each recent passed drill of the same fault, in milliseconds, newest last.
    pub trend: Vec<u64>,
}

/// The reason why a fault ended early.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum EarlyEnd {
    /// An operator stopped the drill.
    Stopped,
    /// The drill's firewall rules were removed.
    RulesGone,
    /// The client outage exceeded `drills.abort_after`.
    Outage,
}

/// The user who requested a drill, and the reason.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Requester {
    /// The login name of the user who requested the drill.
    pub user: String,
    /// The reason that the user gave for the drill.
    pub reason: Option<String>,
}

/// The expected effects of a fault.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Expected {
    /// The number of groups that are expected to move.
    pub moves: usize,
    /// The expected cause of the moves; null if none are expected.
    pub cause: Option<String>,
    /// The alerts that are expected to fire.
    pub alerts: Vec<String>,
}

/// The result of checking one precondition of a drill.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Condition {
    /// The name of the precondition, or of the voter that was asked.
    pub name: String,
    /// Whether the precondition was met.
    pub ok: bool,
    /// The finding of the check.
    pub detail: String,
}

/// The client outage, and where it was measured.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Observation {
    /// The node that measured the outage, or `another machine`.
    pub by: String,
    /// The results of probing the service.
    #[serde(flatten)]
    pub measured: ProbeResults,
}

/// A failover or switchover during a drill.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GroupMove {
    /// The group that moved.
    pub group: String,
    /// The previous master.
    pub from: String,
    /// The new master.
    pub to: String,
    /// The cause of the move, as recorded in the journal.
    pub cause: String,
    /// The duration of each stage of the failover, in milliseconds. Stages that were not recorded are absent.
    pub stages: BTreeMap<String, f64>,
}

/// One event in the timeline of a drill.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TimelineEvent {
    /// The time of the event, by the clock of the node that recorded it.
    pub at: String,
    /// The node that recorded the event.
    pub node: String,
    /// The name of the journal event.
    pub event: String,
    /// The main fields of the event, such as its group, peer and cause, separated by spaces.
    pub detail: String,
}

/// The state of the target node after a drill.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FinalState {
    /// Whether the fault was removed completely.
    pub reverted: bool,
    /// The time from the end of the fault until the node recovered, in milliseconds; null if it did not recover.
    pub ready_after_ms: Option<u64>,
    /// The alarms that were still active on the node.
    pub alarms: Vec<String>,
}

/// Formats a report and its hash as text with terminal colours.
#[must_use]
pub fn format_report(report: &Report, hash: &str) -> String {
    let mut text = String::new();
    // Writing to a string cannot fail.
    let _ = write(&mut text, report, hash);
    text
}

fn write(text: &mut String, report: &Report, hash: &str) -> std::fmt::Result {
    let style = match report.verdict.as_str() {
        "passed" => AnsiColor::Green.on_default().bold(),
        "failed" => AnsiColor::Red.on_default().bold(),
        _ => AnsiColor::Yellow.on_default().bold(),
    };
    let for_what =
        report.by.reason.as_ref().map_or_else(String::new, |reason| format!(" ({reason})"));
    writeln!(
        text,
        "{style}{}{style:#}  {STRONG}{} of {}{STRONG:#}, {}, {}, by {}{for_what}",
        report.verdict.to_uppercase(),
        report.fault,
        report.node,
        report.cluster,
        report.started,
        report.by.user
    )?;
    let mut row = |name: &str, what: String| writeln!(text, "  {FAINT}{name:<10}{FAINT:#} {what}");
    for reason in &report.reasons {
        row("because", reason.clone())?;
    }
    if report.verdict == "refused" {
        return row("record", record(report, hash));
    }
    row("expected", expected(&report.expected))?;
    match &report.measured {
        Some(Observation { by, measured }) => {
            let ProbeResults { due, lost, at_least_ms, at_most_ms, late, .. } = measured;
            let outage = match lost {
                0 => format!("none seen: shorter than {at_most_ms} ms"),
                _ => format!("{at_least_ms} to {at_most_ms} ms"),
            };
            let late = if *late > 0 { format!(", {late} sent late") } else { String::new() };
            let target = report.max_outage_ms;
            row(
                "outage",
                format!(
                    "{outage}; {lost} of {due} requests lost{late} (probed by {by} every 50 ms); at most {target} ms were allowed"
                ),
            )?;
        }
        None => row("outage", "nobody measured it".to_owned())?,
    }
    if let Some(connections) = report.connections.filter(|_| !report.moves.is_empty()) {
        row("clients", format!("open connections that were cut: {connections}"))?;
    }
    for GroupMove { group, from, to, cause, stages } in &report.moves {
        let order = ["detect", "elect", "claim", "verify"].into_iter();
        let stages =
            order.filter_map(|stage| Some(format!("{stage} {:.0} ms", stages.get(stage)?)));
        let stages: Vec<String> = stages.collect();
        row("switch", format!("{group}: {from} to {to}, {cause}: {}", stages.join(", ")))?;
    }
    if let Some(alerts) = &report.alerts {
        row("alerts", format_alerts(alerts))?;
    }
    let FinalState { reverted, ready_after_ms, alarms } = &report.after;
    let ready = match ready_after_ms {
        Some(ms) => format!(
            "{} well again after {:.1} s",
            report.node,
            std::time::Duration::from_millis(*ms).as_secs_f64()
        ),
        None => format!("{} was not well again", report.node),
    };
    let left =
        if *reverted { "nothing left behind" } else { "RULES ARE LEFT: `vipward drill revert`" };
    let alarms = if alarms.is_empty() {
        "no alarm".to_owned()
    } else {
        format!("alarms: {}", alarms.join(", "))
    };
    row("afterwards", format!("{ready}; {alarms}; {left}"))?;
    if !report.trend.is_empty() {
        let before: Vec<String> = report.trend.iter().map(ToString::to_string).collect();
        row("before", format!("the last times it took at most {} ms", before.join(", ")))?;
    }
    row("record", record(report, hash))
}

fn record(report: &Report, hash: &str) -> String {
    format!("{}, {hash}", report.id)
}

fn expected(expected: &Expected) -> String {
    let moves = match (expected.moves, &expected.cause) {
        (0, _) => "nothing moves".to_owned(),
        (moves, Some(cause)) => {
            format!("{moves} move{}, {cause}", if moves == 1 { "" } else { "s" })
        }
        (moves, None) => format!("{moves} moves"),
    };
    match expected.alerts.is_empty() {
        true => moves,
        false => format!("{moves}; alerts: {}", expected.alerts.join(", ")),
    }
}

fn format_alerts(alerts: &Alerts) -> String {
    if let Some(problem) = &alerts.problem {
        return format!("not known: {problem}");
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
    format!("{seen}; {} notifications sent, {} failed so far", alerts.sent, alerts.failed)
}
