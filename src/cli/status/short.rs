//! The default output of `vipward status`: health and suggested actions, a row per node, and the last failover. Also
//! the one-line output of `status --check`.

use std::collections::BTreeSet;
use std::fmt::{self, Write as _};
use std::path::Path;

use anstyle::Style;
use vipward_admin::api::{
    AlarmDocument, CheckDocument, Client, FailoverDocument, GroupDocument, PeerAlarmDocument,
    PeerDocument, StatusDocument, VerdictDocument,
};
use vipward_core::{CheckState, Level, OwnershipName, RoleName, Standing};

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
    write_nodes(page, status, groups)?;
    write_notes(page, status)?;
    write_alarms(page, status)?;
    write_peer_alarms(page, &status.peers, &status.alarms)?;

    let last = status.last_failover.as_ref();
    // A new master records its failover only after the claim.
    let unfinished = |group: &&GroupDocument| {
        group.role == RoleName::Master
            && group.addresses.iter().any(|address| address.ownership != OwnershipName::Owned)
            && last.is_none_or(|last| last.group != group.name || last.term < group.term)
    };
    match groups.iter().find(unfinished) {
        Some(GroupDocument { name, term, .. }) => writeln!(
            page,
            "\n{FAINT}failover in progress{FAINT:#}: {name} to {}, elected in term {term}",
            status.node
        ),
        None => last.map_or(Ok(()), |failover| write_move(page, failover)),
    }
}

/// Everything between the table and the alarms, as one paragraph.
fn write_notes(page: &mut String, status: &StatusDocument) -> fmt::Result {
    let mut notes = String::new();
    if status.preflight.ok && !status.preflight.unproven.is_empty() {
        let note = "some permissions are unproven; see `sudo vipward status --long`";
        writeln!(notes, "{FAINT}preflight: {note}{FAINT:#}")?;
    }
    for warning in &status.preflight.warnings {
        writeln!(notes, "{BAD}preflight warning{BAD:#}: {warning}")?;
    }

    super::bridge::write(&mut notes, status)?;
    write_pending(&mut notes, status)?;
    write_probes(&mut notes, &status.groups)?;
    write_warnings(&mut notes, status)?;
    write_reasons(&mut notes, &status.checks)?;

    let lines: Vec<&str> = notes.lines().filter(|line| !line.is_empty()).collect();
    if lines.is_empty() { Ok(()) } else { writeln!(page, "\n{}", lines.join("\n")) }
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

/// Unused real servers, the nodes that their next reboot would quarantine, and gaps in the settings.
pub(super) fn write_warnings(page: &mut String, status: &StatusDocument) -> fmt::Result {
    super::lvs::write_unused_servers(page, status)?;
    for warning in status.reboot_warnings.iter().map(|it| &it.message).chain(&status.site_warnings)
    {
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

/// The result of this node's probe of each VIP.
pub(super) fn write_probes(page: &mut String, groups: &[GroupDocument]) -> fmt::Result {
    let probes = groups.iter().filter_map(|group| Some((group, group.probe.as_ref()?)));
    for (index, (group, probe)) in probes.enumerate() {
        let style = match probe.state.as_str() {
            "passing" => GOOD,
            "failing" => BAD,
            _ => FAINT,
        };
        let gap = if index == 0 { "\n" } else { "" };
        let (group, serves) =
            (&group.name, group.role == RoleName::Master || group.role == RoleName::Holding);
        if serves && probe.state == CheckState::Unknown {
            writeln!(page, "{gap}VIP probe of {group}: runs on the other nodes")?;
            continue;
        }

        let reason = probe.reason.as_ref().map_or_else(String::new, |it| format!(" ({it})"));
        writeln!(page, "{gap}VIP probe of {group}: {style}{}{style:#}{reason}", probe.state)?;
    }
    Ok(())
}

/// This node's failing checks, each with its target, duration and reason.
fn write_reasons(page: &mut String, checks: &[CheckDocument]) -> fmt::Result {
    for check in checks.iter().filter(|check| check.state == CheckState::Failing) {
        let CheckDocument { name, target, since, reason, .. } = check;
        let target = if target.is_empty() { String::new() } else { format!(" ({target})") };
        let reason = reason.as_ref().map_or_else(String::new, |reason| format!(": {reason}"));
        writeln!(page, "\n{BAD}check {name}{BAD:#}{target} failing for {}{reason}", age(since))?;
    }
    Ok(())
}

/// This node's alarms. Those that the health status already describes are listed without their message.
fn write_alarms(page: &mut String, status: &StatusDocument) -> fmt::Result {
    let (alarms, several) = (&status.alarms, status.groups.len() > 1);
    if !alarms.is_empty() {
        writeln!(page)?;
    }

    // Many groups may have the same alarm.
    let mut listed = BTreeSet::new();
    for alarm @ AlarmDocument { name, message, group, severity, since, explained } in alarms {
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

        let state = format!("{FAINT}({severity}, {}{also}){FAINT:#}", age(since));
        if !explained {
            let group = group.as_ref().filter(|_| several);
            let group = group.map_or_else(String::new, |group| format!(" of {group}"));
            writeln!(page, "{BAD}alarm{BAD:#} {name}{group} {state}: {message}")?;
        } else if listed.insert((name, severity)) {
            writeln!(page, "{BAD}alarm{BAD:#} {name} {state}: see above")?;
        }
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
    let is_new = |alarm: &PeerAlarmDocument| !listed.iter().any(|own| is_same(own, alarm));
    let affected: Vec<_> = peers.iter().filter(|peer| peer.alarms.iter().any(is_new)).collect();
    if affected.is_empty() {
        return Ok(());
    }

    writeln!(page)?;
    for peer in affected {
        let alarms = peer.alarms.iter().filter(|alarm| is_new(alarm)).map(|alarm| {
            format!("{} {FAINT}({}, {}){FAINT:#}", alarm.name, alarm.severity, age(&alarm.since))
        });
        let alarms = alarms.collect::<Vec<_>>().join(", ");
        writeln!(page, "{BAD}alarms on {}{BAD:#}: {alarms}", peer.name)?;
    }
    writeln!(page, "{FAINT}For details, run `sudo vipward status` on that node.{FAINT:#}")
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

/// One node in the table. Each cell has its text and a style that shows good or bad.
struct Row {
    name: String,
    cells: [(String, Style); 6],
}

/// The headers of [`Row::cells`].
const COLUMN_HEADERS: [&str; 6] =
    ["role", "takes over", "checks", "preflight", "configuration", "links"];

fn write_nodes(
    page: &mut String,
    status: &StatusDocument,
    groups: &[GroupDocument],
) -> fmt::Result {
    let me = &status.node;
    let mut rows = vec![own_row(status, groups, me)];
    rows.extend(status.peers.iter().map(|peer| peer_row(status, peer, groups)));
    rows.sort_by(|a, b| a.name.cmp(&b.name));

    let width = |of: &dyn Fn(&Row) -> usize, head: &str| {
        rows.iter().map(of).max().unwrap_or_default().max(head.chars().count())
    };
    let name = width(&|row| row.name.chars().count(), "");
    let widths: Vec<usize> = COLUMN_HEADERS
        .iter()
        .enumerate()
        .map(|(index, head)| {
            width(&|row| row.cells.get(index).map_or(0, |(cell, _)| cell.chars().count()), head)
        })
        .collect();

    let mut heads = " ".repeat(name);
    for (head, width) in COLUMN_HEADERS.iter().zip(&widths) {
        write!(heads, "  {head:<width$}")?;
    }
    writeln!(page, "{FAINT}{}{FAINT:#}", heads.trim_end())?;

    for row in &rows {
        let mut line = format!("{STRONG}{:<name$}{STRONG:#}", row.name);
        for ((cell, style), width) in row.cells.iter().zip(&widths) {
            write!(line, "  {style}{cell}{style:#}{}", " ".repeat(width - cell.chars().count()))?;
        }
        writeln!(page, "{}", line.trim_end())?;
    }
    Ok(())
}

fn own_row(status: &StatusDocument, groups: &[GroupDocument], me: &str) -> Row {
    let checks = &status.checks;
    let member = groups.iter().any(|group| group.priority.is_some());

    let failing = checks.iter().filter(|check| check.state == CheckState::Failing);
    let failing: Vec<&str> = failing.map(|check| check.name.as_str()).collect();
    let checks = match (failing.as_slice(), status.failing.as_deref()) {
        ([], Some(built_in)) => failing_check(built_in),
        ([], None) if checks.is_empty() => none(),
        ([], None) => good("pass"),
        ([one], _) => bad(&format!("{one} failing")),
        (more, _) => bad(&format!("{} failing", more.len())),
    };

    let calls = preflight(member.then_some(status.preflight.ok));
    let consistent = status.reference.as_ref().and_then(|reference| reference.consistent);
    let (role, takes_over) = standing(groups, me, member, Some(&status.standing));
    let holding = groups.iter().any(|group| group.role == RoleName::Holding);
    let role = if holding { bad("holding") } else { role };

    let cells =
        [role, takes_over, checks, calls, configuration(consistent), ("this node".into(), FAINT)];
    Row { name: me.to_owned(), cells }
}

/// The cell for a node's preflight result. It does not name a cause, which may be a denial, a timeout or the arbiter.
fn preflight(passes: Option<bool>) -> (String, Style) {
    match passes {
        None => none(),
        Some(false) => bad("FAILING"),
        Some(true) => good("pass"),
    }
}

/// The cell for a failure of the form `NAME (REASON)`.
fn failing_check(failure: &str) -> (String, Style) {
    bad(&format!("{} failing", failure.split(" (").next().unwrap_or(failure)))
}

fn peer_row(status: &StatusDocument, peer: &PeerDocument, groups: &[GroupDocument]) -> Row {
    let name = peer.name.as_str();
    let member = peer.role != "witness";
    let heard = peer.standing.is_some();
    let is_witness = groups.iter().all(|group| group.priority.is_none());

    let checks = match peer.failing.as_deref() {
        Some(check) => failing_check(check),
        None if !member || !heard => none(),
        None if peer.weakened => bad("not passing"),
        // All load balancers have the same checks, but a witness does not know whether there are any.
        None if is_witness => ("none failing".into(), Style::new()),
        None if status.checks.is_empty() => none(),
        None => good("pass"),
    };
    let calls = preflight(peer.preflight_ok.filter(|_| member));

    let links = &peer.links;
    let up = links.iter().filter(|link| link.up).count();
    let trip = links.iter().filter_map(|link| link.rtt_us).min().filter(|_| up > 0);
    let trip = trip.map_or_else(String::new, |us| format!("  {:.1} ms", us as f64 / 1e3));
    let links = match peer.one_way {
        Some(_) => bad("ONE-WAY"),
        None => {
            (format!("{up} of {}{trip}", links.len()), if up == links.len() { GOOD } else { BAD })
        }
    };

    let (role, takes_over) = standing(groups, name, member, peer.standing.as_deref());
    let cells = [role, takes_over, checks, calls, configuration(peer.consistent), links];
    Row { name: name.to_owned(), cells }
}

fn is_isolated(group: &GroupDocument) -> bool {
    let isolated = [Level::CutOff, Level::Refused].map(Level::as_str);
    group.verdict.as_ref().is_some_and(|verdict| isolated.contains(&verdict.level.as_str()))
}

/// A node's role, and whether it would take over the groups of which it is not master.
fn standing(
    groups: &[GroupDocument],
    name: &str,
    member: bool,
    standing: Option<&str>,
) -> ((String, Style), (String, Style)) {
    let Some(standing) = standing else {
        // Without quorum, this node cannot tell whether the peer is down or has taken over.
        let takes_over = match groups.iter().all(is_isolated) {
            _ if !member => none(),
            true => ("unknown".into(), FAINT),
            false => bad("NO"),
        };
        return (bad("unreachable"), takes_over);
    };
    if !member {
        return (("witness".into(), Style::new()), none());
    }

    let led: Vec<&str> = groups
        .iter()
        .filter(|group| group.master.as_deref() == Some(name))
        .map(|group| group.name.as_str())
        .collect();
    let role = match led.as_slice() {
        [] if *standing == Standing::Ready => ("standby".into(), Style::new()),
        [] => bad(standing),
        led if led.len() == groups.len() => good("master"),
        [one] => good(&format!("master of {one}")),
        led => good(&format!("master of {}", led.len())),
    };

    let able = |group: &GroupDocument| {
        let mut successors = group.verdict.as_ref()?.able.iter().enumerate();
        successors.find(|(_, it)| it.node == name).map(|(rank, it)| (it.able, rank))
    };
    let others: Vec<(bool, usize)> = groups.iter().filter_map(able).collect();
    let could = others.iter().filter(|(able, _)| *able).count();
    let successors =
        groups.iter().filter_map(|group| group.verdict.as_ref()).flat_map(|it| &it.able);
    let mut own = successors.filter(|it| it.node == name);
    let tries = own.all(|it| it.obstacle.as_deref() == Some("preflight"));

    let takes_over = match (others.as_slice(), could) {
        ([], _) => none(),
        (_, 0) if tries => bad("may fail"),
        (_, 0) => bad("NO"),
        ([(_, 0)], _) => good("yes, next"),
        (others, could) if could == others.len() => good("yes"),
        (others, could) => bad(&format!("{could} of {}", others.len())),
    };
    (role, takes_over)
}

fn configuration(consistent: Option<bool>) -> (String, Style) {
    match consistent {
        Some(true) => good("in sync"),
        Some(false) => bad("DIFFERS"),
        None => none(),
    }
}

fn write_move(page: &mut String, failover: &FailoverDocument) -> fmt::Result {
    let to = failover.to.as_str();
    let at = failover.at.parse::<jiff::Timestamp>().ok();
    let when = at.map_or_else(String::new, |at| {
        format!(" {}, {} ago", at.strftime("%H:%M:%S UTC"), ago(at))
    });

    let from = failover.from.as_deref().filter(|from| *from != to);
    let from = from.map_or_else(String::new, |from| format!("{from} to "));
    let cause = failover.cause.as_deref().map_or_else(String::new, |cause| format!(", {cause}"));

    let stages = [failover.detect_ms, failover.elect_ms, failover.claim_ms];
    // With these causes the old master kept responding, so `detect_ms` is only the age of its last message.
    let responding = ["switchover", "resigned", "preempt", "preventive", "check-failed"];
    let responded = failover.cause.as_deref().is_some_and(|cause| responding.contains(&cause));
    let took = match stages {
        [Some(detect), Some(elect), Some(claim)] if !responded => {
            format!("; detection, election and claim took {:.0} ms", detect + elect + claim)
        }
        [_, Some(elect), Some(claim)] => {
            format!("; election and claim took {:.0} ms", elect + claim)
        }
        [_, _, _] => String::new(),
    };

    writeln!(page, "\n{FAINT}last failover{FAINT:#}{when}: {from}{to}{cause}{took}")
}

/// The time since `at`, in at most two units.
pub(in crate::cli) fn ago(at: jiff::Timestamp) -> String {
    let seconds = jiff::Timestamp::now().duration_since(at).as_secs().max(0);
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3_600 => format!("{} min", seconds / 60),
        3_600..86_400 => format!("{} h {} min", seconds / 3_600, seconds % 3_600 / 60),
        _ => format!("{} d {} h", seconds / 86_400, seconds % 86_400 / 3_600),
    }
}

fn good(text: &str) -> (String, Style) {
    (text.into(), GOOD)
}

fn bad(text: &str) -> (String, Style) {
    (text.into(), BAD)
}

fn none() -> (String, Style) {
    ("–".into(), FAINT)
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
                "preflight_ok": true, "links": [{"up": true, "rtt_us": 600}, {"up": true, "rtt_us": 700}]})
        };
        let healthy = groups.iter().all(|group| group["verdict"]["level"] == "ok");
        json!({"cluster": "web-prod", "node": "lb-a", "standing": "ready", "groups": groups,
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
            \x20        role     takes over  checks         preflight  configuration  links\n\
            lb-a     master   –           pass           pass       in sync        this node\n\
            lb-b     standby  NO          nginx failing  pass       in sync        2 of 2  0.6 ms\n\
            witness  witness  –           –              –          in sync        2 of 2  0.6 ms\n\n\
            alarm no-standby (page, ?): see above\n\
            alarm clock (note, ?): lb-b is 3 s ahead\n\n\
            last failover 00:00:00 UTC, ";
        assert!(page.starts_with(expected), "{page}");
        assert!(
            page.ends_with(
                " ago: lb-b to lb-a, master-crashed; detection, election and claim took 69 ms\n"
            ),
            "{page}"
        );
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
        let row = page.lines().find(|line| line.ends_with("this node")).unwrap();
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
        assert!(page.contains("lb-b     standby  9 of 10"), "{page}");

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
