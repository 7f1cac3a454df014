//! Observers that record the activity of links, API calls and hooks in the metrics, traces and journal.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::watch;
use vipward_admin::journal::{Journal, Record};
use vipward_admin::names::Names;
use vipward_admin::telemetry::{Metrics, Telemetry, Traces};
use vipward_aws::arbiter::{self, Arbiter};
use vipward_cloud as cloud;
use vipward_core::{AlarmName, BootId, NodeId};
use vipward_host::hooks::{self, HookOutcome, HookResult};
use vipward_host::lvs;
use vipward_sys::quoting::shell_line;
use vipward_transport::{self as transport, Keys, Rejection, Stats};

use super::notifications::{ActiveAlarms, Failures};
use crate::daemon::lifecycle::identity::NodeIdentity;
use crate::daemon::lifecycle::start::RunOptions;
use crate::daemon::translate;

/// Creates the link statistics, and connects them to the metrics.
pub(crate) fn stats(
    identified: &NodeIdentity,
    boot: BootId,
    keys: &Keys,
    options: &RunOptions,
    telemetry: &Telemetry,
    names: &watch::Sender<Arc<Names>>,
) -> Arc<Stats> {
    let NodeIdentity { config, me, .. } = identified;
    let links = translate::links(config, *me, boot, keys.clone(), &options.listen_links);
    let observer = LinkObserver { metrics: telemetry.metrics().clone(), names: names.subscribe() };
    Arc::new(Stats::new(&links.link_counts(), Some(Arc::new(observer))))
}

/// Records link activity in the metrics.
struct LinkObserver {
    metrics: Metrics,
    names: watch::Receiver<Arc<Names>>,
}

impl transport::Observer for LinkObserver {
    fn round_trip(&self, peer: NodeId, link: vipward_core::LinkId, took: Duration) {
        self.metrics.round_trip(&self.names.borrow(), peer, link, took);
    }

    fn lost(&self, peer: NodeId, link: vipward_core::LinkId) {
        self.metrics.heartbeat_lost(&self.names.borrow(), peer, link);
    }

    fn rejected(&self, reason: Rejection) {
        self.metrics.message_rejected(reason.as_str());
    }

    fn refused(&self, peer: NodeId, reason: Rejection) {
        self.metrics.refused_by_peer(&self.names.borrow(), peer, reason.as_str());
    }
}

/// Records calls to the cloud API and to the arbiter's storage.
pub(crate) struct ApiObserver {
    pub(crate) metrics: Metrics,
    pub(crate) traces: Traces,
    /// The arbiter, whose connections are reset when this machine's outbound address may have changed.
    pub(crate) arbiter: Arc<OnceLock<Arbiter>>,
}

impl cloud::CallObserver for ApiObserver {
    fn call(&self, operation: &'static str, outcome: &'static str, took: Duration) {
        self.metrics.cloud_call(operation, outcome, took);
        if matches!((operation, outcome), ("AssociateAddress" | "AssociateEipAddress", "ok"))
            && let Some(arbiter) = self.arbiter.get()
        {
            arbiter.reset_connections();
        }
    }
}

impl arbiter::ArbiterObserver for ApiObserver {
    fn call(&self, operation: &'static str, outcome: &'static str, took: Duration) {
        self.metrics.cloud_call(operation, outcome, took);
        if outcome != "ok" {
            self.traces.storage_failed(operation, outcome, took);
        }
    }
}

/// Records the result of each hook command.
pub(crate) struct HookObserver {
    pub(crate) names: watch::Receiver<Arc<Names>>,
    pub(crate) journal: Journal,
    pub(crate) metrics: Metrics,
    pub(crate) traces: Traces,
    pub(crate) alarms: ActiveAlarms,
    pub(crate) failures: Failures,
}

impl hooks::HookObserver for HookObserver {
    fn finished(&self, finished: &HookResult<'_>) {
        let HookResult { hook, command, outcome, duration: took, output } = finished;
        let point = hook.point.as_str();
        self.metrics.hook(point, outcome.as_str());
        self.failures.record_hook(hook, command, failure(outcome).as_deref());

        let names = self.names.borrow();
        self.traces.hook((hook.group, hook.term), (point, outcome.as_str()), *took, &names);
        let record =
            Record::with_context(hook.group, hook.term, hook.cause, &names, "hook-finished");
        self.journal.write(hook_record(
            record.with("hook", point),
            command,
            outcome,
            *took,
            output,
        ));
    }

    fn is_alarm_active(&self, name: AlarmName, message: &str) -> bool {
        self.alarms.contains(name, message)
    }
}

impl lvs::HookObserver for HookObserver {
    fn finished(&self, call: &lvs::HookCall, outcome: &HookOutcome, took: Duration, output: &str) {
        let reason = failure(outcome);
        self.metrics.hook(call.point, outcome.as_str());
        self.failures.record_lvs_hook(call, reason.as_deref());
        // The successes of thousands of servers would displace the history of failovers.
        if reason.is_some() {
            let record = Record::new("hook-finished").with("hook", call.point);
            self.journal.write(hook_record(record, &call.command, outcome, took, output));
        }
    }
}

/// Why a hook failed, if it did.
fn failure(outcome: &HookOutcome) -> Option<String> {
    match outcome {
        HookOutcome::Ok => None,
        HookOutcome::Failed(status) => Some(status.to_string()),
        HookOutcome::Timeout { why } | HookOutcome::Dropped { why } => Some((*why).to_owned()),
        HookOutcome::NotStarted(error) => Some(error.to_string()),
    }
}

/// Adds a hook's result to `record`.
fn hook_record(
    record: Record,
    command: &[String],
    outcome: &HookOutcome,
    took: Duration,
    output: &str,
) -> Record {
    let status = match outcome {
        HookOutcome::Ok => Some(0),
        HookOutcome::Failed(status) => status.code(),
        HookOutcome::Timeout { .. } | HookOutcome::Dropped { .. } | HookOutcome::NotStarted(_) => {
            None
        }
    };

    record
        .with("command", shell_line(command))
        .with("outcome", outcome.as_str())
        .with("status", status)
        .with("reason", failure(outcome))
        .with("ms", u64::try_from(took.as_millis()).unwrap_or(u64::MAX))
        .with("output", Some(output).filter(|output| !output.is_empty()))
}
