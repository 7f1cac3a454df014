//! What a person sees first of a cluster: whether clients are served and what to do, a row for each node, and the
//! last move.

use std::collections::BTreeSet;
use std::fmt::{self, Write as _};
use std::path::Path;

use anstyle::Style;
use serde_json::Value;
use vipward_core::Level;

use super::ask::failed;
use super::show::{BAD, FAINT, GOOD, STRONG, ask};
use super::{Exit, print};

/// So many groups that are well get a line of their own.
const WELL: usize = 3;

/// `vipward status --check`: one line, and how monitoring plugins exit.
pub(super) async fn check(socket: &Path) -> Exit {
    let status = match ask(socket).await {
        Ok((_, status)) => status,
        Err(error) => return failed(&error),
    };
    let Some((level, line)) = check_line(&status) else {
        print::err("UNKNOWN: this daemon is older than the command, and judges nothing");
        return Exit::NoDaemon;
    };
    match (print::out(line), level) {
        (Exit::Done, Level::Ok) => Exit::Done,
        (Exit::Done, Level::AtRisk) => Exit::Warning,
        (Exit::Done, Level::Down | Level::CutOff | Level::Refused) => Exit::Critical,
        (failed, _) => failed,
    }
}

/// The worst group's verdict in one line.
fn check_line(status: &Value) -> Option<(Level, String)> {
    let groups = status["groups"].as_array()?;
    let verdicts = sorted(groups);
    let (level, worst) = verdicts.first()?;
    let mut line = format!("{}: ", level.title());
    if verdicts.len() > 1 {
        let wrong = verdicts.iter().filter(|(level, _)| *level != Level::Ok).count();
        line += &match wrong {
            0 => format!("{} groups, the first: ", verdicts.len()),
            wrong => format!("{wrong} of {} groups, {}: ", verdicts.len(), text(&worst["group"])),
        };
    }
    line += text(&worst["sentence"]);
    if *level != Level::Ok {
        let why: Vec<&str> = all(&worst["why"]).map(text).collect();
        if !why.is_empty() {
            line += &format!("; {}", why.join("; "));
        }
    }
    Some((*level, line))
}

pub(super) fn write(page: &mut String, status: &Value) -> fmt::Result {
    let groups = status["groups"].as_array().map_or(&[][..], Vec::as_slice);
    writeln!(
        page,
        "{STRONG}{}{STRONG:#} in cluster {STRONG}{}{STRONG:#}{FAINT}{}{FAINT:#}{}",
        text(&status["node"]),
        text(&status["cluster"]),
        roles(groups),
        if text(&status["cloud"]) == "simulated" {
            "  simulated cloud: no real address moves"
        } else {
            ""
        }
    )?;
    write_verdicts(page, groups)?;
    write_nodes(page, status, groups)?;
    write_draining(page, &status["draining"])?;
    write_reasons(page, &status["checks"])?;
    write_alarms(
        page,
        &status["alarms"],
        status["groups"].as_array().is_some_and(|it| it.len() > 1),
    )?;
    write_move(page, &status["last_failover"])
}

/// What the node that was asked is in each group.
fn roles(groups: &[Value]) -> String {
    let role = |group: &Value| format!("{}: {}", text(&group["name"]), text(&group["role"]));
    match groups {
        [] => String::new(),
        few if few.len() <= WELL => {
            format!(" ({})", few.iter().map(role).collect::<Vec<_>>().join(", "))
        }
        many => {
            let led = many.iter().filter(|group| group["role"] == "master").count();
            format!(" (master of {led} of {} groups)", many.len())
        }
    }
}

/// Connections of before a planned move, while they end.
pub(super) fn write_draining(page: &mut String, draining: &Value) -> fmt::Result {
    let (Some(connections), Some(left)) =
        (draining["connections"].as_u64(), draining["left_s"].as_u64())
    else {
        return Ok(());
    };
    writeln!(page, "\n{}: {connections} connections left, {left} s", text(&draining["node"]))
}

/// Why this node's checks fail, where no verdict has said it.
fn write_reasons(page: &mut String, checks: &Value) -> fmt::Result {
    for check in all(checks).filter(|check| check["state"] == "failing") {
        let name = text(&check["name"]);
        let told = |reason: &str| page.contains(reason) && page.contains(name);
        if let Some(reason) = check["reason"].as_str().filter(|reason| !told(reason)) {
            writeln!(page, "\n{BAD}{name} fails{BAD:#}: {reason}")?;
        }
    }
    Ok(())
}

/// Those that the verdicts explain by name only.
fn write_alarms(page: &mut String, alarms: &Value, several: bool) -> fmt::Result {
    let (told, others): (Vec<&Value>, Vec<&Value>) =
        all(alarms).partition(|alarm| alarm["explained"] == true);
    if !told.is_empty() || !others.is_empty() {
        writeln!(page)?;
    }
    for alarm in others {
        let (name, message) = (text(&alarm["name"]), text(&alarm["message"]));
        let group = alarm["group"].as_str().filter(|_| several);
        let group = group.map_or_else(String::new, |group| format!(" of {group}"));
        writeln!(page, "{BAD}alarm{BAD:#} {name}{group}: {message}")?;
    }
    // Many groups may have the same one.
    let names: BTreeSet<&str> = told.iter().map(|alarm| text(&alarm["name"])).collect();
    let names: Vec<&str> = names.into_iter().collect();
    match names.as_slice() {
        [] => Ok(()),
        names => writeln!(page, "{BAD}alarm{BAD:#} {}: explained above", names.join(", ")),
    }
}

/// Of each group whether its clients are served, and what to do, the worst first.
pub(super) fn write_verdicts(page: &mut String, groups: &[Value]) -> fmt::Result {
    let verdicts = sorted(groups);
    let well = verdicts.iter().filter(|(level, _)| *level == Level::Ok).count();
    let shown = if well > WELL { verdicts.len() - well } else { verdicts.len() };
    for (level, verdict) in verdicts.iter().take(shown) {
        let style = if *level == Level::Ok { GOOD } else { BAD };
        let group = text(&verdict["group"]);
        let group = if verdicts.len() > 1 { format!("{group} ") } else { String::new() };
        let sentence = text(&verdict["sentence"]);
        writeln!(page, "{group}{style}{}{style:#}: {STRONG}{sentence}{STRONG:#}", level.title())?;
        let why = all(&verdict["why"]).map(|it| ("why", it));
        let lines = why.chain(all(&verdict["do"]).map(|it| ("do", it)));
        for (word, line) in lines.chain(Some(("safe", &verdict["safe"]))) {
            if let Some(line) = line.as_str() {
                writeln!(page, "  {FAINT}{word:<4}{FAINT:#}  {line}")?;
            }
        }
    }
    if shown < verdicts.len() {
        let more = if shown > 0 { "the other " } else { "all " };
        writeln!(page, "{GOOD}{}{GOOD:#}: {more}{well} groups", Level::Ok.title())?;
    }
    if verdicts.is_empty() { Ok(()) } else { writeln!(page) }
}

/// The verdicts of all groups, the worst first.
fn sorted(groups: &[Value]) -> Vec<(Level, &Value)> {
    let verdicts = groups.iter().filter_map(|group| {
        let verdict = &group["verdict"];
        let level = Level::ALL.into_iter().find(|level| verdict["level"] == level.as_str())?;
        Some((level, verdict))
    });
    let mut verdicts: Vec<(Level, &Value)> = verdicts.collect();
    verdicts.sort_by_key(|(level, _)| *level);
    verdicts
}

/// What a node is, in the words of the table; the second of each pair tells how it is.
struct Row {
    name: String,
    cells: [(String, Style); 6],
}

const HEADS: [&str; 6] = ["role", "takes over", "checks", "cloud calls", "configuration", "links"];

fn write_nodes(page: &mut String, status: &Value, groups: &[Value]) -> fmt::Result {
    let me = text(&status["node"]);
    let peers = all(&status["peers"]);
    let mut rows = vec![own_row(status, groups, me)];
    rows.extend(peers.map(|peer| peer_row(peer, groups)));
    rows.sort_by(|a, b| a.name.cmp(&b.name));
    let width = |of: &dyn Fn(&Row) -> usize, head: &str| {
        rows.iter().map(of).max().unwrap_or_default().max(head.chars().count())
    };
    let name = width(&|row| row.name.chars().count(), "");
    let widths: Vec<usize> = HEADS
        .iter()
        .enumerate()
        .map(|(index, head)| {
            width(&|row| row.cells.get(index).map_or(0, |(cell, _)| cell.chars().count()), head)
        })
        .collect();
    let mut heads = " ".repeat(name);
    for (head, width) in HEADS.iter().zip(&widths) {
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

fn own_row(status: &Value, groups: &[Value], me: &str) -> Row {
    let checks: Vec<&Value> = all(&status["checks"]).collect();
    let member = groups.iter().any(|group| !group["priority"].is_null());
    let failing = checks.iter().filter(|check| check["state"] == "failing");
    let failing: Vec<&str> = failing.map(|check| text(&check["name"])).collect();
    let checks = match (failing.as_slice(), status["failing"].as_str()) {
        ([], Some(built_in)) => failing_check(built_in),
        ([], None) if checks.is_empty() => none(),
        ([], None) => good("pass"),
        ([one], _) => bad(&format!("{one} failing")),
        (more, _) => bad(&format!("{} failing", more.len())),
    };
    let calls = match status["preflight"]["ok"].as_bool() {
        _ if !member => none(),
        Some(false) => bad("REFUSED"),
        Some(true) | None => good("permitted"),
    };
    let consistent = status["reference"]["consistent"].as_bool();
    let (role, takes_over) = standing(groups, me, member, status["standing"].as_str());
    let holding = groups.iter().any(|group| group["role"] == "holding");
    let role = if holding { bad("holding") } else { role };
    let cells =
        [role, takes_over, checks, calls, configuration(consistent), ("this one".into(), FAINT)];
    Row { name: me.to_owned(), cells }
}

/// The cell for a failure of the form `NAME (REASON)`.
fn failing_check(failure: &str) -> (String, Style) {
    bad(&format!("{} failing", failure.split(" (").next().unwrap_or(failure)))
}

fn peer_row(peer: &Value, groups: &[Value]) -> Row {
    let name = text(&peer["name"]);
    let member = peer["role"] != "witness";
    let heard = !peer["standing"].is_null();
    let has_checks = groups.iter().any(|group| group["name"].is_string()) && member && heard;
    let checks = match peer["failing"].as_str() {
        Some(check) => failing_check(check),
        None if has_checks => good("pass"),
        None => none(),
    };
    let calls = match peer["preflight_ok"].as_bool().filter(|_| member) {
        None => none(),
        Some(true) => good("permitted"),
        Some(false) => bad("REFUSED"),
    };
    let links: Vec<&Value> = all(&peer["links"]).collect();
    let up = links.iter().filter(|link| link["up"] == true).count();
    let trip =
        links.iter().filter_map(|link| link["rtt_us"].as_f64()).fold(f64::INFINITY, f64::min);
    let trip =
        if trip.is_finite() && up > 0 { format!("  {:.1} ms", trip / 1e3) } else { String::new() };
    let links =
        (format!("{up} of {}{trip}", links.len()), if up == links.len() { GOOD } else { BAD });
    let (role, takes_over) = standing(groups, name, member, peer["standing"].as_str());
    let cells =
        [role, takes_over, checks, calls, configuration(peer["consistent"].as_bool()), links];
    Row { name: name.to_owned(), cells }
}

/// What a node is in the groups, and whether it would take over those that it does not lead.
fn standing(
    groups: &[Value],
    name: &str,
    member: bool,
    standing: Option<&str>,
) -> ((String, Style), (String, Style)) {
    let Some(standing) = standing else {
        return (bad("not heard"), if member { bad("NO") } else { none() });
    };
    if !member {
        return (("votes".into(), Style::new()), none());
    }
    let led: Vec<&str> = groups
        .iter()
        .filter(|group| group["master"] == name)
        .map(|group| text(&group["name"]))
        .collect();
    let role = match led.as_slice() {
        [] if standing == "ready" => ("standby".into(), Style::new()),
        [] => bad(standing),
        led if led.len() == groups.len() => good("master"),
        [one] => good(&format!("master of {one}")),
        led => good(&format!("master of {}", led.len())),
    };
    let able = |group: &Value| {
        let able =
            all(&group["verdict"]["able"]).enumerate().find(|(_, able)| able["node"] == name);
        able.map(|(place, able)| (able["able"] == true, place))
    };
    let others: Vec<(bool, usize)> = groups.iter().filter_map(able).collect();
    let could = others.iter().filter(|(able, _)| *able).count();
    let takes_over = match (others.as_slice(), could) {
        ([], _) => none(),
        (_, 0) => bad("NO"),
        ([(_, 0)], _) => good("yes, next"),
        (others, could) if could == others.len() => good("yes"),
        (others, could) => bad(&format!("{could} of {}", others.len())),
    };
    (role, takes_over)
}

fn configuration(consistent: Option<bool>) -> (String, Style) {
    match consistent {
        Some(true) => good("equal"),
        Some(false) => bad("DIFFERS"),
        None => none(),
    }
}

fn write_move(page: &mut String, failover: &Value) -> fmt::Result {
    let Some(to) = failover["to"].as_str() else { return Ok(()) };
    let at = failover["at"].as_str().and_then(|at| at.parse::<jiff::Timestamp>().ok());
    let when = at.map_or_else(String::new, |at| {
        format!(" {}, {} ago", at.strftime("%H:%M:%S UTC"), ago(at))
    });
    let from = failover["from"].as_str().filter(|from| *from != to);
    let from = from.map_or_else(String::new, |from| format!("{from} to "));
    let cause = failover["cause"].as_str().map_or_else(String::new, |cause| format!(", {cause}"));
    let stages = ["detect_ms", "elect_ms", "claim_ms"].map(|key| failover[key].as_f64());
    // Until it handed over, the old master served.
    let planned = ["switchover", "resigned", "preempt", "preventive"];
    let served = failover["cause"].as_str().is_some_and(|cause| planned.contains(&cause));
    let took = match stages {
        [_, Some(elect), Some(claim)] if served => format!("; moved after {:.0} ms", elect + claim),
        [detect, Some(elect), Some(claim)] => {
            format!("; moved after {:.0} ms", detect.unwrap_or_default() + elect + claim)
        }
        [_, _, _] => String::new(),
    };
    writeln!(page, "\n{FAINT}last move{FAINT:#}{when}: {from}{to}{cause}{took}")
}

/// How long ago that was, in its two largest units.
pub(super) fn ago(at: jiff::Timestamp) -> String {
    let seconds = jiff::Timestamp::now().duration_since(at).as_secs().max(0);
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3_600 => format!("{} min", seconds / 60),
        3_600..86_400 => format!("{} h {} min", seconds / 3_600, seconds % 3_600 / 60),
        _ => format!("{} d {} h", seconds / 86_400, seconds % 86_400 / 3_600),
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or("-")
}

fn all(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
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
    use serde_json::json;

    use super::super::frame::plain;
    use super::*;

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
        let well = groups.iter().all(|group| group["verdict"]["level"] == "ok");
        json!({"cluster": "web-prod", "node": "lb-a", "standing": "ready", "groups": groups,
            "reference": {"consistent": true}, "checks": [{"state": "passing"}], "preflight": {"ok": true},
            "peers": [peer("lb-b", "balancer", (!well).then_some("nginx (status 503)")), peer("witness", "witness", None)],
            "alarms": [{"name": "no-standby", "message": "x", "explained": true}, {"name": "clock", "message": "lb-b is 3 s ahead"}],
            "last_failover": {"to": "lb-a", "from": "lb-b", "cause": "master-crashed", "at": "2026-01-01T00:00:00Z",
                "detect_ms": 2.0, "elect_ms": 1.0, "claim_ms": 66.0}})
    }

    fn short(status: &Value) -> String {
        let mut page = String::new();
        write(&mut page, status).unwrap();
        plain(&page)
    }

    #[test]
    fn what_is_wrong_comes_first_then_a_row_for_each_node_then_the_last_move() {
        let page = short(&status(vec![verdict("web", "at-risk", &["lb-b fails"], false)]));
        let expected = "lb-a in cluster web-prod (web: master)\n\
            AT RISK: how web is\n  why   lb-b fails\n  do    lb-b fails\n\n\
            \x20        role     takes over  checks         cloud calls  configuration  links\n\
            lb-a     master   –           pass           permitted    equal          this one\n\
            lb-b     standby  NO          nginx failing  permitted    equal          2 of 2  0.6 ms\n\
            witness  votes    –           –              –            equal          2 of 2  0.6 ms\n\n\
            alarm clock: lb-b is 3 s ahead\n\
            alarm no-standby: explained above\n\n\
            last move 00:00:00 UTC, ";
        assert!(page.starts_with(expected), "{page}");
        assert!(
            page.ends_with(" ago: lb-b to lb-a, master-crashed; moved after 69 ms\n"),
            "{page}"
        );
    }

    #[test]
    fn the_own_row_shows_a_failing_built_in_check() {
        let mut status = status(vec![verdict("web", "down", &[], false)]);
        status["failing"] = json!("vip-interface (eth1 is down or has no carrier)");
        let page = short(&status);
        let row = page.lines().find(|line| line.ends_with("this one")).unwrap();
        assert!(row.contains("vip-interface failing"), "{page}");
    }

    #[test]
    fn why_a_check_fails_is_said_once() {
        for (why, again) in [("disk is full", false), ("something else", true)] {
            let mut status = status(vec![verdict("web", "at-risk", &[why], true)]);
            status["checks"] =
                json!([{"name": "disk", "state": "failing", "reason": "disk is full"}]);
            let page = short(&status);
            assert!(page.contains("disk is full"), "{page}");
            assert_eq!(page.contains("disk fails: disk is full"), again, "{page}");
        }
    }

    #[test]
    fn many_groups_that_are_well_take_one_line() {
        let well = (0..9).map(|group| verdict(&format!("g{group}"), "ok", &[], true));
        let groups: Vec<Value> = well.chain([verdict("api", "down", &["why"], false)]).collect();
        let page = short(&status(groups.clone()));
        let first = "lb-a in cluster web-prod (master of 10 of 10 groups)\napi DOWN: how api is\n  why   why\n  do    why\nOK: the other 9 groups\n\n";
        assert!(page.starts_with(first), "{page}");
        assert!(page.contains("lb-b     standby  9 of 10"), "{page}");
        let line = check_line(&status(groups)).unwrap();
        assert_eq!(line, (Level::Down, "DOWN: 1 of 10 groups, api: how api is; why".into()));
    }

    #[test]
    fn one_line_for_monitoring() {
        let line =
            |level, why: &[&str]| check_line(&status(vec![verdict("web", level, why, true)]));
        assert_eq!(line("ok", &["unchecked"]), Some((Level::Ok, "OK: how web is".into())));
        let risk = "AT RISK: how web is; lb-b fails".into();
        assert_eq!(line("at-risk", &["lb-b fails"]), Some((Level::AtRisk, risk)));
        assert_eq!(check_line(&json!({"groups": [{"name": "web"}]})), None);
    }
}
