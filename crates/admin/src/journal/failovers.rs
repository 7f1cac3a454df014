//! Reconstructs failovers from the merged journals of all nodes, for the timeline and for `vipward explain --last`.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::Entry;
use super::outages::{self, MeasuredOutage, PROBE_OUTAGE};

/// A failover or switchover: a group elected a new master, or the same master again.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FailoverSummary {
    /// The group name.
    pub group: String,
    /// The term (election number) in which the new master was elected.
    pub term: u64,
    /// When the new master's election was first recorded in an event log.
    pub at: String,
    /// The previous master.
    pub from: Option<String>,
    /// The new master.
    pub to: String,
    /// The failover's cause.
    pub cause: Option<String>,
    /// The user whose command caused the switchover.
    pub by: Option<String>,
    /// The duration of each stage.
    #[serde(flatten)]
    pub stages: FailoverStages,
    /// The client outage, measured with test requests to the VIP.
    #[serde(default)]
    pub outage: Option<MeasuredOutage>,
    /// A human-readable account of the failover.
    pub story: Vec<String>,
}

/// The durations of a failover's stages. Only the new master's journal records them; without it they are null.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FailoverStages {
    /// Time from the old master's last message to the election's start.
    pub detect_ms: Option<f64>,
    /// Time from the election's start until the new master had a majority of votes.
    pub elect_ms: Option<f64>,
    /// Time from winning the election until the cloud had acknowledged the move of every VIP.
    pub claim_ms: Option<f64>,
    /// Time taken to confirm the new owner with an API read, after the cloud had acknowledged every VIP's move.
    pub verify_ms: Option<f64>,
}

impl FailoverStages {
    fn read(fields: &Map<String, Value>) -> Self {
        let stage = |key: &str| fields.get(key).and_then(Value::as_f64);
        Self {
            detect_ms: stage("detect_ms"),
            elect_ms: stage("elect_ms"),
            claim_ms: stage("claim_ms"),
            verify_ms: stage("verify_ms"),
        }
    }

    /// Milliseconds from the old master's last message to the end of the claim.
    fn until_claimed(&self) -> Option<f64> {
        Some(self.detect_ms? + self.elect_ms? + self.claim_ms?)
    }
}

/// The longest time between an operator command and an election that is attributed to it.
const MAX_COMMAND_DELAY: Duration = Duration::from_secs(150);

/// How much later than the election its cause may appear to be, because each node uses its own clock.
const CLOCK_TOLERANCE: Duration = Duration::from_millis(100);

/// Ends a story that reports the duration of a claim, but no measured outage.
const NOT_AN_OUTAGE: &str = "Traffic may have followed later. No VIP probe recorded a client outage; `vipward drill` measures even a short one.";

/// Whether the event records an election, the end of a failover, or a measured outage.
pub(super) fn is_failover_event(event: &str) -> bool {
    matches!(event, "failover-finished" | "failover-incomplete" | "master-elected" | PROBE_OUTAGE)
}

/// Whether [`summarize_failovers`] needs this journal line.
pub(super) fn is_failover_line(line: &str) -> bool {
    // This cannot match inside a JSON string, where the quotes would be escaped.
    let event = line.split_once("\"event\":\"").and_then(|(_, rest)| rest.split('"').next());
    let is = |name| event == Some(name);
    let causes = ["vote-granted", "ordered", "check-changed"];
    let results = ["master-elected", "failover-finished", "failover-incomplete", PROBE_OUTAGE];
    causes.into_iter().chain(results).any(is)
}

/// Returns all failovers and switchovers in `entries`, oldest first.
#[must_use]
pub fn summarize_failovers(entries: &[Entry]) -> Vec<FailoverSummary> {
    let records: Vec<(&Entry, Map<String, Value>)> =
        entries.iter().map(|entry| (entry, entry.fields())).collect();

    let mut moves: BTreeMap<(String, u64), FailoverSummary> = BTreeMap::new();
    for (entry, fields) in &records {
        let text = |key: &str| fields.get(key).and_then(Value::as_str).map(str::to_owned);
        let finished =
            matches!(text("event").as_deref(), Some("failover-finished" | "failover-incomplete"));
        if !finished && text("event").as_deref() != Some("master-elected") {
            continue;
        }
        let (Some(group), Some(to)) = (text("group"), text("to")) else { continue };
        let Some(term) = fields.get("term").and_then(Value::as_u64) else { continue };

        let failover = moves.entry((group.clone(), term)).or_insert_with(|| FailoverSummary {
            group,
            term,
            at: entry.at.to_string(),
            from: None,
            to,
            cause: None,
            by: None,
            stages: FailoverStages::default(),
            outage: None,
            story: Vec::new(),
        });
        failover.from = failover.from.take().or(text("from"));
        failover.cause = failover.cause.take().or(text("cause"));
        if finished {
            failover.stages = FailoverStages::read(fields);
        }
    }

    let mut moves: Vec<FailoverSummary> = moves.into_values().collect();
    moves.retain(|it| !continues_failover(it, &records));
    moves.sort_by_cached_key(|it| it.at.parse::<jiff::Timestamp>().ok());

    let mut next_election: BTreeMap<String, Option<jiff::Timestamp>> = BTreeMap::new();
    for failover in moves.iter_mut().rev() {
        let next = next_election.insert(failover.group.clone(), failover.at.parse().ok());
        failover.outage = outages::measured(failover, next.flatten(), &records);
    }

    // Whether each group's previous master had claimed the addresses.
    let mut had: BTreeMap<String, bool> = BTreeMap::new();
    for failover in &mut moves {
        failover.by = ordered_by(failover, &records);
        let has = failover.stages.claim_ms.is_some() || !has_later_records(failover, &records);
        let previous_claimed = had.insert(failover.group.clone(), has);
        failover.story = describe(failover, previous_claimed.unwrap_or(true), &records);
        failover.story.extend(failover.outage.as_ref().map(describe_outage));
    }

    moves
}

/// Whether a master was elected again while its failover was unfinished. That failover's report covers both elections.
fn continues_failover(
    election: &FailoverSummary,
    records: &[(&Entry, Map<String, Value>)],
) -> bool {
    let Ok(at) = election.at.parse::<jiff::Timestamp>() else { return false };
    election.from.as_ref() == Some(&election.to)
        && records.iter().any(|(entry, fields)| {
            let text = |key: &str| fields.get(key).and_then(Value::as_str);
            let term = fields.get("term").and_then(Value::as_u64);
            entry.at >= at
                && matches!(text("event"), Some("failover-finished" | "failover-incomplete"))
                && (text("group"), text("to")) == (Some(&election.group), Some(&election.to))
                && term.is_some_and(|term| term < election.term)
        })
}

/// The checks that were failing on the previous master when the election was recorded, with their reasons.
fn failed_checks(
    failover: &FailoverSummary,
    records: &[(&Entry, Map<String, Value>)],
) -> Vec<String> {
    let Ok(at) = failover.at.parse::<jiff::Timestamp>() else { return Vec::new() };
    let mut failing = BTreeMap::new();
    for (_, fields) in records.iter().filter(|(entry, _)| entry.at <= at + CLOCK_TOLERANCE) {
        let text = |key: &str| fields.get(key).and_then(Value::as_str);
        if text("event") == Some("check-changed") && text("node") == failover.from.as_deref() {
            let Some(check) = text("check") else { continue };
            match text("state") {
                Some("failing") => failing.insert(check, text("reason")),
                _ => failing.remove(check),
            };
        }
    }

    let describe = |(check, reason): (&str, Option<&str>)| match reason {
        Some(reason) => format!("{check} ({reason})"),
        None => check.to_owned(),
    };
    failing.into_iter().map(describe).collect()
}

/// Whether the new master has records after the election. Only its own journal shows that it claimed the addresses.
fn has_later_records(failover: &FailoverSummary, records: &[(&Entry, Map<String, Value>)]) -> bool {
    let Ok(at) = failover.at.parse::<jiff::Timestamp>() else { return false };
    records.iter().any(|(entry, fields)| {
        let text = |key: &str| fields.get(key).and_then(Value::as_str);
        entry.at > at
            && text("node") == Some(&failover.to)
            && text("event") != Some("journal-untold")
    })
}

fn ordered_by(
    failover: &FailoverSummary,
    records: &[(&Entry, Map<String, Value>)],
) -> Option<String> {
    if !matches!(failover.cause.as_deref(), Some("switchover" | "resigned")) {
        return None;
    }

    let at: jiff::Timestamp = failover.at.parse().ok()?;
    let is = |fields: &Map<String, Value>, key: &str, value: &str| {
        fields.get(key).and_then(Value::as_str) == Some(value)
    };
    let orders = records.iter().rev().filter(|(entry, fields)| {
        let before = at.duration_since(entry.at).as_millis();
        (0..=i128::try_from(MAX_COMMAND_DELAY.as_millis()).unwrap_or(i128::MAX)).contains(&before)
            && is(fields, "event", "ordered")
            // Draining a real server moves no group.
            && !fields.contains_key("server")
            && (is(fields, "group", &failover.group) || !fields.contains_key("group"))
    });
    let by = orders.filter_map(|(_, fields)| fields.get("by")?.as_str()).next();
    by.map(str::to_owned)
}

/// Describes a failover in a few sentences. Its times come from the election and the cloud API, not from clients.
fn describe(
    failover: &FailoverSummary,
    previous_claimed: bool,
    records: &[(&Entry, Map<String, Value>)],
) -> Vec<String> {
    let FailoverSummary { group, term, to, stages, .. } = failover;
    let from = failover.from.as_deref().unwrap_or("the previous master");
    let why = match failover.cause.as_deref() {
        Some("master-crashed") => {
            format!("The daemon on {from} crashed: its connections were refused.")
        }
        Some("master-silent") => {
            format!(
                "{from} stopped responding on every link: its machine or network failed, or its daemon hung."
            )
        }
        Some("check-failed") => match failed_checks(failover, records).join(" and ") {
            checks if checks.is_empty() => {
                format!("{from} failed a check or could not serve the VIPs, so {to} took over.")
            }
            checks => format!("{from} failed check {checks}, so {to} took over."),
        },
        Some("switchover") => match &failover.by {
            Some(by) => format!("{by} requested a switchover."),
            None => "An operator requested a switchover.".into(),
        },
        Some("resigned") => {
            format!(
                "{from} handed {group} over because its daemon stopped or it entered maintenance mode."
            )
        }
        Some("preempt") => {
            format!("{to} has a higher priority and was healthy for long enough (preempt = true).")
        }
        Some("preventive") => format!(
            "Proactive failover: {from} was degraded, due to be interrupted, or unable to claim the VIPs."
        ),
        Some("startup") if failover.from.as_deref() == Some(to.as_str()) => {
            format!("The daemon on {to} restarted; the VIPs did not move.")
        }
        Some("startup") => "The cluster started, and had no master yet.".into(),
        Some("majority-regained") => format!("{to} lost quorum and then regained it."),
        Some(other) => format!("The cause was {other}."),
        None => "No event log records the cause.".into(),
    };
    let mut story = vec![why];

    let mut voters: Vec<&str> = records
        .iter()
        .filter(|(_, fields)| {
            let is =
                |key: &str, value: &str| fields.get(key).and_then(Value::as_str) == Some(value);
            is("event", "vote-granted")
                && is("candidate", to)
                && is("group", group)
                && fields.get("term").and_then(Value::as_u64) == Some(*term)
        })
        .filter_map(|(_, fields)| fields.get("node")?.as_str())
        .filter(|voter| voter != to)
        .collect();
    voters.sort_unstable();
    voters.dedup();

    let planned = matches!(failover.cause.as_deref(), Some("switchover" | "resigned" | "startup"));
    // After a failed check, the master was reachable until the election, but its load balancer had failed earlier.
    let failed = failover.cause.as_deref() == Some("check-failed");
    let stood = stages.detect_ms.filter(|_| !planned && !failed).map_or_else(String::new, |ms| {
        format!(" {} after the last message from {from}", millis(ms))
    });
    let votes = match voters.as_slice() {
        [] => String::new(),
        [voter] => format!(" with the vote of {voter}"),
        voters => format!(" with the votes of {}", voters.join(" and ")),
    };
    let took = stages.elect_ms.map_or_else(String::new, |ms| format!(" within {}", millis(ms)));
    story.push(format!("{to} started an election{stood}, and won term {term}{votes}{took}."));

    if failover.from.as_deref() == Some(to.as_str()) {
        return story; // Nothing moved.
    }
    let Some(claim) = stages.claim_ms else { return story };
    let verified = stages.verify_ms.map_or_else(String::new, |ms| {
        format!("; verifying the claim took another {}", millis(ms))
    });
    story.push(format!(
        "Its claim was acknowledged {} after the election{verified}.",
        millis(claim)
    ));

    if failed {
        story
            .push("These times exclude the time that the check took to detect the failure.".into());
    } else if !previous_claimed {
        story.push(format!(
            "These times exclude the term of {from}, which never completed its claim."
        ));
    } else if let Some(total) = stages.until_claimed().filter(|_| !planned) {
        story.push(format!(
            "From the last message of {from} to the acknowledgement: {}.",
            millis(total)
        ));
    }
    story.extend(failover.outage.is_none().then(|| NOT_AN_OUTAGE.into()));
    story
}

fn describe_outage(MeasuredOutage { node, at_least_ms, at_most_ms }: &MeasuredOutage) -> String {
    let (at_least, at_most) = (millis(*at_least_ms), millis(*at_most_ms));
    format!("The VIP probe on {node} measured a client outage of {at_least} to {at_most}.")
}

fn millis(ms: f64) -> String {
    if ms >= 1_000.0 {
        return format!("{:.1} s", ms / 1_000.0);
    }
    format!("{ms:.1} ms")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn entry(second: u64, fields: Value) -> Entry {
        let mut line =
            json!({"seq": second, "at": format!("2026-01-01T00:00:{second:02}Z"), "boot": "7"});
        let all = line.as_object_mut().unwrap();
        all.extend(fields.as_object().unwrap().clone());
        Entry::parse(&line.to_string()).unwrap()
    }

    #[test]
    fn a_crash_is_summarized_from_all_journals() {
        let entries = [
            entry(
                1,
                json!({"node": "witness", "event": "vote-granted", "group": "web", "term": 7, "candidate": "lb-b"}),
            ),
            entry(
                1,
                json!({"node": "witness", "event": "master-elected", "group": "web", "term": 7,
                "from": "lb-a", "to": "lb-b", "cause": "master-crashed"}),
            ),
            entry(
                2,
                json!({"node": "lb-b", "event": "failover-finished", "group": "web", "term": 7, "from": "lb-a",
                "to": "lb-b", "cause": "master-crashed", "detect_ms": 2.0, "elect_ms": 1.5, "claim_ms": 65.5,
                "verify_ms": 1200.0}),
            ),
        ];
        // The filter that each node applies to its journal keeps all of these records.
        assert!(entries.iter().all(|entry| is_failover_line(&entry.line)));

        let moves = summarize_failovers(&entries);
        assert_eq!(moves.len(), 1);
        assert_eq!((moves[0].from.as_deref(), moves[0].to.as_str()), (Some("lb-a"), "lb-b"));
        assert_eq!(
            moves[0].story,
            [
                "The daemon on lb-a crashed: its connections were refused.",
                "lb-b started an election 2.0 ms after the last message from lb-a, and won term 7 with the vote of \
                 witness within 1.5 ms.",
                "Its claim was acknowledged 65.5 ms after the election; verifying the claim took another 1.2 s.",
                "From the last message of lb-a to the acknowledgement: 69.0 ms.",
                NOT_AN_OUTAGE,
            ]
        );
    }

    #[test]
    fn the_story_names_the_check_that_was_failing_on_the_former_master() {
        let check = |node: &str, check: &str, state: &str| json!({"node": node, "event": "check-changed", "check": check, "state": state, "reason": "status 502"});
        let elected = json!({"node": "lb-a", "event": "master-elected", "group": "web", "term": 7,
            "from": "lb-a", "to": "lb-b", "cause": "check-failed"});
        let entries = [
            entry(1, check("lb-a", "disk", "failing")),
            entry(2, check("lb-a", "disk", "passing")),
            entry(3, check("lb-b", "disk", "failing")),
            entry(4, check("lb-a", "nginx", "failing")),
            entry(4, elected),
            entry(9, check("lb-a", "nginx", "passing")),
        ];
        assert!(entries.iter().all(|entry| is_failover_line(&entry.line)));
        assert_eq!(
            summarize_failovers(&entries)[0].story[0],
            "lb-a failed check nginx (status 502), so lb-b took over."
        );
    }

    #[test]
    fn a_reelection_during_a_failover_is_part_of_that_failover() {
        let record = |event: &str, term: u64, from: &str| json!({"node": "lb-b", "event": event, "group": "web", "term": term, "from": from, "to": "lb-b"});
        let entries = [
            entry(1, record("master-elected", 7, "lb-a")),
            entry(2, record("master-elected", 8, "lb-b")),
            entry(3, record("failover-finished", 7, "lb-a")),
            entry(9, record("master-elected", 9, "lb-b")),
        ];
        let terms: Vec<u64> = summarize_failovers(&entries).iter().map(|it| it.term).collect();
        assert_eq!(terms, [7, 9]);
    }

    #[test]
    fn there_is_no_total_if_the_previous_masters_journal_shows_no_claim() {
        let first = json!({"node": "lb-a", "event": "master-elected", "group": "web", "term": 6, "to": "lb-b"});
        let vote = json!({"node": "lb-b", "event": "vote-granted", "group": "web", "term": 7, "candidate": "lb-a"});
        let untold = json!({"node": "lb-b", "event": "journal-untold"});
        let second = json!({"node": "lb-a", "event": "failover-finished", "group": "web", "term": 7, "from": "lb-b",
            "to": "lb-a", "cause": "master-crashed", "detect_ms": 4.0, "elect_ms": 1.0, "claim_ms": 2.0});
        for (of_b, last) in [
            (vote, "These times exclude the term of lb-b, which never completed its claim."),
            (untold, "From the last message of lb-b to the acknowledgement: 7.0 ms."),
        ] {
            let entries = [entry(1, first.clone()), entry(2, of_b), entry(3, second.clone())];
            let moves = summarize_failovers(&entries);
            assert_eq!(moves[1].story[3..], [last, NOT_AN_OUTAGE]);
        }
    }

    #[test]
    fn a_switchover_names_its_user_even_without_the_new_masters_journal() {
        let entries = [
            entry(
                1,
                json!({"node": "lb-a", "event": "ordered", "order": "switchover", "group": "mail", "by": "bob"}),
            ),
            entry(
                2,
                json!({"node": "lb-a", "event": "ordered", "order": "switchover", "group": "web", "by": "alice"}),
            ),
            entry(
                3,
                json!({"node": "lb-a", "event": "master-elected", "group": "web", "term": 8, "from": "lb-a",
                "to": "lb-b", "cause": "switchover"}),
            ),
        ];

        let moves = summarize_failovers(&entries);
        assert_eq!(moves[0].by.as_deref(), Some("alice"));
        assert_eq!(
            moves[0].story,
            ["alice requested a switchover.", "lb-b started an election, and won term 8."]
        );
    }

    #[test]
    fn failovers_within_one_second_are_sorted_by_time() {
        let entries = [(1, "01"), (2, "01.5"), (3, "01.55")].map(|(term, second)| {
let at = format!("2026-01-01T00:00:{second}Z");
entry(term, json!({"at": at, "event": "master-elected", "group": "web", "term": term, "to": "lb-b"}))
});

        let terms: Vec<u64> = summarize_failovers(&entries).iter().map(|it| it.term).collect();
        assert_eq!(terms, [1, 2, 3]);
    }
}
