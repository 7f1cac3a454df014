//! Executes an open drill: the baseline, the fault, the recovery and, if the drill did harm, the rollback.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use jiff::SignedDuration;
use tokio::time::{Instant, sleep};
use vipward_admin::api::{DrillStepDocument, OperatorCommand, StatusDocument, SwitchoverCommand};
use vipward_config::drill_id;
use vipward_core::{DrillKind, Standing};

use super::driver::{Driver, RECORD_TIMEOUT, millis, moment, refusals};
use super::fault::{self, ActiveFault, PacketBlock};
use super::measurement::{GroupResults, worst};
use super::records::{self, DrillLog};
use super::report::{Condition, EarlyEnd, GroupMove, GroupOutage, Observation, Report};
use super::{connections, plan, verdict};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Journals are read from this long before the drill, because each node uses its own clock.
const MAX_CLOCK_SKEW: SignedDuration = SignedDuration::from_secs(30);

impl Driver<'_> {
    /// Runs the drill and fills in `report`. Returns the reasons if the fault was not injected.
    pub(super) async fn execute(
        &self,
        report: &mut Report,
        block: Option<PacketBlock>,
        conditions: &mut Vec<Condition>,
    ) -> Result<(), Vec<String>> {
        self.measure_baseline(conditions).await?;

        report.connections = self.drills().map(|drills| connections::count(&drills.ports));
        self.inject(report, block).await.map_err(|error| vec![error])?;
        report.after.reverted = !fault::is_left().await;

        if report.ended_early != Some(EarlyEnd::Outage) {
            tokio::select! {
                () = self.observe(report) => {}
                () = self.outage() => report.ended_early = Some(EarlyEnd::Outage),
            }
        }

        // Moves that the drill orders from here on are not effects of the fault.
        report.moves = self.moves().await;
        let roll_back =
            report.ended_early == Some(EarlyEnd::Outage) || !records::all_verified(&report.moves);
        let moved_back = roll_back || self.options.hand_back && !report.moves.is_empty();
        if moved_back {
            self.move_back(report, roll_back).await;
            self.observe(report).await;
        }

        self.collect_results(report, !moved_back).await;
        if !roll_back && verdict::is_service_down(report) {
            self.move_back(report, true).await;
        }
        Ok(())
    }

    /// Verifies that the service is stable, and that every voter still agrees to the fault.
    async fn measure_baseline(&self, conditions: &mut Vec<Condition>) -> Result<(), Vec<String>> {
        if self.stop.run_until_cancelled(sleep(self.options.timing.before)).await.is_none() {
            return Err(vec!["the drill was stopped before the fault".to_owned()]);
        }

        let answers = self.voters().broadcast(DrillStepDocument::Strike).await;
        conditions.extend(answers.into_iter().filter(|condition| !condition.ok));
        if conditions.iter().all(|condition| condition.ok) {
            let steady = self.baseline().await.map_or_else(
                || Err("the observer reported no measurements".to_owned()),
                |baseline| verdict::check_baseline(&baseline),
            );
            conditions.push(Condition::new("steady state", steady));
        }

        let reasons = refusals(conditions);
        if reasons.is_empty() { Ok(()) } else { Err(reasons) }
    }

    /// The results of the requests before the fault.
    async fn baseline(&self) -> Option<GroupResults> {
        if let Some(own) = &self.measurement {
            return Some(own.end_baseline());
        }
        let log = self.await_log(|log| log.find("drill-baseline").is_some()).await;
        self.observed(&log, "drill-baseline")
    }

    /// The results in the observer's record of `event`, for the groups under test.
    fn observed(&self, log: &DrillLog, event: &str) -> Option<GroupResults> {
        // Only for 0.6.0 peers: such an observer requests only `drills.probe`.
        let only_probe = self.drills().and_then(|drills| drills.probe.as_ref());
        let unnamed = self.targets.iter().filter(|(_, target)| Some(*target) == only_probe);

        let mut results = log.requests(event, unnamed.map(|(group, _)| group))?;
        results.retain(|group, _| self.targets.contains_key(group));
        Some(results)
    }

    /// Injects the fault, and returns when it has ended.
    async fn inject(&self, report: &mut Report, block: Option<PacketBlock>) -> Result<(), String> {
        match (self.options.kind, block) {
            (_, Some(block)) => self.block_packets(report, block).await?,
            (DrillKind::Switchover, None) => {
                for group in &report.groups {
                    let order = SwitchoverCommand {
                        group: group.clone(),
                        to: None,
                        accept_drift: false,
                        force: false,
                    };
                    if let Err(error) = self.client.order(&OperatorCommand::Switchover(order)).await
                    {
                        report.problems.push(format!("the switchover of {group} failed: {error}"));
                    }
                }
            }
            (DrillKind::Crash, None) => fault::kill(self.daemon.0.unwrap_or_default())?,
            (_, None) => self.hold(report, ActiveFault::busy(self.lasts), self.lasts, true).await,
        }
        Ok(())
    }

    /// A node that is isolated from the observer cannot learn of an outage. Such a fault therefore pauses after
    /// `abort_after`, and resumes only if the failover worked.
    async fn block_packets(&self, report: &mut Report, block: PacketBlock) -> Result<(), String> {
        let observer = self.observer.as_deref();
        let isolated = observer.is_some_and(|name| plan::isolates(&block, self.config, name));
        let limit = self.drills().filter(|_| isolated).map(|drills| drills.abort_after);
        let first = limit.map_or(self.lasts, |limit| limit.min(self.lasts));

        let fault = ActiveFault::cut(&PacketBlock { lasts: first, ..block.clone() }).await?;
        self.hold(report, fault, first, !isolated).await;
        let rest = self.lasts.saturating_sub(first);
        if rest.is_zero() || report.ended_early.is_some() {
            return Ok(());
        }

        report.for_ms = Some(millis(first));
        // The observer needs time to record an outage that has only just reached the limit.
        let pause = async { tokio::join!(self.await_recovery(report), sleep(RECORD_TIMEOUT)) };
        report.ended_early = tokio::select! {
            _ = pause => None,
            () = self.outage() => Some(EarlyEnd::Outage),
            () = self.stop.cancelled() => Some(EarlyEnd::Stopped),
        };

        let moves = self.moves().await;
        let worked = moves.len() == report.expected.moves && records::all_verified(&moves);
        if report.ended_early.is_some() || !worked {
            return Ok(());
        }

        (report.interrupted_at_ms, report.after.ready_after_ms) = (report.for_ms, None);
        match ActiveFault::cut(&PacketBlock { lasts: rest, silent_ports: vec![], ..block }).await {
            Ok(fault) => self.hold(report, fault, rest, false).await,
            Err(error) => report.problems.push(error),
        }
        Ok(())
    }

    /// Keeps `fault` active for `duration`, unless something ends it early.
    async fn hold(
        &self,
        report: &mut Report,
        mut fault: ActiveFault,
        duration: Duration,
        reaches_observer: bool,
    ) {
        let began = Instant::now();
        report.ended_early = tokio::select! {
            () = sleep(duration) => None,
            () = self.stop.cancelled() => Some(EarlyEnd::Stopped),
            () = fault.removed() => Some(EarlyEnd::RulesGone),
            () = self.outage(), if reaches_observer => Some(EarlyEnd::Outage),
        };

        let earlier = report.interrupted_at_ms.unwrap_or_default();
        report.for_ms = Some(earlier + millis(began.elapsed().min(duration)));
        fault.end().await;
    }

    /// Completes when an outage has lasted longer than `abort_after`.
    async fn outage(&self) {
        let limit = self.drills().map_or(Duration::MAX, |drills| drills.abort_after);
        while match &self.measurement {
            Some(own) => own.outage() <= limit,
            None => self.log().await.find("drill-outage").is_none(),
        } {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits for the cluster to recover, and then lets the observer measure. Traffic follows a move with a delay, so
    /// only this period shows whether the new master serves clients.
    async fn observe(&self, report: &mut Report) {
        let recovered = self.await_recovery(report).await;
        tokio::select! {
            () = sleep(self.options.timing.after) => {}
            () = self.stop.cancelled(), if report.ended_early.is_none() => {
                report.ended_early = Some(EarlyEnd::Stopped);
            }
        }
        if recovered {
            // An alarm can be raised after its cause has ended.
            self.await_recovery(report).await;
        }
    }

    /// Waits until this node has recovered, every move is verified and no node has an alarm. Returns false after the
    /// timeout.
    async fn await_recovery(&self, report: &mut Report) -> bool {
        let began = Instant::now();
        while began.elapsed() < self.recovery_timeout() {
            if self.client.status().await.is_ok_and(|status| has_recovered(&status)) {
                report.after.ready_after_ms.get_or_insert(millis(began.elapsed()));
                let log = self.log().await;
                if log.nodes_without("drill-started", &self.status).is_empty()
                    && log.active_alarms().is_empty()
                    && records::all_verified(&log.moves(&self.status))
                {
                    return true;
                }
            }
            sleep(POLL_INTERVAL).await;
        }
        false
    }

    /// Moves the groups that this node had before the fault back to it. A rollback is forced, because the fault may
    /// have left this node on probation or with a failed preflight.
    async fn move_back(&self, report: &mut Report, is_rollback: bool) {
        let moves = report.groups.iter().map(|group| async move {
            let (group, to) = (group.clone(), Some(self.status.node.clone()));
            let command = SwitchoverCommand {
                group: group.clone(),
                to,
                accept_drift: false,
                force: is_rollback,
            };
            let (order, began) = (OperatorCommand::Switchover(command), Instant::now());
            // A daemon that restarted slowly has forgotten the drill, and refuses the group until its probation ends.
            let limit = self.recovery_timeout() + self.config.probation;
            loop {
                let error = self.client.order(&order).await.err()?;
                if began.elapsed() >= limit {
                    return Some(format!("{group} could not be moved back: {error}"));
                }
                sleep(POLL_INTERVAL).await;
            }
        });

        let errors: Vec<String> = join_all(moves).await.into_iter().flatten().collect();
        if is_rollback {
            report.rolled_back = Some(errors.is_empty());
        }
        report.problems.extend(errors);
    }

    /// Ends the measurement, and copies the results from the journals of all nodes to `report`.
    async fn collect_results(&self, report: &mut Report, update_moves: bool) {
        self.voters().broadcast(DrillStepDocument::End).await;

        let unchecked = |log: &DrillLog| log.nodes_without("drill-ended", &self.status);
        let is_complete = |log: &DrillLog| {
            unchecked(log).is_empty()
                && (self.observer.is_none() || log.find("drill-measured").is_some())
        };
        let log = self.await_log(is_complete).await;

        let results = match &self.measurement {
            Some(own) => Some(own.results().await),
            None => self.observed(&log, "drill-measured").map(|results| (results, log.alerts())),
        };
        if let Some((mut results, alerts)) = results {
            let by = self.observer.as_ref().unwrap_or(&self.status.node).clone();
            report.measured = worst(&results).cloned().map(|measured| Observation { by, measured });

            let affected: BTreeSet<&String> =
                report.groups.iter().chain(self.targets.keys()).collect();
            let outage = |group: &String| GroupOutage {
                group: group.clone(),
                measured: results.remove(group),
            };
            report.group_outages = affected.into_iter().map(outage).collect();
            report.alerts =
                self.drills().is_some_and(|it| !it.alertmanagers.is_empty()).then_some(alerts);
        }

        if update_moves && unchecked(&log).is_empty() {
            report.moves = log.moves(&self.status);
        }
        report.timeline = log.timeline();
        report.unchecked_nodes = unchecked(&log);
        report.after.cluster_alarms = log.active_alarms();
        if let Ok(status) = self.client.status().await {
            report.after.alarms = status.alarms.iter().map(|alarm| alarm.name.clone()).collect();
        }
    }

    async fn log(&self) -> DrillLog {
        let since = (moment(self.asked_at) - MAX_CLOCK_SKEW).to_string();
        let text = self.client.journals(Some(&since)).await.unwrap_or_default();
        DrillLog::parse(&text, &drill_id(self.asked_at, self.options.kind))
    }

    /// The moves so far. Waits for every node's journal, because only the new master records a move.
    async fn moves(&self) -> Vec<GroupMove> {
        let is_complete =
            |log: &DrillLog| log.nodes_without("drill-started", &self.status).is_empty();
        self.await_log(is_complete).await.moves(&self.status)
    }

    /// Reads the journals until `is_complete` or the timeout.
    async fn await_log(&self, is_complete: impl Fn(&DrillLog) -> bool) -> DrillLog {
        let began = Instant::now();
        loop {
            let log = self.log().await;
            if is_complete(&log) || began.elapsed() >= RECORD_TIMEOUT {
                return log;
            }
            sleep(POLL_INTERVAL / 2).await;
        }
    }
}

/// Whether a node is healthy and can vote. Probation is normal after a long absence.
fn has_recovered(status: &StatusDocument) -> bool {
    let eligible = (status.standing == Standing::Ready || status.standing == Standing::Probation)
        || status.groups.iter().all(|group| group.priority.is_none());
    eligible
        && status.groups.iter().all(|group| group.master.is_some())
        && status.muted_ms == 0
        && status.failing.is_none()
}
