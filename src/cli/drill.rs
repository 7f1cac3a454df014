//! `vipward drill`: injects a fault on this machine, and shows the reports of earlier drills.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use serde::Serialize;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use vipward_config::{self as config, Config};
use vipward_core::DrillKind;
use vipward_sys::http::HttpTarget;

use super::style::{BAD, FAINT, GOOD, STRONG};
use super::{DEFAULT_CONFIG, Exit, SocketArgs, block_on, print};
use crate::drill::{
    self, Archive, ArchiveError, ArchiveListing, Condition, DrillError, DrillOptions, DrillOutcome,
    DrillTiming, Entry, ProbeResults, Prober,
};

/// The transient systemd unit in which a drill runs, so that losing the login session does not end the drill.
const TRANSIENT_UNIT: &str = "vipward-drill";
/// The environment variable that names the invoking user. Set only inside [`TRANSIENT_UNIT`].
const INVOKING_USER_VARIABLE: &str = "VIPWARD_DRILL_BY";
/// The longest that any fault lasts without `--for`.
const MAX_DEFAULT_FAULT_DURATION: Duration = Duration::from_secs(300);
/// Added to the unit's time limit: the measurements before and after the fault, plus a margin.
const UNIT_GRACE_PERIOD: Duration = Duration::from_secs(300);

/// What to do.
#[derive(Debug, Subcommand)]
pub(super) enum DrillCommand {
    /// Hand over as planned: the drill for every week. Cuts open connections.
    Switchover(FaultArgs),
    /// Kill the daemon; systemd starts it again. Another node takes over, and open connections are cut.
    Crash(FaultArgs),
    /// Drop what the balancer's ports, the other nodes and the daemon send to each other, as if the machine had lost its
    /// power. Clients wait until another node leads.
    Silence(FaultArgs),
    /// Refuse connections to the balancer's ports. Clients are refused until another node leads.
    Balancer(FaultArgs),
    /// Cut this node off from a peer, or on one link. Clients notice nothing.
    Link(FaultArgs),
    /// Cut the daemon off from the cloud's API. Clients notice nothing.
    Api(FaultArgs),
    /// Keep all processors busy. Clients are served more slowly.
    Busy(FaultArgs),
    /// Show all drills that this node made.
    History(ReportArgs),
    /// Show the report of a drill: the last one, if none is named.
    Report {
        /// Which.
        id: Option<String>,
        /// Add what `vipward drill watch` saw meanwhile on another machine, and judge anew.
        #[arg(long, value_name = "FILE")]
        with: Option<PathBuf>,
        /// Add a line: the report itself stays as it is.
        #[arg(long, value_name = "TEXT")]
        note: Option<String>,
        #[command(flatten)]
        shown: ReportArgs,
        #[command(flatten)]
        daemon: SocketArgs,
    },
    /// End the drill that runs on this machine.
    Stop(ReportArgs),
    /// Measure what clients notice, from a machine that is no node, until interrupted.
    Watch {
        /// What clients ask.
        url: HttpTarget,
        /// Only for so long.
        #[arg(long = "for", value_name = "D", value_parser = humantime::parse_duration)]
        lasts: Option<Duration>,
        /// Print one JSON document.
        #[arg(long)]
        json: bool,
    },
    /// Remove what a drill that was killed may have left.
    #[command(hide = true)]
    Revert {
        /// The configuration file, which tells where reports are.
        #[arg(long, value_name = "FILE", default_value = DEFAULT_CONFIG)]
        config: PathBuf,
        #[command(flatten)]
        daemon: SocketArgs,
    },
}

/// How a report is shown, and where it is.
#[derive(Clone, Debug, Args)]
pub(super) struct ReportArgs {
    /// Print one JSON document.
    #[arg(long)]
    json: bool,
    /// The configuration file, which tells where reports are.
    #[arg(long, value_name = "FILE", default_value = DEFAULT_CONFIG)]
    config: PathBuf,
}

/// How a fault is made.
#[derive(Clone, Debug, Args)]
pub(super) struct FaultArgs {
    /// How long it lasts: 5s to 10min; 30s, 90s for `api`, 5min where alerts are expected.
    #[arg(long = "for", value_name = "D", value_parser = humantime::parse_duration)]
    lasts: Option<Duration>,
    /// Only this group: of `switchover`.
    #[arg(long, value_name = "GROUP")]
    group: Option<String>,
    /// Which peer is cut off: of `link`.
    #[arg(long, value_name = "NODE")]
    peer: Option<String>,
    /// On which link, from 0 on: of `link`.
    #[arg(long, value_name = "N")]
    link: Option<usize>,
    /// In one direction only: of `link`.
    #[arg(long, value_name = "WAY")]
    one_way: Option<OneWay>,
    /// Do nothing on a node that leads nothing, nor if the cluster has just made that drill.
    #[arg(long)]
    if_master: bool,
    /// What it is for: the report has it.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Hand the groups back to this node afterwards.
    #[arg(long = "return")]
    hand_back: bool,
    /// Only say whether it would be refused, and why. Works without `[drills]`.
    #[arg(long)]
    dry_run: bool,
    /// For tests: nothing is steady for so long before.
    #[arg(long, value_name = "D", value_parser = humantime::parse_duration, hide = true)]
    before: Option<Duration>,
    /// For tests: so long is measured afterwards.
    #[arg(long, value_name = "D", value_parser = humantime::parse_duration, hide = true)]
    after: Option<Duration>,
    /// For tests: there is no systemd, and somebody else starts the daemon again.
    #[arg(long, hide = true)]
    without_systemd: bool,
    #[command(flatten)]
    shown: ReportArgs,
    #[command(flatten)]
    daemon: SocketArgs,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
enum OneWay {
    In,
    Out,
}

pub(super) fn run(command: DrillCommand) -> Exit {
    match command {
        DrillCommand::Switchover(fault) => make(DrillKind::Switchover, fault),
        DrillCommand::Crash(fault) => make(DrillKind::Crash, fault),
        DrillCommand::Silence(fault) => make(DrillKind::Silence, fault),
        DrillCommand::Balancer(fault) => make(DrillKind::Balancer, fault),
        DrillCommand::Link(fault) => make(DrillKind::Link, fault),
        DrillCommand::Api(fault) => make(DrillKind::Api, fault),
        DrillCommand::Busy(fault) => make(DrillKind::Busy, fault),
        DrillCommand::History(shown) => {
            with_config(&shown.config, |config| history(config, shown.json))
        }
        DrillCommand::Report { id, with, note, shown, daemon } => {
            with_config(&shown.config, |config| {
                let added = with.map_or(Ok(()), |with| {
                    add_measured(config, &daemon.socket(), id.as_deref(), &with)
                });
                let archive = Archive::of(&config.state.directory);
                match added {
                    Ok(()) => report(&archive, config, id.as_deref(), note.as_deref(), shown.json),
                    Err(error) => wrong(error),
                }
            })
        }
        DrillCommand::Stop(shown) => with_config(&shown.config, |config| {
            if drill::stop(&config.state.directory) {
                print::out("the drill ends its fault, and tells its report")
            } else {
                wrong("no drill of this machine runs, or only root may end it")
            }
        }),
        DrillCommand::Watch { url, lasts, json } => {
            block_on(watch(url, lasts, json)).unwrap_or_else(wrong)
        }
        DrillCommand::Revert { config, daemon } => {
            with_config(&config, |config| match block_on(drill::revert(config, &daemon.socket())) {
                Ok(Ok(true)) => print::out("what a drill had left is gone"),
                Ok(Ok(false)) => Exit::Done,
                Ok(Err(error)) => wrong(error),
                Err(error) => wrong(error),
            })
        }
    }
}

fn wrong(what: impl std::fmt::Display) -> Exit {
    print::err(format_args!("error: {what}"));
    Exit::Failed
}

fn usage(what: impl std::fmt::Display) -> Exit {
    print::err(format_args!("error: {what}"));
    Exit::Usage
}

fn with_config(path: &Path, then: impl FnOnce(&Config) -> Exit) -> Exit {
    match config::load(path) {
        Ok(config) => then(&config),
        Err(errors) => usage(errors),
    }
}

/// What an option is for, if that fault does not have it.
fn misplaced(kind: DrillKind, fault: &FaultArgs) -> Option<&'static str> {
    let link = fault.peer.is_some() || fault.link.is_some() || fault.one_way.is_some();
    let lasting = !matches!(kind, DrillKind::Switchover | DrillKind::Crash);
    let bounds = Duration::from_secs(5)..=Duration::from_secs(600);
    if link && kind != DrillKind::Link {
        Some("--peer, --link and --one-way belong to `link`")
    } else if fault.group.is_some() && kind != DrillKind::Switchover {
        Some("--group belongs to `switchover`: other faults befall the whole node")
    } else if fault.lasts.is_some() && !lasting {
        Some("--for has no meaning here: this is done in a moment")
    } else if fault.lasts.is_some_and(|lasts| !bounds.contains(&lasts)) && !fault.without_systemd {
        Some("--for is 5s to 10min")
    } else {
        None
    }
}

fn make(kind: DrillKind, fault: FaultArgs) -> Exit {
    if let Some(why) = misplaced(kind, &fault) {
        return usage(why);
    }
    let by = std::env::var(INVOKING_USER_VARIABLE).ok();
    if by.is_none()
        && !fault.dry_run
        && !fault.without_systemd
        && rustix::process::geteuid().is_root()
    {
        return run_in_transient_unit(fault.lasts.unwrap_or(MAX_DEFAULT_FAULT_DURATION));
    }
    let user = by.unwrap_or_else(user);
    let timing = DrillTiming::default();
    let options = DrillOptions {
        kind,
        duration: fault.lasts,
        group: fault.group,
        peer: fault.peer,
        link: fault.link,
        one_way: fault.one_way.map(|way| way == OneWay::In),
        if_master: fault.if_master,
        reason: fault.reason,
        hand_back: fault.hand_back,
        dry_run: fault.dry_run,
        user,
        supervised: !fault.without_systemd,
        timing: DrillTiming {
            before: fault.before.unwrap_or(timing.before),
            after: fault.after.unwrap_or(timing.after),
        },
    };
    let socket = fault.daemon.socket();
    with_config(&fault.shown.config, |config| {
        let ran = block_on(async {
            let stop = CancellationToken::new();
            tokio::spawn(end_on_signals(stop.clone()));
            drill::run(&options, config, &socket, stop).await
        });
        match ran {
            Ok(ran) => print_outcome(ran, fault.shown.json),
            Err(error) => wrong(error),
        }
    })
}

/// Who has become root.
fn user() -> String {
    let sudo = std::env::var("SUDO_USER").ok();
    sudo.or_else(|| std::env::var("USER").ok()).unwrap_or_else(|| "root".to_owned())
}

/// Runs this command again in a transient unit and returns its exit code. Ctrl-C ends the fault; the report is still
/// printed.
fn run_in_transient_unit(lasts: Duration) -> Exit {
    let Ok(program) = std::env::current_exe() else {
        return wrong("this program's own path is not known");
    };
    let mut revert = OsString::from("ExecStopPost=-");
    revert.push(&program);
    revert.push(" drill revert");
    let mut unit = Command::new("systemd-run");
    unit.args(["--collect", "--pipe", "--wait", "--quiet", "--service-type=exec"])
        .arg(format!("--unit={TRANSIENT_UNIT}"))
        .arg(format!("--property=RuntimeMaxSec={}", (lasts + UNIT_GRACE_PERIOD).as_secs()))
        .arg("--property")
        .arg(revert)
        .arg(format!("--setenv={INVOKING_USER_VARIABLE}={}", user()))
        .arg(program)
        .args(std::env::args_os().skip(1))
        .stdin(Stdio::null())
        // Else Ctrl-C would end who waits, and not the drill.
        .process_group(0);
    match block_on(wait_for_unit(unit)) {
        Ok(Ok(ended)) => match ended.code() {
            Some(0) => Exit::Done,
            Some(2) => Exit::Usage,
            Some(3) => Exit::NoDaemon,
            Some(4) => Exit::NoMaster,
            _ => Exit::Failed,
        },
        Ok(Err(error)) => {
            wrong(format_args!("systemd-run cannot be started: {error}; drills need systemd"))
        }
        Err(error) => wrong(error),
    }
}

async fn wait_for_unit(mut unit: Command) -> std::io::Result<ExitStatus> {
    let mut unit = unit.spawn()?;
    let stop = CancellationToken::new();
    tokio::spawn(end_on_signals(stop.clone()));
    tokio::select! {
        ended = unit.wait() => return ended,
        () = stop.cancelled() => {}
    }
    print::err("the fault ends now; the report follows within two minutes");
    let kill = ["kill", "--kill-who=main", "--signal=TERM", TRANSIENT_UNIT];
    Command::new("systemctl").args(kill).status().await?;
    unit.wait().await
}

async fn end_on_signals(stop: CancellationToken) {
    let (Ok(mut term), Ok(mut interrupt)) =
        (signal(SignalKind::terminate()), signal(SignalKind::interrupt()))
    else {
        return;
    };
    tokio::select! {
        _ = term.recv() => {}
        _ = interrupt.recv() => {}
    }
    stop.cancel();
}

fn print_outcome(ran: Result<DrillOutcome, DrillError>, json: bool) -> Exit {
    match ran {
        Ok(DrillOutcome::Idle(why)) => print::out(format_args!("{why}: nothing was done")),
        Ok(DrillOutcome::DryRun(conditions)) => {
            let shown = if json {
                as_json(&conditions)
            } else {
                print::out(format_conditions(&conditions).trim_end())
            };
            let fit = conditions.iter().all(|condition| condition.ok);
            if fit { shown } else { Exit::Failed }
        }
        Ok(DrillOutcome::Drill(report, hash)) => {
            let shown = match json {
                true => as_json(&*report),
                false => print::out(drill::format_report(&report, &hash).trim_end()),
            };
            if report.verdict == "passed" { shown } else { Exit::Failed }
        }
        Err(DrillError::Usage(why)) => usage(why),
        Err(DrillError::Daemon(error)) => super::operator::report_client_error(&error),
        Err(DrillError::Archive(error)) => wrong(error),
    }
}

fn as_json<T: Serialize + ?Sized>(document: &T) -> Exit {
    match serde_json::to_string(document) {
        Ok(text) => print::out(text),
        Err(error) => wrong(format_args!("the document cannot be written: {error}")),
    }
}

fn format_conditions(conditions: &[Condition]) -> String {
    let mut text = String::new();
    for Condition { name, ok, detail } in conditions {
        let (style, word) = if *ok { (GOOD, "ok") } else { (BAD, "NO") };
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{style}{word}{style:#}  {name:<12} {detail}");
    }
    let wrong = conditions.iter().filter(|condition| !condition.ok).count();
    let _ = match wrong {
        0 => writeln!(text, "it would begin"),
        _ => writeln!(text, "{BAD}it would be refused{BAD:#}"),
    };
    text
}

/// All reports, compared with the journal. Says what cannot be read.
fn kept(config: &Config) -> Result<ArchiveListing, ArchiveError> {
    let mut kept = Archive::of(&config.state.directory).entries()?;
    kept.verify_against_journal(&config.state.directory);
    for error in &kept.errors {
        print::err(format_args!("warning: {error}"));
    }
    Ok(kept)
}

fn history(config: &Config, json: bool) -> Exit {
    let entries = match kept(config) {
        Ok(kept) => kept.entries,
        Err(error) => return wrong(error),
    };
    if json {
        return as_json(&entries);
    }
    if entries.is_empty() {
        return print::out("this node has made no drill yet");
    }
    let mut text = format!(
        "{FAINT}{:<28} {:<10} {:<12} {:>12}  by{FAINT:#}\n",
        "drill", "node", "verdict", "outage"
    );
    for Entry { report, changed, gap, .. } in &entries {
        if *gap {
            let _ = writeln!(text, "{BAD}the report before the next one is missing{BAD:#}");
        }
        let outage =
            report.measured.as_ref().map(|seen| format!("<= {} ms", seen.measured.at_most_ms));
        let style = if report.verdict == "passed" { GOOD } else { BAD };
        let changed = if *changed { format!("  {BAD}CHANGED SINCE{BAD:#}") } else { String::new() };
        // Writing to a string cannot fail.
        let _ = writeln!(
            text,
            "{:<28} {:<10} {style}{:<12}{style:#} {:>12}  {}{changed}",
            report.id,
            report.node,
            report.verdict,
            outage.unwrap_or_else(|| "-".into()),
            report.by.user
        );
    }
    print::out(text.trim_end())
}

fn add_measured(
    config: &Config,
    socket: &Path,
    id: Option<&str>,
    file: &Path,
) -> Result<(), String> {
    let wrong = |error: String| format!("{}: {error}", file.display());
    let text = std::fs::read(file).map_err(|error| wrong(error.to_string()))?;
    let measured: ProbeResults =
        serde_json::from_slice(&text).map_err(|error| wrong(error.to_string()))?;
    let added = block_on(drill::add_measured(config, socket, id, &measured));
    let (_, untold) =
        added.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
    if let Some(error) = untold {
        print::err(format_args!("warning: it is kept, but no node was told: {error}"));
    }
    Ok(())
}

fn report(
    archive: &Archive,
    config: &Config,
    id: Option<&str>,
    note: Option<&str>,
    json: bool,
) -> Exit {
    let noted = note.map_or(Ok(()), |note| archive.note(id, note).map(drop));
    let entry = match noted.and_then(|()| kept(config)?.take(id)) {
        Ok(entry) => entry,
        Err(error) => return wrong(error),
    };
    if json {
        return as_json(&entry);
    }
    let mut text = drill::format_report(&entry.report, &entry.hash);
    let notes = entry.notes.iter().map(|note| format!("  {FAINT}note{FAINT:#}       {note}\n"));
    text.extend(notes);
    if entry.changed {
        let _ = writeln!(
            text,
            "  {BAD}this report was changed since: the journal or the next one names another hash{BAD:#}"
        );
    }
    print::out(text.trim_end())
}

async fn watch(url: HttpTarget, lasts: Option<Duration>, json: bool) -> Exit {
    let prober = Prober::start(url);
    let stop = CancellationToken::new();
    let signals = tokio::spawn(end_on_signals(stop.clone()));
    let _ = stop.run_until_cancelled(tokio::time::sleep(lasts.unwrap_or(Duration::MAX / 4))).await;
    signals.abort();
    let measured = prober.wait_for_results(Duration::ZERO).await;
    if json {
        return as_json(&measured);
    }
    let ProbeResults { due, lost, at_least_ms, at_most_ms, late, .. } = measured;
    let outage = match lost {
        0 => format!("no outage was seen: shorter than {at_most_ms} ms"),
        _ => format!("not served for {at_least_ms} to {at_most_ms} ms"),
    };
    print::out(format_args!(
        "{STRONG}{outage}{STRONG:#}; {lost} of {due} requests lost, {late} sent late"
    ))
}
