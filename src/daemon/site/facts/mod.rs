//! Tests the load balancer's pools and its peers' client ports, and reports each result to the core.
//!
//! ```text
//!  Balancer ──> plan ──> schedule ──> handshakes ──> the core, which compares the nodes
//! ```

mod handshakes;
mod names;
mod plan;
mod schedule;
mod traffic;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use vipward_admin::api::{CheckFinding, FindingSeverity};
use vipward_config::Config;
use vipward_core::{Fact, Input, Timestamp, Urgency};
use vipward_discovery::{Balancer, Pool};
use vipward_manifest::Load;
use vipward_sys::clock;

use self::handshakes::{Handshakes, MAX_RATE, Reachability};
use self::plan::Plan;
use self::schedule::Schedule;
use super::discovery::{is_running, latest_load};
use crate::daemon::admin::handler::AdminHandler;
use crate::site::{self, file_list};
use vipward_sys::tick;

const TICK: Duration = Duration::from_secs(1);
/// As many tests as the rate limit admits in one tick.
const MAX_RUNNING: usize = MAX_RATE as usize;
const REDISCOVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// Loads within this time are one reload, during which the workers are replaced.
const RELOAD_PERIOD: Duration = Duration::from_secs(10);
/// How long one request of `vipward wait` waits for the tests.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(8);
/// The time in which the nodes confirm a difference, apart from the heartbeats that this takes.
const CONFIRMATION_PERIOD: Duration = Duration::from_secs(7);
const CONFIRMATION_HEARTBEATS: u32 = 3;
/// The time in which a peer finds that a port of this node drops its packets.
const PEER_TEST_PERIOD: Duration = Duration::from_millis(700);

/// Lets `vipward wait` request new results, and publishes the description from which the facts are derived.
pub(crate) struct FactProgress {
    /// The facts on which the nodes disagree, according to the core.
    disputed: watch::Receiver<BTreeMap<Fact, Urgency>>,
    pub(super) loaded: watch::Sender<Option<Loaded>>,
    /// The time of the latest request.
    requested: watch::Sender<Timestamp>,
    summary: watch::Sender<Summary>,
}

#[derive(Clone, Default)]
struct Summary {
    /// The request that the other fields refer to.
    requested: Timestamp,
    /// The number of facts that have not been tested since.
    pending: usize,
    untestable: usize,
    /// The pools that the last reload has added or changed, and that are unreachable.
    broken_pools: Vec<String>,
    /// The server names that the last reload has added.
    added_names: BTreeSet<String>,
    removed_ports: BTreeSet<String>,
    /// Whether the nodes test each other's ports.
    has_ports: bool,
    latest_failure: Option<Timestamp>,
}

impl FactProgress {
    pub(crate) fn new(disputed: watch::Receiver<BTreeMap<Fact, Urgency>>) -> Self {
        Self {
            disputed,
            loaded: watch::Sender::default(),
            requested: watch::Sender::default(),
            summary: watch::Sender::default(),
        }
    }

    /// The time of the latest request of `vipward wait`.
    pub(crate) fn requests(&self) -> watch::Receiver<Timestamp> {
        self.requested.subscribe()
    }

    /// The load balancer as it was described after its last reload.
    pub(crate) fn loaded_balancer(&self) -> Option<Arc<Balancer>> {
        self.loaded.borrow().as_ref().map(|loaded| Arc::clone(&loaded.balancer))
    }

    /// Tests every fact again, and waits until a difference would show in the status. Also returns the added server names.
    pub(crate) async fn findings(&self, config: &Config) -> (Vec<CheckFinding>, BTreeSet<String>) {
        let asked = clock::now();
        self.requested.send_replace(asked);
        let mut summaries = self.summary.subscribe();
        let is_complete = |summary: &Summary| summary.requested >= asked && summary.pending == 0;
        let _ = timeout(REFRESH_TIMEOUT, summaries.wait_for(is_complete)).await;

        let summary = self.summary.borrow().clone();
        let exchange = config.timing.heartbeat_interval() * CONFIRMATION_HEARTBEATS;
        if summary.has_ports {
            sleep((asked + PEER_TEST_PERIOD + exchange).left(clock::now())).await;
        }
        let is_port = |fact: &Fact| matches!(fact, Fact::Port { .. });
        let peer_failure = self.disputed.borrow().keys().any(is_port).then(clock::now);

        let mut findings = Vec::from_iter(file_list(summary.removed_ports.iter()).map(|ports| {
            let message =
                format!("since the last reload, this node no longer serves the port {ports}");
            CheckFinding { severity: FindingSeverity::Warning, message }
        }));
        if let Some(pools) = file_list(summary.broken_pools.iter()) {
            let message = format!(
                "the last reload has added or changed the pool {pools}, but none of its servers is reachable"
            );
            findings.push(CheckFinding { severity: FindingSeverity::Error, message });
        } else if let Some(failure) = summary.latest_failure.max(peer_failure) {
            sleep((failure + CONFIRMATION_PERIOD + exchange).left(clock::now())).await;
        }

        let untested = summary.pending + summary.untestable;
        findings.extend((untested > 0).then(|| CheckFinding {
            severity: FindingSeverity::Warning,
            message: format!("pools and ports that could not be tested: {untested} (docs/reference/checks.md#facts-that-are-unknown)"),
        }));
        (findings, summary.added_names)
    }
}

/// The load balancer as it was described after its last reload. Later edits of its files are not in effect.
#[derive(Clone)]
pub(super) struct Loaded {
    pub(super) balancer: Arc<Balancer>,
    pub(super) load: Option<Load>,
    /// Whether no file had changed between the reload and the description.
    is_faithful: bool,
}

/// What the last reload has changed.
#[derive(Default)]
struct Changes {
    at: Timestamp,
    pools: BTreeSet<Fact>,
    names: BTreeSet<String>,
    removed_ports: BTreeSet<u16>,
}

/// The task that runs the tests.
pub(crate) struct FactWatch {
    handler: Arc<AdminHandler>,
    inputs: mpsc::Sender<Input>,
    handshakes: Handshakes,
    loaded: Option<Loaded>,
    /// The configuration of `plan`.
    config: Option<Arc<Config>>,
    plan: Plan,
    changes: Changes,
    schedule: Schedule,
    running: JoinSet<(Fact, Timestamp, Reachability)>,
    /// The latest request of `vipward wait` that `plan` is known to be current for.
    requested: Timestamp,
}

impl FactWatch {
    pub(crate) fn new(handler: Arc<AdminHandler>, inputs: mpsc::Sender<Input>) -> Self {
        Self {
            handler,
            inputs,
            handshakes: Handshakes::new(),
            loaded: None,
            config: None,
            plan: Plan::default(),
            changes: Changes::default(),
            schedule: Schedule::default(),
            running: JoinSet::new(),
            requested: Timestamp::default(),
        }
    }

    pub(crate) async fn run(mut self) {
        let mut requests = self.handler.facts.requested.subscribe();
        let mut disputed = self.handler.facts.disputed.clone();
        let mut site_troubles = self.handler.reasons.site_troubles();
        let mut due = Instant::now();

        loop {
            tokio::select! {
                () = sleep_until(due) => {
                    due = tick::after(TICK);
                    let requested = *requests.borrow_and_update();
                    self.follow_reload().await;
                    self.requested = requested;
                    self.start_tests();
                }
                Ok(()) = requests.changed() => due = Instant::now(),
                Ok(()) = disputed.changed() => self.schedule.set_disputed(&disputed.borrow_and_update()),
                Ok(()) = site_troubles.changed() => self.schedule.request_site_pools(*site_troubles.borrow_and_update()),
                Some(Ok((fact, began, result))) = self.running.join_next() => self.report(fact, began, result).await,
            }

            let hurried = self.schedule.start_hurried();
            self.spawn(hurried);
            let places = (MAX_RUNNING / 2).saturating_sub(self.running.len());
            let requested = self.schedule.start_requested(clock::now(), places);
            self.spawn(requested);

            if self.handler.facts.summary.receiver_count() > 0 {
                self.handler.facts.summary.send_replace(self.summary());
            }
        }
    }

    /// Replaces the plan if the load balancer or the daemon has reloaded.
    async fn follow_reload(&mut self) {
        if !self.handler.reasons.balancer().is_some_and(|balancer| is_running(&balancer)) {
            return;
        }
        let load = latest_load(&self.handler).await;
        let config = Arc::clone(&self.handler.config.borrow());
        let has_reloaded = self.loaded.as_ref().is_none_or(|loaded| loaded.load != load);
        if !has_reloaded && self.config.as_ref().is_some_and(|known| Arc::ptr_eq(known, &config)) {
            return;
        }

        // The results so far describe what is no longer in effect.
        (self.schedule, self.running) = Default::default();
        self.send(Input::Facts(Arc::default())).await;
        let had_faithful_plan = self.loaded.as_ref().is_some_and(|loaded| loaded.is_faithful);
        if has_reloaded {
            self.loaded = self.describe(load).await;
            self.handler.facts.loaded.send_replace(self.loaded.clone());
        }

        let Some(Loaded { balancer, is_faithful, .. }) = self.loaded.clone() else { return };
        let local = site::local_addresses().await;
        let plan = Plan::new(&config, self.handler.me, &balancer, &local, is_faithful);
        if has_reloaded {
            self.record_changes(had_faithful_plan.then_some(&plan));
        }

        let scopes = plan.tests.iter().map(|(fact, test)| (fact.clone(), test.scope.clone()));
        self.send(Input::Facts(Arc::new(scopes.collect()))).await;
        (self.schedule, self.plan, self.config) = (Schedule::new(&plan), plan, Some(config));
    }

    async fn describe(&self, load: Option<Load>) -> Option<Loaded> {
        self.handler.reasons.rediscovery().request(REDISCOVERY_TIMEOUT).await;
        let balancer = self.handler.reasons.balancer()?;

        let described = Arc::clone(&balancer);
        let is_edited = spawn_blocking(move || {
            site::has_changed_since_load(&described, &described.files.parsed)
        });
        Some(Loaded { balancer, load, is_faithful: !is_edited.await.ok()? })
    }

    /// Compares the `new` plan with the current one. It is `None` if there is nothing to compare with.
    fn record_changes(&mut self, new: Option<&Plan>) {
        let now = clock::now();
        if now.since(self.changes.at) >= RELOAD_PERIOD {
            self.changes = Changes::default();
        }
        self.changes.at = now;

        let Some(new) = new else { return };
        let changed = new.tests.iter().filter(|(fact, test)| {
            matches!(fact, Fact::Pool(_))
                && self.plan.tests.get(fact).is_none_or(|old| old.pool != test.pool)
        });
        self.changes.pools.extend(changed.map(|(fact, _)| fact.clone()));
        self.changes.names.extend(new.names.difference(&self.plan.names).cloned());
        self.changes.removed_ports.extend(&self.plan.ports);
        self.changes.removed_ports.retain(|port| !new.ports.contains(port));
    }

    fn start_tests(&mut self) {
        if self.plan.tests.is_empty() {
            return;
        }

        let mut wanted = BTreeSet::new();
        for (fact, urgency) in &*self.handler.facts.disputed.borrow() {
            if matches!(urgency, Urgency::Soon | Urgency::Now) {
                wanted.insert(fact.clone());
            }
        }
        let pending = self.schedule.untested_since(self.requested);
        wanted.extend(pending.filter(|fact| self.changes.pools.contains(fact)).cloned());

        let places = MAX_RUNNING.saturating_sub(self.running.len());
        let due = self.schedule.start(clock::now(), &wanted, self.requested, places);
        self.spawn(due);
    }

    fn spawn(&mut self, tests: Vec<(Fact, Pool)>) {
        for (fact, pool) in tests {
            let (now, handshakes) = (clock::now(), self.handshakes.clone());
            self.running.spawn(async move {
                let result = match fact {
                    Fact::Pool(_) => handshakes.test_backends(&pool).await,
                    Fact::Port { .. } => handshakes.test(&pool).await,
                };
                (fact, now, result)
            });
        }
    }

    async fn report(&mut self, fact: Fact, began: Timestamp, result: Reachability) {
        self.schedule.finish(&fact, began, result);

        let passed = match result {
            Reachability::Reached(_) => Some(true),
            Reachability::Rejected | Reachability::Silent => Some(false),
            Reachability::Unknown => None,
        };
        self.send(Input::FactResult { fact, passed, took: clock::now().since(began) }).await;
    }

    fn summary(&self) -> Summary {
        let broken_pools = self.schedule.failing().filter_map(|(fact, _)| match fact {
            Fact::Pool(name) if self.changes.pools.contains(fact) => Some(name.to_string()),
            Fact::Pool(_) | Fact::Port { .. } => None,
        });

        Summary {
            requested: self.requested,
            pending: self.schedule.untested_since(self.requested).count(),
            untestable: self.plan.untestable.len() + self.schedule.count_unresolved(),
            broken_pools: broken_pools.collect(),
            added_names: self.changes.names.clone(),
            removed_ports: self.changes.removed_ports.iter().map(u16::to_string).collect(),
            has_ports: self.plan.tests.keys().any(|fact| matches!(fact, Fact::Port { .. })),
            latest_failure: self.schedule.failing().map(|(_, since)| since).max(),
        }
    }

    async fn send(&self, input: Input) {
        // This fails only while the daemon is stopping.
        let _ = self.inputs.send(input).await;
    }
}
