//! `vipward signals`: shows the host metrics used for proactive failover, or replays the rules on recorded samples.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use vipward_admin::api::{Client, SignalDocument, SignalsDocument};
use vipward_admin::journal::parse_since;
use vipward_config as config;
use vipward_core::Permille;
use vipward_host::prevention::{
    RECORDING_DIRECTORY, RecordedSample, Recording, ReplayEvent, ReplayOutcome, RuleOverride,
    Signal, SignalRules, format_percent, read_recording, replay,
};
use vipward_sys::duration::format_duration;

use super::operator::report_client_error;
use super::style::{BAD, FAINT, GOOD, STRONG};
use super::{Exit, print};

/// The table's columns to the left of the peer columns.
const TABLE_HEADER: &str = "signal           kind        now   limit";

pub(super) async fn signals(socket: &Path, json: bool) -> Exit {
    let document = match Client::new(socket).signals().await {
        Ok(document) => document,
        Err(error) => return report_client_error(&error),
    };

    if json {
        return match serde_json::to_string(&document) {
            Ok(text) => print::out(text),
            Err(error) => report_error(format_args!("cannot format the JSON document: {error}")),
        };
    }
    print::out(table(&document).trim_end())
}

fn report_error(what: impl std::fmt::Display) -> Exit {
    print::err(format_args!("error: {what}"));
    Exit::Failed
}

fn table(document: &SignalsDocument) -> String {
    let SignalsDocument { node, mode, signals, warnings } = document;
    let mut text = String::new();
    let what = match mode.as_str() {
        "act" => "degradation triggers a switchover if a standby is healthier",
        "watch" => "degradation is reported but does not trigger a switchover",
        _ => "nothing is monitored: this node is a witness, or [prevention] is off",
    };

    // Writing to a string cannot fail.
    let _ = writeln!(text, "{STRONG}{node}{STRONG:#}: {what} {FAINT}(mode {mode}){FAINT:#}");
    if signals.is_empty() {
        return text;
    }

    let peers: Vec<&String> = signals.iter().flat_map(|signal| signal.peers.keys()).collect();
    let mut peers: Vec<&str> = peers.into_iter().map(String::as_str).collect();
    peers.sort_unstable();
    peers.dedup();

    let _ = write!(text, "{FAINT}{TABLE_HEADER}");
    for peer in &peers {
        let _ = write!(text, "  {peer:>8}");
    }
    let _ = writeln!(text, "  state{FAINT:#}");

    for signal in signals {
        let now = format_value(signal, signal.value);
        let limit = signal.limit.map_or_else(|| "-".to_owned(), format_percent);
        let _ = write!(text, "{:<16} {:<7} {now:>7} {limit:>7}", signal.name, signal.kind);
        for peer in &peers {
            let width = peer.len().max(8);
            let _ = write!(
                text,
                "  {:>width$}",
                format_value(signal, signal.peers.get(*peer).copied())
            );
        }

        let over_limit = signal.value.zip(signal.limit).is_some_and(|(now, limit)| now >= limit);
        let (style, state) = match signal.state.as_str() {
            "raised" => (BAD, "raised"),
            // The value has not been over the limit for the signal's hold time yet.
            "well" if over_limit => (BAD, "pending"),
            "well" => (GOOD, "healthy"),
            other => (FAINT, other),
        };
        let _ = write!(text, "  {style}{state}{style:#}");

        if let Some(since) = &signal.since {
            let _ = write!(text, " since {since}");
        }
        if let Some(within) = signal.full_in_s {
            let _ = write!(
                text,
                ", full in {}",
                format_duration(std::time::Duration::from_secs(within))
            );
        }
        text.push('\n');
    }

    for warning in warnings {
        let _ = writeln!(text, "warning: {warning}");
    }
    text
}

fn format_value(signal: &SignalDocument, value: Option<f64>) -> String {
    match value {
        None => "-".to_owned(),
        Some(value) if signal.counted => format!("{value:.0}"),
        Some(value) => format_percent(value),
    }
}

/// The recording and the rules for `signals --replay`.
pub(super) struct ReplayOptions<'a> {
    /// A recording file, or the start time within this node's own recording.
    pub(super) what: &'a str,
    /// A peer's recording to compare with.
    pub(super) peer: Option<&'a Path>,
    /// Overrides of the configured rules.
    pub(super) changes: &'a [String],
    /// The configuration file.
    pub(super) config: &'a Path,
}

/// Evaluates the rules against a recording. Does not need a running daemon.
pub(super) fn replay_recorded(options: &ReplayOptions<'_>) -> Exit {
    let config = if options.config.exists() {
        match config::load(options.config) {
            Ok(config) => Some(config),
            Err(errors) => return report_error(errors),
        }
    } else {
        None
    };

    let mut rules =
        config.as_ref().map_or_else(SignalRules::default, |config| config.prevention.rules.clone());
    for change in options.changes {
        if let Err(why) = change_rule(&mut rules, change) {
            print::err(format_args!("error: --set {change}: {why}"));
            return Exit::Usage;
        }
    }

    let file = PathBuf::from(options.what);
    let (path, since) = if file.exists() {
        (file, Timestamp::MIN)
    } else {
        let Some(config) = &config else {
            return report_error(format_args!(
                "{} is not a recording file, and {} is missing, so this node's recording cannot be located",
                options.what,
                options.config.display()
            ));
        };
        match parse_since(options.what) {
            Ok(since) => (config.state.directory.join(RECORDING_DIRECTORY), since),
            Err(error) => return report_error(format_args!("--replay: {error}")),
        }
    };

    let own = match read_recording(&path, since) {
        Ok(own) => valid_samples(own),
        Err(error) => return report_error(error),
    };
    let peer = match options.peer.map(|peer| read_recording(peer, Timestamp::MIN)).transpose() {
        Ok(peer) => peer.map(valid_samples),
        Err(error) => return report_error(error),
    };

    print::out(format_replay(&own, &replay(&rules, &own, peer.as_deref())).trim_end())
}

/// Returns the samples of a recording, and warns about lines that could not be parsed.
fn valid_samples(recording: Recording) -> Vec<RecordedSample> {
    if let Some(error) = recording.first_malformed {
        print::err(format_args!(
            "warning: lines skipped: {}; the first is {error}",
            recording.malformed
        ));
    }
    recording.samples
}

fn format_replay(own: &[RecordedSample], found: &[ReplayEvent]) -> String {
    let (Some((first, _)), Some((last, _))) = (own.first(), own.last()) else {
        return "nothing was recorded in that period".to_owned();
    };

    let mut text = String::new();
    for ReplayEvent { at, signal, description: what, outcome: follows } in found {
        let follows = match (follows, signal) {
            (ReplayOutcome::Switchover(Some(theirs)), _) => {
                format!("would switch over: the peer is at {theirs}")
            }
            (ReplayOutcome::Switchover(None), _) => {
                "would switch over if the peer is healthier".into()
            }
            (ReplayOutcome::PeerNotHealthier(theirs), _) => {
                format!(
                    "no switchover: the peer's value is {}",
                    theirs.map_or("unknown".into(), |it: Permille| it.to_string())
                )
            }
            (ReplayOutcome::RateLimited, _) => {
                "no switchover: the last was too recent, or the daily limit is reached".into()
            }
            (ReplayOutcome::AlarmOnly, Signal::Load(_)) => {
                "alarm only: load never triggers a switchover".into()
            }
            (ReplayOutcome::AlarmOnly, Signal::Degradation(_)) => {
                "alarm only: this signal triggers no switchover".into()
            }
        };

        // Writing to a string cannot fail.
        let _ = writeln!(text, "{FAINT}{at:.0}{FAINT:#}  {STRONG}{what}{STRONG:#}  {follows}");
    }

    let moves =
        found.iter().filter(|found| matches!(found.outcome, ReplayOutcome::Switchover(_))).count();
    let span = std::time::Duration::try_from(last.duration_since(*first)).unwrap_or_default();
    let _ = writeln!(
        text,
        "{} samples over {}, starting at {first:.0}; signals raised: {}; switchovers: {moves}",
        own.len(),
        format_duration(span),
        found.len(),
    );
    text
}

/// `memory.level=85%`, `memory.hold=10m`, `steal.move=false`, `cpu=off`.
fn change_rule(rules: &mut SignalRules, change: &str) -> Result<(), String> {
    let how =
        "expected a rule such as memory.level=85%, memory.hold=10m, steal.move=false or cpu=off";
    let (key, value) = change.split_once('=').ok_or(how)?;
    let (name, key) = key.split_once('.').unwrap_or((key, ""));
    let signal = Signal::from_name(name).ok_or_else(|| {
        format!("unknown signal; the signals are {}", Signal::ALL.map(Signal::as_str).join(", "))
    })?;

    let mut change = RuleOverride::default();
    match (key, value) {
        ("", "off") => change.off = true,
        ("level", _) => {
            change.level = Some(config::parse_percentage(value).map_err(|error| error.to_string())?)
        }
        ("hold", _) => {
            change.hold =
                Some(vipward_sys::duration::parse(value).map_err(|error| error.to_string())?)
        }
        ("move", "true" | "false") => change.moves = Some(value == "true"),
        _ => return Err(how.to_owned()),
    }

    rules.adjust(signal, &change).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::wrap::plain;

    #[test]
    fn a_rule_override_is_applied_or_refused() {
        let mut rules = SignalRules::default();
        let memory = Signal::from_name("memory").unwrap();
        change_rule(&mut rules, "memory.level=85%").unwrap();
        assert_eq!(rules.of(memory).level(), Some(0.85));
        change_rule(&mut rules, "memory=off").unwrap();
        assert!(!rules.of(memory).watched);

        for report_error in [
            "memory",
            "memory.level=2",
            "memory.size=1",
            "ram.level=1%",
            "cpu.move=true",
            "listen.level=5%",
        ] {
            assert!(change_rule(&mut rules, report_error).is_err(), "{report_error}");
        }
    }

    #[test]
    fn the_table_has_a_column_for_each_peer() {
        let signal = |name: &str, value: Option<f64>, counted| SignalDocument {
            name: name.into(),
            kind: "decline".into(),
            state: if value > Some(0.9) { "raised" } else { "well" }.into(),
            value,
            counted,
            limit: (!counted).then_some(0.9),
            moves: true,
            since: value
                .filter(|value| *value > 0.9 && !counted)
                .map(|_| "2026-12-18T21:30:00Z".into()),
            full_in_s: None,
            peers: [("lb-b".to_owned(), 0.38)].into_iter().filter(|_| !counted).collect(),
        };
        let document = SignalsDocument {
            node: "lb-a".into(),
            mode: "watch".into(),
            signals: vec![signal("memory", Some(0.914), false), signal("listen", Some(3.0), true)],
            warnings: vec!["ethtool is not installed".into()],
        };

        let text = plain(&table(&document));
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(
            lines,
            [
                "lb-a: degradation is reported but does not trigger a switchover (mode watch)",
                "signal           kind        now   limit      lb-b  state",
                "memory           decline    91 %    90 %      38 %  raised since 2026-12-18T21:30:00Z",
                "listen           decline       3       -         -  raised",
                "warning: ethtool is not installed",
            ]
        );
    }
}
