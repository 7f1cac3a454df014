//! Draws a trial as a timeline for the terminal, at most 100 columns wide.

use std::fmt::Write as _;
use std::time::Duration;

use anstyle::{AnsiColor, Style};
use vipward_core::Timestamp;

use super::client::ClientRequest;
use super::trial::{Trial, ms};

/// The number of columns in a lane, before the fault, and for the outage.
const COLUMNS: u32 = 64;
const COLUMNS_BEFORE_FAULT: u32 = 12;
const OUTAGE_COLUMNS: u32 = 20;
/// The minimum time per column: half of the client's request interval.
const MIN_COLUMN_DURATION: Duration = Duration::from_micros(2500);
/// The maximum time shown before the fault. Before that, the lab was still starting.
const MAX_LEAD_TIME: Duration = Duration::from_millis(250);
/// The width of a stage's bar.
const CELLS: usize = 18;
/// A response that takes a frozen or isolated master longer than this was sent after it recovered.
const LATE_THRESHOLD: Duration = Duration::from_millis(10);

pub(super) const OLD: Style = AnsiColor::Cyan.on_default();
pub(super) const NEW: Style = AnsiColor::Green.on_default();
pub(super) const LOST: Style = AnsiColor::Red.on_default().bold();
const FAINT: Style = Style::new().dimmed();
const STRONG: Style = Style::new().bold();

/// The whole picture, with colours; `anstream` strips them where there is no terminal.
pub(crate) fn draw(trial: &Trial) -> String {
    let mut text = String::new();
    let _ = lanes(&mut text, trial); // Writing to a string cannot fail.
    let _ = stages(&mut text, trial);
    let _ = summary(&mut text, trial);
    text
}

/// Returns the number of columns before the fault, and the time per column.
fn window(trial: &Trial) -> (u32, Duration) {
    let outage = Duration::from_secs_f64(trial.outage_ms.max(0.0) / 1e3);
    let observed = trial.history.last().map_or(outage, |last| last.sent.since(trial.faulted));
    let column = (outage / OUTAGE_COLUMNS).min(observed / COLUMNS).max(MIN_COLUMN_DURATION);
    let lead =
        u32::try_from(MAX_LEAD_TIME.as_nanos() / column.as_nanos()).unwrap_or(COLUMNS_BEFORE_FAULT);
    (lead.min(COLUMNS_BEFORE_FAULT), column)
}

/// Draws the requests by send time, in one lane for each host and one for lost requests.
fn lanes(text: &mut String, trial: &Trial) -> std::fmt::Result {
    let (before, column) = window(trial);
    let begin = trial.faulted - column * before;
    let new = trial.new_master.as_deref().unwrap_or("lb-b");

    let mut late = false;
    writeln!(text)?;
    for (who, style) in [(Some(trial.old_master.as_str()), OLD), (Some(new), NEW), (None, LOST)] {
        write!(text, "  {style}{:<8}{style:#} ", who.unwrap_or("lost"))?;
        for index in 0..COLUMNS {
            let from = begin + column * index;
            let marks = sent_in(&trial.history, from, from + column).iter();
            let mark = marks.filter_map(|request| Mark::of(request, who, trial)).max();
            late |= mark == Some(Mark::Late);
            match mark {
                Some(mark) => write!(text, "{style}{}{style:#}", mark.as_str())?,
                None => write!(text, "{FAINT}·{FAINT:#}")?,
            }
        }
        writeln!(text)?;
    }

    let fault = usize::try_from(before).unwrap_or(0);
    let (old, shown) = (&trial.old_master, ms(column));
    write!(text, "  {:<8} {:>fault$}{LOST}▲{LOST:#} {}", "", "", trial.fault)?;
    write!(text, "  {FAINT}requests by send time, {shown:.1} ms per column")?;
    if late {
        write!(text, "\n  {:<8} {:>fault$}▒ delayed until {old} resumed", "", "")?;
    }
    writeln!(text, "{FAINT:#}\n")
}

/// The requests sent during a column, or the preceding request if there are none.
fn sent_in(history: &[ClientRequest], from: Timestamp, to: Timestamp) -> &[ClientRequest] {
    let first = history.partition_point(|request| request.sent < from);
    let end = history.partition_point(|request| request.sent < to);
    let first = if first == end { first.saturating_sub(1) } else { first };
    history.get(first..end).unwrap_or_default()
}

/// Whether the old master recovers after the failover.
fn comes_back(trial: &Trial) -> bool {
    matches!(trial.fault, "freeze" | "partition")
}

/// The outcome of a request. Each column shows the greatest value.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
enum Mark {
    Late,
    Served,
    Lost,
}

impl Mark {
    /// The request's mark in the lane of the host `who`. `None` selects the lane of lost requests.
    fn of(request: &ClientRequest, who: Option<&str>, trial: &Trial) -> Option<Self> {
        match (&request.answered, who) {
            (Some((at, by)), Some(who)) if by.as_ref() == who => {
                let away = comes_back(trial) && request.sent >= trial.faulted;
                let late =
                    away && who == trial.old_master && at.since(request.sent) > LATE_THRESHOLD;
                Some(if late { Self::Late } else { Self::Served })
            }
            (None, None) => Some(Self::Lost),
            (Some(_), _) | (None, Some(_)) => None,
        }
    }

    fn as_str(self) -> &'static str {
        match self {
            Self::Late => "▒",
            Self::Served => "█",
            Self::Lost => "×",
        }
    }
}

/// Draws the stages of the failover, each with a bar for its share of the total time.
fn stages(text: &mut String, trial: &Trial) -> std::fmt::Result {
    let old = &trial.old_master;
    let new = trial.new_master.as_deref().unwrap_or("no node");

    let what = match trial.fault {
        "crash" | "rejoin" => "SIGKILL to daemon and web server",
        "freeze" => "SIGSTOP to daemon and web server",
        "partition" => "isolated from peers, clients and EC2",
        "stop" => "SIGTERM to the daemon",
        _ => "switchover requested",
    };
    writeln!(
        text,
        "  {FAINT}{:>9} ms{FAINT:#}  {LOST}{:<7}{LOST:#}  {:>8}     {LOST}{:<CELLS$}{LOST:#}  \
         {STRONG}{old}{STRONG:#}  {what}",
        "+0.0", "fault", "", "▲"
    )?;

    let detected = match trial.cause.as_deref() {
        Some("master-crashed") => format!("connections refused: {old} crashed"),
        Some("master-silent") => "heartbeat timeout".to_owned(),
        Some("switchover" | "resigned") => format!("{old} resigned in its favour"),
        _ => "the group has no master".to_owned(),
    };
    let elected = format!("elected by a majority in term {}", trial.term.unwrap_or(0));
    let call = trial.calls.iter().find(|call| call.outcome == "ok");
    let claimed = call.map_or_else(String::new, |call| {
        let id: String = call.request_id.chars().take(8).collect();
        format!("EC2 accepts {} {id}…", call.operation)
    });
    let stages = [
        ("detect", trial.detect_ms, detected),
        ("elect", trial.elect_ms, elected),
        ("claim", trial.claim_ms, claimed),
        ("visible", trial.visible_ms, "traffic follows: the client is served".to_owned()),
    ];

    let all: f64 = stages.iter().filter_map(|(_, took, _)| *took).sum();
    let mut at = 0.0;
    for (stage, took, what) in &stages {
        let Some(took) = took else { continue };
        let bar = bar(at, at + took, all);
        at += took;
        writeln!(
            text,
            "  {FAINT}{at:>+9.1} ms{FAINT:#}  {NEW}{stage:<7}{NEW:#}  {took:>8.1} ms  \
             {NEW}{bar}{NEW:#}  {STRONG}{new}{STRONG:#}  {what}"
        )?;
    }
    writeln!(text)
}

/// A bar from `from` to `to`, where `all` milliseconds span [`CELLS`] cells. At least one cell is filled.
fn bar(from: f64, to: f64, all: f64) -> String {
    let cells = u32::try_from(CELLS).unwrap_or(0);
    let reached = |at: f64| {
        let share = at / all * f64::from(cells);
        (1..=cells).take_while(|cell| f64::from(*cell) <= share).count()
    };
    let start = reached(from).min(CELLS - 1);
    let length = reached(to).saturating_sub(start).max(1);
    format!("{:start$}{:<rest$}", "", "█".repeat(length), rest = CELLS - start)
}

fn summary(text: &mut String, trial: &Trial) -> std::fmt::Result {
    let outage = trial.outage_ms;
    writeln!(
        text,
        "  {STRONG}client outage {outage:.1} ms{STRONG:#} (longest gap between responses): {} of {} requests lost",
        trial.requests.lost, trial.requests.sent,
    )?;

    if let Some(call) = trial.calls.iter().find(|call| call.outcome == "ok") {
        let own = ms(call.arrived.since(trial.faulted));
        let cloud = call.ms + trial.visible_ms.unwrap_or(0.0);
        writeln!(
            text,
            "  vipward: {own:.1} ms from fault to API call; simulated EC2: {cloud:.1} ms from call to traffic"
        )?;
        if cloud > own {
            writeln!(
                text,
                "  the outage is the cloud's move, which `seamless` avoids only while the master's host is up"
            )?;
        }
    }

    let quiet = trial.calls.iter().all(|call| call.node != trial.old_master);
    if comes_back(trial) && quiet {
        let old = &trial.old_master;
        writeln!(text, "  {old} returned after the failover, and made no cloud API call")?;
    }

    writeln!(
        text,
        "  a default keepalived waits 3 × 1 s + skew = {:.1} s before its hook makes the same call",
        trial.keepalived_ms / 1e3,
    )?;

    let verdict = if trial.passed() {
        format!("  {NEW}✔ the VIP failed over exactly once, and clients are served again{NEW:#}")
    } else {
        format!("  {LOST}✘ the failover did not go as expected: --json lists the API calls{LOST:#}")
    };
    writeln!(text, "{verdict}")
}
