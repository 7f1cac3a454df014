//! `vipward status --long`: the whole status document as text.

use std::fmt::Write as _;
use std::time::Duration;

use anstyle::Style;
use vipward_admin::api::{
    ArbiterDocument, FailoverDocument, GroupDocument, LvsDocument, LvsServerDocument, PeerDocument,
    StatusDocument,
};
use vipward_core::{CheckState, RoleName};

use super::short;
use crate::cli::style::{BAD, FAINT, GOOD, STRONG};

pub(super) fn write(text: &mut String, status: &StatusDocument) -> std::fmt::Result {
    short::write_verdicts(text, &status.groups)?;

    writeln!(
        text,
        "{STRONG}{}{STRONG:#} in cluster {STRONG}{}{STRONG:#}: {} {FAINT}vipward {}{FAINT:#}",
        status.node, status.cluster, status.standing, status.version
    )?;
    if let Some(reason) = &status.standing_reason {
        writeln!(text, "  {BAD}{reason}{BAD:#}")?;
    } else if status.reference.as_ref().is_some_and(|it| it.consistent == Some(false)) {
        writeln!(text, "  {BAD}its configuration differs from the reference{BAD:#}")?;
    }

    // Alarms come first, because a small window shows only the beginning.
    for alarm in &status.alarms {
        writeln!(
            text,
            "{BAD}alarm{BAD:#} {} {FAINT}since {}{FAINT:#}: {}",
            alarm.name, alarm.since, alarm.message
        )?;
    }

    for group in &status.groups {
        write_group(text, group)?;
    }
    short::write_pending(text, status)?;
    super::lvs::write_unused_servers(text, status)?;
    short::write_warnings(text, status.warnings.iter())?;
    writeln!(text)?;
    super::tested::write(text, &status.groups)?;
    super::tested::write_ignored(text, &status.ignored_facts)?;
    if let Some(lvs) = &status.lvs {
        write_lvs(text, lvs)?;
    }

    writeln!(text, "\n{FAINT}peers{FAINT:#}")?;
    for peer in &status.peers {
        write_peer(text, peer)?;
    }
    short::write_peer_alarms(text, &status.peers, &[])?;

    let unlisted = |_: &&str| status.checks.iter().all(|check| check.state != CheckState::Failing);
    let built_in = status.failing.as_deref().filter(unlisted);
    if !status.checks.is_empty() || built_in.is_some() {
        writeln!(text, "\n{FAINT}checks{FAINT:#}")?;
    }
    if let Some(failure) = built_in {
        writeln!(text, "  {BAD}{failure}{BAD:#}")?;
    }

    for check in &status.checks {
        let style = if check.state == CheckState::Passing { GOOD } else { BAD };
        writeln!(
            text,
            "  {:<12} {style}{}{style:#} {FAINT}since {}{FAINT:#}{}",
            check.name,
            check.state,
            check.since,
            check.reason.as_ref().map_or_else(String::new, |reason| format!(": {reason}"))
        )?;
        if check.comparative {
            writeln!(text, "  {:<12} comparative: a failure counts only while a peer passes", "")?;
        }
        if let Some(at) = &check.certificate_expires {
            writeln!(text, "  {:<12} certificate valid until {at}", "")?;
        }
    }

    // A witness runs no preflight.
    let tries = status.groups.iter().any(|group| group.role != RoleName::None);
    if let (true, Some(ago)) = (tries && status.preflight.ok, status.preflight.checked_ms_ago) {
        let ago = Duration::from_millis(ago).as_secs();
        writeln!(text, "\npreflight {GOOD}passed{GOOD:#} {FAINT}{ago} s ago{FAINT:#}")?;
    }
    for problem in &status.preflight.problems {
        writeln!(text, "\n{BAD}preflight{BAD:#} {problem}")?;
    }

    status.last_failover.as_ref().map_or(Ok(()), |failover| write_failover(text, failover))
}

fn write_group(text: &mut String, group: &GroupDocument) -> std::fmt::Result {
    let role = group.role.as_str();
    let style = match (role, group.master.is_none()) {
        (_, true) | ("holding", _) => BAD,
        ("master", _) => GOOD,
        _ => Style::new(),
    };
    write!(
        text,
        "\ngroup {STRONG}{}{STRONG:#}: {style}{}{style:#}, master {STRONG}{}{STRONG:#}, term {}",
        group.name,
        if *role == RoleName::None { "not a member" } else { short::role_label(role) },
        group.master.as_deref().unwrap_or("none"),
        group.term
    )?;

    // A witness has no priority, and only a master has a lease.
    if let (Some(effective), Some(own)) = (group.effective_priority, group.priority) {
        let lowered = if effective == own { "" } else { ", lowered by its checks" };
        write!(text, ", priority {effective} of {own}{lowered}")?;
    }
    if *role == RoleName::Master {
        write!(text, ", lease {} ms", group.lease_left_ms)?;
    }
    writeln!(text)?;

    if let Some(held) = &group.held {
        let (node, left) = (&held.node, Duration::from_millis(held.left_ms).as_secs_f64());
        writeln!(
            text,
            "  master role reserved for {STRONG}{node}{STRONG:#}, which is restarting: {left:.1} s left"
        )?;
    }

    if let Some(arbiter) = &group.arbiter {
        write_arbiter(text, arbiter)?;
    }

    for address in &group.addresses {
        let age = address
            .verified_ms_ago
            .map_or_else(|| "never verified".into(), |ms| format!("verified {ms} ms ago"));
        let id = &address.id;
        let label = address.address.as_ref().map_or_else(|| id.clone(), |ip| format!("{ip} {id}"));
        match (address.holder.as_deref(), role) {
            // A node that is not a member of the group never queries the cloud for it.
            (None, "none") => {
                writeln!(text, "  {label} {FAINT}not monitored by this node{FAINT:#}")?
            }
            (holder, _) => writeln!(
                text,
                "  {label} held by {} ({}) {FAINT}{age}{FAINT:#}",
                holder.unwrap_or("an unknown owner"),
                address.ownership
            )?,
        }
    }

    Ok(())
}

/// Writes the state of LVS in this machine's kernel.
fn write_lvs(text: &mut String, lvs: &LvsDocument) -> std::fmt::Result {
    write!(text, "\nlvs: {} connections", lvs.connections)?;
    if lvs.synced == Some(false) {
        write!(text, ", {BAD}not synchronized{BAD:#}")?;
    }
    if let Some(sync) = lvs.progress() {
        write!(
            text,
            ", {} has received {} of the {} through {}",
            sync.standby, sync.known, sync.of, sync.master
        )?;
    }
    writeln!(text)?;

    for service in &lvs.services {
        let rate = service.connections_per_second;
        write!(text, "  {} ({}), {rate} new connections/s", service.name, service.scheduler)?;
        if service.too_few {
            write!(text, ", {BAD}too few servers{BAD:#}")?;
        }
        writeln!(text)?;
        write_lvs_servers(text, &service.servers)?;
    }

    if let Some(remark) = &lvs.remark {
        writeln!(text, "  {FAINT}note{FAINT:#} {remark}")?;
    }
    Ok(())
}

/// Lists a limited number of servers, starting with those that need attention.
fn write_lvs_servers(text: &mut String, servers: &[LvsServerDocument]) -> std::fmt::Result {
    const MAX_LISTED: usize = 20;
    let normal = |server: &LvsServerDocument| {
        let is_up = server.state.as_deref().is_none_or(|state| state == "up");
        is_up && !server.drained && server.reason.is_none()
    };

    let mut servers: Vec<&LvsServerDocument> = servers.iter().collect();
    servers.sort_by_key(|server| normal(server));

    for server in servers.iter().take(MAX_LISTED) {
        let (address, active, weight) = (&server.address, server.active, server.weight);
        write!(text, "    {address:<22} weight {weight}, {active} connections")?;
        let drained = server.drained.then_some("drained");
        for note in
            [server.state.as_deref(), drained, server.reason.as_deref()].into_iter().flatten()
        {
            write!(text, ", {note}")?;
        }
        writeln!(text)?;
    }

    if servers.len() > MAX_LISTED {
        writeln!(
            text,
            "    and {} more; see `sudo vipward status --json`",
            servers.len() - MAX_LISTED
        )?;
    }
    Ok(())
}

/// Writes the state of the arbiter.
fn write_arbiter(text: &mut String, arbiter: &ArbiterDocument) -> std::fmt::Result {
    let style = if arbiter.problem.is_none() { FAINT } else { BAD };
    writeln!(text, "  arbiter: {style}{}{style:#}", arbiter.reason)
}

fn write_peer(text: &mut String, peer: &PeerDocument) -> std::fmt::Result {
    let drift = match peer.consistent {
        Some(false) => ", its configuration differs",
        Some(true) | None => "",
    };
    writeln!(
        text,
        "  {STRONG}{:<12}{STRONG:#} {} {}{BAD}{drift}{BAD:#}",
        peer.name,
        peer.role,
        peer.standing.as_deref().unwrap_or("unreachable")
    )?;

    for link in &peer.links {
        let (style, state) = if link.up { (GOOD, "up") } else { (BAD, "down") };
        let rtt = link.rtt_us.map_or_else(|| "-".into(), |us| format!("{:.2} ms", us as f64 / 1e3));
        let heard = link.last_heard_ms;
        let heard = heard
            .map_or_else(|| "no message received".into(), |ms| format!("last message {ms} ms ago"));
        writeln!(
            text,
            "    {:<22} {style}{state:<4}{style:#} round trip {rtt}, {heard}",
            link.address,
        )?;
    }
    Ok(())
}

fn write_failover(text: &mut String, failover: &FailoverDocument) -> std::fmt::Result {
    write!(
        text,
        "\n{FAINT}{}{FAINT:#} {}: {} to {STRONG}{}{STRONG:#} in term {} ({})",
        short::move_label(failover),
        failover.at,
        failover.from.as_deref().unwrap_or("none"),
        failover.to,
        failover.term,
        failover.cause.as_deref().unwrap_or("cause unknown")
    )?;

    // Only the new master knows the duration of every stage.
    let mut sign = ": ";
    for (stage, ms) in [
        ("detect", failover.detect_ms),
        ("elect", failover.elect_ms),
        ("claim", failover.claim_ms),
        ("verify", failover.verify_ms),
    ] {
        if let Some(ms) = ms {
            write!(text, "{sign}{stage} {ms:.1} ms")?;
            sign = ", ";
        }
    }
    writeln!(text)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use serde_json::{Value, json};
    use vipward_admin::api::{Client, ClientError};
    use vipward_test_support::compat_fixtures::read_interface_fixture;

    use super::super::fixture::document;
    use super::super::page;
    use super::*;
    use crate::cli::StatusFormat;
    use crate::cli::wrap::plain;

    fn long(status: &Value) -> String {
        plain(&page(&document(status), StatusFormat::Long))
    }

    fn parse(text: &str) -> Result<StatusDocument, ClientError> {
        Client::new(Path::new("admin.sock")).parse_status(text)
    }

    #[test]
    fn the_status_of_the_previous_release_is_shown() {
        for line in read_interface_fixture("status.jsonl").lines() {
            let status = parse(line).unwrap();
            for form in [StatusFormat::Short, StatusFormat::Long] {
                let page = plain(&page(&status, form));
                assert!(page.contains(&format!("{} in cluster demo", status.node)), "{page}");
            }
        }
    }

    #[test]
    fn unknown_keys_and_values_of_a_newer_daemon_are_accepted() {
        let page = long(
            &json!({"future": 1, "groups": [{"name": "web", "role": "observer", "future": {},
            "verdict": {"group": "web", "level": "future", "sentence": "new", "why": [], "do": []}}]}),
        );
        assert!(page.contains("group web: observer"), "{page}");
    }

    #[test]
    fn text_that_is_not_a_status_document_is_an_error() {
        for text in ["", "<html>", "null", "{}", r#"{"groups": 1}"#] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.starts_with("unexpected response from admin.sock: "), "{error}");
        }
    }

    #[test]
    fn a_witness_shows_no_priority_lease_or_preflight() {
        let status = json!({
            "node": "witness", "cluster": "web-prod", "standing": "ready", "version": "0.1.0",
            "groups": [{"name": "web", "role": "none", "term": 42, "master": "lb-a",
                "lease_left_ms": 0, "priority": null, "effective_priority": null,
                "addresses": [{"kind": "elastic-ip", "id": "eipalloc-0abc", "address": null,
                    "ownership": "unknown", "holder": null, "verified_ms_ago": null}]}],
            "peers": [{"name": "lb-b", "role": "balancer", "standing": null, "consistent": null,
                "links": [{"address": "10.0.1.11:7400", "up": false, "rtt_us": null,
                    "last_heard_ms": null}]}],
            "preflight": {"ok": true, "checked_ms_ago": 5, "problems": []},
            "last_failover": {"group": "web", "term": 42, "from": "lb-b", "to": "lb-a",
                "cause": null, "detect_ms": null, "elect_ms": null, "claim_ms": null,
                "verify_ms": null, "at": "2026-01-01T00:00:00Z"}
        });

        let page = long(&status);
        assert!(page.contains("group web: not a member, master lb-a, term 42\n"), "{page}");
        for absent in ["null", "lease", "preflight", "detect", "?"] {
            assert!(!page.contains(absent), "{absent}: {page}");
        }
    }

    #[test]
    fn causes_and_actions_come_first_starting_with_the_worst_group() {
        let verdict = |group, level, why: &[&str]| {
            json!({"name": group, "verdict": {"group": group, "level": level,
                "sentence": format!("how {group} is"), "why": why, "do": why, "safe": null}})
        };
        let status = json!({"groups": [
            verdict("api", "ok", &[]),
            verdict("web", "at-risk", &["lb-b is in maintenance"]),
        ]});

        let expected = "web AT RISK: how web is\n  Cause:   lb-b is in maintenance\n  Action:  lb-b is in maintenance\n\
                        api OK: how api is\n\n";
        assert!(long(&status).starts_with(expected), "{}", long(&status));

        // The name is omitted if there is only one group.
        let status = json!({"groups": [verdict("api", "ok", &[])]});
        assert!(long(&status).starts_with("OK: how api is\n\n"), "{}", long(&status));
    }

    #[test]
    fn a_master_shows_its_lease_addresses_and_failover_timings() {
        let status = json!({
            "node": "lb-a", "cluster": "web-prod", "standing": "ready", "version": "0.1.0",
            "groups": [{"name": "web", "role": "master", "term": 42, "master": "lb-a",
                "lease_left_ms": 512, "priority": 200, "effective_priority": 150,
                "addresses": [{"kind": "elastic-ip", "id": "eipalloc-0abc",
                    "address": "198.51.100.10", "ownership": "owned", "holder": "lb-a",
                    "verified_ms_ago": 812}]}],
            "preflight": {"ok": true, "checked_ms_ago": 20411, "problems": []},
            "last_failover": {"group": "web", "term": 42, "from": "lb-b", "to": "lb-a",
                "cause": "master-silent", "detect_ms": 640.2, "elect_ms": 1.4, "claim_ms": 212.0,
                "verify_ms": null, "at": "2026-01-01T00:00:00Z"}
        });

        let page = long(&status);
        for present in [
            "master, master lb-a, term 42, priority 150 of 200, lowered by its checks, lease 512 ms",
            "198.51.100.10 eipalloc-0abc held by lb-a (owned) verified 812 ms ago",
            "preflight passed 20 s ago",
            "lb-b to lb-a in term 42 (master-silent): detect 640.2 ms, elect 1.4 ms, claim 212.0 ms\n",
        ] {
            assert!(page.contains(present), "{present}: {page}");
        }
    }
}
