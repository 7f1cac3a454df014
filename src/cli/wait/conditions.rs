//! The conditions that `vipward wait` requires of a node's status.
//!
//! Configuration drift is not among them: files differ until the last node of a rolling change, and a drifted node can
//! still take over.

use std::time::Duration;

use serde::Serialize;
use vipward_admin::api::{CheckDocument, GroupDocument, StatusDocument, SuccessorDocument};

/// A requirement for continuing with the next node. The names are a stable interface.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Condition {
    /// The daemon responds.
    Daemon,
    /// The last reload was not refused.
    Reload,
    /// The load balancer has loaded every changed file that requires a reload.
    Loaded,
    /// This node's voting delay is over.
    VotingDelay,
    /// All voters are available, and the membership is not changing.
    Quorum,
    /// This node is ready, and can take over each of its groups of which it is not master.
    Eligible,
    /// Every fatal or comparative check has passed in a run that began after the command did, and the standby passes its
    /// weighted checks if the master does.
    Checks,
    /// The probe's request passes on this node's load balancer.
    Site,
    /// Every group has a master that serves it.
    Master,
    /// No node reports a failing probe or failing claims.
    Traffic,
    /// Every group that has standbys has one that can take over.
    Standby,
    /// No drill is running.
    Drill,
}

/// A condition that does not hold, and the reason.
#[derive(Debug, Serialize)]
pub(super) struct Unmet {
    pub(super) condition: Condition,
    pub(super) message: String,
}

pub(super) const ALLOW_ERRORS_HINT: &str = "if that is intended, use --allow-errors";

/// Returns the conditions that do not hold. It is safe to continue if there are none. `waited` is the time from the
/// start of the command to the request for `status`. `allow_errors` waives the conditions that test the site.
pub(super) fn unmet(status: &StatusDocument, waited: Duration, allow_errors: bool) -> Vec<Unmet> {
    let node = &status.node;
    let voting_delay = (status.muted_ms > 0)
        .then(|| format!("{node} has restarted and does not vote for {} ms", status.muted_ms));
    let drill = status.drill.as_ref().map(|drill| format!("a drill is running on {}", drill.node));

    let mut reasons = vec![
        (Condition::Reload, alarm(status, "reload-refused")),
        (Condition::VotingDelay, voting_delay),
        (Condition::Quorum, missing_votes(status)),
        (Condition::Eligible, not_ready(status)),
        (Condition::Drill, drill),
        (Condition::Traffic, alarm_on_any_node(status, "claim-failing")),
        (
            Condition::Traffic,
            alarm_on_any_node(status, "vip-unreachable").filter(|_| !allow_errors),
        ),
    ];

    let required =
        status.checks.iter().filter(|check| check.fatal || check.comparative && !allow_errors);
    reasons.extend(required.map(|check| (Condition::Checks, unproven(node, check, waited))));
    for group in &status.groups {
        reasons.push((Condition::Traffic, failing_probe(node, group).filter(|_| !allow_errors)));
        reasons.push((Condition::Master, not_served(group, allow_errors)));
        reasons.push(no_takeover(node, group));
        reasons.push((Condition::Checks, weaker_standby(status, group)));
        reasons.push((Condition::Standby, defective_standby(group).filter(|_| !allow_errors)));
    }

    let reasons = reasons.into_iter();
    reasons
        .filter_map(|(condition, message)| Some(Unmet { condition, message: message? }))
        .collect()
}

pub(super) fn alarm(status: &StatusDocument, name: &str) -> Option<String> {
    status.alarms.iter().find(|alarm| alarm.name == name).map(|alarm| alarm.message.clone())
}

/// Checks the peers before the alarms, which are delayed after a start.
fn missing_votes(status: &StatusDocument) -> Option<String> {
    let unreachable = status.peers.iter().filter(|peer| !peer.links.iter().any(|link| link.up));
    let unreachable: Vec<&str> = unreachable.map(|peer| peer.name.as_str()).collect();
    if !unreachable.is_empty() {
        return Some(format!("{} cannot reach {}", status.node, unreachable.join(", ")));
    }

    if status.groups.iter().any(|group| !group.quorum) {
        return Some(format!("{} has no quorum", status.node));
    }
    alarm(status, "redundancy-lost").or_else(|| alarm(status, "voters-changing"))
}

fn not_ready(status: &StatusDocument) -> Option<String> {
    let StatusDocument { node, standing, .. } = status;
    if standing != "ready" {
        let reason = status.standing_reason.as_deref().unwrap_or("see `sudo vipward status`");
        return Some(format!("the state of {node} is {standing}: {reason}"));
    }

    // Until the first results arrive, the status cannot show that they fail.
    if status.preflight.checked_ms_ago.is_none() {
        return Some(format!("{node} has not finished its first preflight"));
    }
    let check =
        status.checks.iter().find(|check| check.state == "unknown" && !check.comparative)?;
    Some(format!("check {} on {node} has no result yet", check.name))
}

/// A check's state changes only after several runs, and a run from before the command may have tested the old
/// configuration.
fn unproven(node: &str, check: &CheckDocument, waited: Duration) -> Option<String> {
    let is_fresh = check.passed_ms_ago.is_some_and(|age| Duration::from_millis(age) < waited);
    let name = &check.name;
    (!is_fresh).then(|| match &check.reason {
        Some(reason) if check.comparative => {
            format!("check {name} on {node} failed: {reason}; {ALLOW_ERRORS_HINT}")
        }
        Some(reason) => format!("check {name} on {node} failed: {reason}"),
        None => format!("check {name} on {node} has not run since this command started"),
    })
}

fn alarm_on_any_node(status: &StatusDocument, name: &str) -> Option<String> {
    alarm(status, name).or_else(|| {
        let peer =
            status.peers.iter().find(|peer| peer.alarms.iter().any(|alarm| alarm.name == name))?;
        Some(format!("{} has the alarm {name}; run `sudo vipward status` there", peer.name))
    })
}

fn failing_probe(node: &str, group: &GroupDocument) -> Option<String> {
    let probe = group.probe.as_ref().filter(|probe| probe.state == "failing")?;
    let reason = probe.reason.as_deref().unwrap_or_default();
    Some(format!("the probe of group {} from {node} fails: {reason}", group.name))
}

fn not_served(group: &GroupDocument, allow_errors: bool) -> Option<String> {
    let name = &group.name;
    if let Some(held) = &group.held {
        return Some(format!("group {name}: its master {} is restarting", held.node));
    }
    if group.master.is_none() {
        return Some(format!("group {name} has no master"));
    }

    // A daemon of an earlier release does not report `served_by`.
    let verdict =
        group.verdict.as_ref().filter(|verdict| !(allow_errors && verdict.only_probe_fails))?;
    let is_served = matches!(verdict.level.as_str(), "ok" | "at-risk")
        && (verdict.served_by.is_none() || verdict.served_by == group.master);
    (!is_served).then(|| format!("group {name}: {}", verdict.sentence))
}

/// A standby that fails a weighted check can be elected, but may be unable to serve. The group is not at risk if the
/// check only reports, if it also fails on the master, or if a different standby passes it.
fn weaker_standby(status: &StatusDocument, group: &GroupDocument) -> Option<String> {
    let is_weakened = |node: &str| match node == status.node {
        true => group.effective_priority < group.priority,
        false => status.peers.iter().any(|peer| peer.name == node && peer.weakened),
    };

    let verdict = group.verdict.as_ref().filter(|it| it.level == "at-risk")?;
    let standby = verdict.able.iter().find(|it| it.able && is_weakened(&it.node))?;
    Some(format!("a weighted check is not passing on {}", standby.node))
}

/// A planned move requires a standby that would serve as well as the master.
fn defective_standby(group: &GroupDocument) -> Option<String> {
    let standbys = group.verdict.as_ref()?.able.iter().filter(|standby| standby.able);
    let defects: Option<Vec<String>> = standbys
        .map(|standby| Some(format!("{} {}", standby.node, standby.defect.as_ref()?)))
        .collect();
    defects?.into_iter().next()
}

/// A standby must itself be able to take over. On any other node, one such standby is enough.
fn no_takeover(node: &str, group: &GroupDocument) -> (Condition, Option<String>) {
    let standbys = group.verdict.as_ref().map(|it| it.able.as_slice()).unwrap_or_default();
    let (condition, standby) = match standbys.iter().find(|it| it.node == node) {
        Some(own) => (Condition::Eligible, Some(own)),
        None => (Condition::Standby, standbys.iter().find(|it| it.able).or(standbys.first())),
    };

    let describe = |SuccessorDocument { node, why, remedy, .. }: &SuccessorDocument| {
        let why = why.as_deref().unwrap_or("is not eligible");
        let remedy = remedy.as_deref().unwrap_or("see `sudo vipward status`");
        format!("{node} cannot take over group {}, because it {why}; {remedy}", group.name)
    };
    (condition, standby.filter(|it| !it.able).map(describe))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::cli::status::fixture::document;

    /// Returns the unmet conditions of the healthy standby `lb-b`, after replacing values in its status.
    fn unmet_with(changes: &[(&str, Value)]) -> Vec<Condition> {
        unmet_allowing(false, changes)
    }

    fn unmet_allowing(errors: bool, changes: &[(&str, Value)]) -> Vec<Condition> {
        let peer =
            |name: &str| json!({"name": name, "role": "-", "alarms": [], "links": [{"up": true}]});
        let mut status = json!({
            "node": "lb-b", "standing": "ready", "muted_ms": 0, "alarms": [], "drill": null,
            "preflight": {"checked_ms_ago": 1}, "reference": {"consistent": true},
            "checks": [{"state": "passing", "fatal": true, "passed_ms_ago": 900}], "peers": [peer("lb-a"), peer("witness")],
            "groups": [{"name": "web", "master": "lb-a", "quorum": true, "held": null, "probe": null, "verdict": {
                "group": "web", "level": "ok", "served_by": "lb-a", "sentence": "-", "why": [], "do": [],
                "only_probe_fails": false, "able": [{"node": "lb-b", "able": true}]}}],
        });

        for (pointer, value) in changes {
            *status.pointer_mut(pointer).unwrap() = value.clone();
        }
        unmet(&document(&status), Duration::from_secs(1), errors)
            .iter()
            .map(|it| it.condition)
            .collect()
    }

    fn alarms(name: &str) -> Value {
        json!([{"name": name, "message": "-", "severity": "-", "since": "-"}])
    }

    #[test]
    fn each_condition_alone_prevents_continuing() {
        assert!(unmet_with(&[]).is_empty());
        for (pointer, value, condition) in [
            ("/alarms", alarms("reload-refused"), Condition::Reload),
            ("/muted_ms", json!(1), Condition::VotingDelay),
            ("/peers/1/links/0/up", json!(false), Condition::Quorum),
            ("/groups/0/quorum", json!(false), Condition::Quorum),
            ("/alarms", alarms("redundancy-lost"), Condition::Quorum),
            ("/alarms", alarms("voters-changing"), Condition::Quorum),
            ("/standing", json!("probation"), Condition::Eligible),
            ("/preflight/checked_ms_ago", Value::Null, Condition::Eligible),
            ("/checks/0/state", json!("unknown"), Condition::Eligible),
            ("/groups/0/verdict/able/0/able", json!(false), Condition::Eligible),
            ("/checks/0/passed_ms_ago", json!(1_100), Condition::Checks),
            ("/checks/0/passed_ms_ago", Value::Null, Condition::Checks),
            ("/groups/0/verdict/served_by", json!("lb-b"), Condition::Master),
            ("/groups/0/probe", json!({"state": "failing"}), Condition::Traffic),
            ("/alarms", alarms("claim-failing"), Condition::Traffic),
            ("/peers/0/alarms", alarms("claim-failing"), Condition::Traffic),
            ("/peers/1/alarms", alarms("vip-unreachable"), Condition::Traffic),
            ("/groups/0/master", Value::Null, Condition::Master),
            ("/groups/0/held", json!({"node": "lb-a", "left_ms": 1}), Condition::Master),
            ("/groups/0/verdict/level", json!("down"), Condition::Master),
            ("/drill", json!({"id": "-", "fault": "-", "node": "lb-a"}), Condition::Drill),
        ] {
            assert_eq!(unmet_with(&[(pointer, value)]), [condition], "{pointer}");
        }
    }

    #[test]
    fn only_errors_of_the_site_can_be_waived() {
        let down = || ("/groups/0/verdict/level", json!("down"));
        for changes in [
            vec![("/checks/0", json!({"state": "unknown", "comparative": true}))],
            vec![("/groups/0/probe", json!({"state": "failing"}))],
            vec![("/peers/1/alarms", alarms("vip-unreachable"))],
            vec![(
                "/groups/0/verdict/able/0",
                json!({"node": "lb-b", "able": true, "defect": "-"}),
            )],
            vec![down(), ("/groups/0/verdict/only_probe_fails", json!(true))],
        ] {
            assert_eq!(unmet_with(&changes).len(), 1, "{changes:?}");
            assert_eq!(unmet_allowing(true, &changes), [], "{changes:?}");
        }

        for change in
            [down(), ("/alarms", alarms("claim-failing")), ("/checks/0/passed_ms_ago", Value::Null)]
        {
            assert_eq!(unmet_allowing(true, &[change]).len(), 1);
        }
    }

    #[test]
    fn drift_during_a_rolling_change_is_accepted() {
        let drift = [("/reference/consistent", json!(false)), ("/alarms", alarms("config-drift"))];
        assert!(unmet_with(&drift).is_empty());
    }

    #[test]
    fn a_master_or_witness_needs_one_able_standby_if_the_group_has_any() {
        let standby = |node: &str, able: bool| json!({"node": node, "able": able});
        let unmet_on = |node: &str, standbys: Value| {
            unmet_with(&[("/node", json!(node)), ("/groups/0/verdict/able", standbys)])
        };

        let one_able = json!([standby("lb-c", true), standby("lb-b", false)]);
        for node in ["lb-a", "witness"] {
            assert_eq!(unmet_on(node, json!([standby("lb-b", false)])), [Condition::Standby]);
            assert!(unmet_on(node, one_able.clone()).is_empty());
            assert!(unmet_on(node, json!([])).is_empty());
        }
        assert_eq!(unmet_on("lb-b", one_able), [Condition::Eligible]);
    }
}
