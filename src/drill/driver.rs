//! Opens and closes a drill: the precondition checks and the report. This is a separate process on the target node.

use std::path::Path;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use rustix::process::{Pid, Signal, kill_process};
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use vipward_admin::api::{Client, ClientError, DrillStepDocument, StatusDocument};
use vipward_admin::journal;
use vipward_config::{Config, Drills, drill_id};
use vipward_core::{DrillKind, DrillVerdict};

use super::archive::{Archive, ArchiveError, Entry, History, RunningDrill, UNSAVED_HASH};
use super::measurement::Measurement;
use super::options::DrillOptions;
use super::probe::ProbeResults;
use super::report::{Condition, Report, Requester};
use super::targets::{self, Targets};
use super::voters::Voters;
use super::{conditions, fault, minimum, plan, records, verdict};

/// The longest drill that voters accept.
pub const MAX_DRILL_DURATION: Duration = Duration::from_secs(1800);
/// How long a recovery may take, in addition to the cloud's time to move the VIPs.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Keeps a drill on a very slow cloud within [`MAX_DRILL_DURATION`].
const MAX_CLAIM_ALLOWANCE: Duration = Duration::from_secs(300);
/// How long to wait for a node's journal record to become readable here.
pub(super) const RECORD_TIMEOUT: Duration = Duration::from_secs(8);
const JOURNAL_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A scheduled drill is skipped if any node ran it within this time, because the groups have only just moved.
const MIN_REPEAT_INTERVAL: SignedDuration = SignedDuration::from_hours(1);

/// The outcome of [`run`].
#[derive(Debug)]
pub enum DrillOutcome {
    /// The drill was skipped, for the given reason.
    Idle(&'static str),
    /// The results of the precondition checks of a dry run.
    DryRun(Vec<Condition>),
    /// The report of a drill that ran or was refused, and the report's hash.
    Drill(Box<Report>, String),
}

/// An error that prevents a drill from producing a report.
#[derive(Debug, thiserror::Error)]
pub enum DrillError {
    /// A request to the daemon failed.
    #[error(transparent)]
    Daemon(#[from] ClientError),
    /// The options do not apply to this cluster.
    #[error("{0}")]
    Usage(String),
    /// The report could not be read or saved.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
}

/// A drill in progress.
pub(super) struct Driver<'a> {
    pub(super) options: &'a DrillOptions,
    pub(super) config: &'a Config,
    pub(super) client: Client,
    /// The target node's status before the drill.
    pub(super) status: StatusDocument,
    /// The daemon's process ID and user ID.
    pub(super) daemon: (Option<i32>, u32),
    pub(super) asked_at: u64,
    pub(super) observer: Option<String>,
    /// The groups under test that can be measured.
    pub(super) targets: Targets,
    /// This process's own measurement, which replaces a missing observer.
    pub(super) measurement: Option<Measurement>,
    /// The duration of the fault.
    pub(super) lasts: Duration,
    pub(super) stop: CancellationToken,
}

/// Runs a drill on this node through the daemon at `socket`. Cancelling `stop` ends the fault early.
///
/// # Errors
///
/// [`DrillError`] if no report could be produced. A drill that is refused or fails is not an error.
pub async fn run(
    options: &DrillOptions,
    config: &Config,
    socket: &Path,
    stop: CancellationToken,
) -> Result<DrillOutcome, DrillError> {
    let client = Client::new(socket);
    let status = client.status().await?;
    let led = plan::led(&status, options.group.as_deref());
    let now = Timestamp::now();

    if options.if_master {
        let since = (now - MIN_REPEAT_INTERVAL).to_string();
        if led.is_empty() {
            return Ok(DrillOutcome::Idle("this node is not master"));
        }
        if records::has_drill(
            &client.journals(Some(&since)).await.unwrap_or_default(),
            options.kind,
        ) {
            return Ok(DrillOutcome::Idle("the cluster started this drill within the last hour"));
        }
    }

    let archive = Archive::of(&config.state.directory);
    let mut driver = Driver {
        options,
        config,
        observer: plan::observer(&status),
        targets: targets::select(config, &led),
        measurement: None,
        status,
        client,
        daemon: daemon(socket).await,
        asked_at: archive.free(seconds(now), options.kind),
        lasts: options
            .duration
            .unwrap_or_else(|| plan::lasts(options.kind, config.drills.as_ref())),
        stop,
    };

    let block = plan::packet_block(options, config, &driver.status, driver.daemon.1, driver.lasts);
    let block = block.map_err(DrillError::Usage)?;
    let mut conditions = driver.conditions(&led).await;
    if options.dry_run {
        return Ok(DrillOutcome::DryRun(conditions));
    }

    let mut report = driver.report(archive.before(options.kind.as_str()), led, now);
    if conditions.iter().all(|condition| condition.ok) {
        conditions.extend(driver.voters().broadcast(DrillStepDocument::Open).await);
    }

    let is_open = conditions.iter().all(|condition| condition.ok);
    let outcome = if is_open {
        archive.set_running(Some(RunningDrill {
            pid: i32::try_from(std::process::id()).unwrap_or_default(),
            asked_at: driver.asked_at,
            fault: options.kind.as_str().to_owned(),
        }));
        if driver.observer.is_none() {
            driver.measurement = Measurement::start(config, &report.groups);
        }
        driver.execute(&mut report, block, &mut conditions).await
    } else {
        Err(refusals(&conditions))
    };

    report.preconditions = conditions;
    match outcome {
        Ok(()) => verdict::judge(&mut report),
        Err(reasons) => {
            DrillVerdict::Refused.as_str().clone_into(&mut report.verdict);
            (report.codes, report.reasons) =
                (vec!["precondition".to_owned(); reasons.len()], reasons);
        }
    }

    report.ended = format!("{:.3}", Timestamp::now());
    let saved = archive.keep(&report);
    let hash = saved.as_ref().unwrap_or(&UNSAVED_HASH).to_string();

    // A refused drill is closed too, because some voters may have opened it.
    driver.voters().broadcast(close(&report, &hash)).await;
    if is_open {
        archive.set_running(None);
    }

    saved?;
    Ok(DrillOutcome::Drill(Box::new(report), hash))
}

/// Cleans up after a killed drill: removes its firewall rules from this machine, and closes it on the voters. Returns
/// whether there was anything to clean up.
///
/// # Errors
///
/// [`DrillError`] if the report cannot be saved or the daemon does not respond.
pub async fn revert(config: &Config, socket: &Path) -> Result<bool, DrillError> {
    let left = fault::revert().await;
    let archive = Archive::of(&config.state.directory);
    let Some(RunningDrill { asked_at, fault, .. }) = archive.abandoned() else { return Ok(left) };

    let client = Client::new(socket);
    let status = client.status().await?;
    let kind = DrillKind::named(&fault).unwrap_or(DrillKind::Busy);
    let History { id, hash, .. } = archive.before(&fault);
    let now = Timestamp::now();

    let report = Report {
        schema: 1,
        id: drill_id(asked_at, kind),
        cluster: status.cluster.clone(),
        fault,
        node: status.node.clone(),
        groups: plan::led(&status, None),
        verdict: DrillVerdict::Inconclusive.as_str().to_owned(),
        reasons: vec!["the drill process was killed".to_owned()],
        codes: vec!["stopped".to_owned()],
        started: format!("{:.0}", moment(asked_at)),
        ended: format!("{now:.3}"),
        version: status.version.clone(),
        digest: status.digest.clone(),
        previous_id: id,
        previous: hash,
        ..Report::default()
    };

    let saved = archive.keep(&report);
    let hash = saved.as_ref().unwrap_or(&UNSAVED_HASH).to_string();
    if saved.is_ok() {
        archive.set_running(None);
    }

    broadcast_result(&client, &status, &report, &hash).await;
    saved?;
    Ok(true)
}

/// Adds measurements from another machine to a report, and sends the updated verdict to every node. Returns the report,
/// and the error if the nodes could not be notified.
///
/// # Errors
///
/// [`DrillError`] if the report does not exist or the measurements cannot be saved.
pub async fn add_measured(
    config: &Config,
    socket: &Path,
    id: Option<&str>,
    measured: &ProbeResults,
) -> Result<(Entry, Option<ClientError>), DrillError> {
    let since = Timestamp::now() - RECORD_TIMEOUT;
    let (entry, hash) = Archive::of(&config.state.directory).add_measured(id, measured)?;
    let client = Client::new(socket);
    let notify_error = match client.status().await {
        Ok(status) => {
            broadcast_result(&client, &status, &entry.report, &hash).await;
            await_journal(&config.state.directory, &hash, since).await;
            None
        }
        Err(error) => Some(error),
    };
    Ok((entry, notify_error))
}

/// Waits for at most [`RECORD_TIMEOUT`] until the journal in `state` contains `hash`. The daemon writes its journal in
/// the background, and until it has done so, the report counts as modified.
async fn await_journal(state: &Path, hash: &str, since: Timestamp) {
    let has_hash = || {
        journal::read(state, Some(since))
            .is_ok_and(|mut lines| lines.any(|it| it.line.contains(hash)))
    };
    let deadline = Instant::now() + RECORD_TIMEOUT;
    while !has_hash() && Instant::now() < deadline {
        sleep(JOURNAL_POLL_INTERVAL).await;
    }
}

/// Sends the result of a finished drill to every voter.
async fn broadcast_result(client: &Client, status: &StatusDocument, report: &Report, hash: &str) {
    let Some(kind) = DrillKind::named(&report.fault) else { return };
    let asked_at = report.started.parse::<Timestamp>().map(seconds).unwrap_or_default();
    let lasts = Duration::ZERO;
    let voters = Voters { client, status, asked_at, kind, observer: None, lasts };
    voters.broadcast(close(report, hash)).await;
}

fn close(report: &Report, hash: &str) -> DrillStepDocument {
    DrillStepDocument::Close {
        verdict: report.verdict.clone(),
        report: hash.to_owned(),
        outage_ms: report.measured.as_ref().map(|seen| seen.measured.at_most_ms),
    }
}

/// Sends SIGTERM to the drill that is running with the state directory `state`. Returns whether there was one.
#[must_use]
pub fn stop(state: &Path) -> bool {
    let pid = Archive::of(state).running().and_then(Pid::from_raw);
    pid.is_some_and(|pid| kill_process(pid, Signal::TERM).is_ok())
}

fn seconds(at: Timestamp) -> u64 {
    u64::try_from(at.as_second()).unwrap_or_default()
}

pub(super) fn moment(seconds: u64) -> Timestamp {
    let at = i64::try_from(seconds).ok().and_then(|at| Timestamp::from_second(at).ok());
    at.unwrap_or_default()
}

pub(super) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Describes each precondition that failed.
pub(super) fn refusals(conditions: &[Condition]) -> Vec<String> {
    let wrong = conditions.iter().filter(|condition| !condition.ok);
    wrong.map(|it| format!("{}: {}", it.name, it.detail)).collect()
}

async fn daemon(socket: &Path) -> (Option<i32>, u32) {
    let connected =
        timeout(RECORD_TIMEOUT, UnixStream::connect(socket)).await.ok().and_then(Result::ok);
    let credentials = connected.and_then(|stream| stream.peer_cred().ok());
    credentials.map_or((None, 0), |it| (it.pid(), it.uid()))
}

impl Driver<'_> {
    pub(super) fn drills(&self) -> Option<&Drills> {
        self.config.drills.as_ref()
    }

    pub(super) fn voters(&self) -> Voters<'_> {
        let timing = self.options.timing;
        let waits = self.recovery_timeout() * 4 + RECORD_TIMEOUT * 6;
        let longest = timing.before + self.lasts + timing.after * 2 + waits;
        Voters {
            client: &self.client,
            status: &self.status,
            asked_at: self.asked_at,
            kind: self.options.kind,
            observer: self.observer.as_deref(),
            lasts: longest.min(MAX_DRILL_DURATION),
        }
    }

    /// How long one recovery may take, including the cloud's time to move the VIPs.
    pub(super) fn recovery_timeout(&self) -> Duration {
        RECOVERY_TIMEOUT + self.config.longest_claim().min(MAX_CLAIM_ALLOWANCE)
    }

    fn report(&self, before: History, groups: Vec<String>, now: Timestamp) -> Report {
        let DrillOptions { kind, user, reason, .. } = self.options;
        let alerts = self.drills().map_or(&[][..], |drills| drills.alerts_of(*kind));
        let expected = verdict::expected(*kind, groups.len(), alerts);

        Report {
            schema: 1,
            id: drill_id(self.asked_at, *kind),
            cluster: self.status.cluster.clone(),
            fault: kind.as_str().to_owned(),
            node: self.status.node.clone(),
            groups,
            by: Requester { user: user.clone(), reason: reason.clone() },
            started: format!("{now:.0}"),
            version: self.status.version.clone(),
            digest: self.status.digest.clone(),
            max_outage_ms: self.drills().map_or(0, |drills| millis(drills.max_outage)),
            for_ms: (!matches!(kind, DrillKind::Switchover | DrillKind::Crash))
                .then(|| millis(self.lasts)),
            expected,
            previous_id: before.id,
            previous: before.hash,
            trend: before.outages,
            ..Report::default()
        }
    }

    async fn conditions(&self, led: &[String]) -> Vec<Condition> {
        let pid = self.daemon.0.filter(|_| self.options.supervised);
        let mut all =
            conditions::of_this_machine(self.options.kind, self.config, self.drills(), pid).await;
        all.extend(minimum::condition(self.options.kind, self.config, led, self.lasts));

        if Archive::of(&self.config.state.directory).running().is_some() {
            let detail = "a drill is already running; end it with `sudo vipward drill stop`";
            all.push(Condition::new("this machine", Err(detail.to_owned())));
        }
        if self.options.kind == DrillKind::Switchover && led.is_empty() {
            let detail = "this node is not master; run the drill on the master";
            all.push(Condition::new(&self.status.node, Err(detail.to_owned())));
        }

        let observer = self.observer.as_ref().unwrap_or(&self.status.node);
        let unmeasured = led.iter().filter(|group| !self.targets.contains_key(*group));
        let unmeasured: Vec<&str> = unmeasured.map(String::as_str).collect();
        let detail = match unmeasured.is_empty() {
            true => format!("by {observer}"),
            false => format!(
                "by {observer}, except for {}: without a `probe.http`, the drill cannot pass or detect an outage",
                unmeasured.join(", ")
            ),
        };
        all.push(Condition::new("measured", Ok(detail)));
        all.extend(self.voters().broadcast(DrillStepDocument::Ask).await);
        all
    }
}
