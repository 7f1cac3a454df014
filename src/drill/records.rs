//! Extracts the baseline, the failovers, the alarms and the timeline of a drill from the journals of all nodes.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize as _;
use serde_json::Value;
use vipward_admin::api::StatusDocument;
use vipward_core::{DrillKind, DrillVerdict, Severity};

use super::alerts::Alerts;
use super::measurement::GroupResults;
use super::probe::ProbeResults;
use super::report::{GroupMove, NodeAlarm, STAGES, TimelineEvent};

fn parse(journal: &str) -> impl Iterator<Item = Value> {
    journal.lines().filter_map(|line| serde_json::from_str(line).ok())
}

fn text(record: &Value, key: &str) -> String {
    record[key].as_str().unwrap_or_default().to_owned()
}

/// Whether `journal` records a running or finished drill of this kind on any node, other than a refused one.
pub(super) fn has_drill(journal: &str, kind: DrillKind) -> bool {
    let mut is_refused: BTreeMap<String, bool> = BTreeMap::new();
    for record in parse(journal).filter(|record| record["fault"] == kind.as_str()) {
        *is_refused.entry(text(&record, "drill")).or_default() |=
            record["verdict"] == DrillVerdict::Refused.as_str();
    }
    is_refused.values().any(|is_refused| !is_refused)
}

/// Whether the last move of each group is verified.
pub(super) fn all_verified(moves: &[GroupMove]) -> bool {
    let last: BTreeMap<_, _> = moves.iter().map(|it| (&it.group, it.verified)).collect();
    last.values().all(|verified| *verified == Some(true))
}

/// The journal records of all nodes since one drill started, in time order.
pub(super) struct DrillLog(Vec<Value>);

impl DrillLog {
    /// Selects each node's records from its `drill-started` on. Their `drill` field is not enough: a daemon that the
    /// drill killed does not set it after its restart.
    pub(super) fn parse(journal: &str, id: &str) -> Self {
        let mut started = BTreeSet::new();
        let belongs = |record: &Value| {
            if record["event"] == "drill-started" && record["drill"] == id {
                started.insert(text(record, "node"));
            }
            started.contains(&text(record, "node"))
                && (record["drill"] == id || record["drill"].is_null())
        };
        Self(parse(journal).filter(belongs).collect())
    }

    fn events<'a>(&'a self, event: &'a str) -> impl Iterator<Item = &'a Value> {
        self.0.iter().filter(move |record| record["event"] == event)
    }

    /// The first record of `event`.
    pub(super) fn find(&self, event: &str) -> Option<&Value> {
        self.0.iter().find(|record| record["event"] == event)
    }

    /// The probe results in the observer's record of `event`. If it names no groups, they are those of `unnamed`.
    pub(super) fn requests<'a>(
        &self,
        event: &str,
        unnamed: impl Iterator<Item = &'a String>,
    ) -> Option<GroupResults> {
        let record = self.find(event)?;
        if let Some(groups) = record.get("groups") {
            return GroupResults::deserialize(groups).ok();
        }

        // Only for 0.6.0 peers: their record has the results of a single URL.
        let results = ProbeResults::deserialize(&record["requests"]).ok()?;
        Some(unnamed.map(|group| (group.clone(), results.clone())).collect())
    }

    /// The alerts that the observer has seen.
    pub(super) fn alerts(&self) -> Alerts {
        let record = self.find("drill-measured");
        record.and_then(|it| Alerts::deserialize(&it["alerts"]).ok()).unwrap_or_default()
    }

    /// The nodes whose journals are unavailable, have a gap, or lack `event`.
    pub(super) fn nodes_without(&self, event: &str, status: &StatusDocument) -> Vec<String> {
        let has = |node: &str, event| self.events(event).any(|record| record["node"] == node);
        let nodes = std::iter::once(&status.node).chain(status.peers.iter().map(|it| &it.name));
        nodes.filter(|node| !has(node, event) || has(node, "journal-gap")).cloned().collect()
    }

    /// The changes of master. `before` is the status from before the fault.
    pub(super) fn moves(&self, before: &StatusDocument) -> Vec<GroupMove> {
        let groups = before.groups.iter();
        self.moves_from(
            groups.filter_map(|it| Some((it.name.clone(), it.master.clone()?))).collect(),
        )
    }

    fn moves_from(&self, mut masters: BTreeMap<String, String>) -> Vec<GroupMove> {
        let mut moves = Vec::new();
        for record in self.events("role-changed").filter(|it| it["to"] == "master") {
            let (group, to) = (text(record, "group"), text(record, "node"));
            let from = masters.insert(group.clone(), to.clone()).unwrap_or_default();
            if from == to {
                continue; // The same node was elected again.
            }

            // The new master writes this record after it has read back the ownership of every VIP.
            let finished = self.events("failover-finished").find(|it| {
                (&it["group"], &it["node"]) == (&record["group"], &record["node"])
                    && it["term"].as_u64() >= record["term"].as_u64()
            });
            let stages = STAGES.into_iter().filter_map(|stage| {
                Some((stage.to_owned(), finished?[format!("{stage}_ms")].as_f64()?))
            });

            let (cause, verified) = (text(record, "cause"), Some(finished.is_some()));
            moves.push(GroupMove { group, from, to, cause, verified, stages: stages.collect() });
        }
        moves
    }

    /// The alarms that are still active on any node. A drill starts only if there are none.
    pub(super) fn active_alarms(&self) -> Vec<NodeAlarm> {
        let mut active = BTreeSet::new();
        for record in &self.0 {
            let key = || (alarm(record), ["group", "peer", "address"].map(|it| text(record, it)));
            match record["event"].as_str() {
                Some("alarm-raised") if needs_action(record) => _ = active.insert(key()),
                Some("alarm-raised" | "alarm-cleared") => _ = active.remove(&key()),
                Some("started") => active.retain(|(alarm, _)| record["node"] != alarm.node),
                _ => {}
            }
        }

        let alarms: BTreeSet<NodeAlarm> = active.into_iter().map(|(alarm, _)| alarm).collect();
        alarms.into_iter().collect()
    }

    /// The events that the report lists.
    pub(super) fn timeline(&self) -> Vec<TimelineEvent> {
        self.0.iter().filter_map(timeline_event).collect()
    }
}

fn alarm(record: &Value) -> NodeAlarm {
    NodeAlarm { node: text(record, "node"), name: text(record, "name") }
}

fn needs_action(alarm: &Value) -> bool {
    alarm["severity"] != Severity::Note.as_str()
}

fn timeline_event(record: &Value) -> Option<TimelineEvent> {
    let event = text(record, "event");
    let is_relevant = matches!(
        event.as_str(),
        "role-changed"
            | "alarm-raised"
            | "alarm-cleared"
            | "failover-finished"
            | "peer-down"
            | "peer-up"
            | "check-changed"
    );

    let keys = ["group", "peer", "name", "check", "to", "state", "cause"];
    let detail: Vec<&str> = keys.iter().filter_map(|key| record[key].as_str()).collect();
    (is_relevant || event.starts_with("drill-")).then(|| TimelineEvent {
        at: text(record, "at"),
        node: text(record, "node"),
        event,
        detail: detail.join(" "),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn started(node: &str) -> Value {
        json!({"event": "drill-started", "node": node, "drill": "x"})
    }

    fn log(records: &[Value]) -> DrillLog {
        let lines: Vec<String> = records.iter().map(Value::to_string).collect();
        DrillLog::parse(&lines.join("\n"), "x")
    }

    #[test]
    fn a_running_drill_counts_unless_it_is_refused_later() {
        let started = json!({"event": "drill-started", "drill": "x", "fault": "crash"});
        let refused = json!({"event": "drill-finished", "drill": "x", "fault": "crash", "verdict": "refused"});
        assert!(has_drill(&started.to_string(), DrillKind::Crash));
        assert!(!has_drill(&format!("{started}\n{refused}"), DrillKind::Crash));
    }

    #[test]
    fn a_refused_drill_does_not_count_as_run() {
        let line = |verdict: &str| {
            json!({"event": "drill-finished", "drill": verdict, "fault": "crash", "verdict": verdict}).to_string()
        };
        assert!(!has_drill(&line("refused"), DrillKind::Crash));
        let both = line("refused") + "\n" + &line("failed") + "\n";
        assert!(has_drill(&both, DrillKind::Crash) && !has_drill(&both, DrillKind::Api));
    }

    #[test]
    fn an_election_is_a_verified_move_only_with_a_new_master_that_finished_its_failover() {
        let elected = |node: &str, term: u64| json!({"event": "role-changed", "to": "master", "node": node, "group": "web", "term": term});
        let finished = |term: u64| json!({"event": "failover-finished", "node": "b", "group": "web", "term": term, "claim_ms": 180.0});
        for (term, verified) in [(5, false), (7, true)] {
            let records =
                [started("a"), started("b"), elected("a", 6), elected("b", 7), finished(term)];
            let moves = log(&records).moves_from([("web".into(), "a".into())].into());
            let [moved] = moves.as_slice() else { panic!("{moves:?}") };
            assert_eq!((&*moved.from, &*moved.to, moved.verified), ("a", "b", Some(verified)));
            assert_eq!((all_verified(&moves), moved.stages.len()), (verified, verified.into()));
        }
    }

    #[test]
    fn results_that_name_no_group_count_only_for_the_given_groups() {
        let (results, web) = (ProbeResults { due: 7, ..ProbeResults::default() }, "web".to_owned());
        let groups = |mut record: Value| {
            (record["event"], record["node"]) = ("drill-measured".into(), "w".into());
            let found = log(&[started("w"), record]).requests("drill-measured", [&web].into_iter());
            found.unwrap().into_iter().map(|(group, it)| (group, it.due)).collect::<Vec<_>>()
        };
        assert_eq!(groups(json!({"requests": results})), [("web".to_owned(), 7)]);
        let named = json!({"requests": results, "groups": {"mail": results}});
        assert_eq!(groups(named), [("mail".to_owned(), 7)]);
    }

    #[test]
    fn alarms_of_every_node_count_including_those_of_a_restarted_daemon() {
        let raised =
            |node: &str, name: &str| json!({"event": "alarm-raised", "node": node, "name": name});
        let log = log(&[
            raised("b", "before-the-drill"),
            started("a"),
            started("b"),
            raised("a", "redundancy-lost"),
            json!({"event": "started", "node": "a"}),
            raised("a", "quarantined"),
            raised("b", "no-standby"),
            raised("b", "claim-failing"),
            json!({"event": "alarm-cleared", "node": "b", "name": "claim-failing"}),
            json!({"event": "alarm-raised", "node": "b", "name": "clock", "severity": "note"}),
        ]);

        let names = |alarms: Vec<NodeAlarm>| -> Vec<String> {
            alarms.iter().map(|it| format!("{}/{}", it.node, it.name)).collect()
        };
        assert_eq!(names(log.active_alarms()), ["a/quarantined", "b/no-standby"]);
    }
}
