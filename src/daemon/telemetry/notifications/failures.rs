//! Tracks the hooks and webhooks that cannot run or have failed, and reports them as the alarm `hook-failed`.
//!
//! The alarm's message is public, so it contains no arguments or output of a hook.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use vipward_config::{Config, Hooks};
use vipward_core::{AlarmName, Drill, DrillKind, GroupId, Hook, HookPoint, Input, NodeId};
use vipward_host::lvs::{HookCall, ServiceName};
use vipward_host::webhooks::{self, DeliveryOutcome, Notification};
use vipward_sys::executable;
use vipward_sys::redaction::command_name;

use crate::daemon::site::check_watch::Alarm;

const FILE_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The number of consecutive failed webhook requests that raises the alarm. Fewer are treated as a glitch.
const MIN_FAILED_ATTEMPTS: u32 = 3;
/// The maximum number of problems in the alarm's message.
const MAX_REPORTED_PROBLEMS: usize = 8;

#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Subject {
    /// The result of [`unusable_hooks`].
    Files,
    /// A command for one group or alarm. A hook that ignores a ticket must not hide that it lost a page.
    Hook {
        point: &'static str,
        group: Option<GroupId>,
        alarm: Option<AlarmName>,
        command: Vec<String>,
    },
    /// The hook point of an LVS service, or of one of its servers.
    LvsHook(&'static str, ServiceName, Option<SocketAddr>),
    Webhook(String),
}

/// The current problems. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Failures(watch::Sender<BTreeMap<Subject, String>>);

impl Failures {
    /// Records that a hook command has succeeded, or the reason for its failure.
    pub(crate) fn record_hook(&self, hook: &Hook, command: &[String], failure: Option<&str>) {
        let alarm =
            if let HookPoint::Alarm { name, .. } = &hook.point { Some(*name) } else { None };
        if failure.is_some() && is_ignored(alarm, hook.drill) {
            return;
        }

        let point = hook.point.as_str();
        let problem = failure.map(|reason| hook_problem(point, command, reason));
        self.set(
            Subject::Hook { point, group: hook.group, alarm, command: command.to_vec() },
            problem,
        );
    }

    /// Like [`Self::record_hook`], for a hook of `[[lvs.services]]`.
    pub(crate) fn record_lvs_hook(&self, call: &HookCall, failure: Option<&str>) {
        let problem = failure.map(|reason| hook_problem(call.point, &call.command, reason));
        self.set(Subject::LvsHook(call.point, call.service, call.server), problem);
    }

    pub(super) fn record_webhook(
        &self,
        name: &str,
        notifications: &[Arc<Notification>],
        outcome: &DeliveryOutcome,
    ) {
        let all_ignored = !notifications.is_empty()
            && notifications.iter().all(|it| is_ignored(it.alarm, it.drill));
        let problem = match outcome {
            DeliveryOutcome::Delivered => None,
            DeliveryOutcome::Retrying { attempts, .. } if *attempts < MIN_FAILED_ATTEMPTS => return,
            DeliveryOutcome::Retrying { reason, .. } | DeliveryOutcome::Dropped { reason } => {
                Some(format!("the webhook {name} failed ({reason})"))
            }
        };

        if problem.is_none() || !all_ignored {
            self.set(Subject::Webhook(name.to_owned()), problem);
        }
    }

    /// Forgets past failures. Hooks and webhooks that cannot run are still reported.
    pub(super) fn acknowledge(&self) {
        self.0.send_modify(|problems| problems.retain(|subject, _| *subject == Subject::Files));
    }

    /// Checks the programs and files periodically, and after each reload.
    pub(super) async fn watch_files(self, mut configs: watch::Receiver<Arc<Config>>, me: NodeId) {
        loop {
            let config = Arc::clone(&configs.borrow_and_update());
            let has_hooks = config.hooks != Hooks::default() || config.lvs.is_some();
            let problems = if !has_hooks && config.webhooks.is_empty() {
                Vec::new()
            } else {
                // No timeout: a hung disk then occupies one thread, and blocks only this task.
                spawn_blocking(move || unusable_hooks(&config, Some(me))).await.unwrap_or_default()
            };
            self.set(Subject::Files, (!problems.is_empty()).then(|| problems.join("; ")));

            if let Ok(Err(_)) = timeout(FILE_CHECK_INTERVAL, configs.changed()).await {
                return;
            }
        }
    }

    /// Sends the problems to the core whenever they change.
    pub(super) async fn report(self, inputs: mpsc::Sender<Input>) {
        let mut alarm = Alarm::new(AlarmName::HookFailed, inputs);
        let mut changes = self.0.subscribe();
        loop {
            alarm.set(self.problems()).await;
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    fn problems(&self) -> Vec<String> {
        let distinct: BTreeSet<String> = self.0.borrow().values().cloned().collect();
        distinct.into_iter().take(MAX_REPORTED_PROBLEMS).collect()
    }

    fn set(&self, subject: Subject, problem: Option<String>) {
        self.0.send_modify(|problems| {
            match problem {
                Some(problem) => problems.insert(subject, problem),
                None => problems.remove(&subject),
            };
        });
    }
}

fn hook_problem(point: &str, command: &[String], reason: &str) -> String {
    format!("the {point} hook {} failed ({reason})", command_name(command))
}

/// The distinct hook points and programs of the LVS services, unless `node` is not a director.
fn lvs_programs(config: &Config, node: Option<NodeId>) -> BTreeSet<(&'static str, &String)> {
    let lvs = config.lvs.iter().filter(|lvs| {
        let group = config.groups.get(lvs.group.index());
        node.is_none_or(|node| group.is_some_and(|group| group.includes(node)))
    });

    let mut hooks = Vec::new();
    for service in lvs.flat_map(|lvs| &lvs.services) {
        hooks.extend([("on_service_up", &service.on_up), ("on_service_down", &service.on_down)]);
        for server in &service.servers {
            hooks.extend([("on_server_up", &server.on_up), ("on_server_down", &server.on_down)]);
        }
    }

    hooks.into_iter().filter_map(|(point, hook)| Some((point, hook.as_ref()?.first()?))).collect()
}

/// Whether a failure does not count. A failure to deliver `hook-failed` would cause a loop, and two kinds of drill block
/// the daemon's outgoing traffic on purpose.
fn is_ignored(alarm: Option<AlarmName>, drill: Option<Drill>) -> bool {
    alarm == Some(AlarmName::HookFailed)
        || drill.is_some_and(|drill| matches!(drill.kind, DrillKind::Api | DrillKind::Silence))
}

/// Describes each hook and webhook that this user cannot run on this machine. Role hooks are skipped if `node` is a
/// witness. Blocks on disk I/O.
pub(crate) fn unusable_hooks(config: &Config, node: Option<NodeId>) -> Vec<String> {
    let Hooks { on_master, on_backup, on_holding, on_fault, on_stop, on_alarm } = &config.hooks;
    let mut points = vec![("on_alarm", on_alarm)];
    if node.is_none_or(|node| config.is_candidate(node)) {
        points.extend([
            ("on_master", on_master),
            ("on_backup", on_backup),
            ("on_holding", on_holding),
            ("on_fault", on_fault),
            ("on_stop", on_stop),
        ]);
    }
    let programs = points.into_iter().flat_map(|(point, commands)| {
        commands.iter().filter_map(move |command| Some((point, command.first()?)))
    });

    let mut problems = Vec::new();
    for (point, program) in programs.chain(lvs_programs(config, node)) {
        if let Err(why) = executable::check(program) {
            problems.push(format!("an {point} hook cannot run on this machine: {why}"));
        }
    }

    for webhook in &config.webhooks {
        if let Err(why) = webhooks::check_files(webhook) {
            problems
                .push(format!("the webhook {} cannot run on this machine: {why}", webhook.name));
        }
    }

    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    fn on_alarm(name: AlarmName) -> Hook {
        let point = HookPoint::Alarm { name, message: "".into() };
        Hook { point, group: None, role: None, term: None, cause: None, drill: None }
    }

    #[test]
    fn a_hook_failure_lasts_until_the_hook_succeeds_for_the_same_alarm() {
        let (failures, command) = (Failures::default(), ["page".to_owned(), "s3cr3t".to_owned()]);
        failures.record_hook(&on_alarm(AlarmName::HookFailed), &command, Some("timeout"));
        assert!(failures.problems().is_empty());
        failures.record_hook(&on_alarm(AlarmName::Preflight), &command, Some("timeout"));
        failures.record_hook(&on_alarm(AlarmName::Capacity), &command, None);
        assert_eq!(failures.problems(), ["the on_alarm hook page failed (timeout)"]);
        failures.record_hook(&on_alarm(AlarmName::Preflight), &command, None);
        assert!(failures.problems().is_empty());
    }

    #[test]
    fn an_lvs_hook_failure_lasts_until_the_hook_succeeds_for_the_same_server() {
        let call = |host: u8| HookCall {
            point: "on_server_down",
            command: vec!["page".to_owned(), "s3cr3t".to_owned()],
            service: ServiceName::Mark(1),
            server: Some(([10, 0, 2, host], 80).into()),
        };
        let failures = Failures::default();
        failures.record_lvs_hook(&call(1), Some("timeout"));
        failures.record_lvs_hook(&call(2), None);
        assert_eq!(failures.problems(), ["the on_server_down hook page failed (timeout)"]);
        failures.record_lvs_hook(&call(1), None);
        assert!(failures.problems().is_empty());
    }

    #[test]
    fn a_hook_failure_counts_in_a_drill_unless_the_drill_blocks_the_network() {
        for (kind, problems) in [(DrillKind::Api, 0), (DrillKind::Crash, 1)] {
            let (node, lasts) = (NodeId(0), Duration::ZERO);
            let drill = Some(Drill { asked_at: 0, kind, node, observer: None, lasts });
            let (failures, hook) =
                (Failures::default(), Hook { drill, ..on_alarm(AlarmName::Preflight) });
            failures.record_hook(&hook, &["page".to_owned()], Some("timeout"));
            assert_eq!(failures.problems().len(), problems);
        }
    }

    #[test]
    fn a_webhook_failure_counts_unless_it_is_brief_or_about_itself() {
        let failures = Failures::default();
        let problems_after = |alarm: AlarmName, attempts: u32| {
            let notification = Arc::new(Notification {
                event: "alarm-raised",
                at: jiff::Timestamp::UNIX_EPOCH,
                cluster: String::new(),
                node: String::new(),
                alarm: Some(alarm),
                peak_severity: None,
                drill: None,
                text: String::new(),
                fields: serde_json::Map::new(),
            });
            let outcome = DeliveryOutcome::Retrying { reason: "refused".to_owned(), attempts };
            failures.record_webhook("chat", &[notification], &outcome);
            failures.problems().len()
        };

        assert_eq!(problems_after(AlarmName::HookFailed, MIN_FAILED_ATTEMPTS), 0);
        assert_eq!(problems_after(AlarmName::Preflight, 1), 0);
        assert_eq!(problems_after(AlarmName::Preflight, MIN_FAILED_ATTEMPTS), 1);

        failures.acknowledge();
        assert!(failures.problems().is_empty());
    }
}
