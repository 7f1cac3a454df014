//! Extracts the baseline, the failovers and the timeline of a drill from the journals of all nodes.

use std::collections::BTreeMap;

use serde_json::Value;
use vipward_core::{DrillKind, DrillVerdict};

use super::report::{GroupMove, TimelineEvent};

/// Each line of a journal.
pub(super) fn parse(text: &str) -> impl Iterator<Item = Value> {
    text.lines().filter_map(|line| serde_json::from_str(line).ok())
}

/// Whether a drill of that kind was made, whoever suffered it.
pub(super) fn was_made(text: &str, kind: DrillKind) -> bool {
    parse(text).any(|record| {
        (record["event"].as_str(), record["fault"].as_str())
            == (Some("drill-finished"), Some(kind.as_str()))
            && record["verdict"] != DrillVerdict::Refused.as_str()
    })
}

/// Whether all was well before the fault.
pub(super) fn steady(record: &Value) -> Result<String, String> {
    let count = |key: &str| record["requests"][key].as_u64().unwrap_or_default();
    match (count("due"), count("lost")) {
        (0, _) => Err("no request was made: is drills.probe reached from there?".to_owned()),
        (due, 0) => Ok(format!("0 of {due} requests lost")),
        (due, lost) => Err(format!(
            "{lost} of {due} requests were lost before the fault: is drills.probe reached from there?"
        )),
    }
}

/// Who led after whom.
pub(super) fn moves(records: &[Value], node: &str) -> Vec<GroupMove> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut masters: BTreeMap<String, String> = BTreeMap::new();
    let mut moves = Vec::new();
    let elected = records.iter().filter(|it| it["event"] == "role-changed" && it["to"] == "master");
    for record in elected {
        let (group, to) = (text(&record["group"]), text(&record["node"]));
        let from = masters.insert(group.clone(), to.clone()).unwrap_or_else(|| node.to_owned());
        if from == to {
            continue; // It came back to a mastership that it had given up.
        }
        let finished = records.iter().find(|it| {
            it["event"] == "failover-finished"
                && it["group"] == record["group"]
                && it["term"] == record["term"]
        });
        let stages = ["detect", "elect", "claim", "verify"].into_iter();
        let stages = stages.filter_map(|stage| {
            Some((stage.to_owned(), finished?[format!("{stage}_ms")].as_f64()?))
        });
        moves.push(GroupMove {
            group,
            from,
            to,
            cause: text(&record["cause"]),
            stages: stages.collect(),
        });
    }
    moves
}

/// What is worth a line of the report.
pub(super) fn happened(record: &Value) -> Option<TimelineEvent> {
    let text = |key: &str| record[key].as_str().unwrap_or_default().to_owned();
    let event = text("event");
    let worth = matches!(
        event.as_str(),
        "role-changed"
            | "alarm-raised"
            | "alarm-cleared"
            | "failover-finished"
            | "peer-down"
            | "peer-up"
            | "check-changed"
    );
    let detail = [
        text("group"),
        text("peer"),
        text("name"),
        text("check"),
        text("to"),
        text("state"),
        text("cause"),
    ];
    let detail: Vec<String> = detail.into_iter().filter(|it| !it.is_empty()).collect();
    (worth || event.starts_with("drill-")).then(|| TimelineEvent {
        at: text("at"),
        node: text("node"),
        event,
        detail: detail.join(" "),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_refused_drill_was_not_made() {
        let line = |verdict: &str| {
            json!({"event": "drill-finished", "fault": "crash", "verdict": verdict}).to_string()
        };
        assert!(!was_made(&line("refused"), DrillKind::Crash));
        let both = line("refused") + "\n" + &line("failed") + "\n";
        assert!(was_made(&both, DrillKind::Crash) && !was_made(&both, DrillKind::Api));
    }

    #[test]
    fn who_takes_its_own_place_again_has_not_moved() {
        let elected = |node: &str, term: u64, cause: &str| json!({"event": "role-changed", "to": "master", "node": node, "group": "web", "term": term, "cause": cause});
        let finished = json!({"event": "failover-finished", "group": "web", "term": 7, "detect_ms": 2.1, "claim_ms": 180.0});
        let records =
            [elected("lb-a", 6, "master-silent"), elected("lb-b", 7, "master-crashed"), finished];
        let moves = moves(&records, "lb-a");
        let [moved] = moves.as_slice() else { panic!("{moves:?}") };
        assert_eq!((&*moved.from, &*moved.to, &*moved.cause), ("lb-a", "lb-b", "master-crashed"));
        assert_eq!(moved.stages.len(), 2);
    }
}
