//! `vipward tune`: recommends a heartbeat interval based on measured jitter and loss.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use vipward_admin::api::{Client, HeartbeatStatsDocument, TimingDocument, TuningDocument};
use vipward_sys::duration::format_duration;
use vipward_transport::tuning::MIN_OBSERVATION_PERIOD;

use super::operator::report_client_error;
use super::style::{BAD, FAINT, GOOD, STRONG};
use super::{Exit, print};

/// A shorter measurement gets a warning, because it may miss nightly load.
const FULL_OBSERVATION_PERIOD: Duration = Duration::from_secs(24 * 3_600);

pub(super) async fn tune(socket: &Path, json: bool) -> Exit {
    match Client::new(socket).tuning().await {
        Ok(document) if json => {
            print::out(serde_json::to_string_pretty(&document).unwrap_or_default())
        }
        Ok(document) => print::out(page(&document).trim_end()),
        Err(error) => report_client_error(&error),
    }
}

fn page(document: &TuningDocument) -> String {
    let TuningDocument { advice, enough_data, now, better, seconds, heard, untold } = document;
    let listened = format_duration(Duration::from_secs(*seconds));
    if heard.is_empty() {
        return "No heartbeats have been received yet: try again when `sudo vipward status` shows a peer.\n"
            .to_owned();
    }

    let (interval, changes) = (milliseconds(better.heartbeat_interval_ms), advice != "keep");
    let mut text = match advice.as_str() {
        _ if !enough_data => format!(
            "{STRONG}Not enough data for advice yet.{STRONG:#} All nodes must have exchanged heartbeats for {} at the \
             current interval.",
            format_duration(MIN_OBSERVATION_PERIOD)
        ),
        "faster" => format!("{GOOD}This cluster tolerates {interval}.{GOOD:#}"),
        "steadier" => format!(
            "{BAD}This cluster needs {interval} and {} misses:{BAD:#} the current timing is too tight for the measured \
             delay and loss.",
            better.misses
        ),
        _ => format!("{GOOD}{interval} is right for this cluster.{GOOD:#}"),
    };

    if *enough_data && Duration::from_secs(*seconds) < FULL_OBSERVATION_PERIOD {
        let _ = write!(
            text,
            "\n{BAD}This is based on only {listened}: check again after a day, to include nightly jobs.{BAD:#}"
        );
    }
    if advice == "faster" && better.silent_death_ms < 1_000 {
        text.push_str(
            "\nAnnounced VIPs are interrupted by a firewall reload that outlasts the lease, which is not measured here.",
        );
    }

    let columns = |text: &mut String, name: &str, of: &dyn Fn(&TimingDocument) -> String| {
        let _ = write!(text, "\n{name:<28}{:<12}", of(now)); // Writing to a string cannot fail.
        if changes {
            let _ = write!(text, "{STRONG}{}{STRONG:#}", of(better));
        }
    };
    let _ = write!(
        text,
        "\n\n{FAINT}{:<28}{:<12}{}{FAINT:#}",
        "",
        "now",
        if changes { "recommended" } else { "" }
    );
    columns(&mut text, "heartbeat_interval", &|it| milliseconds(it.heartbeat_interval_ms));
    columns(&mut text, "misses", &|it| it.misses.to_string());
    columns(&mut text, "detection time, at most", &|it| milliseconds(it.silent_death_ms));
    if *enough_data {
        columns(&mut text, "false positives", &|it| times(it.wrong));
    }

    let _ = write!(text, "\n\n{FAINT}{}{FAINT:#}", table_head());
    for one in heard {
        let _ = write!(text, "\n{}", row(one));
    }
    text.push('\n');
    for node in untold {
        let _ = writeln!(text, "{node} reported no statistics: it is down or unreachable");
    }

    if changes {
        let _ = writeln!(
            text,
            "\nSet this in vipward.toml on every node, then run `sudo vipward reload` \
             on one node at a time:\n\n\
             [timing]\nheartbeat_interval = \"{}ms\"\nmisses = {}",
            better.heartbeat_interval_ms, better.misses
        );
    }

    text
}

fn table_head() -> String {
    format!(
        "{:<10} {:<10} {:>10} {:>12} {:>6}  {}",
        "node", "peer", "observed", "heartbeats", "lost", "longest delay"
    )
}

fn row(heard: &HeartbeatStatsDocument) -> String {
    let HeartbeatStatsDocument { node, peer, seconds, heartbeats, lost, late, gone } = heard;
    let latest = late.last_key_value().map_or(0, |(ms, _)| *ms);
    let away = match gone {
        0 => String::new(),
        1 => " (1 outage ignored)".to_owned(),
        more => format!(" ({more} outages ignored)"),
    };
    let listened = format_duration(Duration::from_secs(*seconds));
    format!(
        "{node:<10} {peer:<10} {listened:>10} {heartbeats:>12} {lost:>6}  {}{away}",
        milliseconds(latest.into())
    )
}

fn milliseconds(ms: u64) -> String {
    format!("{ms} ms")
}

/// Formats an expected number of events.
fn times(count: f64) -> String {
    match count {
        seldom if seldom < 0.01 => "none".to_owned(),
        few if few < 10.0 => format!("{few:.1}"),
        many => format!("{many:.0}"),
    }
}
