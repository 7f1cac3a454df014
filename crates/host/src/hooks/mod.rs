//! Hooks: operator-defined commands that run when a role changes or an alarm is raised.
//!
//! ```text
//!  hooks ──> run ──┬──> queue of a group ──> one command at a time ──> observer
//!                  └──> queue of alarms
//! ```
//!
//! The daemon never blocks on a hook. Each queue runs its hooks in event order. A hook that hangs delays only its own
//! queue, until it times out. A failed `on_alarm` command is retried while its alarm lasts.

pub(crate) mod command;
mod queues;
mod retries;
#[cfg(test)]
mod tests;

use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use queues::HookQueues;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use vipward_config::{Config, Hooks};
use vipward_core::{AlarmName, Cause, Hook, HookPoint, NodeId, RoleName};

use crate::Context;

/// The configuration of the hook subsystem.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The cluster's name.
    pub cluster: String,
    /// This node's name.
    pub node: String,
    /// Group names, indexed by `GroupId`.
    pub groups: Vec<String>,
    /// The commands for each hook point, each a program and its arguments.
    pub commands: Hooks,
    /// The timeouts for running hooks.
    pub limits: HookTimeouts,
}

/// The timeouts for running hooks.
#[derive(Clone, Copy, Debug)]
pub struct HookTimeouts {
    /// How long a command may run before its process group is asked to terminate.
    pub run: Duration,
    /// The time between the termination request and the kill.
    pub grace: Duration,
    /// The total time for hooks that are running or queued at shutdown. An undo hook that could not start in
    /// that time gets the same time again.
    pub shutdown: Duration,
}

impl Default for HookTimeouts {
    fn default() -> Self {
        Self {
            run: Duration::from_secs(30),
            grace: Duration::from_secs(2),
            shutdown: Duration::from_secs(5),
        }
    }
}

impl HookTimeouts {
    /// The longest time that the subsystem takes to shut down.
    #[must_use]
    pub fn max_shutdown_time(self) -> Duration {
        // A second each for the kernel and for a busy machine.
        (self.shutdown + self.grace + Duration::from_secs(2)) * 2
    }
}

/// The result of one hook command, which may never have started.
#[derive(Debug)]
pub struct HookResult<'a> {
    /// The event that triggered the command.
    pub hook: &'a Hook,
    /// The program and its arguments.
    pub command: &'a [String],
    /// How the command ended.
    pub outcome: HookOutcome,
    /// How long the command ran.
    pub duration: Duration,
    /// The tail of the command's stdout and stderr.
    pub output: String,
}

/// How a hook command ended.
#[derive(Debug, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum HookOutcome {
    /// The command exited with status 0.
    Ok,
    /// The command exited with a non-zero status, or was killed by a signal.
    Failed(ExitStatus),
    /// The command timed out and was terminated, together with its child processes.
    Timeout {
        /// A message that names the exceeded limit.
        why: &'static str,
    },
    /// The command could not be started.
    NotStarted(std::io::Error),
    /// The command was skipped.
    Dropped {
        /// A message that explains why.
        why: &'static str,
    },
}

impl HookOutcome {
    /// The label used in the event log and in metrics.
    #[must_use]
    pub fn as_str(&self) -> &'static str {
        self.into()
    }
}

/// Receives the results of hook commands.
pub trait HookObserver: Send + Sync {
    /// Called when a command has ended or was skipped.
    fn finished(&self, finished: &HookResult<'_>);

    /// Whether an alarm is still raised with this message, so that its failed commands should be retried.
    fn is_alarm_active(&self, name: AlarmName, message: &str) -> bool;
}

/// The running hook subsystem.
pub struct Handle {
    me: NodeId,
    settings: watch::Sender<Arc<Settings>>,
    task: tokio::task::JoinHandle<()>,
}

/// Starts running the hooks that arrive on `hooks`.
#[must_use]
pub fn spawn(
    context: &Context,
    config: &Config,
    hooks: mpsc::Receiver<Hook>,
    observer: Arc<dyn HookObserver>,
) -> Handle {
    let (settings, current) = watch::channel(Arc::new(Settings::new(config, context.me)));
    // Not one of the context's tasks: hooks get more time at shutdown.
    let task = tokio::spawn(run(current, hooks, observer, context.stop.clone()));
    Handle { me: context.me, settings, task }
}

impl Handle {
    /// Uses the commands of `config` from the next hook on.
    pub fn reload(&self, config: &Config) {
        self.settings.send_replace(Arc::new(Settings::new(config, self.me)));
    }

    /// After the context's shutdown, waits a bounded time for hooks that are still running or queued.
    pub async fn finish(self) {
        let timeout = self.settings.borrow().limits.max_shutdown_time();
        let _ = tokio::time::timeout(timeout, self.task).await;
    }
}

/// Runs hooks in order until `stop`, and then the queued ones for a bounded time. New settings apply from the next
/// hook.
async fn run(
    settings: watch::Receiver<Arc<Settings>>,
    mut hooks: mpsc::Receiver<Hook>,
    observer: Arc<dyn HookObserver>,
    stop: CancellationToken,
) {
    let mut queues = HookQueues::new(settings, observer);
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => break,
            received = hooks.recv() => match received {
                Some(hook) => queues.push(hook),
                None => break,
            },
            () = queues.advance() => {}
        }
    }

    // Hooks that were requested before the shutdown must still run.
    hooks.close();
    while let Ok(hook) = hooks.try_recv() {
        queues.push(hook);
    }
    queues.shutdown().await;
}

impl Settings {
    fn new(config: &Config, me: NodeId) -> Self {
        Self {
            cluster: config.cluster.clone(),
            node: config.nodes.get(me.index()).map(|node| node.name.clone()).unwrap_or_default(),
            groups: config.groups.iter().map(|group| group.name.clone()).collect(),
            commands: config.hooks.clone(),
            limits: HookTimeouts::default(),
        }
    }

    fn commands(&self, point: &HookPoint) -> &[Vec<String>] {
        match point {
            HookPoint::Master => &self.commands.on_master,
            HookPoint::Backup => &self.commands.on_backup,
            HookPoint::Holding => &self.commands.on_holding,
            HookPoint::Fault => &self.commands.on_fault,
            HookPoint::Stop => &self.commands.on_stop,
            HookPoint::Alarm { .. } => &self.commands.on_alarm,
        }
    }

    /// A hook's environment variables, in addition to `PATH`. A variable that does not apply is empty, so that a script
    /// can use `set -u`.
    fn environment(&self, hook: &Hook) -> Vec<(&'static str, String)> {
        let group = hook.group.and_then(|group| self.groups.get(group.index()));
        let mut environment = vec![
            ("VIPWARD_CLUSTER", self.cluster.clone()),
            ("VIPWARD_NODE", self.node.clone()),
            ("VIPWARD_GROUP", group.cloned().unwrap_or_default()),
            ("VIPWARD_ROLE", hook.role.map_or("", RoleName::as_str).to_owned()),
            ("VIPWARD_TERM", hook.term.map_or_else(String::new, |term| term.0.to_string())),
            ("VIPWARD_CAUSE", hook.cause.map_or("", Cause::as_str).to_owned()),
        ];
        let drill =
            hook.drill.as_ref().map(|drill| vipward_config::drill_id(drill.asked_at, drill.kind));
        environment.push(("VIPWARD_DRILL", drill.unwrap_or_default()));

        if let HookPoint::Alarm { name, message } = &hook.point {
            environment.push(("VIPWARD_ALARM", name.as_str().to_owned()));
            environment.push(("VIPWARD_SEVERITY", name.severity().as_str().to_owned()));
            // An environment variable cannot contain a NUL byte, but a message from the cloud might.
            environment.push(("VIPWARD_MESSAGE", message.replace('\0', " ")));
        }
        environment
    }
}
