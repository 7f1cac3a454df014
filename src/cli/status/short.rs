//! The default output of `vipward status`: health and suggested actions, a row per node, notes, and the last move. Also
//! the one-line output of `status --check`.

use std::collections::BTreeSet;
use std::fmt::{self, Write as _};
use std::path::Path;

use vipward_admin::api::{
    AlarmDocument, CheckDocument, Client, FailoverDocument, GroupDocument, PeerAlarmDocument,
    PeerDocument, StatusDocument, VerdictDocument, WarningDocument,
};
use vipward_core::{Cause, CheckState, Level, OwnershipName, RoleName};
use vipward_sys::duration::format_duration;

use crate::cli::operator::report_client_error;
use crate::cli::style::{BAD, FAINT, GOOD, STRONG};
use crate::cli::{Exit, print};

/// Above this number, roles and healthy groups are counted instead of listed.
const MAX_LISTED_GROUPS: usize = 3;

/// `vipward status --check`: prints one line, and uses the exit codes of monitoring plugins.
pub(in crate::cli) async fn check(socket: &Path) -> Exit {
    let client = Client::new(socket);
    let status = match client.status_text().await.map(|text| client.parse_status(&text)) {
        Ok(Ok(status)) => status,
        // Monitoring must read this as unknown (3), not as a warning (1).
        Ok(Err(error)) => {
            print::err(format_args!("UNKNOWN: {error}"));
            return Exit::NoDaemon;
        }
        Err(error) => {
            report_client_error(&error);
            return Exit::NoDaemon;
        }
    };

    let Some((level, line)) = check_line(&status) else {
        print::err("UNKNOWN: the daemon is too old to report a health status");
        return Exit::NoDaemon;
    };

    match (print::out(line), level) {
        (Exit::Done, Level::Ok) => Exit::Done,
        (Exit::Done, Level::AtRisk) => Exit::Warning,
        (Exit::Done, Level::Down | Level::CutOff | Level::Refused) => Exit::Critical,
        (failed, _) => failed,
    }
}

/// The worst group's health status in one line.
fn check_line(status: &StatusDocument) -> Option<(Level, String)> {
    let verdicts = sorted(&status.groups);
    let (level, worst) = verdicts.first()?;

    let mut line = format!("{}: ", level.title());
    if verdicts.len() > 1 {
        let wrong = verdicts.iter().filter(|(level, _)| *level != Level::Ok).count();
        line += &match wrong {
            0 => format!("{} groups, the first: ", verdicts.len()),
            wrong => format!("{wrong} of {} groups, {}: ", verdicts.len(), worst.group),
        };
    }

    line += &worst.sentence;
    if *level != Level::Ok && !worst.why.is_empty() {
        line += &format!("; {}", worst.why.join("; "));
    }

    // Nagios treats everything after a `|` as performance data.
    Some((*level, line.replace('|', "¦")))
}

pub(super) fn write(page: &mut String, status: &StatusDocument) -> fmt::Result {
    let groups = &status.groups;
    writeln!(
        page,
        "{STRONG}{}{STRONG:#} in cluster {STRONG}{}{STRONG:#}{FAINT}{}{FAINT:#}{}",
        status.node,
        status.cluster,
        roles(groups),
        if status.cloud == "simulated" { "  simulated cloud: no real address moves" } else { "" }
    )?;

    write_verdicts(page, groups)?;
    super::table::write(page, status)?;

    // A small window shows only the beginning, so the most urgent notes come first.
    let mut notes = String::new();
    super::tested::write(&mut notes, groups)?;
    super::tested::write_ignored(&mut notes, &status.ignored_facts)?;
    write_alarms(&mut notes, status)?;
    write_peer_alarms(&mut notes, &status.peers, &status.alarms)?;
    write_notes(&mut notes, status)?;
    write_last_move(&mut notes, status)?;

    let lines: Vec<&str> = notes.lines().filter(|line| !line.is_empty()).collect();
    writeln!(page, "\n{}", lines.join("\n"))
}

fn write_last_move(page: &mut String, status: &StatusDocument) -> fmt::Result {
    let last = status.last_failover.as_ref();
    // A new master records its failover only after the claim.
    let unfinished = |group: &&GroupDocument| {
        group.role == RoleName::Master
            && group.addresses.iter().any(|address| address.ownership != OwnershipName::Owned)
            && last.is_none_or(|last| last.group != group.name || last.term < group.term)
    };
    match status.groups.iter().find(unfinished) {
        Some(GroupDocument { name, term, .. }) => writeln!(
            page,
            "{FAINT}failover in progress{FAINT:#}: {name} to {}, elected in term {term}",
            status.node
        ),
        None => last.map_or(Ok(()), |failover| write_move(page, failover)),
    }
}

/// Failing checks, warnings and the state of the bridges.
fn write_notes(page: &mut String, status: &StatusDocument) -> fmt::Result {
    write_reasons(page, status)?;
    super::lvs::write_unused_servers(page, status)?;
    write_warnings(page, status.warnings.iter().filter(|warning| !warning.minor))?;

    super::bridge::write(page, status)?;
    write_pending(page, status)?;
    if status.preflight.ok && !status.preflight.unproven.is_empty() {
        let note = "some permissions are unproven; see `sudo vipward status --long`";
        writeln!(page, "{FAINT}preflight: {note}{FAINT:#}")?;
    }
    Ok(())
}

/// A role as shown to people. The JSON name of a standby is `backup`, as in VRRP.
pub(super) fn role_label(role: &str) -> &str {
    if *role == RoleName::Backup { "standby" } else { role }
}

/// This node's role in each group.
fn roles(groups: &[GroupDocument]) -> String {
    let role = |group: &GroupDocument| format!("{}: {}", group.name, role_label(&group.role));
    match groups {
        [] => String::new(),
        few if few.len() <= MAX_LISTED_GROUPS => {
            format!(" ({})", few.iter().map(role).collect::<Vec<_>>().join(", "))
        }
        many => {
            let led = many.iter().filter(|group| group.role == RoleName::Master).count();
            format!(" (master of {led} of {} groups)", many.len())
        }
    }
}

pub(super) fn write_warnings<'a>(
    page: &mut String,
    warnings: impl Iterator<Item = &'a WarningDocument>,
) -> fmt::Result {
    for warning in warnings {
        writeln!(page, "\n{BAD}warning{BAD:#}: {warning}")?;
    }
    Ok(())
}

/// New groups and addresses, and the nodes that they wait for.
pub(super) fn write_pending(page: &mut String, status: &StatusDocument) -> fmt::Result {
    for pending in &status.pending {
        let what = pending.address.as_deref().unwrap_or("the group");
        let awaited = match pending.waits_for.as_slice() {
            [] => "a membership change or the reference configuration".to_owned(),
            nodes => nodes.join(", "),
        };
        writeln!(page, "{FAINT}pending{FAINT:#} {}: {what} waits for {awaited}", pending.group)?;
    }
    Ok(())
}

/// This node's failing checks, each with its target, duration and reason.
fn write_reasons(page: &mut String, status: &StatusDocument) -> fmt::Result {
    for check in status.checks.iter().filter(|check| check.state == CheckState::Failing) {
        let CheckDocument { name, target, since, reason, .. } = check;
        let target = if target.is_empty() { String::new() } else { format!(" ({target})") };
        let reason = reason.as_ref().map_or_else(String::new, |reason| format!(": {reason}"));
        writeln!(page, "{BAD}check {name}{BAD:#}{target} failing for {}{reason}", age(since))?;
    }
    Ok(())
}

/// This node's alarms. Those that the health status already describes share one line, without their messages.
fn write_alarms(page: &mut String, status: &StatusDocument) -> fmt::Result {
    let state = |alarm: &AlarmDocument| {
        let peers = status
            .peers
            .iter()
            .filter(|peer| peer.alarms.iter().any(|other| is_same(alarm, other)));
        let peers: Vec<&str> = peers.map(|peer| peer.name.as_str()).collect();
        let also = if peers.is_empty() {
            String::new()
        } else {
            format!("; also on {}", peers.join(", "))
        };
        format!("{FAINT}({}, {}{also}){FAINT:#}", alarm.severity, age(&alarm.since))
    };

    // Many groups may have the same alarm.
    let mut listed = BTreeSet::new();
    let explained = status
        .alarms
        .iter()
        .filter(|alarm| alarm.explained && listed.insert((&alarm.name, &alarm.severity)));
    let explained: Vec<String> =
        explained.map(|alarm| format!("{} {}", alarm.name, state(alarm))).collect();
    if !explained.is_empty() {
        writeln!(page, "{BAD}alarms{BAD:#}: {}", explained.join(", "))?;
    }

    for alarm in status.alarms.iter().filter(|alarm| !alarm.explained) {
        let group = alarm.group.as_ref().filter(|_| status.groups.len() > 1);
        let group = group.map_or_else(String::new, |group| format!(" of {group}"));
        writeln!(
            page,
            "{BAD}alarm{BAD:#} {}{group} {}: {}",
            alarm.name,
            state(alarm),
            alarm.message
        )?;
    }
    Ok(())
}

fn is_same(own: &AlarmDocument, of_peer: &PeerAlarmDocument) -> bool {
    own.name == of_peer.name && own.severity == of_peer.severity
}

/// The alarms that the peers report, except those that were shown with this node's `listed` ones.
pub(super) fn write_peer_alarms(
    page: &mut String,
    peers: &[PeerDocument],
    listed: &[AlarmDocument],
) -> fmt::Result {
    for peer in peers {
        let new = peer.alarms.iter().filter(|alarm| !listed.iter().any(|own| is_same(own, alarm)));
        let alarms: Vec<String> = new
            .map(|alarm| {
                format!(
                    "{} {FAINT}({}, {}){FAINT:#}",
                    alarm.name,
                    alarm.severity,
                    age(&alarm.since)
                )
            })
            .collect();

        if !alarms.is_empty() {
            writeln!(page, "{BAD}alarms on {}{BAD:#}: {}", peer.name, alarms.join(", "))?;
        }
    }
    Ok(())
}

/// The time since a timestamp of the status document.
fn age(since: &str) -> String {
    since.parse().map_or_else(|_| "?".to_owned(), ago)
}

/// Writes each group's health status, with causes and actions. The worst group comes first.
pub(super) fn write_verdicts(page: &mut String, groups: &[GroupDocument]) -> fmt::Result {
    let verdicts = sorted(groups);
    let healthy = verdicts.iter().filter(|(level, _)| *level == Level::Ok).count();
    let shown = if healthy > MAX_LISTED_GROUPS { verdicts.len() - healthy } else { verdicts.len() };

    // One problem often affects several groups.
    let mut written = BTreeSet::new();
    for (level, verdict) in verdicts.iter().take(shown) {
        let style = if *level == Level::Ok { GOOD } else { BAD };
        let group = &verdict.group;
        let group = if verdicts.len() > 1 { format!("{group} ") } else { String::new() };
        let sentence = &verdict.sentence;
        writeln!(page, "{group}{style}{}{style:#}: {STRONG}{sentence}{STRONG:#}", level.title())?;

        let label = if *level == Level::Ok { "Warning:" } else { "Cause:" };
        let why = verdict.why.iter().map(|it| (label, it));
        let remedy = verdict.remedy.iter().map(|it| ("Action:", it));
        let caution = verdict.safe.iter().map(|caution| ("Caution:", caution));
        for (word, line) in why.chain(remedy).chain(caution).filter(|line| written.insert(*line)) {
            writeln!(page, "  {FAINT}{word:<8}{FAINT:#} {line}")?;
        }
    }

    if shown < verdicts.len() {
        let more = if shown > 0 { "the other " } else { "all " };
        writeln!(page, "{GOOD}{}{GOOD:#}: {more}{healthy} groups", Level::Ok.title())?;
    }

    if verdicts.is_empty() { Ok(()) } else { writeln!(page) }
}

/// The health status of every group, the worst first.
fn sorted(groups: &[GroupDocument]) -> Vec<(Level, &VerdictDocument)> {
    let verdicts = groups.iter().filter_map(|group| {
        let verdict = group.verdict.as_ref()?;
        let level = Level::ALL.into_iter().find(|level| verdict.level == level.as_str())?;
        Some((level, verdict))
    });
    let mut verdicts: Vec<(Level, &VerdictDocument)> = verdicts.collect();
    verdicts.sort_by_key(|(level, _)| *level);
    verdicts
}

fn write_move(page: &mut String, failover: &FailoverDocument) -> fmt::Result {
    let to = failover.to.as_str();
    let at = failover.at.parse::<jiff::Timestamp>().ok();
    let when = at.map_or_else(String::new, |at| {
        format!(" {}, {} ago", at.strftime("%H:%M:%S UTC"), ago(at))
    });

    let from = failover.from.as_deref().filter(|from| *from != to);
    let from = from.map_or_else(String::new, |from| format!("{from} to "));
    let cause = failover.cause.as_deref().filter(|cause| *cause != Cause::Switchover.as_str());
    let cause = cause.map_or_else(String::new, |cause| format!(", {cause}"));

    writeln!(page, "{FAINT}{}{FAINT:#}{when}: {from}{to}{cause}", move_label(failover))
}

/// Calls a change of master a failover only if it was not planned.
pub(super) fn move_label(failover: &FailoverDocument) -> &'static str {
    match Cause::ALL.into_iter().find(|cause| failover.cause.as_deref() == Some(cause.as_str())) {
        Some(
            Cause::MasterSilent | Cause::MasterCrashed | Cause::CheckFailed | Cause::Preventive,
        ) => "last failover",
        Some(Cause::Switchover | Cause::Resigned) => "last switchover",
        Some(Cause::Preempt) => "last failback",
        Some(Cause::Startup | Cause::MajorityRegained) | None => "last election",
    }
}

/// The time since `at`, in at most two units.
pub(in crate::cli) fn ago(at: jiff::Timestamp) -> String {
    format_duration(jiff::Timestamp::now().duration_since(at).try_into().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::fixture::document;
    use super::*;
    use crate::cli::wrap::plain;

    fn verdict(group: &str, level: &str, why: &[&str], able: bool) -> Value {
        json!({"name": group, "role": "master", "master": "lb-a", "priority": 200, "verdict": {"group": group, "level": level,
            "sentence": format!("how {group} is"), "why": why, "do": why, "safe": null,
            "able": [{"node": "lb-b", "able": able}]}})
    }

    fn status(groups: Vec<Value>) -> Value {
        let peer = |name: &str, role: &str, failing: Option<&str>| {
            json!({"name": name, "role": role, "standing": "ready", "consistent": true, "failing": failing,
                "preflight_ok": true, "links": [{"up": true, "address": "10.0.1.11:7400"}, {"up": true}]})
        };
        let healthy = groups.iter().all(|group| group["verdict"]["level"] == "ok");
        json!({"cluster": "web-prod", "node": "lb-a", "links": ["10.0.1.10:7400"], "standing": "ready", "groups": groups,
            "reference": {"consistent": true}, "checks": [{"state": "passing"}], "preflight": {"ok": true},
            "peers": [peer("lb-b", "balancer", (!healthy).then_some("nginx (status 503)")), peer("witness", "witness", None)],
            "alarms": [{"name": "no-standby", "severity": "page", "message": "x", "explained": true},
                {"name": "clock", "severity": "note", "message": "lb-b is 3 s ahead"}],
            "last_failover": {"to": "lb-a", "from": "lb-b", "cause": "master-crashed", "at": "2026-01-01T00:00:00Z",
                "detect_ms": 2.0, "elect_ms": 1.0, "claim_ms": 66.0}})
    }

    fn short(status: &Value) -> String {
        let mut page = String::new();
        write(&mut page, &document(status)).unwrap();
        plain(&page)
    }

    #[test]
    fn the_summary_has_the_problem_the_nodes_the_alarms_and_the_last_failover() {
        let page = short(&status(vec![verdict("web", "at-risk", &["lb-b fails"], false)]));

        let expected = "lb-a in cluster web-prod (web: master)\n\
            AT RISK: how web is\n  Cause:   lb-b fails\n  Action:  lb-b fails\n\n\
            \x20        address    role     takes over  checks         preflight  config\n\
            lb-a     10.0.1.10  master   –           pass           pass       in sync\n\
            lb-b     10.0.1.11  standby  NO          nginx failing  pass       in sync\n\
            witness  10.0.1.11  witness  –           –              –          in sync\n\n\
            site: not tested; add `probe.http` to the group (docs/checks.md)\n\
            alarms: no-standby (page, ?)\n\
            alarm clock (note, ?): lb-b is 3 s ahead\n\
            last failover 00:00:00 UTC, ";
        assert!(page.starts_with(expected), "{page}");
        assert!(page.ends_with(" ago: lb-b to lb-a, master-crashed\n"), "{page}");
    }

    #[test]
    fn a_wide_table_omits_only_columns_without_a_problem() {
        let mut status = status(vec![verdict("web", "at-risk", &[], false)]);
        status["peers"][0]["name"] = json!("ip-172-31-100-200-eu-west-1");
        status["peers"][0]["links"][1]["up"] = json!(false);

        let page = short(&status);
        let row = page.lines().find(|line| line.starts_with("ip-172")).unwrap();
        assert!(
            row.chars().count() <= 80 && row.contains("nginx failing") && row.contains("1 of 2"),
            "{page}"
        );
    }

    #[test]
    fn the_site_line_gives_the_url_the_response_its_source_and_its_age() {
        let line = |tested: Value| {
            let mut status = status(vec![verdict("web", "ok", &[], true)]);
            status["groups"][0]["probe"] = json!({"state": "unknown", "url": "http://10.0.1.50/"});
            status["groups"][0]["tested"] = tested;
            short(&status).lines().find(|line| line.starts_with("site")).unwrap().to_owned()
        };

        let passed = line(json!({"node": "lb-b", "status": 200, "ms_ago": 2300}));
        assert_eq!(passed, "site: http://10.0.1.50/ answered 200 (probe from lb-b, 2 s ago)");
        let failed = line(json!({"node": "lb-b", "failure": "status 502", "ms_ago": 0}));
        assert_eq!(failed, "site: http://10.0.1.50/ FAILS: status 502 (probe from lb-b, 0 s ago)");
        assert!(line(Value::Null).contains("is unknown"));
    }

    #[test]
    fn a_planned_move_or_a_start_is_not_called_a_failover() {
        for (cause, label) in [("switchover", "last switchover"), ("startup", "last election")] {
            let mut status = status(vec![verdict("web", "ok", &[], true)]);
            status["last_failover"]["cause"] = json!(cause);
            assert!(short(&status).contains(label), "{}", short(&status));
        }
    }

    #[test]
    fn a_problem_of_several_groups_and_nodes_is_described_once() {
        let groups = ["web", "api"].map(|group| verdict(group, "at-risk", &["lb-b fails"], false));
        let mut status = status(groups.into());
        status["peers"][0]["alarms"] = json!([{"name": "clock", "severity": "note", "since": "-"}]);

        let page = short(&status);
        for text in ["Cause:", "Action:", "clock", "(note, ?; also on lb-b)"] {
            assert_eq!(page.matches(text).count(), 1, "{text}: {page}");
        }
    }

    #[test]
    fn a_peers_alarm_is_shown_with_its_severity_and_age() {
        let mut status = status(vec![verdict("web", "ok", &[], true)]);
        let since = jiff::Timestamp::now() - jiff::SignedDuration::from_hours(50);
        status["peers"][0]["alarms"] =
            json!([{"name": "reload-refused", "severity": "ticket", "since": since.to_string()}]);
        let page = short(&status);
        assert!(page.contains("lb-b: reload-refused (ticket, 2 d 2 h)"), "{page}");
    }

    #[test]
    fn the_table_does_not_deny_a_takeover_that_may_happen() {
        let row = |status: &Value| {
            short(status).lines().find(|line| line.starts_with("lb-b")).unwrap().to_owned()
        };

        let mut failing = status(vec![verdict("web", "at-risk", &[], false)]);
        failing["groups"][0]["verdict"]["able"][0]["obstacle"] = json!("preflight");
        assert!(row(&failing).contains("may fail"), "{}", row(&failing));

        let mut weaker = status(vec![verdict("web", "at-risk", &[], true)]);
        weaker["groups"][0]["verdict"]["able"][0]["defect"] = json!("is not passing check site");
        assert!(row(&weaker).contains("may fail"), "{}", row(&weaker));

        let mut isolated = status(vec![verdict("web", "cut-off", &[], false)]);
        isolated["peers"][0]["standing"] = Value::Null;
        assert!(row(&isolated).contains("unknown"), "{}", row(&isolated));
    }

    #[test]
    fn an_unfinished_failover_replaces_the_previous_one() {
        let mut status = status(vec![verdict("web", "down", &[], false)]);
        status["groups"][0]["addresses"] =
            json!([{"kind": "elastic-ip", "id": "eipalloc-0abc", "ownership": "unknown"}]);
        let page = short(&status);
        assert!(page.contains("in progress") && !page.contains("master-crashed"), "{page}");
    }

    #[test]
    fn the_own_row_shows_a_failing_built_in_check() {
        let mut status = status(vec![verdict("web", "down", &[], false)]);
        status["failing"] = json!("vip-interface (eth1 is down or has no carrier)");
        let page = short(&status);
        let row = page.lines().find(|line| line.starts_with("lb-a  ")).unwrap();
        assert!(row.contains("vip-interface failing"), "{page}");
    }

    #[test]
    fn a_failing_check_is_shown_with_its_target_and_reason() {
        let mut status = status(vec![verdict("web", "at-risk", &[], true)]);
        status["checks"] = json!([{"name": "nginx", "target": "http://127.0.0.1/health", "state": "failing",
            "reason": "status 503"}]);
        let page = short(&status);
        let line = page.lines().find(|line| line.contains("http://127.0.0.1/health")).unwrap();
        assert!(line.contains("nginx") && line.ends_with("status 503"), "{page}");
    }

    #[test]
    fn many_healthy_groups_take_one_line() {
        let healthy = (0..9).map(|group| verdict(&format!("g{group}"), "ok", &[], true));
        let groups: Vec<Value> = healthy.chain([verdict("api", "down", &["why"], false)]).collect();
        let page = short(&status(groups.clone()));
        let first = "lb-a in cluster web-prod (master of 10 of 10 groups)\napi DOWN: how api is\n  Cause:   why\n  Action:  why\nOK: the other 9 groups\n\n";
        assert!(page.starts_with(first), "{page}");
        assert!(page.contains("standby  9 of 10"), "{page}");

        let line = check_line(&document(&status(groups))).unwrap();
        assert_eq!(line, (Level::Down, "DOWN: 1 of 10 groups, api: how api is; why".into()));
    }

    #[test]
    fn one_line_for_monitoring() {
        let line = |level, why: &[&str]| {
            check_line(&document(&status(vec![verdict("web", level, why, true)])))
        };
        assert_eq!(line("ok", &["unchecked"]), Some((Level::Ok, "OK: how web is".into())));
        let risk = "AT RISK: how web is; lb-b fails".into();
        assert_eq!(line("at-risk", &["lb-b fails"]), Some((Level::AtRisk, risk)));
        assert!(!line("down", &["a|b=1"]).unwrap().1.contains('|'));
        assert_eq!(check_line(&document(&json!({"groups": [{"name": "web"}]}))), None);
    }
}
