//! Runs a drill, from the precondition checks to the report. This is a separate process on the target node.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use vipward_admin::api::{
    Client, ClientError, DrillStepDocument, OperatorCommand, StatusDocument, SwitchoverCommand,
};
use vipward_config::drill_id;
use vipward_config::{Config, Drills};
use vipward_core::{DrillKind, DrillVerdict};

use super::alerts::Alerts;
use super::archive::{Archive, ArchiveError, Entry, History, RunningDrill};
use super::fault::{self, ActiveFault, PacketBlock};
use super::options::DrillOptions;
use super::probe::ProbeResults;
use super::report::{Condition, EarlyEnd, GroupMove, Observation, Report, Requester};
use super::voters::Voters;
use super::{conditions, connections, plan, records, verdict};

/// How long the node may take to recover, and to get its groups back.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Keeps a drill within the 30 minutes that voters accept.
const MAX_CLAIM_ALLOWANCE: Duration = Duration::from_secs(300);
/// How long to wait for another node's journal record to become readable here.
const RECORD_TIMEOUT: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How often the journals of other nodes are read during a fault.
const JOURNAL_POLL_INTERVAL: Duration = Duration::from_secs(2);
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

/// One drill under way.
struct Driver<'a> {
    options: &'a DrillOptions,
    config: &'a Config,
    client: Client,
    status: StatusDocument,
    /// The daemon's process and its user.
    daemon: (Option<i32>, u32),
    asked_at: u64,
    observer: Option<String>,
    lasts: Duration,
    stop: CancellationToken,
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
            return Ok(DrillOutcome::Idle("this node leads nothing"));
        }
        if records::was_made(&client.journals(Some(&since)).await.unwrap_or_default(), options.kind)
        {
            return Ok(DrillOutcome::Idle("the cluster has made that drill within the last hour"));
        }
    }
    let archive = Archive::of(&config.state.directory);
    let driver = Driver {
        options,
        config,
        observer: plan::observer(&status),
        status,
        client,
        daemon: daemon(socket).await,
        asked_at: archive.free(seconds(now), options.kind),
        lasts: options
            .duration
            .unwrap_or_else(|| plan::lasts(options.kind, config.drills.as_ref())),
        stop,
    };
    let cut = plan::cut(options, config, &driver.status.node, driver.daemon.1, driver.lasts);
    let cut = cut.map_err(DrillError::Usage)?;
    let mut conditions = driver.conditions(&led).await;
    if options.dry_run {
        return Ok(DrillOutcome::DryRun(conditions));
    }
    let mut report = driver.report(archive.before(options.kind.as_str()), led, now);
    if conditions.iter().all(|condition| condition.ok) {
        conditions.extend(driver.voters().broadcast(DrillStepDocument::Open).await);
    }
    // One that agreed is told that it came to nothing.
    let is_open = conditions.iter().all(|condition| condition.ok);
    let outcome = if is_open {
        archive.set_running(Some(RunningDrill {
            pid: i32::try_from(std::process::id()).unwrap_or_default(),
            asked_at: driver.asked_at,
            fault: options.kind.as_str().to_owned(),
        }));
        driver.carry_out(&mut report, cut, &mut conditions).await
    } else {
        Err(refusals(&conditions))
    };
    report.preconditions = conditions;
    let (verdict, reasons) = match outcome {
        Ok(()) => verdict::judge(&report),
        Err(reasons) => (DrillVerdict::Refused, reasons),
    };
    (report.verdict, report.reasons) = (verdict.as_str().to_owned(), reasons);
    if options.hand_back {
        report.reasons.extend(driver.hand_back(&report.moves).await);
    }
    report.ended = format!("{:.3}", Timestamp::now());
    let hash = archive.keep(&report)?.to_string();
    driver.voters().broadcast(close(&report, &hash)).await;
    if is_open {
        archive.set_running(None);
    }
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
        reasons: vec!["the drill was killed".to_owned()],
        started: format!("{:.0}", moment(asked_at)),
        ended: format!("{now:.3}"),
        version: status.version.clone(),
        digest: status.digest.clone(),
        previous_id: id,
        previous: hash,
        ..Report::default()
    };
    let hash = archive.keep(&report)?.to_string();
    archive.set_running(None);
    broadcast_result(&client, &status, &report, &hash).await;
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
    let (entry, hash) = Archive::of(&config.state.directory).add_measured(id, measured)?;
    let client = Client::new(socket);
    let notify_error = match client.status().await {
        Ok(status) => {
            broadcast_result(&client, &status, &entry.report, &hash).await;
            None
        }
        Err(error) => Some(error),
    };
    Ok((entry, notify_error))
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

fn moment(seconds: u64) -> Timestamp {
    let at = i64::try_from(seconds).ok().and_then(|at| Timestamp::from_second(at).ok());
    at.unwrap_or_default()
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// What was not as it has to be, one sentence each.
fn refusals(conditions: &[Condition]) -> Vec<String> {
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
    fn drills(&self) -> Option<&Drills> {
        self.config.drills.as_ref()
    }

    fn voters(&self) -> Voters<'_> {
        Voters {
            client: &self.client,
            status: &self.status,
            asked_at: self.asked_at,
            kind: self.options.kind,
            observer: self.observer.as_deref(),
            lasts: self.options.timing.before
                + self.lasts
                + self.recovery_timeout() * 2
                + self.options.timing.after
                + RECORD_TIMEOUT * 6,
        }
    }

    /// How long one recovery may take, including the cloud's time to move the VIPs.
    fn recovery_timeout(&self) -> Duration {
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
        if Archive::of(&self.config.state.directory).running().is_some() {
            let detail = "another drill runs: `vipward drill stop` ends it".to_owned();
            all.push(Condition { name: "this machine".to_owned(), ok: false, detail });
        }
        if self.options.kind == DrillKind::Switchover && led.is_empty() {
            let detail = "it leads nothing that could be handed over: run the drill on the master"
                .to_owned();
            all.push(Condition { name: self.status.node.clone(), ok: false, detail });
        }
        let detail = self.observer.as_ref().map_or_else(
            || "nobody of the cluster can: run `vipward drill watch URL --json` elsewhere, and add what it saw by `report --with`".to_owned(),
            |observer| format!("by {observer}"),
        );
        all.push(Condition { name: "measured".to_owned(), ok: true, detail });
        all.extend(self.voters().broadcast(DrillStepDocument::Ask).await);
        all
    }

    /// From the steady state to the last answer. `Err`: it was not begun after all.
    async fn carry_out(
        &self,
        report: &mut Report,
        cut: Option<PacketBlock>,
        conditions: &mut Vec<Condition>,
    ) -> Result<(), Vec<String>> {
        if self.stop.run_until_cancelled(sleep(self.options.timing.before)).await.is_none() {
            return Err(vec!["it was stopped before the fault".to_owned()]);
        }
        let struck = self.voters().broadcast(DrillStepDocument::Strike).await;
        let changed = refusals(&struck);
        if !changed.is_empty() {
            conditions.extend(struck.into_iter().filter(|condition| !condition.ok));
            return Err(changed);
        }
        if let Some(observer) = &self.observer {
            let steady = self.await_record("drill-baseline").await.map_or_else(
                || Err(format!("{observer} did not say what it measured")),
                |record| records::steady(&record),
            );
            let ok = steady.is_ok();
            let detail = steady.unwrap_or_else(|why| why);
            conditions.push(Condition {
                name: "steady state".to_owned(),
                ok,
                detail: detail.clone(),
            });
            if !ok {
                return Err(vec![format!("steady state: {detail}")]);
            }
        }
        report.connections = self.drills().map(|drills| connections::count(&drills.ports));
        let began = Instant::now();
        let fault = self.strike(report, cut).await.map_err(|why| vec![why])?;
        if let Some(mut fault) = fault {
            report.ended_early = self.last(&mut fault, began).await;
            if report.ended_early.is_some() {
                report.for_ms = Some(millis(began.elapsed()));
            }
            fault.end().await;
        }
        let ended = Instant::now();
        report.after.ready_after_ms = self.recover(ended).await;
        report.after.reverted = !fault::is_left().await;
        sleep(self.options.timing.after).await;
        self.voters().broadcast(DrillStepDocument::End).await;
        if let Some(observer) = &self.observer
            && let Some(record) = self.await_record("drill-measured").await
        {
            let measured = serde_json::from_value(record["requests"].clone()).unwrap_or_default();
            report.measured = Some(Observation { by: observer.clone(), measured });
            let alerts = serde_json::from_value::<Alerts>(record["alerts"].clone()).ok();
            report.alerts =
                alerts.filter(|_| self.drills().is_some_and(|it| !it.alertmanagers.is_empty()));
        }
        let records = self.records().await;
        report.moves = records::moves(&records, &self.status.node);
        report.timeline = records.iter().filter_map(records::happened).collect();
        if let Ok(status) = self.client.status().await {
            report.after.alarms = status.alarms.iter().map(|alarm| alarm.name.clone()).collect();
        }
        Ok(())
    }

    /// Makes the fault. What has to be ended, if it lasts.
    async fn strike(
        &self,
        report: &mut Report,
        cut: Option<PacketBlock>,
    ) -> Result<Option<ActiveFault>, String> {
        match (self.options.kind, cut) {
            (_, Some(cut)) => {
                let addresses = fault::listed(&cut.peers);
                tracing::debug!(addresses, "packets are dropped");
                ActiveFault::cut(&cut).await.map(Some)
            }
            (DrillKind::Switchover, None) => {
                for group in &report.groups {
                    let order = SwitchoverCommand { group: group.clone(), to: None, force: false };
                    let outcome = self.client.order(&OperatorCommand::Switchover(order)).await;
                    // That nobody takes over is what a drill is to find out.
                    let problem =
                        outcome.err().map(|why| format!("{group} was not handed over: {why}"));
                    report.problems.extend(problem);
                }
                Ok(None)
            }
            (DrillKind::Crash, None) => {
                fault::kill(self.daemon.0.unwrap_or_default())?;
                Ok(None)
            }
            (_, None) => Ok(Some(ActiveFault::busy(self.lasts))),
        }
    }

    /// Until the fault has lasted long enough, or something ends it early.
    async fn last(&self, fault: &mut ActiveFault, began: Instant) -> Option<EarlyEnd> {
        let mut read = Instant::now();
        while began.elapsed() < self.lasts {
            if self.stop.is_cancelled() {
                return Some(EarlyEnd::Stopped);
            }
            if fault.is_over() {
                return Some(EarlyEnd::RulesGone);
            }
            let left = self.lasts.saturating_sub(began.elapsed());
            let _ = self.stop.run_until_cancelled(sleep(left.min(POLL_INTERVAL))).await;
            if read.elapsed() >= JOURNAL_POLL_INTERVAL {
                read = Instant::now();
                // Who is cut off hears of nothing: then the ports are heard again by themselves.
                if self.find("drill-outage").await.is_some() {
                    return Some(EarlyEnd::Outage);
                }
            }
        }
        None
    }

    /// How long the node takes to be well again.
    async fn recover(&self, ended: Instant) -> Option<u64> {
        while ended.elapsed() < self.recovery_timeout() {
            if self.client.status().await.is_ok_and(|status| is_well(&status)) {
                return Some(millis(ended.elapsed()));
            }
            sleep(POLL_INTERVAL).await;
        }
        None
    }

    /// Fetches the groups that this node has lost. Why one does not come back, one sentence each.
    async fn hand_back(&self, moves: &[GroupMove]) -> Vec<String> {
        let mut kept = Vec::new();
        for group in moves.iter().map(|moved| &moved.group).collect::<BTreeSet<_>>() {
            let to = Some(self.status.node.clone());
            let order = OperatorCommand::Switchover(SwitchoverCommand {
                group: group.clone(),
                to,
                force: false,
            });
            let begun = Instant::now();
            let mut outcome = self.client.order(&order).await;
            while outcome.is_err() && begun.elapsed() < self.recovery_timeout() {
                sleep(JOURNAL_POLL_INTERVAL).await;
                outcome = self.client.order(&order).await;
            }
            kept.extend(outcome.err().map(|why| format!("{group} was not handed back: {why}")));
        }
        kept
    }

    /// What the journals of all nodes say of this drill, in order.
    async fn records(&self) -> Vec<Value> {
        let since = moment(self.asked_at).to_string();
        let text = self.client.journals(Some(&since)).await.unwrap_or_default();
        let id = drill_id(self.asked_at, self.options.kind);
        records::parse(&text).filter(|record| record["drill"] == id.as_str()).collect()
    }

    async fn find(&self, event: &str) -> Option<Value> {
        self.records().await.into_iter().find(|record| record["event"] == event)
    }

    async fn await_record(&self, event: &str) -> Option<Value> {
        let since = Instant::now();
        while since.elapsed() < RECORD_TIMEOUT {
            if let Some(found) = self.find(event).await {
                return Some(found);
            }
            sleep(POLL_INTERVAL).await;
        }
        None
    }
}

/// Whether a node is back. One that was away for longer is on probation first.
fn is_well(status: &StatusDocument) -> bool {
    let led = status.groups.iter().all(|group| group.master.is_some());
    let back = matches!(status.standing.as_str(), "ready" | "probation")
        || status.groups.iter().all(|it| it.priority.is_none());
    led && back && status.muted_ms == 0 && status.alarms.is_empty()
}
