//! The conditions that `vipward wait` requires of a node's status: the core's clearance for every group, and evidence
//! that this node has completed its own change.
//!
//! Configuration drift is not among them: files differ until the last node of a rolling change, and a drifted node can
//! still take over.

use std::time::Duration;

use serde::Serialize;
use vipward_admin::api::{CheckDocument, GroupDocument, StatusDocument, SuccessorDocument};
use vipward_core::{CheckState, Clearance, Standing};

use super::{STABLE_PERIOD, lvs_sync};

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
    /// The probe's request passes on this node's load balancer, whose last reload has made no certificate worse.
    Site,
    /// Every group has a master that serves all of its traffic.
    Master,
    /// No node reports a failing probe or failing claims.
    Traffic,
    /// Every group that has standbys has one that can take over.
    Standby,
    /// No drill is running.
    Drill,
    /// A restarted LVS director has received the master's connections.
    LvsSync,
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
        (Condition::Quorum, missing_votes(status, waited)),
        (Condition::Eligible, not_ready(status)),
        (Condition::Drill, drill),
        (Condition::LvsSync, lvs_sync::awaited(status)),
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

        // If this node is the missing standby, its own obstacle is the more precise reason.
        let obstacle = own_obstacle(node, group);
        let clearance = missing_clearance(group, allow_errors);
        let is_cleared = clearance.is_none();
        reasons.extend(
            clearance
                .filter(|(condition, _)| *condition != Condition::Standby || obstacle.is_none()),
        );
        reasons.push((Condition::Eligible, obstacle));
        reasons.push((
            Condition::Checks,
            own_defect(node, group).filter(|_| !allow_errors && is_cleared),
        ));
    }

    let reasons = reasons.into_iter();
    reasons
        .filter_map(|(condition, message)| Some(Unmet { condition, message: message? }))
        .collect()
}

fn alarm(status: &StatusDocument, name: &str) -> Option<String> {
    status.alarms.iter().find(|alarm| alarm.name == name).map(|alarm| alarm.message.clone())
}

/// Checks the peers before the alarms, which are delayed after a start.
fn missing_votes(status: &StatusDocument, waited: Duration) -> Option<String> {
    // After a change that cuts a node off, such as a wrong key, its links are still up for a whole heartbeat timeout.
    let is_fresh = |age| Duration::from_millis(age) < waited.max(STABLE_PERIOD);
    let unreachable = status.peers.iter().filter(|peer| {
        !peer.links.iter().any(|link| link.up && link.last_heard_ms.is_some_and(is_fresh))
    });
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
    if *standing != Standing::Ready {
        let reason = status.standing_reason.as_deref().unwrap_or("see `sudo vipward status`");
        return Some(format!("the state of {node} is {standing}: {reason}"));
    }

    // A director becomes ineligible only once a peer has done better for a while.
    if let Some(failure) = status.lvs.as_ref().and_then(|lvs| lvs.failure.as_ref()) {
        return Some(format!("{node} cannot forward: {failure}"));
    }

    // Until the first results arrive, the status cannot show that they fail.
    if status.preflight.checked_ms_ago.is_none() {
        return Some(format!("{node} has not finished its first preflight"));
    }
    let check = status
        .checks
        .iter()
        .find(|check| check.state == CheckState::Unknown && !check.comparative)?;
    Some(format!("check {} on {node} has no result yet", check.name))
}

/// A check's state changes only after several runs, and a run from before the command may have tested the old
/// configuration. A comparative check may run rarely, so the daemon repeats it when it tests the site.
fn unproven(node: &str, check: &CheckDocument, waited: Duration) -> Option<String> {
    let is_fresh = check
        .passed_ms_ago
        .is_some_and(|age| check.comparative || Duration::from_millis(age) < waited);
    let name = &check.name;
    let failure = check.reason.as_ref().filter(|_| check.passed_ms_ago.is_none());

    (!is_fresh).then(|| match failure {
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

/// A peer's result counts if this node has none. A probe fails only on a node that the VIP has answered before.
fn failing_probe(node: &str, group: &GroupDocument) -> Option<String> {
    let own = group.probe.as_ref().filter(|probe| probe.state == CheckState::Failing);
    let (prober, reason) = if let Some(probe) = own {
        (node, probe.reason.as_deref().unwrap_or_default())
    } else {
        let tested = group.tested.as_ref()?;
        (tested.node.as_str(), tested.failure.as_deref()?)
    };
    Some(format!("the probe of group {} from {prober} fails: {reason}", group.name))
}

fn missing_clearance(
    group: &GroupDocument,
    allow_errors: bool,
) -> Option<(Condition, Option<String>)> {
    let verdict = group.verdict.as_ref()?;
    let condition = match verdict.clearance.parse().unwrap_or(Clearance::AwaitsMaster) {
        Clearance::Granted => return None,
        Clearance::AwaitsChecks if allow_errors => return None,
        Clearance::AwaitsChecks => Condition::Checks,
        Clearance::AwaitsStandby => Condition::Standby,
        Clearance::AwaitsMaster => Condition::Master,
    };

    let advice = verdict.why.iter().chain(&verdict.remedy).chain(&verdict.safe);
    let parts: Vec<&str> =
        std::iter::once(&verdict.sentence).chain(advice).map(String::as_str).collect();
    Some((condition, Some(format!("group {}: {}", group.name, parts.join("; ")))))
}

/// A standby must itself be able to take over, even if a different one can.
fn own_obstacle(node: &str, group: &GroupDocument) -> Option<String> {
    let mut standbys = group.verdict.as_ref()?.able.iter();
    let SuccessorDocument { why, remedy, .. } =
        standbys.find(|standby| standby.node == node && !standby.able)?;

    let why = why.as_deref().unwrap_or("is not eligible");
    let remedy = remedy.as_deref().unwrap_or("see `sudo vipward status`");
    Some(format!("{node} cannot take over group {}, because it {why}; {remedy}", group.name))
}

/// The clearance covers only the standby that would take over first.
fn own_defect(node: &str, group: &GroupDocument) -> Option<String> {
    let mut standbys = group.verdict.as_ref()?.able.iter();
    let defect = standbys.find(|standby| standby.node == node)?.defect.as_ref()?;
    Some(format!("{node} {defect}; {ALLOW_ERRORS_HINT}"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::cli::status::fixture::document;

    const CLEARANCE: &str = "/groups/0/verdict/clearance";

    /// Returns the unmet conditions of the healthy standby `lb-b`, after replacing values in its status.
    fn unmet_with(changes: &[(&str, Value)]) -> Vec<Condition> {
        unmet_allowing(false, changes)
    }

    fn unmet_allowing(errors: bool, changes: &[(&str, Value)]) -> Vec<Condition> {
        let link = json!({"up": true, "last_heard_ms": 900});
        let peer = |name: &str| json!({"name": name, "role": "-", "alarms": [], "links": [link]});
        let mut status = json!({
            "node": "lb-b", "standing": "ready", "muted_ms": 0, "alarms": [], "drill": null, "lvs": null,
            "preflight": {"checked_ms_ago": 1}, "reference": {"consistent": true},
            "checks": [{"state": "passing", "fatal": true, "passed_ms_ago": 900}], "peers": [peer("lb-a"), peer("witness")],
            "groups": [{"name": "web", "master": "lb-a", "quorum": true, "held": null, "probe": null, "tested": null, "verdict": {
                "group": "web", "level": "ok", "served_by": "lb-a", "sentence": "-", "why": [], "do": [],
                "clearance": "granted", "able": [{"node": "lb-b", "able": true}]}}],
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
            ("/peers/1/links/0/last_heard_ms", json!(1_100), Condition::Quorum),
            ("/groups/0/quorum", json!(false), Condition::Quorum),
            ("/alarms", alarms("redundancy-lost"), Condition::Quorum),
            ("/alarms", alarms("voters-changing"), Condition::Quorum),
            (
                "/lvs",
                json!({"connections": 0, "services": [], "failure": "-"}),
                Condition::Eligible,
            ),
            ("/standing", json!("probation"), Condition::Eligible),
            ("/preflight/checked_ms_ago", Value::Null, Condition::Eligible),
            ("/checks/0/state", json!("unknown"), Condition::Eligible),
            ("/groups/0/verdict/able/0/able", json!(false), Condition::Eligible),
            ("/checks/0/passed_ms_ago", json!(1_100), Condition::Checks),
            ("/checks/0/passed_ms_ago", Value::Null, Condition::Checks),
            ("/groups/0/probe", json!({"state": "failing"}), Condition::Traffic),
            (
                "/groups/0/tested",
                json!({"node": "witness", "status": null, "failure": "no response", "ms_ago": 1}),
                Condition::Traffic,
            ),
            ("/alarms", alarms("claim-failing"), Condition::Traffic),
            ("/peers/0/alarms", alarms("claim-failing"), Condition::Traffic),
            ("/peers/1/alarms", alarms("vip-unreachable"), Condition::Traffic),
            (CLEARANCE, json!("awaits-checks"), Condition::Checks),
            (CLEARANCE, json!("awaits-standby"), Condition::Standby),
            (CLEARANCE, json!("awaits-master"), Condition::Master),
            (CLEARANCE, json!("of-a-later-release"), Condition::Master),
            ("/drill", json!({"id": "-", "fault": "-", "node": "lb-a"}), Condition::Drill),
        ] {
            assert_eq!(unmet_with(&[(pointer, value)]), [condition], "{pointer}");
        }
    }

    #[test]
    fn only_errors_of_the_site_can_be_waived() {
        for changes in [
            vec![("/checks/0", json!({"state": "unknown", "comparative": true}))],
            vec![("/groups/0/probe", json!({"state": "failing"}))],
            vec![("/peers/1/alarms", alarms("vip-unreachable"))],
            vec![(CLEARANCE, json!("awaits-checks"))],
        ] {
            assert_eq!(unmet_with(&changes).len(), 1, "{changes:?}");
            assert_eq!(unmet_allowing(true, &changes), [], "{changes:?}");
        }

        for change in [
            (CLEARANCE, json!("awaits-standby")),
            (CLEARANCE, json!("awaits-master")),
            ("/alarms", alarms("claim-failing")),
            ("/checks/0/passed_ms_ago", Value::Null),
        ] {
            assert_eq!(unmet_allowing(true, &[change]).len(), 1);
        }
    }

    #[test]
    fn drift_during_a_rolling_change_is_accepted() {
        let drift = [("/reference/consistent", json!(false)), ("/alarms", alarms("config-drift"))];
        assert!(unmet_with(&drift).is_empty());
    }

    #[test]
    fn the_level_does_not_override_the_clearance() {
        assert_eq!(unmet_with(&[("/groups/0/verdict/level", json!("at-risk"))]), []);
    }
}
