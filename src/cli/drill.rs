//! `vipward drill`: injects a fault on this machine, and shows the reports of earlier drills.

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
use vipward_sys::terminal::printable;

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

/// The subcommands of `vipward drill`.
#[derive(Debug, Subcommand)]
pub(super) enum DrillCommand {
    /// Perform a planned switchover. Open connections break unless `seamless` is enabled.
    Switchover(FaultArgs),
    /// Kill the daemon, which systemd then restarts. A standby must take over. Open connections break.
    Crash(FaultArgs),
    /// Simulate a power failure by dropping client, cluster and cloud API traffic. Clients are not served until a
    /// standby takes over.
    Silence(FaultArgs),
    /// Simulate a load balancer failure by refusing connections to its ports. Clients are not served until a standby
    /// takes over.
    Balancer(FaultArgs),
    /// Block one heartbeat link or one peer. No VIP should move, and clients should be unaffected.
    Link(FaultArgs),
    /// Block the daemon's access to the cloud API. No VIP should move, and clients should be unaffected.
    Api(FaultArgs),
    /// Load all CPUs. No VIP should move, but clients may see higher latency.
    Busy(FaultArgs),
    /// List this node's drills. Exits with 1 if a report was modified or deleted.
    History(ReportArgs),
    /// Show the report of a drill. Exits with 1 if the report was modified.
    Report {
        /// The drill ID, as listed by `vipward drill history`. By default, the latest drill.
        id: Option<String>,
        /// Add the output of `vipward drill watch --json` from a different machine, and recalculate the verdict.
        #[arg(long, value_name = "FILE")]
        with: Option<PathBuf>,
        /// Attach a note. The report and its hash do not change.
        #[arg(long, value_name = "TEXT")]
        note: Option<String>,
        #[command(flatten)]
        shown: ReportArgs,
        #[command(flatten)]
        daemon: SocketArgs,
    },
    /// Stop the drill that is running on this node.
    Stop(ReportArgs),
    /// Measure the client outage from a machine outside the cluster, until interrupted.
    Watch {
        /// The URL of the service on its VIP.
        url: HttpTarget,
        /// Stop after this duration.
        #[arg(long = "for", value_name = "D", value_parser = vipward_sys::duration::parse)]
        lasts: Option<Duration>,
        /// Print one JSON document.
        #[arg(long)]
        json: bool,
    },
    /// Clean up after a killed drill: remove its firewall rules and record it as inconclusive. systemd runs this
    /// automatically.
    Revert {
        /// The configuration file. Reports are stored in its state directory.
        #[arg(long, value_name = "FILE", default_value = DEFAULT_CONFIG)]
        config: PathBuf,
        #[command(flatten)]
        daemon: SocketArgs,
    },
}

/// The location and output format of reports.
#[derive(Clone, Debug, Args)]
pub(super) struct ReportArgs {
    /// Print one JSON document.
    #[arg(long)]
    json: bool,
    /// The configuration file. Reports are stored in its state directory.
    #[arg(long, value_name = "FILE", default_value = DEFAULT_CONFIG)]
    config: PathBuf,
}

/// The options of a fault.
#[derive(Clone, Debug, Args)]
pub(super) struct FaultArgs {
    /// The duration of the fault, from 1s to 10min. The default is 30s, 90s for `api`, or 5min if alerts are expected.
    #[arg(long = "for", value_name = "D", value_parser = period)]
    lasts: Option<Duration>,
    /// Move only this group (`switchover` only).
    #[arg(long, value_name = "GROUP")]
    group: Option<String>,
    /// The peer to block (`link` only).
    #[arg(long, value_name = "NODE")]
    peer: Option<String>,
    /// The link to block, numbered from 0 (`link` only).
    #[arg(long, value_name = "N")]
    link: Option<usize>,
    /// Block only incoming or only outgoing packets (`link` only).
    #[arg(long, value_name = "WAY")]
    one_way: Option<OneWay>,
    /// Skip the drill if this node is not master, or if the cluster ran the same drill within the last hour.
    #[arg(long)]
    if_master: bool,
    /// The reason for the drill, such as a change ticket. It is stored in the report.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Move the groups back to this node afterwards, even if the failover worked.
    #[arg(long = "return")]
    hand_back: bool,
    /// Run only the safety checks and show their results. Works without a `[drills]` section.
    #[arg(long)]
    dry_run: bool,
    /// How long the service must run without errors before the fault, from 1s to 10min.
    #[arg(long, value_name = "D", value_parser = period, default_value = "10s")]
    before: Duration,
    /// How long to measure after the recovery, from 1s to 10min. It must exceed the cloud's delay in redirecting
    /// traffic.
    #[arg(long, value_name = "D", value_parser = period, default_value = "30s")]
    after: Duration,
    /// Run in this process instead of a systemd unit. For `crash`, a different supervisor must restart the daemon.
    #[arg(long)]
    without_systemd: bool,
    #[command(flatten)]
    shown: ReportArgs,
    #[command(flatten)]
    daemon: SocketArgs,
}

/// Parses the duration of one phase of a drill.
fn period(text: &str) -> Result<Duration, String> {
    let period = vipward_sys::duration::parse(text).map_err(|error| error.to_string())?;
    let is_valid = (Duration::from_secs(1)..=Duration::from_secs(600)).contains(&period);
    is_valid.then_some(period).ok_or_else(|| "must be between 1s and 10min".to_owned())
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
                print_success(
                    "stopping the drill; see `sudo vipward drill report` when it has finished",
                    shown.json,
                )
            } else {
                let message = "no drill is running on this node, or you are not root";
                print::failure(shown.json, message, Exit::Failed)
            }
        }),
        DrillCommand::Watch { url, lasts, json } => {
            block_on(watch(url, lasts, json)).unwrap_or_else(wrong)
        }
        DrillCommand::Revert { config, daemon } => {
            with_config(&config, |config| match block_on(drill::revert(config, &daemon.socket())) {
                Ok(Ok(true)) => print::out("cleaned up after a killed drill"),
                Ok(Ok(false)) => Exit::Done,
                Ok(Err(error)) => wrong(error),
                Err(error) => wrong(error),
            })
        }
    }
}

fn wrong(what: impl std::fmt::Display) -> Exit {
    print::err(format_args!("error: {}", printable(&what.to_string())));
    Exit::Failed
}

fn usage(what: impl std::fmt::Display) -> Exit {
    print::err(format_args!("error: {what}"));
    Exit::Usage
}

fn with_config(path: &Path, then: impl FnOnce(&Config) -> Exit) -> Exit {
    match config::load(path) {
        Ok(config) => then(&config),
        Err(errors) => {
            print::err(errors);
            Exit::Usage
        }
    }
}

/// Returns an error if an option does not apply to this kind of drill.
fn misplaced(kind: DrillKind, fault: &FaultArgs) -> Option<&'static str> {
    let link = fault.peer.is_some() || fault.link.is_some() || fault.one_way.is_some();
    let lasting = !matches!(kind, DrillKind::Switchover | DrillKind::Crash);

    if link && kind != DrillKind::Link {
        Some("--peer, --link and --one-way apply only to `link`")
    } else if fault.group.is_some() && kind != DrillKind::Switchover {
        Some("--group applies only to `switchover`; other faults affect the whole node")
    } else if fault.lasts.is_some() && !lasting {
        Some("--for does not apply to `switchover` or `crash`")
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
        return run_in_transient_unit(&fault.shown.config, fault.daemon.socket.as_deref());
    }

    let user = by.unwrap_or_else(user);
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
        timing: DrillTiming { before: fault.before, after: fault.after },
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

/// The login name of the user, from before `sudo`.
fn user() -> String {
    let sudo = std::env::var("SUDO_USER").ok();
    sudo.or_else(|| std::env::var("USER").ok()).unwrap_or_else(|| "root".to_owned())
}

/// Runs this command again in a transient unit and returns its exit code. Ctrl-C ends the fault; the report is still
/// printed.
fn run_in_transient_unit(config: &Path, socket: Option<&Path>) -> Exit {
    let Ok(program) = std::env::current_exe() else {
        return wrong("cannot determine the path of the vipward executable");
    };

    let mut unit = Command::new("systemd-run");
    if config.is_relative() || socket.is_some_and(Path::is_relative) {
        let Ok(directory) = std::env::current_dir() else {
            return wrong("cannot determine the current directory; use absolute paths");
        };
        unit.arg(format!("--property=WorkingDirectory={}", directory.display()));
    }

    unit.args(["--collect", "--pipe", "--wait", "--quiet", "--service-type=exec"])
        .arg(format!("--unit={TRANSIENT_UNIT}"))
        .arg(format!("--property=RuntimeMaxSec={}", drill::MAX_DRILL_DURATION.as_secs()))
        .arg(format!("--property=ExecStopPost=-{}", revert_command(&program, config, socket)))
        .arg(format!("--setenv={INVOKING_USER_VARIABLE}={}", user()))
        .arg(program)
        .args(std::env::args_os().skip(1).map(|word| escape_variables(&word.to_string_lossy())))
        .stdin(Stdio::null())
        // Otherwise Ctrl-C would kill `systemd-run` instead of stopping the drill.
        .process_group(0);

    match block_on(wait_for_unit(unit)) {
        Ok(Ok(ended)) => match ended.code() {
            Some(0) => Exit::Done,
            Some(2) => Exit::Usage,
            Some(3) => Exit::NoDaemon,
            Some(4) => Exit::NoMaster,
            _ => Exit::Failed,
        },
        Ok(Err(error)) => wrong(format_args!(
            "cannot start systemd-run: {error}; on a host without systemd, pass --without-systemd"
        )),
        Err(error) => wrong(error),
    }
}

/// The command line that cleans up after a drill, in systemd's syntax.
fn revert_command(program: &Path, config: &Path, socket: Option<&Path>) -> String {
    let quoted = |word: &str| format!("\"{}\"", word.replace('\\', "\\\\").replace('"', "\\\""));
    let option = |name: &str, path: &Path| {
        quoted(&escape_variables(&format!("--{name}={}", path.display())))
    };

    let mut words = vec![quoted(&program.to_string_lossy()), "drill revert".to_owned()];
    words.push(option("config", config));
    words.extend(socket.map(|socket| option("socket", socket)));
    words.join(" ")
}

/// Prevents systemd from expanding `$NAME` and `${NAME}` in an argument.
fn escape_variables(argument: &str) -> String {
    argument.replace('$', "$$")
}

async fn wait_for_unit(mut unit: Command) -> std::io::Result<ExitStatus> {
    let mut unit = unit.spawn()?;
    let stop = CancellationToken::new();
    tokio::spawn(end_on_signals(stop.clone()));

    tokio::select! {
        ended = unit.wait() => return ended,
        () = stop.cancelled() => {}
    }

    print::err("removing the fault; the report follows when the cluster has recovered");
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
        Ok(DrillOutcome::Idle(why)) => print_success(&format!("drill skipped: {why}"), json),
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
                false => print::out(drill::format_report(&report, &hash, &[])),
            };
            if report.verdict == "passed" { shown } else { Exit::Failed }
        }
        Err(DrillError::Usage(why)) => usage(why),
        Err(DrillError::Daemon(error)) => super::operator::report_client_error(&error),
        Err(DrillError::Archive(error)) => wrong(error),
    }
}

fn print_success(message: &str, json: bool) -> Exit {
    match json {
        true => as_json(&serde_json::json!({ "ok": true, "message": message })),
        false => print::out(message),
    }
}

fn as_json<T: Serialize + ?Sized>(document: &T) -> Exit {
    match serde_json::to_string(document) {
        Ok(text) => print::out(text),
        Err(error) => wrong(format_args!("cannot format the JSON document: {error}")),
    }
}

fn format_conditions(conditions: &[Condition]) -> String {
    let mut text = String::new();
    for Condition { name, ok, detail } in conditions {
        let (style, word) = if *ok { (GOOD, "ok") } else { (BAD, "NO") };
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{style}{word}{style:#}  {name:<12} {}", printable(detail));
    }

    let wrong = conditions.iter().filter(|condition| !condition.ok).count();
    let _ = match wrong {
        0 => writeln!(text, "all checks passed: the drill can start"),
        _ => writeln!(text, "{BAD}the drill would be refused{BAD:#}"),
    };
    text
}

/// Reads all reports and verifies them against the journal. Prints a warning for each unreadable or deleted one.
fn kept(config: &Config) -> Result<ArchiveListing, ArchiveError> {
    let mut kept = Archive::of(&config.state.directory).entries()?;
    kept.verify_against_journal(&config.state.directory);
    for error in &kept.errors {
        print::err(format_args!("warning: {}", printable(&error.to_string())));
    }
    Ok(kept)
}

fn history(config: &Config, json: bool) -> Exit {
    let kept = match kept(config) {
        Ok(kept) => kept,
        Err(error) => return wrong(error),
    };

    let shown = match (json, kept.entries.is_empty()) {
        (true, _) => as_json(&kept.entries),
        (false, true) => print::out("this node has no drill reports"),
        (false, false) => print::out(format_history(&kept.entries).trim_end()),
    };

    if kept.is_intact() { shown } else { wrong("drill reports were modified or deleted") }
}

fn format_history(entries: &[Entry]) -> String {
    let mut text = format!(
        "{FAINT}{:<28} {:<10} {:<12} {:>12}  by{FAINT:#}\n",
        "drill", "node", "verdict", "outage"
    );

    // Writing to a string cannot fail.
    for Entry { report, changed, gap, .. } in entries {
        if *gap {
            let _ = writeln!(text, "{BAD}a report is missing here{BAD:#}");
        }

        let outage =
            report.measured.as_ref().map(|seen| format!("<= {} ms", seen.measured.at_most_ms));
        let style = if report.verdict == "passed" { GOOD } else { BAD };
        let changed = if *changed { format!("  {BAD}MODIFIED{BAD:#}") } else { String::new() };
        let _ = writeln!(
            text,
            "{:<28} {:<10} {style}{:<12}{style:#} {:>12}  {}{changed}",
            printable(&report.id),
            printable(&report.node),
            printable(&report.verdict),
            outage.unwrap_or_else(|| "-".into()),
            printable(&report.by.user)
        );
    }

    text
}

fn add_measured(
    config: &Config,
    socket: &Path,
    id: Option<&str>,
    file: &Path,
) -> Result<(), String> {
    let wrong = |error: String| format!("{}: {error}", file.display());
    let text = vipward_sys::file::read(file).map_err(|error| wrong(error.to_string()))?;
    let measured: ProbeResults =
        serde_json::from_slice(&text).map_err(|error| wrong(error.to_string()))?;

    let added = block_on(drill::add_measured(config, socket, id, &measured));
    let (_, untold) =
        added.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;

    if let Some(error) = untold {
        print::err(format_args!(
            "warning: the measurements were saved, but the nodes could not be notified: {error}"
        ));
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

    let shown = match json {
        true => as_json(&entry),
        false => print::out(drill::format_report(&entry.report, &entry.hash, &entry.notes)),
    };

    match entry.changed {
        true => wrong(
            "this report was modified: the event log or the next report has a different hash for it",
        ),
        false => shown,
    }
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
    print::out(format_args!("{STRONG}outage{STRONG:#}: {}", drill::format_outage(&measured)))
}
