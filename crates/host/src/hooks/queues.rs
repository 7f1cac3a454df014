//! Orders hooks: there is one serial queue for each group, and one for alarms.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use vipward_core::{GroupId, Hook, HookPoint};

use super::{HookObserver, HookOutcome, HookResult, Settings, command};

/// How many hooks may wait in one queue. On overflow the oldest is dropped, because the newest reflects the current
/// state.
pub(super) const QUEUE_CAPACITY: usize = 16;

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum QueueKey {
    /// The role changes of one group.
    Group(Option<GroupId>),
    /// Alarms have their own queue, so that a hanging role hook cannot delay a page.
    Alarms,
}

impl QueueKey {
    fn of(hook: &Hook) -> Self {
        match hook.point {
            HookPoint::Alarm { .. } => Self::Alarms,
            HookPoint::Master | HookPoint::Backup | HookPoint::Holding => Self::Group(hook.group),
        }
    }
}

#[derive(Default)]
struct HookQueue {
    busy: bool,
    waiting: VecDeque<Hook>,
}

pub(super) struct HookQueues {
    settings: watch::Receiver<Arc<Settings>>,
    observer: Arc<dyn HookObserver>,
    queues: BTreeMap<QueueKey, HookQueue>,
    running: JoinSet<QueueKey>,
    /// Ends what runs.
    ending: CancellationToken,
}

impl HookQueues {
    pub(super) fn new(
        settings: watch::Receiver<Arc<Settings>>,
        observer: Arc<dyn HookObserver>,
    ) -> Self {
        let ending = CancellationToken::new();
        Self { settings, observer, queues: BTreeMap::new(), running: JoinSet::new(), ending }
    }

    /// Appends a hook to its queue.
    pub(super) fn push(&mut self, hook: Hook) {
        let name = QueueKey::of(&hook);
        let queue = self.queues.entry(name).or_default();
        queue.waiting.push_back(hook);
        if queue.waiting.len() > QUEUE_CAPACITY
            && let Some(oldest) = queue.waiting.pop_front()
        {
            self.drop_hook(&oldest, "the hook queue is full; the oldest hook was dropped");
        }
        self.start_next(name);
    }

    /// Waits until a hook finishes, and starts the next in its queue. Never returns while no hook is running.
    pub(super) async fn advance(&mut self) {
        match self.running.join_next().await {
            Some(Ok(name)) => {
                if let Some(queue) = self.queues.get_mut(&name) {
                    queue.busy = false;
                }
                self.start_next(name);
            }
            // A task that ends otherwise ends the process, by the hook of `main`.
            Some(Err(error)) => tracing::error!(%error, "a hook task failed"),
            None => std::future::pending().await,
        }
    }

    /// Gives running and queued hooks [`super::HookTimeouts::shutdown`] to finish, then terminates or drops the rest.
    pub(super) async fn shutdown(mut self) {
        let limits = self.settings.borrow().limits;
        let all = async {
            while !self.running.is_empty() {
                self.advance().await;
            }
        };
        if timeout(limits.shutdown, all).await.is_ok() {
            return;
        }
        self.ending.cancel();
        for queue in std::mem::take(&mut self.queues).into_values() {
            for hook in queue.waiting {
                self.drop_hook(&hook, "the daemon stopped before the hook could run");
            }
        }
        let killed = async { while self.running.join_next().await.is_some() {} };
        let _ = timeout(limits.grace + Duration::from_secs(1), killed).await;
    }

    fn start_next(&mut self, name: QueueKey) {
        let Some(queue) = self.queues.get_mut(&name).filter(|queue| !queue.busy) else { return };
        let Some(hook) = queue.waiting.pop_front() else { return };
        queue.busy = true;
        let settings = Arc::clone(&self.settings.borrow());
        let (observer, ending) = (Arc::clone(&self.observer), self.ending.clone());
        self.running.spawn(async move {
            run_all(&settings, &hook, &*observer, &ending).await;
            name
        });
    }

    fn drop_hook(&self, hook: &Hook, why: &'static str) {
        for command in self.settings.borrow().commands(&hook.point) {
            report_dropped(&*self.observer, hook, command, why);
        }
    }
}

/// The commands of one hook, one after another, whatever becomes of each.
async fn run_all(
    settings: &Settings,
    hook: &Hook,
    observer: &dyn HookObserver,
    ending: &CancellationToken,
) {
    let environment = settings.environment(hook);
    for argv in settings.commands(&hook.point) {
        if ending.is_cancelled() {
            report_dropped(observer, hook, argv, "the daemon stopped before the hook could run");
            continue;
        }
        let (outcome, duration, output) =
            command::run(argv, &environment, settings.limits, ending).await;
        observer.finished(&HookResult { hook, command: argv, outcome, duration, output });
    }
}

fn report_dropped(observer: &dyn HookObserver, hook: &Hook, command: &[String], why: &'static str) {
    let outcome = HookOutcome::Dropped { why };
    let (duration, output) = (Duration::ZERO, String::new());
    observer.finished(&HookResult { hook, command, outcome, duration, output });
}
